//! Parses, compares and uses arbitrary schemas. The seeded test in `mutations.rs` and the libFuzzer target
//! `tests/fuzz/src/bin/schemas.rs` share this file.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use millrace_schemas::{Codec, ContentCheck, Error, Registry, Request};
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// A format, a schema, and a record of that schema as JSON.
const SAMPLES: [(&str, &str, &str); 6] = [
    (
        "AVRO",
        r#"{"type":"record","name":"R","namespace":"n","aliases":["S"],"fields":[{"name":"a","type":["null","R"],"default":null},
        {"name":"b","type":{"type":"map","values":{"type":"enum","name":"E","symbols":["A","B"],"default":"A"}},"default":{"k":"A"}},
        /* é */ {"name":"c","aliases":["d"],"order":"ignore","type":{"type":"array","items":{"type":"fixed","name":"m.F","size":4}}}]}"#,
        r#"{"a":{"a":null,"c":[]},"b":{"k":"B"},"c":["abcd"]}"#,
    ),
    (
        "JSON",
        r##"{"$id":"http://example.com/a/b","type":["object","null"],"required":["a"],"additionalProperties":false,"properties":{
        "a":{"$ref":"#/$defs/d%20e"},"b":{"oneOf":[{"const":1},{"$ref":"../a/b"}]},"c":{"items":[{"enum":["é",2.5]}],"maxItems":3}},
        "patternProperties":{"^x":{"minimum":0,"multipleOf":2}},"$defs":{"d e":{"$anchor":"d","anyOf":[{"not":{"items":{"$ref":"#d"}}},true]}}}"##,
        r#"{"a":1,"c":["é",2],"x1":4}"#,
    ),
    (
        "JSON",
        r##"{"$schema":"https://json-schema.org/draft/2020-12/schema","$dynamicAnchor":"n","unevaluatedProperties":{"$dynamicRef":"#n"},
        "if":{"contains":{"type":"number","multipleOf":1e-20}},"unevaluatedItems":{"pattern":"^(?!\\s*$)(?i:é|[\\w-.\\uD83D\\uDE00]){1,9}(?<=\\p{Nd})\\b"}}"##,
        r#"{"a":[1.5,"é.1"]}"#,
    ),
    (
        "PROTOBUF",
        r#"syntax = "proto3"; package a.b; import public "confluent/meta.proto"; option (confluent.file_meta).doc = "é\x41\101\u00e9";
        message M { map<string, M> m = 1; message N { optional .a.b.E e = 1 [deprecated = true]; } oneof o { N n = 2; bytes b = 3; }
        reserved 4 to 6, 9; reserved "x"; } enum E { Z = 0; Y = -1; } /* c */ service S { rpc R (stream M) returns (M.N) {} }"#,
        r#"{"m":{"k":{"b":"/w=="}},"n":{"e":"Y"}}"#,
    ),
    (
        "PROTOBUF",
        r#"message M { required double d = 1 [default = -1.5e+3, (o) = { d: inf r: [1, -2] m { f: 0x7 } }]; repeated sint32 r = 2;
        optional bytes b = 3 [default = '\0\n']; optional M m = 4; optional fixed32 f = 5; extensions 100 to max; }
        extend google.protobuf.FieldOptions { optional M o = 5000; }"#,
        r#"{"d":1.5,"r":[1,-2],"b":"","m":{"d":"NaN","f":7}}"#,
    ),
    (
        "PROTOBUF",
        r#"edition = "2024"; option features.message_encoding = DELIMITED; export message M { repeated M m = 1; reserved x, y;
        int32 i = 2 [features.field_presence = IMPLICIT, (o).i = 1, (o).m = { e: [A, 2] }]; repeated E e = 3; map<string, M> n = 4; }
        enum E { option features.enum_type = CLOSED; A = 1; B = 2; } extend google.protobuf.FieldOptions { M o = 5000; }"#,
        r#"{"m":[{"m":[{}],"i":1}],"e":["A",2],"n":{"k":{}}}"#,
    ),
];

/// The first byte of an input selects one. A descriptor is a Protobuf schema in binary form.
const FORMATS: [&str; 4] = ["AVRO", "JSON", "PROTOBUF", DESCRIPTOR];
const DESCRIPTOR: &str = "descriptor";
const SEPARATOR: &[u8] = b"\n~~\n";

/// Two schemas, and a record of the second one in two forms.
#[derive(Clone)]
pub(crate) struct Input {
    format: &'static str,
    pub(crate) old: Vec<u8>,
    pub(crate) new: Vec<u8>,
    pub(crate) json: Vec<u8>,
    pub(crate) payload: Vec<u8>,
}

/// How far an input has come.
#[derive(Default)]
pub(crate) struct Reached {
    pub(crate) is_valid: bool,
    pub(crate) is_compatible: bool,
    pub(crate) is_decoded: bool,
}

impl Input {
    /// Valid inputs of each format.
    pub(crate) fn samples() -> Vec<Self> {
        let mut samples = Vec::new();
        for (format, text, json) in SAMPLES {
            let payload =
                Codec::new(format, text, &[]).unwrap().encode(1, None, json.as_bytes()).unwrap().split_off(5);
            let sample = Self { format, old: text.into(), new: text.into(), json: json.into(), payload };
            if format == "PROTOBUF" {
                let mut registry = Registry::default();
                register(&mut registry, "a", &sample.body(&sample.old)).unwrap();
                let reply =
                    call(&mut registry, "GET /schemas/ids/1 format=serialized", &Value::Null).unwrap();
                let bytes = BASE64_STANDARD.decode(reply["schema"].as_str().unwrap()).unwrap();
                samples.push(Self { format: DESCRIPTOR, old: bytes.clone(), new: bytes, ..sample.clone() });
            }
            samples.push(sample);
        }
        samples
    }

    pub(crate) fn is_text(&self) -> bool {
        self.format != DESCRIPTOR
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let format = FORMATS.iter().position(|it| *it == self.format).unwrap() as u8;
        [vec![format], [&self.old[..], &self.new, &self.json, &self.payload].join(SEPARATOR)].concat()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (format, mut rest) = bytes.split_first()?;
        let [old, new, json] = [(); 3].map(|()| {
            let end = rest.windows(SEPARATOR.len()).position(|it| it == SEPARATOR).unwrap_or(rest.len());
            let part = rest[..end].to_vec();
            rest = rest.get(end + SEPARATOR.len()..).unwrap_or_default();
            part
        });
        Some(Self {
            format: FORMATS[usize::from(*format) % FORMATS.len()],
            old,
            new,
            json,
            payload: rest.to_vec(),
        })
    }

    fn body(&self, schema: &[u8]) -> Value {
        if self.is_text() {
            json!({"schemaType": self.format, "schema": String::from_utf8_lossy(schema)})
        } else {
            json!({"schemaType": "PROTOBUF", "schema": BASE64_STANDARD.encode(schema)})
        }
    }
}

/// `route` is the method, the path and the query, separated by spaces.
fn call(registry: &mut Registry, route: &str, body: &Value) -> Result<Value, Error> {
    let mut parts = route.split(' ');
    let [method, path, query] = [(); 3].map(|()| parts.next().unwrap_or_default().to_owned());
    let request = Request { method, path, query, body: body.to_string().into(), accepts_new_fields: false };
    let outcome = registry.handle(&request, &|_| true)?;
    outcome.records.iter().for_each(|record| registry.replay(&record.key, record.value.as_deref()).unwrap());
    Ok(serde_json::from_str(&outcome.reply).unwrap())
}

fn register(registry: &mut Registry, subject: &str, body: &Value) -> Result<Value, Error> {
    Ok(call(registry, &format!("POST /subjects/{subject}/versions"), body)?["id"].take())
}

/// Panics if the product does, if a stored schema differs from the registered one, or if a decoded record is not JSON.
pub(crate) fn exercise(bytes: &[u8]) -> Reached {
    let Some(input) = Input::from_bytes(bytes) else { return Reached::default() };
    let (mut registry, mut reached) = (Registry::default(), Reached::default());
    let config = json!({"compatibility": "FULL", "validateNewSchemas": false});
    call(&mut registry, "PUT /config", &config).unwrap();
    let mut new = input.body(&input.new);
    if register(&mut registry, "old", &input.body(&input.old)).is_ok() {
        let verdict = call(&mut registry, "POST /compatibility/subjects/old/versions normalize=true", &new);
        reached.is_compatible = verdict.is_ok_and(|it| it["is_compatible"] == true);
    }
    let mut id = register(&mut registry, "new", &new);
    if id.is_err() {
        new["references"] = json!([{"name": "old", "subject": "old", "version": 1}]);
        id = register(&mut registry, "new", &new);
    }
    let Ok(id) = id else { return reached };
    reached.is_valid = true;
    let stored = call(&mut registry, &format!("GET /schemas/ids/{id}"), &Value::Null).unwrap();
    for (subject, body) in [("stored-value", &stored), ("again", &new)] {
        assert_eq!(register(&mut registry, subject, body), Ok(id.clone()));
    }
    drop(registry.check_topic("stored", ContentCheck::Record));
    drop(call(&mut registry, &format!("GET /schemas/ids/{id} format=serialized"), &Value::Null));

    let old = call(&mut registry, "GET /subjects/old/versions/1", &Value::Null).unwrap_or_default();
    let import = old["schema"].as_str().filter(|_| new.get("references").is_some()).map(|text| ("old", text));
    let [format, text] = [&new["schemaType"], &stored["schema"]].map(|it| it.as_str().unwrap());
    let Ok(codec) = Codec::new(format, text, import.as_slice()) else { return reached };
    let encoded = codec.encode(1, None, &input.json).map(|mut bytes| bytes.split_off(5));
    for json in encoded.iter().chain([&input.payload]).filter_map(|payload| codec.decode(payload).ok()) {
        reached.is_decoded = true;
        assert!(serde_json::from_str::<&RawValue>(&json).is_ok(), "{json}");
        drop(codec.encode(1, None, json.as_bytes()));
    }
    reached
}
