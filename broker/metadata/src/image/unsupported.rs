//! What a cluster of Apache Kafka can use although Millrace lacks it, and which nodes of Millrace belong to the cluster.

use std::fmt;

use super::{ClusterImage, METADATA_VERSION, supported_levels};

/// Something that a cluster uses and Millrace lacks. It is displayed with its consequence and its remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unsupported {
    /// ACLs, on a node without an authorizer.
    Acls,
    /// The finalized level of a feature.
    Feature {
        /// Name of the feature.
        name: String,
        /// Its level in the cluster.
        level: i16,
    },
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Feature { name, level } = self else {
            return f.write_str(
                "the cluster has ACLs, which Millrace does not enforce without an authorizer: every client that reaches this \
                 node could read, write and delete all topics; set authorizer.class.name and super.users as on the other \
                 nodes, or remove all ACLs with kafka-acls.sh --remove --bootstrap-controller",
            );
        };
        write!(f, "the cluster has {name}={level}, which Millrace does not support; ")?;
        match supported_levels(name).unwrap_or((0, 0)) {
            (min, _) if *level < min => write!(f, "run kafka-features.sh upgrade --feature {name}={min}"),
            (_, max) if name == METADATA_VERSION => write!(
                f,
                "run kafka-features.sh downgrade --feature {name}={max}, or use a newer Millrace if Kafka refuses that"
            ),
            (_, max) => write!(f, "run kafka-features.sh downgrade --feature {name}={max}"),
        }
    }
}

/// `features` are the names and lowest levels that a node has registered.
fn is_millrace<'a>(mut features: impl Iterator<Item = (&'a str, i16)>) -> bool {
    features.all(|(name, min)| name != METADATA_VERSION || super::is_millrace(min))
}

impl ClusterImage {
    /// What the cluster uses although a node of Millrace lacks it.
    #[must_use]
    pub fn unsupported(&self, has_authorizer: bool) -> Vec<Unsupported> {
        let features = self.features.iter().filter_map(|(name, &level)| {
            let is_supported = supported_levels(name).is_some_and(|(min, max)| (min..=max).contains(&level));
            (!is_supported).then(|| Unsupported::Feature { name: name.clone(), level })
        });
        (!has_authorizer && !self.acls.is_empty())
            .then_some(Unsupported::Acls)
            .into_iter()
            .chain(features)
            .collect()
    }

    /// Whether the last broker that registered with this id was one of Millrace.
    #[must_use]
    pub fn has_millrace_broker(&self, node_id: i32) -> bool {
        self.broker(node_id).is_some_and(|broker| {
            is_millrace(broker.features.iter().map(|each| (each.name.as_str(), each.min_version)))
        })
    }

    /// Whether the last controller that registered with this id was one of Millrace.
    #[must_use]
    pub fn has_millrace_controller(&self, node_id: i32) -> bool {
        self.controller(node_id).is_some_and(|controller| {
            is_millrace(
                controller.features.iter().map(|each| (each.name.as_str(), each.min_supported_version)),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use millrace_protocol::Uuid;
    use millrace_protocol::messages::metadata_records as r;

    use super::*;
    use crate::MetadataRecord;
    use crate::image::SUPPORTED_FEATURES;

    fn remedies(records: &[MetadataRecord]) -> Vec<String> {
        let (image, _) = ClusterImage::new("c").apply(records).unwrap();
        let remedy = |found: &Unsupported| found.to_string().split_once("; ").unwrap().1.to_owned();
        image.unsupported(false).iter().map(remedy).collect()
    }

    #[test]
    fn levels_outside_the_supported_range_have_a_remedy() {
        let level =
            |name: &str, feature_level| r::FeatureLevelRecord { name: name.to_owned(), feature_level }.into();
        let supported = [level(METADATA_VERSION, 33), level("share.version", 2), level("streams.version", 1)];
        assert!(remedies(&supported).is_empty());
        assert_eq!(
            remedies(&[level(METADATA_VERSION, 20), level("share.version", 3)]),
            [
                "run kafka-features.sh upgrade --feature metadata.version=21",
                "run kafka-features.sh downgrade --feature share.version=2"
            ]
        );
        assert!(remedies(&[level(METADATA_VERSION, 34)])[0].contains("a newer Millrace"));
    }

    #[test]
    fn kafka_is_recognized_although_it_has_the_same_features() {
        let node = |oldest_metadata| {
            let lowest = |name, min| if name == METADATA_VERSION { oldest_metadata } else { min };
            SUPPORTED_FEATURES.map(|(name, min, _)| (name, lowest(name, min))).into_iter()
        };
        assert!(is_millrace(node(21)));
        assert!(is_millrace(node(27).take(3)), "an earlier version");
        assert!(!is_millrace(node(7)));
    }

    #[test]
    fn only_acls_that_exist_are_unsupported() {
        let id = Uuid([1; 16]);
        let records = [
            r::UserScramCredentialRecord::default().into(),
            r::AccessControlEntryRecord { id, ..Default::default() }.into(),
            r::RemoveAccessControlEntryRecord { id }.into(),
        ];
        assert_eq!([1, 2, 3].map(|count| remedies(&records[..count]).len()), [0, 1, 0]);
    }
}
