//! `millrace clients`: shows which clients write and read, and which are throttled.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use millrace_client::{ClientError, Target, units};
use millrace_monitoring::traffic::{ClientRates, Counter, OTHER, client_rates, recent_rates};
use millrace_protocol::messages::describe_clients::{DescribeClientsRequest, DescribeClientsResponse};
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};

use crate::session::{Session, completion};
use crate::terminal::failure::Failure;
use crate::terminal::screen::Screen;
use crate::terminal::style::Tone;
use crate::terminal::table::{Cell, Table, left, right, shown_if};

/// How long the command waits for each response of a broker.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the command measures if a broker does not report its recent traffic.
const FALLBACK_INTERVAL: Duration = Duration::from_secs(5);

/// `millrace clients`.
#[derive(Debug, Clone, Args)]
pub struct ClientsArgs {
    /// Only the clients of this topic
    #[arg(short, long, add = completion::topics())]
    topic: Option<String>,
    /// Include the idle clients of the last day, the totals and the last use
    #[arg(short, long)]
    long: bool,
    /// Wait for this time and show its rates, instead of those of the last 30 to 60 seconds
    #[arg(long, value_name = "DURATION", value_parser = parse_interval)]
    interval: Option<Duration>,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = units::parse_duration(text)?;
    if interval < Duration::from_secs(1) {
        Err("the interval must be at least 1s".to_owned())
    } else {
        Ok(interval)
    }
}

/// Rates are per second.
#[derive(Debug, Serialize)]
struct Row {
    /// The user and the address are `None` in the row that sums up all other clients.
    user: Option<String>,
    client: String,
    /// The client ids that the row sums up, as in `2 ids, largest web-1`.
    folded: Option<String>,
    address: Option<String>,
    library: Option<String>,
    topic: Option<String>,
    bytes_in: f64,
    records_in: f64,
    bytes_out: f64,
    records_per_batch: Option<f64>,
    new_connections: f64,
    /// The fraction of the time in which the client was throttled, from 0 to 1.
    throttled: f64,
    quota: Option<&'static str>,
    total_bytes_in: i64,
    total_bytes_out: i64,
    last_used_ms: i64,
}

impl From<ClientRates> for Row {
    fn from(rates: ClientRates) -> Self {
        let given = |text: String| Some(text).filter(|text| !text.is_empty());
        Self {
            folded: rates.folded(),
            bytes_in: rates.bytes_in.round(),
            records_in: rates.records_in,
            bytes_out: rates.bytes_out.round(),
            records_per_batch: rates.records_per_batch(),
            new_connections: rates.connections,
            throttled: rates.throttled.map_or(0.0, |(part, _)| part),
            quota: rates.throttled.map(|(_, quota)| quota),
            total_bytes_in: rates.totals[Counter::BytesIn],
            total_bytes_out: rates.totals[Counter::BytesOut],
            last_used_ms: rates.last_used_ms,
            user: given(rates.key.user),
            client: rates.key.client,
            address: given(rates.key.address),
            library: given(rates.key.library),
            topic: given(rates.key.topic),
        }
    }
}

/// The response of each broker with its time, or why there is none.
type Answers = BTreeMap<i32, Result<(Instant, DescribeClientsResponse), String>>;

pub(super) async fn run(
    session: &Session,
    args: ClientsArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    if let Some(topic) = &args.topic {
        session.topic(topic).await?;
    }
    let brokers = Vec::from_iter(session.cluster().await?.brokers.keys().copied());

    let first = answered(ask(session, brokers).await, screen)?;
    let responses = || first.values().map(|(_, response)| response);
    let fallback = responses().any(|response| response.recent_ms == 0).then_some(FALLBACK_INTERVAL);
    let mut rates = match args.interval.or(fallback) {
        None => recent_rates(responses()),
        Some(interval) => {
            screen.footnote(&format!("Measuring for {}.", units::duration(interval.as_millis() as i64)));
            sleep(interval).await;
            let later = answered(ask(session, first.keys().copied().collect()).await, screen)?;
            client_rates(later.iter().map(|(id, (end, response))| {
                let (start, earlier) = &first[id];
                (&earlier.entries[..], &response.entries[..], *end - *start)
            }))
        }
    };
    rates.retain(|row| args.topic.as_ref().is_none_or(|topic| row.key.topic == *topic));
    rates.retain(|row| args.long || row.is_active());
    let rows: Vec<Row> = rates.into_iter().map(Row::from).collect();

    let is_restricted = responses().any(|response| response.is_restricted);
    if is_restricted {
        screen.warn("these are only the clients of your own user; the others need Describe on the cluster");
    }
    if rows.is_empty() && !screen.is_json() {
        screen.note(if is_restricted {
            "your user has no such client"
        } else if args.long {
            "no client in the last day, or since the brokers started"
        } else {
            "no client is active now; --long also lists those of the last day"
        });
        return Ok(());
    }
    screen.show(&rows, |rows| table(rows, &args));
    if args.interval.or(fallback).is_none() {
        screen.footnote("The rates are means over the last 30 to 60 seconds.");
    }
    if rows.iter().any(|row| row.folded.is_some()) {
        screen.footnote("`*` replaces the numbers and generated parts in which client ids differ.");
    }
    if rows.iter().any(|row| row.client == OTHER) {
        screen
            .footnote("`other` is the sum of clients that are too many or too old to be counted one by one.");
    }
    screen
        .footnote("To find the pod of an address: kubectl get pods -A --field-selector status.podIP=ADDRESS");
    Ok(())
}

async fn ask(session: &Session, brokers: Vec<i32>) -> Answers {
    let answers = brokers.into_iter().map(async |id| {
        let request = session.client().send(Target::Broker(id), DescribeClientsRequest::default());
        let answer = match timeout(RESPONSE_TIMEOUT, request).await {
            Ok(Ok(response)) => Ok((Instant::now(), response)),
            Ok(Err(ClientError::Unsupported { .. })) => Err(format!(
                "broker {id} runs Apache Kafka or an earlier Millrace, which do not count clients"
            )),
            Ok(Err(error)) => Err(format!("broker {id} does not answer: {error}")),
            Err(_) => Err(format!("broker {id} does not answer")),
        };
        (id, answer)
    });
    join_all(answers).await.into_iter().collect()
}

/// Warns about each broker that has not responded. Fails if no broker has responded.
fn answered(
    answers: Answers,
    screen: &mut Screen<'_>,
) -> Result<BTreeMap<i32, (Instant, DescribeClientsResponse)>, Failure> {
    let (mut responses, mut errors) = (BTreeMap::new(), Vec::new());
    for (id, answer) in answers {
        match answer {
            Ok(response) => _ = responses.insert(id, response),
            Err(error) => errors.push(error),
        }
    }

    if responses.is_empty() {
        return Err(Failure::new(
            errors.into_iter().next().unwrap_or_else(|| "no broker is running".to_owned()),
        ));
    }
    errors.iter().for_each(|error| screen.warn(format!("{error}; its traffic is missing")));
    Ok(responses)
}

fn table(rows: &[Row], args: &ClientsArgs) -> Table {
    Table::new(
        rows,
        &[
            left("USER", |row| Cell::optional(row.user.as_ref())),
            left("CLIENT", |row| match &row.folded {
                Some(ids) => Cell::name(format!("{} ({ids})", row.client)),
                None => Cell::name(if row.client.is_empty() { "-" } else { &row.client }),
            }),
            left("ADDRESS", |row| {
                row.address.as_ref().map_or_else(|| Cell::optional(None::<&str>), Cell::name)
            }),
            left("LIBRARY", |row| Cell::name(row.library.as_deref().unwrap_or("unknown"))),
            left("TOPIC", |row| Cell::optional(row.topic.as_ref())),
            right("IN/S", |row| units::size(row.bytes_in as i64).into()),
            right("OUT/S", |row| units::size(row.bytes_out as i64).into()),
            right("PER BATCH", |row| Cell::optional(row.records_per_batch.map(|mean| format!("{mean:.1}")))),
            right("CONNECTS/S", |row| format!("{:.1}", row.new_connections).into()),
            left("THROTTLED", |row| match row.quota {
                Some(quota) => {
                    Cell::toned(format!("{}% {quota}", (row.throttled * 100.0).ceil()), Tone::Warn)
                }
                None => Cell::optional(None::<&str>),
            }),
            shown_if(args.long, right("TOTAL IN", |row| units::size(row.total_bytes_in).into())),
            shown_if(args.long, right("TOTAL OUT", |row| units::size(row.total_bytes_out).into())),
            shown_if(
                args.long,
                right("LAST USE", |row| units::age(row.last_used_ms, units::now_ms()).into()),
            ),
        ],
    )
}
