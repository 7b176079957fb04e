//! Protobuf schemas in proto2, proto3 and editions. Text and descriptors become the same [`File`], whose names are then
//! resolved in its imports.

mod built_in;
mod compatibility;
mod descriptor;
mod features;
mod interpret;
mod lexer;
mod link;
mod options;
mod parser;
mod printer;
mod records;
mod wire;

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

pub(crate) use self::compatibility::compare;
use self::features::{FEATURE_SET, Features, Presence, Syntax};
use self::link::Definitions;
pub(crate) use self::records::Messages;
pub(crate) use self::wire::read_varint;
use crate::flaws::Flaws;
use crate::limits::{Budget, Checked, TEXT_BYTES_MAX};
use crate::schema::Imports;

/// How deep messages and the values of options can be nested, as in `protoc`.
const DEPTH_MAX: usize = 32;
const FIELD_NUMBER_MAX: i32 = 536_870_911;

/// The words before a message or enum, in the order of `SymbolVisibility`.
const VISIBILITIES: [&str; 3] = ["", "local", "export"];

/// The scalar types, with their numbers in `FieldDescriptorProto.Type`.
const SCALARS: [(&str, u64); 15] = [
    ("double", 1),
    ("float", 2),
    ("int64", 3),
    ("uint64", 4),
    ("int32", 5),
    ("fixed64", 6),
    ("fixed32", 7),
    ("bool", 8),
    ("string", 9),
    ("bytes", 12),
    ("uint32", 13),
    ("sfixed32", 15),
    ("sfixed64", 16),
    ("sint32", 17),
    ("sint64", 18),
];

#[derive(Clone, Default)]
struct File {
    syntax: Syntax,
    /// Each with its modifier: `public`, `weak`, `option` or none.
    imports: Vec<(String, &'static str)>,
    /// The messages, enums, extensions and options of the file. Its name is the package.
    top: Message,
    services: Vec<Service>,
}

#[derive(Clone, Default)]
struct Message {
    name: String,
    /// Set by linking. Full names begin with a dot.
    full_name: String,
    /// One of [`VISIBILITIES`].
    visibility: &'static str,
    fields: Vec<Field>,
    oneofs: Vec<(String, Options)>,
    /// With the entries of maps. Records name their message by its position in this list.
    messages: Vec<Message>,
    enums: Vec<Enum>,
    extensions: Vec<Field>,
    extension_ranges: Vec<Range>,
    reserved: Reserved,
    is_map_entry: bool,
    /// An entry that the text has only as `map<K, V>`. Java's clients give it no position.
    is_implied: bool,
    options: Options,
}

/// Includes both ends.
type Range = (i32, i32);

#[derive(Clone, Default)]
struct Reserved {
    ranges: Vec<Range>,
    names: Vec<String>,
}

#[derive(Clone)]
struct Field {
    name: String,
    number: i32,
    label: Label,
    kind: Kind,
    /// A position in [`Message::oneofs`].
    oneof: Option<usize>,
    /// Empty unless this is an extension.
    extendee: String,
    /// With `default` and `json_name`.
    options: Options,
    /// Set by linking.
    features: Features,
}

impl Field {
    fn is_required(&self) -> bool {
        self.features.presence == Presence::Required
    }

    fn is_packable(&self) -> bool {
        self.label == Label::Repeated
            && !matches!(self.kind, Kind::Message(_) | Kind::Scalar("string" | "bytes"))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Label {
    None,
    Optional,
    Required,
    Repeated,
}

#[derive(Clone, PartialEq, Eq)]
enum Kind {
    Scalar(&'static str),
    /// Before linking, this is also the name of an enum.
    Message(String),
    Enum(String),
}

#[derive(Clone, Default)]
struct Enum {
    name: String,
    full_name: String,
    /// One of [`VISIBILITIES`].
    visibility: &'static str,
    values: Vec<(String, i32, Options)>,
    /// Set by linking.
    is_closed: bool,
    reserved: Reserved,
    options: Options,
}

#[derive(Clone, Default)]
struct Service {
    name: String,
    methods: Vec<Method>,
    options: Options,
}

#[derive(Clone, Default)]
struct Method {
    name: String,
    /// The request and the response, and whether each is a stream.
    types: [(String, bool); 2],
    options: Options,
}

/// Names and values. The name of an extension is in parentheses.
type Options = Vec<(String, Constant)>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Constant {
    /// A number, `true`, `false` or the name of an enum value.
    Word(String),
    Bytes(Vec<u8>),
    Message(Options),
    /// The `b = 1` of `(a).b = 1`: a part of a message, to which other assignments can add.
    Path(Options),
}

impl Constant {
    fn fields(&self) -> Option<&Options> {
        match self {
            Self::Message(fields) | Self::Path(fields) => Some(fields),
            Self::Word(_) | Self::Bytes(_) => None,
        }
    }

    fn into_fields(self) -> Options {
        match self {
            Self::Message(fields) | Self::Path(fields) => fields,
            Self::Word(_) | Self::Bytes(_) => Options::new(),
        }
    }
}

fn option_word<'a>(options: &'a Options, name: &str) -> Option<&'a str> {
    match options.iter().find(|option| option.0 == name)? {
        (_, Constant::Word(word)) => Some(word),
        _ => None,
    }
}

impl Kind {
    fn name(&self) -> &str {
        match self {
            Self::Scalar(name) => name,
            Self::Message(name) | Self::Enum(name) => name,
        }
    }
}

/// A name without underscores, in which each later word begins with a capital letter.
fn camel_case(name: &str) -> String {
    let mut is_word_start = false;
    let letters = name.chars().filter_map(|letter| {
        let is_capital = std::mem::replace(&mut is_word_start, letter == '_');
        (letter != '_').then(|| if is_capital { letter.to_ascii_uppercase() } else { letter })
    });
    letters.collect()
}

/// The name of the hidden message of a map field.
fn entry_name(field: &str) -> String {
    camel_case(&format!("_{field}_entry"))
}

#[derive(Default)]
pub(crate) struct Schema {
    file: File,
    /// The file as generated code has it, if that lacks some of its options.
    generated: Option<File>,
    is_from_descriptor: bool,
    /// Also those that are imported indirectly.
    imports: Vec<File>,
    /// The names of the imports that are neither references nor built in.
    missing: BTreeSet<String>,
    pub(crate) flaws: Flaws,
}

impl Schema {
    /// Parses text, or a `FileDescriptorProto` in base64. Also returns the text to store.
    pub(crate) fn parse(sent: &str, imports: &Imports<'_>, budget: &mut Budget) -> Checked<(Self, String)> {
        let text = as_text(sent, imports, budget)?;
        let mut schema = link::link(parser::parse(&text)?, imports, budget)?;
        schema.is_from_descriptor = text != sent;
        if schema.file.syntax.is_edition() || text.contains('[') || text.contains("option") {
            interpret::interpret(&mut schema, budget)?;
        }
        Ok((schema, text))
    }

    fn definitions(&self) -> Definitions<'_> {
        let mut all = Definitions::new(self.imports.iter().chain([&self.file]));
        all.lacks_option_import = self
            .file
            .imports
            .iter()
            .any(|(name, modifier)| *modifier == "option" && self.missing.contains(name));
        all
    }

    /// The text with full names, and without comments and the options that generated code lacks.
    pub(crate) fn print(&self) -> String {
        printer::print(self.generated.as_ref().unwrap_or(&self.file))
    }

    /// As [`Schema::print`], in an order that does not depend on the original.
    pub(crate) fn print_normalized(&self, with_javas_positions: bool) -> String {
        print_normalized(self.generated.as_ref().unwrap_or(&self.file), with_javas_positions)
    }

    /// The normalized text with all options, if a text has some that generated code lacks.
    pub(crate) fn print_source(&self) -> Option<String> {
        (self.generated.is_some() && !self.is_from_descriptor).then(|| print_normalized(&self.file, true))
    }

    /// The whole text, with the entries of maps after all other messages. `None` if they are there already.
    pub(crate) fn print_with_entries_last(&self) -> Option<String> {
        let mut file = self.file.clone();
        move_last(&mut file.top, |it| it.is_map_entry).then(|| printer::print(&file))
    }

    /// As in Confluent's registry, it omits the missing imports, because a client could not load them.
    pub(crate) fn descriptor(&self, budget: &mut Budget) -> Checked<String> {
        let mut file = self.file.clone();
        file.imports.retain(|import| !self.missing.contains(&import.0));
        Ok(STANDARD.encode(descriptor::encode(&file, &self.definitions(), budget)?))
    }
}

/// Prints a descriptor, and leaves text as it is. No text is valid base64, because it needs a semicolon or a brace.
fn as_text(text: &str, imports: &Imports<'_>, budget: &mut Budget) -> Checked<String> {
    let Ok(bytes) = STANDARD.decode(text.trim()) else { return Ok(text.to_owned()) };
    let invalid = |reason| format!("it is base64, but not a FileDescriptorProto: {reason}");
    // The file itself can define its options.
    let without_options = descriptor::decode(&bytes, None, budget).map_err(invalid)?;
    let linked = link::link(without_options, imports, budget)?;
    let all = linked.definitions();
    if linked.file.syntax.is_edition() && !all.messages.contains_key(FEATURE_SET) {
        return Err(format!("its reference {} is older than editions", built_in::DESCRIPTOR));
    }
    let file = descriptor::decode(&bytes, Some(&all), budget)?;
    let text = printer::print(&file);
    if text.len() > TEXT_BYTES_MAX {
        return Err(format!("its text has {} bytes, and the limit is {}", text.len(), TEXT_BYTES_MAX));
    }
    Ok(text)
}

fn print_normalized(file: &File, with_javas_positions: bool) -> String {
    let mut file = file.clone();
    file.imports.sort();
    if with_javas_positions {
        move_last(&mut file.top, |message| message.is_implied);
    }
    normalize(&mut file.top);
    printer::print(&file)
}

/// Puts some nested messages after the others. Returns whether that has changed a position.
fn move_last(message: &mut Message, is_moved: fn(&Message) -> bool) -> bool {
    let mut has_changed = !message.messages.iter().map(is_moved).is_sorted();
    message.messages.sort_by_key(is_moved);
    for nested in &mut message.messages {
        has_changed |= move_last(nested, is_moved);
    }
    has_changed
}

/// Sorts what has no meaningful order. Messages keep their positions, and so does the first value of an enum, which is the default.
fn normalize(message: &mut Message) {
    message.fields.sort_by_key(|field| field.number);
    message.extensions.sort_by(|a, b| a.name.cmp(&b.name));
    message.extension_ranges.sort_unstable();
    message.enums.sort_by(|a, b| a.name.cmp(&b.name));
    for it in &mut message.enums {
        it.values.get_mut(1..).unwrap_or_default().sort_by_key(|value| value.1);
    }
    for reserved in message.enums.iter_mut().map(|it| &mut it.reserved).chain([&mut message.reserved]) {
        reserved.ranges.sort_unstable();
        reserved.names.sort_unstable();
    }
    let mut entries: Vec<_> = message.messages.iter().filter(|it| it.is_map_entry).cloned().collect();
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    for (place, entry) in message.messages.iter_mut().filter(|it| it.is_map_entry).zip(entries) {
        *place = entry;
    }
    message.messages.iter_mut().for_each(normalize);
}
