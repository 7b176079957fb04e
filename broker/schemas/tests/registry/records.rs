//! The records of `_schemas`: our own, those of other registries, and what compaction leaves of them.

use std::collections::HashMap;

use serde_json::{Value, json};

use crate::{AVRO, JSON, Log, PROTOBUF, numbered, proto, schema};

pub(crate) fn schema_key(subject: &str, version: i32) -> String {
    format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":1}}"#)
}

pub(crate) fn value(subject: &str, version: i32, id: i32, text: &str) -> Value {
    json!({"subject": subject, "version": version, "id": id, "schema": text, "deleted": false})
}

#[test]
fn keys_have_confluents_bytes() {
    let mut log = Log::default();
    log.register("a", &numbered(1)).unwrap();
    log.set_level("FULL");
    log.call("PUT /mode/a", &json!({"mode": "READWRITE"})).unwrap();
    log.ok("DELETE /subjects/a");
    log.ok("DELETE /subjects/a?permanent=true");
    let keys: Vec<_> =
        log.records.iter().map(|it| (str::from_utf8(&it.key).unwrap(), it.value.is_some())).collect();
    let mode = r#"{"keytype":"MODE","subject":"a","magic":0}"#;
    let expected = [
        (&*schema_key("a", 1), true),
        (r#"{"keytype":"CONFIG","subject":null,"magic":0}"#, true),
        (mode, true),
        (r#"{"keytype":"DELETE_SUBJECT","subject":"a","magic":0}"#, true),
        (r#"{"keytype":"NOOP","subject":"millrace-highest-id","magic":0}"#, true),
        (&*schema_key("a", 1), false),
        (mode, false),
    ];
    assert_eq!(keys, expected);
}

#[test]
fn an_id_never_gets_another_schema() {
    for seed in 0..20 {
        let (mut rng, mut log, mut seen) = (fastrand::Rng::with_seed(seed), Log::default(), HashMap::new());
        for _ in 0..300 {
            let (subject, number) = (rng.char('a'..='c').to_string(), rng.usize(..40));
            let target = rng.choice(["", "/versions/latest", "/versions/1"]).unwrap();
            match rng.u8(..6) {
                0 => log = log.compacted(),
                1 | 2 => drop(log.call(&format!("DELETE /subjects/{subject}{target}"), &Value::Null)),
                3 => drop(
                    log.call(&format!("DELETE /subjects/{subject}{target}?permanent=true"), &Value::Null),
                ),
                _ => {
                    let id = log.register(&subject, &numbered(number)).unwrap();
                    assert_eq!(*seen.entry(id).or_insert(number), number, "seed {seed}, id {id}");
                }
            }
            assert_eq!(log.compacted().ok("GET /schemas"), log.ok("GET /schemas"), "seed {seed}");
        }
    }
}

/// Requests run on older and newer clones of the registry, which share one index.
#[test]
fn each_clone_gives_a_schema_the_id_that_it_has_in_another_subject() {
    let mut rng = fastrand::Rng::with_seed(1);
    let mut clones = [(); 3].map(|()| (Log::default(), HashMap::new()));
    for step in 0..900 {
        if step % 20 == 0 {
            let (log, ids) = &clones[rng.usize(..3)];
            clones[rng.usize(..3)] =
                (Log { registry: log.registry.clone(), records: Vec::new() }, ids.clone());
        }
        let ((log, ids), number) = (&mut clones[rng.usize(..3)], rng.usize(..150));
        let id = log.register(&format!("s{step}"), &numbered(number)).unwrap();
        if let Some((known, first_step)) = ids.remove(&number) {
            assert_eq!(id, known, "step {step}");
            for subject in [first_step, step] {
                log.ok(&format!("DELETE /subjects/s{subject}"));
                log.ok(&format!("DELETE /subjects/s{subject}?permanent=true"));
            }
        } else {
            assert_eq!(log.ok(&format!("GET /schemas/ids/{id}/subjects")), json!([format!("s{step}")]));
            ids.insert(number, (id, step));
        }
    }
}

#[test]
fn a_restore_skips_the_ids_that_it_has_lost() {
    let mut point = Log::default();
    point.register("a", &numbered(1)).unwrap();
    let restore = |from: &Log, name: &str, now_ms: i64| {
        let mut log = from.compacted();
        log.append(log.registry.skip_lost_ids(name, now_ms).unwrap());
        let id = log.register("b", &numbered(2)).unwrap();
        log.ok("DELETE /subjects/b");
        log.ok("DELETE /subjects/b?permanent=true");
        assert_eq!(log.compacted().registry.skip_lost_ids(name, now_ms), None, "ids are skipped once");
        (id, log)
    };
    let in_2027_ms = 1_798_761_600_000;
    let (id, restored) = restore(&point, "first", in_2027_ms);
    assert_eq!(id, 365 * 86_400 + 100_002);
    assert_eq!(restore(&point, "first", in_2027_ms + 600_000).0, id + 600);
    assert_eq!(restore(&restored, "second", in_2027_ms).0, id + 100_001);
    assert_eq!(restore(&restored, "second", in_2027_ms + 600_000).0, id + 100_601);
    let with_wrong_clocks = [0, i64::MAX].map(|now_ms| restore(&point, "first", now_ms).0);
    assert_eq!(with_wrong_clocks, [100_002, (1 << 30) + 100_002]);
}

#[test]
fn the_highest_id_of_another_registry_is_kept_after_its_deletion() {
    let mut log = Log::default();
    log.foreign(&schema_key("a", 1), value("a", 1, 70, "\"int\""));
    log.foreign(&schema_key("a", 1), Value::Null);
    log.set_level("FULL");
    assert_eq!(log.compacted().register("b", &numbered(1)), Ok(71));
}

#[test]
fn a_tombstone_repeats_each_spelling_of_its_key() {
    let mut log = Log::default();
    log.foreign(&schema_key("a", 1), value("a", 1, 1, "\"int\""));
    log.foreign(r#"{"subject":"a","version":1,"magic":1,"keytype":"SCHEMA"}"#, value("a", 1, 1, "\"int\""));
    log.foreign(r#"{"subject":"a","magic":0,"keytype":"CONFIG"}"#, json!({"compatibilityLevel": "FULL"}));
    log.ok("DELETE /subjects/a/versions/1");
    log.ok("DELETE /subjects/a/versions/1?permanent=true");
    let mut log = log.compacted();
    assert_eq!((log.ok("GET /subjects?deleted=true"), log.code("GET /config/a")), (json!([]), 40408));
}

#[test]
fn a_stored_schema_that_cannot_be_parsed_is_served() {
    let (mut log, text) = (Log::default(), "edition = \"2099\"; message A {}");
    let mut stored = value("a", 1, 4, text);
    stored["schemaType"] = json!(PROTOBUF);
    log.foreign(&schema_key("a", 1), stored);
    assert_eq!(log.ok("GET /schemas/ids/4"), schema(PROTOBUF, text));
    assert_eq!(log.register("a", &schema(PROTOBUF, text)), Ok(4));
    assert!(
        log.register("a", &proto("message A {}"))
            .unwrap_err()
            .message
            .contains("version 1 cannot be compared")
    );
    assert_eq!(log.register("b", &proto("message A {}")), Ok(5));
}

#[test]
fn rules_and_contexts_of_another_registry_are_preserved() {
    let mut log = Log::default();
    let (rules, guid) =
        (json!({"domainRules": [{"name": "encrypt"}]}), "01234567-89ab-cdef-0123-456789abcdef");
    let mut stored = value("a", 1, 1, "\"string\"");
    (stored["ruleSet"], stored["guid"]) = (rules.clone(), json!(guid));
    log.foreign(&schema_key(":.other:a", 1), value(":.other:a", 1, 1, "\"int\""));
    log.foreign(&schema_key("a", 1), stored.clone());
    log.foreign(r#"{"keytype":"CONTEXT","tenant":"default","context":".other","magic":0}"#, json!({}));
    log.foreign(r#"{"keytype":"NOOP","magic":0}"#, Value::Null);
    for route in ["GET /schemas/ids/1".to_owned(), format!("GET /schemas/guids/{guid}")] {
        assert_eq!(log.ok(&route), json!({"schema": "\"string\"", "ruleSet": rules}));
    }
    assert!(log.register("a", &numbered(1)).unwrap_err().message.contains("has rules"));
    assert_eq!(log.register("b", &json!({"schema": "\"string\""})), Ok(2));
    log.ok("DELETE /subjects/a/versions/1");
    stored["deleted"] = json!(true);
    assert_eq!(
        serde_json::from_slice::<Value>(log.records.last().unwrap().value.as_ref().unwrap()).unwrap(),
        stored
    );

    log.foreign(r#"{"keytype":"CLEAR_SUBJECT","subject":"a","magic":0}"#, json!({"subject": "a"}));
    assert_eq!(log.ok("GET /subjects?deleted=true"), json!(["b"]));
}

#[test]
fn a_malformed_record_is_reported_and_keeps_its_id() {
    let mut log = Log::default();
    assert!(log.registry.replay(b"\xff", None).is_err());
    assert!(log.registry.replay(schema_key("a", 1).as_bytes(), Some(b"[]")).is_err());
    assert!(log.registry.replay(schema_key("a", 1).as_bytes(), Some(br#"{"id": 8}"#)).is_err());
    assert_eq!(log.register("a", &numbered(1)), Ok(9));
}

#[test]
fn guids_are_those_that_confluents_registry_computes() {
    let mut log = Log::default();
    // The first three are the MD5 hashes of the text, of the text and the reference, and of the text and the metadata.
    for (id, (field, other, guid)) in (1..).zip([
        ("metadata", Value::Null, "e1dd9a1e-f98b-451b-5369-0370b393966b"),
        (
            "references",
            json!([{"name": "n", "subject": "a", "version": 1}]),
            "925b38c1-b7bf-0b1a-2e1b-bb6f3b627549",
        ),
        (
            "metadata",
            json!({"properties": {"owner": "shop"}, "sensitive": ["owner"], "tags": {"f": ["PII"]}}),
            "343c9567-9f32-e224-9fac-9d5372a21bca",
        ),
        ("md5", json!("AAECAwQFBgcICQoLDA0ODw=="), "00010203-0405-0607-0809-0a0b0c0d0e0f"),
    ]) {
        let mut stored = value("a", id, id, "\"long\"");
        stored[field] = other;
        log.foreign(&schema_key("a", id), stored);
        assert_eq!(log.ok(&format!("GET /schemas/ids/{id}?newFields"))["guid"], guid);
        assert_eq!(log.ok(&format!("GET /schemas/guids/{guid}"))["schema"], "\"long\"");
    }
}

#[test]
fn one_text_in_two_formats_has_two_guids() {
    let (mut log, text) = (Log::default(), r#"{"type":"string"}"#);
    let guids = [AVRO, JSON].map(|format| {
        log.call(&format!("POST /subjects/{format}/versions?newFields"), &schema(format, text)).unwrap()["guid"].clone()
    });
    assert_eq!(guids[0], "2809284b-6e54-d0d3-4017-715ffe5636bd");
    for (format, guid) in [AVRO, JSON].into_iter().zip(guids) {
        let route = format!("GET /schemas/guids/{}?newFields", guid.as_str().unwrap());
        assert_eq!(log.compacted().ok(&route)["schemaType"], format);
    }
}

#[test]
fn references_count_for_the_size_of_a_list() {
    let mut log = Log::default();
    for version in 1..=70 {
        let mut stored = value("a", version, version, "\"int\"");
        stored["references"] = json!([{"name": "n".repeat(1_000_000), "subject": "b", "version": 1}]);
        stored["guid"] = json!(version.to_string());
        log.foreign(&schema_key("a", version), stored);
    }
    assert_eq!(log.code("GET /schemas"), 422);
    assert_eq!(log.ok("GET /schemas?offset=69")[0]["id"], 70);
}
