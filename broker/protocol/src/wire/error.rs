//! Errors of encoding and decoding.

use thiserror::Error;

/// A message cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The input is too short.
    #[error("{needed} bytes expected, {remaining} left")]
    Truncated {
        /// Expected bytes.
        needed: usize,
        /// Remaining bytes.
        remaining: usize,
    },
    /// A length is negative or exceeds the input.
    #[error("length {length} with {remaining} bytes left")]
    BadLength {
        /// The length.
        length: i64,
        /// Remaining bytes.
        remaining: usize,
    },
    /// The message has more list entries than allowed.
    #[error("too many entries: a list has {length}, {remaining} are allowed")]
    TooManyEntries {
        /// Number of entries of the list.
        length: usize,
        /// Number of entries that are still allowed.
        remaining: usize,
    },
    /// A varint is too long for its type.
    #[error("varint is too long")]
    VarintTooLong,
    /// A tagged field has a wrong order or length.
    #[error("tagged field {tag}: {reason}")]
    BadTaggedField {
        /// The tag.
        tag: u32,
        /// The reason.
        reason: &'static str,
    },
    /// The message does not have this version.
    #[error("version {0} is not supported")]
    UnsupportedVersion(i16),
    /// There are bytes after the message.
    #[error("{0} bytes left after the message")]
    TrailingBytes(usize),
}

/// A message cannot be encoded.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EncodeError {
    /// A field that this version does not have is set (Kafka's `UnsupportedVersionException`).
    #[error("version {version} does not have the field {field}")]
    FieldNotInVersion {
        /// The field.
        field: &'static str,
        /// The version.
        version: i16,
    },
    /// A field is null, and must not be in this version.
    #[error("field {field} must not be null in version {version}")]
    UnexpectedNull {
        /// The field.
        field: &'static str,
        /// The version.
        version: i16,
    },
    /// A string or array is too long for its length field.
    #[error("a length of {length} exceeds the limit")]
    TooLong {
        /// Its length.
        length: usize,
    },
    /// Some records of the message are in files.
    #[error("some records are in files")]
    ExternalRecords,
    /// The message does not have this version.
    #[error("version {0} is not supported")]
    UnsupportedVersion(i16),
}
