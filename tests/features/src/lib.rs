//! Cargo selects features only from the packages that it builds. Each crate has this one as a dev-dependency, and this one
//! depends on all libraries, so `cargo test -p CRATE` reuses the libraries of `cargo test --workspace`.
