//! Metrics of certificates and of refused connections.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_network::ListenerTls;
use millrace_service::Service;

use super::exposition::{Exposition, Labels};

pub(super) fn write_metrics(
    exposition: &mut Exposition,
    service: &Service,
    certificates: &[Arc<ListenerTls>],
) {
    exposition
        .start_counter("millrace_connections_refused_total", "Connections that the broker has refused.");
    for ((listener, reason), count) in service.refused_connections() {
        exposition.write_sample(&Labels::new(&[("listener", &listener), ("reason", &reason)]), count);
    }
    exposition.start_gauge(
        "millrace_certificate_expiry_timestamp_seconds",
        "When the first certificate of a keystore or truststore expires, in seconds since 1970.",
    );
    for tls in certificates {
        let credentials = tls.credentials();
        for (store, certificates) in
            [("keystore", credentials.chain()), ("truststore", credentials.trusted())]
        {
            if let Some(expiry) = certificates.iter().map(|certificate| certificate.not_after).min() {
                exposition
                    .write_sample(&Labels::new(&[("listener", &tls.listener()), ("store", &store)]), expiry);
            }
        }
    }
    exposition
        .start_gauge("millrace_certificate_info", "1 for each certificate that a listener uses or trusts.");
    for tls in certificates {
        let credentials = tls.credentials();
        for (store, all) in [("keystore", credentials.chain()), ("truststore", credentials.trusted())] {
            for (subject, issuer) in all.iter().map(|it| (&it.subject, &it.issuer)).collect::<BTreeSet<_>>() {
                let labels = Labels::new(&[
                    ("listener", &tls.listener()),
                    ("store", &store),
                    ("subject", subject),
                    ("issuer", issuer),
                ]);
                exposition.write_sample(&labels, 1);
            }
        }
    }
    exposition.start_gauge(
        "millrace_certificate_files_invalid",
        "1 while the keystore or truststore of a listener is invalid, so that it uses earlier ones.",
    );
    for tls in certificates {
        exposition
            .write_sample(&Labels::new(&[("listener", &tls.listener())]), i32::from(tls.has_invalid_files()));
    }
}
