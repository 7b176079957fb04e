//! Checks that defaults have the types of their fields. As in Avro 1.12, any branch of a union can have the default.

use serde_json::Value;

use super::{Schema, Type, TypeId};
use crate::comparison::Comparison;
use crate::flaws::Flaws;
use crate::limits::{Budget, Checked, short};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rules {
    Specification,
    /// Avro's Java library takes any string for bytes or a fixed.
    Java,
}

impl Schema {
    /// The invalid defaults outside the references.
    pub(crate) fn flaws(&self, budget: &mut Budget) -> Flaws {
        let (mut flaws, mut cx) = (Flaws::default(), Comparison::new(budget, "", ""));
        for kind in self.types.iter().skip(self.first_own) {
            let Type::Record(name, fields) = kind else { continue };
            for field in fields {
                let Some(default) = &field.default else { continue };
                let reason = match self.is_value(field.type_id, default, Rules::Specification, &mut cx) {
                    Ok(true) => continue,
                    Ok(false) => format!("does not have its type, {}", self.types[field.type_id].describe()),
                    Err(reason) => format!("cannot be checked: {reason}"),
                };
                let default = short(&default.to_string());
                flaws.add(format!("field '{}.{}': its default {default} {reason}", name.full, field.name));
            }
        }
        flaws
    }

    pub(super) fn is_value(
        &self,
        id: TypeId,
        value: &Value,
        rules: Rules,
        cx: &mut Comparison<'_>,
    ) -> Checked<bool> {
        let all = |cx: &mut Comparison<'_>, values: &mut dyn Iterator<Item = (TypeId, Option<&Value>)>| {
            for (id, value) in values {
                let Some(value) = value else { return Ok(false) };
                if !self.is_value(id, value, rules, cx)? {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        cx.deeper(|cx| match (&self.types[id], value) {
            (Type::Primitive("null"), Value::Null)
            | (Type::Primitive("boolean"), Value::Bool(_))
            | (Type::Primitive("float" | "double"), Value::Number(_))
            | (Type::Primitive("string"), Value::String(_)) => Ok(true),
            (kind @ (Type::Primitive("bytes") | Type::Fixed(..)), Value::String(text)) => {
                cx.budget.read(text)?;
                let has_other_size =
                    matches!(kind, Type::Fixed(_, size) if *size != text.chars().count() as u64);
                Ok(rules == Rules::Java || !has_other_size && text.chars().all(|letter| letter <= '\u{ff}'))
            }
            (Type::Primitive("float" | "double"), Value::String(text)) => {
                Ok(matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity"))
            }
            (Type::Primitive("int"), _) => Ok(value.as_i64().is_some_and(|it| i32::try_from(it).is_ok())),
            (Type::Primitive("long"), _) => Ok(value.is_i64()),
            (Type::Enum { symbols, .. }, Value::String(symbol)) => Ok(symbols.contains(symbol)),
            (Type::Array(id), Value::Array(items)) => all(cx, &mut items.iter().map(|it| (*id, Some(it)))),
            (Type::Map(id), Value::Object(entries)) => {
                all(cx, &mut entries.values().map(|it| (*id, Some(it))))
            }
            (Type::Record(_, fields), Value::Object(entries)) => all(
                cx,
                &mut fields.iter().map(|it| (it.type_id, entries.get(&it.name).or(it.default.as_ref()))),
            ),
            (Type::Union(branches), _) => {
                for branch in branches {
                    if self.is_value(*branch, value, rules, cx)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            _ => Ok(false),
        })
    }
}
