//! The backup of a `BrokerCluster` in an object store, and restores of clusters and topics.

use std::collections::BTreeMap;

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Without `@` and `?`, which would put credentials into the spec and the status.
const STORE_URL: &str = r"^((s3|gs|az)://[^/\s@?]|file:///)[^\s@?]*$";

/// The object store of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.backup) || self.backup || has(self.restore)")
    .message("with backup: false and without restore, the store is not used; remove objectStorage").field_path(".backup"))]
#[x_kube(validation = Rule::new("!has(self.caSecret) || (has(self.endpoint) && self.endpoint.startsWith('https://')) \
    || (has(self.restore) && has(self.restore.endpoint) && self.restore.endpoint.startsWith('https://'))")
    .message("caSecret requires an endpoint that starts with https://").field_path(".caSecret"))]
pub struct ObjectStorageSpec {
    /// Location of the backups: s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH, or file:///PATH on a
    /// volume that all brokers mount (see podTemplate). Give each BrokerCluster its own path. The backup contains
    /// all records and the hashes of passwords, so keep the bucket private.
    #[schemars(length(min = 1, max = 1024), regex(pattern = STORE_URL))]
    pub url: String,
    /// URL of the store's service, such as https://s3.example.com (default: that of the cloud).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024), regex(pattern = r"^https?://[^\s@?]+$"))]
    pub endpoint: Option<String>,
    /// Region of an S3 bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[a-zA-Z0-9_-]+$"))]
    pub region: Option<String>,
    /// Name of a Secret whose keys become environment variables of the brokers, such as AWS_ACCESS_KEY_ID and
    /// AWS_SECRET_ACCESS_KEY. The brokers read it when they start, so restart them after you change it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = crate::schema::OBJECT_NAME))]
    pub credentials_secret: Option<String>,
    /// Name of a Secret whose key ca.crt has the CA of the endpoint. The brokers then trust it instead of the public CAs.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = crate::schema::OBJECT_NAME))]
    pub ca_secret: Option<String>,
    /// Annotations of the brokers' ServiceAccount, NAME-broker, for a workload identity instead of keys, such as
    /// eks.amazonaws.com/role-arn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::annotations")]
    pub service_account_annotations: Option<BTreeMap<String, String>>,
    /// Whether the cluster writes a backup (default: true). With false, it only restores, as for a rehearsal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<bool>,
    /// Seconds between two restore points (default: 300). A disaster loses up to this time, plus that of the upload.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 5, max = 86_400))]
    pub interval_seconds: Option<u32>,
    /// Days for which restore points are kept, with the records and topics that were deleted after them (default: 7).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 3650))]
    pub restore_window_days: Option<u32>,
    /// The backup from which a cluster without data is restored. A cluster with data ignores it, so
    /// `restore: {from: latest}` can stay in the manifest from the first day. See the condition Restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<ClusterRestore>,
}

/// The backup from which a new cluster is restored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterRestore {
    /// Id of the cluster that wrote the backup, or latest for the most recent cluster at the location. With latest,
    /// the cluster starts empty only if the location has no backup.
    #[schemars(length(min = 1, max = 128), regex(pattern = r"^[a-zA-Z0-9_-]+$"))]
    pub from: String,
    /// Location of that backup (default: objectStorage.url). The restore only reads there.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024), regex(pattern = STORE_URL))]
    pub url: Option<String>,
    /// URL of the service that has that backup (default: objectStorage.endpoint).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024), regex(pattern = r"^https?://[^\s@?]+$"))]
    pub endpoint: Option<String>,
    /// Region of that backup's S3 bucket (default: objectStorage.region).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[a-zA-Z0-9_-]+$"))]
    pub region: Option<String>,
    /// Name of a Secret with the keys for that backup, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (default: the
    /// cluster's own credentials). The brokers do not start without it, so remove this field before you delete the Secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = crate::schema::OBJECT_NAME))]
    pub credentials_secret: Option<String>,
    /// Restores the last restore point up to this time, such as 2027-01-05T09:00:00Z (default: the newest point).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), extend("format" = "date-time"))]
    pub time: Option<String>,
}

/// The topic in the cluster's backup from which a missing topic is restored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicRestore {
    /// Name of the topic in the backup (default: the name of this topic).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9._-]+$"))]
    pub topic_name: Option<String>,
    /// Restores the last restore point up to this time, such as 2027-01-05T09:00:00Z (default: the newest
    /// records with whole transactions).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), extend("format" = "date-time"))]
    pub time: Option<String>,
}
