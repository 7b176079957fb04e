//! Avro's logical type `decimal`: a whole number in two's complement, with a fixed number of digits after the point.

use std::collections::{BTreeMap, HashMap};

use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::limits::{Checked, short};

/// The time for a conversion grows with the square of the length. These digits fit into these bytes.
const DIGITS_MAX: usize = 150;
const BYTES_MAX: usize = 64;

#[derive(Clone, Copy)]
pub(super) struct Decimal {
    precision: usize,
    pub(super) scale: usize,
}

impl Decimal {
    /// As Avro's specification requires, an invalid logical type is ignored.
    pub(super) fn of(object: &Map<String, Value>) -> Option<Self> {
        let number = |value: &Value| usize::try_from(value.as_u64()?).ok();
        let precision = number(object.get("precision")?)?.min(DIGITS_MAX);
        let scale = object.get("scale").map_or(Some(0), number)?;
        (object.get("logicalType")? == "decimal" && precision >= scale.max(1))
            .then_some(Self { precision, scale })
    }

    /// `None` if the bytes are too many.
    pub(super) fn text(self, bytes: &[u8]) -> Option<String> {
        let mut bytes = (bytes.len() <= BYTES_MAX).then(|| bytes.to_vec())?;
        let is_negative = bytes.first() >= Some(&0x80);
        if is_negative {
            negate(&mut bytes);
        }
        let digits: String =
            convert(bytes, 256, 10).into_iter().map(|digit| char::from(b'0' + digit)).collect();
        let digits = format!("{digits:0>width$}", width = self.scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - self.scale);
        Some(
            [if is_negative { "-" } else { "" }, whole, if self.scale > 0 { "." } else { "" }, fraction]
                .concat(),
        )
    }

    /// The bytes of a JSON number, which is never rounded. `size` is that of a fixed.
    pub(super) fn bytes(self, number: &str, size: Option<u64>) -> Checked<Vec<u8>> {
        let Self { precision, scale } = self;
        let unfit = || {
            format!(
                "{} does not fit a decimal with {precision} digits, {scale} of them after the point",
                short(number)
            )
        };
        let (digits, power) = significant(number).ok_or_else(unfit)?;
        let zeros =
            usize::try_from(power + scale as i64).ok().filter(|zeros| digits.len() + zeros <= precision);
        let digits =
            digits.bytes().map(|digit| digit - b'0').chain(std::iter::repeat_n(0, zeros.ok_or_else(unfit)?));
        let magnitude = convert(digits, 10, 256);
        let mut bytes = [vec![0; BYTES_MAX - magnitude.len()], magnitude].concat();
        if number.starts_with('-') {
            negate(&mut bytes);
        }
        let padding =
            bytes.windows(2).take_while(|pair| matches!(pair, [0, 0..=0x7f] | [0xff, 0x80..=0xff])).count();
        let start = size.map_or(Some(padding), |size| BYTES_MAX.checked_sub(size as usize));
        Ok(bytes.split_off(start.filter(|start| *start <= padding).ok_or_else(unfit)?))
    }
}

/// The digits of a JSON number without its sign and outer zeros, and the power of ten of the last digit.
pub(super) fn significant(number: &str) -> Option<(String, i64)> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let after_point = mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    let all = mantissa.replace(['-', '.'], "");
    let digits = all.trim_end_matches('0');
    let power =
        i64::from(exponent.parse::<i32>().ok()?) + (all.len() - digits.len()) as i64 - after_point as i64;
    Some((digits.trim_start_matches('0').to_owned(), if digits.is_empty() { 0 } else { power }))
}

/// Converts digits to another base. The most significant digit comes first.
fn convert(digits: impl IntoIterator<Item = u8>, from: u32, to: u32) -> Vec<u8> {
    let mut converted: Vec<u8> = Vec::new();
    for digit in digits {
        let mut carry = u32::from(digit);
        for place in &mut converted {
            carry += u32::from(*place) * from;
            (*place, carry) = ((carry % to) as u8, carry / to);
        }
        while carry > 0 {
            converted.push((carry % to) as u8);
            carry /= to;
        }
    }
    converted.reverse();
    converted
}

fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(carry.into());
    }
}

/// The numbers of a [`Value`] as they were written, by their addresses. The value itself has only 17 of their digits.
#[derive(Default)]
pub(super) struct WrittenNumbers<'a>(HashMap<*const Value, &'a str>);

impl<'a> WrittenNumbers<'a> {
    /// `value` was parsed from `json`, which has limited its depth.
    pub(super) fn collect(&mut self, value: &'a Value, json: &'a RawValue) -> serde_json::Result<()> {
        match value {
            Value::Number(_) => {
                self.0.insert(value, json.get());
                Ok(())
            }
            Value::Array(items) => {
                let texts: Vec<&RawValue> = serde_json::from_str(json.get())?;
                items.iter().zip(texts).try_for_each(|(item, text)| self.collect(item, text))
            }
            Value::Object(_) => {
                let texts: BTreeMap<String, &RawValue> = serde_json::from_str(json.get())?;
                texts.into_iter().try_for_each(|(name, text)| self.collect(&value[name], text))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn text(&self, number: &Value) -> String {
        self.0.get(&std::ptr::from_ref(number)).map_or_else(|| number.to_string(), |text| (*text).to_owned())
    }
}
