//! Interprets options and defaults by their declared types, as `protoc` does, so that a file equals the descriptor in its
//! generated code. An invalid option stays as it is, and is noted as a flaw, because stored schemas can have one.

use std::collections::BTreeMap;

use super::features::{self, Presence, Syntax};
use super::link::Definitions;
use super::options::{bits, declaration, word};
use super::{Constant, Enum, Field, File, Kind, Label, Message, Options, Schema, camel_case, option_word};
use crate::flaws::Flaws;
use crate::limits::{Budget, Checked};

/// Gives each option of the schema's own file one spelling.
pub(super) fn interpret(schema: &mut Schema, budget: &mut Budget) -> Checked {
    let mut interpreter = Interpreter {
        all: &schema.definitions(),
        syntax: schema.file.syntax,
        has_all_imports: schema.missing.is_empty(),
        keeps_source_options: true,
        has_source_options: false,
        flaws: Flaws::default(),
        budget,
    };
    let file = interpreter.file(&schema.file)?;
    interpreter.keeps_source_options = false;
    let generated = interpreter.has_source_options.then(|| interpreter.file(&file)).transpose()?;
    (schema.file, schema.generated, schema.flaws) = (file, generated, interpreter.flaws);
    Ok(())
}

/// The element that has the options.
#[derive(Clone, Copy)]
struct Place<'a> {
    /// The start of a name such as `FieldOptions`.
    target: &'static str,
    scope: &'a str,
    name: &'a str,
}

struct Interpreter<'a> {
    all: &'a Definitions<'a>,
    syntax: Syntax,
    has_all_imports: bool,
    /// Source options are those that the descriptor of a serializer lacks.
    keeps_source_options: bool,
    has_source_options: bool,
    flaws: Flaws,
    budget: &'a mut Budget,
}

impl Interpreter<'_> {
    fn flaw(&mut self, place: Place<'_>, reason: &str) {
        let name = format!("{}.{}", place.scope, place.name).split_off(1);
        self.flaws.add(match place.target {
            "File" => reason.to_owned(),
            "EnumValue" => format!("value '{name}': {reason}"),
            target => format!("{} '{name}': {reason}", target.to_lowercase()),
        });
    }

    fn file(&mut self, original: &File) -> Checked<File> {
        let (mut file, scope) = (original.clone(), &original.top.full_name);
        for service in &mut file.services {
            self.options(&mut service.options, Place { target: "Service", scope, name: &service.name })?;
            for method in &mut service.methods {
                self.options(&mut method.options, Place { target: "Method", scope, name: &method.name })?;
            }
        }
        self.options(&mut file.top.options, Place { target: "File", scope, name: "" })?;
        self.members(&mut file.top)?;
        Ok(file)
    }

    fn members(&mut self, message: &mut Message) -> Checked {
        let scope = &message.full_name;
        for field in message.fields.iter_mut().chain(&mut message.extensions) {
            self.field(field, scope, message.is_map_entry)?;
        }
        for (name, options) in &mut message.oneofs {
            self.options(options, Place { target: "Oneof", scope, name })?;
        }
        for Enum { name, options, values, is_closed, .. } in &mut message.enums {
            let place = Place { target: "Enum", scope, name };
            if !*is_closed && values.first().is_some_and(|value| value.1 != 0) {
                self.flaw(place, "its first value must be 0, unless features.enum_type is CLOSED");
            }
            self.options(options, place)?;
            for (name, _, options) in values {
                self.options(options, Place { target: "EnumValue", scope, name })?;
            }
        }
        for nested in &mut message.messages {
            self.options(&mut nested.options, Place { target: "Message", scope, name: &nested.name })?;
            self.members(nested)?;
        }
        Ok(())
    }

    fn field(&mut self, field: &mut Field, scope: &str, is_in_map: bool) -> Checked {
        let place = Place { target: "Field", scope, name: &field.name };
        // The key and the value repeat the features of their map.
        if !is_in_map && let Some(reason) = self.contradiction(field) {
            self.flaw(place, reason);
        }
        // These two look like options, but `FieldOptions` does not have them.
        let [defaults, json_names] = ["default", "json_name"]
            .map(|name| field.options.extract_if(.., |option| option.0 == name).collect::<Options>());
        self.options(&mut field.options, place)?;
        if defaults.len() > 1 || json_names.len() > 1 {
            self.flaw(place, "its default or json_name is set twice");
        }
        for (name, value) in defaults {
            let plain = match field.kind {
                _ if self.needs_braces(&field.kind, &value) => None,
                // A descriptor has the name, so an alias stays.
                Kind::Enum(_) => self.scalar(&field.kind, &value).map(|_| value.clone()),
                _ => self.scalar(&field.kind, &value),
            };
            if plain.is_none() {
                self.wrong_type(place, "its default", &field.kind);
            }
            field.options.push((name, plain.unwrap_or(value)));
        }
        if json_names.iter().any(|option| !matches!(option.1, Constant::Bytes(_))) {
            self.flaw(place, "its json_name must be a string");
        }
        if !matches!(&json_names[..], [(_, Constant::Bytes(name))] if name == camel_case(&field.name).as_bytes())
        {
            field.options.extend(json_names);
        }
        Ok(())
    }

    /// Describes an option that a field of this kind cannot have.
    fn contradiction(&self, field: &Field) -> Option<&'static str> {
        let feature = |name| features::listed(&field.options).find(|set| set.0 == name).map(|set| set.1);
        let (presence, encoding) = (feature("field_presence"), feature("repeated_field_encoding"));
        let has_default = field.options.iter().any(|option| option.0 == "default");
        let packed = option_word(&field.options, "packed");
        let (is_repeated, message) =
            (field.label == Label::Repeated, self.all.messages.get(field.kind.name()));
        let is_implicit = self.syntax.is_edition() && field.features.presence == Presence::Implicit;
        let is_closed = self.all.enums.get(field.kind.name()).is_some_and(|kind| kind.is_closed);
        let rules = [
            (has_default && self.syntax == Syntax::Proto3, "proto3 has no defaults"),
            (has_default && (is_repeated || message.is_some()), "a list or a message cannot have a default"),
            (has_default && is_implicit, "a field with implicit presence cannot have a default"),
            (is_closed && is_implicit, "a field with implicit presence needs an open enum"),
            (
                packed.is_some() && self.syntax.is_edition(),
                "editions have features.repeated_field_encoding in place of packed",
            ),
            (
                (packed == Some("true") || encoding == Some("PACKED")) && !field.is_packable(),
                "only a list of numbers can be packed",
            ),
            (encoding.is_some() && !is_repeated, "only a list can have features.repeated_field_encoding"),
            (
                presence.is_some() && (is_repeated || field.oneof.is_some() || !field.extendee.is_empty()),
                "a list, an extension or a field of a oneof cannot have features.field_presence",
            ),
            (presence == Some("IMPLICIT") && message.is_some(), "a message cannot have implicit presence"),
            (
                feature("message_encoding").is_some() && message.is_none_or(|message| message.is_map_entry),
                "only a message can have features.message_encoding",
            ),
        ];
        rules.into_iter().find_map(|(is_broken, reason)| is_broken.then_some(reason))
    }

    fn options(&mut self, options: &mut Options, place: Place<'_>) -> Checked {
        if options.is_empty() {
            return Ok(());
        }
        for (name, _) in features::listed(options) {
            let target = match name {
                "field_presence" | "repeated_field_encoding" | "message_encoding" | "utf8_validation" => {
                    "Field"
                }
                "enum_type" => "Enum",
                _ => place.target,
            };
            if !self.syntax.is_edition() {
                self.flaw(place, "only editions have features");
            } else if ![target, "File"].contains(&place.target) {
                self.flaw(
                    place,
                    &format!("only files and {}s can have features.{name}", target.to_lowercase()),
                );
            }
        }
        let message = format!(".google.protobuf.{}Options", place.target);
        for (name, value) in options.iter().filter(|option| matches!(option.1, Constant::Word(_))) {
            if let Some((name, field)) = declaration(name, &message, place.scope, self.all, self.budget)?
                && self.needs_braces(&field.kind, value)
            {
                self.wrong_type(place, &format!("the option {name}"), &field.kind);
            }
        }
        *options = self.message(std::mem::take(options), &message, place)?;
        options
            .retain(|(name, value)| name != "features" || value.fields().is_none_or(|set| !set.is_empty()));
        Ok(())
    }

    /// Interprets the fields of a value of the type `message`, which is empty if it is unknown.
    fn message(&mut self, options: Options, message: &str, place: Place<'_>) -> Checked<Options> {
        let mut by_name = BTreeMap::new();
        for (name, value) in options {
            let (name, field) = match declaration(&name, message, place.scope, self.all, self.budget)? {
                Some((full_name, field)) => (full_name, Some(field)),
                None => (name.replace("(.", "("), None),
            };
            by_name.entry(name).or_insert((field, Vec::new())).1.push(value);
        }
        let mut interpreted = Options::new();
        for (name, (field, values)) in by_name {
            if field.is_none() && self.must_be_declared(&name, message) {
                self.flaw(place, &format!("the option {name} does not exist in {}", &message[1..]));
            }
            self.budget.spend(field.map_or(0, |field| field.options.len()))?;
            let is_for_source = match field {
                Some(field) => option_word(&field.options, "retention") == Some("RETENTION_SOURCE"),
                None => name.starts_with('(') && self.all.ignores_unknown_extensions_of(message),
            };
            self.has_source_options |= is_for_source;
            if self.keeps_source_options || !is_for_source {
                let values = self.values(&name, field, values, place)?;
                interpreted.extend(values.into_iter().map(|value| (name.clone(), value)));
            }
        }
        Ok(interpreted)
    }

    /// Interprets all values of one option.
    fn values(
        &mut self,
        name: &str,
        field: Option<&Field>,
        mut values: Vec<Constant>,
        place: Place<'_>,
    ) -> Checked<Vec<Constant>> {
        let is_single = match field {
            Some(field) => field.label != Label::Repeated,
            None => values.iter().any(|value| matches!(value, Constant::Path(_))),
        };
        if is_single && values.iter().all(|value| value.fields().is_some()) {
            values = vec![Constant::Message(values.into_iter().flat_map(Constant::into_fields).collect())];
        } else if is_single && values.len() > 1 {
            self.flaw(place, &format!("the option {name} is set twice"));
        }
        let kind = field.map(|field| &field.kind);
        for value in &mut values {
            match (kind, &mut *value) {
                (None | Some(Kind::Message(_)), Constant::Message(fields) | Constant::Path(fields)) => {
                    let message = kind.map_or("", Kind::name);
                    *value = Constant::Message(self.message(std::mem::take(fields), message, place)?);
                }
                (None, _) => {}
                (Some(kind), _) => match self.scalar(kind, value) {
                    Some(plain) => {
                        // The name of an enum value can be much longer than its number.
                        self.budget.spend(if let Constant::Word(word) = &plain {
                            word.len() / 4
                        } else {
                            0
                        })?;
                        *value = plain;
                    }
                    None => self.wrong_type(place, &format!("the option {name}"), kind),
                },
            }
        }
        let Some(field) = field else { return Ok(values) };
        if field.features.presence == Presence::Implicit {
            values.retain(|value| *value != self.zero(&field.kind));
        }
        // A map has no order, and only some compilers write an empty key or value.
        if let Some(entry) = self.all.messages.get(field.kind.name()).filter(|message| message.is_map_entry) {
            let zeros: Options =
                entry.fields.iter().map(|part| (part.name.clone(), self.zero(&part.kind))).collect();
            for value in &mut values {
                if let Constant::Message(parts) = value {
                    parts.retain(|part| !zeros.contains(part));
                }
            }
            values.sort();
        }
        Ok(values)
    }

    /// `None` if the value does not have this type.
    fn scalar(&self, kind: &Kind, value: &Constant) -> Option<Constant> {
        match (kind, value) {
            (Kind::Scalar("string" | "bytes"), Constant::Bytes(_)) => Some(value.clone()),
            (_, Constant::Word(text)) => Some(word(kind, bits(kind, text, self.all)?, self.all)),
            _ => None,
        }
    }

    /// Within braces, `protoc` also takes `t` or `1` for true, and a number for a value of an enum.
    fn needs_braces(&self, kind: &Kind, value: &Constant) -> bool {
        match (kind, value) {
            (Kind::Enum(kind), Constant::Word(word)) => !self.all.value_numbers.contains_key(&(kind, word)),
            (Kind::Scalar("bool"), Constant::Word(word)) => word.parse::<bool>().is_err(),
            _ => false,
        }
    }

    fn zero(&self, kind: &Kind) -> Constant {
        match kind {
            Kind::Scalar("string" | "bytes") => Constant::Bytes(Vec::new()),
            Kind::Message(_) => Constant::Message(Options::new()),
            _ => word(kind, 0, self.all),
        }
    }

    fn wrong_type(&mut self, place: Place<'_>, what: &str, kind: &Kind) {
        if !self.is_abridged(kind.name()) {
            self.flaw(
                place,
                &format!("{what} needs a value of the type {}", kind.name().trim_start_matches('.')),
            );
        }
    }

    fn must_be_declared(&self, name: &str, message: &str) -> bool {
        // Confluent's registry knows its own options without an import.
        let may_be_elsewhere =
            name.starts_with('(') && !self.has_all_imports || name.starts_with("(confluent.");
        self.all.messages.contains_key(message) && !self.is_abridged(message) && !may_be_elsewhere
    }

    /// Whether this may be a built-in type that lacks some of its fields or values.
    fn is_abridged(&self, name: &str) -> bool {
        let is_bare = self.all.messages.get(name).is_some_and(|message| message.fields.is_empty())
            || self.all.enums.get(name).is_some_and(|enumeration| enumeration.values.len() == 1);
        name.starts_with(".confluent.") || name.starts_with(".google.") && is_bare
    }
}
