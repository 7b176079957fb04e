//! Parses Avro schemas.

mod compatibility;
mod decimal;
mod defaults;
mod logical;
mod records;
mod resolve;

use std::collections::{BTreeSet, HashMap, HashSet};

use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

pub(crate) use self::compatibility::compare;
use self::decimal::Decimal;
use self::logical::Logical;
pub(crate) use self::resolve::resolve;
use crate::json_text;
use crate::limits::{Checked, check_length, is_identifier, short};
use crate::schema::Imports;

/// They are the first types of each schema.
const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// A position in [`Schema::types`].
type TypeId = usize;

enum Type {
    Primitive(&'static str),
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Record(Name, Vec<Field>),
    Enum { name: Name, symbols: BTreeSet<String>, ordered: Vec<String>, has_default: bool },
    Fixed(Name, u64),
}

#[derive(Clone)]
struct Name {
    full: String,
    /// As written: one without a dot is in the namespace of `full`.
    aliases: HashSet<String>,
}

struct Field {
    name: String,
    aliases: HashSet<String>,
    type_id: TypeId,
    default: Option<Value>,
}

pub(crate) struct Schema {
    types: Vec<Type>,
    decimals: HashMap<TypeId, Decimal>,
    logical: HashMap<TypeId, Logical>,
    root: TypeId,
    /// Earlier types are from references.
    first_own: TypeId,
    /// A hash of the JSON with full names and plain primitives. Unlike Avro's canonical form, it covers defaults and other
    /// attributes. It is the same whether a named type is defined in the schema or in a reference.
    pub(crate) identity: [u8; 32],
    /// Describes the first name, outside the references, that Avro does not allow. Other registries have stored such schemas.
    pub(crate) invalid_name: Option<String>,
}

impl Type {
    fn name(&self) -> Option<&Name> {
        match self {
            Self::Record(name, _) | Self::Enum { name, .. } | Self::Fixed(name, _) => Some(name),
            _ => None,
        }
    }

    /// The types directly within this one.
    fn parts(&self) -> Vec<TypeId> {
        match self {
            Self::Array(id) | Self::Map(id) => vec![*id],
            Self::Union(branches) => branches.clone(),
            Self::Record(_, fields) => fields.iter().map(|field| field.type_id).collect(),
            Self::Primitive(_) | Self::Enum { .. } | Self::Fixed(..) => Vec::new(),
        }
    }

    fn kind(&self) -> &'static str {
        match self {
            Self::Primitive(name) => name,
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(..) => "record",
            Self::Enum { .. } => "enum",
            Self::Fixed(..) => "fixed",
        }
    }

    fn describe(&self) -> String {
        self.name().map_or_else(|| self.kind().to_owned(), |name| format!("{} {}", self.kind(), name.full))
    }
}

impl Schema {
    /// Also returns the text to store.
    pub(crate) fn parse(text: &str, imports: &Imports<'_>) -> Checked<(Self, String)> {
        let mut parser = Parser { types: PRIMITIVES.map(Type::Primitive).into(), ..Parser::default() };
        for (name, text) in imports {
            let parsed = json_text::parse(text).and_then(|(mut value, _)| parser.parse(&mut value, ""));
            parsed.map_err(|reason| format!("reference '{}': {reason}", short(name)))?;
            parser.first_own = parser.types.len();
        }
        parser.invalid_name = None;
        let (mut canonical, text) = json_text::parse(text)?;
        let root = parser.parse(&mut canonical, "")?;
        let identity = parser.identity(root, &canonical);
        Ok((
            Self {
                types: parser.types,
                decimals: parser.decimals,
                logical: parser.logical,
                root,
                identity,
                first_own: parser.first_own,
                invalid_name: parser.invalid_name,
            },
            text,
        ))
    }
}

#[derive(Default)]
struct Parser {
    types: Vec<Type>,
    decimals: HashMap<TypeId, Decimal>,
    logical: HashMap<TypeId, Logical>,
    names: HashMap<String, TypeId>,
    /// The hash of each named type's canonical form.
    definitions: HashMap<TypeId, [u8; 32]>,
    /// Earlier types are from references. Clients may repeat their definitions.
    first_own: TypeId,
    invalid_name: Option<String>,
}

impl Parser {
    fn add(&mut self, new: Type) -> TypeId {
        self.types.push(new);
        self.types.len() - 1
    }

    /// Like Avro's Java library, this counts all letters as valid.
    fn check_name(&mut self, what: &str, name: &str) -> Checked {
        check_length(name)?;
        if self.invalid_name.is_none() && !is_identifier(&name.replace(char::is_alphabetic, "a")) {
            self.invalid_name = Some(format!("'{name}' is not a valid name for {what}"));
        }
        Ok(())
    }

    /// Hashes the types that `root` uses. They are numbered as they are reached, because a name can have two definitions.
    fn identity(&self, root: TypeId, canonical: &Value) -> [u8; 32] {
        let mut hash = Sha256::new_with_prefix(canonical.to_string());
        let (mut reached, mut numbers, mut next) = (vec![root], HashMap::from([(root, 0)]), 0);
        while let Some(&id) = reached.get(next) {
            self.definitions.get(&id).into_iter().for_each(|definition| hash.update(definition));
            for part in self.types[id].parts() {
                let number = numbers.entry(part).or_insert_with(|| {
                    reached.push(part);
                    reached.len() - 1
                });
                hash.update(number.to_le_bytes());
            }
            next += 1;
        }
        hash.finalize().into()
    }

    /// Parses a type, and rewrites `value` to its canonical form, in which a named type is only its name.
    fn parse(&mut self, value: &mut Value, namespace: &str) -> Checked<TypeId> {
        match value {
            Value::String(name) => self.find(name, namespace),
            Value::Array(branches) => self.union(branches, namespace),
            Value::Object(object) => {
                let first_new = self.types.len();
                let id = self.object(object, namespace)?;
                object.retain(|key, value| key != "scale" || *value != 0 || !self.decimals.contains_key(&id));
                if let Some(name) = self.types[id].name().filter(|_| id >= first_new) {
                    let definition = std::mem::replace(value, name.full.as_str().into());
                    self.definitions.insert(id, Sha256::digest(definition.to_string()).into());
                    return Ok(id);
                }
                // Avro's Java library ignores these here, so its clients do not send them.
                object.retain(|key, _| !matches!(key.as_str(), "name" | "namespace" | "doc" | "aliases"));
                if object.len() == 1 {
                    *value = object.remove("type").unwrap_or_default();
                }
                Ok(id)
            }
            other => Err(format!("{other} is not a type; write a name in quotes, an object or an array")),
        }
    }

    fn find(&self, name: &mut String, namespace: &str) -> Checked<TypeId> {
        if let Some(id) = PRIMITIVES.iter().position(|primitive| primitive == name) {
            return Ok(id);
        }
        let found =
            self.names.get_key_value(&qualify(name, namespace)).or_else(|| self.names.get_key_value(name));
        let (full, id) = found
            .ok_or_else(|| format!("the type '{}' is not defined earlier or in a reference", short(name)))?;
        name.clone_from(full);
        Ok(*id)
    }

    fn union(&mut self, branches: &mut [Value], namespace: &str) -> Checked<TypeId> {
        let (mut ids, mut seen) = (Vec::new(), HashSet::new());
        for branch in branches {
            let id = self.parse(branch, namespace)?;
            if matches!(self.types[id], Type::Union(_)) {
                return Err("a union contains a union".to_owned());
            }
            if !seen.insert(self.types[id].describe()) {
                return Err(format!("a union contains {} twice", self.types[id].describe()));
            }
            ids.push(id);
        }
        Ok(self.add(Type::Union(ids)))
    }

    fn object(&mut self, object: &mut Map<String, Value>, namespace: &str) -> Checked<TypeId> {
        let (decimal, logical) = (Decimal::of(object), Logical::of(object));
        let Some(Value::String(kind)) = object.get_mut("type") else {
            return Err("an object needs a \"type\" that is a string".to_owned());
        };
        match kind.as_str() {
            "array" => {
                let items =
                    self.parse(object.get_mut("items").ok_or("an array needs \"items\"")?, namespace)?;
                Ok(self.add(Type::Array(items)))
            }
            "map" => {
                let values =
                    self.parse(object.get_mut("values").ok_or("a map needs \"values\"")?, namespace)?;
                Ok(self.add(Type::Map(values)))
            }
            "record" | "error" => self.record(object, namespace),
            "enum" => {
                let name = self.define(object, namespace)?;
                let symbols = symbols(object).map_err(|reason| format!("enum {}: {reason}", name.full))?;
                let has_default = object.get("default").is_some_and(Value::is_string);
                let ordered: Vec<_> =
                    strings(&object["symbols"], "symbols")?.into_iter().map(str::to_owned).collect();
                ordered.iter().try_for_each(|symbol| self.check_name("a symbol", symbol))?;
                Ok(self.add(Type::Enum { name, symbols, ordered, has_default }))
            }
            "fixed" => {
                let name = self.define(object, namespace)?;
                let size =
                    object.get("size").and_then(Value::as_u64).filter(|size| i32::try_from(*size).is_ok());
                let size = size.ok_or_else(|| format!("fixed {} needs a \"size\" in bytes", name.full))?;
                self.decimals.extend(decimal.map(|decimal| (self.types.len(), decimal)));
                self.logical.extend(logical.map(|logical| (self.types.len(), logical)));
                Ok(self.add(Type::Fixed(name, size)))
            }
            "bytes" if let Some(decimal) = decimal => {
                self.decimals.insert(self.types.len(), decimal);
                Ok(self.add(Type::Primitive("bytes")))
            }
            _ if let Some(logical) = logical => {
                let underlying = self.types[self.find(kind, namespace)?].kind();
                self.logical.insert(self.types.len(), logical);
                Ok(self.add(Type::Primitive(underlying)))
            }
            _ => self.find(kind, namespace),
        }
    }

    /// Reads the name of the next type that is added.
    fn define(&mut self, object: &mut Map<String, Value>, enclosing: &str) -> Checked<Name> {
        let own = object.remove("namespace");
        let name =
            object.get("name").and_then(Value::as_str).ok_or("a record, enum or fixed needs a \"name\"")?;
        let full = qualify(name, own.as_ref().and_then(Value::as_str).unwrap_or(enclosing));
        check_length(&full)?;
        let (namespace, simple) = split(&full);
        self.check_name("a type", simple)?;
        namespace
            .split_terminator('.')
            .try_for_each(|part| self.check_name("a part of a namespace", part))?;
        if PRIMITIVES.contains(&full.as_str()) {
            return Err(format!("'{full}' is the name of a primitive type"));
        }
        if self.names.insert(full.clone(), self.types.len()).is_some_and(|id| id >= self.first_own) {
            return Err(format!("the type '{full}' is defined twice"));
        }
        object.insert("name".to_owned(), full.as_str().into());
        let aliases = aliases(object)?;
        simplify_attributes(object, namespace);
        Ok(Name { full, aliases })
    }

    fn record(&mut self, object: &mut Map<String, Value>, enclosing: &str) -> Checked<TypeId> {
        let name = self.define(object, enclosing)?;
        let id = self.add(Type::Record(name.clone(), Vec::new()));
        let list = object.get_mut("fields").and_then(Value::as_array_mut);
        let (mut fields, mut seen) = (Vec::new(), HashSet::new());
        for field in list.ok_or_else(|| format!("record {} needs an array \"fields\"", name.full))? {
            let unnamed = || format!("each field of record {} needs a \"name\"", name.full);
            let field = field.as_object_mut().ok_or_else(unnamed)?;
            let field_name = field.get("name").and_then(Value::as_str).ok_or_else(unnamed)?.to_owned();
            if !seen.insert(field_name.clone()) {
                return Err(format!("record {} has the field '{}' twice", name.full, short(&field_name)));
            }
            let parsed = self.field(field_name.clone(), field, split(&name.full).0);
            fields.push(parsed.map_err(|reason| format!("field '{}': {reason}", short(&field_name)))?);
        }
        self.types[id] = Type::Record(name, fields);
        Ok(id)
    }

    fn field(&mut self, name: String, field: &mut Map<String, Value>, namespace: &str) -> Checked<Field> {
        self.check_name("a field", &name)?;
        let type_id = self.parse(field.get_mut("type").ok_or("it needs a \"type\"")?, namespace)?;
        match field.get("order").map(|order| order.as_str().unwrap_or_default().to_lowercase()).as_deref() {
            Some("ascending") => drop(field.remove("order")),
            Some(order @ ("descending" | "ignore")) => drop(field.insert("order".to_owned(), order.into())),
            None => {}
            Some(_) => return Err("its \"order\" is not ascending, descending or ignore".to_owned()),
        }
        let parsed =
            Field { name, aliases: aliases(field)?, type_id, default: field.get("default").cloned() };
        simplify_attributes(field, "");
        // JavaScript and Go write 1.0 as 1.
        if let Some(number) =
            parsed.default.as_ref().and_then(Value::as_f64).filter(|_| self.is_float(type_id))
        {
            field.insert("default".to_owned(), number.into());
        }
        Ok(parsed)
    }

    /// Whether each value of this type is a floating-point number or null.
    fn is_float(&self, id: TypeId) -> bool {
        match &self.types[id] {
            Type::Union(branches) => branches.iter().all(|branch| self.is_float(*branch)),
            other => matches!(other.kind(), "float" | "double" | "null"),
        }
    }
}

/// Avro's libraries print a schema in their own way: they leave out empty attributes, and reorder or qualify aliases.
fn simplify_attributes(object: &mut Map<String, Value>, namespace: &str) {
    object.retain(|key, value| key != "doc" || !(value.is_null() || *value == ""));
    let Some(Value::Array(aliases)) = object.remove("aliases") else { return };
    let relative = |alias| match split(alias) {
        (own, name) if own == namespace => name,
        _ => alias,
    };
    let aliases: BTreeSet<_> = aliases.iter().filter_map(Value::as_str).map(relative).collect();
    if !aliases.is_empty() {
        object.insert("aliases".to_owned(), aliases.into_iter().collect());
    }
}

/// The namespace and the simple name.
fn split(full: &str) -> (&str, &str) {
    full.rsplit_once('.').unwrap_or(("", full))
}

fn qualify(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.trim_start_matches('.').to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}

fn strings<'a>(value: &'a Value, key: &str) -> Checked<Vec<&'a str>> {
    let strings = value.as_array().and_then(|list| list.iter().map(Value::as_str).collect());
    strings.ok_or_else(|| format!("\"{key}\" must be an array of strings"))
}

fn aliases(object: &Map<String, Value>) -> Checked<HashSet<String>> {
    let Some(aliases) = object.get("aliases") else { return Ok(HashSet::new()) };
    Ok(strings(aliases, "aliases")?.into_iter().map(str::to_owned).collect())
}

fn symbols(object: &Map<String, Value>) -> Checked<BTreeSet<String>> {
    let mut symbols = BTreeSet::new();
    for symbol in strings(object.get("symbols").unwrap_or(&Value::Null), "symbols")? {
        check_length(symbol)?;
        if !symbols.insert(symbol.to_owned()) {
            return Err(format!("the symbol {symbol} is listed twice"));
        }
    }
    match object.get("default").and_then(Value::as_str) {
        Some(default) if !symbols.contains(default) => {
            Err(format!("the default '{}' is not one of its symbols", short(default)))
        }
        _ => Ok(symbols),
    }
}
