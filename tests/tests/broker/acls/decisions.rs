//! Compares the decisions of the authorizer with those of Kafka's, and with a search through a list.

use std::fmt::Write as _;
use std::process::Command;

use fastrand::Rng;
use millrace_metadata::MetadataRecord;
use millrace_metadata::acls::{
    Acl, Authorizer, Operation, PatternType, PermissionType, Requester, Resource, ResourceKind,
};
use millrace_metadata::image::ClusterImage;
use millrace_protocol::Uuid;
use millrace_protocol::messages::metadata_records::{
    AccessControlEntryRecord, RemoveAccessControlEntryRecord,
};
use millrace_tests::paths;

const SUPER_USER: &str = "User:root";

fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.usize(..values.len())]
}

/// Few letters, so that names are often prefixes of each other.
fn name(rng: &mut Rng, length_min: usize) -> String {
    (0..rng.usize(length_min..=3)).map(|_| pick(rng, &['a', 'a', 'a', 'b', 'b', 'é', 'è', '*'])).collect()
}

fn operation(rng: &mut Rng) -> Operation {
    use Operation as O;
    let usual = [O::READ, O::WRITE, O::DESCRIBE, O::DESCRIBE_CONFIGS, O::ALTER_CONFIGS];
    if rng.bool() { pick(rng, &usual) } else { Operation(rng.i8(3..=15)) }
}

fn kind(rng: &mut Rng) -> ResourceKind {
    pick(rng, &[ResourceKind::TOPIC, ResourceKind::TOPIC, ResourceKind::GROUP])
}

fn acl(rng: &mut Rng) -> Acl {
    Acl {
        kind: kind(rng),
        name: name(rng, 1),
        pattern: pick(rng, &[PatternType::LITERAL, PatternType::PREFIXED]),
        principal: pick(rng, &["User:a", "User:a", "User:*", "User:*", "Group:a", "Group:*", SUPER_USER])
            .to_owned(),
        host: pick(rng, &["*", "*", "*", "127.0.0.1", "0:0:0:0:0:0:0:1", "::1"]).to_owned(),
        operation: if rng.u8(..4) == 0 { Operation::ALL } else { operation(rng) },
        permission: pick(rng, &[PermissionType::ALLOW, PermissionType::ALLOW, PermissionType::DENY]),
    }
}

fn search(
    acls: &[(u128, Acl)],
    is_open: bool,
    who: &Requester,
    asked: Operation,
    resource: Resource<'_>,
) -> bool {
    use Operation as O;
    let of_resource =
        acls.iter().map(|(_, acl)| acl).filter(|acl| acl.kind == resource.kind && acl.covers(resource.name));
    let has = |permission, operations: &[Operation]| {
        of_resource.clone().any(|acl| {
            acl.permission == permission
                && [&who.principal, "User:*"].contains(&&*acl.principal)
                && [&who.host, "*"].contains(&&*acl.host)
                && (operations.contains(&acl.operation) || acl.operation == O::ALL)
        })
    };
    let sufficient = match asked {
        O::DESCRIBE => vec![O::DESCRIBE, O::READ, O::WRITE, O::DELETE, O::ALTER],
        O::DESCRIBE_CONFIGS => vec![O::DESCRIBE_CONFIGS, O::ALTER_CONFIGS],
        other => vec![other],
    };
    who.principal == SUPER_USER
        || !has(PermissionType::DENY, &[asked]) && has(PermissionType::ALLOW, &sufficient)
        || is_open && of_resource.count() == 0
}

#[test]
fn random_decisions_equal_those_of_kafka_and_of_a_list() {
    let seed =
        std::env::var("MILLRACE_SEED").map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    println!("MILLRACE_SEED={seed}");
    let rng = &mut Rng::with_seed(seed);
    let (mut script, mut decisions) = (String::new(), Vec::new());
    for round in 0..20 {
        let is_open = round % 2 == 0;
        writeln!(script, "start {SUPER_USER} {is_open}").unwrap();
        let authorizer = Authorizer::new(SUPER_USER, is_open).unwrap();
        let (mut image, mut list) = (ClusterImage::new("c"), Vec::<(u128, Acl)>::new());
        for number in 0..500 {
            let (new, id) = (acl(rng), |number: u128| Uuid(number.to_be_bytes()));
            let record: MetadataRecord = if rng.usize(..10 + 6 * round) < list.len() {
                let (number, _) = list.swap_remove(rng.usize(..list.len()));
                writeln!(script, "remove {number}").unwrap();
                RemoveAccessControlEntryRecord { id: id(number) }.into()
            } else if list.iter().any(|(_, acl)| *acl == new) {
                MetadataRecord::NoOp(Default::default())
            } else {
                let Acl { kind, name, pattern, principal, host, operation, permission } = &new;
                let (kind, pattern, operation, permission) = (kind.0, pattern.0, operation.0, permission.0);
                writeln!(
                    script,
                    "add {number} {kind} {name} {pattern} {principal} {host} {operation} {permission}"
                )
                .unwrap();
                list.push((number, new.clone()));
                AccessControlEntryRecord { id: id(number), ..(&new).into() }.into()
            };
            image = image.apply([&record]).unwrap().0;

            let principal =
                pick(rng, &["User:a", "User:a", "User:a", "User:a", "User:b", "Group:a", SUPER_USER]);
            let address = pick(rng, &["127.0.0.1", "127.0.0.2", "::1", "::ffff:127.0.0.1"]);
            let who = Requester::new(principal.to_owned(), address.parse().unwrap());
            let (asked, name) = (operation(rng), name(rng, 0));
            let mut resource = Resource { kind: kind(rng), name: &name };
            if name.starts_with('*') && name != "*" {
                // Kafka overlooks the ACLs for all resources if a longer name starts with `*`, also those that deny.
                let is_allowed = authorizer.decide(&image.acls, &who, asked, resource).allows();
                assert_eq!(
                    is_allowed,
                    search(&list, is_open, &who, asked, resource),
                    "{name} with {list:#?}"
                );
                resource.name = name.trim_start_matches('*');
            }
            let name = resource.name;
            let question = format!("decide {principal} {address} {} {} {name}", asked.0, resource.kind.0);
            let is_allowed = authorizer.decide(&image.acls, &who, asked, resource).allows();
            assert_eq!(
                is_allowed,
                search(&list, is_open, &who, asked, resource),
                "{question} with {list:#?}"
            );
            let any = format!("any {principal} {address} {} {}", Operation::WRITE.0, ResourceKind::TOPIC.0);
            writeln!(script, "{question}\n{any}").unwrap();
            decisions.push((question, is_allowed));
            decisions
                .push((any, authorizer.allows_any(&image.acls, &who, Operation::WRITE, ResourceKind::TOPIC)));
        }
        let snapshot: Vec<_> = image.snapshot_records().collect();
        assert_eq!(ClusterImage::new("c").apply(&snapshot).unwrap().0, image);
    }
    let allowed = decisions.iter().step_by(2).filter(|(_, is_allowed)| *is_allowed).count();
    assert!((2000..8000).contains(&allowed), "{allowed} of 10,000 are allowed");

    let Some(libs) = paths::kafka_libs() else {
        return paths::missing_tool("Kafka");
    };
    let input = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&input, script).unwrap();
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"]).arg(libs.join("*"));
    java.arg(paths::repository().join("tests/java/AuthorizerOracle.java"));
    let output = java.stdin(input.reopen().unwrap()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let output = String::from_utf8(output.stdout).unwrap();
    let answers: Vec<_> = output.lines().filter(|line| ["ALLOWED", "DENIED"].contains(line)).collect();
    assert_eq!(answers.len(), 20_000);
    for (number, ((question, is_allowed), answer)) in decisions.iter().zip(answers).enumerate() {
        assert_eq!(*is_allowed, answer == "ALLOWED", "decision {number}: {question}");
    }
}
