//! Which schemas are the same, and which are invalid.

use serde_json::{Value, json};

use crate::{AVRO, JSON, Log, PROTOBUF, proto, record, referring, schema};

#[track_caller]
pub(crate) fn is_same(first: &Value, second: &Value, query: &str) -> bool {
    let mut log = Log::default();
    log.register("a", first).unwrap();
    log.call(&format!("POST /subjects/b/versions{query}"), second).unwrap()["id"] == 1
}

#[test]
fn formatting_does_not_count_but_defaults_do() {
    let nested = |inner: &str, used: &str| {
        let fields = format!(
            r#"{{"name": "a", "type": {{"type": "fixed", "size": 1, {inner}}}}}, {{"name": "b", "type": "{used}"}}"#
        );
        schema(AVRO, &format!(r#"{{"type": "record", "name": "R", "namespace": "n", "fields": [{fields}]}}"#))
    };
    let field = |rest: &str| record(&format!(r#"{{"name": "a", "type": "int"{rest}}}"#));
    for (first, second, expected) in [
        (schema(AVRO, r#""string""#), schema(AVRO, r#"{ "type": "string" }"#), true),
        (nested(r#""name": "F""#, "F"), nested(r#""name": "F", "namespace": "n""#, "n.F"), true),
        (schema(AVRO, r#""int""#), schema(AVRO, r#"{"type": "int", "name": "a", "doc": "b"}"#), true),
        (nested(r#""name": "F""#, "F"), nested(r#""name": "m.F""#, "m.F"), false),
        (field(""), record(r#"{"type": {"type": "int"}, "order": "ascending", "name": "a"}"#), true),
        (field(r#", "default": 1"#), field(r#", "default": 2"#), false),
        (field(""), field(r#", "doc": "a // b""#), false),
        (
            schema(JSON, r#"{"type": "string", "title": "a"}"#),
            schema(JSON, r#"{"title":"a","type":"string"}"#),
            true,
        ),
        (schema(JSON, r#"{"type": "string"}"#), schema(AVRO, r#"{"type": "string"}"#), false),
        (
            proto("package p; message A { A a = 1; }"),
            proto("package p;\nmessage A {\n  .p.A a = 0x1;\n};"),
            true,
        ),
        (proto("message A { int32 a = 1; }"), proto("message A { optional int32 a = 1; }"), false),
    ] {
        assert_eq!(is_same(&first, &second, ""), expected, "{first} and {second}");
    }
}

#[test]
fn normalization_ignores_the_order_of_fields_but_not_of_messages() {
    let first = proto("message A { map<int32, A> a = 1; map<bool, A> b = 2; } message B {}");
    let fields = proto("message A { map<bool, A> b = 2; map<int32, A> a = 1; } message B {}");
    let messages = proto("message B {} message A { map<int32, A> a = 1; map<bool, A> b = 2; }");
    assert!(!is_same(&first, &fields, "") && is_same(&first, &fields, "?normalize=true"));
    assert!(!is_same(&first, &messages, "?normalize=true"));
}

#[test]
fn normalization_takes_the_entries_of_maps_out_of_javas_positions() {
    let sent = proto(
        "message Order { repeated .Order.PricesEntry prices = 1;
           message PricesEntry { option map_entry = true; string key = 1; int32 value = 2; }
           message Line { int32 count = 1; } }",
    );
    let mut log = Log::default();
    log.call("POST /subjects/a/versions?normalize=true", &sent).unwrap();
    let stored = log.ok("GET /schemas/ids/1");
    assert!(!stored["schema"].as_str().unwrap().contains("PricesEntry"), "{stored}");
    assert_eq!(log.call("POST /subjects/a?normalize=true", &sent).unwrap()["id"], 1);
    assert!(!is_same(&sent, &sent, "?normalize=true"), "Line has another position without normalization");
    let of_confluent =
        proto("message Order { map<string, int32> prices = 1; message Line { int32 count = 1; } }");
    assert!(is_same(&of_confluent, &sent, "?normalize=true"));
}

#[test]
fn a_byte_order_mark_crlf_and_comments_do_not_count() {
    for (format, text) in [
        (AVRO, "{\n\"type\": \"enum\",\n\"name\": \"E\", \"doc\": \"a\\\"/*\", \"symbols\": [\"A\"]}\n"),
        (JSON, "{\n\"$id\": \"http://example.com/a\",\n\"type\": \"object\"}\n"),
        (PROTOBUF, "syntax = \"proto3\";\noption go_package = \"a//b\";\nmessage A {\nint32 a = 1; }\n"),
    ] {
        let edited = format!("\u{feff}// Größe \"\r\n{}", text.replace('\n', " /* \" */ // c\r\n"));
        assert!(is_same(&schema(format, &edited), &schema(format, text), ""), "{edited}");
    }
}

#[test]
fn a_descriptor_is_the_same_as_its_text() {
    let text = proto(
        r#"package shop; import "google/protobuf/timestamp.proto"; import "google/type/money.proto";
        import "confluent/meta.proto"; import "confluent/type/decimal.proto"; option java_package = "com.shop";
        message Order {
          map<string, google.type.Money> prices = 1;
          message Line { optional confluent.type.Decimal amount = 1 [(confluent.field_meta) = { tags: ["a", "b"] }]; }
          oneof state { google.protobuf.Timestamp paid = 2 [json_name = "at"]; State other = 3; }
          enum State { option allow_alias = true; NEW = 0; FRESH = 0; OLD = -1; reserved 5 to max; }
          reserved 7 to 9, 11; reserved "gone";
        }
        service Orders { rpc Watch(Order) returns (stream Order.Line); }"#,
    );
    let mut log = Log::default();
    log.register("a", &text).unwrap();
    let descriptor = log.ok("GET /schemas/ids/1?format=serialized");
    assert!(!descriptor["schema"].as_str().unwrap().contains(' '));
    assert!(is_same(&text, &descriptor, "") && is_same(&descriptor, &text, ""));
    for route in ["POST /subjects/a", "POST /subjects/a/versions?newFields"] {
        assert_eq!(log.call(route, &descriptor).unwrap()["schema"], descriptor["schema"], "{route}");
    }
}

#[test]
fn an_invalid_schema_is_refused_with_the_reason() {
    for (body, reason) in [
        (schema(AVRO, "// a\n{\"type\": 'int'}"), "not JSON: expected value at line 2 column 10"),
        (record(r#"{"name": "a", "type": "strin"}"#), "field 'a': the type 'strin' is not defined"),
        (record(r#"{"name": "a-b", "type": "int"}"#), "'a-b' is not a valid name"),
        (schema(AVRO, r#"{"type": "fixed", "name": "a.b-c.F", "size": 1}"#), "'b-c' is not a valid name"),
        (schema(AVRO, r#"{"type": "enum", "name": "E", "symbols": ["1"]}"#), "'1' is not a valid name"),
        (record(r#"{"name": "a", "type": "int"}, {"name": "a", "type": "int"}"#), "has the field 'a' twice"),
        (schema(AVRO, r#"["int", "int"]"#), "contains int twice"),
        (
            schema(AVRO, r#"{"type": "enum", "name": "E", "symbols": ["A"], "default": "B"}"#),
            "not one of its symbols",
        ),
        (
            schema(JSON, r#"{"properties": {"a": {"type": "text"}}}"#),
            "#/properties/a/type must be null, boolean",
        ),
        (schema(JSON, r#"{"type": "record", "name": "A", "fields": []}"#), "#/type must be"),
        (schema(JSON, r#"{"$ref": "http://localhost/a.json"}"#), "is never fetched"),
        (proto("message A {\n int32 a = 1 }"), "line 2: expected ';', but found '}'"),
        (proto("message A { B b = 1; }"), "field 'A.b': the type B is not defined"),
        (proto("message A { int32 a = 1; int32 b = 1; }"), "a and b both have the number 1"),
        (proto("message A { reserved 1 to 3; int32 a = 2; }"), "a has the reserved number 2"),
        (
            proto("import \"b.proto\"; message A { B b = 1; }"),
            "\"b.proto\" is not built in, and no reference has that name",
        ),
        (schema(PROTOBUF, "edition = \"2099\";"), "the edition 2099 is not supported"),
        (schema(PROTOBUF, "message A { optional group G = 1 {} }"), "groups are not supported"),
        (schema(PROTOBUF, "CgoK"), "not a FileDescriptorProto"),
    ] {
        let error = Log::default().register("a", &body).unwrap_err();
        assert!(error.code == 42201 && error.message.contains(reason), "{body}: {error}");
    }
}

/// An Avro record with a field of each type.
fn with_types(types: &[&str]) -> Value {
    let fields = types.iter().zip('a'..).map(|(it, name)| format!(r#"{{"name": "{name}", "type": {it}}}"#));
    record(&fields.collect::<Vec<_>>().join(","))
}

const MONEY: &str = r#"{"type": "fixed", "name": "shop.Money", "size": 8}"#;
const SMALL_MONEY: &str = r#"{"type": "fixed", "name": "shop.Money", "size": 4}"#;
const MONEY_NAME: &str = r#""shop.Money""#;

#[test]
fn an_avro_schema_is_found_with_its_references_written_out() {
    let mut log = Log::default();
    log.register("money", &schema(AVRO, MONEY)).unwrap();
    log.register("a", &referring(with_types(&[MONEY_NAME, MONEY_NAME]), "shop.Money", "money", 1)).unwrap();
    let resolved = with_types(&[MONEY, MONEY_NAME]);
    assert_eq!(log.call("POST /subjects/a", &resolved).unwrap()["id"], 2);
    assert_eq!((log.register("a", &resolved), log.ok("GET /subjects/a/versions")), (Ok(2), json!([1])));
    assert_eq!(
        log.call("POST /subjects/a", &with_types(&[SMALL_MONEY, MONEY_NAME])).unwrap_err().code,
        40403
    );
    // Another subject gains no reference.
    assert_eq!(log.register("b", &resolved), Ok(3));
}

#[test]
fn it_counts_from_where_on_a_referenced_type_is_redefined() {
    let mut log = Log::default();
    log.register("money", &schema(AVRO, MONEY)).unwrap();
    let mut register = |subject, types: [&str; 3]| {
        log.register(subject, &referring(with_types(&types), "shop.Money", "money", 1))
    };
    assert_eq!(register("a", [MONEY_NAME, SMALL_MONEY, MONEY_NAME]), Ok(2));
    assert_eq!(register("b", [MONEY_NAME, MONEY_NAME, SMALL_MONEY]), Ok(3));
}

#[test]
fn googles_descriptor_file_can_be_imported_and_registered() {
    let (mut log, name) = (Log::default(), "google/protobuf/descriptor.proto");
    let rules = proto(&format!(
        "import \"{name}\"; message Rule {{ google.protobuf.FieldDescriptorProto.Type type = 1; }}"
    ));
    assert_eq!(log.register("built-in", &rules), Ok(1));
    let own = proto(
        "package google.protobuf; message FileOptions {} message FieldDescriptorProto { enum Type { A = 0; } }",
    );
    assert_eq!(log.register("descriptor", &own), Ok(2));
    assert_eq!(log.register("referring", &referring(rules, name, "descriptor", 1)), Ok(3));
    let serialized = log.ok("GET /schemas/ids/2?format=serialized");
    assert_eq!(log.register("descriptor", &serialized), Ok(2));
}
