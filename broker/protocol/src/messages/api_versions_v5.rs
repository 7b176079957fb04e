//! ApiVersions up to version 5, in which a client names the cluster and the node that it expects (KIP-1242).

pub use super::api_versions::ApiVersionsResponse;
use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-5", flexible = "3+")]
pub struct ApiVersionsRequest {
    #[field(versions = "3+", ignorable)]
    pub client_software_name: String,
    #[field(versions = "3+", ignorable)]
    pub client_software_version: String,
    #[field(versions = "5+", nullable = "0+", ignorable)]
    pub cluster_id: Option<String>,
    #[field(versions = "5+", default = -1, ignorable)]
    pub node_id: i32,
}
