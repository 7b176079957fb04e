//! Share groups in `millrace consume`, `groups`, `config` and `cluster health`, and in Kafka's tools.

use millrace_tests::until;
use serde_json::{Value, json};

use crate::support::{Broker, each_broker, millrace};

/// A topic with the records 0 to 9, and a share group `NAME-workers` that starts before them.
fn prepare(broker: &Broker, name: &str) {
    broker.run(&format!("topics create {name} -p 1")).ok();
    broker.run_with(&format!("produce {name}"), b"0\n1\n2\n3\n4\n5\n6\n7\n8\n9\n").ok();
    broker.run(&format!("groups reset {name}-workers --queue --topic {name} --to earliest --yes")).ok();
}

fn describe(broker: &Broker, group: &str) -> Value {
    broker.run(&format!("groups describe {group} -o json")).json()[0].clone()
}

#[test]
fn records_are_accepted_released_and_rejected() {
    each_broker(|broker| {
        prepare(broker, "jobs");
        if broker.name == "Millrace" {
            broker.run("config set group jobs-workers share.retry.backoff.ms=0").ok();
        }
        let consume = |options: &str| broker.run(&format!("consume jobs --queue jobs-workers {options}"));
        assert_eq!(consume("-n 2 -f %v").ok(), "01");
        assert_eq!(consume("-n 1 -f %v --reject").ok(), "2");
        assert_eq!(consume("-n 1 -f %v --release").ok(), "3");
        let group = until("the dead letter is stored", || {
            Some(describe(broker, "jobs-workers")).filter(|group| group["lag"] != 8)
        });
        assert_eq!(
            (&group["type"], &group["state"], &group["lag"]),
            (&json!("share"), &json!("Empty"), &json!(7))
        );
        assert!(group["max_lag_seconds"].as_f64().unwrap() > 0.0, "{group}");
        let listed = broker.run("groups list jobs-workers -o json").json();
        assert_eq!((&listed[0]["type"], &listed[0]["lag"]), (&json!("share"), &json!(7)), "{listed}");
        let rest = consume("--until-end -o json").json_lines();
        let counts = Vec::from_iter(rest.iter().map(|record| record["delivery_count"].clone()));
        assert_eq!(counts, [2, 1, 1, 1, 1, 1, 1], "the commands have acquired only what they printed");
        let moved = broker.run("groups reset jobs-workers --to -1 --yes -o json").json();
        assert_eq!(moved[0]["to"], 9);
        assert_eq!(consume("--until-end -f %v").ok(), "9");
        assert_eq!(broker.run("groups delete jobs-workers --yes").ok(), "deleted group jobs-workers\n");
        assert!(broker.run("groups describe jobs-workers").failed(1).contains("there is no group"));
    });
}

#[test]
fn a_new_queue_gets_the_waiting_jobs_and_keeps_the_rejected_ones() {
    each_broker(|broker| {
        broker.run("topics create waiting -p 1").ok();
        broker.run_with("produce waiting", b"a\nb\n").ok();
        assert_eq!(broker.run("consume waiting --queue fresh --until-end --reject -f %v").ok(), "ab");
        assert_eq!(broker.run("consume dlq.fresh --from-beginning -n 2 -f %v").ok(), "ab");
    });
}

#[test]
fn an_active_share_group_is_described_but_not_changed() {
    each_broker(|broker| {
        prepare(broker, "tasks");
        let member = broker.clone();
        // It waits for an eleventh record.
        let worker = std::thread::spawn(move || {
            member.run("consume tasks --queue tasks-workers -n 11 -f %v -X client.id=worker").ok()
        });
        until("the records are finished", || (describe(broker, "tasks-workers")["lag"] == 0).then_some(()));
        let text = broker.run("groups describe tasks-workers -m").ok();
        assert!(text.contains("START  END  LAG  LAG TIME  MEMBERS") && text.contains("\nworker  "), "{text}");
        let refused = broker.run("groups reset tasks-workers --to earliest --yes").failed(1);
        assert!(refused.contains("stop them first: worker"), "{refused}");
        assert!(broker.run("groups delete tasks-workers --yes").failed(1).contains("NON_EMPTY_GROUP"));
        let members = broker.tool("kafka-share-groups", "--describe --members --group tasks-workers").ok();
        assert!(members.contains("/127.0.0.1  worker     1            tasks:0"), "{members}");
        broker.run_with("produce tasks", b"ten\n").ok();
        assert_eq!(worker.join().unwrap(), "0123456789ten");
    });
}

#[test]
fn commands_for_one_type_of_group_leave_the_other_alone() {
    each_broker(|broker| {
        prepare(broker, "typed");
        broker.run("groups reset typed-readers --topic typed --to 3 --yes").ok();
        let names = |tool| Vec::from_iter(broker.tool(tool, "--list").ok().lines().map(str::to_owned));
        let typed = |tool| Vec::from_iter(names(tool).into_iter().filter(|name| name.starts_with("typed-")));
        assert_eq!(typed("kafka-consumer-groups"), ["typed-readers"]);
        assert_eq!(typed("kafka-share-groups"), ["typed-workers"]);
        let described = broker.tool("kafka-consumer-groups", "--describe --group typed-workers");
        assert!(described.err.contains("group 'typed-workers' is a share group"), "{described:?}");
        let deleted = broker.tool("kafka-share-groups", "--delete --group typed-readers");
        assert!(deleted.err.contains("it is not a share group"), "{deleted:?}");
        assert!(broker.run("consume typed --queue typed-readers").failed(1).contains("not a share group"));
        broker.run("consume typed --group typed-workers").failed(1);
        broker.run("groups reset typed-readers --queue --topic typed --to 0 --yes").failed(1);
        assert_eq!(describe(broker, "typed-readers")["lag"], 7);
        for options in ["--from-beginning", "--group g", "-p 0", "--release --reject"] {
            broker.run(&format!("consume typed --queue typed-workers {options}")).failed(2);
        }
        broker.run("consume typed --release").failed(2);
        let refused =
            broker.run("consume typed --queue typed-workers -X auto.offset.reset=earliest").failed(2);
        assert!(refused.contains("set share.auto.offset.reset of the group"), "{refused}");
    });
}

#[test]
fn settings_and_dead_letter_topics_of_a_group() {
    let text = millrace("config explain share.auto.offset.reset", b"").ok();
    assert!(text.contains("a setting of a group") && text.contains("latest"), "{text}");
    each_broker(|broker| {
        prepare(broker, "mails");
        broker.run("config set group mails-workers share.record.lock.duration.ms=45s").ok();
        assert_eq!(
            broker.run("config get group mails-workers share.record.lock.duration.ms").ok(),
            "45000\n"
        );
        broker.run("config set group mails-workers share.delivery.count.limit=99").failed(1);
        broker.run("topics create dlq.mails -p 1 -c errors.deadletterqueue.group.enable=true").ok();
        broker.run("config set group mails-workers errors.deadletterqueue.topic.name=dlq.mails").ok();
        assert_eq!(broker.run("groups describe mails-workers").err, "");
        broker.run("config unset topic dlq.mails errors.deadletterqueue.group.enable").ok();
        let warned = broker.run("groups describe mails-workers").err;
        assert!(warned.contains("'dlq.mails' of group 'mails-workers' needs errors.dead"), "{warned}");
        broker.run("topics delete dlq.mails --yes").ok();
        // Other tests create topics, which have no leader for a moment.
        let health = broker.run("cluster health --wait").ok();
        assert!(health.contains("'dlq.mails' of group 'mails-workers' does not exist"), "{health}");
        let warned = broker.run("config set group mails-workers errors.deadletterqueue.topic.name=mails").err;
        assert!(warned.contains("must have a name that starts with 'dlq.'"), "{warned}");
    });
}
