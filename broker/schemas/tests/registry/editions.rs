//! What Protobuf's editions refuse. `tests/python/schemas` compares their records with those of Protobuf's runtime.

use millrace_schemas::Codec;

use crate::limits::on_a_small_stack;
use crate::{Log, PROTOBUF, schema};

#[test]
fn an_invalid_feature_is_refused_by_name() {
    for (body, reason) in [
        ("optional int32 a = 1;", "features.field_presence in place of optional"),
        ("int32 a = 1 [features.field_presence = MAYBE];", "features.field_presence must be EXPLICIT"),
        ("int32 a = 1 [features.compression = ZSTD];", "compression does not exist"),
        ("int32 a = 1 [features.message_encoding = DELIMITED];", "only a message"),
        ("repeated int32 a = 1 [packed = true];", "in place of packed"),
        ("option features.enum_type = CLOSED;", "only files and enums"),
        ("enum E { ONE = 1; }", "its first value must be 0"),
    ] {
        let text = format!("edition = '2023'; message A {{ {body} }}");
        let error = Log::default().register("a", &schema(PROTOBUF, &text)).unwrap_err();
        assert!(error.code == 42201 && error.message.contains(reason), "{body}: {error}");
    }
}

#[test]
fn a_record_must_follow_the_features() {
    on_a_small_stack(|| {
        let text = "edition = '2023'; option features = { message_encoding: DELIMITED enum_type: CLOSED };
            message A { repeated A a = 1; repeated E e = 2; B b = 3; } enum E { ONE = 1; }
            message B { int32 id = 1 [features.field_presence = LEGACY_REQUIRED]; }";
        let codec = Codec::new(PROTOBUF, text, &[]).unwrap();
        let decode = |bytes: &[u8]| codec.decode(&[&[0], bytes].concat());
        for (json, reason) in [(r#"{"e": [1, 2]}"#, "no value 2"), (r#"{"b": {}}"#, "required")] {
            assert!(codec.encode(1, None, json.as_bytes()).unwrap_err().contains(reason), "{json}");
        }
        for (bytes, reason) in [
            (&b"\x12\x02\x01\x02"[..], "no value 2"),
            (b"\x1b\x1c", "required"),
            (b"\x0a\x00", "wire type 2"),
            (b"\x0c", "wire type 4"),
            (b"\x0b\x10\x01", "has no end"),
            (b"\x0b\x14", "has no end"),
            (&[0x0b; 10_000], "100 levels"),
        ] {
            let error = decode(bytes).unwrap_err();
            assert!(error.contains(reason), "{reason}: {error}");
        }
        assert_eq!(decode(b"\x0b\x0c\x23\x08\x0c\x24").unwrap(), r#"{"a":[{}],"4":["CAw="]}"#);
    });
}
