//! Broker settings of the authorizer.

use super::super::def::ConfigType::{Boolean, String};
use super::super::def::Validator::{Any, Custom, OneOf};
use super::super::def::{ConfigDef, broker};
use super::super::is_disabled;
use crate::acls::AUTHORIZER_CLASSES;

pub(super) static ACLS: &[ConfigDef] = &[
    broker(
        "authorizer.class.name",
        String,
        Some(""),
        Custom {
            rule: "Millrace cannot run Java classes; only org.apache.kafka.metadata.authorizer.StandardAuthorizer is built in",
            check: |value| {
                is_disabled(&value.to_string()) || AUTHORIZER_CLASSES.contains(&value.to_string().trim())
            },
        },
        "With org.apache.kafka.metadata.authorizer.StandardAuthorizer, clients need ACLs. If it is empty, every client may do \
         everything. Use the same value on all nodes.",
    ),
    broker(
        "super.users",
        String,
        Some(""),
        Any,
        "Principals that need no ACLs, separated by semicolons, such as User:admin;User:broker. Include those of the nodes: \
         until a node has loaded the ACLs, it answers only super users.",
    ),
    broker(
        "node.principal",
        String,
        None,
        Any,
        "The principal of the nodes' certificates, such as User:CN=broker-{id}. On the listeners for brokers and controllers, it is \
         a super user that may act only as the node with this id, and no other principal may act as a node. Not in Kafka.",
    ),
    broker(
        "inter.broker.tls.migration",
        String,
        Some("none"),
        OneOf(&["none", "accept", "connect"]),
        "Changes running nodes from PLAINTEXT to SSL on the same ports. The listeners for brokers and controllers also accept \
         plaintext, with all permissions. With accept, this node connects in plaintext; with connect, with TLS. Not in Kafka.",
    ),
    broker(
        "allow.everyone.if.no.acl.found",
        Boolean,
        Some("false"),
        Any,
        "Whether every client may use the topics, groups and other resources that have no ACL for any principal.",
    ),
];
