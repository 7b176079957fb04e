//! Copies one restore point to another store while its cluster keeps writing. The copy is a backup with only that point.
//!
//! Each point gets a generation of its own in the copy's manifests. The previous point therefore stays whole until `cluster` names
//! the new one, and an interrupted copy continues with the objects that it lacks.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::points::intact;
use super::{Backup, PartitionBackup};
use crate::cluster::Cluster;
use crate::manifest::{Generation, Manifest};
use crate::point::Point;
use crate::{ErrorKind, Store, StoreError, envelope, layout};

/// The key of the first object of a copy, and the token in its `cluster`. No other directory is changed.
const MARK: &str = "copy";
/// How many partitions are copied at the same time, each with one object in memory.
const PARTITIONS_MAX: usize = 8;

struct Target<'a> {
    store: Store,
    /// The sizes of the objects that it had before.
    sizes: BTreeMap<String, u64>,
    /// The number of the point that it had before.
    published: u64,
    generation: u32,
    advance: &'a (dyn Fn(u64) + Sync),
}

/// Fails if one of these directories without a restore point is a copy. A restore must not take it for an empty location.
pub(super) async fn refuse_unfinished(root: &Store, names: &[String]) -> Result<(), StoreError> {
    for name in names {
        match root.child(name).get(MARK).await {
            Ok(_) => {
                let reason = "this copy is not finished; run millrace backup copy again";
                return Err(StoreError::new(ErrorKind::Unusable, root.url_of(name), reason));
            }
            Err(error) if error.kind == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

impl Backup {
    /// Copies a point to the directory with this backup's name in `root`, and then removes the previous point there. It verifies
    /// each data object that it copies, and calls `advance` with its size.
    ///
    /// # Errors
    /// Those of both stores; the point is damaged; the directory is not a copy, or has a newer point.
    pub async fn copy_point(
        &self,
        point: &Point,
        root: &Store,
        advance: &(dyn Fn(u64) + Sync),
    ) -> Result<(), StoreError> {
        let store = root.child(&self.name);
        let refusal = |reason: &str| StoreError::new(ErrorKind::Unusable, root.url_of(&self.name), reason);
        let (before, etag) = store.read::<Cluster>(layout::CLUSTER).await?.unzip();
        let listed = store.list("").await?;
        let sizes = BTreeMap::from_iter(listed.into_iter().map(|object| (object.key, object.size_bytes)));
        let has_owner = before.as_ref().is_some_and(|cluster| cluster.token != MARK);
        if has_owner || !sizes.is_empty() && !sizes.contains_key(MARK) {
            return Err(refusal(
                "this backup was not written by millrace backup copy; choose another location",
            ));
        }
        let before = before.unwrap_or_default();
        let published = before.newest.map_or(0, |newest| newest.number);
        if published > point.number {
            return Err(refusal("the copy has a newer restore point; choose another location"));
        }
        let generation =
            u32::try_from(point.number).map_err(|_| refusal("the point's number is too high"))?;
        self.image(point).await?;
        replace(&store, MARK, "This directory is written by millrace backup copy.\n".into()).await?;
        replace(&store, &point.metadata, self.store.get(&point.metadata).await?.bytes).await?;

        let target = &Target { store, sizes, published, generation, advance };
        let mut copies = Vec::new();
        for topic in &point.topics {
            for (index, range) in (0..).zip(&topic.partitions).filter(|(_, range)| range.start < range.end) {
                copies.push(Box::pin(async move {
                    let partition = self.partition(topic.id, index, Some(range)).await?;
                    target.copy_partition(&partition, &topic.name, &layout::partition(topic.id, index)).await
                }));
            }
        }
        let keys: Vec<String> = stream::iter(copies).buffer_unordered(PARTITIONS_MAX).try_concat().await?;

        let (store, key, mut copied) = (&target.store, layout::point(point.number), point.clone());
        let is_complete = point.is_consistent();
        for partition in copied.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.generation = generation;
            // The copy has the objects that the source has lost.
            partition.behind.take_if(|_| is_complete);
        }
        replace(store, &key, envelope::encode(&copied)).await?;
        let cluster = Cluster {
            version: before.version + 1,
            token: MARK.to_owned(),
            oldest: Some(point.summary()),
            newest: Some(point.summary()),
            newest_complete: is_complete.then(|| point.summary()),
            ..self.cluster.clone()
        };
        // Of two copies that run at the same time, only one gets past this write and deletes objects.
        match etag {
            Some(etag) => store.update(layout::CLUSTER, envelope::encode(&cluster), &etag).await?,
            None => store.create(layout::CLUSTER, envelope::encode(&cluster)).await?,
        };
        let documents = [MARK, layout::CLUSTER, &key, &point.metadata];
        let needed = BTreeSet::from_iter(keys.iter().map(String::as_str).chain(documents));
        for key in target.sizes.keys().filter(|key| !needed.contains(key.as_str())) {
            store.delete(key).await?;
        }
        Self::open(root, &self.name).await?.check(&copied).await.map(drop)
    }
}

impl Target<'_> {
    /// Returns the keys that the partition needs.
    async fn copy_partition(
        &self,
        partition: &PartitionBackup,
        topic: &str,
        directory: &str,
    ) -> Result<Vec<String>, StoreError> {
        let (key_of, mut objects) = (|name: &str| format!("{directory}/{name}"), Vec::new());
        for entry in partition.objects.iter() {
            if self.sizes.get(&key_of(&entry.name)) == Some(&entry.bytes) {
                objects.push(entry.clone());
                continue;
            }
            let (entry, object, _) = partition.read_object(entry).await?;
            replace(&self.store, &key_of(&entry.name), object.bytes().clone()).await?;
            (self.advance)(entry.bytes);
            objects.push(entry);
        }
        let key = key_of(layout::MANIFEST);
        let keys = objects.iter().map(|entry| key_of(&entry.name)).chain([key.clone()]).collect();
        let (manifest, etag) = intact(self.store.read::<Manifest>(&key).await)?.flatten().unzip();
        let mut manifest = manifest.unwrap_or_default();
        manifest
            .generations
            .retain(|kept| u64::from(kept.number) >= self.published && kept.number != self.generation);
        manifest.generations.push(Generation {
            number: self.generation,
            start_offset: partition.start_offset,
            log_start_offset: partition.start_offset,
            continuous_from: partition.start_offset,
            end_offset: partition.end_offset,
            objects,
            ..Generation::default()
        });
        (manifest.version, manifest.topic) = (manifest.version + 1, topic.to_owned());
        match etag {
            Some(etag) => _ = self.store.update(&key, envelope::encode(&manifest), &etag).await?,
            None => replace(&self.store, &key, envelope::encode(&manifest)).await?,
        }
        Ok(keys)
    }
}

/// Writes an object, also over a damaged one.
async fn replace(store: &Store, key: &str, bytes: Bytes) -> Result<(), StoreError> {
    match store.create(key, bytes.clone()).await {
        Err(error) if error.kind == ErrorKind::Conflict => {
            store.update(key, bytes, &store.get(key).await?.etag).await.map(drop)
        }
        created => created.map(drop),
    }
}
