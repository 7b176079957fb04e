//! Tests of the registry through its requests, with a log in memory.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod api;
mod codecs;
mod compatibility;
mod confluent;
mod editions;
mod fuzzing;
mod identity;
mod limits;
mod migration;
mod mutations;
mod records;
mod spellings;
mod validation;

use millrace_schemas::{Error, Need, Record, Registry, Request};
use serde_json::{Value, json};

const AVRO: &str = "AVRO";
const JSON: &str = "JSON";
const PROTOBUF: &str = "PROTOBUF";

/// A registry with the records that it has replayed.
#[derive(Default)]
struct Log {
    registry: Registry,
    records: Vec<Record>,
}

impl Log {
    fn append(&mut self, record: Record) {
        self.registry.replay(&record.key, record.value.as_deref()).unwrap();
        self.records.push(record);
    }

    /// Appends a record of another registry. Null is a tombstone.
    fn foreign(&mut self, key: &str, value: Value) {
        self.append(Record {
            key: key.to_owned().into(),
            value: (!value.is_null()).then(|| value.to_string().into()),
        });
    }

    /// Loads a new registry from the last record of each key, without tombstones.
    fn compacted(&self) -> Self {
        let mut log = Self::default();
        for (index, record) in self.records.iter().enumerate() {
            if record.value.is_some() && self.records[index + 1..].iter().all(|later| later.key != record.key)
            {
                log.append(record.clone());
            }
        }
        log
    }

    /// `route` is the method and the path with the query.
    fn call_as(
        &mut self,
        allows: &dyn Fn(Need<'_>) -> bool,
        route: &str,
        body: &Value,
    ) -> Result<Value, Error> {
        let (method, target) = route.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let (method, path, query) = (method.to_owned(), path.to_owned(), query.to_owned());
        let accepts_new_fields = query.contains("newFields");
        let request = Request { method, path, query, body: body.to_string().into(), accepts_new_fields };
        let outcome = self.registry.handle(&request, allows)?;
        outcome.records.into_iter().for_each(|record| self.append(record));
        Ok(serde_json::from_str(&outcome.reply).unwrap_or_else(|_| outcome.reply.into()))
    }

    fn call(&mut self, route: &str, body: &Value) -> Result<Value, Error> {
        self.call_as(&|_| true, route, body)
    }

    #[track_caller]
    fn ok(&mut self, route: &str) -> Value {
        self.call(route, &Value::Null).unwrap()
    }

    #[track_caller]
    fn code(&mut self, route: &str) -> u32 {
        self.call(route, &Value::Null).unwrap_err().code
    }

    fn register(&mut self, subject: &str, body: &Value) -> Result<i64, Error> {
        Ok(self.call(&format!("POST /subjects/{subject}/versions"), body)?["id"].as_i64().unwrap())
    }

    fn set_level(&mut self, level: &str) {
        self.call("PUT /config", &json!({"compatibility": level})).unwrap();
    }
}

fn schema(format: &str, text: &str) -> Value {
    json!({"schemaType": format, "schema": text})
}

/// An Avro record with these fields.
fn record(fields: &str) -> Value {
    schema(AVRO, &format!(r#"{{"type": "record", "name": "Order", "fields": [{fields}]}}"#))
}

fn proto(body: &str) -> Value {
    schema(PROTOBUF, &format!("syntax = \"proto3\"; {body}"))
}

/// Different numbers give different schemas, which are all compatible.
fn numbered(number: usize) -> Value {
    schema(AVRO, &format!(r#"{{"type": "string", "number": {number}}}"#))
}

fn referring(mut body: Value, name: &str, subject: &str, version: i32) -> Value {
    body["references"] = json!([{"name": name, "subject": subject, "version": version}]);
    body
}
