//! Schemas that another registry has stored keep working, and an audit names what does not.

use millrace_schemas::{Audit, Codec, Unsupported};
use serde_json::{Value, json};

use crate::records::{schema_key, value};
use crate::{AVRO, Log, PROTOBUF, numbered, proto, referring, schema};

fn with_hyphens(fields: &[&str]) -> String {
    let fields = fields.iter().map(|name| json!({"name": name, "type": "int", "default": 0}));
    json!({"type": "record", "name": "my-order", "namespace": "my-shop", "fields": fields.collect::<Value>()})
        .to_string()
}

#[test]
fn a_subject_with_invalid_avro_names_keeps_working() {
    let (mut log, stored) = (Log::default(), with_hyphens(&["unit-price"]));
    log.foreign(&schema_key("a", 1), value("a", 1, 1, &stored));
    let reformatted = schema(AVRO, &stored.replace(',', ", "));
    assert_eq!(log.call("POST /subjects/a", &reformatted).unwrap()["id"], 1);
    assert_eq!(log.register("new-topic", &reformatted), Ok(1));
    assert_eq!(Codec::new(AVRO, &stored, &[]).unwrap().decode(&[14]).unwrap(), r#"{"unit-price":7}"#);

    let next = schema(AVRO, &with_hyphens(&["unit-price", "tax-rate"]));
    for route in ["POST /subjects/b/versions", "POST /compatibility/subjects/b/versions"] {
        assert!(log.call(route, &next).unwrap_err().message.contains("'my-order' is not a valid name"));
    }
    assert_eq!(
        log.call("POST /compatibility/subjects/a/versions", &next),
        Ok(json!({"is_compatible": true}))
    );
    assert_eq!(log.register("a", &next), Ok(2));
    let incompatible = stored.replace("int", "boolean").replace(":0", ":false");
    assert_eq!(log.register("a", &schema(AVRO, &incompatible)).unwrap_err().code, 409);
    let list = schema(AVRO, r#"{"type": "array", "items": "my-shop.my-order"}"#);
    assert_eq!(log.register("list", &referring(list, "my-shop.my-order", "a", 1)), Ok(3));
}

#[test]
fn an_import_or_a_setting_allows_invalid_avro_names() {
    let mut log = Log::default();
    log.call("PUT /mode/a", &json!({"mode": "IMPORT"})).unwrap();
    assert_eq!(log.register("a", &json!({"schema": with_hyphens(&["a"]), "id": 5})), Ok(5));
    log.call("PUT /config/b", &json!({"validateNewSchemas": false})).unwrap();
    let other = schema(AVRO, &with_hyphens(&["b"]));
    assert_eq!((log.register("c", &other).unwrap_err().code, log.register("b", &other)), (42201, Ok(6)));
}

#[test]
fn a_protobuf_type_is_found_in_a_reference_that_no_import_names() {
    let (mut log, money) = (Log::default(), "syntax = 'proto3'; message Money { int32 cents = 1; }");
    log.register("money", &schema(PROTOBUF, money)).unwrap();
    let order =
        |fields: &str| format!("syntax = 'proto3'; import 'shop/money.proto'; message Order {{ {fields} }}");
    let mut register =
        |fields| log.register("a", &referring(schema(PROTOBUF, &order(fields)), "Money", "money", 1));
    assert_eq!((register("Money net = 1;"), register("Money net = 1; Money tax = 2;")), (Ok(2), Ok(3)));
    assert_eq!(register("int32 net = 1;").unwrap_err().code, 409);
    let codec = Codec::new(PROTOBUF, &order("Money net = 1;"), &[("Money", money)]).unwrap();
    assert_eq!(codec.decode(b"\0\x0a\x02\x08\x07").unwrap(), r#"{"net":{"cents":7}}"#);
    // A reference that is not needed may repeat a type.
    assert_eq!(log.register("b", &referring(proto("message Money {}"), "Money", "money", 1)), Ok(4));
}

#[test]
fn a_missing_import_that_no_type_needs_is_left_out_of_the_descriptor() {
    let mut log = Log::default();
    let (kept, message) = ("import public 'google/type/date.proto';", "message A { google.type.Date a = 1");
    log.register(
        "a",
        &proto(&format!("import 'validate.proto'; {kept} {message} [(validate.rules) = 1]; }}")),
    )
    .unwrap();
    log.register("b", &proto(&format!("{kept} {message}; }}"))).unwrap();
    assert_eq!(
        log.ok("GET /schemas/ids/1?format=serialized"),
        log.ok("GET /schemas/ids/2?format=serialized")
    );
}

#[test]
fn an_audit_names_all_that_is_not_served_or_applied() {
    let mut log = Log::default();
    let with = |subject: &str, id: i32, field: &str, other: Value| {
        let mut stored = value(subject, 1, id, "\"int\"");
        stored[field] = other;
        stored
    };
    let audit = |log: &Log| {
        let mut audit = Audit::default();
        (0..).zip(&log.records).for_each(|(offset, it)| audit.replay(offset, &it.key, it.value.as_deref()));
        audit
    };
    let config = |subject: Value| json!({"keytype": "CONFIG", "subject": subject, "magic": 0}).to_string();
    log.register("plain", &numbered(1)).unwrap();
    log.call("PUT /config", &json!({"compatibility": "FULL", "normalize": true})).unwrap();
    log.foreign(&schema_key("hyphens", 1), value("hyphens", 1, 2, &with_hyphens(&["a-b"])));
    log.foreign(&schema_key("blank", 1), with("blank", 3, "ruleSet", json!({"domainRules": []})));
    log.foreign(&schema_key(":.gone:a", 1), value(":.gone:a", 1, 1, "\"int\""));
    log.foreign(&schema_key(":.gone:a", 1), Value::Null);
    assert_eq!(audit(&log).findings(), [].into());

    let rules = json!({"domainRules": [{"name": "encrypt"}]});
    for version in [1, 2] {
        log.foreign(&schema_key(":.test:a", version), value(":.test:a", version, version, "\"int\""));
    }
    log.foreign(&schema_key("secret", 1), with("secret", 4, "ruleSet", rules.clone()));
    log.foreign(
        &schema_key("owned", 1),
        with("owned", 5, "metadata", json!({"properties": {"owner": "shop"}, "sensitive": ["owner"]})),
    );
    log.foreign(&schema_key("xml", 1), with("xml", i32::MAX, "schemaType", json!("XML")));
    log.foreign(&config(Value::Null), json!({"defaultRuleSet": rules, "validateFields": false}));
    log.foreign(
        &config(json!("short")),
        json!({"subject": "short", "alias": "plain", "validateFields": true}),
    );
    log.foreign(r#"{"keytype":"ASSOC","magic":0}"#, json!({}));
    let mut audit = audit(&log);
    audit.replay(20, schema_key("damaged", 1).as_bytes(), Some(b"{}"));
    let expected = [
        (Unsupported::Contexts, vec![":.test:a"]),
        (Unsupported::Rules, vec!["secret", "all subjects (defaultRuleSet)"]),
        (Unsupported::Metadata, vec!["owned"]),
        (Unsupported::Settings, vec!["validateFields of short"]),
        (Unsupported::Schemas, vec!["version 1 of xml (its schemaType is not AVRO, JSON or PROTOBUF)"]),
        (Unsupported::Records, vec!["offset 13 (its type is ASSOC)", "offset 20 (it has no id)"]),
        (Unsupported::Ids, vec!["2147483647"]),
    ];
    assert_eq!(
        audit.findings(),
        expected.map(|(kind, names)| (kind, names.into_iter().map(str::to_owned).collect())).into()
    );
}
