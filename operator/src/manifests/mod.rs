//! Reads manifests from files, directories and standard input as kubectl does: YAML with any number of
//! documents, streams of JSON objects, and Lists.

mod document;
mod scalar;
#[cfg(test)]
mod tests;
mod value;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use millrace_client::text;
use serde_json::Value;

use self::value::Limits;
use crate::model::resource::ObjectKey;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Manifest {
    /// The file, and the number of the document if there are several.
    pub source: String,
    pub value: Value,
}

impl Manifest {
    pub(crate) fn api_version(&self) -> &str {
        self.value["apiVersion"].as_str().unwrap_or_default()
    }

    /// Whether it belongs to Millrace's API group, in any version.
    pub(crate) fn is_ours(&self) -> bool {
        self.api_version().starts_with("millrace.dev/")
    }

    pub(crate) fn kind(&self) -> &str {
        self.value["kind"].as_str().unwrap_or_default()
    }

    pub(crate) fn key(&self) -> ObjectKey {
        let field = |name: &str| self.value["metadata"][name].as_str().unwrap_or_default();
        ObjectKey::new(field("namespace"), field("name"))
    }
}

/// Reads all manifests of files and directories, but not of subdirectories. `-` is standard input.
pub(crate) fn read(paths: &[PathBuf]) -> anyhow::Result<Vec<Manifest>> {
    let mut manifests = Vec::new();
    for path in paths {
        if path.as_os_str() == "-" {
            let text = text::read_from(std::io::stdin()).context("standard input")?;
            manifests.extend(parse("standard input", &text)?);
            continue;
        }
        let files = if path.is_dir() { files_of(path)? } else { vec![path.clone()] };
        for file in files {
            let name = file.display().to_string();
            let text = text::read(&file).with_context(|| name.clone())?;
            manifests.extend(parse(&name, &text)?);
        }
    }
    Ok(manifests)
}

fn files_of(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let path = entry?.path();
        let extension = path.extension().and_then(|extension| extension.to_str());
        if path.is_file() && matches!(extension, Some("yaml" | "yml" | "json")) {
            files.push(path);
        }
    }
    if files.is_empty() {
        bail!("{} contains no *.yaml, *.yml or *.json files", directory.display());
    }
    files.sort();
    Ok(files)
}

/// Empty documents are ignored.
pub(crate) fn parse(source: &str, text: &str) -> anyhow::Result<Vec<Manifest>> {
    let (limits, mut values) = (Limits::for_file(text.len()), Vec::new());
    for document in document::split(text) {
        let parsed = document.parse(&limits).with_context(|| source.to_owned())?;
        // Like kubectl, accept duplicate keys within resources of other kinds: Helm charts often repeat labels.
        if limits.take_has_duplicates() && parsed.iter().any(contains_ours) {
            return Err(document.error(&Limits::for_file(text.len()).strict()).context(source.to_owned()));
        }
        values.extend(parsed);
    }
    let (is_single, mut manifests) = (values.len() == 1, Vec::new());
    for (number, value) in (1..).zip(values).filter(|(_, value)| !value.is_null()) {
        let source = if is_single { source.to_owned() } else { format!("{source}#{number}") };
        add(Manifest { source, value }, &mut manifests)?;
    }
    Ok(manifests)
}

fn contains_ours(value: &Value) -> bool {
    let mut manifests = Vec::new();
    let added = add(Manifest { source: String::new(), value: value.clone() }, &mut manifests);
    added.is_ok() && manifests.iter().any(Manifest::is_ours)
}

/// Adds a resource, or the items of a `List` or of a list of one kind, such as `TopicList`.
fn add(mut manifest: Manifest, manifests: &mut Vec<Manifest>) -> anyhow::Result<()> {
    let item_kind = manifest.kind().strip_suffix("List").map(str::to_owned);
    let (Some(item_kind), Some(items)) = (item_kind, manifest.value.get_mut("items")) else {
        manifests.push(manifest);
        return Ok(());
    };
    let items = match items.take() {
        Value::Array(items) => items,
        Value::Null => Vec::new(),
        _ => bail!("{}: items must be a list; start each item with \"- \"", manifest.source),
    };
    for (number, mut value) in (1..).zip(items) {
        if value.is_object() && value["kind"].is_null() && value["apiVersion"].is_null() {
            value["kind"] = item_kind.as_str().into();
            value["apiVersion"] = manifest.api_version().into();
        }
        add(Manifest { source: format!("{}, item {number}", manifest.source), value }, manifests)?;
    }
    Ok(())
}
