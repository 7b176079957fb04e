//! The quotas of users, client ids and addresses (Kafka's `ClientQuotasImage`), and which of them applies to a client.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use imbl::OrdMap;
use millrace_protocol::messages::metadata_records::{self as r, ClientQuotaRecord};

/// What a quota limits. Each value is a rate per second.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum QuotaKind {
    /// Bytes of Produce requests (KIP-13).
    Produce,
    /// Bytes of fetched records (KIP-13).
    Fetch,
    /// Hundredths of a second in which a thread handles requests (KIP-124).
    Request,
    /// Partitions that are created or deleted (KIP-599).
    Mutation,
    /// New connections of an address (KIP-612).
    Connection,
}

impl QuotaKind {
    /// The kinds for users and client ids, in the order of their declaration.
    pub const OF_CLIENTS: [Self; 4] = [Self::Produce, Self::Fetch, Self::Request, Self::Mutation];

    /// Its key in requests and records.
    #[must_use]
    pub const fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
            Self::Connection => "connection_creation_rate",
        }
    }
}

/// The owner of quotas: a name for each of its types. `None` is the default for all names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaEntity(pub BTreeMap<String, Option<String>>);

impl QuotaEntity {
    pub(crate) const USER: &str = "user";
    pub(crate) const CLIENT_ID: &str = "client-id";
    pub(crate) const IP: &str = "ip";

    /// From types and names.
    pub fn new<'a>(parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> Self {
        Self(parts.into_iter().map(|(kind, name)| (kind.to_owned(), name.map(str::to_owned))).collect())
    }

    /// The record that sets a quota, or removes it.
    pub(crate) fn record(&self, key: &str, value: Option<f64>) -> ClientQuotaRecord {
        let part = |(entity_type, entity_name)| r::QuotaEntity { entity_type, entity_name };
        ClientQuotaRecord {
            entity: self.0.clone().into_iter().map(part).collect(),
            key: key.to_owned(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
        }
    }

    /// `None` unless the entity is a single address.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        let name = self.0.get(Self::IP)?.as_deref()?;
        let name = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
        name.parse().ok().map(|address: IpAddr| address.to_canonical())
    }
}

/// Such as `client-id=app, user=<default>`.
impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts =
            self.0.iter().map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("<default>")));
        f.write_str(&parts.collect::<Vec<_>>().join(", "))
    }
}

/// The quota that applies to a client. All clients with the same `user` and `client_id` share it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ClientQuota<'a> {
    /// Per second.
    pub rate: f64,
    /// `None` if all users share the quota.
    pub user: Option<&'a str>,
    /// `None` if all client ids share the quota.
    pub client_id: Option<&'a str>,
}

/// All quotas of a cluster. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct QuotasImage {
    /// Values by key. No inner map is empty.
    entities: OrdMap<QuotaEntity, BTreeMap<String, f64>>,
    /// The entities that are addresses. An IPv6 address has several spellings.
    addresses: OrdMap<IpAddr, Vec<QuotaEntity>>,
}

impl QuotasImage {
    /// Each entity, with its values by key.
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &BTreeMap<String, f64>)> {
        self.entities.iter()
    }

    /// Whether there are no quotas.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entities.is_empty()
    }

    /// Whether `other` is a clone of this value. Takes constant time.
    #[must_use]
    pub fn is_clone_of(&self, other: &Self) -> bool {
        self.entities.ptr_eq(&other.entities)
    }

    pub(crate) fn get(&self, entity: &QuotaEntity, key: &str) -> Option<f64> {
        self.entities.get(entity)?.get(key).copied()
    }

    /// The most specific quota of a client (Kafka's `DefaultQuotaCallback`). Defaults also apply to an empty client id,
    /// which escapes them in Kafka.
    #[must_use]
    pub fn of_client<'a>(
        &self,
        kind: QuotaKind,
        user: &'a str,
        client_id: &'a str,
    ) -> Option<ClientQuota<'a>> {
        // The name, the default, or an entity without this type.
        let levels = |name| [Some(Some(name)), Some(None), None];
        let mut entities = levels(user).into_iter().flat_map(|user| levels(client_id).map(|id| (user, id)));
        entities.find_map(|(user_level, id_level)| {
            let parts = [(QuotaEntity::USER, user_level), (QuotaEntity::CLIENT_ID, id_level)];
            let entity = QuotaEntity::new(parts.into_iter().filter_map(|(kind, name)| Some((kind, name?))));
            let rate = self.get(&entity, kind.key())?;
            Some(ClientQuota {
                rate,
                user: user_level.and(Some(user)),
                client_id: id_level.and(Some(client_id)),
            })
        })
    }

    /// The `connection_creation_rate` of an address, or else the default.
    #[must_use]
    pub fn of_address(&self, address: IpAddr) -> Option<f64> {
        let default = QuotaEntity::new([(QuotaEntity::IP, None)]);
        let own = self.addresses.get(&address.to_canonical()).into_iter().flatten();
        own.chain([&default]).find_map(|entity| self.get(entity, QuotaKind::Connection.key()))
    }

    pub(super) fn replay(&mut self, record: &ClientQuotaRecord) {
        let parts = record.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref()));
        let entity = QuotaEntity::new(parts);
        let values = self.entities.entry(entity.clone()).or_default();
        if record.remove {
            values.remove(&record.key);
        } else {
            values.insert(record.key.clone(), record.value);
        }
        let exists = !values.is_empty();
        if !exists {
            self.entities.remove(&entity);
        }
        if let Some(address) = entity.address() {
            let mut spellings = self.addresses.remove(&address).unwrap_or_default();
            spellings.retain(|other| *other != entity);
            spellings.extend(exists.then_some(entity));
            spellings.sort();
            self.addresses.extend((!spellings.is_empty()).then_some((address, spellings)));
        }
    }

    pub(super) fn records(&self) -> impl Iterator<Item = ClientQuotaRecord> {
        self.iter()
            .flat_map(|(entity, values)| values.iter().map(|(key, value)| entity.record(key, Some(*value))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetadataRecord;
    use crate::image::ClusterImage;

    /// `*` is the default.
    fn record(entity: &str, kind: QuotaKind, value: Option<f64>) -> MetadataRecord {
        let parts = entity.split(' ').filter_map(|part| part.split_once('='));
        let entity = QuotaEntity::new(parts.map(|(kind, name)| (kind, (name != "*").then_some(name))));
        entity.record(kind.key(), value).into()
    }

    #[test]
    fn the_most_specific_quota_applies() {
        let levels = [
            ("user=u client-id=c", Some("u"), Some("c")),
            ("user=u client-id=*", Some("u"), Some("c")),
            ("user=u", Some("u"), None),
            ("user=* client-id=c", Some("u"), Some("c")),
            ("user=* client-id=*", Some("u"), Some("c")),
            ("user=*", Some("u"), None),
            ("client-id=c", None, Some("c")),
            ("client-id=*", None, Some("c")),
        ];
        let others = [
            record("user=u client-id=c", QuotaKind::Fetch, Some(9.0)),
            record("user=v", QuotaKind::Produce, Some(9.0)),
        ];
        let mut image = ClusterImage::new("c").apply(&others).unwrap().0;
        assert_eq!(image.quotas.of_client(QuotaKind::Produce, "u", "c"), None);
        for (rate, (entity, user, client_id)) in (1..).map(f64::from).zip(levels.into_iter().rev()) {
            image = image.apply(&[record(entity, QuotaKind::Produce, Some(rate))]).unwrap().0;
            let found = image.quotas.of_client(QuotaKind::Produce, "u", "c");
            assert_eq!(found, Some(ClientQuota { rate, user, client_id }), "{entity}");
        }
        assert_eq!(image.quotas.of_client(QuotaKind::Produce, "u", "").unwrap().rate, 7.0);
    }

    #[test]
    fn addresses_match_in_any_spelling_and_survive_a_snapshot() {
        let set = |entity, value| record(entity, QuotaKind::Connection, value);
        let records = [
            set("ip=*", Some(1.0)),
            set("ip=0:0:0:0:0:0:0:1", Some(2.0)),
            set("ip=::1", Some(3.0)),
            set("ip=::1", None),
            set("ip=192.0.2.1", Some(4.0)),
            set("ip=192.0.2.2", Some(5.0)),
            set("ip=192.0.2.2", None),
        ];
        let image = ClusterImage::new("c").apply(&records).unwrap().0;
        let rates =
            ["::1", "::ffff:192.0.2.1", "192.0.2.2"].map(|it| image.quotas.of_address(it.parse().unwrap()));
        assert_eq!(rates, [2.0, 4.0, 1.0].map(Some));
        let snapshot: Vec<_> = image.snapshot_records().collect();
        assert_eq!((snapshot.len(), ClusterImage::new("c").apply(&snapshot).unwrap().0), (3, image));
    }
}
