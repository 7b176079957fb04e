//! DescribeClientQuotas and AlterClientQuotas. The quotas belong to clients that do not exist.

use millrace_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntry,
};
use millrace_protocol::messages::describe_client_quotas::{ComponentData, DescribeClientQuotasRequest};
use millrace_tests::{Connection, until};

use super::{Case, format_error};
use crate::quotas::entry;

const PRODUCE: &str = "producer_byte_rate";
const CONNECT: &str = "connection_creation_rate";

pub(super) const CASES: &[Case] = &[
    ("quotas: none", |c| format!("{:?}", c.request(&DescribeClientQuotasRequest::default(), 1))),
    ("quotas: empty entity", |c| set(c, "", PRODUCE, 1.0)),
    ("quotas: unknown entity type", |c| set(c, "group=g", PRODUCE, 1.0)),
    ("quotas: empty name", |c| set(c, "user=", PRODUCE, 1.0)),
    ("quotas: unknown key", |c| set(c, "user=a", "speed", 1.0)),
    ("quotas: key of addresses for a user", |c| set(c, "user=a", CONNECT, 1.0)),
    ("quotas: key of users for an address", |c| set(c, "ip=192.0.2.1", PRODUCE, 1.0)),
    // Kafka's message lacks a space.
    ("quotas: address with a user", |c| {
        set(c, "ip=192.0.2.1 user=a", CONNECT, 1.0).replace("shouldnot", "should not")
    }),
    ("quotas: zero", |c| set(c, "user=a", PRODUCE, 0.0)),
    ("quotas: negative", |c| set(c, "user=a", "request_percentage", -1.0)),
    ("quotas: fraction of a byte", |c| set(c, "user=a", PRODUCE, 1.5)),
    ("quotas: too many bytes", |c| set(c, "user=a", PRODUCE, 1e19)),
    ("quotas: too many connections", |c| set(c, "ip=192.0.2.1", CONNECT, 3e9)),
    ("quotas: removal of an unknown key", |c| alter(c, vec![entry("user=a", &[("speed", None)])], false)),
    ("quotas: duplicate key", |c| alter(c, vec![entry("user=a", &[(PRODUCE, Some(1.0)); 2])], false)),
    ("quotas: duplicate entity", |c| alter(c, vec![entry("user=a", &[(PRODUCE, None)]); 2], false)),
    ("quotas: validate only", |c| alter(c, vec![entry("user=validated", &[(PRODUCE, Some(1.0))])], true)),
    ("quotas: valid and invalid entities", |c| {
        let entries = vec![
            entry("user=a", &[(PRODUCE, Some(1.0)), ("request_percentage", Some(0.5))]),
            entry("user=a client-id=*", &[("controller_mutation_rate", Some(2.5))]),
            entry("user=* client-id=c", &[("consumer_byte_rate", Some(3.0))]),
            entry("client-id=c", &[(PRODUCE, Some(4.0))]),
            entry("ip=192.0.2.1", &[(CONNECT, Some(5.0))]),
            entry("user=b", &[(PRODUCE, Some(6.0)), ("speed", Some(1.0))]),
        ];
        let altered = alter(c, entries, false);
        until("the quotas are stored", || {
            describe(c, &[], false).contains("192.0.2.1").then_some(altered.clone())
        })
    }),
    ("quotas: all", |c| describe(c, &[], false)),
    ("quotas: strictly no type", |c| describe(c, &[], true)),
    ("quotas: one user", |c| describe(c, &[("user", 0, Some("a"))], false)),
    ("quotas: strictly one user", |c| describe(c, &[("user", 0, Some("a"))], true)),
    ("quotas: default user", |c| describe(c, &[("user", 1, None)], false)),
    ("quotas: any user and id", |c| describe(c, &[("user", 2, None), ("client-id", 2, None)], true)),
    ("quotas: any address", |c| describe(c, &[("ip", 2, None)], true)),
    ("quotas: filter without a type", |c| describe(c, &[("", 2, None)], false)),
    ("quotas: filter with an unknown type", |c| describe(c, &[("group", 2, None)], false)),
    ("quotas: filter with a type twice", |c| describe(c, &[("user", 2, None); 2], false)),
    ("quotas: filter with address and user", |c| describe(c, &[("ip", 2, None), ("user", 2, None)], false)),
    ("quotas: filter without its name", |c| describe(c, &[("user", 0, None)], false)),
    ("quotas: filter for the default with a name", |c| describe(c, &[("user", 1, Some("a"))], false)),
    ("quotas: filter for any with a name", |c| describe(c, &[("user", 2, Some("a"))], false)),
    ("quotas: filter with an unknown match type", |c| describe(c, &[("user", 3, None)], false)),
];

/// Kafka lists entities and values in the order of hash tables.
fn sorted(items: impl Iterator<Item = String>, separator: &str) -> String {
    let mut items: Vec<_> = items.collect();
    items.sort();
    items.join(separator)
}

fn set(connection: &mut Connection, entity: &str, key: &str, value: f64) -> String {
    alter(connection, vec![entry(entity, &[(key, Some(value))])], false)
}

fn alter(
    connection: &mut Connection,
    entries: Vec<AlterClientQuotasRequestEntry>,
    validate_only: bool,
) -> String {
    let response = connection.request(&AlterClientQuotasRequest { entries, validate_only }, 1);
    let results = response.entries.iter().map(|entry| {
        let entity =
            sorted(entry.entity.iter().map(|it| format!("{}={:?}", it.entity_type, it.entity_name)), " ");
        format!("[{entity}] {}", format_error(entry.error_code, entry.error_message.as_deref()))
    });
    sorted(results, "; ")
}

fn describe(connection: &mut Connection, filter: &[(&str, i8, Option<&str>)], strict: bool) -> String {
    let components = filter.iter().map(|&(kind, match_type, name)| ComponentData {
        entity_type: kind.to_owned(),
        match_type,
        r#match: name.map(str::to_owned),
    });
    let response =
        connection.request(&DescribeClientQuotasRequest { components: components.collect(), strict }, 1);
    let Some(entries) = response.entries else {
        return format_error(response.error_code, response.error_message.as_deref());
    };
    let entries = entries.iter().map(|entry| {
        let entity =
            sorted(entry.entity.iter().map(|it| format!("{}={:?}", it.entity_type, it.entity_name)), " ");
        format!(
            "[{entity}] {}",
            sorted(entry.values.iter().map(|it| format!("{}={}", it.key, it.value)), " ")
        )
    });
    format!("{:?}: {}.", response.error_code, sorted(entries, "; "))
}
