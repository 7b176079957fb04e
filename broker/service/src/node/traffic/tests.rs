//! Compares the counters of clients with known traffic, also when the table is full.

use millrace_monitoring::traffic::{Counters, OTHER, client_rates, recent_rates};
use millrace_network::Principal;
use millrace_protocol::messages::describe_clients::ClientEntry;
use tokio::time::advance;

use super::series::{SERIES_MAX, THROTTLE_SERIES_MAX};
use super::table::{ENTRIES_MAX, IDS_MAX};
use super::*;

const MIB: usize = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

fn identity(user: &str, host: u32) -> Identity {
    let principal = Principal { kind: "User".to_owned(), name: user.to_owned() };
    Identity { principal, address: std::net::Ipv4Addr::from(host).into() }
}

fn connect(traffic: &Arc<Traffic>, user: &str, host: u32, client_id: &str) -> Client {
    let connection = ConnectionTraffic::default();
    connection.set_library("librdkafka", "2.3.0");
    connection.identify(traffic, &identity(user, host), client_id, || false)
}

#[test]
fn a_request_counts_for_its_own_client_id_and_its_connection_counts_once() {
    let (traffic, connection) = (Arc::new(Traffic::new(0)), ConnectionTraffic::default());
    connection.set_library("librdkafka", "2.3.0");
    let [waiting, _] =
        ["reader", "writer"].map(|id| connection.identify(&traffic, &identity("shop", 1), id, || false));

    waiting.count_read("orders", 10);

    let entries = traffic.describe(None).entries;
    assert!(entries.iter().all(|entry| entry.key.client == "reader"), "{entries:?}");
    assert_eq!((sum(&entries, Counter::BytesOut), sum(&entries, Counter::Connections)), (10, 1));
    assert_eq!(traffic.libraries(), [("librdkafka 2.3.0".to_owned(), 1)].into());
    drop(connection);
    assert!(traffic.libraries().is_empty());
}

/// An id that folding does not recognize.
fn random_id(rng: &mut fastrand::Rng) -> String {
    (0..20).map(|_| rng.alphabetic()).collect()
}

fn sum(entries: &[ClientEntry], counter: Counter) -> i64 {
    entries.iter().map(|entry| Counters::of(entry)[counter]).sum()
}

#[test]
fn new_ids_neither_grow_the_table_nor_hide_a_writer() {
    let (traffic, mut rng) = (Arc::new(Traffic::new(0)), fastrand::Rng::with_seed(1));
    let mut flood = |requests| {
        for _ in 0..requests {
            connect(&traffic, "shop", 1, &random_id(&mut rng)).count_write("orders", 100, 1);
        }
    };
    flood(3_000);
    let earlier = traffic.describe(None).entries;

    // The writer has the same user, address, library and topic, and starts when the limit of client ids is reached. Its first
    // five batches make it notable.
    let writer = connect(&traffic, "shop", 1, "import");
    for _ in 0..100 {
        writer.count_write("orders", 16_000, 10);
        flood(50);
    }

    let later = traffic.describe(None).entries;
    assert!(later.len() <= 2 * IDS_MAX, "{}", later.len());
    let rows = client_rates([(&earlier[..], &later[..], SECOND)]);
    assert_eq!((&*rows[0].key.client, rows[0].bytes_in), ("import", 1_520_000.0));
    assert_eq!((&*rows[1].key.client, &*rows[1].key.user, &*rows[1].key.address), (OTHER, "shop", "0.0.0.1"));
    assert_eq!(rows[1..].iter().map(|row| row.bytes_in).sum::<f64>(), 580_000.0);
}

#[test]
fn entries_and_series_add_up_to_the_traffic_within_their_limits() {
    let (traffic, mut rng) = (Arc::new(Traffic::new(0)), fastrand::Rng::with_seed(2));
    let (largest, mut written) = (connect(&traffic, "ANONYMOUS", 0, "largest"), 0);
    for round in 1..=12_000 {
        let user = ["ANONYMOUS", "ANONYMOUS", "tenant"][rng.usize(..3)];
        let (topic, bytes) = (format!("topic-{}", rng.u8(..5)), rng.usize(1..2 * MIB));
        connect(&traffic, user, rng.u32(1..), &random_id(&mut rng)).count_write(&topic, bytes, 1);
        largest.count_write("topic-0", MIB, 1);
        written += (bytes + MIB) as i64;

        if round % 1_000 == 0 {
            traffic.sweep(|_| true);
            let (entries, series) = (traffic.describe(None).entries, traffic.series(false));
            assert_eq!(sum(&entries, Counter::BytesIn), written);
            assert_eq!(sum(&entries, Counter::Connections), round + 1);
            assert!(entries.iter().filter(|entry| !entry.key.user.is_empty()).count() <= ENTRIES_MAX);
            assert!(traffic.describe(Some(&identity("tenant", 0))).entries.len() <= USER_ENTRIES_MAX);

            assert_eq!(series.iter().map(|(_, value)| value).sum::<i64>(), written);
            assert!(series.len() <= SERIES_MAX + 1);
            let of_largest = series.iter().find(|(series, _)| series.client == "largest");
            assert_eq!(of_largest.map(|(_, value)| *value), Some(round * MIB as i64));
        }
    }
}

#[test]
fn only_a_sweep_removes_entries_and_it_spares_a_throttled_client() {
    let traffic = Arc::new(Traffic::new(0));
    let throttled = connect(&traffic, "shop", 0, "import");
    throttled.count_throttle(QuotaKind::Produce, Instant::now() + SECOND);
    let write = |hosts: std::ops::Range<u32>| {
        hosts.for_each(|host| connect(&traffic, "shop", host, "web").count_write("orders", MIB, 1));
    };
    let own = || traffic.describe(Some(&identity("shop", 0))).entries;
    write(1..1_000);
    let full = own();

    write(1_000..2_000);
    assert!(own().iter().map(|entry| entry.id).eq(full.iter().map(|entry| entry.id)));

    traffic.sweep(|_| true);
    assert!(own().len() <= full.len() / 2 + 1);
    assert!(own().iter().any(|entry| entry.key.client == "import"));
}

#[tokio::test(start_paused = true)]
async fn throttled_ids_do_not_take_the_series_of_writers() {
    let (traffic, mut rng) = (Arc::new(Traffic::new(0)), fastrand::Rng::with_seed(3));
    connect(&traffic, "shop", 0, "web").count_write("orders", MIB, 1);
    for _ in 0..3 {
        for host in 0..600 {
            connect(&traffic, "ANONYMOUS", host, &random_id(&mut rng))
                .count_throttle(QuotaKind::Produce, Instant::now() + SECOND);
        }
        advance(120 * SECOND).await;

        let series = traffic.series(false);
        assert!(series.iter().any(|(series, _)| series.client == "web"));
        assert_eq!(series.len(), THROTTLE_SERIES_MAX + 2, "with the writer and other");
    }
}

#[test]
fn a_user_gets_only_its_own_entries_and_brokers_have_none() {
    let traffic = Arc::new(Traffic::new(0));
    connect(&traffic, "shop", 1, "web").count_write("orders", 10, 1);
    connect(&traffic, "billing", 2, "web").count_read("orders", 10);
    let follower = ConnectionTraffic::default().identify(&traffic, &identity("shop", 3), "broker-2", || true);
    follower.count_read("orders", 10);

    let own = traffic.describe(Some(&identity("shop", 7))).entries;

    assert_eq!((own.len(), sum(&own, Counter::BytesIn), sum(&own, Counter::BytesOut)), (2, 10, 0));
    assert_eq!(sum(&traffic.describe(None).entries, Counter::BytesOut), 10);
}

#[test]
fn entries_of_idle_clients_and_deleted_topics_are_removed() {
    let traffic = Arc::new(Traffic::new(0));
    let connection = connect(&traffic, "shop", 1, "nightly");
    connection.count_write("orders", 10, 1);
    connection.count_write("deleted", 5, 1);
    let at_hour = |hour: i64| {
        let mut table = traffic.table.lock();
        table.sweep(hour * 3_600_000, |topic| topic == "orders");
        let entries = table.describe(None, 0).into_iter().filter(|entry| !entry.key.topic.is_empty());
        Vec::from_iter(entries.map(|entry| (Counters::of(&entry).bytes(), entry.key.client)))
    };

    assert_eq!(at_hour(0), [(10, "nightly".to_owned())]);
    assert_eq!(at_hour(24), [(10, "nightly".to_owned())]);
    assert_eq!(at_hour(25), [(10, OTHER.to_owned())]);
    connection.count_write("orders", 1, 1);
    assert_eq!(at_hour(26), [(1, "nightly".to_owned()), (10, OTHER.to_owned())]);
}

#[tokio::test(start_paused = true)]
async fn throttle_time_counts_once_and_as_it_passes() {
    let traffic = Arc::new(Traffic::new(0));
    for _ in 0..3 {
        connect(&traffic, "shop", 1, "import")
            .count_throttle(QuotaKind::Produce, Instant::now() + 30 * SECOND);
    }

    for expected_ms in [0, 20_000, 30_000] {
        assert_eq!(sum(&traffic.describe(None).entries, Counter::ProduceThrottle), expected_ms);
        assert_eq!(traffic.series(false).iter().map(|(_, ms)| ms).sum::<i64>(), expected_ms);
        advance(20 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_series_starts_at_one_mebibyte_and_ends_after_an_idle_hour() {
    let traffic = Arc::new(Traffic::new(0));
    let pods = [1, 2].map(|host| connect(&traffic, "shop", host, "web"));
    let scrape = || {
        let series = traffic.series(true).into_iter();
        Vec::from_iter(
            series.map(|(series, value)| (format!("{}/{}", series.user, series.client), value as usize)),
        )
    };

    pods[0].count_write("orders", MIB / 2, 1);
    assert_eq!(scrape(), [("/other".to_owned(), MIB / 2)]);
    pods[1].count_write("orders", MIB / 2, 1);
    assert_eq!(scrape(), [("/other".to_owned(), MIB / 2), ("shop/web".to_owned(), MIB / 2)]);

    advance(3599 * SECOND).await;
    assert_eq!(scrape().len(), 2);
    advance(SECOND).await;
    assert_eq!(scrape(), []);
}

#[tokio::test(start_paused = true)]
async fn recent_rates_hold_bursts_and_put_the_largest_writer_first() {
    let traffic = Arc::new(Traffic::new(0));
    let [bursts, first, second, reader] =
        ["bursts", "store-101", "store-202", "reader"].map(|id| connect(&traffic, "shop", 1, id));
    for now in 1..=200 {
        advance(SECOND).await;
        bursts.count_write("orders", if now % 10 == 0 { 500_000 } else { 0 }, 1);
        first.count_write("orders", 5_000, 1);
        second.count_write("orders", 6_000, 1);
        reader.count_read("orders", 1_000_000);
        if now % 30 == 0 {
            traffic.sweep(|_| true);
        }

        let rows = recent_rates([&traffic.describe(None)]);
        if now >= 30 {
            assert!((38_000.0..=50_000.0).contains(&rows[0].bytes_in), "{now}: {rows:?}");
            let shown = Vec::from_iter(rows.iter().map(|row| (&*row.key.client, row.folded())));
            assert_eq!(
                shown,
                [
                    ("bursts", None),
                    ("store-*", Some("2 ids, largest store-202".to_owned())),
                    ("reader", None)
                ]
            );
        }
    }

    for _ in 0..2 {
        advance(30 * SECOND).await;
        traffic.sweep(|_| true);
    }
    assert!(recent_rates([&traffic.describe(None)]).iter().all(|row| !row.is_active()));
}

#[tokio::test(start_paused = true)]
async fn a_lone_id_keeps_its_number_and_the_largest_of_many_is_named() {
    let traffic = Arc::new(Traffic::new(0));
    let shown = || {
        let row = recent_rates([&traffic.describe(None)]).remove(0);
        (row.folded().unwrap_or_default(), row.key.client)
    };
    connect(&traffic, "shop", 1, "producer-1").count_write("orders", 100, 1);
    assert_eq!(shown(), (String::new(), "producer-1".to_owned()));

    for number in 2..300 {
        let bytes = if number == 200 { 5_000 } else { 100 };
        connect(&traffic, "shop", 1, &format!("producer-{number}")).count_write("orders", bytes, 1);
    }
    assert_eq!(shown(), ("at least 100 ids, largest producer-200".to_owned(), "producer-*".to_owned()));
}
