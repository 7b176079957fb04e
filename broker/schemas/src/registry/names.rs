//! The aliases and contexts that Confluent's registry has stored. An alias stands for another subject. A context has its own
//! subjects and ids, which are not served, and must never be mistaken for those of the default context.

use super::state::Setting;
use super::{Call, Error, Permission, Registry, Result, error};
use crate::limits::short;

pub(super) const ALIAS_FIELD: &str = "alias";
/// The settings of this context apply to all contexts.
pub(super) const GLOBAL_CONTEXT: &str = ":.__GLOBAL:";

/// Splits `:.CONTEXT:SUBJECT`, unless the subject is in the default context.
pub(super) fn split_context(subject: &str) -> Option<(&str, &str)> {
    let rest = subject.strip_prefix(":.").filter(|rest| !rest.starts_with(':'))?;
    Some(rest.split_once(':').unwrap_or((rest, "")))
}

pub(super) fn without_default_context(subject: &str) -> &str {
    subject.strip_prefix(":.:").unwrap_or(subject)
}

impl Setting {
    pub(super) fn alias_target(&self) -> Option<&str> {
        self.value.get(ALIAS_FIELD)?.as_str().filter(|target| !target.is_empty()).map(without_default_context)
    }
}

impl Registry {
    /// The subject that this one stands for. As in Confluent's registry, the alias of an alias does not count.
    pub(super) fn resolve_alias<'a>(&'a self, subject: &'a str) -> &'a str {
        let config = self.settings.get(&("CONFIG", subject.to_owned()));
        let target = config.and_then(|config| config.alias_target());
        // Earlier releases ignored aliases, and the versions that they have stored must stay visible.
        let has_own_versions = || self.versions_of(subject, true).any(|(_, version)| !version.is_foreign);
        target.filter(|_| !has_own_versions()).unwrap_or(subject)
    }

    /// The subjects that stand for this one.
    pub(super) fn aliases_of<'a>(&'a self, subject: &'a str) -> impl Iterator<Item = &'a str> {
        let stored = self
            .aliases
            .range((subject.to_owned(), String::new())..)
            .take_while(move |(target, _)| target == subject);
        stored.map(|(_, alias)| alias.as_str()).filter(move |alias| self.resolve_alias(alias) == subject)
    }

    fn has_id_in(&self, subject: &str, id: i32) -> bool {
        self.versions_of(subject, true).any(|(_, version)| version.stored.id == id)
    }

    /// The error for a subject without versions. Confluent's registry would look for it in the contexts.
    pub(super) fn no_subject(&self, subject: &str) -> Error {
        let error = Error::no_subject(subject);
        let mut contexts = self.contexts.iter();
        let Some((name, _)) = contexts.find(|(_, context)| context.subjects.contains_key(subject)) else {
            return error;
        };
        Error::new(
            error.code,
            format!("{error} It is in the context '.{}', but contexts are not supported.", short(name)),
        )
    }
}

impl<'a> Call<'a> {
    /// The path with the subject that its alias stands for, whose ACLs therefore apply. Refuses each name of a context.
    pub(super) fn resolve_path<'p>(&self, path: &[&'p str]) -> Result<Vec<&'p str>>
    where
        'a: 'p,
    {
        // A deletion would hit a subject that the client has not named, and a setting would have no effect.
        if let ("DELETE", ["subjects", alias, ..]) | ("PUT", ["config" | "mode", alias]) =
            (self.request.method.as_str(), path)
            && let target = self.registry.resolve_alias(alias)
            && target != *alias
        {
            self.require(Permission::Describe, Some(alias))?;
            let (alias, target) = (short(alias), short(target));
            return Err(Error::not_permitted(format!(
                "Subject '{alias}' is an alias of '{target}'. Name that subject, or remove the alias with DELETE /config/{alias}"
            )));
        }
        let mut path = path.to_vec();
        if let ["subjects", subject, ..] | ["compatibility", "subjects", subject, ..] = &mut path[..] {
            *subject = self.registry.resolve_alias(subject);
        }
        let subject = self.query.get("subject").map(|subject| self.registry.resolve_alias(subject));
        let mut names = path.iter().copied().chain(subject).chain(self.query.get("subjectPrefix"));
        let context = match path[..] {
            ["contexts", context, _, ..] => Some(context.trim_matches(':').trim_start_matches('.')),
            _ => names.find_map(split_context).map(|(context, _)| context),
        };
        let Some(context) = context else { return Ok(path) };
        let message = format!(
            "Contexts are not supported; use a subject and a URL without the context '.{}'",
            short(context)
        );
        Err(Error::new(error::INVALID_SUBJECT, message))
    }

    /// Refuses an id by which the client may mean a schema in a context.
    ///
    /// Deserializers name their `subject`, and Confluent's registry takes the first context in which that subject has the id.
    /// Millrace's own decoders name a `topic`, or an empty one. They cannot know the producer's context, so they get the schema
    /// of the default context only if the topic's subjects have it there, or if no context has another one.
    pub(super) fn check_context_of(&self, id: i32) -> Result<()> {
        let (registry, topic) = (self.registry, self.query.get("topic"));
        let own = registry.by_id(id);
        let others = registry.contexts.iter().filter(|(_, context)| {
            context.by_id(id).is_some_and(|other| {
                // A reference means another schema in each context.
                own.is_none_or(|own| own.guid != other.guid || own.content != other.content)
                    || !other.content.references.is_empty()
                    || other.has("ruleSet")
            })
        });
        let others: Vec<_> = others.collect();
        let Some((first, _)) = others.first() else { return Ok(()) };
        let subjects = match topic {
            Some(topic) => vec![format!("{topic}-key"), format!("{topic}-value")],
            None => Vec::from_iter(
                self.query.get("subject").map(|subject| without_default_context(subject).to_owned()),
            ),
        };
        let refuse = |context: &str| {
            let message = format!(
                "The id {id} belongs to a schema in the context '.{}', but contexts are not supported",
                short(context)
            );
            Err(Error::new(error::INVALID_SUBJECT, message))
        };
        let mut is_confirmed = false;
        for subject in subjects.iter().map(|subject| registry.resolve_alias(subject)) {
            if registry.has_id_in(subject, id) {
                is_confirmed = true;
            } else if let Some((name, _)) = others.iter().find(|(_, context)| context.has_id_in(subject, id))
            {
                self.require(Permission::Describe, Some(subject))?;
                return refuse(name);
            }
        }
        if topic.is_some() && !is_confirmed && own.is_some() { refuse(first) } else { Ok(()) }
    }
}
