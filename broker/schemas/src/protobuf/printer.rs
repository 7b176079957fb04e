//! Prints a file as text, which parses to the same file.

use std::collections::HashMap;

use super::features::Syntax;
use super::lexer::escape;
use super::{Constant, Enum, Field, File, Label, Message, Options, Range, Reserved, entry_name};
use crate::limits::is_identifier;

pub(super) fn print(file: &File) -> String {
    let mut out = Printer { syntax: file.syntax, ..Printer::default() };
    match file.syntax {
        Syntax::Proto2 => out.line("syntax = \"proto2\";"),
        Syntax::Proto3 => out.line("syntax = \"proto3\";"),
        Syntax::Edition { name, .. } => out.line(&format!("edition = \"{name}\";")),
    }
    let mut scope = String::new();
    if !file.top.name.is_empty() {
        out.line(&format!("package {};", file.top.name));
        scope = format!(".{}", file.top.name);
    }
    for (name, modifier) in &file.imports {
        let space = if modifier.is_empty() { "" } else { " " };
        out.line(&format!("import {modifier}{space}\"{}\";", escape(name.as_bytes())));
    }
    out.body(&file.top, &scope);
    for service in &file.services {
        out.open("service", &service.name);
        out.options(&service.options);
        for method in &service.methods {
            let [request, response] = method
                .types
                .each_ref()
                .map(|(name, is_stream)| format!("({}{name})", if *is_stream { "stream " } else { "" }));
            out.open("rpc", &format!("{} {request} returns {response}", method.name));
            out.options(&method.options);
            out.close();
        }
        out.close();
    }
    out.text
}

#[derive(Default)]
struct Printer {
    syntax: Syntax,
    text: String,
    depth: usize,
}

impl Printer {
    fn line(&mut self, line: &str) {
        self.text.extend(std::iter::repeat_n("  ", self.depth).chain([line, "\n"]));
    }

    fn open(&mut self, keyword: &str, name: &str) {
        if self.depth == 0 {
            self.text.push('\n');
        }
        self.line(&format!("{keyword} {name} {{"));
        self.depth += 1;
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.line("}");
    }

    fn options(&mut self, options: &Options) {
        assignments(options).for_each(|option| self.line(&format!("option {option};")));
    }

    fn ranges(&mut self, keyword: &str, ranges: &[Range]) {
        for (first, last) in ranges {
            self.line(&if first == last {
                format!("{keyword} {first};")
            } else {
                format!("{keyword} {first} to {last};")
            });
        }
    }

    fn reserved(&mut self, reserved: &Reserved) {
        self.ranges("reserved", &reserved.ranges);
        for name in &reserved.names {
            let quote = if self.syntax.is_edition() && is_identifier(name) { "" } else { "\"" };
            self.line(&format!("reserved {quote}{}{quote};", escape(name.as_bytes())));
        }
    }

    fn body(&mut self, message: &Message, scope: &str) {
        if message.is_map_entry {
            self.line("option map_entry = true;");
        }
        self.options(&message.options);
        self.reserved(&message.reserved);
        self.ranges("extensions", &message.extension_ranges);
        let maps = maps(message, scope);
        for nested in &message.messages[..message.messages.len() - maps.len()] {
            self.open(format!("{} message", nested.visibility).trim_start(), &nested.name);
            self.body(nested, &format!("{scope}.{}", nested.name));
            self.close();
        }
        message.enums.iter().for_each(|it| self.enumeration(it));
        let mut members = vec![Vec::new(); message.oneofs.len()];
        for field in &message.fields {
            field.oneof.into_iter().for_each(|index| members[index].push(field));
        }
        for field in &message.fields {
            let Some(index) = field.oneof else {
                self.field(field, maps.get(&field.number).copied());
                continue;
            };
            if !members[index].is_empty() {
                self.open("oneof", &message.oneofs[index].0);
                self.options(&message.oneofs[index].1);
                members[index].drain(..).for_each(|field| self.field(field, None));
                self.close();
            }
        }
        for field in &message.extensions {
            self.open("extend", &field.extendee);
            self.field(field, None);
            self.close();
        }
    }

    fn field(&mut self, field: &Field, map: Option<&[Field; 2]>) {
        let kind = match (map, field.label) {
            (Some([key, value]), _) => format!("map<{}, {}>", key.kind.name(), value.kind.name()),
            (None, Label::None) => field.kind.name().to_owned(),
            (None, Label::Optional) => format!("optional {}", field.kind.name()),
            (None, Label::Required) => format!("required {}", field.kind.name()),
            (None, Label::Repeated) => format!("repeated {}", field.kind.name()),
        };
        self.line(&format!("{kind} {} = {}{};", field.name, field.number, in_brackets(&field.options)));
    }

    fn enumeration(&mut self, it: &Enum) {
        self.open(format!("{} enum", it.visibility).trim_start(), &it.name);
        self.options(&it.options);
        self.reserved(&it.reserved);
        for (name, number, options) in &it.values {
            self.line(&format!("{name} = {number}{};", in_brackets(options)));
        }
        self.close();
    }
}

/// The key and value of the fields that are printed as maps, by their number. Clients disagree on whether the entry of a map
/// counts for the positions of nested messages. Therefore only the entries after all other messages are hidden.
fn maps<'a>(message: &'a Message, scope: &str) -> HashMap<i32, &'a [Field; 2]> {
    let count = message.messages.iter().rev().take_while(|it| it.is_map_entry).count();
    let entries = message.messages[message.messages.len() - count..].iter();
    let mut entries: HashMap<_, _> = entries.map(|it| (format!("{scope}.{}", it.name), it)).collect();
    let maps = message.fields.iter().filter(|it| it.label == Label::Repeated).filter_map(|field| {
        let entry =
            entries.remove(field.kind.name()).filter(|entry| entry.name == entry_name(&field.name))?;
        Some((field.number, entry.fields.as_slice().try_into().ok()?))
    });
    Some(maps.collect::<HashMap<_, _>>()).filter(|maps| maps.len() == count).unwrap_or_default()
}

/// Sorted by name. The values of one name keep their order.
fn sorted(options: &Options) -> impl Iterator<Item = &(String, Constant)> {
    let mut sorted: Vec<_> = options.iter().collect();
    sorted.sort_by(|a, b| a.0.cmp(&b.0));
    sorted.into_iter()
}

fn assignments(options: &Options) -> impl Iterator<Item = String> {
    sorted(options).map(|(name, value)| format!("{name} = {}", constant(value)))
}

fn in_brackets(options: &Options) -> String {
    if options.is_empty() {
        String::new()
    } else {
        format!(" [{}]", assignments(options).collect::<Vec<_>>().join(", "))
    }
}

fn constant(value: &Constant) -> String {
    match value {
        Constant::Word(word) => word.clone(),
        Constant::Bytes(bytes) => format!("\"{}\"", escape(bytes)),
        Constant::Message(fields) | Constant::Path(fields) => {
            let field = |(name, value): &(String, Constant)| {
                format!(" {}: {}", name.replace('(', "[").replace(')', "]"), constant(value))
            };
            format!("{{{} }}", sorted(fields).map(field).collect::<Vec<_>>().join(","))
        }
    }
}
