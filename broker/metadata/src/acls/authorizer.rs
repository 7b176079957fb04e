//! Decides whether a client may do something (Kafka's `StandardAuthorizerData`).

use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use super::{
    Acl, AclsImage, Operation, PatternType, PermissionType, Resource, ResourceKind, WILDCARD,
    WILDCARD_PRINCIPAL,
};

/// A client, in the form in which ACLs name it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requester {
    /// Such as `User:alice`.
    pub principal: String,
    /// Its IP address.
    pub host: String,
}

impl Requester {
    /// Hosts are compared as text, so the address gets Java's format, in which `::1` is `0:0:0:0:0:0:0:1`.
    #[must_use]
    pub fn new(principal: String, address: IpAddr) -> Self {
        let host = match address.to_canonical() {
            IpAddr::V4(address) => address.to_string(),
            IpAddr::V6(address) => address.segments().map(|segment| format!("{segment:x}")).join(":"),
        };
        Self { principal, host }
    }

    fn is_at(&self, acl: &Acl) -> bool {
        let is_in = |subnet: IpNet| self.host.parse().is_ok_and(|address: IpAddr| subnet.contains(&address));
        acl.host == WILDCARD || acl.host == self.host || parse_subnet(&acl.host).is_some_and(is_in)
    }
}

/// Stored ACLs can deny subnets that `ipnet` refuses: with leading zeros as in `010.1.2.0/24`, which Kafka reads as decimal,
/// or with `::` beside eight groups.
pub(crate) fn parse_subnet(host: &str) -> Option<IpNet> {
    let (address, bits) = host.split_once('/')?;
    let (groups, numbers) = address.split_at(address.rfind(':').map_or(0, |colon| colon + 1));
    let numbers: Vec<_> = numbers.split('.').map(without_leading_zeros).collect();
    let address = format!("{groups}{}", numbers.join("."));
    let parse = |address: &str| format!("{address}/{bits}").parse().ok();
    parse(&address).or_else(|| parse(address.replacen("::", ":", 1).trim_matches(':')))
}

fn without_leading_zeros(number: &str) -> &str {
    let zeros = number.len() - number.trim_start_matches('0').len();
    &number[zeros.min(number.len().saturating_sub(1))..]
}

/// The reason for a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule<'a> {
    /// The principal is in `super.users`.
    SuperUser,
    /// This ACL matches. One that denies has precedence.
    Acl(&'a Acl),
    /// The resource has no ACL for any principal, so `allow.everyone.if.no.acl.found` decides.
    NoAcls {
        /// The value of the setting.
        is_allowed: bool,
    },
    /// The resource has ACLs, and none of them matches.
    NoMatch,
}

impl Rule<'_> {
    /// Whether the operation is allowed.
    #[must_use]
    pub fn allows(self) -> bool {
        match self {
            Self::SuperUser => true,
            Self::Acl(acl) => acl.permission == PermissionType::ALLOW,
            Self::NoAcls { is_allowed } => is_allowed,
            Self::NoMatch => false,
        }
    }
}

impl fmt::Display for Rule<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SuperUser => f.write_str("the principal is in super.users"),
            Self::Acl(acl) => write!(f, "the ACL {acl}"),
            Self::NoAcls { is_allowed } => {
                write!(f, "the resource has no ACLs, and allow.everyone.if.no.acl.found is {is_allowed}")
            }
            Self::NoMatch => f.write_str("no ACL of the resource allows it"),
        }
    }
}

/// The type of principals that a listener has recognised as nodes, such as `Node:2`. All logins have the type `User`.
pub const NODE_TYPE: &str = "Node";
/// The name of a node that has connected without a certificate, during `inter.broker.tls.migration`.
pub const ANY_NODE: &str = "ANONYMOUS";

/// Which principals are nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Nodes {
    /// Those with CLUSTER_ACTION, as in Kafka.
    #[default]
    ByPermission,
    /// Also those of [`NODE_TYPE`], which are super users.
    AlsoByType,
    /// Only those of [`NODE_TYPE`], each with its own id.
    OnlyByType,
}

/// The settings that decide together with the ACLs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Authorizer {
    super_users: BTreeSet<String>,
    allows_without_acls: bool,
    nodes: Nodes,
}

fn node_name(principal: &str) -> Option<&str> {
    principal.strip_prefix(NODE_TYPE)?.strip_prefix(':')
}

impl Authorizer {
    /// Takes the values of `super.users` and `allow.everyone.if.no.acl.found`.
    ///
    /// # Errors
    /// A super user is not a principal.
    pub fn new(super_users: &str, allows_without_acls: bool) -> Result<Self, String> {
        let users = super_users.split(';').map(str::trim).filter(|user| !user.is_empty());
        if let Some(invalid) =
            users.clone().find(|user| !user.contains(':') || user.replace(' ', "").contains(",User:"))
        {
            return Err(format!(
                "expected principals such as User:admin separated by semicolons, found {invalid}"
            ));
        }
        Ok(Self {
            super_users: users.map(str::to_owned).collect(),
            allows_without_acls,
            nodes: Nodes::default(),
        })
    }

    /// Sets which principals are nodes.
    #[must_use]
    pub fn with_nodes(self, nodes: Nodes) -> Self {
        Self { nodes, ..self }
    }

    /// Whether a principal with CLUSTER_ACTION may send a request in the name of the node `id`. A negative one means any node.
    #[must_use]
    pub fn may_act_as(&self, principal: &str, id: i32) -> bool {
        self.nodes != Nodes::OnlyByType
            || node_name(principal).is_some_and(|name| id < 0 || name == ANY_NODE || name.parse() == Ok(id))
    }

    /// Whether `super.users` is not empty.
    #[must_use]
    pub fn has_super_users(&self) -> bool {
        !self.super_users.is_empty()
    }

    /// Whether a principal such as `User:admin` may do everything.
    #[must_use]
    pub fn is_super_user(&self, principal: &str) -> bool {
        self.super_users.contains(principal)
            || (self.nodes != Nodes::ByPermission && node_name(principal).is_some())
    }

    /// Finds the rule that decides about an operation.
    #[must_use]
    pub fn decide<'a>(
        &self,
        acls: &'a AclsImage,
        requester: &Requester,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Rule<'a> {
        if self.is_super_user(&requester.principal) {
            return Rule::SuperUser;
        }
        let (mut has_acls, mut allowing) = (false, None);
        for principals in acls.covering(resource) {
            has_acls = true;
            let own =
                [&requester.principal, WILDCARD_PRINCIPAL].into_iter().filter_map(|it| principals.get(it));
            for (_, acl) in own.flatten().filter(|(_, acl)| requester.is_at(acl) && applies(acl, operation)) {
                if acl.permission != PermissionType::ALLOW {
                    return Rule::Acl(acl);
                }
                allowing.get_or_insert(Rule::Acl(acl));
            }
        }
        allowing.unwrap_or(if has_acls {
            Rule::NoMatch
        } else {
            Rule::NoAcls { is_allowed: self.allows_without_acls }
        })
    }

    /// Whether an operation is allowed on at least one resource of a type (KIP-679; `Authorizer.authorizeByResourceType`).
    /// Reads all ACLs of the principal and of [`WILDCARD_PRINCIPAL`].
    #[must_use]
    pub fn allows_any(
        &self,
        acls: &AclsImage,
        requester: &Requester,
        operation: Operation,
        kind: ResourceKind,
    ) -> bool {
        // Kafka tries this name, to include the rules that need no ACL.
        if self.decide(acls, requester, operation, Resource { kind, name: "hardcode" }).allows() {
            return true;
        }
        let own = acls.of_principal(&requester.principal).chain(acls.of_principal(WILDCARD_PRINCIPAL));
        let own = own.map(|(_, acl)| acl);
        let own = own.filter(|acl| acl.kind == kind && requester.is_at(acl) && applies(acl, operation));
        let (allowing, denying): (Vec<_>, Vec<_>) =
            own.partition(|acl| acl.permission == PermissionType::ALLOW);
        let denied: HashSet<_> = denying.iter().map(|acl| (acl.pattern, acl.name.as_str())).collect();
        let is_overruled = |acl: &Acl| {
            let is_literal = acl.pattern == PatternType::LITERAL;
            if is_literal && acl.name == WILDCARD {
                return false;
            }
            let mut prefixes =
                acl.name.char_indices().map(|(start, last)| &acl.name[..start + last.len_utf8()]);
            is_literal && denied.contains(&(PatternType::LITERAL, acl.name.as_str()))
                || prefixes.any(|prefix| denied.contains(&(PatternType::PREFIXED, prefix)))
        };
        !denied.contains(&(PatternType::LITERAL, WILDCARD)) && allowing.iter().any(|acl| !is_overruled(acl))
    }
}

/// Whether an ACL is about an operation. Some permissions imply the permission to describe; a denial implies nothing.
fn applies(acl: &Acl, operation: Operation) -> bool {
    use Operation as O;
    let is_implied = matches!(
        (operation, acl.operation),
        (O::DESCRIBE, O::READ | O::WRITE | O::DELETE | O::ALTER) | (O::DESCRIBE_CONFIGS, O::ALTER_CONFIGS)
    );
    [O::ALL, operation].contains(&acl.operation) || is_implied && acl.permission == PermissionType::ALLOW
}
