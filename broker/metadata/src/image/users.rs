//! The SCRAM credentials of users (Kafka's `ScramImage`).

use millrace_protocol::messages::metadata_records::{
    RemoveUserScramCredentialRecord, UserScramCredentialRecord,
};
use millrace_security::sasl::{ScramCredential, ScramHash, ScramUsers};

use super::ClusterImage;
use crate::record::MetadataRecord;

/// The passwords of all users.
#[derive(Debug, Clone, Default)]
pub struct UsersImage {
    /// By the number of their mechanism and the name of their user.
    passwords: imbl::OrdMap<(i8, String), Password>,
    version: u64,
}

#[derive(Debug, Clone)]
struct Password {
    credential: ScramCredential,
    /// Logins that an earlier version has accepted are revoked.
    since_version: u64,
}

/// Versions are left out, because each process counts its own.
impl PartialEq for UsersImage {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl UsersImage {
    /// Each credential, with the number of its mechanism and the name of its user.
    pub fn iter(&self) -> impl Iterator<Item = (i8, &str, &ScramCredential)> {
        self.passwords
            .iter()
            .map(|((mechanism, name), password)| (*mechanism, name.as_str(), &password.credential))
    }

    /// A number that grows with each change. It has a meaning only in this process.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The oldest version whose logins with this credential are still valid. A new password keeps them valid, unless it closes
    /// connections or follows a deletion. `None` if there is no such credential.
    #[must_use]
    pub fn valid_since(&self, hash: ScramHash, user: &str) -> Option<u64> {
        Some(self.passwords.get(&(hash.id(), user.to_owned()))?.since_version)
    }

    /// Continues the versions of `previous` in an image from a snapshot. A snapshot does not show whether a user with another
    /// password was deleted in between, so the logins of that user are revoked.
    pub fn continue_from(&mut self, previous: &Self) {
        self.version = previous.version + 1;
        let passwords = self.passwords.iter().map(|(key, password)| {
            let (_, user) = key;
            let is_same =
                ScramHash::ALL.into_iter().all(|hash| self.get(hash, user) == previous.get(hash, user));
            let kept = previous.passwords.get(key).filter(|_| is_same);
            let since_version = kept.map_or(self.version, |kept| kept.since_version);
            (key.clone(), Password { since_version, ..password.clone() })
        });
        self.passwords = passwords.collect();
    }

    pub(super) fn insert(&mut self, record: &UserScramCredentialRecord) {
        let credential = ScramCredential {
            salt: record.salt.to_vec(),
            stored_key: record.stored_key.to_vec(),
            server_key: record.server_key.to_vec(),
            iterations: record.iterations,
        };
        self.version += 1;

        if credential.closes_connections() {
            for hash in ScramHash::ALL {
                if let Some(password) = self.passwords.get_mut(&(hash.id(), record.name.clone())) {
                    password.since_version = self.version;
                }
            }
        }

        let key = (record.mechanism, record.name.clone());
        let since_version = self.passwords.get(&key).map_or(self.version, |replaced| replaced.since_version);
        self.passwords.insert(key, Password { credential, since_version });
    }

    pub(super) fn remove(&mut self, record: &RemoveUserScramCredentialRecord) {
        self.version += 1;
        self.passwords.remove(&(record.mechanism, record.name.clone()));
    }
}

impl ScramUsers for UsersImage {
    fn get(&self, hash: ScramHash, user: &str) -> Option<&ScramCredential> {
        Some(&self.passwords.get(&(hash.id(), user.to_owned()))?.credential)
    }

    fn first(&self, hash: ScramHash) -> Option<&ScramCredential> {
        let ((mechanism, _), password) = self.passwords.get_next(&(hash.id(), String::new()))?;
        (*mechanism == hash.id()).then_some(&password.credential)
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
