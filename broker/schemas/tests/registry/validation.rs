//! Checks of records against a subject.

use millrace_schemas::{ContentCheck, SubjectCheck};
use serde_json::{Value, json};

use crate::{JSON, Log, numbered, record, schema};

fn log_with(text: &Value) -> Log {
    let mut log = Log::default();
    log.register("a-value", &schema(JSON, &text.to_string())).unwrap();
    log
}

fn check_json(text: Value, value: &str) -> Result<(), String> {
    SubjectCheck::new(&log_with(&text).registry, "a-value".to_owned()).json(value.as_bytes())
}

#[track_caller]
fn assert_refused(result: Result<(), String>, reason: &str) {
    assert!(result.as_ref().is_err_and(|message| message.contains(reason)), "{reason}: {result:?}");
}

#[test]
fn an_id_or_guid_must_be_in_the_subject() {
    let mut log = Log::default();
    log.register("a", &record(r#"{"name": "count", "type": "int"}"#)).unwrap();
    log.register("b", &record("")).unwrap();
    let guid = log.ok("GET /schemas/ids/1?newFields")["guid"].as_str().unwrap().replace('-', "");
    let header = [&[1][..], &u128::from_str_radix(&guid, 16).unwrap().to_be_bytes()].concat();
    let mut check = SubjectCheck::new(&log.registry, "a".to_owned());
    assert_eq!((check.id(b"\0\0\0\0\x01", None), check.record(b"\0\0\0\0\x01\x02", None)), (Ok(()), Ok(())));
    assert_eq!(check.record(b"\x02", Some(&header)), Ok(()));
    assert_refused(check.record(b"\0\0\0\0\x01", None), "count");
    assert_refused(check.id(b"\0\0\0\0\x02", None), "the schema 2 is not a version of the subject a");
    assert_refused(check.id(b"\0\0\0\0\x01", Some(&[1; 17])), "is not a version");
    assert_refused(check.id(b"{}", None), "no schema id");
    assert_refused(check.json(b"{}"), "does not have the type JSON");
    log.ok("DELETE /subjects/a");
    assert_refused(
        SubjectCheck::new(&log.registry, "a".to_owned()).id(b"\0\0\0\0\x01", None),
        "is not a version",
    );
}

#[test]
fn a_refusal_of_json_names_the_field() {
    let line = json!({"required": ["price"], "additionalProperties": false, "properties": {
        "price": {"type": "number", "multipleOf": 0.01}, "code": {"pattern": "^[\\w-]\\d$"}}});
    let order =
        json!({"type": "object", "properties": {"lines": {"items": [true], "additionalItems": line}}});
    assert_eq!(check_json(order.clone(), r#"{"lines": [0, {"price": 19.99, "code": "a1"}]}"#), Ok(()));
    for (line, reason) in [
        ("{}", "field 'lines.1.price' is missing"),
        (r#"{"price": "1"}"#, "field 'lines.1.price' must be number"),
        (r#"{"price": 0.011}"#, "not a multiple of 0.01"),
        (r#"{"price": 1, "code": "a٣"}"#, "field 'lines.1.code' does not match"),
        (r#"{"price": 1, "note": 1}"#, "field 'lines.1.note' is not allowed"),
        (r#"{"price": NaN}"#, "it is not JSON"),
    ] {
        assert_refused(check_json(order.clone(), &format!(r#"{{"lines": [0, {line}]}}"#)), reason);
    }
}

#[test]
fn what_cannot_be_checked_is_refused() {
    crate::limits::on_a_small_stack(|| {
        let next = |index: usize| json!({"$ref": format!("#/$defs/{}", index + 1)});
        let mut all: serde_json::Map<_, _> =
            (0..60).map(|it| (it.to_string(), json!({"allOf": [next(it), next(it)]}))).collect();
        all.insert("60".to_owned(), json!(true));
        for (text, reason) in [
            (json!({"not": {"$ref": "#/$defs/0"}, "$defs": all}), "too complex"),
            (json!({"anyOf": [{"$ref": "#"}]}), "within each other"),
            (json!({"if": true, "then": {"$dynamicRef": "#"}}), "within each other"),
            (json!({"$dynamicRef": "other.json"}), "never fetched"),
            (json!({"pattern": r"(a)\1"}), "backreference"),
            (json!({"pattern": "((a{100}){100}){100}"}), "too complex"),
            (json!({"pattern": "(?=".repeat(17) + &")".repeat(17)}), "16 look-arounds"),
            (json!({"pattern": "(".repeat(5000) + &")".repeat(5000)}), "nested"),
        ] {
            let log = log_with(&text);
            assert_refused(log.registry.check_topic("a", ContentCheck::Json), reason);
            assert_refused(SubjectCheck::new(&log.registry, "a-value".to_owned()).json(b"1"), reason);
        }
    });
}

#[test]
fn a_topic_keeps_working_with_a_schema_that_a_new_topic_cannot_have() {
    for (text, reason) in [
        (json!({"properties": {"a": {"$ref": "#/properties/a"}}}), "form a loop"),
        (json!({"$schema": "https://example.com/own"}), "none of the drafts"),
    ] {
        assert_refused(log_with(&text).registry.check_topic("a", ContentCheck::Record), reason);
        assert_eq!(check_json(text, "{}"), Ok(()));
    }
}

#[test]
fn a_verdict_does_not_depend_on_earlier_records() {
    // Each branch reads the whole name, so a record takes far more steps than its bytes add.
    let log = log_with(
        &json!({"allOf": vec![json!({"required": ["a"], "dependencies": {"b".repeat(16_000): []}}); 50]}),
    );
    let mut check = SubjectCheck::new(&log.registry, "a-value".to_owned());
    for _ in 0..200 {
        assert_eq!(check.json(br#"{"a": 1}"#), Ok(()));
    }
}

#[test]
fn patterns_have_the_syntax_of_ecma_262_and_common_extensions() {
    for (pattern, matching, other) in [
        // pydantic's Decimal.
        (r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$", "-12.50", "-."),
        ("^.{1,1000}$", &"支".repeat(1000), &"支".repeat(1001)),
        (r"^\p{L}{1,255}$", "Müller", "M1"),
        (r"(?<=ab+)c(?<!bbc)", "abc", "abbc"),
        ("^[a-z[0-9]--[b]]+$", "a1", "b"),
        (r"^[]a-z\[]+$", "a[]", "1"),
        ("^[^][]+$", "abc", "a["),
        (r"^[\p{L}&&\p{ASCII}]+$", "a", "1"),
        ("^[a-z&&b-d]+$", "c", "z"),
        ("(?x)^a # [ x\n$", "a", "b"),
        (r"(?-u)^\s$", " ", "a"),
        ("^(a+)+$", "aa", &("a".repeat(100) + "b")),
        (r"^[\w-.]+$", "a-.", "a/"),
        (r"^[+--[&&~~]+$", ",[&~", "a"),
        (r"^\${{.*}}\<\/$", "${{a}}</", "${a}</"),
        (r"^[^][]?\cJ[\b]\0$", "\n\n\u{8}\0", ""),
        (r"^[\uD83D\uDE00-\uD83D\uDE4F]\s$", "😁\u{feff}", "😁\u{85}"),
        (r"(?i)\A(?P<name>[[:alpha:]])[^]][a-z&&[^b]]é\Z", "axCÉ", "axbé"),
    ] {
        let check = |text: &str| check_json(json!({"pattern": pattern}), &json!(text).to_string());
        assert_eq!(check(matching), Ok(()), "{pattern}");
        assert_refused(check(other), "does not match '");
    }
}

#[test]
fn keywords_see_the_schemas_around_them() {
    let tree =
        json!({"$id": "tree", "$dynamicAnchor": "node", "properties": {"next": {"$dynamicRef": "#node"}}});
    let closed = json!({"$id": "https://example.com/closed", "$dynamicAnchor": "node", "allOf": [{"$ref": "tree"}],
        "anyOf": [true, {"properties": {"n": {"const": [1]}}}], "unevaluatedProperties": false, "$defs": {"tree": tree}});
    assert_eq!(check_json(closed.clone(), r#"{"next": {"n": [1.0]}}"#), Ok(()));
    assert_refused(check_json(closed, r#"{"next": {"n": [2]}}"#), "field 'next.n' is not allowed");
}

#[test]
fn a_later_keyword_counts_under_an_earlier_draft() {
    let tuple = json!({"$schema": "http://json-schema.org/draft-07/schema#", "prefixItems": [{"type": "integer"}], "items": false});
    assert_eq!(check_json(tuple.clone(), "[1]"), Ok(()));
    assert_refused(check_json(tuple, "[null]"), "must be integer");
}

#[test]
fn deep_records_fit_the_steps_and_the_stack() {
    crate::limits::on_a_small_stack(|| {
        let nested = |levels: usize| {
            r#"{"op": "or", "arg": "#.repeat(levels) + r#"{"op": "or"}"# + &"}".repeat(levels)
        };
        let branches =
            ["and", "not", "or"].map(|op| json!({"properties": {"arg": {"$ref": "#"}, "op": {"const": op}}}));
        assert_eq!(check_json(json!({"oneOf": branches}), &nested(80)), Ok(()));
        let pattern = "(?=".repeat(16) + &"(".repeat(220) + &")".repeat(236);
        for keyword in ["additionalProperties", "unevaluatedProperties"] {
            assert_eq!(check_json(json!({keyword: {"$ref": "#"}, "pattern": pattern}), &nested(126)), Ok(()));
        }
    });
}

#[test]
fn only_visible_versions_of_the_subject_pass() {
    let mut log = Log::default();
    for (subject, number) in [("a", 1), ("a", 2), ("b", 1), ("b", 3)] {
        log.register(subject, &numbered(number)).unwrap();
    }
    let passing = |log: &Log| {
        let mut check = SubjectCheck::new(&log.registry, "a".to_owned());
        (1..=3).filter(|id| check.id(&[0, 0, 0, 0, *id], None).is_ok()).collect::<Vec<u8>>()
    };
    assert_eq!(passing(&log), [1, 2]);
    log.ok("DELETE /subjects/a/versions/1");
    assert_eq!(passing(&log), [2]);
    log.register("a", &numbered(1)).unwrap();
    log.ok("DELETE /subjects/a/versions/1?permanent=true");
    assert_eq!(passing(&log), [1, 2]);
    log.ok("DELETE /subjects/a");
    log.register("a", &numbered(3)).unwrap();
    assert_eq!((passing(&log), passing(&log.compacted())), (vec![3], vec![3]));
}
