//! Avro's rules of schema resolution, with the verdicts of Java's `SchemaCompatibility`. That class ignores logical
//! types, although a reader with another scale takes 12.34 for 1.234.

use std::collections::HashMap;

use super::defaults::Rules;
use super::logical::Logical;
use super::{Field, Name, Schema, Type, TypeId, split};
use crate::comparison::Comparison;
use crate::limits::Checked;

pub(crate) fn compare<'a>(reader: &'a Schema, writer: &'a Schema, cx: &mut Comparison<'a>) -> Checked {
    Pair { reader, writer }.types(reader.root, writer.root, cx)
}

#[derive(Clone, Copy)]
struct Pair<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
}

impl<'a> Pair<'a> {
    fn types(self, reader_id: TypeId, writer_id: TypeId, cx: &mut Comparison<'a>) -> Checked {
        let (reader, writer) = (&self.reader.types[reader_id], &self.writer.types[writer_id]);
        cx.deeper(|cx| match (reader, writer) {
            (_, Type::Union(branches)) => branches.iter().try_for_each(|it| self.types(reader_id, *it, cx)),
            (Type::Union(branches), _) => self.any_branch(branches, writer_id, cx),
            _ if !matches(reader, writer) => cx.refuse(&format!(
                "{} writes {}, which {} cannot read as {}",
                cx.writer,
                writer.describe(),
                cx.reader,
                reader.describe()
            )),
            _ if let Some(change) = self.changed_meaning(reader_id, writer_id, cx) => {
                cx.refuse(&format!("{change}, which would change its values"))
            }
            (Type::Array(reader), Type::Array(writer)) => cx.within("[]", |cx| self.types(*reader, *writer, cx)),
            (Type::Map(reader), Type::Map(writer)) => cx.within("*", |cx| self.types(*reader, *writer, cx)),
            (Type::Fixed(_, reader), Type::Fixed(_, writer)) if reader != writer => {
                cx.refuse(&format!("its size is {writer} in {} and {reader} in {}", cx.writer, cx.reader))
            }
            (Type::Enum { symbols: known, has_default: false, .. }, Type::Enum { symbols, .. }) => {
                for symbol in symbols {
                    cx.budget.read(symbol)?;
                    if !known.contains(symbol) {
                        cx.refuse(&format!(
                            "{} can write the symbol {symbol}, but the enum in {} has neither it nor a default",
                            cx.writer, cx.reader
                        ))?;
                    }
                }
                Ok(())
            }
            (Type::Record(_, reader), Type::Record(_, writer)) if cx.is_first_visit(vec![reader_id, writer_id]) => {
                self.fields(reader, writer, cx)
            }
            _ => Ok(()),
        })
    }

    /// Describes logical types that read the same bytes as different values.
    fn changed_meaning(self, reader_id: TypeId, writer_id: TypeId, cx: &Comparison<'a>) -> Option<String> {
        let (new, old, sides) = (cx.reader, cx.writer, [(self.reader, reader_id), (self.writer, writer_id)]);
        let scales = sides.map(|(schema, id)| schema.decimals.get(&id).map(|decimal| decimal.scale));
        let times = sides.map(|(schema, id)| match schema.logical.get(&id)? {
            Logical::Time { kind, unit_ns } => Some((kind, unit_ns)),
            _ => None,
        });
        let has_string = sides.iter().any(|(schema, id)| schema.types[*id].kind() == "string");
        match (scales, times) {
            ([Some(reads), Some(writes)], _) if reads != writes => {
                Some(format!("its decimal has the scale {writes} in {old} and {reads} in {new}"))
            }
            ([Some(_), None] | [None, Some(_)], _) if has_string => {
                Some(format!("it is a decimal in one of {old} and {new}, and a string in the other"))
            }
            (_, [Some(reads), Some(writes)]) if reads != writes => {
                Some(format!("its logicalType has another unit or kind of time in {new} than in {old}"))
            }
            _ => None,
        }
    }

    fn any_branch(self, branches: &[TypeId], writer_id: TypeId, cx: &mut Comparison<'a>) -> Checked {
        let writer = &self.writer.types[writer_id];
        let mut closest = None;
        for &branch in branches {
            cx.budget.read(writer.name().map_or("", |name| &name.full))?;
            if matches(&self.reader.types[branch], writer) {
                let problems = cx.attempt(|cx| self.types(branch, writer_id, cx))?;
                if problems.is_empty() {
                    return Ok(());
                }
                closest.get_or_insert(problems);
            }
        }
        match closest {
            Some(problems) => cx.report(problems),
            None => cx.refuse(&format!(
                "{} writes {}, which the union in {} lacks",
                cx.writer,
                writer.describe(),
                cx.reader
            )),
        }
    }

    fn fields(self, reader: &'a [Field], writer: &'a [Field], cx: &mut Comparison<'a>) -> Checked {
        writer.iter().try_for_each(|field| cx.budget.read(&field.name))?;
        let written: HashMap<_, _> = writer.iter().map(|field| (&field.name, field.type_id)).collect();
        reader.iter().try_for_each(|field| {
            cx.within(&field.name, |cx| {
                field.aliases.iter().try_for_each(|alias| cx.budget.read(alias))?;
                let names = field.aliases.iter().filter(|alias| **alias != field.name).chain([&field.name]);
                let mut sources = names.filter_map(|name| written.get(name));
                let reason = match (sources.next(), sources.next(), &field.default) {
                    (Some(source), None, _) => return self.types(field.type_id, *source, cx),
                    (Some(_), Some(_), _) => format!("its aliases match several fields of {}", cx.writer),
                    (None, _, Some(default))
                        if self.reader.is_value(field.type_id, default, Rules::Java, cx)? =>
                    {
                        return Ok(());
                    }
                    (None, _, Some(_)) => {
                        format!(
                            "{} lacks it, and its default in {} does not have its type",
                            cx.writer, cx.reader
                        )
                    }
                    (None, _, None) => {
                        format!("{} lacks it, and it has no default in {}", cx.writer, cx.reader)
                    }
                };
                cx.refuse(&reason)
            })
        })
    }
}

/// Whether the kinds and names of two types fit, whatever they contain.
fn matches(reader: &Type, writer: &Type) -> bool {
    match (reader.kind(), writer.kind()) {
        ("long", "int")
        | ("float", "int" | "long")
        | ("double", "int" | "long" | "float")
        | ("bytes", "string")
        | ("string", "bytes") => true,
        (reads, writes) => {
            reads == writes
                && reader.name().zip(writer.name()).is_none_or(|(reader, writer)| is_named(reader, writer))
        }
    }
}

fn is_named(reader: &Name, writer: &Name) -> bool {
    let ((reader_space, reader_name), (space, name)) = (split(&reader.full), split(&writer.full));
    reader_name == name
        || !reader.aliases.is_empty()
            && (reader.aliases.contains(&format!("{space}.{name}"))
                || reader_space == space && reader.aliases.contains(name))
}
