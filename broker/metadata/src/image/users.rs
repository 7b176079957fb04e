//! The SCRAM credentials of users (Kafka's `ScramImage`).

use millrace_protocol::messages::metadata_records::{
    RemoveUserScramCredentialRecord, UserScramCredentialRecord,
};
use millrace_security::sasl::{ScramCredential, ScramHash, ScramUsers};

use super::ClusterImage;
use crate::record::MetadataRecord;

/// Credentials by the number of their mechanism and the name of their user.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct UsersImage(imbl::OrdMap<(i8, String), ScramCredential>);

impl UsersImage {
    /// Each credential, with the number of its mechanism and the name of its user.
    pub fn iter(&self) -> impl Iterator<Item = (i8, &str, &ScramCredential)> {
        self.0.iter().map(|((mechanism, name), credential)| (*mechanism, name.as_str(), credential))
    }

    pub(super) fn insert(&mut self, record: &UserScramCredentialRecord) {
        let credential = ScramCredential {
            salt: record.salt.to_vec(),
            stored_key: record.stored_key.to_vec(),
            server_key: record.server_key.to_vec(),
            iterations: record.iterations,
        };
        self.0.insert((record.mechanism, record.name.clone()), credential);
    }

    pub(super) fn remove(&mut self, record: &RemoveUserScramCredentialRecord) {
        self.0.remove(&(record.mechanism, record.name.clone()));
    }
}

impl ScramUsers for UsersImage {
    fn get(&self, hash: ScramHash, user: &str) -> Option<&ScramCredential> {
        self.0.get(&(hash.id(), user.to_owned()))
    }

    fn first(&self, hash: ScramHash) -> Option<&ScramCredential> {
        let ((mechanism, _), credential) = self.0.get_next(&(hash.id(), String::new()))?;
        (*mechanism == hash.id()).then_some(credential)
    }
}

impl ScramUsers for ClusterImage {
    fn get(&self, hash: ScramHash, user: &str) -> Option<&ScramCredential> {
        self.users.get(hash, user)
    }

    fn first(&self, hash: ScramHash) -> Option<&ScramCredential> {
        self.users.first(hash)
    }

    /// The id of a data directory, which survives restarts. Clients see it only with DESCRIBE on the cluster, with which they
    /// can list the users anyway.
    fn secret(&self) -> Option<&[u8]> {
        self.brokers.values().find_map(|broker| broker.log_dirs.iter().map(|id| &id.0[..]).min())
    }
}

/// The record that sets a credential.
#[must_use]
pub fn credential_record(mechanism: i8, name: &str, credential: &ScramCredential) -> MetadataRecord {
    let ScramCredential { salt, stored_key, server_key, iterations } = credential.clone();
    let (salt, stored_key, server_key) = (salt.into(), stored_key.into(), server_key.into());
    UserScramCredentialRecord { name: name.to_owned(), mechanism, salt, stored_key, server_key, iterations }
        .into()
}
