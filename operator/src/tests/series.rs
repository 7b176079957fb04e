//! The dashboard and the alerts query only metrics that the operator or the brokers expose, and the manual lists the
//! operator's.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use millrace_client::{Admin, Client, ClientConfig, CommittedOffset, TopicPartition};
use millrace_tests::manual::{check_page, metrics_table};
use millrace_tests::{Millrace, free_port, local_address, paths, records, until};
use serde_json::Value;

use crate::kafka::connect::connect;
use crate::kafka::groups::{self, DeadLetterTopic, GroupObservation, GroupQuery, Position, ShareSupport};
use crate::kafka::monitor::{Health, TopicStats};
use crate::kafka::record_times::RecordTimes;
use crate::model::conditions::is_true;
use crate::model::resource::ObjectKey;
use crate::runtime::metrics::{Gauges, Metrics};
use crate::runtime::objects::{GroupScaling, ObjectState};

/// The metric names in a PromQL expression.
fn names(expression: &str) -> BTreeSet<String> {
    let word = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let words = expression.split(|letter: char| !word(letter));
    words
        .filter(|word| word.starts_with("kafka_") || word.starts_with("millrace_"))
        .map(str::to_owned)
        .collect()
}

fn dashboard() -> Value {
    let path = paths::repository().join("charts/millrace/dashboards/millrace.json");
    serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

fn queried_by_the_dashboard() -> BTreeSet<String> {
    let dashboard = dashboard();
    let mut queried: BTreeSet<String> =
        panels().iter().flat_map(|(_, target)| names(target["expr"].as_str().unwrap())).collect();
    for variable in dashboard["templating"]["list"].as_array().unwrap() {
        queried.extend(names(variable["definition"].as_str().unwrap_or_default()));
    }
    for annotation in dashboard["annotations"]["list"].as_array().unwrap() {
        queried.extend(names(annotation["expr"].as_str().unwrap()));
    }
    assert!(queried.len() > 10, "{queried:?}");
    queried
}

/// The queries of all panels, with the title of the panel.
fn panels() -> Vec<(String, Value)> {
    let panels = dashboard()["panels"].as_array().unwrap().clone();
    let panels =
        panels.into_iter().flat_map(|panel| panel["panels"].as_array().cloned().unwrap_or(vec![panel]));
    let targets = panels.flat_map(|panel| {
        let title = panel["title"].as_str().unwrap().to_owned();
        let targets = panel["targets"].as_array().cloned().unwrap_or_default();
        targets.into_iter().map(move |target| (title.clone(), target))
    });
    targets.collect()
}

fn queried_by_the_alerts() -> BTreeSet<String> {
    let path = paths::repository().join("charts/millrace/templates/prometheusrule.yaml");
    let text = std::fs::read_to_string(path).unwrap();
    // Without texts and template expressions.
    let lines = text
        .lines()
        .filter(|line| !["alert:", "summary:", "description:"].iter().any(|key| line.contains(key)));
    let outside = lines.flat_map(|line| {
        line.split("{{").enumerate().map(|(number, part)| match part.split_once("}}") {
            Some((_, rest)) if number > 0 => rest,
            _ => part,
        })
    });
    let queried: BTreeSet<String> = outside.flat_map(names).collect();
    assert!(queried.contains("millrace_consumer_group_lagging"), "{queried:?}");
    queried
}

fn series(page: &str) -> BTreeSet<String> {
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let names = types.flat_map(|line| {
        let mut words = line.split_whitespace();
        let (name, kind) = (words.next().unwrap(), words.next().unwrap());
        let parts: &[&str] = if kind == "histogram" { &["_bucket", "_sum", "_count"] } else { &[""] };
        parts.iter().map(move |part| format!("{name}{part}"))
    });
    names.collect()
}

/// The response of `/metrics` when each metric has a value.
fn metrics_of_the_operator() -> String {
    let (metrics, key) = (Metrics::new().unwrap(), ObjectKey::new("n", "o"));
    let _in_progress = metrics.reconcile_started("Topic");
    let mut state = ObjectState::default();
    state.succeeded(1.0);
    state.certificate_expiry = Some(1.0);
    state.set_conditions(&[is_true("Stalled", "NoProgress", "")]);
    state.has_deleted_claim = true;
    let topic = TopicStats {
        records_in_per_second: Some(1.0),
        bytes_in_per_second: Some(1.0),
        bytes_out_per_second: Some(1.0),
        size_bytes: Some(1),
        lag_records: Some(1),
        ..TopicStats::default()
    };
    let position = Position { committed: Some(0), ..Position::default() };
    let positions = [(TopicPartition::new("orders", 0), position)].into();
    let share = Some(ShareSupport { dead_letters: Some(DeadLetterTopic::Ready), ..ShareSupport::default() });
    let group = GroupObservation { positions, share, ..GroupObservation::default() };
    let mut gauges = Gauges::default();
    gauges.set_object("Topic", &key, &state);
    gauges.set_cluster(&key, &Health::Reachable);
    gauges.set_expiry(&key, "brokers", 1);
    gauges.set_topic(&key, "main", "orders", &topic);
    gauges.set_group(&key, "main", "readers", &group, Some(1.0), Some(true));
    let scaling = GroupScaling {
        desired_replicas: Some(1),
        max_replicas: 0,
        member_capacity: Some(1.0),
        target_seconds: Some(1),
    };
    gauges.set_scaling(&key, "main", "readers", scaling);
    metrics.page(gauges).unwrap().collect()
}

#[test]
fn the_page_of_metrics_is_current() {
    let metrics = metrics_table(&metrics_of_the_operator()).unwrap();
    // A gauge without a value is absent, so a new one needs a value in `metrics_of_the_operator`.
    let source = include_str!("../runtime/metrics.rs").split("#[cfg(test)]").next().unwrap();
    for name in source.split('"').filter(|text| text.starts_with("millrace_")) {
        assert!(metrics.contains(&format!("`{name}`")), "{name} has no value");
    }
    let page = format!(
        "# Metrics of the operator

The operator serves these at `/metrics` on port 8080. The series of topics and groups exist for those with a Topic or \
ConsumerGroup resource. The brokers have [their own metrics](metrics.md).

With that port of its pod forwarded to your machine:

```sh
curl -s localhost:8080/metrics
```

{metrics}"
    );
    check_page(
        "broker/docs/reference/operator-metrics.md",
        "-p millrace-operator --lib page_of_metrics",
        &page,
    );
}

fn series_of_a_broker() -> BTreeSet<String> {
    let http = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let (plain, login) = (local_address(), local_address());
    let listeners = format!("listeners=PLAINTEXT://{plain},SASL_PLAINTEXT://{login}");
    let store = tempfile::tempdir().unwrap();
    let backup = format!("object.storage.url=file://{}", store.path().display());
    let settings =
        [&format!("http.listen={http}"), &listeners, &backup, "sasl.enabled.mechanisms=SCRAM-SHA-512"];
    let broker = Millrace::start_at(plain, &settings);
    broker.create_topic("orders", &[]);
    let mut connection = broker.connect();
    let response = records::produce(&mut connection, "orders", records::batch(&[b"a", b"b"]));
    assert!(response.error_code.is_ok(), "{response:?}");
    // The metric for errors exists after the first one.
    let response = records::produce(&mut connection, "missing", records::batch(&[b"a"]));
    assert!(response.error_code.is_err(), "{response:?}");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let admin = connect(&broker.address.to_string()).unwrap();
        let offsets = vec![(TopicPartition::new("orders", 0), CommittedOffset::at(1))];
        admin.alter_group_offsets("readers", offsets).await.unwrap().remove(0).1.unwrap();
        // The one for failed logins exists after the first one.
        let unknown = ClientConfig::from_properties([
            ("bootstrap.servers", login.to_string().as_str()),
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "SCRAM-SHA-512"),
            ("sasl.username", "unknown"),
            ("sasl.password", "wrong"),
        ]);
        Admin::new(Client::new(unknown.unwrap()).unwrap()).describe_cluster().await.unwrap_err();
    });
    until("the broker exposes the group", || {
        let names = series(&get(http, "/metrics")?);
        names.contains("kafka_consumergroup_lag").then_some(names)
    })
}

fn get(address: SocketAddr, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").ok()?;
    let mut page = String::new();
    stream.read_to_string(&mut page).ok()?;
    Some(page)
}

#[test]
fn all_queried_metrics_exist() {
    let mut existing = series(&metrics_of_the_operator());
    existing.extend(series_of_a_broker());
    let mut queried = queried_by_the_dashboard();
    queried.extend(queried_by_the_alerts());
    let missing: Vec<&String> = queried.difference(&existing).collect();
    assert!(missing.is_empty(), "unknown metrics: {missing:?}");
}

/// The operator polls all ConsumerGroups, so each error that it causes would stay on the dashboard.
#[test]
fn observing_groups_without_members_causes_only_an_error_that_the_dashboard_ignores() {
    let http = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let broker = Millrace::start(&[&format!("http.listen={http}")]);
    broker.create_topic("orders", &[]);
    let errors = || {
        let page = get(http, "/metrics").unwrap();
        let lines =
            page.lines().filter_map(|it| it.strip_prefix("kafka_network_requestmetrics_errors_total"));
        lines.map(str::to_owned).collect::<BTreeSet<_>>()
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let admin = runtime.block_on(async { connect(&broker.address.to_string()).unwrap() });
    let offsets = [(TopicPartition::new("orders", 0), 0)].into();
    runtime.block_on(groups::commit(&admin, "left", &offsets, "")).unwrap();
    let queries = ["left", "not-joined"].map(|group| GroupQuery {
        group: group.to_owned(),
        topics: Some(["orders".to_owned()].into()),
        ..GroupQuery::default()
    });
    let observe = || {
        let observed = runtime.block_on(groups::observe(&admin, &queries, &mut RecordTimes::default()));
        observed.into_iter().map(|group| group.unwrap().state).collect::<Vec<_>>()
    };
    // The first requests wait for the coordinators to load.
    observe();
    let before = errors();
    assert_eq!(observe(), ["Empty", "Dead"]);
    let after = errors();
    let counted: Vec<_> = after.difference(&before).map(|line| line.split_once(' ').unwrap().0).collect();
    assert_eq!(
        counted,
        ["ConsumerGroupDescribe", "DescribeGroups"]
            .map(|api| format!(r#"{{error="GROUP_ID_NOT_FOUND",request="{api}"}}"#))
    );
}

/// Except for metrics about the operator itself.
#[test]
fn all_panels_select_a_cluster() {
    for (title, target) in panels() {
        let (queried, legend) = (target["expr"].as_str().unwrap(), target["legendFormat"].as_str().unwrap());
        let of_brokers = [
            "kafka_",
            "millrace_backup_",
            "millrace_restore_",
            "millrace_certificate_",
            "millrace_client_",
            "millrace_connections_",
            "millrace_disk_",
            "millrace_group_",
            "millrace_open_transaction_",
            "millrace_transactions_",
            "millrace_throttle",
            "millrace_request_",
            "millrace_ready",
            "millrace_controller_",
            "millrace_quorum_",
            "millrace_registered_",
            "millrace_replicas_",
            "millrace_share_",
            "millrace_dead_letters_",
        ];
        for selector in of_brokers.iter().flat_map(|name| queried.split(name).skip(1)) {
            let labels = selector.split_once('{').and_then(|(_, rest)| rest.split_once('}')).unwrap().0;
            let chosen = r#"namespace=~"$namespace", app_kubernetes_io_instance=~"$cluster""#;
            assert!(labels.starts_with(chosen), "{title}: {queried}");
            let has_cluster = legend.ends_with(" $where") || title == "Brokers";
            assert!(legend.is_empty() || has_cluster, "{title}: {legend}");
        }
        for (label, variable) in [("{{topic}}", "$topic"), ("{{consumergroup}}", "$group")] {
            let mut selectors = queried.split("kafka_").skip(1).map(|rest| rest.split_once('}').unwrap().0);
            assert!(
                !legend.contains(label) || selectors.all(|it| it.contains(variable)),
                "{title}: {queried}"
            );
        }
        for selector in queried.split("millrace_resource_ready").skip(1) {
            assert!(selector.starts_with(r#"{namespace=~"$namespace"}"#), "{title}: {queried}");
        }
    }
}

/// Grafana's grid has 24 columns.
#[test]
fn panels_fill_the_width_and_do_not_overlap() {
    let dashboard = dashboard();
    check_grid(&dashboard["panels"], 0);
    for row in dashboard["panels"].as_array().unwrap().iter().filter(|panel| panel["collapsed"] == true) {
        check_grid(&row["panels"], row["gridPos"]["y"].as_u64().unwrap() as usize + 1);
    }
}

fn check_grid(panels: &Value, top: usize) {
    let mut columns = [top; 24];
    let mut panels: Vec<_> = panels.as_array().unwrap().iter().collect();
    let of = |panel: &Value, field: &str| panel["gridPos"][field].as_u64().unwrap() as usize;
    panels.sort_by_key(|panel| (of(panel, "y"), of(panel, "x")));
    for panel in panels {
        let (x, y) = (of(panel, "x"), of(panel, "y"));
        let below = &mut columns[x..x + of(panel, "w")];
        assert!(
            below.iter().all(|end| *end == y),
            "{} leaves a gap or overlaps another panel",
            panel["title"]
        );
        below.fill(y + of(panel, "h"));
    }
    assert!(columns.iter().all(|end| *end == columns[0]), "the last line is not full: {columns:?}");
}
