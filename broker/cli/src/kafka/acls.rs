//! `kafka-acls`: adds, removes and lists ACLs.

use std::collections::{BTreeMap, BTreeSet};

use clap::{ArgGroup, Parser};
use millrace_client::Client;
use millrace_metadata::acls::{
    Acl, AclFilter, CLUSTER_NAME, Operation, PatternType, PermissionType, ResourceKind, WILDCARD,
};

use super::ClientArgs;
use crate::cluster::acls::{self, consumer_operations, parse_operation, producer_operations};
use crate::terminal::failure::Failure;
use crate::terminal::io::Io;

/// Add, remove and list ACLs
#[derive(Debug, Parser)]
#[command(name = "kafka-acls", version, arg_required_else_help = true)]
#[command(group = ArgGroup::new("action").required(true))]
pub(super) struct AclArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// Add ACLs
    #[arg(long, group = "action")]
    add: bool,
    /// Remove ACLs; without a principal, all ACLs of the resources
    #[arg(long, group = "action")]
    remove: bool,
    /// List the ACLs of the resources, or all
    #[arg(long, group = "action")]
    #[arg(conflicts_with_all = ["producer", "consumer", "allow_principal", "deny_principal", "allow_host", "deny_host"])]
    list: bool,
    /// A topic, or * for all; can be repeated
    #[arg(long)]
    topic: Vec<String>,
    /// A consumer group, or * for all; can be repeated
    #[arg(long)]
    group: Vec<String>,
    /// The cluster
    #[arg(long)]
    cluster: bool,
    /// A transactional id, or * for all; can be repeated
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// A delegation token, or * for all; can be repeated
    #[arg(long, value_name = "ID")]
    delegation_token: Vec<String>,
    /// A user as a resource, for delegation tokens; can be repeated
    #[arg(long, value_name = "PRINCIPAL")]
    user_principal: Vec<String>,
    /// literal or prefixed. To list or remove, also any (both types) or match (all ACLs that affect the resource)
    #[arg(long, value_name = "TYPE", default_value = "literal", value_parser = parse_pattern)]
    resource_pattern_type: PatternType,
    /// Such as Read, Write or DescribeConfigs; can be repeated [default: All]
    #[arg(long, value_parser = parse_operation, conflicts_with_all = ["producer", "consumer"])]
    operation: Vec<Operation>,
    /// A principal to allow, such as User:alice or User:*; can be repeated
    #[arg(long, value_name = "PRINCIPAL", value_parser = parse_principal)]
    allow_principal: Vec<String>,
    /// A principal to deny, which has precedence; can be repeated
    #[arg(long, value_name = "PRINCIPAL", value_parser = parse_principal, conflicts_with_all = ["producer", "consumer"])]
    deny_principal: Vec<String>,
    /// An IP address for --allow-principal; can be repeated [default: *]
    #[arg(long, value_name = "ADDRESS")]
    allow_host: Vec<String>,
    /// An IP address for --deny-principal; can be repeated [default: *]
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["producer", "consumer"])]
    deny_host: Vec<String>,
    /// List only the ACLs of this principal; can be repeated
    #[arg(long, value_parser = parse_principal, conflicts_with_all = ["add", "remove"])]
    principal: Vec<String>,
    /// The operations of a producer: Write, Describe and Create on the topics
    #[arg(long, requires = "topic")]
    producer: bool,
    /// With --producer, also IdempotentWrite on the cluster
    #[arg(long, requires = "producer")]
    idempotent: bool,
    /// The operations of a consumer: Read and Describe on the topics, Read on the groups
    #[arg(long, requires_all = ["topic", "group"])]
    consumer: bool,
    /// Do not ask before removing
    #[arg(long)]
    force: bool,
}

fn parse_pattern(text: &str) -> Result<PatternType, String> {
    PatternType::from_name(text).ok_or_else(|| "expected literal, prefixed, any or match".to_owned())
}

fn parse_principal(text: &str) -> Result<String, String> {
    let text = text.trim();
    if text.contains(':') {
        Ok(text.to_owned())
    } else {
        Err(format!("expected a principal such as User:{text}"))
    }
}

/// Selects resources.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Pattern(ResourceKind, String, PatternType);

impl Pattern {
    fn filter(&self) -> AclFilter {
        AclFilter { kind: self.0, name: Some(self.1.clone()), pattern: self.2, ..AclFilter::ANY }
    }
}

impl std::fmt::Display for Pattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "`ResourcePattern(resourceType={}, name={}, patternType={})`", self.0, self.1, self.2)
    }
}

impl AclArgs {
    fn patterns(&self) -> BTreeSet<Pattern> {
        let named = [
            (ResourceKind::TOPIC, &self.topic),
            (ResourceKind::GROUP, &self.group),
            (ResourceKind::TRANSACTIONAL_ID, &self.transactional_id),
            (ResourceKind::DELEGATION_TOKEN, &self.delegation_token),
            (ResourceKind::USER, &self.user_principal),
        ];
        let named = named.into_iter().flat_map(|(kind, names)| {
            names.iter().map(move |name| Pattern(kind, name.trim().to_owned(), self.resource_pattern_type))
        });
        // As in Kafka, the cluster has only literal ACLs.
        let has_cluster =
            self.idempotent || self.cluster && self.resource_pattern_type == PatternType::LITERAL;
        let cluster = Pattern(ResourceKind::CLUSTER, CLUSTER_NAME.to_owned(), PatternType::LITERAL);
        named.chain(has_cluster.then_some(cluster)).collect()
    }

    fn operations(&self, kind: ResourceKind) -> Vec<Operation> {
        if !self.producer && !self.consumer {
            return if self.operation.is_empty() { vec![Operation::ALL] } else { self.operation.clone() };
        }
        let roles = [
            (self.producer, producer_operations(kind)),
            (self.consumer, consumer_operations(kind)),
            (self.idempotent && kind == ResourceKind::CLUSTER, &[Operation::IDEMPOTENT_WRITE][..]),
        ];
        roles
            .into_iter()
            .filter(|(has_role, _)| *has_role)
            .flat_map(|(_, operations)| operations)
            .copied()
            .collect()
    }

    /// The ACLs to add or remove, for each resource.
    fn acls(&self) -> Result<BTreeMap<Pattern, BTreeSet<Acl>>, Failure> {
        if self.consumer && !self.producer && (self.cluster || !self.transactional_id.is_empty()) {
            return Err(Failure::usage("--consumer cannot be used with --cluster or --transactional-id"));
        }
        let mut all = BTreeMap::new();
        for resource in self.patterns() {
            let (Pattern(kind, name, pattern), mut acls) = (resource.clone(), BTreeSet::new());
            let operations = self.operations(kind);
            let sides = [
                (PermissionType::ALLOW, &self.allow_principal, &self.allow_host),
                (PermissionType::DENY, &self.deny_principal, &self.deny_host),
            ];
            for (permission, principals, hosts) in sides {
                let hosts = hosts.iter().map(|host| host.trim()).chain(hosts.is_empty().then_some(WILDCARD));
                for (host, principal) in hosts.flat_map(|host| principals.iter().map(move |it| (host, it))) {
                    acls.extend(operations.iter().map(|&operation| {
                        let (name, principal, host) = (name.clone(), principal.clone(), host.to_owned());
                        Acl { kind, name, pattern, principal, host, operation, permission }
                    }));
                }
            }
            if acls
                .iter()
                .any(|acl| acl.operation != Operation::ALL && !kind.operations().contains(&acl.operation))
            {
                let supported: Vec<_> = kind.operations().iter().map(Operation::to_string).collect();
                let supported = supported.join(", ");
                return Err(Failure::usage(format!(
                    "ResourceType {kind} only supports operations [{supported}, ALL]"
                )));
            }
            if !operations.is_empty() {
                all.insert(resource, acls);
            }
        }
        if all.is_empty() {
            return Err(Failure::usage("no resource is given")
                .hint("use --topic, --group, --cluster or --transactional-id"));
        }
        Ok(all)
    }
}

pub(super) async fn run(args: AclArgs, io: &mut Io) -> Result<(), Failure> {
    let changes = if args.list { BTreeMap::new() } else { args.acls()? };
    if args.add && [PatternType::ANY, PatternType::MATCH].contains(&args.resource_pattern_type) {
        return Err(Failure::usage("--add needs the --resource-pattern-type literal or prefixed"));
    }
    if args.add && changes.values().any(BTreeSet::is_empty) {
        return Err(Failure::usage("--add needs --allow-principal or --deny-principal"));
    }
    let session = args.client.connect(io).await?;
    if args.list {
        list(&args, session.client(), io).await
    } else if args.add {
        for (resource, acls) in &changes {
            print_entries(io, &format!("Adding ACLs for resource {resource}: "), " ", acls);
            io.line("");
        }
        for reason in changes.values().flatten().filter_map(why_never_applies).collect::<BTreeSet<_>>() {
            io.error_line(format!("warning: this ACL never applies: {reason}"));
        }
        // In one request, because an ACL for the cluster can take away the permission to add the others.
        acls::create(session.client(), &changes.into_values().flatten().collect::<Vec<_>>()).await
    } else {
        remove(changes, args.force, session.client(), io).await
    }
}

/// Kafka stores such ACLs without a word, which is dangerous if they deny something.
fn why_never_applies(Acl { kind, name, pattern, principal, host, .. }: &Acl) -> Option<String> {
    let is_wildcard = name == WILDCARD && *pattern == PatternType::LITERAL;
    if *kind == ResourceKind::TOPIC && name.contains('*') && !is_wildcard {
        Some(format!("no topic has a * as in {name}; give a prefix with --resource-pattern-type prefixed"))
    } else if host != WILDCARD && !host.contains('/') && host.parse::<std::net::IpAddr>().is_err() {
        Some(format!("{host} is not an IP address"))
    } else {
        principal.strip_prefix("user:").map(|name| format!("the principal is User:{name}"))
    }
}

/// Kafka's tool indents the first entry differently in some places.
fn print_entries(io: &mut Io, heading: &str, mut indent: &str, acls: &BTreeSet<Acl>) {
    io.line(heading);
    for Acl { principal, host, operation, permission, .. } in acls {
        io.print(std::mem::take(&mut indent));
        io.print("\t");
        io.line(format!(
            "(principal={principal}, host={host}, operation={operation}, permissionType={permission})"
        ));
    }
}

async fn remove(
    changes: BTreeMap<Pattern, BTreeSet<Acl>>,
    force: bool,
    client: &Client,
    io: &mut Io,
) -> Result<(), Failure> {
    let (mut input, mut filters) = (io.take_input(), Vec::new());
    for (resource, acls) in changes {
        if !force {
            if acls.is_empty() {
                io.line(format!(
                    "Are you sure you want to delete all ACLs for resource filter {resource}? (y/n)"
                ));
            } else {
                print_entries(io, "Are you sure you want to remove ACLs: ", " ", &acls);
                io.line(format!(" from resource filter {resource}? (y/n)"));
            }
            io.flush();
            let mut answer = String::new();
            if !input.read_line(&mut answer).is_ok_and(|bytes| bytes > 0) {
                return Err(Failure::new("no answer, so nothing was removed").hint("pass --force to confirm"));
            }
            if !answer.trim().eq_ignore_ascii_case("y") {
                continue;
            }
        }
        filters.extend(acls.is_empty().then(|| resource.filter()));
        filters.extend(acls.into_iter().map(AclFilter::from));
    }
    if filters.is_empty() { Ok(()) } else { acls::delete(client, &filters).await }
}

async fn list(args: &AclArgs, client: &Client, io: &mut Io) -> Result<(), Failure> {
    // A request has only one filter, so several are applied here.
    let filters: Vec<_> = args.patterns().iter().map(Pattern::filter).collect();
    let mut found = match &filters[..] {
        [only] => acls::describe(client, only).await?,
        _ => acls::describe(client, &AclFilter::ANY).await?,
    };
    found.retain(|acl| filters.len() < 2 || filters.iter().any(|filter| filter.matches(acl)));
    for principal in args.principal.iter().map(Some).chain(args.principal.is_empty().then_some(None)) {
        if let Some(principal) = principal {
            io.line(format!("ACLs for principal `{principal}`"));
        }
        let mut by_resource = BTreeMap::<_, BTreeSet<_>>::new();
        for acl in found.iter().filter(|acl| principal.is_none_or(|principal| *principal == acl.principal)) {
            by_resource
                .entry(Pattern(acl.kind, acl.name.clone(), acl.pattern))
                .or_default()
                .insert(acl.clone());
        }
        for (resource, acls) in by_resource {
            print_entries(io, &format!("Current ACLs for resource {resource}:"), "", &acls);
            io.line("");
        }
    }
    Ok(())
}
