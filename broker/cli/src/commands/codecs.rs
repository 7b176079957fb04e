//! Decodes and encodes records with the schemas in the brokers' registry.

use std::collections::HashSet;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use millrace_client::{Admin, ClientError, ConsumerRecord, RegistryRefusal, subject_in_path};
use millrace_schemas::{Codec, Decoded, Decoder, Framed, Source, frames};
use serde_json::Value;

use super::failure::Failure;
use super::payload;
use super::screen::Screen;
use super::session::Session;

/// After this time, schemas that were not available are requested again.
const CACHE_TIME: Duration = Duration::from_secs(60);
const WARNINGS_MAX: usize = 10;
const UNAVAILABLE: i32 = 50301;

pub(crate) async fn get(admin: &Admin, target: String) -> Result<Value, String> {
    reply_or_reason(admin.registry("GET", &target, None).await)
}

fn reply_or_reason(response: Result<Result<Value, RegistryRefusal>, ClientError>) -> Result<Value, String> {
    match response {
        Ok(reply) => reply.map_err(|refusal| refusal.message),
        Err(ClientError::Unsupported { .. }) => Err("these brokers have no schema registry".to_owned()),
        Err(error) => Err(error.message_text()),
    }
}

/// Why a command decodes records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decoding {
    /// For `--decode`.
    Standard,
    /// For `--readable`.
    Readable,
    /// The readable format for a filter or a terminal. A key may only happen to begin like one with a schema.
    Automatic,
}

/// Decodes the records that a command reads, and warns of those that stay as they are.
pub(crate) struct RecordDecoder<'a> {
    admin: &'a Admin,
    /// For keys and for values, because binary keys can fill a decoder.
    decoders: [Decoder; 2],
    /// Why the registry has not answered a request.
    outage: OnceLock<String>,
    created: Instant,
    decoding: Decoding,
    warned: HashSet<String>,
}

impl<'a> RecordDecoder<'a> {
    pub(crate) fn new(session: &'a Session, decoding: Decoding) -> Self {
        let (decoders, outage, warned) = (Self::empty(decoding), OnceLock::new(), HashSet::new());
        Self { admin: session.admin(), decoders, outage, created: Instant::now(), decoding, warned }
    }

    fn empty(decoding: Decoding) -> [Decoder; 2] {
        std::array::from_fn(|_| {
            if decoding == Decoding::Standard { Decoder::default() } else { Decoder::for_people() }
        })
    }

    /// Gets the schemas that these records name.
    pub(crate) async fn load<'r>(&mut self, records: impl IntoIterator<Item = &'r ConsumerRecord>) {
        if self.created.elapsed() > CACHE_TIME {
            (self.decoders, self.created) = (Self::empty(self.decoding), Instant::now());
        }
        let (admin, outage) = (self.admin, &self.outage);
        let request = move |target: String| async move {
            let response = admin.registry("GET", &target, None).await;
            let is_outage = match &response {
                Ok(reply) => reply.as_ref().is_err_and(|refusal| refusal.code == UNAVAILABLE),
                Err(error) => !matches!(error, ClientError::Unsupported { .. }),
            };
            reply_or_reason(response).inspect_err(|reason| {
                if is_outage {
                    outage.get_or_init(|| reason.clone());
                }
            })
        };
        for record in records {
            for (framed, decoder) in frames_of(record).into_iter().zip(&mut self.decoders) {
                if let Some(framed) = framed {
                    decoder.load(framed.id, request).await;
                }
            }
        }
    }

    /// Fails if [`Self::load`] has missed a schema because the registry did not answer.
    pub(crate) fn check_loaded(&self) -> Result<(), Failure> {
        self.outage.get().map_or(Ok(()), |reason| Err(Failure::new(format!("cannot get a schema: {reason}"))))
    }

    /// Needs [`Self::load`] first.
    pub(crate) fn decode(&mut self, record: &ConsumerRecord, screen: &mut Screen<'_>) -> Decoded {
        let parts = frames_of(record);
        let [key, value] = [0, 1].map(|part| parts[part].map(|framed| self.decoders[part].decode(&framed)));
        for (name, part) in [("key", &key), ("value", &value)] {
            if let Some(Err(reason)) = part
                && (self.decoding != Decoding::Automatic || name == "value")
                && self.warned.len() < WARNINGS_MAX
                && self.warned.insert(reason.clone())
            {
                let (partition, offset) = (&record.partition, record.offset);
                screen.warn(format!(
                    "the {name} of {partition}@{offset} and others like it are not decoded: {reason}"
                ));
            }
        }
        Decoded { key, value }
    }

    /// [`Decoder::decode_alternative`] for the key and the value.
    pub(crate) fn alternatives(&self, record: &ConsumerRecord) -> [Option<String>; 2] {
        let parts = frames_of(record);
        [0, 1].map(|part| self.decoders[part].decode_alternative(&parts[part]?))
    }
}

pub(crate) fn frames_of(record: &ConsumerRecord) -> [Option<Framed<'_>>; 2] {
    frames(record.key.as_deref(), record.value.as_deref(), payload::header_bytes(&record.headers))
}

/// The record with JSON for each part that was decoded.
pub(crate) fn with_json(record: &ConsumerRecord, Decoded { key, value }: Decoded) -> ConsumerRecord {
    let [key, value] = [(key, &record.key), (value, &record.value)]
        .map(|(json, bytes)| json.and_then(Result::ok).map(Into::into).or_else(|| bytes.clone()));
    ConsumerRecord { key, value, ..record.clone() }
}

/// Encodes JSON with one version of a subject.
pub(crate) struct Encoder {
    subject: String,
    id: i32,
    codec: Codec,
    message: Option<String>,
}

impl Encoder {
    /// `name` is `SUBJECT` or `SUBJECT:VERSION`.
    pub(crate) async fn new(
        session: &Session,
        name: Option<&str>,
        message: Option<String>,
    ) -> Result<Option<Self>, Failure> {
        let Some(name) = name else { return Ok(None) };
        let numbered = name.rsplit_once(':').filter(|(_, version)| version.parse::<u32>().is_ok());
        let (subject, version) = numbered.unwrap_or((name, "latest"));
        let failed = |reason: String| Failure::new(format!("cannot use the schema '{name}': {reason}"));
        let path = format!("/subjects/{}/versions/{version}", subject_in_path(subject));
        let source = Source::fetch(path, |target| get(session.admin(), target)).await;
        let source =
            source.map_err(|reason| failed(reason).hint("`millrace schemas list` shows the subjects"))?;
        let id = source.id.ok_or_else(|| failed("the registry names no id".to_owned()))?;
        Ok(Some(Self { subject: name.to_owned(), id, codec: source.codec().map_err(failed)?, message }))
    }

    pub(crate) fn encode(
        &self,
        json: &[u8],
        is_readable: bool,
        warn: impl FnMut(String),
    ) -> Result<Vec<u8>, String> {
        let message = self.message.as_deref();
        let encoded = if is_readable {
            self.codec.encode_readable(self.id, message, json, warn)
        } else {
            self.codec.encode_and_warn(self.id, message, json, warn)
        };
        encoded.map_err(|reason| format!("does not fit '{}': {reason}", self.subject))
    }
}
