//! The ACLs of clients without a login, and the removal of users from the time without security.

use millrace_client::{Admin, ClientError};
use millrace_metadata::acls::{
    Acl, AclFilter, CLUSTER_NAME, Operation, PatternType, PermissionType, ResourceKind, WILDCARD,
};
use millrace_security::sasl::ScramHash;

use crate::controllers::broker_cluster::build::security::ANONYMOUS;
use crate::kafka::acls;

/// Brokers delete at most 10,000 ACLs in one request.
const DELETIONS_MAX: usize = 1000;

fn anonymous() -> [Acl; 5] {
    [
        (ResourceKind::TOPIC, WILDCARD, Operation::ALL),
        (ResourceKind::GROUP, WILDCARD, Operation::ALL),
        (ResourceKind::TRANSACTIONAL_ID, WILDCARD, Operation::ALL),
        (ResourceKind::CLUSTER, CLUSTER_NAME, Operation::CREATE),
        (ResourceKind::CLUSTER, CLUSTER_NAME, Operation::DESCRIBE),
    ]
    .map(|(kind, name, operation)| Acl {
        kind,
        name: name.to_owned(),
        pattern: PatternType::LITERAL,
        principal: ANONYMOUS.to_owned(),
        host: WILDCARD.to_owned(),
        operation,
        permission: PermissionType::ALLOW,
    })
}

/// Creates or deletes the ACLs that let clients without a login use all topics. Their other ACLs remain.
pub(super) async fn set_anonymous(admin: &Admin, is_allowed: bool) -> Result<(), ClientError> {
    let existing = acls::describe(admin, &acls::of_principal(ANONYMOUS.to_owned())).await?;
    let wrong: Vec<Acl> =
        anonymous().into_iter().filter(|acl| existing.contains(acl) != is_allowed).collect();
    if is_allowed && !wrong.is_empty() {
        acls::create(admin, &wrong).await
    } else {
        delete(admin, &wrong).await
    }
}

/// Deletes all passwords, and all ACLs but those of [`set_anonymous`]. Returns the numbers of users and of ACLs.
pub(super) async fn remove_users(admin: &Admin) -> Result<(usize, usize), ClientError> {
    // First, because an ACL may allow a client to create users.
    let (mut found, own) = (Vec::from_iter(acls::describe(admin, &AclFilter::ANY).await?), anonymous());
    found.retain(|acl| !own.contains(acl));
    delete(admin, &found).await?;
    let users = admin.list_users().await?;
    for user in &users {
        let is_set = |hash: &ScramHash| user.credential_infos.iter().any(|info| info.mechanism == hash.id());
        for hash in ScramHash::ALL.into_iter().filter(is_set) {
            admin.delete_password(&user.user, hash).await?;
        }
    }
    Ok((users.len(), found.len()))
}

async fn delete(admin: &Admin, all: &[Acl]) -> Result<(), ClientError> {
    for some in all.chunks(DELETIONS_MAX) {
        let filters = some.iter().map(|acl| AclFilter {
            kind: acl.kind,
            name: Some(acl.name.clone()),
            pattern: acl.pattern,
            principal: Some(acl.principal.clone()),
            host: Some(acl.host.clone()),
            operation: acl.operation,
            permission: acl.permission,
        });
        acls::delete(admin, &Vec::from_iter(filters)).await?;
    }
    Ok(())
}
