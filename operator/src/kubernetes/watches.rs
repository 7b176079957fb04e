//! Watches of the managed resources and of the objects that the operator creates.

use std::collections::HashSet;
use std::fmt::Debug;

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use kube::runtime::reflector::{ObjectRef, Store, store::Writer};
use kube::runtime::watcher::{Config, Error, Event, watcher};
use kube::runtime::{PredicateConfig, WatchStreamExt, predicates};
use kube::{Api, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::stored::Stored;
use crate::model::resource::ManagedResource;

/// Resources in one response to a list. They are large until they are [`Stored`].
const PAGE_SIZE: u32 = 100;

pub(crate) struct ResourceWatch<K: ManagedResource> {
    /// Resources whose spec, labels, annotations or finalizers changed. The operator itself writes statuses.
    pub changes: BoxStream<'static, Result<Stored<K>, Error>>,
    pub store: Store<Stored<K>>,
    /// How many namespaces were not listed yet.
    pub unlisted: watch::Receiver<usize>,
}

/// Watches a kind in several namespaces. `on_event` is called for every `Apply` and `Delete` event.
pub(crate) fn resources<K: ManagedResource>(
    apis: Vec<Api<Stored<K>>>,
    mut on_event: impl FnMut(&Event<Stored<K>>) + Send + 'static,
) -> ResourceWatch<K> {
    let mut writer = Writer::default();
    // The store accepts single events from now on.
    writer.apply_watcher_event(&Event::Init);
    writer.apply_watcher_event(&Event::InitDone);
    let (store, (listed, unlisted)) = (writer.as_reader(), watch::channel(apis.len()));
    let watches = apis.into_iter().map(|api| {
        let namespace = api.namespace().map(str::to_owned);
        let config = Config::default().page_size(PAGE_SIZE);
        let events = log_errors(watcher(api, config).default_backoff());
        single_events(events, store.clone(), namespace, listed.clone()).boxed()
    });
    let changes = stream::select_all(watches).filter_map(move |event| {
        let is_changed = |object: &Stored<K>| {
            let known = writer.as_reader().get(&ObjectRef::from_obj(object));
            known.is_none_or(|known| known.digest != object.digest)
        };
        let changed = match &event {
            Event::Apply(object) if is_changed(object) => Some(Ok(object.clone())),
            _ => None,
        };
        writer.apply_watcher_event(&event);
        on_event(&event);
        std::future::ready(changed)
    });
    ResourceWatch { changes: changes.boxed(), store, unlisted }
}

/// Replaces the list at the start of a watch by `Apply` events, and by `Delete` events for objects that were
/// deleted while the watch was interrupted. They come after the last page, which may have the successor of a deleted resource.
fn single_events<K: ManagedResource>(
    events: impl Stream<Item = Event<Stored<K>>>,
    store: Store<Stored<K>>,
    namespace: Option<String>,
    unlisted: watch::Sender<usize>,
) -> impl Stream<Item = Event<Stored<K>>> {
    let (mut pages, mut is_first) = (Vec::new(), true);
    events.flat_map(move |event| {
        let is_first_list = matches!(event, Event::InitDone) && std::mem::take(&mut is_first);
        let events = match event {
            Event::Init => {
                pages.clear();
                Vec::new()
            }
            Event::InitApply(object) => {
                pages.push(object);
                Vec::new()
            }
            Event::InitDone => {
                let listed: HashSet<_> = pages.iter().map(ObjectRef::from_obj).collect();
                let known = store.state().into_iter();
                let known = known.filter(|object| namespace.is_none() || object.namespace() == namespace);
                let deleted = known.filter(|object| !listed.contains(&ObjectRef::from_obj(&**object)));
                let deleted = deleted.map(|object| Event::Delete(object.last_seen()));
                std::mem::take(&mut pages).into_iter().map(Event::Apply).chain(deleted).collect()
            }
            event => vec![event],
        };
        // The namespace counts as listed only when the index has all of its resources.
        let mut unlisted = is_first_list.then(|| unlisted.clone());
        let end = std::iter::from_fn(move || {
            unlisted.take()?.send_modify(|count| *count -= 1);
            None
        });
        stream::iter(events.into_iter().chain(end))
    })
}

/// Watches objects with these labels. For kinds of which only the metadata matters, `K` is
/// `PartialObjectMeta`.
pub(crate) fn children<K>(
    apis: Vec<Api<K>>,
    labels: &str,
) -> impl Stream<Item = Result<K, Error>> + Send + 'static + use<K>
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + Sync + 'static,
{
    let config = Config::default().labels(labels);
    let watches = apis.into_iter().map(|api| {
        let objects = watcher(api, config.clone()).default_backoff().touched_objects();
        let objects = objects.predicate_filter(predicates::resource_version, PredicateConfig::default());
        log_errors(objects).boxed()
    });
    stream::select_all(watches).map(Ok)
}

/// Each watch retries by itself. If the controller saw the errors, it would delay all of its watches.
fn log_errors<T>(events: impl Stream<Item = Result<T, Error>>) -> impl Stream<Item = T> {
    events.filter_map(|event| {
        if let Err(error) = &event {
            tracing::warn!(%error, "a watch was interrupted and is retried");
        }
        std::future::ready(event.ok())
    })
}

#[cfg(test)]
mod tests {
    use millrace_crds::Topic;
    use serde_json::json;

    use super::*;

    fn topic(namespace: &str, name: &str) -> Stored<Topic> {
        serde_json::from_value(json!({ "metadata": { "namespace": namespace, "name": name } })).unwrap()
    }

    #[tokio::test]
    async fn objects_that_a_new_list_does_not_contain_were_deleted() {
        let mut writer = Writer::default();
        for name in ["kept", "deleted"] {
            writer.apply_watcher_event(&Event::Apply(topic("a", name)));
        }
        writer.apply_watcher_event(&Event::Apply(topic("b", "other")));
        let list = [Event::Init, Event::InitApply(topic("a", "kept")), Event::InitDone];
        let (listed, unlisted) = watch::channel(1);
        let events = single_events(stream::iter(list), writer.as_reader(), Some("a".into()), listed);
        let events: Vec<String> = events
            .map(|event| match event {
                Event::Apply(object) => format!("apply {}", object.name_any()),
                Event::Delete(object) => format!("delete {}", object.name_any()),
                _ => "other".to_owned(),
            })
            .collect()
            .await;
        assert_eq!(events, ["apply kept", "delete deleted"]);
        assert_eq!(*unlisted.borrow(), 0);
    }

    #[tokio::test]
    async fn an_incomplete_list_reports_nothing() {
        let page = |name| [Event::Init, Event::InitApply(topic("a", name))];
        let complete = |name| page(name).into_iter().chain([Event::InitDone]);
        let lists = complete("first").chain(page("failed")).chain(complete("second")).chain(page("open"));
        let (writer, (listed, unlisted)) = (Writer::default(), watch::channel(1));
        let events = single_events(stream::iter(lists), writer.as_reader(), None, listed);
        let seen = events.map(|event| match event {
            Event::Apply(object) => (object.name_any(), *unlisted.borrow()),
            _ => panic!("nothing was deleted"),
        });
        assert_eq!(seen.collect::<Vec<_>>().await, [("first".to_owned(), 1), ("second".to_owned(), 0)]);
    }
}
