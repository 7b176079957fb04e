//! Converts a file to and from a `FileDescriptorProto`. The numbers are those of the fields in Google's `descriptor.proto`.

use std::collections::{BTreeSet, HashSet};

use super::features::{Features, Syntax};
use super::lexer::{escape, plain_number, unescape};
use super::link::Definitions;
use super::parser::{NO_GROUPS, is_path};
use super::wire::{Fields, Writer, utf8};
use super::{
    Constant, DEPTH_MAX, Enum, Field, File, Kind, Label, Message, Method, Options, Range, Reserved, SCALARS,
    Service, VISIBILITIES, camel_case, options,
};
use crate::limits::{Budget, Checked, short};

const TYPE_GROUP: i32 = 10;
const TYPE_MESSAGE: u64 = 11;
const TYPE_ENUM: u64 = 14;
/// `MessageOptions.map_entry`.
const MAP_ENTRY: u64 = 7;
/// The fields of a file and of a message that hold messages, enums and extensions.
const IN_FILE: [u64; 3] = [4, 5, 7];
const IN_MESSAGE: [u64; 3] = [3, 4, 6];

pub(super) fn encode(file: &File, all: &Definitions<'_>, budget: &mut Budget) -> Checked<Vec<u8>> {
    let mut encoder = Encoder { is_proto3: file.syntax == Syntax::Proto3, all, budget };
    let (mut out, scope) = (Writer::default(), &file.top.full_name);
    // Clients replace the name.
    out.bytes(1, "default");
    out.optional(2, &file.top.name);
    let (for_options, imports): (Vec<_>, Vec<_>) =
        file.imports.iter().partition(|import| import.1 == "option");
    for_options.iter().for_each(|import| out.bytes(15, &import.0));
    for (index, (name, modifier)) in (0..).zip(imports) {
        out.bytes(3, name);
        match *modifier {
            "public" => out.number(10, index),
            "weak" => out.number(11, index),
            _ => {}
        }
    }
    encoder.definitions(&file.top, IN_FILE, &mut out)?;
    for service in &file.services {
        let mut part = named(&service.name);
        for method in &service.methods {
            let mut rpc = named(&method.name);
            for (number, (name, is_stream)) in (2..).zip(&method.types) {
                rpc.bytes(number, name);
                if *is_stream {
                    rpc.number(number + 3, 1);
                }
            }
            rpc.optional(4, encoder.options(&method.options, "Method", scope)?);
            part.bytes(2, rpc.0);
        }
        part.optional(3, encoder.options(&service.options, "Service", scope)?);
        out.bytes(6, part.0);
    }
    out.optional(8, encoder.options(&file.top.options, "File", scope)?);
    match file.syntax {
        Syntax::Proto2 => {}
        Syntax::Proto3 => out.bytes(12, "proto3"),
        Syntax::Edition { number, .. } => {
            out.bytes(12, "editions");
            out.number(14, number);
        }
    }
    Ok(out.0)
}

fn named(name: &str) -> Writer {
    let mut out = Writer::default();
    out.bytes(1, name);
    out
}

/// The ranges of messages exclude their end, and those of enums include it.
fn write_ranges(out: &mut Writer, number: u64, ranges: &[Range], past_end: i32) {
    for (first, last) in ranges {
        let mut range = Writer::default();
        range.number(1, *first);
        range.number(2, last.saturating_add(past_end));
        out.bytes(number, range.0);
    }
}

fn write_visibility(out: &mut Writer, number: u64, visibility: &str) {
    if let Some(index @ 1..) = VISIBILITIES.iter().position(|word| *word == visibility) {
        out.number(number, index as u64);
    }
}

struct Encoder<'a> {
    is_proto3: bool,
    all: &'a Definitions<'a>,
    budget: &'a mut Budget,
}

impl Encoder<'_> {
    fn options(&mut self, options: &Options, kind: &str, scope: &str) -> Checked<Vec<u8>> {
        options::encode(options, &format!(".google.protobuf.{kind}Options"), scope, self.all, self.budget)
    }

    fn definitions(&mut self, parent: &Message, numbers: [u64; 3], out: &mut Writer) -> Checked {
        for message in &parent.messages {
            out.bytes(numbers[0], self.message(message)?);
        }
        for it in &parent.enums {
            out.bytes(numbers[1], self.enumeration(it)?);
        }
        for field in &parent.extensions {
            out.bytes(numbers[2], self.field(field, None, &parent.full_name)?);
        }
        Ok(())
    }

    fn message(&mut self, message: &Message) -> Checked<Vec<u8>> {
        let (mut out, scope) = (named(&message.name), &message.full_name);
        for (name, options) in &message.oneofs {
            let mut oneof = named(name);
            oneof.optional(2, self.options(options, "Oneof", scope)?);
            out.bytes(8, oneof.0);
        }
        // In proto3, each optional field has a hidden oneof, whose name must be free.
        let names =
            message.fields.iter().map(|field| &field.name).chain(message.oneofs.iter().map(|it| &it.0));
        let (mut names, mut hidden) = (names.cloned().collect::<HashSet<_>>(), message.oneofs.len()..);
        for field in &message.fields {
            let mut oneof = field.oneof;
            if self.is_proto3 && field.label == Label::Optional {
                let mut name = format!("_{}", field.name.strip_prefix('_').unwrap_or(&field.name));
                while !names.insert(name.clone()) {
                    self.budget.read(&name)?;
                    name.insert(0, 'X');
                }
                out.bytes(8, named(&name).0);
                oneof = hidden.next();
            }
            out.bytes(2, self.field(field, oneof, scope)?);
        }
        self.definitions(message, IN_MESSAGE, &mut out)?;
        write_ranges(&mut out, 5, &message.extension_ranges, 1);
        let mut options = Writer(self.options(&message.options, "Message", scope)?);
        if message.is_map_entry {
            options.number(MAP_ENTRY, 1);
        }
        out.optional(7, options.0);
        write_ranges(&mut out, 9, &message.reserved.ranges, 1);
        message.reserved.names.iter().for_each(|name| out.bytes(10, name));
        write_visibility(&mut out, 11, message.visibility);
        Ok(out.0)
    }

    fn field(&mut self, field: &Field, oneof: Option<usize>, scope: &str) -> Checked<Vec<u8>> {
        let mut out = named(&field.name);
        out.optional(2, &field.extendee);
        out.number(3, field.number);
        let label = match field.label {
            Label::None | Label::Optional => 1,
            Label::Required => 2,
            Label::Repeated => 3,
        };
        out.number(4, label);
        match &field.kind {
            Kind::Scalar(name) => out.number(5, SCALARS.iter().find(|it| it.0 == *name).map_or(0, |it| it.1)),
            Kind::Message(name) | Kind::Enum(name) => {
                out.number(5, if matches!(field.kind, Kind::Enum(_)) { TYPE_ENUM } else { TYPE_MESSAGE });
                out.bytes(6, name);
            }
        }
        for (name, value) in &field.options {
            match (name.as_str(), value) {
                ("default", Constant::Bytes(bytes)) if field.kind == Kind::Scalar("bytes") => {
                    out.bytes(7, escape(bytes))
                }
                ("default", Constant::Bytes(bytes)) => out.bytes(7, bytes),
                ("default", Constant::Word(word)) => out.bytes(7, word),
                ("json_name", Constant::Bytes(bytes)) => out.bytes(10, bytes),
                _ => {}
            }
        }
        out.optional(8, self.options(&field.options, "Field", scope)?);
        if let Some(index) = oneof {
            out.number(9, index as u64);
        }
        if self.is_proto3 && field.label == Label::Optional {
            out.number(17, 1);
        }
        Ok(out.0)
    }

    fn enumeration(&mut self, it: &Enum) -> Checked<Vec<u8>> {
        let mut out = named(&it.name);
        for (name, number, options) in &it.values {
            let mut value = named(name);
            value.number(2, *number);
            value.optional(3, self.options(options, "EnumValue", &it.full_name)?);
            out.bytes(2, value.0);
        }
        out.optional(3, self.options(&it.options, "Enum", &it.full_name)?);
        write_ranges(&mut out, 4, &it.reserved.ranges, 0);
        it.reserved.names.iter().for_each(|name| out.bytes(5, name));
        write_visibility(&mut out, 6, it.visibility);
        Ok(out.0)
    }
}

/// Without definitions, the file has only the options that linking needs.
pub(super) fn decode(bytes: &[u8], all: Option<&Definitions<'_>>, budget: &mut Budget) -> Checked<File> {
    let fields = Fields::read(bytes)?;
    let syntax = match fields.text(12)? {
        "" | "proto2" => Syntax::Proto2,
        "proto3" => Syntax::Proto3,
        "editions" => Syntax::edition_numbered(fields.number(14).unwrap_or(0))?,
        other => return Err(format!("the syntax '{}' is not proto2, proto3 or editions", short(other))),
    };
    let mut decoder = Decoder { syntax, all, budget };
    let mut file = File { syntax, ..File::default() };
    let [public, weak] = [10, 11].map(|number| fields.numbers(number).collect::<BTreeSet<_>>());
    for (index, name) in (0..).zip(fields.all(3)) {
        let modifier = [(&public, "public"), (&weak, "weak")].into_iter().find(|it| it.0.contains(&index));
        file.imports.push((utf8(name)?.to_owned(), modifier.map_or("", |it| it.1)));
    }
    for name in fields.all(15) {
        file.imports.push((utf8(name)?.to_owned(), "option"));
    }
    if !fields.text(2)?.is_empty() {
        file.top.name = name(&fields, 2)?;
    }
    file.top.options = decoder.options(&fields, 8, "File")?;
    decoder.definitions(&fields, IN_FILE, &mut file.top, 0)?;
    for service in fields.all(6) {
        let (service, mut methods) = (Fields::read(service)?, Vec::new());
        for rpc in service.all(2) {
            let rpc = Fields::read(rpc)?;
            let types =
                [(name(&rpc, 2)?, rpc.number(5) == Some(1)), (name(&rpc, 3)?, rpc.number(6) == Some(1))];
            methods.push(Method {
                name: name(&rpc, 1)?,
                types,
                options: decoder.options(&rpc, 4, "Method")?,
            });
        }
        file.services.push(Service {
            name: name(&service, 1)?,
            methods,
            options: decoder.options(&service, 3, "Service")?,
        });
    }
    Ok(file)
}

/// Names are printed as they are, so they must not contain other syntax.
fn name(fields: &Fields<'_>, number: u64) -> Checked<String> {
    let name = fields.text(number)?;
    if is_path(name) { Ok(name.to_owned()) } else { Err(format!("'{}' is not a valid name", short(name))) }
}

fn ranges(fields: &Fields<'_>, number: u64, past_end: i32) -> Checked<Vec<Range>> {
    let range =
        |it: Fields<'_>| (it.number(1).unwrap_or(0), it.number(2).unwrap_or(0).saturating_sub(past_end));
    fields.all(number).map(|bytes| Fields::read(bytes).map(range)).collect()
}

fn reserved(fields: &Fields<'_>, number: u64, past_end: i32) -> Checked<Reserved> {
    let names = fields.all(number + 1).map(|name| utf8(name).map(str::to_owned)).collect::<Checked<_>>()?;
    Ok(Reserved { ranges: ranges(fields, number, past_end)?, names })
}

fn visibility(fields: &Fields<'_>, number: u64) -> &'static str {
    fields.number(number).and_then(|index| VISIBILITIES.get(index as usize).copied()).unwrap_or_default()
}

struct Decoder<'a> {
    syntax: Syntax,
    all: Option<&'a Definitions<'a>>,
    budget: &'a mut Budget,
}

impl Decoder<'_> {
    fn options(&mut self, fields: &Fields<'_>, number: u64, kind: &str) -> Checked<Options> {
        let (Some(all), Some(bytes)) = (self.all, fields.all(number).last()) else {
            return Ok(Options::new());
        };
        let mut options =
            options::decode(bytes, &format!(".google.protobuf.{kind}Options"), 0, all, self.budget)?;
        options.retain(|option| option.0 != "map_entry");
        Ok(options)
    }

    fn definitions(
        &mut self,
        fields: &Fields<'_>,
        numbers: [u64; 3],
        parent: &mut Message,
        depth: usize,
    ) -> Checked {
        if depth > DEPTH_MAX {
            return Err(format!("it is nested more than {DEPTH_MAX} levels deep"));
        }
        for bytes in fields.all(numbers[0]) {
            parent.messages.push(self.message(&Fields::read(bytes)?, depth + 1)?);
        }
        for bytes in fields.all(numbers[1]) {
            parent.enums.push(self.enumeration(&Fields::read(bytes)?)?);
        }
        for bytes in fields.all(numbers[2]) {
            let fields = Fields::read(bytes)?;
            parent.extensions.push(Field {
                extendee: name(&fields, 2)?,
                oneof: None,
                ..self.field(&fields)?
            });
        }
        Ok(())
    }

    fn message(&mut self, fields: &Fields<'_>, depth: usize) -> Checked<Message> {
        let mut message = Message {
            name: name(fields, 1)?,
            fields: fields.all(2).map(|bytes| self.field(&Fields::read(bytes)?)).collect::<Checked<_>>()?,
            visibility: visibility(fields, 11),
            extension_ranges: ranges(fields, 5, 1)?,
            reserved: reserved(fields, 9, 1)?,
            is_map_entry: Fields::read(fields.all(7).last().unwrap_or_default())?.number(MAP_ENTRY)
                == Some(1),
            options: self.options(fields, 7, "Message")?,
            ..Message::default()
        };
        for bytes in fields.all(8) {
            let oneof = Fields::read(bytes)?;
            message.oneofs.push((name(&oneof, 1)?, self.options(&oneof, 2, "Oneof")?));
        }
        if message.fields.iter().filter_map(|field| field.oneof).any(|index| index >= message.oneofs.len()) {
            return Err(format!("a field of {} is in a oneof that does not exist", message.name));
        }
        self.definitions(fields, IN_MESSAGE, &mut message, depth)?;
        Ok(message)
    }

    fn field(&mut self, fields: &Fields<'_>) -> Checked<Field> {
        let kind = match SCALARS.iter().find(|it| Some(it.1) == fields.numbers(5).last()) {
            Some((name, _)) => Kind::Scalar(name),
            None if fields.number(5) == Some(TYPE_GROUP) => return Err(NO_GROUPS.to_owned()),
            None => Kind::Message(name(fields, 6)?),
        };
        let is_optional = fields.number(17) == Some(1);
        let oneof = fields.number(9).filter(|_| !is_optional).map(|index| index as usize);
        let label = match fields.number(4) {
            Some(2) => Label::Required,
            Some(3) => Label::Repeated,
            _ if is_optional || self.syntax == Syntax::Proto2 && oneof.is_none() => Label::Optional,
            _ => Label::None,
        };
        let (name, mut options) = (name(fields, 1)?, self.options(fields, 8, "Field")?);
        if fields.all(7).next().is_some() {
            let text = fields.text(7)?;
            let is_word = || text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.+-".contains(&byte));
            let default = match kind {
                Kind::Scalar("string") => Some(Constant::Bytes(text.into())),
                Kind::Scalar("bytes") => unescape(text).map(Constant::Bytes),
                _ => is_word().then(|| Constant::Word(plain_number(text))),
            };
            options.push((
                "default".to_owned(),
                default.ok_or_else(|| format!("the default of {name} is malformed"))?,
            ));
        }
        let json_name = fields.text(10)?;
        if !json_name.is_empty() && json_name != camel_case(&name) {
            options.push(("json_name".to_owned(), Constant::Bytes(json_name.into())));
        }
        Ok(Field {
            name,
            number: fields.number(3).unwrap_or(0),
            label,
            kind,
            oneof,
            extendee: String::new(),
            options,
            features: Features::default(),
        })
    }

    fn enumeration(&mut self, fields: &Fields<'_>) -> Checked<Enum> {
        let mut it = Enum { name: name(fields, 1)?, reserved: reserved(fields, 4, 0)?, ..Enum::default() };
        it.visibility = visibility(fields, 6);
        it.options = match self.all {
            Some(_) => self.options(fields, 3, "Enum")?,
            None => vec![("allow_alias".to_owned(), Constant::Word("true".to_owned()))],
        };
        for bytes in fields.all(2) {
            let value = Fields::read(bytes)?;
            it.values.push((
                name(&value, 1)?,
                value.number(2).unwrap_or(0),
                self.options(&value, 3, "EnumValue")?,
            ));
        }
        Ok(it)
    }
}
