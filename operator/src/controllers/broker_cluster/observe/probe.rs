//! Checks whether brokers serve clients. A broker can be ready, registered and in sync although a config makes it reject their
//! requests, so the operator sends one to each broker, as Strimzi's KafkaRoller does.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use millrace_client::net::Tls;
use millrace_client::{Backoff, Client, ClientConfig, ClientError, Target};
use millrace_protocol::messages::describe_cluster::DescribeClusterRequest;
use millrace_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};

use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::children::{BrokerPod, Fault, PROBE_BYTES};
use crate::controllers::broker_cluster::claims::is_cluster_id;
use crate::model::names::{KAFKA_PORT, OPERATOR_PORT};

/// `ConfigResource.Type.BROKER`.
const BROKER_RESOURCE: i8 = 4;
const TIMEOUT: Duration = Duration::from_secs(5);
/// Brokers that are probed at the same time.
const CONCURRENCY: usize = 64;

/// Sets the fault of each ready broker. Uses the pod's address, because DNS may still return that of its predecessor.
pub(super) async fn probe(cluster: &ValidatedCluster, pods: &mut [BrokerPod], tls: Option<&Tls>) {
    for pods in pods.chunks_mut(CONCURRENCY) {
        let probes = pods.iter().map(|pod| {
            let tls = tls.map(|tls| Arc::new(tls.for_host(cluster.host(pod.state.broker).into())));
            let is_broker = cluster.set_of(pod.state.broker).are_brokers();
            fault(pod.ip.filter(|_| is_broker && pod.state.is_ready && !pod.state.is_deleted), tls)
        });
        let faults = join_all(probes.collect::<Vec<_>>()).await;
        for (pod, fault) in pods.iter_mut().zip(faults) {
            pod.state.fault = fault;
        }
    }
}

async fn fault(ip: Option<IpAddr>, tls: Option<Arc<Tls>>) -> Option<Fault> {
    let address = address(ip?, tls.is_some())?;
    // A broker that crashes also closes the connection, but it does not accept the next one.
    for _ in 0..2 {
        match request(address, tls.clone()).await.err()? {
            ClientError::TimedOut { last: Some(last), .. }
                if matches!(*last, ClientError::Disconnected { .. }) => {}
            _ => return Some(Fault::NoResponse),
        }
    }
    Some(Fault::RejectsRequests)
}

/// Sends one request on a new connection. It changes nothing, and the response contains no error.
async fn request(address: SocketAddr, tls: Option<Arc<Tls>>) -> Result<(), ClientError> {
    let resource = DescribeConfigsResource {
        resource_type: BROKER_RESOURCE,
        resource_name: String::new(),
        configuration_keys: Some(vec!["x".repeat(PROBE_BYTES)]),
    };
    let client = connect(address, tls)?;
    let request = DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
    let response = client.send(Target::Any, request).await;
    client.close();
    response.map(drop)
}

/// The cluster of each of these brokers that responds, by broker. The bootstrap Service could lead to any pod, and an open
/// connection to a deleted one.
pub(super) async fn cluster_ids(
    cluster: &ValidatedCluster,
    pods: &[BrokerPod],
    tls: Option<&Tls>,
) -> BTreeMap<i32, String> {
    let mut ids = BTreeMap::new();
    for pods in pods.chunks(CONCURRENCY) {
        let requests = Vec::from_iter(pods.iter().map(|pod| cluster_id(cluster, pod, tls)));
        ids.extend(join_all(requests).await.into_iter().flatten());
    }
    ids
}

async fn cluster_id(cluster: &ValidatedCluster, pod: &BrokerPod, tls: Option<&Tls>) -> Option<(i32, String)> {
    let tls = tls.map(|tls| Arc::new(tls.for_host(cluster.host(pod.state.broker).into())));
    let client = connect(address(pod.ip?, tls.is_some())?, tls).ok()?;
    let response = client.send(Target::Any, DescribeClusterRequest::default()).await;
    client.close();
    let id = response.ok()?.cluster_id;
    is_cluster_id(&id).then_some((pod.state.broker, id))
}

fn address(ip: IpAddr, has_tls: bool) -> Option<SocketAddr> {
    Some(SocketAddr::new(ip, u16::try_from(if has_tls { OPERATOR_PORT } else { KAFKA_PORT }).ok()?))
}

fn connect(address: SocketAddr, tls: Option<Arc<Tls>>) -> Result<Client, ClientError> {
    let mut config = ClientConfig::new(&address.to_string());
    config.client_id = "millrace-operator".to_owned();
    config.security.tls = tls;
    (config.timeouts.request, config.timeouts.api) = (TIMEOUT, TIMEOUT);
    // No time is left for a retry.
    config.retry = Backoff { first: 2 * TIMEOUT, longest: 2 * TIMEOUT };
    Client::new(config)
}
