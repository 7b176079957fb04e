//! Reads the pods of a group's workload, because the scale subresource shows neither their template nor whether they run.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use millrace_crds::ScaleTargetKind;

use super::scale::{Size, Workload};

const ROLLOUT_HASH: &str = "rollouts-pod-template-hash";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Pods {
    /// The hash of the template, if all running pods have the same.
    pub(crate) template: Option<String>,
    /// Including pods that are being deleted, because their members may not have left yet.
    pub(crate) running: i32,
}

pub(crate) async fn observe(client: &Client, workload: &Workload, size: &Size) -> Option<Pods> {
    let params = ListParams::default()
        .labels(&of_all_revisions(size.selector.as_ref()?))
        .fields("status.phase=Running");
    match Api::<Pod>::namespaced(client.clone(), &workload.namespace).list(&params).await {
        Ok(list) => Some(summarize(&list.items, workload)),
        Err(error) => {
            tracing::warn!(namespace = workload.namespace, %workload, %error, "cannot list the pods, so autoscaling does not notice a new version");
            None
        }
    }
}

/// The selector of a blue-green Rollout names its active revision, but the pods of the other revisions are members too.
fn of_all_revisions(selector: &str) -> String {
    let terms = selector
        .split(',')
        .filter(|term| term.split_once('=').is_none_or(|(label, _)| label != ROLLOUT_HASH));
    Vec::from_iter(terms).join(",")
}

/// The hash of a pod's template, if the pod belongs to the workload. Its selector can also match the pods of a Job, or of another
/// workload.
fn template_of<'a>(pod: &'a Pod, workload: &Workload) -> Option<&'a String> {
    let hash = pod.labels().get(match workload.kind {
        ScaleTargetKind::Deployment => "pod-template-hash",
        ScaleTargetKind::StatefulSet => "controller-revision-hash",
        ScaleTargetKind::Rollout => ROLLOUT_HASH,
    })?;
    let owner = match workload.kind {
        ScaleTargetKind::StatefulSet => workload.name.clone(),
        ScaleTargetKind::Deployment | ScaleTargetKind::Rollout => format!("{}-{hash}", workload.name),
    };
    pod.owner_references().iter().any(|reference| reference.name == owner).then_some(hash)
}

/// The workloads that a pod with this owner can belong to.
pub(crate) fn workloads_of(owner: &str) -> [(ScaleTargetKind, &str); 3] {
    let parent = owner.rsplit_once('-').map_or(owner, |(parent, _hash)| parent);
    [
        (ScaleTargetKind::StatefulSet, owner),
        (ScaleTargetKind::Deployment, parent),
        (ScaleTargetKind::Rollout, parent),
    ]
}

fn summarize(pods: &[Pod], workload: &Workload) -> Pods {
    let hashes = Vec::from_iter(pods.iter().filter_map(|pod| template_of(pod, workload)));
    let templates = BTreeSet::from_iter(hashes.iter().copied());
    Pods {
        template: templates.first().filter(|_| templates.len() == 1).map(|hash| (*hash).clone()),
        running: crate::kafka::topics::count(hashes.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(label: &str, hash: &str, owner: &str) -> Pod {
        let metadata = format!(
            "{{labels: {{{label}: {hash}}}, ownerReferences: [{{apiVersion: apps/v1, kind: Set, name: {owner}, uid: u}}]}}"
        );
        Pod { metadata: serde_yaml::from_str(&metadata).unwrap(), ..Pod::default() }
    }

    fn app(kind: ScaleTargetKind) -> Workload {
        Workload { kind, namespace: "shop".into(), name: "app".into() }
    }

    #[test]
    fn each_kind_of_workload_has_its_own_pods() {
        let pods = [
            pod("pod-template-hash", "a", "app-a"),
            pod("controller-revision-hash", "app-b", "app"),
            pod("rollouts-pod-template-hash", "c", "app-c"),
        ];
        let templates = [ScaleTargetKind::Deployment, ScaleTargetKind::StatefulSet, ScaleTargetKind::Rollout]
            .map(|kind| summarize(&pods, &app(kind)).template.unwrap());
        assert_eq!(templates, ["a", "app-b", "c"]);
    }

    #[test]
    fn a_blue_green_rollout_has_the_pods_of_all_its_revisions() {
        assert_eq!(
            of_all_revisions("app=a,rollouts-pod-template-hash=new,tier in (x,y)"),
            "app=a,tier in (x,y)"
        );
        let pods = ["old", "old", "new", "new"].map(|hash| pod(ROLLOUT_HASH, hash, &format!("app-{hash}")));
        assert_eq!(summarize(&pods, &app(ScaleTargetKind::Rollout)), Pods { template: None, running: 4 });
    }

    #[test]
    fn the_template_is_known_when_a_rollout_has_ended() {
        let summary = |owners: &[&str]| {
            let pods =
                owners.iter().map(|owner| pod("pod-template-hash", owner.rsplit('-').next().unwrap(), owner));
            let pods = summarize(&Vec::from_iter(pods), &app(ScaleTargetKind::Deployment));
            (pods.template, pods.running)
        };
        assert_eq!(summary(&["app-old", "app-old", "app-new"]), (None, 3));
        assert_eq!(summary(&["app-new", "app-new", "app-canary-other"]), (Some("new".into()), 2));
        assert_eq!(summary(&[]), (None, 0));
    }
}
