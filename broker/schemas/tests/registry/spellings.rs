//! Options, defaults and attributes: which spellings are one schema, and which only a stored schema may have.

use serde_json::{Value, json};

use crate::identity::is_same;
use crate::limits::on_a_small_stack;
use crate::{AVRO, Log, PROTOBUF, proto, record, schema};

fn with_rule(options: &str) -> Value {
    proto(&format!(
        "message Rule {{ optional uint32 min = 1; optional uint32 max = 2; repeated Rule any = 3; }}
         extend google.protobuf.FieldOptions {{ Rule rule = 5000; }} message A {{ string a = 1 [{options}]; }}"
    ))
}

fn field(kind: &str, rest: &str) -> Value {
    record(&format!(r#"{{"name": "a", "type": {kind}{rest}}}"#))
}

/// A registry in which these are the versions of the subject `a`, with their numbers as ids.
fn stored(versions: &[&Value]) -> Log {
    let mut log = Log::default();
    for (number, body) in (1..).zip(versions) {
        let mut value = (*body).clone();
        value["id"] = json!(number);
        log.foreign(
            &json!({"keytype": "SCHEMA", "subject": "a", "version": number, "magic": 1}).to_string(),
            value,
        );
    }
    log
}

#[test]
fn the_meaning_of_an_option_counts_but_not_its_spelling() {
    let undeclared =
        |options: &str| proto(&format!("import 'r.proto'; message A {{ string a = 1 [{options}]; }}"));
    for (first, second, expected) in [
        ("(rule).min = 1, (rule).max = 2", "(.rule) = { max: 2 min: 1 }", true),
        (
            "(rule).any = { min: 1 }, (rule).any = { max: 2 }",
            "(rule) = { any: [{ min: 1 }, { max: 2 }] }",
            true,
        ),
        ("(rule).any = { min: 1 }, (rule).any = { max: 2 }", "(rule).any = { min: 1 max: 2 }", false),
        ("(rule) = { any: [{ min: 1 }, {}] }", "(rule) = { any: [{}, { min: 1 }] }", false),
        ("(rule).min = 1", "(rule).min = 2", false),
        ("(rule).min = 0", "(rule) = {}", false),
        ("lazy = false, json_name = 'a'", "lazy = false", true),
        ("lazy = false, json_name = 'b'", "lazy = false", false),
    ] {
        assert_eq!(is_same(&with_rule(first), &with_rule(second), ""), expected, "{first}");
        assert_eq!(is_same(&undeclared(first), &undeclared(second), ""), expected, "undeclared {first}");
    }
}

#[test]
fn an_option_that_generated_code_lacks_counts_only_between_files() {
    for declaration in [
        "import option 'rules.proto';",
        "extend google.protobuf.FileOptions { int32 min = 5000 [retention = RETENTION_SOURCE]; }",
    ] {
        let file = |option: &str| schema(PROTOBUF, &format!("edition = '2024'; {declaration} {option}"));
        assert!(is_same(&file("option (min) = 1;"), &file("option (.min) = 0x1;"), ""));
        assert!(!is_same(&file("option (min) = 1;"), &file("option (min) = 5;"), ""));
        assert!(!is_same(&file(""), &file("option (min) = 1;"), ""));
    }
    // A text that was stored from a descriptor can lack this option.
    let file = |options: &str| proto(&format!("message A {{ int32 a = 1 {options}; }}"));
    let descriptor =
        stored(&[&file("[targets = TARGET_TYPE_FILE]")]).ok("GET /schemas/ids/1?format=serialized");
    assert!(is_same(&file(""), &descriptor, ""));
}

#[test]
fn options_with_one_number_keep_their_types() {
    let text = "extend google.protobuf.FileOptions { string a = 5000; int32 b = 5000; } option (a) = 'x'; option (b) = 1;";
    assert_eq!(Log::default().register("a", &proto(text)), Ok(1));
}

#[test]
fn empty_attributes_of_avro_do_not_count() {
    let fixed =
        |rest: &str| schema(AVRO, &format!(r#"{{"type": "fixed", "name": "n.F", "size": 4, {rest}}}"#));
    let decimal = |scale: &str| fixed(&format!(r#""logicalType": "decimal", "precision": 4{scale}"#));
    let double = |rest: &str| field(r#""double""#, rest);
    for (first, second, expected) in [
        (double(""), double(r#", "aliases": [], "doc": null"#), true),
        (double(""), double(r#", "aliases": ["b"]"#), false),
        (double(r#", "default": 1"#), double(r#", "default": 1.0"#), true),
        (field(r#""string""#, ""), field(r#""string""#, r#", "default": """#), false),
        (fixed(r#""aliases": ["n.B", "A"]"#), fixed(r#""aliases": ["A", "B"], "doc": """#), true),
        (fixed(r#""aliases": [".A"]"#), fixed(r#""aliases": ["A"]"#), false),
        (decimal(""), decimal(r#", "scale": 0"#), true),
        (decimal(""), decimal(r#", "scale": 1"#), false),
    ] {
        assert_eq!(is_same(&first, &second, ""), expected, "{first} and {second}");
    }
}

#[test]
fn two_stored_spellings_keep_their_ids() {
    for [first, second] in [
        [r#", "aliases": []"#, ""].map(|rest| field(r#""int""#, rest)),
        ["(rule).min = 1, (rule).max = 2", "(rule) = { max: 2 min: 1 }"].map(with_rule),
    ] {
        let mut log = stored(&[&first, &second]);
        for (id, body) in [(1, &first), (2, &second)] {
            assert_eq!(log.call("POST /subjects/a", body).unwrap()["id"], id);
            assert_eq!((log.register("a", body), log.register(&id.to_string(), body)), (Ok(id), Ok(id)));
        }
    }
}

#[test]
fn only_a_stored_schema_may_have_an_invalid_default_or_option() {
    on_a_small_stack(|| {
        let default = |kind: &str, value: &str| field(kind, &format!(r#", "default": {value}"#));
        let proto2 = |field: &str| schema(PROTOBUF, &format!("enum E {{ X = 1; }} message A {{ {field}; }}"));
        for (body, reason) in [
            (
                default(r#""string""#, "null"),
                "field 'Order.a': its default null does not have its type, string",
            ),
            (default(r#"["null", "int"]"#, "2147483648"), "does not have its type"),
            (default(r#"{"type": "fixed", "name": "F", "size": 2}"#, r#""a""#), "its type, fixed F"),
            (default(r#""bytes""#, r#""支""#), "its type, bytes"),
            (default(r#""Order""#, "{}"), "200 levels"),
            (
                proto2("optional int32 a = 1 [default = 'x']"),
                "field 'A.a': its default needs a value of the type int32",
            ),
            (proto2("optional E a = 1 [default = Y]"), "a value of the type E"),
            (proto2("repeated int32 a = 1 [default = 1]"), "cannot have a default"),
            (proto("option java_package = 1;"), "the option java_package needs a value of the type string"),
            (with_rule("default = 'x'"), "proto3 has no defaults"),
            (proto("option optimize_for = 99;"), "optimize_for needs a value"),
            (with_rule("lazy = 1"), "lazy needs a value of the type bool"),
            (with_rule("packed = true"), "only a list of numbers"),
            (with_rule("depreciated = true"), "depreciated does not exist in google.protobuf.FieldOptions"),
            (with_rule("(rules).min = 1"), "(rules) does not exist"),
            (with_rule("(rule).least = 1"), "least does not exist in Rule"),
            (with_rule("(rule).min = -1"), "a value of the type uint32"),
            (with_rule("(rule).min = 1, (rule).min = 2"), "min is set twice"),
            (with_rule("features.field_presence = EXPLICIT"), "only editions have features"),
        ] {
            let mut log = Log::default();
            for route in ["POST /subjects/a/versions", "POST /compatibility/subjects/a/versions"] {
                let error = log.call(route, &body).unwrap_err();
                assert!(error.code == 42201 && error.message.contains(reason), "{body}: {error}");
            }
            log.call("PUT /config/a", &json!({"validateNewSchemas": false})).unwrap();
            assert_eq!(log.register("a", &body), Ok(1));

            let mut log = stored(&[&body]);
            log.ok("GET /schemas/ids/1?format=serialized");
            assert_eq!((log.register("a", &body), log.register("b", &body)), (Ok(1), Ok(1)));
        }
    });
}

#[test]
fn a_new_version_may_keep_an_invalid_default_but_not_add_one() {
    let old = r#"{"name": "a", "type": {"type": "fixed", "name": "F", "size": 2}, "default": ""}"#;
    let next =
        |default: &str| record(&format!(r#"{old}, {{"name": "b", "type": "int", "default": {default}}}"#));
    let mut log = stored(&[&record(""), &record(old)]);
    log.set_level("BACKWARD_TRANSITIVE");
    assert!(log.register("a", &next("null")).unwrap_err().message.contains("field 'Order.b'"));
    assert_eq!(log.register("a", &next("1")), Ok(3));
}
