//! Sets `quick_build` for the profile `quick`, so that the program can say that it is not fully optimised.

use std::env::var;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(quick_build)");
    // Cargo names only the profile that this one inherits from.
    if var("PROFILE").is_ok_and(|it| it == "release") && var("OPT_LEVEL").is_ok_and(|it| it == "0") {
        println!("cargo::rustc-cfg=quick_build");
    }
}
