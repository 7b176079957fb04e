//! The encoding of each type of field.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::display::Base64Display;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use bytes::Bytes;

use super::{DecodeError, EncodeError, Reader, Version, Writer};
use crate::error_code::ErrorCode;

/// A type of field.
pub trait Value: Sized {
    /// Encodes the value.
    ///
    /// # Errors
    /// [`EncodeError`] if this version cannot encode the value.
    fn write(&self, writer: &mut Writer, version: Version) -> Result<(), EncodeError>;

    /// Decodes a value.
    ///
    /// # Errors
    /// [`DecodeError`].
    fn read(reader: &mut Reader, version: Version) -> Result<Self, DecodeError>;

    /// Encodes the value of a tagged field.
    ///
    /// # Errors
    /// As [`Value::write`].
    fn write_tagged(&self, writer: &mut Writer, version: Version) -> Result<(), EncodeError> {
        self.write(writer, version)
    }

    /// Decodes the value of a tagged field.
    ///
    /// # Errors
    /// [`DecodeError`].
    fn read_tagged(reader: &mut Reader, version: Version) -> Result<Self, DecodeError> {
        Self::read(reader, version)
    }

    /// Whether the value is zero, empty or null. It can be left out in versions without the field, unless the field has
    /// another default.
    fn is_type_default(&self) -> bool;
}

macro_rules! number {
    ($($type:ty, $read:ident, $write:ident;)*) => {$(
        impl Value for $type {
            fn write(&self, writer: &mut Writer, _: Version) -> Result<(), EncodeError> {
                writer.$write(*self);
                Ok(())
            }
            fn read(reader: &mut Reader, _: Version) -> Result<Self, DecodeError> {
                reader.$read()
            }
            fn is_type_default(&self) -> bool {
                *self == <$type>::default()
            }
        }
    )*};
}

number! {
    i8, read_i8, write_i8;
    i16, read_i16, write_i16;
    u16, read_u16, write_u16;
    i32, read_i32, write_i32;
    u32, read_u32, write_u32;
    i64, read_i64, write_i64;
    f64, read_f64, write_f64;
}

impl Value for bool {
    fn write(&self, writer: &mut Writer, _: Version) -> Result<(), EncodeError> {
        writer.write_i8(i8::from(*self));
        Ok(())
    }

    fn read(reader: &mut Reader, _: Version) -> Result<Self, DecodeError> {
        Ok(reader.read_i8()? != 0)
    }

    fn is_type_default(&self) -> bool {
        !self
    }
}

impl Value for ErrorCode {
    fn write(&self, writer: &mut Writer, _: Version) -> Result<(), EncodeError> {
        writer.write_error_code(*self);
        Ok(())
    }

    fn read(reader: &mut Reader, _: Version) -> Result<Self, DecodeError> {
        reader.read_i16().map(ErrorCode)
    }

    fn is_type_default(&self) -> bool {
        *self == ErrorCode::NONE
    }
}

/// A type that is encoded with its length. The length also encodes null.
trait Sequence: Sized {
    /// Whether the length has two bytes instead of four. Only for strings.
    const IS_STRING: bool;
    fn length(&self) -> usize;
    fn write_body(&self, writer: &mut Writer, version: Version) -> Result<(), EncodeError>;
    fn read_body(reader: &mut Reader, length: usize, version: Version) -> Result<Self, DecodeError>;
}

impl Sequence for String {
    const IS_STRING: bool = true;

    fn length(&self) -> usize {
        self.len()
    }

    fn write_body(&self, writer: &mut Writer, _: Version) -> Result<(), EncodeError> {
        writer.write_slice(self.as_bytes());
        Ok(())
    }

    fn read_body(reader: &mut Reader, length: usize, _: Version) -> Result<Self, DecodeError> {
        reader.read_str(length)
    }
}

impl Sequence for Bytes {
    const IS_STRING: bool = false;

    fn length(&self) -> usize {
        self.len()
    }

    fn write_body(&self, writer: &mut Writer, _: Version) -> Result<(), EncodeError> {
        writer.write_slice(self);
        Ok(())
    }

    fn read_body(reader: &mut Reader, length: usize, _: Version) -> Result<Self, DecodeError> {
        reader.read_slice(length)
    }
}

impl<T: Value> Sequence for Vec<T> {
    const IS_STRING: bool = false;

    fn length(&self) -> usize {
        self.len()
    }

    fn write_body(&self, writer: &mut Writer, version: Version) -> Result<(), EncodeError> {
        self.iter().try_for_each(|element| element.write(writer, version))
    }

    fn read_body(reader: &mut Reader, length: usize, version: Version) -> Result<Self, DecodeError> {
        reader.read_elements(length, version)
    }
}

/// The records of a fetch response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordSet {
    /// Record batches in memory.
    Memory(Bytes),
    /// The size of records in a file (see [`ExternalBytes`](super::ExternalBytes)).
    External(usize),
}

impl RecordSet {
    /// Size in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::External(length) => *length,
        }
    }

    /// Whether there are no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The records, if they are in memory. Those of a decoded message always are.
    #[must_use]
    pub fn in_memory(&self) -> Option<&Bytes> {
        match self {
            Self::Memory(bytes) => Some(bytes),
            Self::External(_) => None,
        }
    }
}

impl Default for RecordSet {
    fn default() -> Self {
        Self::Memory(Bytes::new())
    }
}

impl Sequence for RecordSet {
    const IS_STRING: bool = false;

    fn length(&self) -> usize {
        self.len()
    }

    fn write_body(&self, writer: &mut Writer, _: Version) -> Result<(), EncodeError> {
        match self {
            Self::Memory(bytes) => writer.write_slice(bytes),
            Self::External(length) => writer.write_external(*length),
        }
        Ok(())
    }

    fn read_body(reader: &mut Reader, length: usize, _: Version) -> Result<Self, DecodeError> {
        reader.read_slice(length).map(Self::Memory)
    }
}

fn write_sequence<T: Sequence>(value: &T, writer: &mut Writer, version: Version) -> Result<(), EncodeError> {
    writer.write_length(Some(value.length()), version, T::IS_STRING)?;
    value.write_body(writer, version)
}

fn read_sequence<T: Sequence>(reader: &mut Reader, version: Version) -> Result<T, DecodeError> {
    let length = reader.read_length(version, T::IS_STRING)?;
    T::read_body(reader, length, version)
}

fn read_nullable_sequence<T: Sequence>(
    reader: &mut Reader,
    version: Version,
) -> Result<Option<T>, DecodeError> {
    let length = reader.read_nullable_length(version, T::IS_STRING)?;
    length.map(|length| T::read_body(reader, length, version)).transpose()
}

macro_rules! sequence {
    ($([$($generic:tt)*] $type:ty;)*) => {$(
        impl<$($generic)*> Value for $type {
            fn write(&self, writer: &mut Writer, version: Version) -> Result<(), EncodeError> {
                write_sequence(self, writer, version)
            }
            fn read(reader: &mut Reader, version: Version) -> Result<Self, DecodeError> {
                read_sequence(reader, version)
            }
            fn is_type_default(&self) -> bool {
                self.length() == 0
            }
        }

        impl<$($generic)*> Value for Option<$type> {
            fn write(&self, writer: &mut Writer, version: Version) -> Result<(), EncodeError> {
                match self {
                    Some(value) => write_sequence(value, writer, version),
                    None => writer.write_length(None, version, <$type as Sequence>::IS_STRING),
                }
            }
            fn read(reader: &mut Reader, version: Version) -> Result<Self, DecodeError> {
                read_nullable_sequence(reader, version)
            }
            fn is_type_default(&self) -> bool {
                self.is_none()
            }
        }
    )*};
}

sequence! {
    [] String;
    [] Bytes;
    [] RecordSet;
    [T: Value] Vec<T>;
}

/// A Kafka UUID, such as a topic id. As in Kafka, its text is URL-safe base64 without padding.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Uuid(pub [u8; 16]);

impl Uuid {
    /// No id.
    pub const ZERO: Self = Self([0; 16]);

    /// A version 4 UUID from random `bits` (Kafka's `Uuid.randomUuid`). It is none of Kafka's reserved ids, and its text does
    /// not start with a dash, which tools would parse as an option.
    #[must_use]
    pub fn from_random(bits: u128) -> Self {
        let mut bytes = uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid().into_bytes();
        // The first six bits encode the first character; 62 encodes the dash.
        if bytes[0] >> 2 == 62 {
            bytes[0] &= 0x7f;
        }
        Self(bytes)
    }

    /// Whether this is [`Uuid::ZERO`].
    #[must_use]
    pub fn is_zero(&self) -> bool {
        *self == Self::ZERO
    }
}

/// Like Java's decoder, it ignores the unused bits of the last character.
const BASE64_URL: GeneralPurpose =
    GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Base64Display::new(&self.0, &BASE64_URL).fmt(f)
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Uuid({self})")
    }
}

/// The text is not a valid id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not an id: expected 22 characters of URL-safe base64")]
pub struct ParseUuidError;

impl FromStr for Uuid {
    type Err = ParseUuidError;

    fn from_str(text: &str) -> Result<Self, ParseUuidError> {
        let mut bytes = [0; 16];
        match BASE64_URL.decode_slice(text.trim_end_matches('='), &mut bytes) {
            Ok(16) => Ok(Self(bytes)),
            _ => Err(ParseUuidError),
        }
    }
}

impl Value for Uuid {
    fn write(&self, writer: &mut Writer, _: Version) -> Result<(), EncodeError> {
        writer.write_slice(&self.0);
        Ok(())
    }

    fn read(reader: &mut Reader, _: Version) -> Result<Self, DecodeError> {
        reader.read_uuid().map(Self)
    }

    fn is_type_default(&self) -> bool {
        self.is_zero()
    }
}
