//! Finds the target of each `$ref` within a schema and its references, and the draft of each part. Nothing is fetched.

use std::collections::HashMap;

use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::draft::Draft;
use super::{Links, Schema, Shape, address, check, elements, shape};
use crate::limits::{Budget, Checked, short};

/// Where a schema is.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    /// The nearest schema with an `$id`, or else the document.
    pub(super) resource: &'a Value,
    document: &'a Value,
    pub(super) draft: Draft,
}

#[derive(Default)]
pub(super) struct Linker<'a> {
    pub(super) links: Links<'a>,
    /// By the address of each schema.
    pub(super) scopes: HashMap<usize, Scope<'a>>,
    /// By name and by the address of the resource. `$recursiveAnchor` has the empty name.
    pub(super) dynamic_anchors: HashMap<&'a str, HashMap<usize, &'a Value>>,
    /// By the address of the resource and the name.
    anchors: HashMap<(usize, &'a str), &'a Value>,
    /// By the address of each resource.
    uris: HashMap<usize, String>,
    by_uri: HashMap<String, &'a Value>,
    /// By the name of a reference, and by an `$id` as it is written.
    by_name: HashMap<&'a str, &'a Value>,
    /// Each schema with a `$ref`, the target, and the scope around the schema.
    unresolved: Vec<(&'a Value, &'a str, Scope<'a>)>,
}

pub(super) fn not_found(keyword: &str, target: &str) -> String {
    format!("the {keyword} '{}' is not in the schema or its references, and is never fetched", short(target))
}

/// A URI without its fragment, and the fragment.
pub(super) fn split(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

impl<'a> Linker<'a> {
    /// Also checks all keywords.
    pub(super) fn of(schema: &'a Schema, budget: &mut Budget) -> Checked<Self> {
        let (mut linker, draft) = (Self::default(), Draft::of(&schema.root).unwrap_or(Draft::Unnamed));
        let top = |document| Scope { resource: document, document, draft };
        for (name, document) in &schema.imports {
            linker.by_name.insert(name, document);
            linker.uris.extend(has_scheme(name).then(|| (address(document), name.clone())));
            linker.visit(document, top(document), short(name), budget)?;
        }
        linker.visit(&schema.root, top(&schema.root), "#".to_owned(), budget)?;
        while let Some((source, target, outer)) = linker.unresolved.pop() {
            let own = linker.scopes.get(&address(source)).copied().unwrap_or(outer);
            // A `$ref` may hide the `$id` beside it. Bundled schemas rely on that `$id` nevertheless.
            let first = if own.draft.hides_siblings_of_ref() { outer } else { own };
            budget.spend((target.len() + linker.base_bytes(outer) + linker.base_bytes(own)) / 16)?;
            let found = linker.resolve(target, first).filter(|found| !std::ptr::eq(found.0, source));
            let (found, scope) =
                found.or_else(|| linker.resolve(target, own)).ok_or_else(|| not_found("$ref", target))?;
            linker.links.insert(address(source), found);
            linker.visit(found, scope, short(target), budget)?;
        }
        Ok(linker)
    }

    /// How much text [`Linker::resolve`] reads beside its target.
    pub(super) fn base_bytes(&self, scope: Scope<'a>) -> usize {
        self.uri(scope).len() + id(scope.resource).len()
    }

    fn uri(&self, scope: Scope<'a>) -> &str {
        self.uris.get(&address(scope.resource)).map_or("", String::as_str)
    }

    /// Records the `$id` and the anchors of a schema, and returns its scope.
    fn enter(&mut self, schema: &'a Value, mut scope: Scope<'a>, budget: &mut Budget) -> Checked<Scope<'a>> {
        let text = |keyword: &str| schema.get(keyword).and_then(Value::as_str);
        let (name, fragment) = split(id(schema));
        if !name.is_empty() {
            budget.spend((self.uri(scope).len() + name.len()) / 4)?;
            let uri = join(self.uri(scope), name);
            scope.resource = schema;
            // With a fragment, it names a part of another resource.
            if fragment.is_empty() {
                self.by_name.insert(name, schema);
                self.by_uri.insert(uri.clone(), schema);
            }
            self.uris.insert(address(schema), uri);
        }
        let (resource, is_resource) = (address(scope.resource), std::ptr::eq(scope.resource, schema));
        scope.draft = Draft::of(schema).filter(|_| is_resource).unwrap_or(scope.draft);
        let dynamic = text("$dynamicAnchor");
        for anchor in [text("$anchor"), dynamic, Some(fragment)]
            .into_iter()
            .flatten()
            .filter(|anchor| !anchor.is_empty())
        {
            self.anchors.insert((resource, anchor), schema);
        }
        for anchor in
            dynamic.into_iter().chain((is_resource && schema["$recursiveAnchor"] == true).then_some(""))
        {
            self.dynamic_anchors.entry(anchor).or_default().insert(resource, schema);
        }
        self.scopes.insert(address(schema), scope);
        Ok(scope)
    }

    fn visit(&mut self, schema: &'a Value, outer: Scope<'a>, path: String, budget: &mut Budget) -> Checked {
        budget.read(&path)?;
        let keywords = match schema {
            Value::Object(keywords) if !self.scopes.contains_key(&address(schema)) => keywords,
            Value::Object(_) | Value::Bool(_) => return Ok(()),
            _ => return Err(format!("{path} must be an object, true or false")),
        };
        let scope = self.enter(schema, outer, budget)?;
        for (keyword, value) in keywords {
            check(keyword, value).map_err(|expected| format!("{path}/{keyword} must be {expected}"))?;
            let is_definitions = keyword == "definitions" || keyword == "$defs";
            match (if is_definitions { Some(Shape::NamedSchemas) } else { shape(keyword) }, value) {
                (Some(Shape::Schemas), _) => {
                    for element in elements(value) {
                        self.visit(element, scope, format!("{path}/{keyword}"), budget)?;
                    }
                }
                (Some(Shape::NamedSchemas), Value::Object(named)) => {
                    for (name, value) in
                        named.iter().filter(|it| !(keyword == "dependencies" && it.1.is_array()))
                    {
                        self.visit(value, scope, format!("{path}/{keyword}/{}", short(name)), budget)?;
                    }
                }
                (_, Value::String(target)) if keyword == "$ref" => {
                    self.unresolved.push((schema, target, outer))
                }
                _ => {}
            }
        }
        Ok(())
    }

    pub(super) fn resolve(&self, target: &str, mut scope: Scope<'a>) -> Option<(&'a Value, Scope<'a>)> {
        let (name, fragment) = split(target);
        if !name.is_empty() {
            let uri = join(self.uri(scope), name);
            let as_written = join(id(scope.resource), name);
            let names = [&uri, &as_written, name, name.trim_start_matches("./")];
            let named = || names.into_iter().find_map(|name| self.by_name.get(name));
            let resource = *self.by_uri.get(&uri).or_else(named)?;
            let of_boolean = Scope { resource, document: resource, ..scope };
            scope = self.scopes.get(&address(resource)).copied().unwrap_or(of_boolean);
        }
        let fragment = percent_decode_str(fragment).decode_utf8().ok()?;
        let found = if fragment.is_empty() || fragment.starts_with('/') {
            // Generators give each property an `$id`, and still point from the top of the document.
            scope.resource.pointer(&fragment).or_else(|| scope.document.pointer(&fragment))
        } else {
            self.anchors.get(&(address(scope.resource), &*fragment)).copied()
        };
        Some((found?, scope))
    }
}

fn id(schema: &Value) -> &str {
    schema["$id"].as_str().or_else(|| schema["id"].as_str()).unwrap_or_default()
}

fn has_scheme(uri: &str) -> bool {
    uri.matches([':', '/']).next() == Some(":")
}

/// Resolves `path` against `base` (RFC 3986). Libraries for URLs refuse a relative base, and the spaces that real ids have.
fn join(base: &str, path: &str) -> String {
    if has_scheme(path) || !base.contains('/') {
        return path.to_owned();
    }
    let mut segments: Vec<_> = base.split('/').collect();
    // The scheme, the gap between the two slashes, and the host.
    let origin = if base.contains("://") { 3 } else { usize::from(base.starts_with('/')) };
    segments.truncate(match path.as_bytes() {
        [b'/', b'/', ..] => 2,
        [b'/', ..] if origin == 0 => return path.to_owned(),
        [b'/', ..] => origin,
        _ => origin.max(segments.len() - 1),
    });
    for segment in path.trim_start_matches('/').split('/') {
        match segment {
            "." => {}
            ".." => segments.truncate(origin.max(segments.len().saturating_sub(1))),
            _ => segments.push(segment),
        }
    }
    segments.join("/")
}
