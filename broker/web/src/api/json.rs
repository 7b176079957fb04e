//! The JSON of requests, with its limits, and that of records in responses.

use std::borrow::Cow;
use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::ops::RangeInclusive;

use axum::Json;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use millrace_protocol::messages::jobs::PlainRecord;
use millrace_schemas::Decoded;
use millrace_service::{Principal, ReadableSchemas, RecordDecoder, Service};
use serde::de::{DeserializeOwned, Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use super::error::ApiError;

pub(super) const JSON: &str = "application/json";
/// How long a request can wait for records. Proxies often end a request after 30 seconds.
pub(super) const WAIT_MS_MAX: u64 = 20_000;
/// Deeper JSON is sent in base64, because a worker's parser could refuse the whole response.
const DEPTH_MAX: usize = 50;

/// Decodes a body. An error names the field.
pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    if body.trim_ascii_start().first() != Some(&b'{') {
        return Err(ApiError::invalid("The body must be a JSON object."));
    }
    // Tracking the path allocates for each field, so only invalid bodies pay for it.
    serde_json::from_slice(body).or_else(|_| Ok(Json::<T>::from_bytes(body)?.0))
}

pub(super) fn within<T: PartialOrd + Display>(
    field: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<T, ApiError> {
    if range.contains(&value) {
        return Ok(value);
    }
    Err(ApiError::invalid(format!(
        "{field}: must be from {} to {}, and is {value}",
        range.start(),
        range.end()
    )))
}

/// A list whose decoding fails after `MAX` elements, because an element needs many times its bytes in memory.
pub(super) struct List<T, const MAX: usize>(pub(super) Vec<T>);

impl<T, const MAX: usize> Default for List<T, MAX> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for List<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(ListVisitor::<T, MAX>(PhantomData))
    }
}

struct ListVisitor<T, const MAX: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for ListVisitor<T, MAX> {
    type Value = List<T, MAX>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Self::Value, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = sequence.next_element()? {
            if elements.len() == MAX {
                return Err(A::Error::custom(format!("the list has more than {MAX} elements")));
            }
            elements.push(element);
        }
        Ok(List(elements))
    }
}

/// The bytes of JSON that are outside of strings are `true`.
fn structure(json: &str) -> impl Iterator<Item = (u8, bool)> {
    let (mut is_in_string, mut is_escaped) = (false, false);
    json.bytes().map(move |byte| {
        let is_outside = !is_in_string;
        is_in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        (byte, is_outside)
    })
}

/// Without spaces, so that a key has one partition however it is formatted. Numbers keep all their digits.
pub(super) fn compact(json: &RawValue) -> Vec<u8> {
    let (mut bytes, mut length) = (vec![0; json.get().len()], 0);
    for (byte, is_outside) in structure(json.get()) {
        bytes[length] = byte;
        length += usize::from(!(is_outside && byte.is_ascii_whitespace()));
    }
    bytes.truncate(length);
    bytes
}

fn is_shallow(json: &RawValue) -> bool {
    let mut depth = 0;
    structure(json.get()).filter(|(_, is_outside)| *is_outside).all(|(byte, _)| {
        depth += usize::from(matches!(byte, b'[' | b'{'));
        depth -= usize::from(matches!(byte, b']' | b'}'));
        depth <= DEPTH_MAX
    })
}

/// How keys and values appear in JSON.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Format {
    #[default]
    Text,
    Json,
    Binary,
    /// Decoded with the schema that they name, and otherwise as `Json`.
    Schema,
    /// As `Schema`, with logical types as people write them.
    Readable,
}

impl Format {
    /// The format in one of the Bridge's media types.
    pub(super) fn of_media_type(text: &str) -> Option<Self> {
        match text.split(';').next()?.trim().to_ascii_lowercase().as_str() {
            "application/vnd.kafka.text.v2+json" => Some(Self::Text),
            "application/vnd.kafka.json.v2+json" => Some(Self::Json),
            "application/vnd.kafka.binary.v2+json" => Some(Self::Binary),
            _ => None,
        }
    }

    /// As [`Format::of_media_type`]. It refuses the Bridge's other types, because no format would store what the client means.
    pub(super) fn of_body(media_type: &str) -> Result<Option<Self>, ApiError> {
        let format = Self::of_media_type(media_type);
        if format.is_none() && media_type.to_ascii_lowercase().starts_with("application/vnd.kafka") {
            let message =
                "Content-Type: expected application/vnd.kafka.FORMAT.v2+json with json, text or binary";
            return Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        }
        Ok(format)
    }

    /// The schemas for records in this format. Decoding has no bound in their bytes, so it always needs the CPU pool.
    pub(super) async fn schemas(
        self,
        service: &Service,
        principal: &Principal,
        topic: &str,
        bytes: &mut usize,
    ) -> Option<ReadableSchemas> {
        if !matches!(self, Self::Schema | Self::Readable) || *bytes == 0 {
            return None;
        }
        *bytes = usize::MAX;
        Some(Box::pin(service.readable_schemas(principal)).await.of_topic(topic))
    }

    pub(super) fn decoder(self, schemas: &ReadableSchemas) -> RecordDecoder<'_> {
        if matches!(self, Self::Readable) { schemas.decoder_for_people() } else { schemas.decoder() }
    }

    /// As [`Format::show`], also with the reason why bytes that name a schema are not decoded.
    fn show_decoded(
        self,
        bytes: Option<&[u8]>,
        decoded: Option<Result<String, String>>,
    ) -> (Option<Data<'_>>, Option<&'static str>, Option<String>) {
        let raw = |json| RawValue::from_string(json).map_err(|error| error.to_string());
        let reason = match decoded.map(|json| json.and_then(raw)) {
            Some(Ok(json)) if is_shallow(&json) => return (Some(Data::Decoded(json)), None, None),
            Some(Ok(_)) => format!("its JSON is nested more than {DEPTH_MAX} levels deep"),
            Some(Err(reason)) => reason,
            None => {
                let (data, encoding) = self.show(bytes);
                return (data, encoding, None);
            }
        };
        (Self::Binary.show(bytes).0, Some("base64"), Some(reason))
    }

    /// Bytes that do not fit are in base64, with the name of that encoding. An error would block the queue.
    pub(super) fn show(self, bytes: Option<&[u8]>) -> (Option<Data<'_>>, Option<&'static str>) {
        let Some(bytes) = bytes else { return (None, None) };
        let data = match self {
            Self::Text => str::from_utf8(bytes).ok().map(|text| Data::Text(text.into())),
            Self::Json | Self::Schema | Self::Readable => {
                serde_json::from_slice::<&RawValue>(bytes).ok().filter(|it| is_shallow(it)).map(Data::Json)
            }
            Self::Binary => Some(Data::Text(BASE64_STANDARD.encode(bytes).into())),
        };
        if data.is_some() { (data, None) } else { (Self::Binary.show(Some(bytes)).0, Some("base64")) }
    }
}

#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum Data<'a> {
    Text(Cow<'a, str>),
    Json(&'a RawValue),
    Decoded(Box<RawValue>),
}

/// A record in a response.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Shown<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: i64,
    key: Option<Data<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_encoding: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_error: Option<String>,
    value: Option<Data<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_encoding: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_error: Option<String>,
    #[serde(serialize_with = "show_headers")]
    headers: &'a PlainRecord,
    /// Only jobs have it.
    #[serde(flatten)]
    pub(super) lock: Option<Lock>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Lock {
    pub(super) delivery_count: i16,
    pub(super) lock_ms: i32,
    pub(super) receipt: String,
}

impl<'a> Shown<'a> {
    pub(super) fn new(
        topic: &'a str,
        partition: i32,
        record: &'a PlainRecord,
        format: Format,
        decoder: Option<&mut RecordDecoder<'_>>,
    ) -> Self {
        let Decoded { key, value } = decoder.map(|it| it.decode(&record.to_ref())).unwrap_or_default();
        let (key, key_encoding, key_error) = format.show_decoded(record.key.as_deref(), key);
        let (value, value_encoding, value_error) = format.show_decoded(record.value.as_deref(), value);
        let (offset, timestamp) = (record.offset, record.timestamp_ms);
        Self {
            topic,
            partition,
            offset,
            timestamp,
            key,
            key_encoding,
            key_error,
            value,
            value_encoding,
            value_error,
            headers: record,
            lock: None,
        }
    }
}

fn show_headers<S: Serializer>(record: &&PlainRecord, serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Header<'a> {
        key: Cow<'a, str>,
        value: Option<String>,
    }
    serializer.collect_seq(record.to_ref().headers().map(|(key, value)| Header {
        key: String::from_utf8_lossy(key),
        value: value.map(|value| BASE64_STANDARD.encode(value)),
    }))
}
