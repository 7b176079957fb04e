//! Parses lines into records.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_client::escape::excerpt;
use millrace_protocol::records::Header;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use crate::commands::failure::closest_name;
use crate::commands::payload;
use crate::files;

/// Fields of a JSON line. Those from `topic` on are printed by `millrace consume` and ignored here.
const FIELDS: [&str; 12] = [
    "key",
    "key_hex",
    "value",
    "value_hex",
    "headers",
    "partition",
    "timestamp_ms",
    "topic",
    "offset",
    "timestamp_type",
    "time",
    "leader_epoch",
];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct InputRecord {
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) headers: Vec<Header>,
    pub(super) partition: Option<i32>,
    pub(super) timestamp_ms: Option<i64>,
}

/// Parses lines with the options of the command.
#[derive(Debug, Clone, Default)]
pub(super) struct RecordParser {
    pub(super) key: Option<Vec<u8>>,
    pub(super) separator: Option<Vec<u8>>,
    pub(super) headers: Vec<Header>,
    pub(super) partition: Option<i32>,
    pub(super) tombstones: bool,
    pub(super) is_json: bool,
}

impl RecordParser {
    pub(super) fn record(&self, line: Vec<u8>) -> Result<InputRecord, String> {
        let mut record = if self.is_json { self.json_record(&line)? } else { self.line_record(line)? };
        if self.key.is_some() {
            record.key.clone_from(&self.key);
        }
        if self.tombstones && record.value.as_ref().is_some_and(Vec::is_empty) {
            record.value = None;
        }
        record.partition = self.partition.or(record.partition);
        Ok(record)
    }

    fn line_record(&self, line: Vec<u8>) -> Result<InputRecord, String> {
        let headers = self.headers.clone();
        let Some(separator) = &self.separator else {
            return Ok(InputRecord { value: Some(line), headers, ..InputRecord::default() });
        };
        let Some(at) = line.windows(separator.len()).position(|window| window == &separator[..]) else {
            let separator = String::from_utf8_lossy(separator);
            return Err(format!("no {separator:?} between key and value"));
        };
        let value = line[at + separator.len()..].to_vec();
        Ok(InputRecord {
            key: Some(line[..at].to_vec()),
            value: Some(value),
            headers,
            ..InputRecord::default()
        })
    }

    fn json_record(&self, line: &[u8]) -> Result<InputRecord, String> {
        let mut fields: Map<String, Value> =
            files::parse_json(&String::from_utf8_lossy(line)).map_err(|reason| {
                format!(
                    "invalid JSON object: {}; write one object per line",
                    reason.replace(" line 1 column ", " column ")
                )
            })?;
        if let Some(unknown) = fields.keys().find(|name| !FIELDS.contains(&name.as_str())) {
            let near = closest_name(unknown, FIELDS)
                .map_or(String::new(), |near| format!("; did you mean '{near}'?"));
            return Err(format!("unknown field '{}'{near}", excerpt(unknown)));
        }
        // Such numbers would be rounded, so the text of their payload is sent as it is.
        for name in ["key", "value"] {
            if let Some(payload) = fields.get_mut(name).filter(|payload| has_float(payload)) {
                let text = String::from_utf8_lossy(line);
                *payload = files::parse_json::<BTreeMap<String, Box<RawValue>>>(&text)?[name].get().into();
            }
        }
        let number = |fields: &mut Map<String, Value>, name: &str| match fields.remove(name) {
            None | Some(Value::Null) => Ok(None),
            Some(value) => value.as_i64().map(Some).ok_or_else(|| format!("'{name}' must be an integer")),
        };
        let partition = number(&mut fields, "partition")?
            .map(|number| i32::try_from(number).map_err(|_| format!("invalid partition {number}")))
            .transpose()?;
        let mut headers = self.headers.clone();
        headers.extend(fields.remove("headers").map_or(Ok(Vec::new()), headers_from_json)?);
        Ok(InputRecord {
            key: payload::take(&mut fields, "key")?,
            value: payload::take(&mut fields, "value")?,
            headers,
            partition,
            timestamp_ms: number(&mut fields, "timestamp_ms")?,
        })
    }
}

fn has_float(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_float),
        Value::Object(fields) => fields.values().any(has_float),
        other => other.is_f64(),
    }
}

/// Accepts `{"name": "value"}`, or a list of `{"key": ..., "value": ...}` for repeated names.
fn headers_from_json(value: Value) -> Result<Vec<Header>, String> {
    let headers = match value {
        Value::Null => Vec::new(),
        Value::Array(headers) => headers,
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| json!({ "key": name, "value": value })).collect()
        }
        _ => return Err("'headers' must be an object or a list".to_owned()),
    };
    let header = |header| {
        let Value::Object(mut fields) = header else {
            return Err("each header must be an object with 'key' and 'value'".to_owned());
        };
        let key = payload::take(&mut fields, "key")?.ok_or("a header needs a 'key'")?;
        Ok(Header { key: Bytes::from(key), value: payload::take(&mut fields, "value")?.map(Bytes::from) })
    };
    headers.into_iter().map(header).collect()
}

/// Parses `NAME=VALUE`.
pub(super) fn header(text: &str) -> Result<Header, String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    if name.is_empty() {
        return Err("expected NAME=VALUE".to_owned());
    }
    let copied = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    Ok(Header { key: copied(name), value: Some(copied(value)) })
}

/// Parses a separator; `\t` means a tab.
pub(super) fn separator(text: &str) -> Result<String, String> {
    match text.replace("\\t", "\t") {
        text if text.is_empty() => Err("the separator must not be empty".to_owned()),
        text => Ok(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(record: InputRecord) -> [Option<String>; 2] {
        [record.key, record.value].map(|bytes| bytes.map(|bytes| String::from_utf8(bytes).unwrap()))
    }

    #[test]
    fn parses_lines() {
        let plain = RecordParser::default();
        assert_eq!(text(plain.record(b"a:b".to_vec()).unwrap()), [None, Some("a:b".into())]);
        let keyed = RecordParser { separator: Some(b"::".to_vec()), ..RecordParser::default() };
        assert_eq!(
            text(keyed.record(b"k::v::w".to_vec()).unwrap()),
            ["k", "v::w"].map(|text| Some(text.into()))
        );
        assert_eq!(keyed.record(b"k:v".to_vec()).unwrap_err(), "no \"::\" between key and value");
        let fixed = RecordParser { key: Some(b"k".to_vec()), tombstones: true, ..RecordParser::default() };
        assert_eq!(text(fixed.record(Vec::new()).unwrap()), [Some("k".into()), None]);
    }

    #[test]
    fn parses_json() {
        let parser =
            RecordParser { is_json: true, headers: vec![header("a=1").unwrap()], ..RecordParser::default() };
        let line =
            r#"{"key":"k","value":{"n":1},"headers":{"b":"2"},"partition":3,"timestamp_ms":9,"offset":1}"#;
        let record = parser.record(line.as_bytes().to_vec()).unwrap();
        assert_eq!(record.headers, [header("a=1").unwrap(), header("b=2").unwrap()]);
        assert_eq!((record.partition, record.timestamp_ms), (Some(3), Some(9)));
        assert_eq!(text(record), ["k", "{\"n\":1}"].map(|text| Some(text.into())));
        let exact = r#"{"z":19.90,"id":[12345678901234567890123]}"#;
        let record = parser.record(format!(r#"{{"value":{exact}}}"#).into_bytes()).unwrap();
        assert_eq!(text(record), [None, Some(exact.into())]);
        let list = r#"{"value":null,"headers":[{"key":"b","value":null},{"key":"b","value_hex":"ff"}]}"#;
        let record = parser.record(list.as_bytes().to_vec()).unwrap();
        assert_eq!(record.headers[1], Header { key: Bytes::from_static(b"b"), value: None });
        assert_eq!(record.headers[2].value, Some(Bytes::from_static(b"\xff")));
        assert_eq!(record.value, None);
        let refused = [
            ("x", "invalid JSON object"),
            ("[]", "invalid JSON object"),
            (r#"{"vlaue":"x"}"#, "unknown field 'vlaue'; did you mean 'value'?"),
            (r#"{"partition":"x"}"#, "'partition' must be an integer"),
            (r#"{"headers":[1]}"#, "each header must be an object"),
        ];
        for (line, reason) in refused {
            let error = parser.record(line.as_bytes().to_vec()).unwrap_err();
            assert!(error.starts_with(reason), "{line}: {error}");
        }
    }
}
