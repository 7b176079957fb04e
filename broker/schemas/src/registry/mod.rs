//! The registry as a state machine. `handle` answers a request from the current state, and returns the records that must be
//! appended first. They are valid only directly after the records that this state has replayed. Only `replay` changes the state.

mod audit;
mod delete;
mod error;
mod index;
mod metadata;
mod names;
mod read;
mod register;
mod request;
mod settings;
mod state;
mod usable;
mod validate;

use serde_json::{Value, json};

pub use self::audit::{Audit, Unsupported};
pub use self::error::Error;
use self::request::Query;
pub use self::request::{Effect, Request};
pub use self::state::{Record, Registry};
pub use self::usable::ContentCheck;
pub use self::validate::SubjectCheck;
use crate::limits::Budget;
use crate::schema::{AVRO, JSON, PROTOBUF};

/// The most subjects of one schema whose ACLs are checked to decide whether a request is quick.
const QUICK_SUBJECTS_MAX: usize = 100;

type Result<T> = std::result::Result<T, Error>;

/// The operations of Kafka's ACLs that the registry uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    /// To read and check schemas.
    Describe,
    /// To register schemas.
    Write,
    /// To change compatibility levels and modes.
    AlterConfigs,
    /// To delete schemas.
    Delete,
}

/// A question to the ACLs.
#[derive(Debug, Clone, Copy)]
pub struct Need<'a> {
    /// The operation.
    pub permission: Permission,
    /// The topic, or `None` for the cluster.
    pub topic: Option<&'a str>,
    /// Whether a denial fails the request. Otherwise it only hides an entry of a list.
    pub is_required: bool,
}

/// The result of a request that succeeds.
#[derive(Debug)]
pub struct Outcome {
    /// To be committed in one batch before the reply is sent.
    pub records: Vec<Record>,
    /// The body of the reply.
    pub reply: String,
}

/// One request while it is handled.
struct Call<'a> {
    registry: &'a Registry,
    request: &'a Request,
    query: Query,
    allows: &'a dyn Fn(Need<'_>) -> bool,
    content_check: &'a dyn Fn(&str) -> Option<ContentCheck>,
    budget: Budget,
    records: Vec<Record>,
}

impl Registry {
    /// Handles a request of Confluent's REST API. `allows` applies the client's ACLs. Unless
    /// [`Registry::is_quick`] holds, this can take a second.
    ///
    /// # Errors
    /// With Confluent's error codes.
    pub fn handle(&self, request: &Request, allows: &dyn Fn(Need<'_>) -> bool) -> Result<Outcome> {
        self.handle_with(request, allows, &|_| None)
    }

    /// As [`Registry::handle`]. `content_check` says how a topic checks its values. A schema that cannot do so is refused.
    ///
    /// # Errors
    /// With Confluent's error codes.
    pub fn handle_with(
        &self,
        request: &Request,
        allows: &dyn Fn(Need<'_>) -> bool,
        content_check: &dyn Fn(&str) -> Option<ContentCheck>,
    ) -> Result<Outcome> {
        let segments = request.segments()?;
        let path: Vec<_> = segments.iter().map(String::as_str).collect();
        let query = request.query();
        let mut call = Call {
            registry: self,
            request,
            query,
            allows,
            content_check,
            budget: Budget::new(),
            records: Vec::new(),
        };
        let reply = call.route(&call.resolve_path(&path)?)?;
        if !call.records.is_empty() && path.first() == Some(&"subjects") {
            call.records.splice(..0, self.takeover_record());
        }
        let wants_text =
            matches!(path[..], ["schemas", "ids", _, "schema"] | ["subjects", _, "versions", _, "schema"]);
        let reply =
            reply["schema"].as_str().filter(|_| wants_text).map_or_else(|| reply.to_string(), str::to_owned);
        Ok(Outcome { records: self.keeping_highest_id(call.records), reply })
    }

    /// Whether the request neither parses a schema, nor searches all references for one that makes a schema readable.
    pub fn is_quick(&self, request: &Request, allows: &dyn Fn(Need<'_>) -> bool) -> bool {
        let mut path = request.path.trim_matches('/').split('/').skip(1);
        let id = match (path.next(), path.next()) {
            (Some("ids"), Some(id)) => id.parse::<i32>().ok(),
            (Some("guids"), Some(guid)) => self.guids.get(guid).and_then(|ids| ids.first().copied()),
            _ => None,
        };
        let mut uses = id.into_iter().flat_map(|id| self.uses(id)).take(QUICK_SUBJECTS_MAX);
        let may_describe = |subject: &str| {
            let topic = Some(topic_of(subject));
            allows(Need { permission: Permission::Describe, topic, is_required: false })
        };
        request.is_plain_lookup() && uses.any(|(subject, _)| may_describe(subject))
    }
}

/// The topic whose ACLs apply to a subject.
pub fn topic_of(subject: &str) -> &str {
    subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key")).unwrap_or(subject)
}

impl Call<'_> {
    fn route(&mut self, path: &[&str]) -> Result<Value> {
        let subject = path.get(1).copied();
        match (self.request.method.as_str(), path) {
            ("GET", []) => Ok(json!({})),
            ("GET", ["contexts"]) => Ok(json!(["."])),
            ("GET", ["schemas"]) => self.list_schemas(),
            ("GET", ["schemas", "types"]) => Ok(json!([JSON, PROTOBUF, AVRO])),
            ("GET", ["schemas", "ids", id] | ["schemas", "ids", id, "schema"]) => self.schema_by_id(id),
            ("GET", ["schemas", "ids", id, list @ ("subjects" | "versions")]) => {
                self.uses_of_id(id, *list == "versions")
            }
            ("GET", ["schemas", "guids", guid]) => self.schema_by_guid(guid),
            ("GET", ["subjects"]) => self.list_subjects(),
            ("POST", ["subjects", subject]) => self.look_up(subject),
            ("DELETE", ["subjects", subject]) => self.delete_subject(subject),
            ("GET", ["subjects", subject, "metadata"]) => self.latest_with_metadata(subject),
            ("GET", ["subjects", subject, "versions"]) => self.list_versions(subject),
            ("POST", ["subjects", subject, "versions"]) => self.register(subject),
            (
                "GET",
                ["subjects", subject, "versions", version]
                | ["subjects", subject, "versions", version, "schema"],
            ) => self.show_version(subject, version),
            ("GET", ["subjects", subject, "versions", version, "referencedby"]) => {
                self.referenced_by(subject, version)
            }
            ("DELETE", ["subjects", subject, "versions", version]) => self.delete_version(subject, version),
            ("POST", ["compatibility", "subjects", subject, "versions"]) => self.check(subject, None),
            ("POST", ["compatibility", "subjects", subject, "versions", version]) => {
                self.check(subject, Some(version))
            }
            ("GET", ["config"] | ["config", _]) => self.show_config(subject),
            ("PUT", ["config"] | ["config", _]) => self.set_config(subject),
            ("DELETE", ["config"] | ["config", _]) => self.delete_config(subject),
            ("GET", ["mode"] | ["mode", _]) => self.show_mode(subject),
            ("PUT", ["mode"] | ["mode", _]) => self.set_mode(subject),
            ("DELETE", ["mode"] | ["mode", _]) => self.delete_mode(subject),
            // Serializers ask for /associations first, and go on only after this status.
            (method, _) => {
                Err(Error::new(404, format!("The schema registry has no route for {method} on this path")))
            }
        }
    }

    fn may_describe(&self, subject: &str) -> bool {
        (self.allows)(Need {
            permission: Permission::Describe,
            topic: Some(topic_of(subject)),
            is_required: false,
        })
    }

    /// Without a subject, the permission is needed on the cluster.
    fn require(&self, permission: Permission, subject: Option<&str>) -> Result<()> {
        let topic = subject.map(topic_of);
        if (self.allows)(Need { permission, topic, is_required: true }) {
            return Ok(());
        }
        let resource = topic.map_or("the cluster".to_owned(), |topic| format!("the topic {topic}"));
        Err(Error::new(error::FORBIDDEN, format!("This needs the permission {permission:?} on {resource}")))
    }
}
