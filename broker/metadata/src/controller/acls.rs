//! CreateAcls and DeleteAcls (Kafka's `AclApis` and `AclControlManager`). The records of a request take effect together.

use std::collections::{BTreeSet, HashSet};

use fastrand::Rng;
use millrace_protocol::messages::create_acls::{AclCreationResult, CreateAclsRequest, CreateAclsResponse};
use millrace_protocol::messages::delete_acls::{
    DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse,
};
use millrace_protocol::messages::metadata_records::{
    AccessControlEntryRecord, RemoveAccessControlEntryRecord,
};
use millrace_protocol::{ErrorCode, Uuid};

use super::{ApiError, Decision};
use crate::acls::{
    Acl, AclFilter, CLUSTER_NAME, Operation, PatternType, PermissionType, ResourceKind, parse_subnet,
};
use crate::image::{ClusterImage, SUBNET_ACLS_LEVEL};

/// ACLs that one request may create or delete (Kafka's `QuorumController.MAX_RECORDS_PER_USER_OP`).
pub const ACLS_PER_REQUEST_MAX: usize = 10_000;
/// Limits the size of a response to filters that match the same ACLs.
const MATCHES_MAX: usize = 10 * ACLS_PER_REQUEST_MAX;

/// Handles a CreateAcls request. Each ACL succeeds or fails independently, and one that exists is no error.
pub fn create_acls(
    image: &ClusterImage,
    request: &CreateAclsRequest,
    rng: &mut Rng,
) -> Decision<CreateAclsResponse> {
    let (mut records, mut seen) = (Vec::new(), HashSet::new());
    let outcomes = request.creations.iter().map(Acl::from).map(|acl| {
        validate(&acl)?;
        validate_host(image, &acl.host)?;
        if !image.acls.contains(&acl) && seen.insert(acl.clone()) {
            let id = Uuid(rng.u128(2..).to_be_bytes());
            records.push(AccessControlEntryRecord { id, ..(&acl).into() }.into());
        }
        Ok(())
    });
    let mut outcomes: Vec<Result<(), ApiError>> = outcomes.collect();
    if records.len() > ACLS_PER_REQUEST_MAX {
        records.clear();
        let message = "Unable to perform excessively large batch operation.";
        let valid = outcomes.iter_mut().filter(|outcome| outcome.is_ok());
        valid.for_each(|outcome| *outcome = Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message)));
    }
    let results = outcomes.into_iter().map(ApiError::code_and_message);
    // Kafka sends an empty message instead of null.
    let results = results.map(|(error_code, message)| AclCreationResult {
        error_code,
        error_message: Some(message.unwrap_or_default()),
    });
    Decision { records, reply: CreateAclsResponse { throttle_time_ms: 0, results: results.collect() } }
}

fn validate(acl: &Acl) -> Result<(), ApiError> {
    let message = if acl.kind == ResourceKind::CLUSTER && acl.name != CLUSTER_NAME {
        format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}")
    } else if acl.name.is_empty() {
        "Invalid empty resource name".to_owned()
    } else if acl.kind.name().is_none() || acl.kind == ResourceKind::ANY {
        format!("Invalid resourceType {}", acl.kind)
    } else if ![PatternType::LITERAL, PatternType::PREFIXED].contains(&acl.pattern) {
        format!("Invalid patternType {}", acl.pattern)
    } else if acl.operation.name().is_none() || acl.operation == Operation::ANY {
        format!("Invalid operation {}", acl.operation)
    } else if ![PermissionType::ALLOW, PermissionType::DENY].contains(&acl.permission) {
        format!("Invalid permissionType {}", acl.permission)
    } else if !acl.principal.contains(':') {
        format!(
            "Could not parse principal from `{}` (no colon is present separating the principal type from the principal name)",
            acl.principal
        )
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
}

/// Nodes of older levels would not apply an ACL for a subnet (`AclControlManager.validateHostPattern`, KIP-1276).
fn validate_host(image: &ClusterImage, host: &str) -> Result<(), ApiError> {
    if host.is_empty() {
        Err(ApiError::new(ErrorCode::INVALID_REQUEST, "Host pattern cannot be null or empty"))
    } else if !host.contains('/') {
        Ok(())
    } else if image.metadata_version() < SUBNET_ACLS_LEVEL {
        let message = "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.";
        Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message))
    } else if parse_subnet(host).is_none() {
        let message = format!("Invalid CIDR notation '{host}': expected a subnet such as 192.168.0.0/24");
        Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
    } else {
        Ok(())
    }
}

/// Handles a DeleteAcls request. The reply lists the ACLs that each filter matches.
pub fn delete_acls(image: &ClusterImage, request: &DeleteAclsRequest) -> Decision<DeleteAclsResponse> {
    let failed = |message: &str| DeleteAclsFilterResult {
        error_code: ErrorCode::INVALID_REQUEST,
        error_message: Some(message.to_owned()),
        matching_acls: Vec::new(),
    };
    let (mut removed, mut matches, mut filter_results) = (BTreeSet::new(), 0, Vec::new());
    for filter in request.filters.iter().map(AclFilter::from) {
        if filter.kind.name().and(filter.pattern.name()).is_none() {
            filter_results.push(failed("Unknown patternFilter."));
            continue;
        }
        if filter.operation.name().and(filter.permission.name()).is_none() {
            filter_results.push(failed("Unknown entryFilter."));
            continue;
        }
        let matching: Vec<_> = image.acls.matching(&filter).collect();
        removed.extend(matching.iter().map(|(id, _)| *id));
        matches += matching.len();
        if removed.len() > ACLS_PER_REQUEST_MAX || matches > MATCHES_MAX {
            let message =
                format!("Cannot remove more than {ACLS_PER_REQUEST_MAX} acls in a single delete operation.");
            filter_results = vec![failed(&message); request.filters.len()];
            removed.clear();
            break;
        }
        let matching_acls = matching.into_iter().map(|(_, acl)| acl.into()).collect();
        filter_results.push(DeleteAclsFilterResult { matching_acls, ..DeleteAclsFilterResult::default() });
    }
    let records = removed.into_iter().map(|id| RemoveAccessControlEntryRecord { id }.into()).collect();
    Decision { records, reply: DeleteAclsResponse { throttle_time_ms: 0, filter_results } }
}
