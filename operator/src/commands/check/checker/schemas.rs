//! Checks Schemas without a cluster, by registering them in an empty registry.

use std::collections::BTreeMap;

use futures_util::FutureExt as _;
use kube::ResourceExt as _;

use crate::commands::check::checker::{Finding, Resource};
use crate::controllers::schema::apply::apply;
use crate::controllers::schema::registry::{INCOMPATIBLE, INVALID_SCHEMA, Registry, RegistryError};
use crate::controllers::schema::validate::{ValidatedSchema, in_order, validate};
use crate::manifests::Manifest;
use crate::model::resource::ObjectKey;
use crate::runtime::entity::EntityResource as _;

type ByCluster<'a> = BTreeMap<ObjectKey, BTreeMap<String, (&'a Manifest, ValidatedSchema)>>;

/// Leaves out Schemas that refer to a numbered version, because only the cluster knows its text.
fn by_cluster(manifests: &[Manifest]) -> ByCluster<'_> {
    let mut clusters = ByCluster::new();
    for manifest in manifests.iter().filter(|manifest| manifest.is_ours() && manifest.kind() == "Schema") {
        let Ok(Resource::Schema(resource)) = Resource::parse(manifest) else { continue };
        let schema = validate(&resource.name_any(), &resource.spec);
        if schema.references.iter().all(|reference| reference.version.is_none()) {
            let subjects = clusters.entry(resource.entity().cluster).or_default();
            subjects.insert(schema.subject.clone(), (manifest, schema));
        }
    }
    clusters
}

/// Schemas that are invalid, or incompatible with those in `before`. One whose references are not among the manifests passes.
pub(crate) fn findings(manifests: &[Manifest], before: &[Manifest]) -> Vec<Finding> {
    let (mut findings, before) = (Vec::new(), by_cluster(before));
    for (cluster, subjects) in by_cluster(manifests) {
        let registry = Registry::empty();
        // A registry in memory never waits.
        let register = |schema| apply(&registry, schema, true).now_or_never();
        let old = before.get(&cluster).into_iter().flat_map(BTreeMap::values);
        in_order(old.map(|it| &it.1)).into_iter().for_each(|schema| drop(register(schema)));
        for schema in in_order(subjects.values().map(|it| &it.1)) {
            if let Some(Err(RegistryError::Refused(problem))) = register(schema)
                && [INCOMPATIBLE, INVALID_SCHEMA].contains(&problem.reason)
            {
                findings.push(Finding::new(subjects[&schema.subject].0, "spec.schema", problem.message));
            }
        }
    }
    findings
}
