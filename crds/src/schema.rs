//! Schemas of fields that cannot be derived from their Rust types.

use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::json;

/// The name of a container or volume (RFC 1123).
pub(crate) const DNS_LABEL: &str = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$";
/// The name of a Secret, ConfigMap or volume claim.
pub(crate) const OBJECT_NAME: &str = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$";
/// A quantity of Kubernetes that is not negative.
pub(crate) const QUANTITY: &str = r"^([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]+)?$";

/// Configs by name: strings, numbers, booleans or null.
pub(crate) fn nullable_configs(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 256,
        "additionalProperties": { "x-kubernetes-preserve-unknown-fields": true, "nullable": true },
    })
}

/// Configs by name: strings, numbers or booleans.
pub(crate) fn configs(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 256,
        "additionalProperties": { "x-kubernetes-preserve-unknown-fields": true },
    })
}

/// Quantities by name, as in the resources of a container.
pub(crate) fn quantities(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 32,
        "additionalProperties": { "x-kubernetes-int-or-string": true },
    })
}

/// Like [`quantities`], but rejects values that are not quantities.
pub(crate) fn checked_quantities(generator: &mut SchemaGenerator) -> Schema {
    let mut schema = quantities(generator);
    let value = json!({ "x-kubernetes-int-or-string": true, "pattern": QUANTITY, "minimum": 0 });
    schema.insert("additionalProperties".to_owned(), value);
    schema
}

/// A number from 1, or a quantity such as `10Mi`.
pub(crate) fn positive_quantity(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "x-kubernetes-int-or-string": true, "pattern": QUANTITY, "minimum": 1 })
}

/// The number or name of a port.
pub(crate) fn port(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "x-kubernetes-int-or-string": true,
        "minimum": 1,
        "maximum": 65_535,
        "maxLength": 15,
        "pattern": "^[a-z][a-z0-9]*(-[a-z0-9]+)*$",
    })
}

/// Annotations, with the names that Kubernetes accepts.
pub(crate) fn annotations(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 64,
        "additionalProperties": { "type": "string" },
        "x-kubernetes-validations": [{
            "rule": "self.all(name, name.matches('^([a-zA-Z0-9]([-.a-zA-Z0-9]*[a-zA-Z0-9])?/)?[a-zA-Z0-9]([-._a-zA-Z0-9]{0,61}[a-zA-Z0-9])?$'))",
            "message": "the names of annotations must have the form example.com/name",
        }],
    })
}

/// An object with a type of Kubernetes.
pub(crate) fn kubernetes_object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}

/// A list of objects with a type of Kubernetes.
pub(crate) fn kubernetes_list(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": 64,
        "items": { "type": "object", "x-kubernetes-preserve-unknown-fields": true },
    })
}

/// Removes the description of an enum, which would replace that of optional fields.
pub(crate) fn without_description(schema: &mut Schema) {
    schema.remove("description");
}
