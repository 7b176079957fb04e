//! Manifests as people and tools write them. The expected values are those of kubectl 1.34.

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use serde_json::json;

use super::*;

const TOPIC: &str = "apiVersion: millrace.dev/v1alpha1\nkind: Topic\n";

fn values(text: &str) -> Vec<Value> {
    parse("f.yaml", text).unwrap().into_iter().map(|manifest| manifest.value).collect()
}

fn error(text: &str) -> String {
    format!("{:#}", parse("f.yaml", text).unwrap_err())
}

#[test]
fn documents_lists_and_empty_documents() {
    let text = "# top\n---\n# nothing\n--- # first\nkind: Topic\nmetadata: {name: a}\n---\nkind: List\nitems:\n- kind: Topic\n  metadata: {name: b, namespace: s}\n---\napiVersion: v2\nkind: TopicList\nitems: [{metadata: {name: c}}]\n---\nkind: AllowList\n";
    let describe =
        |one: &Manifest| format!("{}: {} {} {}", one.source, one.api_version(), one.kind(), one.key());
    assert_eq!(
        Vec::from_iter(parse("f.yaml", text).unwrap().iter().map(describe)),
        [
            "f.yaml#2:  Topic a",
            "f.yaml#3, item 1:  Topic s/b",
            "f.yaml#4, item 1: v2 Topic c",
            "f.yaml#5:  AllowList "
        ]
    );
    assert_eq!(values("%YAML 1.1\n---\na: 1\n...\n"), [json!({"a": 1})]);
    assert!(error("kind: List\nitems: {kind: Topic}").starts_with("f.yaml: items must be a list"));
}

#[test]
fn files_of_a_directory_are_sorted() {
    let directory = tempfile::tempdir().unwrap();
    for (name, kind) in [("b.yml", "B"), ("a.yaml", "A"), ("c.txt", "C")] {
        std::fs::write(directory.path().join(name), format!("kind: {kind}")).unwrap();
    }
    let manifests = read(&[directory.path().to_owned()]).unwrap();
    assert_eq!(Vec::from_iter(manifests.iter().map(Manifest::kind)), ["A", "B"]);
}

#[test]
fn scalars_and_merge_keys_are_those_of_yaml_1_1() {
    for (yaml, expected) in [
        ("[y, YES, on, n, No, Off, yEs]", json!([true, true, true, false, false, false, "yEs"])),
        ("['on', \"yes\", !!str no, '010', \"1_0\"]", json!(["on", "yes", "no", "010", "1_0"])),
        ("[0644, -010, 08, 0o17, 0X1f, 0b11, 604_800_000]", json!([420, -8, 8, 15, 31, 3, 604_800_000])),
        ("[1.0, 6.048e+8, .5, 1_0.5, 1e21]", json!([1, 604_800_000, 0.5, 10.5, 1e21])),
        (
            "[_1, 0x, 0-1, 1e, -inf, 1:30, 2026-07-01]",
            json!(["_1", "0x", "0-1", "1e", "-inf", "1:30", "2026-07-01"]),
        ),
        ("[!Ref a, !Ref 5, !Ref {a: 1}]", json!(["a", "5", {"a": 1}])),
        ("{1: a, yes: b, 010: c, 'no': d}", json!({"1": "a", "true": "b", "8": "c", "no": "d"})),
        ("[&a {b: 1, c: 2}, {<<: *a, b: 3}]", json!([{"b": 1, "c": 2}, {"b": 3, "c": 2}])),
        ("{a: 3, <<: {a: 1}}", json!({"a": 1})),
        ("{<<: [{a: 1}, {a: 2, b: 2}]}", json!({"a": 1, "b": 2})),
        ("{'<<': {a: 1}}", json!({"<<": {"a": 1}})),
        ("[&a 1, 'b &a', *a] # &a", json!([1, "b &a", 1])),
    ] {
        assert_eq!(values(&format!("value: {yaml}"))[0]["value"], expected, "{yaml}");
    }
}

#[test]
fn json_streams_and_escapes() {
    let text =
        "{\"a\": \"\\ud83d\\ude00\"}{\"a\": \"yes\"}\n\t{\"a\": 3.0}\n---\n{a: yes}\n---\n{\"a\": [1,]}";
    let expected = [json!("😀"), json!("yes"), json!(3), json!(true), json!([1])];
    assert_eq!(values(text), expected.map(|value| json!({"a": value})));
}

#[test]
fn errors_name_the_cause_and_the_line_in_the_file() {
    for (text, cause, line) in [
        (format!("{TOPIC}{TOPIC}"), "duplicate key \"apiVersion\" (is --- missing", 5),
        (format!("kind: Service\n{TOPIC}"), "duplicate key \"kind\"", 5),
        (format!("{TOPIC}spec:\n  partitions: 1\n  partitions: 2"), "spec: duplicate key \"partitions\"", 7),
        ("{\"a\": 1,\n\"a\": 2}".into(), "duplicate key \"a\"", 4),
        ("{\"a\": 1}\n{\"a\" 2}".into(), "expected `:`", 4),
        ("a:\n\tb: 1".into(), "indented with a tab", 4),
        ("a:\u{a0}1\nb: 2".into(), "has U+00A0 in place of a space", 3),
        ("a: {{ .Values.a }}".into(), "template", 3),
        ("a: .inf".into(), "not finite", 3),
        ("a: {<<: 5}".into(), "<< needs a mapping", 3),
        ("- &a 1\n- &a 2\n- &b millrace.dev/v1alpha1\n- *a".into(), "the anchor &a is defined again", 4),
    ] {
        let error = error(&format!("first: 1\n---\n{text}"));
        assert!(error.starts_with("f.yaml: ") && error.contains(cause), "{error}");
        assert!(error.contains(&format!("line {line}")), "{error}");
    }
}

#[test]
fn other_kinds_may_repeat_a_label() {
    assert_eq!(values(&format!("labels: {{a: b, a: c}}\n---\n{TOPIC}"))[0], json!({"labels": {"a": "c"}}));
}

fn any_resource() -> impl Strategy<Value = Value> {
    let text = prop_oneof!["\\PC{0,8}", "yes|off|010|1_0|<<|---|\n---\n|&a|\\*a|\u{1b}|😀"].boxed();
    let scalar = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        text.clone().prop_map(Value::from),
    ];
    let value = scalar.prop_recursive(4, 30, 4, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::btree_map(text.clone(), inner, 0..4).prop_map(Value::from_iter),
        ]
    });
    value.prop_map(|spec| json!({"kind": "Topic", "spec": spec}))
}

/// Block style, with strings in quotes.
fn as_yaml(value: &Value, indent: usize) -> String {
    let entry = |head: String, value| format!("\n{:indent$}{head} {}", "", as_yaml(value, indent + 2));
    match value {
        Value::Array(items) if !items.is_empty() => {
            items.iter().map(|item| entry("-".into(), item)).collect()
        }
        Value::Object(fields) if !fields.is_empty() => {
            fields.iter().map(|(name, field)| entry(format!("{}:", json!(name)), field)).collect()
        }
        other => other.to_string(),
    }
}

fn with_ascii_escapes(json: &str) -> String {
    let escape =
        |unit: u16| if unit < 128 { char::from(unit as u8).into() } else { format!("\\u{unit:04x}") };
    json.encode_utf16().map(escape).collect()
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(30), failure_persistence: None, ..Config::default() })]

    #[test]
    fn all_forms_and_encodings_give_the_same_resources(
        resources in prop::collection::vec(any_resource(), 1..4),
        form in 0..4,
        line_end in prop::sample::select(&["\n", "\r\n", "\r"][..]),
        mark in prop::sample::select(&["", "\u{feff}"][..]),
        encoding in 0..3,
    ) {
        let text: String = match form {
            0 => resources.iter().map(|value| format!("---{}\n\n", as_yaml(value, 0))).collect(),
            1 => as_yaml(&json!({"kind": "List", "items": resources}), 0),
            2 => resources.iter().map(|value| with_ascii_escapes(&value.to_string())).collect(),
            _ => resources.iter().map(|value| format!("{value:#}\n---\n")).collect(),
        };
        let mark = if encoding == 0 { mark } else { "\u{feff}" };
        let text = format!("{mark}{}", text.replace('\n', line_end));
        let bytes: Vec<u8> = match encoding {
            0 => text.into(),
            1 => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            _ => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let manifests = read(&[file.path().to_owned()]).unwrap();
        prop_assert_eq!(Vec::from_iter(manifests.into_iter().map(|manifest| manifest.value)), resources);
    }

    #[test]
    fn a_missing_separator_is_an_error(first in any_resource(), second in any_resource()) {
        prop_assert!(error(&(as_yaml(&first, 0) + &as_yaml(&second, 0))).contains("is --- missing"));
    }

    #[test]
    fn any_text_gives_manifests_or_a_reason(
        text in "(---|\\.\\.\\.|\n|\n  |: |- |[\\[\\]{},\"'#|>?%\t]|&a |\\*a|<<|!a |kind|List|items|0|é){0,30}",
    ) {
        match parse("f.yaml", &text) {
            Ok(manifests) => prop_assert!(manifests.iter().all(|one| one.source.starts_with("f.yaml"))),
            Err(error) => prop_assert_ne!(error.root_cause().to_string(), "invalid document"),
        }
    }
}
