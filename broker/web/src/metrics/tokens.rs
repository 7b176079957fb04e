//! Metrics of the keys that verify tokens.

use std::collections::BTreeMap;

use millrace_service::config::SaslConfig;

use super::exposition::{Exposition, Labels};

pub(super) fn write_metrics(exposition: &mut Exposition, sasl: &SaslConfig) {
    let listeners = sasl.listeners.iter();
    let counts: BTreeMap<_, _> =
        listeners.filter_map(|(name, it)| Some((name, it.tokens.as_ref()?.counts()))).collect();
    if counts.is_empty() {
        return;
    }
    exposition
        .start_gauge("millrace_token_keys", "Keys with which a listener verifies the tokens of OAUTHBEARER.");
    for (listener, counts) in &counts {
        exposition.write_sample(&Labels::new(&[("listener", listener)]), counts.keys);
    }
    exposition.start_counter(
        "millrace_token_key_fetches_total",
        "Fetches of the keys for OAUTHBEARER: ok or failed.",
    );
    for (listener, counts) in &counts {
        for (result, count) in [("ok", counts.fetched), ("failed", counts.failed)] {
            exposition.write_sample(&Labels::new(&[("listener", listener), ("result", &result)]), count);
        }
    }
}
