//! Editions, and those of their features that decide how a record is written. proto2 and proto3 are fixed sets of features.

use std::collections::HashSet;

use super::{Constant, Field, File, Kind, Label, Message, Options, option_word};
use crate::limits::{Checked, short};

/// The type of the option `features`.
pub(super) const FEATURE_SET: &str = ".google.protobuf.FeatureSet";
/// The names, and the numbers in `FileDescriptorProto.edition`. A later edition can have other defaults.
const EDITIONS: [(&str, i32); 2] = [("2023", 1000), ("2024", 1001)];

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Syntax {
    #[default]
    Proto2,
    Proto3,
    Edition {
        name: &'static str,
        number: i32,
    },
}

impl Syntax {
    pub(super) fn edition_named(name: &str) -> Checked<Self> {
        Self::edition(|edition| edition.0 == name, &short(name))
    }

    pub(super) fn edition_numbered(number: i32) -> Checked<Self> {
        Self::edition(|edition| edition.1 == number, &format!("with the number {number}"))
    }

    fn edition(is_wanted: impl Fn(&(&str, i32)) -> bool, description: &str) -> Checked<Self> {
        let Some((name, number)) = EDITIONS.into_iter().find(|edition| is_wanted(edition)) else {
            let known = EDITIONS.map(|edition| edition.0).join(" or ");
            return Err(format!("the edition {description} is not supported; use {known}"));
        };
        Ok(Self::Edition { name, number })
    }

    pub(super) fn is_edition(self) -> bool {
        matches!(self, Self::Edition { .. })
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Presence {
    #[default]
    Explicit,
    /// The default value is not written.
    Implicit,
    Required,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Features {
    pub(super) presence: Presence,
    pub(super) is_packed: bool,
    /// A message is between two tags, and has no length.
    pub(super) is_delimited: bool,
    /// An enum allows only the numbers of its values.
    pub(super) is_closed: bool,
}

/// The names and values of the features that these options set.
pub(super) fn listed(options: &Options) -> impl Iterator<Item = (&str, &str)> {
    let sets = options.iter().filter(|option| option.0 == "features").filter_map(|option| option.1.fields());
    sets.flatten().map(|(name, value)| match value {
        Constant::Word(word) => (name.as_str(), word.as_str()),
        _ => (name.as_str(), ""),
    })
}

impl Features {
    fn overridden(mut self, options: &Options, syntax: Syntax) -> Checked<Self> {
        for (name, value) in listed(options).filter(|_| syntax.is_edition()) {
            let refuse = |values: &str| Err(format!("features.{name} must be {values}"));
            match (name, value) {
                ("field_presence", "EXPLICIT" | "1") => self.presence = Presence::Explicit,
                ("field_presence", "IMPLICIT" | "2") => self.presence = Presence::Implicit,
                ("field_presence", "LEGACY_REQUIRED" | "3") => self.presence = Presence::Required,
                ("field_presence", _) => return refuse("EXPLICIT, IMPLICIT or LEGACY_REQUIRED"),
                ("enum_type", "OPEN" | "1") => self.is_closed = false,
                ("enum_type", "CLOSED" | "2") => self.is_closed = true,
                ("enum_type", _) => return refuse("OPEN or CLOSED"),
                ("repeated_field_encoding", "PACKED" | "1") => self.is_packed = true,
                ("repeated_field_encoding", "EXPANDED" | "2") => self.is_packed = false,
                ("repeated_field_encoding", _) => return refuse("PACKED or EXPANDED"),
                ("message_encoding", "LENGTH_PREFIXED" | "1") => self.is_delimited = false,
                ("message_encoding", "DELIMITED" | "2") => self.is_delimited = true,
                ("message_encoding", _) => return refuse("LENGTH_PREFIXED or DELIMITED"),
                _ => {}
            }
        }
        Ok(self)
    }

    /// Keeps what applies to a field of this kind. `is_of_map` is true for a map, its key and its value.
    fn of_field(self, field: &Field, is_of_map: bool) -> Self {
        let is_message = matches!(field.kind, Kind::Message(_));
        let presence = match (field.label, self.presence) {
            (Label::Required, _) => Presence::Required,
            (Label::Optional | Label::Repeated, _) => Presence::Explicit,
            _ if is_of_map || field.oneof.is_some() || !field.extendee.is_empty() => Presence::Explicit,
            (_, Presence::Implicit) if is_message => Presence::Explicit,
            (_, presence) => presence,
        };
        let is_packed = option_word(&field.options, "packed").map_or(self.is_packed, |word| word == "true");
        Self {
            presence,
            is_packed: is_packed && field.is_packable(),
            is_delimited: self.is_delimited && is_message && !is_of_map,
            ..self
        }
    }
}

/// Gives each field and enum of a linked file the features that it sets or inherits.
pub(super) fn resolve(file: &mut File) -> Checked {
    let defaults = Features {
        presence: if file.syntax == Syntax::Proto3 { Presence::Implicit } else { Presence::Explicit },
        is_packed: file.syntax != Syntax::Proto2,
        is_delimited: false,
        is_closed: file.syntax == Syntax::Proto2,
    };
    resolve_in(&mut file.top, defaults, file.syntax)
}

fn resolve_in(message: &mut Message, outer: Features, syntax: Syntax) -> Checked {
    let features = outer.overridden(&message.options, syntax)?;
    let oneofs = message.oneofs.iter().map(|oneof| features.overridden(&oneof.1, syntax));
    let oneofs = oneofs.collect::<Checked<Vec<_>>>()?;
    let entries = message.messages.iter().filter(|nested| nested.is_map_entry);
    let entries: HashSet<_> = entries.map(|entry| entry.full_name.as_str()).collect();
    for field in message.fields.iter_mut().chain(&mut message.extensions) {
        let inherited = field.oneof.and_then(|index| oneofs.get(index)).unwrap_or(&features);
        let own = inherited.overridden(&field.options, syntax);
        let own = own.map_err(|reason| format!("field '{}': {reason}", field.name))?;
        field.features = own.of_field(field, message.is_map_entry || entries.contains(field.kind.name()));
    }
    for enumeration in &mut message.enums {
        enumeration.is_closed = features.overridden(&enumeration.options, syntax)?.is_closed;
    }
    message.messages.iter_mut().try_for_each(|nested| resolve_in(nested, features, syntax))
}
