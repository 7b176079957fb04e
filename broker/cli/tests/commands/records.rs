//! `millrace produce` and `millrace consume`.

use std::process::{Command, Stdio};

use millrace_tests::{paths, until};
use serde_json::json;

use crate::support::{Broker, KEEP_OLD_RECORDS, each_broker, kafka_tool};

fn produce(broker: &Broker, topic: &str, lines: &str) {
    broker.run(&format!("topics create {topic} --if-not-exists")).ok();
    broker.run_with(&format!("produce {topic}"), lines.as_bytes()).ok();
}

#[test]
fn keys_keep_their_order_over_many_partitions() {
    each_broker(|broker| {
        broker.run("topics create spread -p 100").ok();
        let written: Vec<String> =
            (0..5_000).map(|number| format!("{:03}:{number:04}", number % 500)).collect();
        // The producer has to wait for memory.
        broker.run_with("produce spread -K : -X buffer.memory=100000", written.join("\n").as_bytes()).ok();
        let printed = broker.run(r"consume spread --from-beginning -e -f %k:%v\n").ok();
        let (mut read, mut expected) = (Vec::from_iter(printed.lines()), written);
        read.sort_by(|first, second| first[..3].cmp(&second[..3]));
        expected.sort();
        assert_eq!(read, expected);
    });
}

#[test]
fn consumes_lines_as_produced() {
    each_broker(|broker| {
        broker.run("topics create lines -p 1").ok();
        let written = broker.run_with("produce lines -K : -H source=test -z lz4", b"a:one\nb:two:2\nc:\n");
        assert_eq!(written.err, "3 records written to lines-0 at offsets 0 to 2\n");
        assert_eq!(broker.run("consume lines --from-beginning -e").ok(), "one\ntwo:2\n\n");
        let read = broker.run("consume lines --from earliest -e -o json").json_lines();
        assert_eq!(read.len(), 3);
        assert_eq!(
            (&read[1]["key"], &read[1]["value"], &read[1]["offset"]),
            (&json!("b"), &json!("two:2"), &json!(1))
        );
        assert_eq!(read[1]["headers"], json!([{ "key": "source", "value": "test" }]));
        assert_eq!(read[1]["timestamp_type"], "CreateTime");
        let text = broker.run(r"consume lines --from 1 -n 2 -f %t-%p@%o:%k=%v;%h\n").ok();
        assert_eq!(text, "lines-0@1:b=two:2;source=test\nlines-0@2:c=;source=test\n");
        assert_eq!(broker.run("consume lines --from -1 -e -f %o").ok(), "2");
        let verbose = broker.run("consume lines --from 0 -n 1 -v").ok();
        assert!(verbose.starts_with("lines-0@0  20"), "{verbose}");
        assert!(verbose.ends_with("key \"a\"  value \"one\"  source: \"test\"\n"), "{verbose}");
    });
}

#[test]
fn a_pipe_copies_a_topic() {
    each_broker(|broker| {
        broker.run(&format!("topics create original copy -p 3 {KEEP_OLD_RECORDS}")).ok();
        let lines = concat!(
            r#"{"key":"k1","value":"text","partition":0,"timestamp_ms":1700000000000,"headers":{"h":"1"}}"#,
            "\n",
            r#"{"key_hex":"ff00","value_hex":"0a0d80","partition":1,"timestamp_ms":1700000000001}"#,
            "\n",
            r#"{"key":"gone","value":null,"partition":2,"timestamp_ms":1700000000002}"#,
            "\n",
        );
        broker.run_with("produce original --format json", lines.as_bytes()).ok();
        let original = broker.run("consume original --from-beginning -e -o json");
        broker.run_with("produce copy --format json", original.out.as_bytes()).ok();
        let mut records =
            [original.json_lines(), broker.run("consume copy --from earliest -e -o json").json_lines()];
        for record in records.iter_mut().flatten() {
            record.as_object_mut().unwrap().remove("topic");
        }
        for list in &mut records {
            list.sort_by_key(|record| record["partition"].as_i64());
        }
        assert_eq!(records[0].len(), 3);
        assert_eq!(records[0], records[1]);
        assert_eq!(records[0][1]["value_hex"], "0a0d80");
        assert_eq!(records[0][2]["value"], json!(null));
        assert_eq!(records[0][0]["timestamp_ms"], 1_700_000_000_000_i64);
    });
}

#[test]
fn starts_at_the_given_position() {
    each_broker(|broker| {
        broker.run(&format!("topics create paths -p 1 {KEEP_OLD_RECORDS}")).ok();
        let lines: String = (0..10)
            .map(|n| format!("{{\"value\":\"{n}\",\"timestamp_ms\":{}}}\n", 1_700_000_000_000_i64 + n * 1000))
            .collect();
        broker.run_with("produce paths --format json", lines.as_bytes()).ok();
        let from = |position: &str| {
            let read = broker.run(&format!("consume paths --from {position} -e -f %v")).ok();
            read.trim_end().to_owned()
        };
        assert_eq!(from("7"), "789");
        assert_eq!(from("-2"), "89");
        assert_eq!(from("-100"), "0123456789");
        assert_eq!(from("@1700000005500"), "6789");
        assert_eq!(from("2023-11-14T22:13:28Z"), "89");
        assert_eq!(from("latest"), "");
        assert_eq!(from("1h"), "", "all records are older");
        assert_eq!(broker.run("consume paths:0 --from 3 -n 2 -f %v").ok(), "34");
        let offsets = broker.run("offsets paths --at @1700000005500 --newest -o json").json();
        assert_eq!((&offsets[0]["first"], &offsets[0]["end"]), (&json!(0), &json!(10)));
        assert_eq!(offsets[0]["at"], json!({ "offset": 6, "timestamp_ms": 1_700_000_006_000_i64 }));
        assert_eq!(offsets[0]["newest"]["offset"], 9);
    });
}

#[test]
fn input_errors_name_the_line() {
    each_broker(|broker| {
        broker.run("topics create strict -p 1").ok();
        let cut = broker.run_with("produce strict -K :", b"a:1\nb\nc:3\n").failed(1);
        assert!(cut.contains("error: standard input:2: no \":\" between key and value"), "{cut}");
        assert!(cut.contains("1 record written to strict-0"), "earlier records are written: {cut}");
        let json = broker.run_with("produce strict --format json", br#"{"vale":"x"}"#).failed(1);
        assert!(json.contains("did you mean 'value'?"), "{json}");
        let absent = broker.run_with("produce strict -p 9", b"x\n").failed(1);
        assert!(absent.contains("'strict' has no partition 9"), "{absent}");
        let absent = br#"{"value":"x","partition":9}"#;
        let absent = broker.run_with("produce strict --format json", absent).failed(1);
        assert!(absent.contains("standard input:1: 'strict' has no partition 9"), "{absent}");
        let missing = broker.run("produce strict -f /no/such/file").failed(1);
        assert_eq!(missing, "error: /no/such/file: No such file or directory\n");
        let large = vec![b'x'; 2 << 20];
        let refused = broker.run_with("produce strict", &large).failed(1);
        assert!(refused.contains("raise max.request.size"), "{refused}");
        let refused = broker.run_with("produce strict -X max.request.size=10000000", &large).failed(1);
        assert!(
            refused.contains("1 record not written") && refused.contains("MESSAGE_TOO_LARGE"),
            "{refused}"
        );
        broker.run("topics create keyed -p 1 -c cleanup.policy=compact").ok();
        let keyless = broker.run_with("produce keyed", b"x\n").failed(1);
        assert!(keyless.contains("INVALID_RECORD") && keyless.contains("--key-separator"), "{keyless}");
        let beyond = broker.run("consume strict:4 -e").failed(1);
        assert_eq!(beyond, "error: 'strict' has no partition 4\n hint: valid partitions are 0 to 0\n");
    });
}

#[test]
fn produce_names_the_lines_that_are_not_written() {
    each_broker(|broker| {
        broker.run("topics create partly -p 2 -c cleanup.policy=compact").ok();
        let input = br#"{"key":"a","value":"1","partition":0}
{"key":"b","value":"2","partition":1}
{"value":"3","partition":1}
{"key":"d","value":"4","partition":0}
{"key":"e","value":"5","partition":1}"#;
        let error = broker.run_with("produce partly --format json -X linger.ms=5000", input).failed(1);
        assert!(error.contains("standard input:3 is invalid"), "{error}");
        assert!(error.contains("these lines have failed: standard input:2-3, 5\n"), "{error}");
        assert_eq!(broker.run("consume partly --from earliest -e -f %v").ok(), "14");
    });
}

#[test]
fn produces_from_several_files() {
    let directory = tempfile::tempdir().unwrap();
    let files = ["one", "two"].map(|name| directory.path().join(name));
    std::fs::write(&files[0], "a\nb\n").unwrap();
    std::fs::write(&files[1], "c").unwrap();
    each_broker(|broker| {
        broker.run("topics create files -p 1").ok();
        let line = format!("produce files -f {} -f {} -o json", files[0].display(), files[1].display());
        let written = broker.run(&line).json();
        assert_eq!((&written["records"], &written["failed"]), (&json!(3), &json!(0)));
        assert_eq!(written["partitions"][0]["last_offset"], 2);
        broker.run(&format!("produce files --format whole -f {}", files[0].display())).ok();
        assert_eq!(broker.run("consume files --from-beginning -e -f %v|").ok(), "a|b|c|a\nb\n|");
    });
}

#[test]
fn warns_before_a_topic_is_created_automatically() {
    each_broker(|broker| {
        produce(broker, "wellknown", "x\n");
        let made = broker.run_with("produce welknown", b"y\n");
        assert!(
            made.err.contains("warning: there is no topic 'welknown' yet (did you mean 'wellknown'?)"),
            "{made:?}"
        );
        assert_eq!(made.status, 0, "both brokers create topics on first use: {made:?}");
        assert_eq!(broker.run("consume welknown --from-beginning -e").ok(), "y\n");
    });
}

#[test]
fn the_console_consumer_warns_about_a_missing_topic() {
    each_broker(|broker| {
        let line = format!("--bootstrap-server {} --topic nowhere --timeout-ms 500", broker.address());
        let result = kafka_tool("kafka-console-consumer", &line);
        assert!(result.err.starts_with("warning: there is no topic 'nowhere' yet"), "{result:?}");
    });
}

/// Runs the real binary in a pipe.
#[test]
fn a_closed_pipe_is_not_a_failure() {
    let binary = paths::millrace();
    each_broker(|broker| {
        broker.run("topics create endless -p 1").ok();
        let lines: String =
            (0..50_000).map(|n| format!("a line that is long enough to fill pipes {n}\n")).collect();
        broker.run_with("produce endless", lines.as_bytes()).ok();
        let mut child = Command::new(&binary)
            .args(["consume", "endless", "--from-beginning", "-b", broker.address()])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        drop(child.stdout.take());
        let mut status = None;
        until("the consumer notices the closed pipe", || {
            status = child.try_wait().unwrap();
            status.map(|_| ())
        });
        let mut err = String::new();
        std::io::Read::read_to_string(&mut child.stderr.take().unwrap(), &mut err).unwrap();
        assert_eq!((status.unwrap().code(), err.as_str()), (Some(0), ""));
    });
}

/// After an interrupt the consumer commits the printed records and leaves its group.
#[test]
fn an_interrupted_consumer_leaves_its_group() {
    let binary = paths::millrace();
    each_broker(|broker| {
        produce(broker, "interrupted", "a\nb\n");
        let mut child = Command::new(&binary)
            .args([
                "consume",
                "interrupted",
                "-g",
                "interrupted-readers",
                "--from-beginning",
                "-b",
                broker.address(),
            ])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut out = child.stdout.take().unwrap();
        let mut seen = [0; 4];
        std::io::Read::read_exact(&mut out, &mut seen).unwrap();
        assert_eq!(&seen, b"a\nb\n");
        let pid = rustix::process::Pid::from_child(&child);
        rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
        let status = until("the consumer ends", || child.try_wait().unwrap());
        assert_eq!(status.code(), Some(130));
        let group = broker.run("groups describe interrupted-readers -o json").json();
        assert_eq!((&group[0]["state"], &group[0]["lag"]), (&json!("Empty"), &json!(0)), "{group}");
    });
}
