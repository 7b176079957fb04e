//! Applies the dynamic broker settings in the metadata to this broker's configuration.

use millrace_metadata::image::{ClusterImage, ImageDelta};

use super::MetadataPublisher;
use crate::config::LiveConfig;

impl MetadataPublisher for LiveConfig {
    fn start(&self, image: &ClusterImage) {
        self.follow(image);
    }

    fn publish(&self, image: &ClusterImage, delta: &ImageDelta) {
        if delta.broker_configs {
            self.follow(image);
        }
    }
}
