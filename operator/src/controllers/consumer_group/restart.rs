//! Starts a workload that the operator has scaled to zero, when its autoscaling ends. Nothing else would start it for new records.

use millrace_crds::{ConsumerGroup, ConsumerGroupStatus, ScaleTarget};

use super::status::awaits_reset;
use crate::kubernetes::error::ReconcileError;
use crate::kubernetes::scale::{TARGET_NOT_FOUND, Workload, set_replicas, size};
use crate::model::resource::{is_deleted, is_paused};
use crate::runtime::entity::{EntityReconciler, EntityResource as _};

/// Whether the deletion of the resource may have to start its workload. It includes running workloads, so that the finalizer
/// neither comes and goes with the replicas, nor comes too late.
pub(super) fn needs_finalizer(resource: &ConsumerGroup, status: &ConsumerGroupStatus) -> bool {
    let may_stop = resource.spec.autoscaling.as_ref().is_some_and(|spec| spec.min_replicas == Some(0));
    may_stop || status.stopped_target.is_some()
}

/// The workload to start now. A member would delay a reset, and would keep its group from being deleted.
fn due<'a>(resource: &ConsumerGroup, status: &'a ConsumerGroupStatus) -> Option<&'a ScaleTarget> {
    let has_ended =
        if is_deleted(resource) { !resource.deletes_entity() } else { resource.spec.autoscaling.is_none() };
    status.stopped_target.as_ref().filter(|_| has_ended && !is_paused(resource) && !awaits_reset(status))
}

/// Gives the workload one replica if that is due and it still has none, and removes it from `status`.
pub(super) async fn start_if_due(
    reconciler: &EntityReconciler<'_, ConsumerGroup>,
    status: &mut ConsumerGroupStatus,
) -> Result<(), ReconcileError> {
    let Some(target) = due(reconciler.object, status) else { return Ok(()) };
    let (client, workload) = (&reconciler.context.client, Workload::new(&reconciler.key.namespace, target));
    let start = async {
        if size(client, &workload).await?.replicas == 0 {
            set_replicas(client, &workload, 1).await?;
            reconciler
                .event("Scaled", format!("{workload} was scaled from 0 to 1: autoscaling has ended"))
                .await;
        }
        Ok(())
    };

    match start.await {
        // It is usually deleted together with the resource.
        Err(ReconcileError::Rejected(problem)) if problem.reason == TARGET_NOT_FOUND => {}
        Err(ReconcileError::Rejected(problem)) => reconciler.warn("NoReplicas", problem.message).await,
        started => started?,
    }
    status.stopped_target = None;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_workload_starts_when_its_autoscaling_ends() {
        let scaling =
            "autoscaling: {targetRef: {name: app}, minReplicas: 0, maxReplicas: 2, lagPerReplica: 1}";
        let (stopped, deleted) = ("stoppedTarget: {name: app}", "deletionTimestamp: '2026-01-01T00:00:00Z'");
        let reset = |status: &str, reason: &str| {
            let time = "lastTransitionTime: '2026-01-01T00:00:00Z'";
            format!(
                "{stopped}, conditions: [{{type: OffsetsReset, status: '{status}', reason: {reason}, message: m, {time}}}]"
            )
        };
        let paused = format!("{deleted}, annotations: {{millrace.dev/pause: 'true'}}");

        for (case, metadata, spec, status, starts) in [
            ("still scaled", "", scaling, stopped, false),
            ("autoscaling is removed", "", "", stopped, true),
            ("the resource is deleted", deleted, scaling, stopped, true),
            ("a user has stopped it", deleted, scaling, "desiredReplicas: 0", false),
            ("paused", &paused, scaling, stopped, false),
            ("the group is deleted too", deleted, "deletionPolicy: Delete", stopped, false),
            ("a reset waits", deleted, scaling, &reset("False", "WaitingForMembers"), false),
            ("a reset is done", "", "", &reset("True", "Done"), true),
            ("a reset does not apply", "", "", &reset("False", "NotAtOffset"), true),
        ] {
            let yaml = format!(
                "{{apiVersion: millrace.dev/v1alpha1, kind: ConsumerGroup, metadata: {{name: readers, {metadata}}}, \
                 spec: {{clusterRef: {{name: main}}, {spec}}}}}"
            );
            let resource: ConsumerGroup = serde_yaml::from_str(&yaml).unwrap();
            let status = serde_yaml::from_str(&format!("{{{status}}}")).unwrap();
            assert_eq!(due(&resource, &status).is_some(), starts, "{case}");
            assert!(needs_finalizer(&resource, &status), "{case}");
        }
    }
}
