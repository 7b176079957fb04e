//! Default memory budgets of a broker with a memory limit. The rest of the memory is for partitions, connections and the page cache.

use millrace_metadata::config::broker_def;

use super::inputs::Settings;

const QUEUED: &str = "queued.max.request.bytes";
const REQUEST: &str = "socket.request.max.bytes";
const DEDUPE: &str = "log.cleaner.dedupe.buffer.size";
const RECEIVE: &str = "socket.receive.buffer.bytes";

/// Below this limit, receive buffers have Kafka's fixed size. The kernel would let each grow to several MiB, outside all budgets.
const AUTOTUNING_LIMIT_BYTES_MIN: u64 = 4 << 30;

/// With this limit, a request can still have 2 MiB, which is enough for clients with default settings.
const LIMIT_BYTES_MIN: u64 = 16 << 20;

const DECOMPRESSED_BYTES_MAX: usize = 100 << 20;

/// Maximum size of the decompressed records of a request. It is at least that of the request itself, up to its default.
pub(super) fn decompressed_bytes_max(limit_bytes: Option<u64>, request_bytes: usize) -> usize {
    let eighth = limit_bytes.and_then(|bytes| usize::try_from(bytes.max(LIMIT_BYTES_MIN) / 8).ok());
    eighth.unwrap_or(usize::MAX).max(request_bytes).min(DECOMPRESSED_BYTES_MAX)
}

/// Lowers the budgets that are not set, so that they fit in the limit.
pub(super) fn derive_budgets(settings: &mut Settings) {
    let Some(limit_bytes) = settings.memory_limit_bytes else { return };
    let eighth = limit_bytes.max(LIMIT_BYTES_MIN) / 8;
    lower(settings, DEDUPE, eighth);
    if limit_bytes < AUTOTUNING_LIMIT_BYTES_MIN && settings.get(RECEIVE).is_none() {
        settings.values.insert(RECEIVE.to_owned(), "102400".to_owned());
    }
    if settings.get(QUEUED).is_none() {
        let batch_bytes = settings.get("message.max.bytes").and_then(|bytes| bytes.parse::<u64>().ok());
        lower(settings, REQUEST, eighth.max(batch_bytes.unwrap_or(0).saturating_add(1 << 20)));
        // A request needs memory for its frame, and again when it is decoded.
        let request_bytes = settings.get(REQUEST).and_then(|bytes| bytes.parse().ok()).unwrap_or(eighth);
        lower(settings, QUEUED, 2 * request_bytes.max(eighth));
    }
}

fn lower(settings: &mut Settings, key: &str, bytes: u64) {
    let default = broker_def(key).and_then(|def| def.default?.parse::<u64>().ok());
    if settings.get(key).is_none() && default.is_some_and(|default| bytes < default) {
        settings.values.insert(key.to_owned(), bytes.to_string());
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Inputs, LiveConfig};

    /// The budgets for all requests, one request and compaction.
    fn budgets_mib(limit_mib: u64, overrides: &[&str]) -> [usize; 3] {
        let overrides = overrides.iter().map(|text| (*text).to_owned()).collect();
        let inputs = Inputs { overrides, memory_limit_bytes: Some(limit_mib << 20), ..Inputs::default() };
        let config = LiveConfig::load_from(inputs).unwrap().0.load();
        let limits = &config.limits;
        [limits.queued_request_bytes_max, limits.request_bytes_max, config.log.cleaner.dedupe_bytes_max]
            .map(|bytes| bytes >> 20)
    }

    #[test]
    fn the_kernel_sizes_receive_buffers_unless_memory_is_small_or_a_size_is_set() {
        for (limit_mib, set, expected) in [
            (None, None, None),
            (Some(4096_u64), None, None),
            (Some(1024), None, Some(102_400)),
            (Some(256), Some(-1), None),
            (None, Some(65_536), Some(65_536)),
        ] {
            let overrides = set.iter().map(|bytes| format!("socket.receive.buffer.bytes={bytes}")).collect();
            let memory_limit_bytes = limit_mib.map(|mib| mib << 20);
            let inputs = Inputs { overrides, memory_limit_bytes, ..Inputs::default() };
            let config = LiveConfig::load_from(inputs).unwrap().0.load();
            assert_eq!(config.socket.receive_buffer_bytes, expected, "{limit_mib:?} {set:?}");
        }
    }

    #[test]
    fn budgets_that_are_not_set_follow_the_limit() {
        assert_eq!(budgets_mib(1 << 20, &[]), [256, 100, 128]);
        assert_eq!(budgets_mib(1024, &[]), [256, 100, 128]);
        assert_eq!(budgets_mib(896, &[]), [224, 100, 112]);
        assert_eq!(budgets_mib(128, &[]), [32, 16, 16]);
        assert_eq!(budgets_mib(1, &[]), [4, 2, 2]);
        assert_eq!(budgets_mib(128, &["socket.request.max.bytes=104857600"]), [200, 100, 16]);
        assert_eq!(budgets_mib(128, &["socket.request.max.bytes=1048576"]), [32, 1, 16]);
        assert_eq!(budgets_mib(256, &["message.max.bytes=52428800"]), [102, 51, 32]);
        let set = ["queued.max.request.bytes=536870912", "log.cleaner.dedupe.buffer.size=67108864"];
        assert_eq!(budgets_mib(128, &set), [512, 100, 64]);
    }
}
