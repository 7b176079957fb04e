//! The drafts of JSON Schema, and which keywords each has.

use serde_json::Value;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
    /// Without `$schema`. This is draft 7 with all later keywords, because pydantic uses them and names no draft.
    Unnamed,
    /// Another meta-schema, which can give any keyword another meaning.
    Unknown,
}

impl Draft {
    /// The draft that the schema's own `$schema` names.
    pub(super) fn of(schema: &Value) -> Option<Self> {
        let uri = schema.get("$schema")?.as_str()?;
        let names = [
            ("draft-04", Self::V4),
            ("draft-05", Self::V4),
            ("draft-06", Self::V6),
            ("draft-07", Self::V7),
            ("draft/2019-09", Self::V2019),
            ("draft/2020-12", Self::V2020),
            ("json-schema.org/schema", Self::V2020),
        ];
        Some(names.into_iter().find(|(name, _)| uri.contains(name)).map_or(Self::Unknown, |(_, draft)| draft))
    }

    pub(super) fn hides_siblings_of_ref(self) -> bool {
        self <= Self::V7 || self >= Self::Unnamed
    }

    /// Whether a keyword counts in a part with this draft. Authors use `dependentRequired` and the like under an earlier
    /// `$schema`, and topics rely on these checks. They are dropped only where a schema tells its drafts apart.
    pub(super) fn has(self, keyword: &str, root: Self) -> bool {
        self >= match keyword {
            "$dynamicRef" => Self::V2020,
            "unevaluatedItems" | "unevaluatedProperties" | "$recursiveRef" => Self::V2019,
            _ if self >= root || root >= Self::Unnamed => Self::V4,
            "prefixItems" => Self::V2020,
            "dependentRequired" | "dependentSchemas" | "minContains" | "maxContains" => Self::V2019,
            "if" => Self::V7,
            "contains" | "propertyNames" => Self::V6,
            _ => Self::V4,
        }
    }
}
