//! The rules for changing messages from Protobuf's language guide. Records name their message, so a reader needs all messages
//! of the writer, in the same package.

use std::collections::{BTreeSet, HashMap, HashSet};

use super::link::Definitions;
use super::{Field, Kind, Label, Message, Schema};
use crate::comparison::Comparison;
use crate::limits::Checked;

pub(crate) fn compare<'a>(reader: &'a Schema, writer: &'a Schema, cx: &mut Comparison<'a>) -> Checked {
    let [reads, writes] = [reader, writer].map(|schema| &schema.file.top.name);
    if reads != writes {
        return cx
            .refuse(&format!("the package is '{writes}' in {} and '{reads}' in {}", cx.writer, cx.reader));
    }
    let mut checker =
        Checker { reader: reader.definitions(), writer: writer.definitions(), pending: Vec::new() };
    checker.pending.extend(&writer.file.top.messages);
    let mut compared = HashSet::new();
    while let Some(written) = checker.pending.pop() {
        let name = written.full_name.as_str();
        if !compared.insert(name) {
            continue;
        }
        // The entry of a map is compared through its field, and disappears with it.
        checker.pending.extend(written.messages.iter().filter(|it| !it.is_map_entry));
        match checker.reader.messages.get(name).copied() {
            Some(read) => cx.within(&name[1..], |cx| checker.message(read, written, cx))?,
            None => cx.refuse(&format!(
                "{} has the message {}, which {} lacks",
                cx.writer,
                &name[1..],
                cx.reader
            ))?,
        }
    }
    Ok(())
}

struct Checker<'a> {
    reader: Definitions<'a>,
    writer: Definitions<'a>,
    /// Messages of the writer that remain to be compared.
    pending: Vec<&'a Message>,
}

/// Types with the same result have the same encoding.
fn encoding(kind: &Kind) -> &str {
    match kind {
        Kind::Enum(_) | Kind::Scalar("int32" | "int64" | "uint32" | "uint64" | "bool") => "varint",
        Kind::Scalar("sint32" | "sint64") => "zigzag",
        Kind::Scalar("sfixed32") => "fixed32",
        Kind::Scalar("sfixed64") => "fixed64",
        Kind::Scalar("string") => "bytes",
        other => other.name(),
    }
}

impl<'a> Checker<'a> {
    fn message(&mut self, reader: &'a Message, writer: &'a Message, cx: &mut Comparison<'a>) -> Checked {
        let (new, old) = (cx.reader, cx.writer);
        let by_number =
            |message: &'a Message| message.fields.iter().map(|it| (it.number, it)).collect::<HashMap<_, _>>();
        let (read, written) = (by_number(reader), by_number(writer));
        // For each oneof of the reader, the first of its fields that the writer has.
        let mut first_members: HashMap<usize, &Field> = HashMap::new();
        for field in &reader.fields {
            cx.within(&field.name, |cx| {
                let source = written.get(&field.number).copied();
                if field.is_required() && source.is_none_or(|it| !it.is_required()) {
                    return cx.refuse(&format!("{new} requires it, but {old} does not"));
                }
                let Some(source) = source else { return Ok(()) };
                if let Some(first) = field.oneof.map(|index| *first_members.entry(index).or_insert(source))
                    && first.number != source.number
                    && (source.oneof.is_none() || source.oneof != first.oneof)
                {
                    cx.refuse(&format!(
                        "{old} can set it together with {}, but {new} has both in a oneof",
                        first.name
                    ))?;
                }
                self.field(field, source, cx)
            })?;
        }
        let kept_oneofs: HashSet<_> = reader.oneofs.iter().map(|oneof| &oneof.0).collect();
        for field in writer.fields.iter().filter(|field| !read.contains_key(&field.number)) {
            cx.within(&field.name, |cx| match field.oneof.map(|index| &writer.oneofs[index].0) {
                Some(oneof) if kept_oneofs.contains(oneof) => {
                    cx.refuse(&format!("{new} lacks it, and would take the oneof {oneof} of {old} for unset"))
                }
                _ if field.is_required() => cx.refuse(&format!("{old} requires it, but {new} lacks it")),
                _ => Ok(()),
            })?;
        }
        Ok(())
    }

    fn field(&mut self, reader: &'a Field, writer: &'a Field, cx: &mut Comparison<'a>) -> Checked {
        let (new, old, number) = (cx.reader, cx.writer, reader.number);
        let [reads, writes] = [reader, writer].map(|field| field.kind.name().trim_start_matches('.'));
        cx.budget.read(writes)?;
        let read_message = self.reader.messages.get(reader.kind.name()).copied();
        let written_message = self.writer.messages.get(writer.kind.name()).copied();
        match read_message.zip(written_message) {
            // A renamed map has a renamed entry.
            Some((read, written)) if read.is_map_entry && written.is_map_entry => {
                let is_first =
                    cx.is_first_visit([read, written].map(|it| std::ptr::from_ref(it).addr()).into());
                if is_first {
                    cx.deeper(|cx| self.message(read, written, cx))?;
                }
            }
            _ if encoding(&reader.kind) != encoding(&writer.kind) => {
                return cx.refuse(&format!(
                    "number {number} is {writes} in {old}, which {new} cannot read as {reads}"
                ));
            }
            Some(_) if reader.features.is_delimited != writer.features.is_delimited => {
                return cx.refuse(&format!(
                    "its features.message_encoding is DELIMITED in only one of {old} and {new}"
                ));
            }
            Some((_, written)) => self.pending.push(written),
            None if (&reader.kind, &writer.kind) == (&Kind::Scalar("string"), &Kind::Scalar("bytes")) => {
                return cx.refuse(&format!(
                    "{old} can write bytes that are not UTF-8, which {new} cannot read as string"
                ));
            }
            None => {}
        }
        let is_number = written_message.is_none() && encoding(&writer.kind) != "bytes";
        if is_number && (reader.label == Label::Repeated) != (writer.label == Label::Repeated) {
            return cx.refuse(&format!(
                "it is repeated in only one of {old} and {new}, and lists of numbers can be packed"
            ));
        }
        if reader.is_required() && matches!(reader.kind, Kind::Enum(_)) {
            let mut values = |all: &Definitions<'a>, field: &Field| {
                let values = all.enums.get(field.kind.name()).map(|it| &it.values);
                cx.budget.spend(values.map_or(0, Vec::len))?;
                Ok::<_, String>(
                    values.map(|values| values.iter().map(|value| value.1).collect::<BTreeSet<_>>()),
                )
            };
            let (known, written) = (values(&self.reader, reader)?, values(&self.writer, writer)?);
            if !known.zip(written).is_some_and(|(known, written)| written.is_subset(&known)) {
                return cx.refuse(&format!(
                    "{new} requires it, but {old} can write a number that its enum {reads} lacks"
                ));
            }
        }
        Ok(())
    }
}
