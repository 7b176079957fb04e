//! Avro, Protobuf and JSON Schema: formats, compatibility and the state of the registry, without I/O. [`Registry::handle`]
//! answers a request of Confluent's REST API with a reply and records for `_schemas`, and [`Registry::replay`] applies records.
//!
//! The parsers are our own, because a panic stops a broker: each limits its nesting and counts its steps.

mod avro;
mod binary;
mod codec;
mod comparison;
mod decoder;
mod flaws;
mod json;
mod json_text;
mod json_writer;
mod limits;
mod protobuf;
mod registry;
mod schema;
mod times;

pub use self::codec::{Codec, Framed, KEY_HEADER, SchemaId, VALUE_HEADER};
pub use self::decoder::{Decoded, Decoder, Source, frames};
pub use self::registry::{
    Audit, ContentCheck, Effect, Error, Need, Outcome, Permission, Record, Registry, Request, SubjectCheck,
    Unsupported, topic_of,
};

/// The topic that stores the registry.
pub const TOPIC: &str = "_schemas";
