//! The messages of Kafka's protocol, the records of the metadata log and of the coordinators, and record batches.
//! Decoding allocates at most a small multiple of its input, whatever lengths the input contains.

pub mod api_key;
pub mod error_code;
pub mod groups;
pub mod header;
pub mod message;
pub mod messages;
pub mod mirror;
pub mod records;
pub mod shell;
mod streams_key;
pub mod wire;

#[cfg(test)]
mod tests;

pub use api_key::ApiKey;
pub use error_code::ErrorCode;
pub use message::{LogRecord, Message, Request, VersionRange, decode_from_bytes, encode_to_bytes};
pub use streams_key::StreamsKey;
pub use wire::Uuid;
