//! The authorizer. Clients without a login are all `User:ANONYMOUS`, so the tests tell them apart by their addresses.

mod commands;
mod consumer_groups;
mod decisions;
mod every_api;
mod long;
mod scenarios;
mod share_groups;
mod transactions;

use std::net::{Ipv4Addr, SocketAddr};

use millrace_metadata::acls::{Acl, CLUSTER_NAME, Operation, PatternType, PermissionType, ResourceKind};
use millrace_protocol::messages::create_acls::CreateAclsRequest;
use millrace_tests::Connection;

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// Lets the first client create the ACLs of [`restrict`].
const OPEN_AT_FIRST: &str = "allow.everyone.if.no.acl.found=true";
/// The address of the nodes and of administrators, and those of other clients.
const ADMIN: &str = "127.0.0.1";
const GUEST: &str = "127.0.0.2";
const OTHER_GUEST: &str = "127.0.0.3";

fn connect(from: &str, to: SocketAddr) -> Connection {
    Connection::open_from(from.parse::<Ipv4Addr>().unwrap(), to)
}

/// A name that ends with `*` after other characters is a prefix.
fn allow(host: &str, operation: Operation, kind: ResourceKind, name: &str) -> Acl {
    let prefix = name.strip_suffix('*').filter(|prefix| !prefix.is_empty());
    Acl {
        kind,
        name: prefix.unwrap_or(name).to_owned(),
        pattern: if prefix.is_some() { PatternType::PREFIXED } else { PatternType::LITERAL },
        principal: "User:ANONYMOUS".to_owned(),
        host: host.to_owned(),
        operation,
        permission: PermissionType::ALLOW,
    }
}

fn deny(host: &str, operation: Operation, kind: ResourceKind, name: &str) -> Acl {
    Acl { permission: PermissionType::DENY, ..allow(host, operation, kind, name) }
}

fn create_acls(admin: &mut Connection, acls: &[Acl]) {
    let response = admin.request(&CreateAclsRequest { creations: acls.iter().map(Into::into).collect() }, 3);
    assert!(response.results.iter().all(|result| result.error_code.is_ok()), "{response:?}");
}

/// Gives everything to [`ADMIN`]. All resources have an ACL then, so the others have no permission.
fn restrict(admin: &mut Connection) {
    let resources = [
        (ResourceKind::TOPIC, "*"),
        (ResourceKind::GROUP, "*"),
        (ResourceKind::TRANSACTIONAL_ID, "*"),
        (ResourceKind::CLUSTER, CLUSTER_NAME),
    ];
    create_acls(admin, &resources.map(|(kind, name)| allow(ADMIN, Operation::ALL, kind, name)));
}

/// The names of the error codes in the `Debug` text of a response, without `NONE`.
fn errors(response: &str) -> Vec<&str> {
    let codes = response.split("error_code: ").skip(1).filter_map(|rest| rest.split([',', ' ']).next());
    codes.filter(|code| *code != "NONE").collect()
}
