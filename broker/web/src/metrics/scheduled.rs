//! Metrics of the delayed and periodic jobs that this broker coordinates. A cluster that has never had one has no samples.

use millrace_protocol::messages::scheduled_jobs::ScheduledTopic;
use millrace_service::Service;

use super::exposition::{Exposition, Labels};

/// Name, description and value of a gauge with one series per topic.
type Family = (&'static str, &'static str, fn(&ScheduledTopic) -> f64);

const FAMILIES: [Family; 3] = [
    ("millrace_scheduled_jobs", "Delayed and periodic jobs that wait for a topic.", |topic| {
        topic.jobs as f64
    }),
    ("millrace_scheduled_bytes", "Size of the scheduled jobs of a topic.", |topic| topic.bytes as f64),
    (
        "millrace_scheduled_overdue_seconds",
        "For how long the first scheduled job of a topic has been due, or 0.",
        |topic| topic.overdue_ms as f64 / 1000.0,
    ),
];

pub(super) fn write_metrics(exposition: &mut Exposition, service: &Service) {
    let statistics = service.schedule_statistics();
    for (name, help, value) in FAMILIES {
        exposition.start_gauge(name, help);
        for topic in
            statistics.iter().flat_map(|statistics| &statistics.topics).filter(|topic| !topic.is_deleted)
        {
            exposition.write_sample(&Labels::new(&[("topic", &topic.name)]), value(topic));
        }
    }
    exposition.start_gauge(
        "millrace_scheduled_unloaded_partitions",
        "Partitions of __scheduled_jobs that this broker leads but has not loaded. Their jobs wait.",
    );
    if let Some(statistics) = &statistics {
        exposition.write_sample(&Labels::default(), statistics.unloaded);
    }
    exposition.start_counter(
        "millrace_scheduled_finished_total",
        "Scheduled jobs that this broker has sent, or discarded because their topic was deleted.",
    );
    if let Some(statistics) = &statistics {
        for (result, count) in [("sent", statistics.sent), ("discarded", statistics.discarded)] {
            exposition.write_sample(&Labels::new(&[("result", &result)]), count);
        }
    }
}
