//! Finds the restore points of a backup, also if some of them or the object `cluster` are missing or damaged.

use super::{Backup, format_time};
use crate::cluster::{Cluster, Origin};
use crate::point::Point;
use crate::{ErrorKind, Store, StoreError, layout};

/// How many points a search for a complete one reads.
pub(super) const SEARCHED_MAX: usize = 100;

impl Backup {
    /// Whether the object `cluster` is missing or damaged, so that [`Backup::cluster`] was derived from the points.
    pub fn lacks_cluster_object(&self) -> bool {
        self.cluster.version == 0
    }

    /// Opens a backup without its object `cluster`. `None` if it has no intact point either.
    pub(super) async fn from_points(name: &str, store: &Store) -> Result<Option<Self>, StoreError> {
        let numbers = listed_numbers(store).await?;
        let oldest = first_point(store, numbers.clone(), |_| true).await?;
        let mut newest_first = numbers;
        newest_first.reverse();
        let newest = first_point(store, newest_first.clone(), |_| true).await?;
        let (Some(oldest), Some(newest)) = (oldest, newest) else { return Ok(None) };
        newest_first.truncate(SEARCHED_MAX);
        let complete = first_point(store, newest_first, Point::is_complete).await?;
        let cluster = Cluster {
            cluster_id: layout::cluster_id(name).unwrap_or(name).to_owned(),
            created_ms: oldest.time_ms,
            oldest: Some(oldest.summary()),
            newest: Some(newest.summary()),
            newest_complete: complete.as_ref().map(Point::summary),
            ..Cluster::default()
        };
        let mut backup = Self { name: name.to_owned(), store: store.clone(), cluster };
        let origin = intact(backup.image(&newest).await)?.and_then(|image| image.cluster_restore());
        backup.cluster.restored_from =
            origin.map(|origin| Origin { backup: origin.backup, point: origin.point });
        Ok(Some(backup))
    }

    /// The last intact restore point at or before a time in milliseconds since 1970, or else the newest. It may be partial.
    /// Tell the user about its [`Backup::warnings`].
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`] if there is none, and those of [`Backup::point`].
    pub async fn point_at(&self, time_ms: Option<i64>) -> Result<Point, StoreError> {
        let (Some(oldest), Some(newest)) = (self.cluster.oldest, self.cluster.newest) else {
            return Err(self.not_found("the backup has no restore point yet".to_owned()));
        };
        let time_ms = time_ms.unwrap_or(i64::MAX);
        if time_ms < oldest.time_ms {
            let (wanted, oldest) = (format_time(time_ms), format_time(oldest.time_ms));
            return Err(
                self.not_found(format!("there is no restore point by {wanted}; the oldest is from {oldest}"))
            );
        }
        if time_ms >= newest.time_ms
            && let Some(point) = intact(self.point(newest.number).await)?
        {
            return Ok(point);
        }
        let (mut candidates, mut found) = (listed_numbers(&self.store).await?, None);
        candidates.retain(|number| (oldest.number..=newest.number).contains(number));
        while !candidates.is_empty() {
            let middle = candidates.len() / 2;
            match intact(self.point(candidates[middle]).await)? {
                Some(point) if point.time_ms <= time_ms => {
                    found = Some(point);
                    candidates.drain(..=middle);
                }
                Some(_) => candidates.truncate(middle),
                None => _ = candidates.remove(middle),
            }
        }
        match found {
            Some(point) => Ok(point),
            // Its error names the cause.
            None => self.point(oldest.number).await,
        }
    }

    /// A sentence for each unusable object that may have changed which `point` [`Backup::point_at`] has found for a time.
    pub async fn warnings(&self, point: &Point, time_ms: Option<i64>) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.lacks_cluster_object() {
            let url = self.store.url_of(layout::CLUSTER);
            warnings.push(format!(
                "{url} is missing or damaged, so the restore points were found by listing them"
            ));
        }
        if time_ms != Some(point.time_ms)
            && let Err(error) = self.point(point.number.saturating_add(1)).await
            && error.kind == ErrorKind::Damaged
        {
            warnings.push(format!("{error}; using the point before it, from {}", format_time(point.time_ms)));
        }
        warnings
    }
}

/// `None` if an object is missing, damaged or expired. Errors of the store itself say nothing about the object.
pub(super) fn intact<T>(read: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match read {
        Err(error) if matches!(error.kind, ErrorKind::Damaged | ErrorKind::NotFound) => Ok(None),
        read => read.map(Some),
    }
}

async fn listed_numbers(store: &Store) -> Result<Vec<u64>, StoreError> {
    let listed = store.list(layout::POINTS).await?;
    Ok(listed.iter().filter_map(|object| layout::point_number(&object.key)).collect())
}

/// The first of these points that is intact and `is_wanted`.
pub(super) async fn first_point(
    store: &Store,
    numbers: Vec<u64>,
    is_wanted: impl Fn(&Point) -> bool,
) -> Result<Option<Point>, StoreError> {
    for number in numbers {
        if let Some((point, _)) = intact(store.read::<Point>(&layout::point(number)).await)?.flatten()
            && point.number == number
            && is_wanted(&point)
        {
            return Ok(Some(point));
        }
    }
    Ok(None)
}
