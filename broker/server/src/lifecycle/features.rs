//! Tells the administrator of an upgraded cluster how to turn on the features that new clusters have. They stay off until
//! then, because earlier versions cannot join a cluster that has them.

use tracing::warn;

use crate::metadata::MetadataView;

/// Logs the features that are off, once, when all brokers have registered them.
pub(crate) async fn report_disabled_features(metadata: MetadataView) {
    let mut applied = metadata.subscribe();
    while !metadata.load().supports_transactions() {
        if applied.changed().await.is_err() {
            return;
        }
    }
    let image = metadata.load();
    let consequence = match (image.group_version(), image.transaction_version()) {
        (0, _) => "group.version is 0, so consumers cannot use group.protocol=consumer",
        (_, 0 | 1) => "transaction.version is below 2, so transactions use the older protocol",
        _ => return,
    };
    warn!(
        "{consequence}; unless you may go back to an earlier version, run millrace kafka-features --bootstrap-server \
         HOST:PORT upgrade --feature group.version=1 --feature transaction.version=2"
    );
}
