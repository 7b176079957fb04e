//! The compatibility level and the mode, of the registry and of each subject.

use serde_json::{Map, Value, json};

use super::metadata::{self, DEFAULT_FIELD, Metadata, OVERRIDE_FIELD};
use super::names::GLOBAL_CONTEXT;
use super::state::is_blank;
use super::{Call, Error, Permission, Registry, Result, error};
use crate::limits::{NAME_BYTES_MAX, short};

const LEVELS: [&str; 7] =
    ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];
const LEVEL_FIELD: &str = "compatibilityLevel";
/// A change that this level allows is allowed by every level.
const STRICTEST_LEVEL: &str = "FULL_TRANSITIVE";
pub(super) const POLICY_FIELD: &str = "compatibilityPolicy";
pub(super) const LENIENT: &str = "LENIENT";
pub(super) const POLICIES: [&str; 2] = ["STRICT", LENIENT];
/// Names a property of the metadata. Only versions in which it has the same value are compared.
pub(super) const GROUP_FIELD: &str = "compatibilityGroup";
/// If it is false, a new Avro schema can have any names.
pub(super) const VALIDATE_FIELD: &str = "validateNewSchemas";
pub(super) const RULE_FIELDS: [&str; 2] = ["defaultRuleSet", "overrideRuleSet"];
/// The fields of a `CONFIG` record that Millrace applies, and those that only describe the record.
pub(super) const APPLIED_FIELDS: [&str; 9] = [
    LEVEL_FIELD,
    "normalize",
    VALIDATE_FIELD,
    GROUP_FIELD,
    DEFAULT_FIELD,
    OVERRIDE_FIELD,
    "subject",
    "offset",
    "ts",
];
/// A request removes these by setting them to null.
const CLEARABLE_FIELDS: [&str; 4] = [POLICY_FIELD, GROUP_FIELD, DEFAULT_FIELD, OVERRIDE_FIELD];
pub(super) const IMPORT: &str = "IMPORT";
/// As the global mode, this also applies to subjects with a mode of their own.
const OVERRIDE: &str = "READONLY_OVERRIDE";
const MODES: [&str; 4] = ["READWRITE", "READONLY", OVERRIDE, IMPORT];
const SETTINGS_MAX: usize = 200_000;

/// Checks the name of a subject that a new record would have.
pub(super) fn check_subject(subject: &str) -> Result<()> {
    if subject.is_empty()
        || subject.len() > NAME_BYTES_MAX
        || subject.contains(char::is_control)
        || subject == "__GLOBAL"
    {
        let message = format!(
            "The specified subject {:?} is not valid: use 1 to {NAME_BYTES_MAX} bytes without control characters",
            short(subject)
        );
        return Err(Error::new(error::INVALID_SUBJECT, message));
    }
    Ok(())
}

/// The one of `known` that a field of a request names.
fn one_of(known: &[&'static str], value: Option<&Value>, code: u32, what: &str) -> Result<&'static str> {
    let name = value.and_then(Value::as_str).unwrap_or_default();
    let found = known.iter().find(|it| it.eq_ignore_ascii_case(name)).copied();
    found.ok_or_else(|| {
        Error::new(code, format!("Invalid {what} '{}'. Valid values are {}", short(name), known.join(", ")))
    })
}

impl Registry {
    fn setting(&self, keytype: &'static str, subject: &str, field: &str) -> Option<&Value> {
        [subject, "", GLOBAL_CONTEXT].into_iter().find_map(|owner| {
            self.settings.get(&(keytype, owner.to_owned()))?.value.get(field).filter(|value| !is_blank(value))
        })
    }

    /// Whether the global level is only in another registry's configuration file.
    pub(super) fn lacks_level(&self) -> bool {
        self.lacks_level_of("")
    }

    pub(super) fn lacks_level_of(&self, subject: &str) -> bool {
        self.is_inherited() && self.setting("CONFIG", subject, LEVEL_FIELD).is_none()
    }
}

impl<'a> Call<'a> {
    fn own(&self, keytype: &'static str, subject: &str) -> Option<&'a Map<String, Value>> {
        self.registry.settings.get(&(keytype, subject.to_owned())).map(|setting| &setting.value)
    }

    /// A field of the subject's setting, or else of the global one.
    pub(super) fn setting(&self, keytype: &'static str, subject: &str, field: &str) -> Option<&'a Value> {
        self.registry.setting(keytype, subject, field)
    }

    pub(super) fn level(&self, subject: &str) -> &'a str {
        let default = if self.registry.is_inherited() { STRICTEST_LEVEL } else { LEVELS[0] };
        self.setting("CONFIG", subject, LEVEL_FIELD).and_then(Value::as_str).unwrap_or(default)
    }

    pub(super) fn mode(&self, subject: &str) -> &'a str {
        let [global, own] = ["", subject].map(|it| self.setting("MODE", it, "mode").and_then(Value::as_str));
        global.filter(|mode| *mode == OVERRIDE).or(own).unwrap_or(MODES[0])
    }

    pub(super) fn check_writable(&self, subject: Option<&str>) -> Result<()> {
        let mode = self.mode(subject.unwrap_or_default());
        if mode == MODES[0] || mode == IMPORT {
            return Ok(());
        }
        let name =
            subject.map_or("The registry".to_owned(), |subject| format!("Subject '{}'", short(subject)));
        Err(Error::not_permitted(format!("{name} is in read-only mode")))
    }

    /// Fails if a subject has no setting of its own, unless the global one is welcome.
    fn check_shown(
        &self,
        keytype: &'static str,
        subject: Option<&str>,
        (code, what): (u32, &str),
    ) -> Result<()> {
        let Some(subject) = subject else { return Ok(()) };
        self.require(Permission::Describe, Some(subject))?;
        if self.own(keytype, subject).is_some() || self.query.flag("defaultToGlobal") {
            return Ok(());
        }
        Err(Error::new(
            code,
            format!("Subject '{}' does not have subject-level {what} configured", short(subject)),
        ))
    }

    fn store(&mut self, keytype: &'static str, subject: Option<&str>, mut value: Value) -> Result<()> {
        if let Some(subject) = subject {
            check_subject(subject)?;
            if self.registry.settings.len() >= SETTINGS_MAX && self.own(keytype, subject).is_none() {
                return Err(Error::not_permitted(format!(
                    "The registry is full: it holds {SETTINGS_MAX} settings"
                )));
            }
            value["subject"] = json!(subject);
        }
        self.records.extend(self.registry.setting_records(keytype, subject.unwrap_or_default(), Some(value)));
        Ok(())
    }

    fn unset(&mut self, keytype: &'static str, subject: Option<&str>) -> Result<()> {
        if let Some(subject) = subject.filter(|it| it.is_empty() || self.own(keytype, it).is_none()) {
            return Err(Error::no_subject(subject));
        }
        self.records.extend(self.registry.setting_records(keytype, subject.unwrap_or_default(), None));
        Ok(())
    }

    fn config(&self, subject: Option<&str>) -> Value {
        let subject = subject.unwrap_or_default();
        let mut config = [subject, "", GLOBAL_CONTEXT]
            .into_iter()
            .find_map(|owner| self.own("CONFIG", owner))
            .cloned()
            .unwrap_or_default();
        config
            .retain(|name, value| !matches!(name.as_str(), "subject" | "offset" | "ts") && !is_blank(value));
        config.insert(LEVEL_FIELD.to_owned(), json!(self.level(subject)));
        config.into()
    }

    pub(super) fn show_config(&self, subject: Option<&str>) -> Result<Value> {
        self.check_shown("CONFIG", subject, (error::NO_SUBJECT_CONFIG, "compatibility"))?;
        Ok(self.config(subject))
    }

    pub(super) fn set_config(&mut self, subject: Option<&str>) -> Result<Value> {
        self.require(Permission::AlterConfigs, subject)?;
        self.check_writable(subject)?;
        let mut body: Map<String, Value> = self.request.body()?;
        let mut config = self.own("CONFIG", subject.unwrap_or_default()).cloned().unwrap_or_default();
        let count = config.len();
        config.retain(|name, _| {
            !(CLEARABLE_FIELDS.contains(&name.as_str()) && body.get(name).is_some_and(is_blank))
        });
        body.retain(|_, value| !is_blank(value));
        if body.is_empty() && config.len() == count {
            body.insert("compatibility".to_owned(), Value::Null);
        }
        for (name, value) in &mut body {
            match name.as_str() {
                "compatibility" | LEVEL_FIELD => {
                    *value =
                        one_of(&LEVELS, Some(value), error::INVALID_LEVEL, "compatibility level")?.into();
                    config.insert(LEVEL_FIELD.to_owned(), value.clone());
                }
                "normalize" | VALIDATE_FIELD if value.is_boolean() => {
                    drop(config.insert(name.clone(), value.clone()))
                }
                POLICY_FIELD => {
                    *value =
                        one_of(&POLICIES, Some(value), error::INVALID_LEVEL, "compatibility policy")?.into();
                    config.insert(name.clone(), value.clone());
                }
                GROUP_FIELD if value.as_str().is_some_and(|property| property.len() <= NAME_BYTES_MAX) => {
                    config.insert(name.clone(), value.clone());
                }
                DEFAULT_FIELD | OVERRIDE_FIELD => {
                    *value = Metadata::of_request(value)?.to_json();
                    self.check_room(0, metadata::bytes(value))?;
                    config.insert(name.clone(), value.clone());
                }
                _ => {
                    let reason = "only compatibility, compatibilityPolicy, compatibilityGroup as a name, defaultMetadata, \
                                  overrideMetadata, and normalize and validateNewSchemas as true or false, can be set";
                    return Err(Error::new(
                        422,
                        format!("The setting '{}' is not supported: {reason}", short(name)),
                    ));
                }
            }
        }
        self.store("CONFIG", subject, config.into())?;
        Ok(body.into())
    }

    pub(super) fn delete_config(&mut self, subject: Option<&str>) -> Result<Value> {
        self.require(Permission::AlterConfigs, subject)?;
        self.check_writable(subject)?;
        self.unset("CONFIG", subject)?;
        Ok(self.config(subject))
    }

    pub(super) fn show_mode(&self, subject: Option<&str>) -> Result<Value> {
        self.check_shown("MODE", subject, (error::NO_SUBJECT_MODE, "mode"))?;
        Ok(json!({"mode": self.mode(subject.unwrap_or_default())}))
    }

    pub(super) fn set_mode(&mut self, subject: Option<&str>) -> Result<Value> {
        self.require(Permission::AlterConfigs, subject)?;
        let mode = one_of(&MODES, self.request.body::<Value>()?.get("mode"), error::INVALID_MODE, "mode")?;
        let mut existing =
            self.registry.versions().filter(|it| !it.2.is_deleted && subject.is_none_or(|name| name == it.0));
        let is_forced = self.query.flag("force") || self.mode(subject.unwrap_or_default()) == IMPORT;
        if mode == IMPORT && !is_forced && existing.next().is_some() {
            return Err(Error::not_permitted(
                "Cannot import since found existing subjects. Set force=true to import anyway",
            ));
        }
        self.store("MODE", subject, json!({"mode": mode}))?;
        Ok(json!({"mode": mode}))
    }

    pub(super) fn delete_mode(&mut self, subject: Option<&str>) -> Result<Value> {
        self.require(Permission::AlterConfigs, subject)?;
        self.unset("MODE", subject)?;
        Ok(json!({"mode": self.mode(subject.unwrap_or_default())}))
    }
}
