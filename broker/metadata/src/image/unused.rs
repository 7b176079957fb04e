//! Metadata that this broker does not use: delegation tokens and registered controllers.
//! The controllers of Apache Kafka write it. The image keeps the records for its snapshots.

use millrace_protocol::messages::metadata_records::RegisterControllerRecord;

use crate::record::MetadataRecord;

/// What a record describes, such as `("controller", ID)`.
type Key = (&'static str, String);

/// The newest record of each key.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct UnusedRecords(imbl::OrdMap<Key, MetadataRecord>);

impl UnusedRecords {
    pub(super) fn iter(&self) -> impl Iterator<Item = &MetadataRecord> {
        self.0.values()
    }

    pub(super) fn controllers(&self) -> impl Iterator<Item = &RegisterControllerRecord> {
        self.0.values().filter_map(|record| match record {
            MetadataRecord::RegisterController(controller) => Some(controller),
            _ => None,
        })
    }

    pub(super) fn controller(&self, node_id: i32) -> Option<&RegisterControllerRecord> {
        match self.0.get(&("controller", node_id.to_string()))? {
            MetadataRecord::RegisterController(controller) => Some(controller),
            _ => None,
        }
    }

    /// Adds a record, or removes the one that it deletes.
    pub(super) fn replay(&mut self, record: &MetadataRecord) {
        use MetadataRecord as R;
        let (kind, name, is_removed) = match record {
            R::DelegationToken(token) => ("delegation token", token.token_id.clone(), false),
            R::RemoveDelegationToken(token) => ("delegation token", token.token_id.clone(), true),
            R::RegisterController(controller) => ("controller", controller.controller_id.to_string(), false),
            R::UnregisterController(controller) => ("controller", controller.controller_id.to_string(), true),
            _ => return,
        };
        if is_removed {
            self.0.remove(&(kind, name));
        } else {
            self.0.insert((kind, name), record.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_protocol::messages::metadata_records as r;

    use crate::image::{ClusterImage, ImageDelta};

    #[test]
    fn snapshots_contain_the_records_that_were_not_removed() {
        let token =
            |name: &str| r::DelegationTokenRecord { token_id: name.to_owned(), ..Default::default() }.into();
        let removed = r::RemoveDelegationTokenRecord { token_id: "a".to_owned() }.into();
        let (image, delta) = ClusterImage::new("c").apply(&[token("a"), token("b"), removed]).unwrap();
        assert_eq!(delta, ImageDelta::default());
        assert_eq!(image.snapshot_records().collect::<Vec<_>>(), [token("b")]);
    }
}
