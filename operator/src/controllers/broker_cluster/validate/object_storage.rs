//! Validates `spec.objectStorage`.

use k8s_openapi::jiff::Timestamp;
use millrace_crds::BrokerClusterSpec;

use crate::model::names::{CA_VARIABLE, CA_VOLUME};
use crate::model::problem::Problem;

pub(super) fn validate(spec: &BrokerClusterSpec) -> Result<(), Problem> {
    let Some(store) = &spec.object_storage else { return Ok(()) };
    let (restore, pod) = (store.restore.as_ref(), spec.pod_template.as_ref());
    let has_variable = pod.iter().flat_map(|pod| pod.env.iter().flatten()).any(|it| it.name == CA_VARIABLE);
    let has_volume = pod.iter().flat_map(|pod| pod.volumes.iter().flatten()).any(|it| it.name == CA_VOLUME);
    let time = restore.and_then(|restore| restore.time.as_ref());
    let message = if let Some(time) = time.filter(|time| time.parse::<Timestamp>().is_err()) {
        format!("restore.time {time:?} is not a time such as 2027-01-05T09:00:00Z")
    } else if store.ca_secret.is_some() && (has_variable || has_volume) {
        format!(
            "caSecret needs the variable {CA_VARIABLE} and the volume {CA_VOLUME}; remove them from podTemplate"
        )
    } else {
        return Ok(());
    };
    Err(Problem::new("InvalidObjectStorage", format!("objectStorage: {message}")))
}
