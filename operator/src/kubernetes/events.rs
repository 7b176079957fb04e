//! Publishes Kubernetes Events. They report what happened; the state of a resource is in its status.

use std::collections::VecDeque;

use crc_fast::CrcAlgorithm;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::Client;
use kube::runtime::events::{self, EventType, Recorder, Reporter};
use parking_lot::Mutex;

use super::error::is_namespace_terminating;

/// The API server rejects longer notes.
const NOTE_CHARS_MAX: usize = 1024 / 4;
/// An Event that repeats one of this many recent ones is counted in its series. Otherwise it is a new object.
const SERIES_MAX: usize = 128;

/// The uid of a resource, and the action of its Event.
type SeriesKey = (Option<String>, String);

/// An Event that a plan asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) is_warning: bool,
    pub(crate) reason: String,
    pub(crate) note: String,
}

pub(crate) fn normal(reason: &str, note: String) -> Event {
    Event { is_warning: false, reason: reason.to_owned(), note }
}

pub(crate) fn warning(reason: &str, note: String) -> Event {
    Event { is_warning: true, ..normal(reason, note) }
}

pub(crate) struct EventPublisher {
    client: Client,
    reporter: Reporter,
    /// The most recently used is last. A single recorder would keep any number of Events, with some kilobytes for each.
    series: Mutex<VecDeque<(SeriesKey, Recorder)>>,
}

impl EventPublisher {
    pub(crate) fn new(client: Client, instance: String) -> Self {
        let reporter = Reporter { controller: "millrace-operator".to_owned(), instance: Some(instance) };
        Self { client, reporter, series: Mutex::default() }
    }

    fn recorder(&self, key: SeriesKey) -> Recorder {
        let mut series = self.series.lock();
        let position = series.iter().position(|(known, _)| *known == key);
        let recorder = match position.and_then(|position| series.remove(position)) {
            Some((_, recorder)) => recorder,
            None => Recorder::new(self.client.clone(), self.reporter.clone()),
        };
        if series.len() == SERIES_MAX {
            series.pop_front();
        }
        series.push_back((key, recorder.clone()));
        recorder
    }

    /// A failure is only logged.
    pub(crate) async fn publish(
        &self,
        type_: EventType,
        regarding: &ObjectReference,
        reason: &str,
        note: String,
    ) {
        let note = if note.len() > 1024 { note.chars().take(NOTE_CHARS_MAX).collect() } else { note };
        let (kind, namespace, name) = (&regarding.kind, &regarding.namespace, &regarding.name);
        tracing::info!(kind, namespace, name, reason, "{note}");
        let event = events::Event {
            type_,
            reason: reason.to_owned(),
            // Events that differ only in their notes would be counted as one. kubectl does not show the
            // action.
            action: format!("{reason}-{:08x}", crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, note.as_bytes())),
            note: Some(note),
            secondary: None,
        };
        let recorder = self.recorder((regarding.uid.clone(), event.action.clone()));
        if let Err(error) = recorder.publish(&event, regarding).await
            && !is_namespace_terminating(&error)
        {
            tracing::warn!(%error, reason, "cannot publish the Event");
        }
    }
}
