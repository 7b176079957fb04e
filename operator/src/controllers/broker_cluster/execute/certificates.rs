//! Passes the certificates of a cluster to the monitor, the Users and the metrics. The operator's key is only in its memory.

use std::sync::Arc;

use kube::ResourceExt;
use millrace_client::net::Tls;
use millrace_crds::{BrokerCluster, SecurityPhase};

use crate::certificates::{ClientAccess, files, now, pem};
use crate::controllers::broker_cluster::build::security::OPERATOR;
use crate::controllers::broker_cluster::migration;
use crate::controllers::broker_cluster::plan::secrets::{Certificates, invalid};
use crate::kafka::connect::connect_with;
use crate::kubernetes::error::ReconcileError;
use crate::model::names::{self, CERTIFICATES_PORT, OPERATOR_PORT, PASSWORDS_PORT};
use crate::model::resource::ObjectKey;
use crate::runtime::context::Context;

pub(super) fn publish(
    context: &Context,
    key: &ObjectKey,
    cluster: &BrokerCluster,
    certificates: &Certificates,
) -> Result<(), ReconcileError> {
    let uid = &cluster.uid().unwrap_or_default();
    context.certificates.set_expiries(key, certificates.expiries());
    if certificates.phase > SecurityPhase::AcceptingTls {
        let ca = &certificates.cluster_ca;
        let name = if migration::effective_spec(&cluster.spec).is_some() {
            migration::OPERATOR
        } else {
            (OPERATOR, files::ORGANIZATION)
        };
        let own = files::issue(&ca.active, name, &[], now()).map_err(invalid)?;
        let config = pem::client_config(&own, &ca.trusted(), now()).map_err(invalid)?;
        let address =
            migration::operator_address(key, cluster).unwrap_or_else(|| names::address(key, OPERATOR_PORT));
        let monitor = context.monitors.of(key, uid).filter(|monitor| monitor.has_bootstrap(&address));
        match monitor.as_ref().and_then(|monitor| monitor.tls()) {
            Some(tls) => tls.replace(config),
            None => {
                let admin = connect_with(&address, Some(Arc::new(Tls::new(config))))?;
                context.monitors.replace(key, uid, admin)?;
            }
        }
    }
    let access = ClientAccess {
        password_bootstrap: names::address(key, PASSWORDS_PORT),
        certificate_bootstrap: names::address(key, CERTIFICATES_PORT),
        ca_crt: files::trusted_by_clients(&certificates.files),
        users_ca: Arc::clone(&certificates.users_ca.active),
    };
    if certificates.phase == SecurityPhase::Secured
        && context.certificates.set_client_access(key, uid, access)
    {
        context.index.enqueue_dependents(key);
    }
    Ok(())
}
