//! Loads the imports of a file, replaces the names of types by full names, and checks the rules that need more than one line.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::features::{self, FEATURE_SET, Syntax};
use super::{
    Constant, Enum, FIELD_NUMBER_MAX, Field, File, Kind, Label, Message, Range, Reserved, Schema, built_in,
    parser,
};
use crate::limits::{Budget, Checked, check_length, short};
use crate::schema::Imports;

/// As in Confluent's registry and Karapace, an import need not exist, and a type can be in a reference that no import names.
pub(super) fn link(file: File, references: &Imports<'_>, budget: &mut Budget) -> Checked<Schema> {
    let mut loader = Loader { references: references.iter().copied().collect(), ..Loader::default() };
    let mut names: Vec<_> = file.imports.iter().map(|import| import.0.clone()).collect();
    // That file defines the standard options. Clients that register all their imports also send the file itself.
    if file.top.name != "google.protobuf" || file.top.messages.iter().all(|it| it.name != "FileOptions") {
        names.push(built_in::DESCRIPTOR.to_owned());
    }
    loader.load(names)?;
    let others = references.iter().map(|it| it.0).filter(|name| !loader.seen.contains(*name));
    let others: Vec<_> = others.map(str::to_owned).collect();
    // The other references come into play only if they must, because they may repeat the types of an import.
    if !others.is_empty() {
        if let Ok(schema) = resolve(file.clone(), loader.files.clone(), budget) {
            return Ok(Schema { missing: loader.missing, ..schema });
        }
        loader.load(others)?;
    }
    match (resolve(file, loader.files, budget), loader.missing.first()) {
        (Err(reason), Some(name)) => Err(format!(
            "{reason}; the import \"{}\" is not built in, and no reference has that name",
            short(name)
        )),
        (schema, _) => Ok(Schema { missing: loader.missing, ..schema? }),
    }
}

#[derive(Default)]
struct Loader<'a> {
    references: HashMap<&'a str, &'a str>,
    seen: HashSet<String>,
    files: Vec<File>,
    missing: BTreeSet<String>,
}

impl Loader<'_> {
    /// Parses the files with these names, and all that they import.
    fn load(&mut self, mut pending: Vec<String>) -> Checked {
        while let Some(name) = pending.pop() {
            if !self.seen.insert(name.clone()) {
                continue;
            }
            let file = self.references.get(name.as_str()).map(|text| parser::parse(text));
            let Some(file) = file.or_else(|| built_in::file(&name)) else {
                self.missing.insert(name);
                continue;
            };
            let file = file.map_err(|reason| format!("reference '{}': {reason}", short(&name)))?;
            pending.extend(file.imports.iter().map(|import| import.0.clone()));
            self.files.push(file);
        }
        Ok(())
    }
}

fn resolve(mut file: File, mut imports: Vec<File>, budget: &mut Budget) -> Checked<Schema> {
    let mut linker = Linker { symbols: HashMap::new(), budget };
    for file in imports.iter_mut().chain([&mut file]) {
        linker.declare_file(file)?;
    }
    for file in imports.iter_mut().chain([&mut file]) {
        linker.resolve_all(&mut file.top, file.syntax == Syntax::Proto3)?;
        features::resolve(file)?;
        for (name, _) in file.services.iter_mut().flat_map(|it| &mut it.methods).flat_map(|it| &mut it.types)
        {
            *name = linker.resolve(&file.top.full_name, name)?.0;
        }
    }
    Ok(Schema { file, imports, ..Schema::default() })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Symbol {
    Package,
    Message,
    Enum,
    Other,
}

/// A full name, the names around it, and at last the empty name.
fn scopes(scope: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(scope), |scope| Some(scope.rsplit_once('.')?.0))
}

struct Linker<'a> {
    symbols: HashMap<String, Symbol>,
    budget: &'a mut Budget,
}

impl Linker<'_> {
    fn declare(&mut self, scope: &str, name: &str, symbol: Symbol) -> Checked<String> {
        let full_name = format!("{scope}.{name}");
        check_length(&full_name)?;
        self.budget.read(&full_name)?;
        match self.symbols.insert(full_name.clone(), symbol) {
            Some(other) if other != Symbol::Package || symbol != Symbol::Package => {
                Err(format!("{} is defined twice", &full_name[1..]))
            }
            _ => Ok(full_name),
        }
    }

    fn declare_file(&mut self, file: &mut File) -> Checked {
        for part in file.top.name.split('.').filter(|part| !part.is_empty()) {
            file.top.full_name = self.declare(&file.top.full_name, part, Symbol::Package)?;
        }
        for service in &file.services {
            self.declare(&file.top.full_name, &service.name, Symbol::Other)?;
        }
        self.declare_all(&mut file.top)
    }

    fn declare_all(&mut self, message: &mut Message) -> Checked {
        let scope = &message.full_name;
        let fields = message.fields.iter().chain(&message.extensions).map(|field| &field.name);
        // The values of an enum are in the scope around it.
        let values = message.enums.iter().flat_map(|it| &it.values).map(|value| &value.0);
        for name in fields.chain(values).chain(message.oneofs.iter().map(|oneof| &oneof.0)) {
            self.declare(scope, name, Symbol::Other)?;
        }
        for it in &mut message.enums {
            it.full_name = self.declare(scope, &it.name, Symbol::Enum)?;
        }
        for it in &mut message.messages {
            it.full_name = self.declare(scope, &it.name, Symbol::Message)?;
            self.declare_all(it)?;
        }
        Ok(())
    }

    /// Finds a type, beginning in the innermost scope.
    fn resolve(&mut self, scope: &str, name: &str) -> Checked<(String, Symbol)> {
        let (scope, relative) = name.strip_prefix('.').map_or((scope, name), |name| ("", name));
        for scope in scopes(scope) {
            let full_name = format!("{scope}.{relative}");
            self.budget.read(&full_name)?;
            if let Some(&symbol @ (Symbol::Message | Symbol::Enum)) = self.symbols.get(&full_name) {
                return Ok((full_name, symbol));
            }
        }
        Err(format!("the type {name} is not defined in the schema or its imports"))
    }

    fn resolve_field(&mut self, scope: &str, field: &mut Field) -> Checked {
        if !(1..=FIELD_NUMBER_MAX).contains(&field.number) || (19_000..20_000).contains(&field.number) {
            return Err(format!(
                "its number must be from 1 to {FIELD_NUMBER_MAX}, and not from 19000 to 19999"
            ));
        }
        if let Kind::Message(name) = &field.kind {
            field.kind = match self.resolve(scope, name)? {
                (name, Symbol::Enum) => Kind::Enum(name),
                (name, _) => Kind::Message(name),
            };
        }
        if !field.extendee.is_empty() {
            field.extendee = self.resolve(scope, &field.extendee)?.0;
        }
        Ok(())
    }

    fn resolve_all(&mut self, message: &mut Message, is_proto3: bool) -> Checked {
        let scope = &message.full_name;
        for field in message.fields.iter_mut().chain(&mut message.extensions) {
            let place = |field: &Field| format!("{scope}.{}", field.name).split_off(1);
            self.resolve_field(scope, field)
                .map_err(|reason| format!("field '{}': {reason}", place(field)))?;
        }
        let fields = message.fields.iter().map(|field| (field.number, field.name.as_str()));
        let checked = check_numbers(fields, &message.reserved, &message.extension_ranges, false);
        checked.map_err(|reason| format!("message {}: {reason}", message.name))?;
        let is_part =
            |(field, number): (&Field, i32)| field.number == number && field.label != Label::Repeated;
        if message.is_map_entry && !(message.fields.len() == 2 && message.fields.iter().zip(1..).all(is_part))
        {
            return Err(format!("message {}: the entry of a map needs a key and a value", message.name));
        }
        for it in &message.enums {
            check_enum(it, is_proto3).map_err(|reason| format!("enum {}: {reason}", it.name))?;
        }
        message.messages.iter_mut().try_for_each(|it| self.resolve_all(it, is_proto3))
    }
}

fn check_enum(it: &Enum, is_proto3: bool) -> Checked {
    if it.values.first().ok_or("it has no value")?.1 != 0 && is_proto3 {
        return Err("its first value must be 0 in proto3".to_owned());
    }
    let allows_aliases = it.options.contains(&("allow_alias".to_owned(), Constant::Word("true".to_owned())));
    check_numbers(
        it.values.iter().map(|value| (value.1, value.0.as_str())),
        &it.reserved,
        &[],
        allows_aliases,
    )
}

fn check_numbers<'a>(
    members: impl Iterator<Item = (i32, &'a str)>,
    reserved: &Reserved,
    extension_ranges: &[Range],
    allows_aliases: bool,
) -> Checked {
    let (mut numbers, reserved_names) =
        (BTreeMap::new(), reserved.names.iter().map(String::as_str).collect::<HashSet<_>>());
    for (number, name) in members {
        if let Some(other) = numbers.insert(number, name).filter(|_| !allows_aliases) {
            return Err(format!("{other} and {name} both have the number {number}"));
        }
        if reserved_names.contains(name) {
            return Err(format!("the name {name} is reserved"));
        }
    }
    for &(first, last) in reserved.ranges.iter().chain(extension_ranges) {
        if first > last {
            return Err(format!("the range {first} to {last} is empty"));
        }
        if let Some((number, name)) = numbers.range(first..=last).next() {
            return Err(format!("{name} has the reserved number {number}"));
        }
    }
    Ok(())
}

/// The types of linked files. The first part of a key is the full name of a message or enum.
#[derive(Default)]
pub(super) struct Definitions<'a> {
    pub(super) messages: HashMap<&'a str, &'a Message>,
    pub(super) enums: HashMap<&'a str, &'a Enum>,
    /// Fields and extensions, with their names as in [`super::Options`].
    pub(super) by_number: HashMap<(&'a str, i32), (String, &'a Field)>,
    pub(super) by_name: HashMap<(&'a str, &'a str), &'a Field>,
    pub(super) value_numbers: HashMap<(&'a str, &'a str), i32>,
    pub(super) value_names: HashMap<(&'a str, i32), &'a str>,
    extensions: HashMap<String, &'a Field>,
    /// An `import option` has no reference.
    pub(super) lacks_option_import: bool,
}

impl<'a> Definitions<'a> {
    pub(super) fn new(files: impl Iterator<Item = &'a File>) -> Self {
        let mut all = Self::default();
        let mut pending: Vec<_> = files.map(|file| &file.top).collect();
        while let Some(message) = pending.pop() {
            let scope = message.full_name.as_str();
            all.messages.extend(message.messages.iter().map(|it| (it.full_name.as_str(), it)));
            pending.extend(&message.messages);
            for field in &message.fields {
                all.by_number.insert((scope, field.number), (field.name.clone(), field));
                all.by_name.insert((scope, &field.name), field);
            }
            for field in &message.extensions {
                let name = format!("{scope}.{}", field.name);
                all.by_number.insert((&field.extendee, field.number), (format!("({})", &name[1..]), field));
                all.extensions.insert(name, field);
            }
            for it in &message.enums {
                all.enums.insert(&it.full_name, it);
                for (name, number, _) in &it.values {
                    all.value_numbers.insert((&it.full_name, name), *number);
                    all.value_names.insert((&it.full_name, *number), name);
                }
            }
        }
        all
    }

    /// Serializers register neither the files of `import option`, nor those with features for one language, such as `(pb.go)`.
    pub(super) fn ignores_unknown_extensions_of(&self, message: &str) -> bool {
        self.lacks_option_import || message == FEATURE_SET
    }

    /// Finds an extension, beginning in the innermost scope.
    pub(super) fn extension(
        &self,
        scope: &str,
        name: &str,
        budget: &mut Budget,
    ) -> Checked<Option<&'a Field>> {
        for scope in scopes(scope) {
            let full_name = format!("{scope}.{}", name.trim_start_matches('.'));
            budget.read(&full_name)?;
            if let Some(field) = self.extensions.get(&full_name) {
                return Ok(Some(field));
            }
        }
        Ok(None)
    }
}
