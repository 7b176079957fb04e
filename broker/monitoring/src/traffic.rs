//! The counters of DescribeClients, and the rates that the command line and the status page derive from them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{Index, IndexMut};
use std::time::Duration;

use millrace_protocol::messages::describe_clients::{ClientEntry, ClientKey, DescribeClientsResponse};

/// The client id of traffic that has no entry of its own.
pub const OTHER: &str = "other";
/// An entry stops counting the client ids that are folded into it at this number.
pub const FOLDED_IDS_MAX: usize = 100;

/// A position in [`Counters`] and in the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Counter {
    /// Bytes of written batches.
    BytesIn,
    /// Written records.
    RecordsIn,
    /// Written batches.
    BatchesIn,
    /// Bytes that were read.
    BytesOut,
    /// Connections that were opened.
    Connections,
    /// Milliseconds in which `producer_byte_rate` has throttled at least one connection.
    ProduceThrottle,
    /// The same for `consumer_byte_rate`.
    FetchThrottle,
    /// The same for `request_percentage`.
    RequestThrottle,
    /// The same for `controller_mutation_rate`.
    MutationThrottle,
}

impl Counter {
    /// The counters of throttle time, with the keys of their quotas.
    pub const THROTTLES: [(Self, &str); 4] = [
        (Self::ProduceThrottle, "producer_byte_rate"),
        (Self::FetchThrottle, "consumer_byte_rate"),
        (Self::RequestThrottle, "request_percentage"),
        (Self::MutationThrottle, "controller_mutation_rate"),
    ];
}

/// A value for each [`Counter`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters([i64; Counter::MutationThrottle as usize + 1]);

impl Index<Counter> for Counters {
    type Output = i64;

    fn index(&self, counter: Counter) -> &i64 {
        &self.0[counter as usize]
    }
}

impl IndexMut<Counter> for Counters {
    fn index_mut(&mut self, counter: Counter) -> &mut i64 {
        &mut self.0[counter as usize]
    }
}

impl Counters {
    /// Ignores the counters of later versions.
    #[must_use]
    pub fn of(entry: &ClientEntry) -> Self {
        Self::from_slice(&entry.counters)
    }

    fn from_slice(values: &[i64]) -> Self {
        Self(std::array::from_fn(|at| values.get(at).copied().unwrap_or(0)))
    }

    /// For [`ClientEntry::counters`].
    #[must_use]
    pub fn to_vec(&self) -> Vec<i64> {
        self.0.to_vec()
    }

    /// The sum of each counter.
    #[must_use]
    pub fn plus(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at].saturating_add(other.0[at])))
    }

    /// The increase of each counter, which is never negative.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at].saturating_sub(earlier.0[at]).max(0)))
    }

    /// The bytes in both directions.
    #[must_use]
    pub fn bytes(&self) -> i64 {
        self[Counter::BytesIn].saturating_add(self[Counter::BytesOut])
    }
}

/// The keys of the entries that can receive an entry's counters when a broker removes it. The broker prefers the `other` entry
/// with the same user, address, library and topic. If that does not exist, it uses the `other` entry of the topic.
#[must_use]
pub fn fallback_keys(key: &ClientKey) -> [ClientKey; 2] {
    let of_topic = ClientKey { topic: key.topic.clone(), client: OTHER.to_owned(), ..ClientKey::default() };
    [ClientKey { client: OTHER.to_owned(), ..key.clone() }, of_topic]
}

/// What a client does with a topic, on all brokers together. Rates are per second.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ClientRates {
    /// The topic is empty if the client has used none.
    pub key: ClientKey,
    /// Written bytes.
    pub bytes_in: f64,
    /// Written records.
    pub records_in: f64,
    /// Written batches.
    pub batches_in: f64,
    /// Read bytes.
    pub bytes_out: f64,
    /// New connections of the client, for any topic.
    pub connections: f64,
    /// The largest fraction of the time in which one broker has throttled the client, and the key of that quota.
    pub throttled: Option<(f64, &'static str)>,
    /// The totals since the brokers started to count the client.
    pub totals: Counters,
    /// In milliseconds since 1970.
    pub last_used_ms: i64,
    folded_ids: BTreeSet<i32>,
    /// The folded ids that are the largest on some broker.
    weights: BTreeMap<String, i64>,
}

impl ClientRates {
    /// The client ids that the row sums up, as in `2 ids, largest web-1`. `None` if its key has the whole id.
    #[must_use]
    pub fn folded(&self) -> Option<String> {
        let count = match self.folded_ids.len() {
            0 => return None,
            1 => "1 id".to_owned(),
            ids @ ..FOLDED_IDS_MAX => format!("{ids} ids"),
            ids => format!("at least {ids} ids"),
        };
        let largest = self.weights.iter().max_by_key(|(_, weight)| **weight);
        Some(count + &largest.map(|(id, _)| format!(", largest {id}")).unwrap_or_default())
    }

    /// Whether the client has done anything in the measured time.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.bytes_in + self.bytes_out + self.connections > 0.0 || self.throttled.is_some()
    }

    /// The mean number of records in a batch in the measured time. If the client has written no batch in that time, it is
    /// the mean of the totals.
    #[must_use]
    pub fn records_per_batch(&self) -> Option<f64> {
        let totals = (self.totals[Counter::RecordsIn] as f64, self.totals[Counter::BatchesIn] as f64);
        let (records, batches) =
            if self.batches_in > 0.0 { (self.records_in, self.batches_in) } else { totals };
        (batches > 0.0).then(|| records / batches)
    }

    fn add(&mut self, entry: &ClientEntry, increase: &Counters, elapsed: Duration) {
        let rate = |counter| increase[counter] as f64 / elapsed.as_secs_f64().max(0.001);
        self.bytes_in += rate(Counter::BytesIn);
        self.records_in += rate(Counter::RecordsIn);
        self.batches_in += rate(Counter::BatchesIn);
        self.bytes_out += rate(Counter::BytesOut);
        self.connections += rate(Counter::Connections);
        for (counter, quota) in Counter::THROTTLES {
            let part = (rate(counter) / 1000.0).min(1.0);
            if part > self.throttled.map_or(0.0, |(largest, _)| largest) {
                self.throttled = Some((part, quota));
            }
        }

        self.totals = self.totals.plus(&Counters::of(entry));
        self.last_used_ms = self.last_used_ms.max(entry.last_used_ms);
        self.folded_ids.extend(&entry.folded_ids);
        if !entry.largest_id.is_empty() {
            let weight = self.weights.entry(entry.largest_id.clone()).or_default();
            *weight = weight.saturating_add(entry.largest_weight);
        }
    }
}

/// The rates of a cluster's clients in about the last minute, from one response of each broker. The largest writer is first.
pub fn recent_rates<'a>(brokers: impl IntoIterator<Item = &'a DescribeClientsResponse>) -> Vec<ClientRates> {
    sum_up(brokers.into_iter().flat_map(|response| {
        let elapsed = Duration::from_millis(response.recent_ms.unsigned_abs().into());
        response.entries.iter().map(move |entry| (entry, Counters::from_slice(&entry.recent), elapsed))
    }))
}

/// As [`recent_rates`], for any time. Each item of `brokers` has an earlier and a later response of one broker, and the time
/// between the two.
pub fn client_rates<'a>(
    brokers: impl IntoIterator<Item = (&'a [ClientEntry], &'a [ClientEntry], Duration)>,
) -> Vec<ClientRates> {
    sum_up(brokers.into_iter().flat_map(|(earlier, later, elapsed)| {
        let starts = starts(earlier, later);
        later.iter().map(move |entry| {
            let start = starts.get(&entry.key).copied().unwrap_or_default();
            (entry, Counters::of(entry).since(&start), elapsed)
        })
    }))
}

/// Each item has an entry of some broker, and the increase of its counters in some time.
fn sum_up<'a>(increases: impl Iterator<Item = (&'a ClientEntry, Counters, Duration)>) -> Vec<ClientRates> {
    let mut rows = BTreeMap::<&ClientKey, ClientRates>::new();
    for (entry, increase, elapsed) in increases {
        let new_row = || ClientRates { key: entry.key.clone(), ..ClientRates::default() };
        rows.entry(&entry.key).or_insert_with(new_row).add(entry, &increase, elapsed);
    }

    // Each row of a topic repeats the connections and the throttle time of its client.
    let (clients, mut rows): (Vec<_>, Vec<_>) = rows.into_values().partition(|row| row.key.topic.is_empty());
    let clients: BTreeMap<_, _> = clients.into_iter().map(|client| (client.key.clone(), client)).collect();
    let mut with_topics = BTreeSet::new();
    for row in &mut rows {
        if let Some((key, client)) =
            clients.get_key_value(&ClientKey { topic: String::new(), ..row.key.clone() })
        {
            (row.connections, row.throttled) = (client.connections, client.throttled);
            with_topics.insert(key);
        }
    }
    rows.extend(clients.values().filter(|client| !with_topics.contains(&client.key)).cloned());
    for row in rows.iter_mut().filter(|row| row.folded_ids.len() == 1) {
        if let Some((id, _)) = row.weights.pop_first() {
            (row.key.client, row.folded_ids) = (id, BTreeSet::new());
        }
    }

    rows.sort_by(|one, other| {
        let by_rate = other.bytes_in.total_cmp(&one.bytes_in).then(other.bytes_out.total_cmp(&one.bytes_out));
        by_rate.then(other.totals.bytes().cmp(&one.totals.bytes()))
    });
    rows
}

/// The counters of each later entry at the time of the earlier response, including the entries that were merged into it since.
fn starts<'a>(earlier: &[ClientEntry], later: &'a [ClientEntry]) -> BTreeMap<&'a ClientKey, Counters> {
    let by_id: HashMap<_, _> = later.iter().map(|entry| (entry.id, &entry.key)).collect();
    let keys: BTreeSet<_> = later.iter().map(|entry| &entry.key).collect();

    let mut starts = BTreeMap::<_, Counters>::new();
    for entry in earlier {
        let fallback = || fallback_keys(&entry.key).iter().find_map(|fallback| keys.get(fallback).copied());
        if let Some(key) = by_id.get(&entry.id).copied().or_else(fallback) {
            let start = starts.entry(key).or_default();
            *start = start.plus(&Counters::of(entry));
        }
    }
    starts
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIVE_SECONDS: Duration = Duration::from_secs(5);

    fn entry(id: i64, (client, topic): (&str, &str), counter: Counter, value: i64) -> ClientEntry {
        let key = ClientKey {
            user: "shop".into(),
            client: client.into(),
            topic: topic.into(),
            ..Default::default()
        };
        let mut counters = Counters::default();
        counters[counter] = value;
        ClientEntry { id, key, counters: counters.to_vec(), ..ClientEntry::default() }
    }

    #[test]
    fn bytes_add_up_over_brokers_and_throttle_time_does_not() {
        let broker = |bytes, throttle_ms| {
            [
                entry(1, ("web", "orders"), Counter::BytesIn, bytes),
                entry(2, ("web", ""), Counter::ProduceThrottle, throttle_ms),
                entry(3, ("admin", ""), Counter::Connections, 1),
            ]
        };
        let (earlier, first, second) = (broker(100, 0), broker(600, 4000), broker(1100, 2000));

        let rows = client_rates([&first, &second].map(|later| (&earlier[..], &later[..], FIVE_SECONDS)));

        let shown = Vec::from_iter(rows.iter().map(|row| (&*row.key.client, row.bytes_in, row.throttled)));
        assert_eq!(shown, [("web", 300.0, Some((0.8, "producer_byte_rate"))), ("admin", 0.0, None)]);
        assert!(rows[0].is_active() && !rows[1].is_active());
    }

    #[test]
    fn the_counters_of_a_removed_entry_are_not_new_traffic() {
        let earlier = [entry(1, ("nightly", "orders"), Counter::BytesIn, 1_000_000)];
        let later = [
            entry(2, (OTHER, "orders"), Counter::BytesIn, 1_000_050),
            entry(3, ("nightly", "orders"), Counter::BytesIn, 500),
        ];

        let rows = client_rates([(&earlier[..], &later[..], FIVE_SECONDS)]);

        let shown = Vec::from_iter(rows.iter().map(|row| (&*row.key.client, row.bytes_in)));
        assert_eq!(shown, [("nightly", 100.0), (OTHER, 10.0)]);
    }
}
