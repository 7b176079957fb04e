//! The parts of an HTTP request that the registry reads.

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;

use super::names::without_default_context;
use super::{Error, Result, error};
use crate::limits::short;

/// A request of Confluent's REST API.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// Such as `GET`.
    pub method: String,
    /// Still percent-encoded, because subjects can contain slashes.
    pub path: String,
    /// Without the question mark.
    pub query: String,
    /// JSON, or empty.
    pub body: Bytes,
    /// The header `Confluent-Accept-Unknown-Properties`. Older Java clients fail on newer fields such as `guid`.
    pub accepts_new_fields: bool,
}

/// What a request does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It gets a schema by its id or GUID. A state that is not the newest has the right schema, if it has one.
    Lookup,
    /// It needs the newest state.
    Read,
    /// It makes a change that can be repeated.
    Write,
    /// It makes a change whose repetition would fail, or delete something else.
    Delete,
}

impl Request {
    /// The first parts of the registry's paths.
    pub const ROOTS: [&str; 7] =
        ["subjects", "schemas", "compatibility", "config", "mode", "contexts", "associations"];

    /// What the request does.
    pub fn effect(&self) -> Effect {
        let path: Vec<_> = self.path.trim_matches('/').splitn(5, '/').collect();
        match (self.method.as_str(), &path[..]) {
            ("GET", ["schemas", "ids" | "guids", _] | ["schemas", "ids", _, "schema"])
                if !self.query().flag("includeSubjects") =>
            {
                Effect::Lookup
            }
            ("PUT", _) | ("POST", ["subjects", _, "versions"]) => Effect::Write,
            ("DELETE", _) => Effect::Delete,
            _ => Effect::Read,
        }
    }

    /// Whether the request gets one schema without parsing it.
    pub(super) fn is_plain_lookup(&self) -> bool {
        self.effect() == Effect::Lookup && self.query().get("format").is_none()
    }

    pub(super) fn segments(&self) -> Result<Vec<String>> {
        let decode = |segment| match percent_decode_str(segment).decode_utf8() {
            Ok(segment) => Ok(without_default_context(&segment).to_owned()),
            Err(_) => Err(Error::new(400, "The path is not UTF-8")),
        };
        let path = self.path.trim_matches('/');
        path.split('/').filter(|_| !path.is_empty()).map(decode).collect()
    }

    pub(super) fn query(&self) -> Query {
        Query(form_urlencoded::parse(self.query.as_bytes()).into_owned().collect())
    }

    pub(super) fn body<T: DeserializeOwned>(&self) -> Result<T> {
        let body = self.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&self.body);
        serde_json::from_slice(body).map_err(|error| {
            let code = if error.is_data() { 422 } else { 400 };
            Error::new(code, format!("The body is not valid: {}", short(&error.to_string())))
        })
    }
}

pub(super) struct Query(Vec<(String, String)>);

impl Query {
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Python's client sends `True`.
    pub(super) fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Applies `offset` and `limit`. A negative limit means none.
    pub(super) fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Result<Vec<T>> {
        let number = |name| match self.get(name).map(str::parse::<i64>) {
            Some(Err(_)) => Err(Error::new(400, format!("The parameter {name} is not a number"))),
            number => Ok(number.and_then(|number| usize::try_from(number.ok()?).ok())),
        };
        Ok(items
            .into_iter()
            .skip(number("offset")?.unwrap_or(0))
            .take(number("limit")?.unwrap_or(usize::MAX))
            .collect())
    }
}

/// Confluent's registry has no route for an id that is not a number.
pub(super) fn id(text: &str) -> Result<i32> {
    text.parse().map_err(|_| Error::new(404, format!("'{}' is not the id of a schema", short(text))))
}

/// `None` is the latest version.
pub(super) fn version(text: &str) -> Result<Option<i32>> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Some(number)),
        Ok(-1) => Ok(None),
        _ if text.eq_ignore_ascii_case("latest") => Ok(None),
        _ => Err(Error::new(
            error::INVALID_VERSION,
            format!(
                "The specified version '{}' is not a valid version id. Use a number from 1 on, -1 or latest.",
                short(text)
            ),
        )),
    }
}
