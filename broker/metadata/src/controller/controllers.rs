//! Registration of controllers (Kafka's `ClusterControlManager.registerController`, KIP-919). It tells which levels of
//! features they support.

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::controller_registration::{
    ControllerRegistrationRequest, ControllerRegistrationResponse,
};
use millrace_protocol::messages::metadata_records as r;
use millrace_protocol::messages::unregister_controller::{
    UnregisterControllerRequest, UnregisterControllerResponse,
};

use super::{ControllerSettings, Decision};
use crate::image::{ClusterImage, UNREGISTER_CONTROLLER_LEVEL};

pub(super) fn register_controller(
    request: &ControllerRegistrationRequest,
) -> Decision<ControllerRegistrationResponse> {
    let end_points = request.listeners.iter().map(|listener| r::ControllerEndpoint {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
        security_protocol: listener.security_protocol,
    });
    let features = request.features.iter().map(|feature| r::ControllerFeature {
        name: feature.name.clone(),
        min_supported_version: feature.min_supported_version,
        max_supported_version: feature.max_supported_version,
    });
    let record = r::RegisterControllerRecord {
        controller_id: request.controller_id,
        incarnation_id: request.incarnation_id,
        zk_migration_ready: false,
        end_points: end_points.collect(),
        features: features.collect(),
    };
    Decision { records: vec![record.into()], reply: ControllerRegistrationResponse::default() }
}

/// Removes the registration of a controller, which in Kafka prevents levels that the controller did not support (KIP-1312).
pub(super) fn unregister_controller(
    image: &ClusterImage,
    request: &UnregisterControllerRequest,
    settings: &ControllerSettings<'_>,
) -> Decision<UnregisterControllerResponse> {
    let controller_id = request.controller_id;
    let (error_code, message) = if controller_id == settings.node_id {
        (ErrorCode::INVALID_REQUEST, "Controller cannot unregister itself while it is active.".to_owned())
    } else if image.metadata_version() < UNREGISTER_CONTROLLER_LEVEL {
        let message = "The current MetadataVersion is too old to support controller unregistration.";
        (ErrorCode::UNSUPPORTED_VERSION, message.to_owned())
    } else if image.controller(controller_id).is_none() {
        let message = format!("Controller ID {controller_id} is not currently registered.");
        (ErrorCode::CONTROLLER_ID_NOT_REGISTERED, message)
    } else {
        let records = vec![r::UnregisterControllerRecord { controller_id }.into()];
        return Decision { records, reply: UnregisterControllerResponse::default() };
    };
    let error_message = Some(message);
    Decision::unchanged(UnregisterControllerResponse { throttle_time_ms: 0, error_code, error_message })
}
