//! Writes records in the formats of Strimzi's Bridge, and reads them with the route of Redpanda's proxy.

use std::time::Duration;

use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use base64::Engine as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use millrace_protocol::records::Header;
use millrace_service::{NewRecord, Produced, RecordsAt, Sender};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use super::error::ApiError;
use super::guard::BODY_BYTES_MAX;
use super::json::{Format, List, Shown, WAIT_MS_MAX, compact, parse, within};
use super::{Api, bridge_keys};

pub(super) const RECORDS_MAX: usize = 10_000;
pub(super) const HEADERS_MAX: usize = 1000;
const READ_BYTES_DEFAULT: usize = 1024 * 1024;
const NORMALIZE_KEYS: &str = "http.api.json.keys.normalize";
/// Accepts what the Bridge's decoder accepts.
const JAVA_BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/topics/{topic}", post(produce))
        .route("/topics/{topic}/partitions/{partition}", post(produce))
        .route("/topics/{topic}/partitions/{partition}/records", get(read))
}

#[derive(Deserialize)]
struct Target {
    topic: String,
    partition: Option<i32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ProduceQuery {
    key: Option<String>,
    #[serde(default, rename = "async")]
    wants_no_body: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Records<D: Data> {
    #[serde(bound = "")]
    records: List<Record<D>, RECORDS_MAX>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, bound = "")]
struct Record<D: Data> {
    key: Option<D>,
    /// It is required, so that a tombstone is never a mistake.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<D>,
    partition: Option<i32>,
    timestamp: Option<i64>,
    headers: Option<List<RecordHeader, HEADERS_MAX>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RecordHeader {
    pub(super) key: String,
    #[serde(deserialize_with = "Option::deserialize")]
    pub(super) value: Option<Base64>,
}

/// A key or a value in one of the formats.
pub(super) trait Data: DeserializeOwned {
    fn into_bytes(self) -> Vec<u8>;
}

impl Data for String {
    fn into_bytes(self) -> Vec<u8> {
        self.into()
    }
}

impl Data for Box<RawValue> {
    fn into_bytes(self) -> Vec<u8> {
        compact(&self)
    }
}

pub(super) struct Base64(Vec<u8>);

impl Data for Base64 {
    fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}

impl<'de> Deserialize<'de> for Base64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let decoded = JAVA_BASE64.decode(String::deserialize(deserializer)?);
        decoded.map(Self).map_err(|error| D::Error::custom(format!("expected base64: {error}")))
    }
}

fn decode<D: Data>(body: &[u8]) -> Result<Vec<NewRecord>, ApiError> {
    let header =
        |it: RecordHeader| Header { key: it.key.into(), value: it.value.map(|value| value.0.into()) };
    let records = parse::<Records<D>>(body)?.records.0.into_iter().map(|record| NewRecord {
        partition: record.partition,
        timestamp_ms: record.timestamp,
        key: record.key.map(D::into_bytes),
        value: record.value.map(D::into_bytes),
        headers: record.headers.unwrap_or_default().0.into_iter().map(header).collect(),
    });
    Ok(records.collect())
}

/// The records in a body of any media type.
fn records_of(media_type: &str, body: Bytes, normalizes_keys: bool) -> Result<Vec<NewRecord>, ApiError> {
    let records = match Format::of_body(media_type)? {
        Some(Format::Text) => decode::<String>(&body)?,
        Some(Format::Json | Format::Schema | Format::Readable) if normalizes_keys => {
            normalize_keys(decode::<Box<RawValue>>(&body)?)?
        }
        Some(Format::Json | Format::Schema | Format::Readable) => decode::<Box<RawValue>>(&body)?,
        Some(Format::Binary) => decode::<Base64>(&body)?,
        // curl sends this type if the header is forgotten.
        None if media_type == "application/x-www-form-urlencoded"
            && decode::<Box<RawValue>>(&body).is_ok() =>
        {
            let message = "Content-Type: a list of records needs application/vnd.kafka.FORMAT.v2+json with json, text or \
                           binary; to store this body as one record, use application/json";
            return Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        }
        None if body.is_empty() => return Err(ApiError::invalid("The body is empty.")),
        None => vec![NewRecord { value: Some(body.into()), ..NewRecord::default() }],
    };
    Ok(records)
}

pub(super) fn normalizes_keys(api: &Api) -> bool {
    api.service
        .settings()
        .properties
        .get(NORMALIZE_KEYS)
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

pub(super) fn normalize_key(position: usize, key: Option<&[u8]>) -> Result<Option<Vec<u8>>, ApiError> {
    let key = key.map(bridge_keys::normalize).transpose();
    key.map_err(|error| ApiError::invalid(format!("records[{position}].key: {error}")))
}

fn normalize_keys(mut records: Vec<NewRecord>) -> Result<Vec<NewRecord>, ApiError> {
    for (position, record) in records.iter_mut().enumerate() {
        record.key = normalize_key(position, record.key.as_deref())?;
    }
    Ok(records)
}

async fn produce(
    State(api): State<Api>,
    Extension(sender): Extension<Sender>,
    path: Result<Path<Target>, PathRejection>,
    query: Result<Query<ProduceQuery>, QueryRejection>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let (Path(Target { topic, partition }), Query(query)) = (path?, query?);
    let media_type = headers.get(CONTENT_TYPE).map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
    let normalizes_keys = normalizes_keys(&api);
    let mut records = api
        .compute(body.len(), move || records_of(&media_type.unwrap_or_default(), body, normalizes_keys))
        .await?;
    if let Some(key) = query.key {
        // The decoder replaces bytes that are not UTF-8, which would make different keys equal.
        if key.contains(char::REPLACEMENT_CHARACTER) {
            return Err(ApiError::invalid(
                "key: the parameter must be UTF-8; other keys need the binary format",
            ));
        }
        // A copy for each record would multiply the size of the request.
        let [NewRecord { key: own @ None, .. }] = &mut records[..] else {
            return Err(ApiError::invalid("key: the parameter needs a body with one record that has no key"));
        };
        *own = Some(key.into());
    }
    for (position, record) in records.iter_mut().enumerate() {
        if partition.zip(record.partition).is_some_and(|(in_path, own)| in_path != own) {
            return Err(ApiError::invalid(format!(
                "records[{position}].partition: it differs from that in the path"
            )));
        }
        record.partition = record.partition.or(partition);
    }
    Ok(respond(api.service.produce(&sender, &topic, records).await?, query.wants_no_body))
}

#[derive(Serialize)]
#[serde(untagged)]
enum Offset {
    Stored { partition: i32, offset: i64 },
    Failed(ApiError),
}

#[derive(Serialize)]
struct Offsets {
    offsets: Vec<Offset>,
}

/// The Bridge answers 200 also if records have failed, which clients overlook.
fn respond(results: Vec<Produced>, wants_no_body: bool) -> Response {
    let has_stored = results.iter().any(Result::is_ok);
    let offsets = results.into_iter().map(|result| match result {
        Ok((partition, offset)) => Offset::Stored { partition, offset },
        Err(failure) => Offset::Failed(failure.into()),
    });
    let offsets: Vec<_> = offsets.collect();
    let errors =
        offsets.iter().filter_map(|it| if let Offset::Failed(error) = it { Some(error) } else { None });
    match errors.max_by_key(|error| error.error_code) {
        None if wants_no_body => StatusCode::NO_CONTENT.into_response(),
        None => {
            ([(CONTENT_TYPE, "application/vnd.kafka.v2+json")], Json(Offsets { offsets })).into_response()
        }
        Some(error) => {
            // A 4xx promises that nothing is stored.
            let is_partial = has_stored && error.status().is_client_error();
            let status = if is_partial { StatusCode::INTERNAL_SERVER_ERROR } else { error.status() };
            (
                status,
                Json(json!({"error_code": status.as_u16(), "message": error.message, "offsets": offsets})),
            )
                .into_response()
        }
    }
}

#[derive(Deserialize)]
struct Source {
    topic: String,
    partition: i32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReadQuery {
    offset: i64,
    #[serde(default)]
    timeout: u64,
    max_bytes: Option<usize>,
    format: Option<Format>,
}

async fn read(
    State(api): State<Api>,
    Extension(sender): Extension<Sender>,
    path: Result<Path<Source>, PathRejection>,
    query: Result<Query<ReadQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let (Path(Source { topic, partition }), Query(query)) = (path?, query?);
    let accepted = || headers.get(ACCEPT)?.to_str().ok()?.split(',').find_map(Format::of_media_type);
    let format = query.format.or_else(accepted).unwrap_or_default();
    let offset = within("offset", query.offset, 0..=i64::MAX)?;
    let wait = Duration::from_millis(within("timeout", query.timeout, 0..=WAIT_MS_MAX)?);
    let bytes_max = within("max_bytes", query.max_bytes.unwrap_or(READ_BYTES_DEFAULT), 1..=BODY_BYTES_MAX)?;
    let reading =
        api.service.read_records(&sender, (&topic, partition), offset, (bytes_max, &api.reads), wait);
    let RecordsAt { records, next_offset, memory } = api.until_stopped(reading).await??;
    let mut bytes = records.iter().map(|record| record.size_bytes()).sum();
    let schemas = format.schemas(&api.service, &sender.principal, &topic, &mut bytes).await;
    let encode = move || {
        let mut decoder = schemas.as_ref().map(|schemas| format.decoder(schemas));
        let shown: Vec<_> = records
            .iter()
            .map(|record| Shown::new(&topic, partition, record, format, decoder.as_mut()))
            .collect();
        ([("millrace-next-offset", next_offset.to_string())], Extension(memory), Json(shown)).into_response()
    };
    Ok(api.compute(bytes, encode).await)
}
