//! `millrace groups describe`.

use std::time::Duration;

use clap::Args;
use millrace_client::{GroupMember, MemberEpoch, units};
use millrace_monitoring::groups::Explain;
use serde_json::{Value, json};

use super::verdict::{self, Histories};
use crate::cluster::groups::declared::describe_declared;
use crate::cluster::groups::describe::{describe_any, existing, is_missing};
use crate::cluster::groups::lag::{Described, GroupLag, PartitionLag, read_lags};
use crate::cluster::groups::share::dead_letter_problems;
use crate::session::{Session, completion};
use crate::terminal::failure::Failure;
use crate::terminal::screen::Screen;
use crate::terminal::style::Tone;
use crate::terminal::table::{Cell, Table, left, right, shown_if};

#[derive(Debug, Clone, Args)]
pub(super) struct DescribeArgs {
    /// Names of the groups
    #[arg(add = completion::groups(), required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Include the members, also those without partitions
    #[arg(short, long)]
    members: bool,
    /// Refresh until Ctrl-C, and estimate when the group has caught up
    #[arg(short, long)]
    watch: bool,
}

/// Interval between two refreshes.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn run(
    session: &Session,
    args: &DescribeArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let mut histories = Histories::new();
    let mut groups = read(session, &args.groups).await?;
    let mut newest: Option<Session> = None;
    loop {
        let described = groups.iter_mut().flatten().collect();
        histories.judge(newest.as_ref().unwrap_or(session), described).await;
        if args.watch && screen.is_terminal() {
            // Move the cursor to the top left and clear the screen.
            screen.io().print("\x1b[H\x1b[J");
        }
        show(&groups, args, screen);
        groups.iter().flatten().flat_map(GroupLag::warnings).for_each(|warning| screen.warn(warning));
        let shares = groups.iter().flatten().filter(|lag| lag.is_share()).map(|lag| lag.group.group.clone());
        for problem in dead_letter_problems(newest.as_ref().unwrap_or(session), shares.collect()).await {
            screen.warn(problem);
        }
        screen.io().flush();
        if !args.watch || screen.io().is_broken() {
            return groups.into_iter().try_for_each(|group| group?.check_known());
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
        groups = match newest.as_ref().unwrap_or(session).reconnect().await {
            Ok(session) => read(newest.insert(session), &args.groups).await?,
            Err(failure) => vec![Err(failure); args.groups.len()],
        };
    }
}

/// Fails for a group that does not exist.
async fn read(session: &Session, names: &[String]) -> Result<Vec<Described>, Failure> {
    let mut groups = find(session, names).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    read_lags(session, &mut groups).await?;
    Ok(groups)
}

/// The groups without their lags. The outer error is that of a group that does not exist.
pub(super) async fn find(session: &Session, names: &[String]) -> Vec<Result<Described, Failure>> {
    let mut groups = Vec::with_capacity(names.len());
    for (name, group) in describe_any(session, names.to_vec()).await {
        let declared =
            if is_missing(&group) { describe_declared(session.admin(), &name).await } else { None };
        groups.push(match declared.map_or(group, Ok) {
            Err(error) if error.is_retriable() => {
                Ok(Err(Failure::with_context(format!("group '{name}'"), error)
                    .hint("its coordinator is not available; `millrace cluster health` shows why")))
            }
            group => existing(session, &name, group).await.map(|group| Ok(GroupLag::new(group))),
        });
    }
    groups
}

fn show(groups: &[Described], args: &DescribeArgs, screen: &mut Screen<'_>) {
    let groups = groups.iter().zip(&args.groups);
    if screen.is_json() {
        let unknown =
            |name| json!({ "group": name, "state": "Unknown", "lag": null, "max_lag_seconds": null });
        screen.json(
            &groups.map(|(lag, name)| lag.as_ref().map_or_else(|_| unknown(name), json)).collect::<Value>(),
        );
        return;
    }
    for (at, (lag, name)) in groups.enumerate() {
        if at > 0 {
            screen.line("");
        }
        let Ok(lag) = lag else {
            screen.fields(&[
                ("group", name.clone()),
                ("state", "unknown".to_owned()),
                ("lag", "unknown".to_owned()),
            ]);
            continue;
        };
        let mut fields = fields(lag);
        fields.extend(verdict::trend(&lag.verdict).filter(|_| args.watch).map(|trend| ("trend", trend)));
        screen.fields(&fields);
        if !lag.partitions.is_empty() {
            screen.line("");
            screen.table(&lag_table(lag));
        }
        if args.members && !lag.group.members.is_empty() {
            screen.line("");
            screen.table(&member_table(lag));
        }
    }
}

fn json(lag: &GroupLag) -> Value {
    let group = &lag.group;
    let member = |member: &GroupMember| {
        let mut json = json!({
            "member_id": member.member_id,
            "instance_id": member.group_instance_id,
            "client_id": member.client_id,
            "host": member.host.trim_start_matches('/'),
            "partitions": member.assignment.len(),
            "topics": member.subscription,
        });
        if let Some(epoch) = member_epoch(lag, member) {
            json["epoch"] = json!(epoch.epoch);
            json["target_partitions"] = json!(epoch.target_assignment.len());
            json["topic_regex"] = json!(epoch.subscribed_regex);
            json["upgraded"] = json!(epoch.is_upgraded);
        }
        json
    };
    let mut json = json!({
        "type": lag.kind.name(),
        "group": group.group,
        "state": group.state,
        "protocol_type": group.protocol_type,
        "assignor": group.protocol,
        "coordinator": group.coordinator.id,
        "lag": lag.records(),
        "max_lag_seconds": lag.seconds(),
        "members": group.members.iter().map(member).collect::<Value>(),
        "partitions": lag.partitions,
    });
    verdict::add_json(&mut json, &lag.verdict);
    if let Some(topics) = &lag.topics {
        json["lost_records"] = json!(lag.lost_records());
        json["partitions_at_risk"] = json!(topics.iter().map(|topic| topic.at_risk.len()).sum::<usize>());
        json["partitions_beyond_end"] =
            json!(topics.iter().map(|topic| topic.beyond_end.len()).sum::<usize>());
    }
    if let Some(epochs) = &lag.epochs {
        json["group_epoch"] = json!(epochs.group);
        json["assignment_epoch"] = json!(epochs.assignment);
    }
    json
}

fn member_epoch<'a>(lag: &'a GroupLag, member: &GroupMember) -> Option<&'a MemberEpoch> {
    lag.epochs.as_ref()?.members.get(&member.member_id)
}

fn fields(lag: &GroupLag) -> Vec<(&'static str, String)> {
    let group = &lag.group;
    let node = &group.coordinator;
    let mut fields = vec![
        ("group", group.group.clone()),
        ("type", lag.kind.name().to_owned()),
        ("state", group.state.clone()),
        ("members", group.members.len().to_string()),
        ("coordinator", format!("{} ({}:{})", node.id, node.host, node.port)),
    ];
    if !group.protocol.is_empty() {
        fields.push(("assignor", group.protocol.clone()));
    }
    if let Some(epochs) = &lag.epochs {
        fields.push(("epoch", format!("{} (target assignment: {})", epochs.group, epochs.assignment)));
    }
    let age = lag.seconds().filter(|seconds| *seconds > 0.0);
    let age = age.map_or(String::new(), |seconds| format!(", the oldest {} ago", duration(seconds)));
    let bound = if lag.is_upper_bound() { "up to " } else { "" };
    fields.push(("lag", format!("{bound}{}{age}", lag.total(|sum| units::plural(sum, "record")))));
    if let lost @ 1.. = lag.lost_records() {
        fields.push(("lost", units::plural(lost, "record")));
    }
    fields.push(("verdict", lag.verdict.verdict().name().to_owned()));
    if !lag.verdict.verdict().is_good() || lag.verdict.caveat().is_some() {
        fields.push(("why", lag.verdict.explain()));
    }
    fields.extend(lag.verdict.record_command().map(|command| ("next record", command)));
    fields.extend(lag.verdict.notes().into_iter().map(|note| ("note", note)));
    if let Some(risk) = lag.verdict.explain_endangered() {
        fields.push(("risk", risk));
        let remedy = "Keep the members and partitions until it commits there, or set its offsets with `millrace groups reset`. \
                      Members with auto.offset.reset=earliest skip nothing";
        fields.push(("remedy", remedy.to_owned()));
    }
    fields
}

fn lag_table(group: &GroupLag) -> Table {
    let is_share = group.is_share();
    let rows: Vec<(&PartitionLag, &[GroupMember])> =
        group.partitions.iter().map(|lag| (lag, &group.group.members[..])).collect();
    Table::new(
        &rows,
        &[
            left("TOPIC", |(lag, _)| Cell::name(&lag.topic)),
            right("PARTITION", |(lag, _)| lag.partition.into()),
            right(if is_share { "START" } else { "COMMITTED" }, |(lag, _)| Cell::optional(lag.committed)),
            right(
                "END",
                |(lag, _)| if lag.is_deleted { Cell::optional(lag.end) } else { Cell::known(lag.end) },
            ),
            right("LAG", |(lag, _)| {
                lag.records().map_or_else(Cell::unknown, |_| Cell::warn_unless_zero(lag.lag))
            }),
            right("LAG TIME", |(lag, _)| {
                lag.records().map_or_else(Cell::unknown, |_| lag_time(lag.lag_seconds))
            }),
            shown_if(!is_share, left("CLIENT", |(lag, _)| Cell::optional(lag.client_id.as_ref()))),
            shown_if(!is_share, left("HOST", |(lag, _)| Cell::optional(lag.host.as_ref()))),
            shown_if(
                is_share,
                right("MEMBERS", |(lag, members)| {
                    let partition = lag.name();
                    members.iter().filter(|member| member.assignment.contains(&partition)).count().into()
                }),
            ),
        ],
    )
}

fn member_table(lag: &GroupLag) -> Table {
    let rows: Vec<_> = lag.group.members.iter().map(|member| (member, member_epoch(lag, member))).collect();
    let has_epochs = lag.epochs.is_some();
    let is_consumer_protocol = has_epochs && !lag.is_share();
    Table::new(
        &rows,
        &[
            left("CLIENT", |(member, _)| Cell::name(&member.client_id)),
            left("MEMBER", |(member, _)| Cell::toned(&member.member_id, Tone::Faint)),
            shown_if(
                !lag.is_share(),
                left("INSTANCE", |(member, _)| Cell::optional(member.group_instance_id.as_ref())),
            ),
            left("HOST", |(member, _)| member.host.trim_start_matches('/').into()),
            shown_if(
                is_consumer_protocol,
                left("TYPE", |(_, epoch)| {
                    Cell::known(
                        epoch
                            .and_then(|it| it.is_upgraded)
                            .map(|is_upgraded| if is_upgraded { "consumer" } else { "classic" }),
                    )
                }),
            ),
            shown_if(has_epochs, right("EPOCH", |(_, epoch)| Cell::optional(epoch.map(|it| it.epoch)))),
            right("PARTITIONS", |(member, _)| member.assignment.len().into()),
            shown_if(
                is_consumer_protocol,
                right("TARGET", |(_, epoch)| Cell::optional(epoch.map(|it| it.target_assignment.len()))),
            ),
            left("SUBSCRIBED TO", |(member, epoch)| {
                let regex =
                    epoch.and_then(|it| it.subscribed_regex.as_ref()).map(|regex| format!("/{regex}/"));
                Vec::from_iter(member.subscription.iter().cloned().chain(regex)).join(",").into()
            }),
        ],
    )
}

/// A group state in its color.
pub(super) fn state(state: &str) -> Cell {
    let tone = match state {
        "Stable" => Tone::Good,
        "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling" => Tone::Warn,
        "Dead" => Tone::Bad,
        _ => Tone::Plain,
    };
    Cell::toned(state, tone)
}

/// The age of the first record that was not consumed.
pub(super) fn lag_time(seconds: Option<f64>) -> Cell {
    match seconds {
        Some(seconds) if seconds > 0.0 => Cell::toned(duration(seconds), Tone::Warn),
        seconds => Cell::optional(seconds.map(|_| 0)),
    }
}

fn duration(seconds: f64) -> String {
    units::duration((seconds * 1000.0) as i64)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::terminal::io::Io;
    use crate::terminal::screen::OutputArgs;
    use expect_test::expect;
    use millrace_client::{BrokerNode, GroupDescription, TopicPartition};
    use millrace_monitoring::groups::{History, judge};
    use millrace_protocol::groups::{GroupKind, GroupVerdict};

    pub(in super::super) fn sample() -> GroupLag {
        let partition = |partition, committed, lag, lag_seconds, client_id: Option<&str>| PartitionLag {
            topic: "orders".into(),
            partition,
            committed,
            leader_epoch: None,
            end: Some(120),
            lag: Some(lag),
            lag_seconds,
            client_id: client_id.map(str::to_owned),
            member_id: client_id.map(|id| format!("{id}-7")),
            host: client_id.map(|_| "127.0.0.1".to_owned()),
            is_deleted: false,
            is_denied: false,
        };
        let group = GroupDescription {
            group: "billing".into(),
            state: "Stable".into(),
            protocol_type: "consumer".into(),
            protocol: "range".into(),
            coordinator: BrokerNode { id: 1, host: "127.0.0.1".into(), port: 9092, rack: None },
            members: vec![GroupMember {
                member_id: "app-7".into(),
                group_instance_id: None,
                client_id: "app".into(),
                host: "/127.0.0.1".into(),
                assignment: vec![TopicPartition::new("orders", 0), TopicPartition::new("orders", 1)],
                subscription: vec!["orders".into()],
            }],
        };
        let partitions = vec![
            partition(0, Some(120), 0, Some(0.0), Some("app")),
            partition(1, Some(20), 100, Some(12.5), Some("app")),
            partition(2, None, 120, None, None),
        ];
        let verdict = GroupVerdict::default();
        let mut lag =
            GroupLag { group, kind: GroupKind::Classic, epochs: None, partitions, topics: None, verdict };
        lag.verdict = judge(&mut History::default(), &verdict::sample(&lag, 0), None);
        lag
    }

    #[test]
    fn describes_a_group() {
        let lag = sample();
        let (mut io, captured) = Io::captured(b"");
        let mut screen = Screen::new(&mut io, &OutputArgs::default());
        screen.fields(&fields(&lag));
        screen.table(&lag_table(&lag));
        screen.table(&member_table(&lag));
        expect![[r#"
            group        billing
            type         classic
            state        Stable
            members      1
            coordinator  1 (127.0.0.1:9092)
            assignor     range
            lag          220 records, the oldest 12.5 s ago
            verdict      not-measured
            why          Has unread records; its speed is not known yet
            TOPIC   PARTITION  COMMITTED  END  LAG  LAG TIME  CLIENT  HOST
            orders          0        120  120    0         0  app     127.0.0.1
            orders          1         20  120  100    12.5 s  app     127.0.0.1
            orders          2          -  120  120         -  -       -
            CLIENT  MEMBER  INSTANCE  HOST       PARTITIONS  SUBSCRIBED TO
            app     app-7   -         127.0.0.1           2  orders
        "#]]
        .assert_eq(&captured.out());
    }

    #[test]
    fn describes_a_group_as_json() {
        let mut lag = sample();
        lag.partitions.truncate(1);
        expect![[r#"{"assignor":"range","coordinator":1,"group":"billing","lag":0,"max_lag_seconds":0.0,"members":[{"client_id":"app","host":"127.0.0.1","instance_id":null,"member_id":"app-7","partitions":2,"topics":["orders"]}],"partitions":[{"client_id":"app","committed":120,"end":120,"host":"127.0.0.1","lag":0,"lag_seconds":0.0,"member_id":"app-7","partition":0,"topic":"orders"}],"protocol_type":"consumer","state":"Stable","type":"classic","verdict":"not-measured","wait_seconds":0.0,"why":"Has unread records; its speed is not known yet"}"#]]
            .assert_eq(&json(&lag).to_string());
    }
}
