//! Gets schemas with their references from a registry, and keeps them to decode records. The caller sends the requests, so the
//! registry checks the caller's permissions.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::codec::{Codec, Framed, KEY_HEADER, SchemaId, VALUE_HEADER};
use crate::json_writer::Style;
use crate::limits::{Budget, Checked, REFERENCED_BYTES_MAX, REFERENCES_MAX, weight};
use crate::schema::{AVRO, Schema};

/// What a [`Decoder`] keeps. Binary records can look as if each had another id.
const SCHEMAS_MAX: usize = 1000;
const TEXT_BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Reply {
    schema: String,
    schema_type: Option<String>,
    id: Option<i32>,
    #[serde(default)]
    references: Vec<Reference>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

fn parse(reply: Value) -> Checked<Reply> {
    serde_json::from_value(reply).map_err(|error| format!("the registry's reply is malformed: {error}"))
}

/// The texts of a schema and of all that it refers to. The files of `millrace topics save` have it as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub struct Source {
    /// The registry names it in the reply for a version of a subject.
    #[serde(skip)]
    pub id: Option<i32>,
    format: String,
    text: String,
    imports: Vec<(String, String)>,
}

impl Source {
    /// Gets the schema at `path` of the REST API. `get` returns the reply to a GET request.
    ///
    /// # Errors
    /// That of `get`, or the limit that the references exceed.
    pub async fn fetch<F>(path: String, get: impl Fn(String) -> F) -> Result<Self, String>
    where
        F: Future<Output = Result<Value, String>>,
    {
        let mut current = (String::new(), parse(get(path).await?)?);
        let (mut referrers, mut seen, mut imports, mut bytes) = (Vec::new(), HashSet::new(), Vec::new(), 0);
        loop {
            let Some(reference) = current.1.references.iter().find(|it| !seen.contains(*it)).cloned() else {
                let Some(referrer) = referrers.pop() else { break };
                let (name, reply) = std::mem::replace(&mut current, referrer);
                imports.push((name, reply.schema));
                continue;
            };
            let subject = utf8_percent_encode(&reference.subject, NON_ALPHANUMERIC).to_string();
            let reply = parse(
                get(format!("/subjects/{subject}/versions/{}?deleted=true", reference.version)).await?,
            )?;
            bytes += reply.schema.len();
            if seen.len() >= REFERENCES_MAX || bytes > REFERENCED_BYTES_MAX {
                return Err(format!(
                    "it refers to more than {REFERENCES_MAX} schemas or {REFERENCED_BYTES_MAX} bytes"
                ));
            }
            referrers.push(std::mem::replace(&mut current, (reference.name.clone(), reply)));
            seen.insert(reference);
        }
        let Reply { schema, schema_type, id, .. } = current.1;
        Ok(Self { id, format: schema_type.unwrap_or_else(|| AVRO.to_owned()), text: schema, imports })
    }

    /// Parses the schema.
    ///
    /// # Errors
    /// Why it is invalid.
    pub fn codec(&self) -> Result<Codec, String> {
        Codec::of(self.schema()?)
    }

    /// Whether both are the same schema with the same references, apart from formatting.
    pub fn is_same(&self, other: &Self) -> bool {
        let [own_imports, other_imports] = [self, other].map(|source| {
            source.imports.iter().map(|(name, text)| (name, text.trim())).collect::<HashSet<_>>()
        });
        let identities = || Some((self.schema().ok()?.identity(), other.schema().ok()?.identity()));
        self.format == other.format
            && own_imports == other_imports
            && (self.text == other.text
                || identities().is_some_and(|(own, other)| own.matches(&other, false)))
    }

    fn schema(&self) -> Checked<Schema> {
        let imports: Vec<_> =
            self.imports.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
        Schema::parse(&self.format, &self.text, &imports, &mut Budget::new())
    }

    /// The size of the texts, weighted by the memory that they need when parsed.
    pub fn bytes(&self) -> usize {
        weight(&self.text) + self.imports.iter().map(|import| weight(&import.1)).sum::<usize>()
    }
}

/// A schema is parsed at its first use, on the thread that decodes.
#[derive(Debug)]
struct Known {
    source: Checked<Source>,
    codec: OnceLock<Checked<Codec>>,
    alternatives: OnceLock<Vec<Style>>,
}

/// The schemas of some records. It also remembers those that it could not get.
#[derive(Debug, Default)]
pub struct Decoder {
    known: HashMap<SchemaId, Known>,
    text_bytes: usize,
    style: Style,
}

impl Decoder {
    /// A decoder for the readable format, which has decimals, times and other logical types as people write them.
    pub fn for_people() -> Self {
        Self { style: Style::Readable, ..Self::default() }
    }

    /// Whether it takes no further schemas.
    pub fn is_full(&self) -> bool {
        self.known.len() >= SCHEMAS_MAX || self.text_bytes >= TEXT_BYTES_MAX
    }

    /// Gets a schema, unless it is known or the decoder is full. `get` is as for [`Source::fetch`].
    pub async fn load<F>(&mut self, id: SchemaId, get: impl Fn(String) -> F)
    where
        F: Future<Output = Result<Value, String>>,
    {
        if self.known.contains_key(&id) || self.is_full() {
            return;
        }
        let kind = if matches!(id, SchemaId::Id(_)) { "ids" } else { "guids" };
        let source = Source::fetch(format!("/schemas/{kind}/{id}"), get).await;
        self.text_bytes += source.as_ref().map_or(0, Source::bytes);
        self.known.insert(id, Known { source, codec: OnceLock::new(), alternatives: OnceLock::new() });
    }

    /// The JSON of a key or a value whose schema was loaded.
    ///
    /// # Errors
    /// Why there is none, with the schema's id.
    pub fn decode(&self, framed: &Framed<'_>) -> Result<String, String> {
        let id = framed.id;
        let unavailable = |reason: &str| format!("cannot get the schema {id}: {reason}");
        let known = self.known.get(&id).ok_or_else(|| unavailable("the records name too many schemas"))?;
        let source = known.source.as_ref().map_err(|reason| unavailable(reason))?;
        let codec = known.codec.get_or_init(|| source.codec()).as_ref();
        let codec = codec.map_err(|reason| format!("the schema {id} is invalid: {reason}"))?;
        codec
            .decode_with(framed, self.style)
            .map_err(|reason| format!("it does not fit the schema {id}: {reason}"))
    }

    /// The other JSON that filters match: with Avro's times as numbers and `Any` and `FieldMask` as ordinary messages, and
    /// with the paths that programs use. `None` without the schema. Needs [`Self::decode`] first.
    pub fn decode_alternatives(&self, framed: &Framed<'_>) -> Option<Vec<String>> {
        let known = self.known.get(&framed.id)?;
        let codec = known.codec.get()?.as_ref().ok()?;
        let styles = known.alternatives.get_or_init(|| codec.alternatives());
        Some(styles.iter().filter_map(|style| codec.decode_with(framed, *style).ok()).collect())
    }
}

/// The key and the value of a record, each if it names a schema.
pub fn frames<'a>(
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
) -> [Option<Framed<'a>>; 2] {
    let (mut of_key, mut of_value) = (None, None);
    for (name, header) in headers {
        if name == KEY_HEADER.as_bytes() {
            of_key = header;
        } else if name == VALUE_HEADER.as_bytes() {
            of_value = header;
        }
    }
    // Other binary data can begin with a zero byte too.
    [(key, of_key), (value, of_value)]
        .map(|(bytes, header)| Framed::of(bytes?, header).filter(|it| !matches!(it.id, SchemaId::Id(..0))))
}

/// The JSON of a record's parts, or why there is none. A part that names no schema is `None`.
#[derive(Debug, Default)]
pub struct Decoded {
    /// Of the key.
    pub key: Option<Result<String, String>>,
    /// Of the value.
    pub value: Option<Result<String, String>>,
}

impl Decoded {
    /// All forms of the key and of the value that filters match: the JSON, that of [`Decoder::decode_alternatives`], and the
    /// bytes. A key that is a string has no quotes.
    pub fn forms<'a>(
        &'a self,
        bytes: [Option<&'a [u8]>; 2],
        alternatives: &'a [Option<Vec<String>>; 2],
    ) -> [Vec<Cow<'a, [u8]>>; 2] {
        [(0, &self.key), (1, &self.value)].map(|(part, json)| {
            let texts = json.iter().flatten().chain(alternatives[part].iter().flatten()).map(|json| {
                let unquoted = (part == 0).then(|| serde_json::from_str::<String>(json).ok()).flatten();
                unquoted.map_or(Cow::Borrowed(json.as_bytes()), |text| Cow::Owned(text.into_bytes()))
            });
            texts.chain(bytes[part].map(Cow::Borrowed)).collect()
        })
    }
}
