//! Access control lists (KIP-11, KIP-140, KIP-290): the entries, filters for them, and the decisions of Kafka's
//! `StandardAuthorizer`.

mod authorizer;
mod image;
mod wire;

use std::fmt;

pub(crate) use self::authorizer::parse_subnet;
pub use self::authorizer::{ANY_NODE, Authorizer, NODE_TYPE, Nodes, Requester, Rule};
pub use self::image::AclsImage;

/// The name of the only resource of type [`ResourceKind::CLUSTER`].
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// As a literal resource name or as a host, it matches all.
pub const WILDCARD: &str = "*";
/// The principal that matches all.
pub const WILDCARD_PRINCIPAL: &str = "User:*";

/// The values of `authorizer.class.name` that turn the [`Authorizer`] on.
pub const AUTHORIZER_CLASSES: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// Declares the codes of one of Kafka's enums. They are numbers, so that snapshots keep the codes of a newer Kafka.
macro_rules! codes {
    ($(#[$doc:meta])* $name:ident { $($code:ident = $number:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub i8);

        #[allow(missing_docs, reason = "the names are Kafka's")]
        impl $name {
            $(pub const $code: Self = Self($number);)*

            /// Kafka's name. `None` if the code is unknown.
            #[must_use]
            pub const fn name(self) -> Option<&'static str> {
                match self.0 {
                    $($number => Some(stringify!($code)),)*
                    _ => None,
                }
            }

            /// Reads a name such as `DESCRIBE_CONFIGS`, `DescribeConfigs` or `describe-configs`.
            #[must_use]
            pub fn from_name(name: &str) -> Option<Self> {
                let letters = |name: &str| name.replace(['_', '-'], "").to_ascii_uppercase();
                let name = letters(name);
                [$(Self::$code),*].into_iter().find(|code| code.name().is_some_and(|it| letters(it) == name))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name().unwrap_or("UNKNOWN"))
            }
        }
    };
}

codes! {
    /// The type of a resource. `ANY` is for filters.
    ResourceKind {
        ANY = 1,
        TOPIC = 2,
        GROUP = 3,
        CLUSTER = 4,
        TRANSACTIONAL_ID = 5,
        DELEGATION_TOKEN = 6,
        USER = 7,
    }
}

codes! {
    /// How the name in an ACL selects resources. `ANY` and `MATCH` are for filters.
    PatternType {
        ANY = 1,
        MATCH = 2,
        LITERAL = 3,
        PREFIXED = 4,
    }
}

codes! {
    /// What a client does with a resource. `ANY` is for filters.
    Operation {
        ANY = 1,
        ALL = 2,
        READ = 3,
        WRITE = 4,
        CREATE = 5,
        DELETE = 6,
        ALTER = 7,
        DESCRIBE = 8,
        CLUSTER_ACTION = 9,
        DESCRIBE_CONFIGS = 10,
        ALTER_CONFIGS = 11,
        IDEMPOTENT_WRITE = 12,
        CREATE_TOKENS = 13,
        DESCRIBE_TOKENS = 14,
        TWO_PHASE_COMMIT = 15,
    }
}

codes! {
    /// Whether an ACL allows or denies. `ANY` is for filters.
    PermissionType {
        ANY = 1,
        DENY = 2,
        ALLOW = 3,
    }
}

impl ResourceKind {
    /// The operations that apply to resources of this type (`AclEntry.supportedOperations`).
    #[must_use]
    pub const fn operations(self) -> &'static [Operation] {
        use Operation as O;
        match self {
            Self::TOPIC => &[
                O::READ,
                O::WRITE,
                O::CREATE,
                O::DELETE,
                O::ALTER,
                O::DESCRIBE,
                O::DESCRIBE_CONFIGS,
                O::ALTER_CONFIGS,
            ],
            Self::GROUP => &[O::READ, O::DELETE, O::DESCRIBE, O::DESCRIBE_CONFIGS, O::ALTER_CONFIGS],
            Self::CLUSTER => &[
                O::CREATE,
                O::ALTER,
                O::DESCRIBE,
                O::CLUSTER_ACTION,
                O::DESCRIBE_CONFIGS,
                O::ALTER_CONFIGS,
                O::IDEMPOTENT_WRITE,
            ],
            Self::TRANSACTIONAL_ID => &[O::WRITE, O::DESCRIBE, O::TWO_PHASE_COMMIT],
            Self::DELEGATION_TOKEN => &[O::DESCRIBE],
            Self::USER => &[O::CREATE_TOKENS, O::DESCRIBE_TOKENS],
            _ => &[],
        }
    }
}

/// Something that a request names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resource<'a> {
    /// Its type.
    pub kind: ResourceKind,
    /// Its name.
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    /// The cluster.
    pub const CLUSTER: Self = Self { kind: ResourceKind::CLUSTER, name: CLUSTER_NAME };

    /// A topic.
    #[must_use]
    pub const fn topic(name: &'a str) -> Self {
        Self { kind: ResourceKind::TOPIC, name }
    }

    /// A consumer group.
    #[must_use]
    pub const fn group(name: &'a str) -> Self {
        Self { kind: ResourceKind::GROUP, name }
    }

    /// A transactional id.
    #[must_use]
    pub const fn transactional_id(name: &'a str) -> Self {
        Self { kind: ResourceKind::TRANSACTIONAL_ID, name }
    }
}

/// Allows or denies an operation on some resources to a principal (Kafka's `AclBinding`).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acl {
    /// The type of the resources.
    pub kind: ResourceKind,
    /// A name, a prefix, or [`WILDCARD`].
    pub name: String,
    /// The meaning of `name`.
    pub pattern: PatternType,
    /// Such as `User:alice`, or [`WILDCARD_PRINCIPAL`].
    pub principal: String,
    /// An IP address as Java prints it, or [`WILDCARD`].
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Allow or deny.
    pub permission: PermissionType,
}

impl Acl {
    /// Whether the pattern includes the resource with this name.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern {
            PatternType::LITERAL => self.name == name || self.name == WILDCARD,
            PatternType::PREFIXED => name.starts_with(&self.name),
            _ => false,
        }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, name, pattern, principal, host, operation, permission } = self;
        write!(f, "{permission} {principal} from {host} {operation} on {kind}:{pattern}:{name}")
    }
}

/// Selects ACLs (Kafka's `AclBindingFilter`). `None` and `ANY` match everything.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclFilter {
    /// The type of the resources.
    pub kind: ResourceKind,
    /// The name in the ACL. With [`PatternType::MATCH`], a resource that the ACL covers.
    pub name: Option<String>,
    /// The type of the pattern.
    pub pattern: PatternType,
    /// The principal, as it is in the ACL.
    pub principal: Option<String>,
    /// The host, as it is in the ACL.
    pub host: Option<String>,
    /// The operation, as it is in the ACL.
    pub operation: Operation,
    /// Allow or deny.
    pub permission: PermissionType,
}

impl AclFilter {
    /// Matches all ACLs.
    pub const ANY: Self = Self {
        kind: ResourceKind::ANY,
        name: None,
        pattern: PatternType::ANY,
        principal: None,
        host: None,
        operation: Operation::ANY,
        permission: PermissionType::ANY,
    };

    /// Whether the filter selects `acl`.
    #[must_use]
    pub fn matches(&self, acl: &Acl) -> bool {
        let is = |wanted: &Option<String>, text: &str| wanted.as_ref().is_none_or(|wanted| wanted == text);
        let has_pattern = match self.pattern {
            PatternType::MATCH => self.name.as_ref().is_none_or(|name| acl.covers(name)),
            pattern => [PatternType::ANY, acl.pattern].contains(&pattern) && is(&self.name, &acl.name),
        };
        has_pattern
            && [ResourceKind::ANY, acl.kind].contains(&self.kind)
            && is(&self.principal, &acl.principal)
            && is(&self.host, &acl.host)
            && [Operation::ANY, acl.operation].contains(&self.operation)
            && [PermissionType::ANY, acl.permission].contains(&self.permission)
    }
}

/// Matches this ACL only.
impl From<Acl> for AclFilter {
    fn from(Acl { kind, name, pattern, principal, host, operation, permission }: Acl) -> Self {
        let (name, principal, host) = (Some(name), Some(principal), Some(host));
        Self { kind, name, pattern, principal, host, operation, permission }
    }
}
