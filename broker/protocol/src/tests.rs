//! Compares the encoding of random messages with that of the `kafka-protocol` crate, which is generated from Kafka's
//! schemas. Each side must decode the messages of the other.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages as k;
use kafka_protocol::protocol::{Decodable, Encodable, Message as Theirs};
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};

use crate::api_key::ApiKey;
use crate::for_each_api;
use crate::header::{RequestHeader, ResponseHeader, request_header_version, response_header_version};
use crate::message::{Message, Request, VersionRange, decode_from_bytes, encode_to_bytes};
use crate::messages::{self as m, group_records as g};
use crate::wire::EncodeError;
use crate::wire::arbitrary::{Arbitrary, Entropy};

/// Random messages for each version of each message.
const CASES: u32 = 128;
const ENTROPY_BYTES_MAX: usize = 600;

/// Versions that the crate does not have, because Kafka 4 removed them. The golden files cover them.
const MISSING: [(&str, &[i16]); 2] = [("Produce", &[0, 1, 2]), ("Fetch", &[0, 1, 2, 3])];

/// Versions that are unstable in Kafka (`latestVersionUnstable`). The crate has only their responses.
const UNSTABLE: [(&str, i16); 1] = [("InitProducerIdResponse", 6)];

/// Messages with a field that is null here and empty in the crate, in versions without the field. The encoding is the same.
const NULL_WHERE_ABSENT: [(&str, VersionRange); 4] = [
    ("CreateTopicsResponse", VersionRange { first: 5, last: 7 }),
    ("DescribeConfigsResponse", VersionRange { first: 3, last: 4 }),
    ("DescribeQuorumResponse", VersionRange { first: 2, last: 2 }),
    ("FindCoordinatorResponse", VersionRange { first: 1, last: 3 }),
];

/// Tagged fields that the crate ignores in versions without them. Here they are an error, as in Kafka.
const IGNORED_BY_KAFKA_PROTOCOL: [(&str, &str); 20] = [
    ("BeginQuorumEpochResponse", "node_endpoints"),
    ("BrokerHeartbeatRequest", "offline_log_dirs"),
    ("BrokerHeartbeatRequest", "cordoned_log_dirs"),
    ("EndQuorumEpochResponse", "node_endpoints"),
    ("FetchRequest", "replica_state"),
    ("FetchResponse", "diverging_epoch"),
    ("FetchResponse", "current_leader"),
    ("FetchResponse", "snapshot_id"),
    ("FetchResponse", "node_endpoints"),
    ("FetchSnapshotResponse", "node_endpoints"),
    ("OffsetFetchRequest", "include_group_topics"),
    ("OffsetFetchRequest", "include_verdicts"),
    ("OffsetFetchRequest", "include_charts"),
    ("OffsetFetchRequest", "only_commits"),
    ("OffsetFetchRequest", "include_commit_times"),
    ("OffsetFetchResponse", "group_topics"),
    ("OffsetFetchResponse", "verdicts"),
    ("ProduceResponse", "current_leader"),
    ("ProduceResponse", "node_endpoints"),
    ("VoteResponse", "node_endpoints"),
];

/// A message of this crate and the same one of `kafka-protocol`.
struct Pair {
    name: &'static str,
    ours: VersionRange,
    theirs: VersionRange,
    compare: fn(&Bytes, i16) -> Result<(), String>,
}

impl Pair {
    fn of<M: Message + Arbitrary + PartialEq + Debug, K: Theirs + Encodable + Decodable + Debug>() -> Self {
        let theirs = VersionRange { first: K::VERSIONS.min, last: K::VERSIONS.max };
        Self { name: M::NAME, ours: M::VERSIONS, theirs, compare: compare::<M, K> }
    }

    fn assert_equal(&self) {
        let entropy = prop::collection::vec(any::<u8>(), 0..ENTROPY_BYTES_MAX).prop_map(Bytes::from);
        for version in self.ours.iter().filter(|version| self.theirs.contains(*version)) {
            let compared =
                TestRunner::new(Config { cases: CASES, failure_persistence: None, ..Config::default() })
                    .run(&entropy, |entropy| (self.compare)(&entropy, version).map_err(TestCaseError::fail));
            if let Err(error) = compared {
                panic!("{} version {version}: {error}", self.name);
            }
        }
    }
}

/// Generates a message and converts it from one codec to the other and back.
fn compare<M: Message + Arbitrary + PartialEq + Debug, K: Theirs + Encodable + Decodable + Debug>(
    entropy: &Bytes,
    version: i16,
) -> Result<(), String> {
    let message = M::arbitrary(&mut Entropy(entropy.clone()), M::version(version).unwrap());
    let ours = encode_to_bytes(&message, version).map_err(|error| format!("{message:?}: {error}"))?;
    let mut remaining = ours.clone();
    let read = K::decode(&mut remaining, version)
        .map_err(|error| format!("kafka-protocol cannot decode {message:?} from {}: {error}", hex(&ours)))?;
    if !remaining.is_empty() {
        return Err(format!(
            "kafka-protocol does not decode {} of {} of {message:?}",
            hex(&remaining),
            hex(&ours)
        ));
    }
    // The crate keeps unknown tagged fields and would encode them again. Millrace's own tags begin at 10000.
    let text = format!("{read:?}");
    if text
        .split("unknown_tagged_fields: {")
        .skip(1)
        .any(|tags| !tags.starts_with('}') && !tags.starts_with("1000"))
    {
        return Err(format!("kafka-protocol does not know a tag: {read:?}"));
    }
    let mut theirs = BytesMut::new();
    read.encode(&mut theirs, version)
        .map_err(|error| format!("kafka-protocol cannot encode {message:?}: {error}"))?;
    if theirs != ours {
        return Err(format!("{message:?}\n  ours   {}\n  theirs {}", hex(&ours), hex(&theirs)));
    }
    let back: M = decode_from_bytes(theirs.freeze(), version)
        .map_err(|error| format!("cannot decode {message:?}: {error}"))?;
    // NaN is not equal to itself, but its debug output is.
    if back != message && format!("{back:?}") != format!("{message:?}") {
        return Err(format!("{message:?} was decoded again as {back:?}"));
    }
    M::VERSIONS
        .iter()
        .filter(|other| (K::VERSIONS.min..=K::VERSIONS.max).contains(other))
        .try_for_each(|other| compare_across(&message, &read, version, other))
}

/// Decodes a message in version `from` and encodes it in version `to`, on both sides. This compares default values and
/// ignorable fields.
fn compare_across<M: Message + Debug, K: Encodable>(
    message: &M,
    read: &K,
    from: i16,
    to: i16,
) -> Result<(), String> {
    let has_null =
        |(name, with): &(&str, VersionRange)| *name == M::NAME && !with.contains(from) && with.contains(to);
    if NULL_WHERE_ABSENT.iter().any(has_null) {
        return Ok(());
    }
    let mut theirs = BytesMut::new();
    let written = read.encode(&mut theirs, to);
    let ours = encode_to_bytes(message, to);
    let agreed = match (&ours, &written) {
        (Ok(ours), Ok(())) => *ours == theirs,
        (Err(_), Err(_)) => true,
        // The crate writes null even where the version has no null; Kafka's writer does not.
        (Err(EncodeError::UnexpectedNull { .. }), Ok(())) => true,
        (Err(EncodeError::FieldNotInVersion { field, .. }), Ok(())) => {
            IGNORED_BY_KAFKA_PROTOCOL.contains(&(M::NAME, field))
        }
        _ => false,
    };
    if agreed {
        return Ok(());
    }
    let (ours, theirs) = (ours.map(|bytes| hex(&bytes)), written.map(|()| hex(&theirs)));
    Err(format!("{message:?} written in version {to}\n  ours   {ours:?}\n  theirs {theirs:?}"))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

macro_rules! apis {
    ($($name:ident = $number:literal, $module:ident :: $request:ident;)*) => {
        $(
            #[test]
            fn $module() {
                for pair in api_pairs::$module() {
                    pair.assert_equal();
                }
            }
        )*

        /// The request and the response of each API.
        mod api_pairs {
            use super::*;

            $(
                pub(super) fn $module() -> [Pair; 2] {
                    [
                        Pair::of::<m::$module::$request, k::$request>(),
                        Pair::of::<
                            <m::$module::$request as Request>::Response,
                            <k::$request as kafka_protocol::protocol::Request>::Response,
                        >(),
                    ]
                }
            )*
        }

        /// All APIs with their messages, and their numbers in the crate.
        fn api_pairs() -> Vec<(ApiKey, k::ApiKey, [Pair; 2])> {
            vec![$((ApiKey::$name, k::ApiKey::$name, api_pairs::$module())),*]
        }
    };
}

for_each_api!(apis);

#[test]
fn headers() {
    Pair::of::<RequestHeader, k::RequestHeader>().assert_equal();
    Pair::of::<ResponseHeader, k::ResponseHeader>().assert_equal();
}

#[test]
fn consumer_protocol() {
    Pair::of::<g::ConsumerProtocolSubscription, k::ConsumerProtocolSubscription>().assert_equal();
    Pair::of::<g::ConsumerProtocolAssignment, k::ConsumerProtocolAssignment>().assert_equal();
}

#[test]
fn all_common_apis_and_versions_are_compared() {
    let pairs = api_pairs();
    for (ours, theirs, _) in &pairs {
        assert_eq!(ours.number(), *theirs as i16, "{}", ours.name());
    }
    let compared: Vec<_> = pairs.iter().map(|(ours, _, _)| *ours).collect();
    let common: Vec<_> = k::ApiKey::iter().filter_map(|key| ApiKey::from_number(key as i16)).collect();
    assert_eq!(compared, common);

    for pair in pairs.iter().flat_map(|(_, _, pairs)| pairs) {
        let missing: Vec<_> = pair.ours.iter().filter(|version| !pair.theirs.contains(*version)).collect();
        let is_named = |name: &str| matches!(pair.name.strip_prefix(name), Some("" | "Request" | "Response"));
        let known = MISSING.iter().find(|(name, _)| is_named(name));
        assert_eq!(missing, known.map_or(&[][..], |(_, versions)| versions), "{}", pair.name);

        let newer: Vec<_> = pair.theirs.iter().filter(|version| !pair.ours.contains(*version)).collect();
        let unstable = UNSTABLE.iter().find(|(name, _)| *name == pair.name);
        assert_eq!(newer, unstable.map_or(Vec::new(), |(_, version)| vec![*version]), "{}", pair.name);
    }
}

#[test]
fn header_versions() {
    for (ours, theirs, _) in api_pairs() {
        for version in ours.versions().iter() {
            let name = ours.name();
            assert_eq!(
                request_header_version(ours, version),
                theirs.request_header_version(version),
                "{name}"
            );
            assert_eq!(
                response_header_version(ours, version),
                theirs.response_header_version(version),
                "{name}"
            );
        }
    }
}
