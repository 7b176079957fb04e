//! Token buckets. A request takes its tokens even if there are too few; the bucket is then in debt until it has refilled.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

/// Clients choose their ids, so the number of buckets needs a limit. These use about 6 MB.
const BUCKETS_MAX: usize = 100_000;
/// Further clients share this many buckets, which their users select.
const SHARED_BUCKETS: u64 = 1024;
/// How often full buckets are dropped, and how often at most when their number is at its limit.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
const SWEEP_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The limit of `throttle_time_ms`.
const DEBT_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// A quota, and the bucket in which it is counted.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Limit {
    pub(super) key: u64,
    /// Selects a shared bucket if the number of buckets is at its limit.
    pub(super) shared_key: u64,
    /// Tokens per second; positive and finite.
    pub(super) rate: f64,
    /// The capacity of the bucket.
    pub(super) burst: f64,
}

impl Limit {
    /// The time until a bucket with these tokens is out of debt.
    pub(super) fn debt(&self, tokens: f64) -> Duration {
        Duration::from_secs_f64((-tokens / self.rate).clamp(0.0, DEBT_MAX.as_secs_f64()))
    }
}

#[derive(Debug)]
struct Bucket {
    tokens: f64,
    /// Of the last update.
    rate: f64,
    updated: Instant,
    /// From then on, the bucket equals a new one.
    full_at: Instant,
}

#[derive(Debug)]
pub(super) struct Buckets {
    own: HashMap<u64, Bucket>,
    shared: HashMap<u64, Bucket>,
    swept: Instant,
}

impl Buckets {
    pub(super) fn new(now: Instant) -> Self {
        Self { own: HashMap::new(), shared: HashMap::new(), swept: now }
    }

    /// Refills a bucket, and lets `change` read and take its tokens.
    pub(super) fn update<T>(&mut self, limit: &Limit, now: Instant, change: impl FnOnce(&mut f64) -> T) -> T {
        let interval = if self.own.len() < BUCKETS_MAX { SWEEP_INTERVAL } else { SWEEP_INTERVAL_MIN };
        if now >= self.swept + interval {
            self.own.retain(|_, bucket| bucket.full_at > now);
            self.swept = now;
        }
        let entry = if self.own.len() < BUCKETS_MAX || self.own.contains_key(&limit.key) {
            self.own.entry(limit.key)
        } else {
            self.shared.entry(limit.shared_key % SHARED_BUCKETS)
        };
        let bucket =
            entry.or_insert(Bucket { tokens: limit.burst, rate: limit.rate, updated: now, full_at: now });
        if limit.rate < bucket.rate && bucket.tokens < 0.0 {
            // A lower quota does not prolong the throttle time of earlier requests.
            bucket.tokens *= limit.rate / bucket.rate;
        }
        bucket.rate = limit.rate;
        let refill = now.saturating_duration_since(bucket.updated).as_secs_f64() * limit.rate;
        bucket.tokens = (bucket.tokens + refill).min(limit.burst);
        let result = change(&mut bucket.tokens);
        bucket.updated = bucket.updated.max(now);
        bucket.full_at = now + limit.debt(bucket.tokens - limit.burst);
        result
    }

    /// Takes tokens. Returns the debt afterwards.
    pub(super) fn take(&mut self, limit: &Limit, amount: f64, now: Instant) -> Duration {
        self.update(limit, now, |tokens| {
            *tokens -= amount;
            limit.debt(*tokens)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Limit = Limit { key: 0, shared_key: 0, rate: 100.0, burst: 1000.0 };
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_bucket_allows_its_burst_and_then_its_rate() {
        let now = Instant::now();
        let mut buckets = Buckets::new(now);
        assert_eq!(buckets.take(&LIMIT, 1000.0, now), Duration::ZERO);
        assert_eq!(buckets.take(&LIMIT, 300.0, now), 3 * SECOND);
        assert_eq!(buckets.take(&LIMIT, 0.0, now + SECOND), 2 * SECOND);
        assert_eq!(buckets.take(&Limit { rate: 200.0, ..LIMIT }, 0.0, now + SECOND), SECOND);
        assert_eq!(buckets.take(&Limit { rate: 50.0, ..LIMIT }, 0.0, now + SECOND), SECOND);
        assert_eq!(buckets.take(&LIMIT, 1100.0, now + 50 * SECOND), SECOND, "idle time saves only the burst");
        assert_eq!(buckets.take(&LIMIT, 1e30, now + 50 * SECOND), DEBT_MAX);
    }

    #[test]
    fn new_ids_neither_exceed_the_limit_nor_erase_a_debt() {
        let now = Instant::now();
        let mut buckets = Buckets::new(now);
        assert_eq!(buckets.take(&LIMIT, 11_000.0, now), 100 * SECOND);
        let debts =
            (1..BUCKETS_MAX as u64 + 100).map(|key| buckets.take(&Limit { key, ..LIMIT }, 100.0, now));
        assert_eq!(debts.max(), Some(90 * SECOND), "the last 100 ids share a bucket");
        assert_eq!((buckets.own.len(), buckets.shared.len()), (BUCKETS_MAX, 1));
        let other_user = Limit { key: u64::MAX, shared_key: 1, ..LIMIT };
        assert_eq!(buckets.take(&other_user, 100.0, now), Duration::ZERO);
        assert_eq!(buckets.take(&LIMIT, 0.0, now + 2 * SECOND), 98 * SECOND);
        assert_eq!(buckets.own.len(), 1, "full buckets are dropped");
    }
}
