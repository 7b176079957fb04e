//! Protobuf's wire format, for descriptors.

use crate::binary::take;
use crate::limits::Checked;

/// The wire types of the tags around a delimited message.
pub(super) const START_GROUP: u64 = 3;
pub(super) const END_GROUP: u64 = 4;
/// As in Protobuf's runtimes. Each level reads its content again.
const GROUP_DEPTH_MAX: usize = 100;

/// A field's value. Fixed sizes are bytes too.
#[derive(Clone, Copy)]
pub(super) enum Raw<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
}

pub(crate) fn read_varint(bytes: &mut &[u8]) -> Checked<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = bytes.split_off_first().ok_or("it ends within a number")?;
        value |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Ok(value);
        }
    }
    Err("a number is too long".to_owned())
}

/// Reads the rest of a delimited message in the field `number`, and returns it without the tag at its end.
pub(super) fn read_group<'a>(number: u64, from: &mut &'a [u8]) -> Checked<&'a [u8]> {
    let (start, mut open) = (*from, vec![number]);
    while !from.is_empty() {
        let content = &start[..start.len() - from.len()];
        let tag = read_varint(from)?;
        let length = match tag & 7 {
            0 => read_varint(from).map(|_| 0)?,
            1 => 8,
            2 => read_varint(from)?,
            5 => 4,
            START_GROUP if open.len() == GROUP_DEPTH_MAX => {
                return Err(format!("it is nested more than {GROUP_DEPTH_MAX} levels deep"));
            }
            START_GROUP => {
                open.push(tag >> 3);
                0
            }
            END_GROUP if open.pop() == Some(tag >> 3) => 0,
            END_GROUP => break,
            other => return Err(format!("it has the wire type {other}")),
        };
        take(from, length)?;
        if open.is_empty() {
            return Ok(content);
        }
    }
    Err(format!("the delimited message in field {number} has no end"))
}

/// The fields of one message, with their numbers.
pub(super) struct Fields<'a>(pub(super) Vec<(u64, Raw<'a>)>);

impl<'a> Fields<'a> {
    pub(super) fn read(mut bytes: &'a [u8]) -> Checked<Self> {
        let mut fields = Vec::new();
        while !bytes.is_empty() {
            let tag = read_varint(&mut bytes)?;
            let length = match tag & 7 {
                0 => {
                    fields.push((tag >> 3, Raw::Varint(read_varint(&mut bytes)?)));
                    continue;
                }
                START_GROUP => {
                    fields.push((tag >> 3, Raw::Bytes(read_group(tag >> 3, &mut bytes)?)));
                    continue;
                }
                1 => 8,
                2 => usize::try_from(read_varint(&mut bytes)?).unwrap_or(usize::MAX),
                5 => 4,
                other => return Err(format!("it has the wire type {other}")),
            };
            fields.push((tag >> 3, Raw::Bytes(bytes.split_off(..length).ok_or("it ends within a field")?)));
        }
        Ok(Self(fields))
    }

    pub(super) fn all(&self, number: u64) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter().filter_map(move |field| match field {
            (found, Raw::Bytes(bytes)) if *found == number => Some(*bytes),
            _ => None,
        })
    }

    pub(super) fn numbers(&self, number: u64) -> impl Iterator<Item = u64> {
        self.0.iter().filter_map(move |field| match field {
            (found, Raw::Varint(value)) if *found == number => Some(*value),
            _ => None,
        })
    }

    pub(super) fn number(&self, number: u64) -> Option<i32> {
        self.numbers(number).last().map(|value| value as i32)
    }

    pub(super) fn text(&self, number: u64) -> Checked<&'a str> {
        utf8(self.all(number).last().unwrap_or_default())
    }
}

pub(super) fn utf8(bytes: &[u8]) -> Checked<&str> {
    str::from_utf8(bytes).map_err(|_| "a string is not UTF-8".to_owned())
}

/// Builds one message.
#[derive(Default)]
pub(super) struct Writer(pub(super) Vec<u8>);

impl Writer {
    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    pub(super) fn number(&mut self, number: u64, value: impl Into<i128>) {
        self.varint(number << 3);
        self.varint(value.into() as u64);
    }

    /// Writes four or eight bytes.
    pub(super) fn fixed(&mut self, number: u64, bytes: &[u8]) {
        self.varint(number << 3 | if bytes.len() == 4 { 5 } else { 1 });
        self.0.extend(bytes);
    }

    pub(super) fn bytes(&mut self, number: u64, bytes: impl AsRef<[u8]>) {
        self.varint(number << 3 | 2);
        self.varint(bytes.as_ref().len() as u64);
        self.0.extend(bytes.as_ref());
    }

    pub(super) fn group(&mut self, number: u64, bytes: &[u8]) {
        self.varint(number << 3 | START_GROUP);
        self.0.extend(bytes);
        self.varint(number << 3 | END_GROUP);
    }

    /// As [`Writer::bytes`], unless there are none.
    pub(super) fn optional(&mut self, number: u64, bytes: impl AsRef<[u8]>) {
        if !bytes.as_ref().is_empty() {
            self.bytes(number, bytes);
        }
    }
}
