//! Ends the logins of a password that is deleted, or replaced with the request to close its connections.

use std::collections::BTreeMap;

use millrace_metadata::image::{ClusterImage, UsersImage};
use millrace_security::sasl::{Cause, Failure, ListenerUsers, Mechanism, ScramHash};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::info;

/// The passwords of the cluster with which clients have logged in at this node.
#[derive(Debug, Default)]
pub(crate) struct Revocations(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    users: UsersImage,
    /// Has at most one entry for each credential in `users`.
    used: BTreeMap<UsedPassword, CancellationToken>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct UsedPassword {
    user: String,
    hash: ScramHash,
    valid_since: Option<u64>,
}

impl UsedPassword {
    fn is_valid_in(&self, users: &UsersImage) -> bool {
        users.valid_since(self.hash, &self.user) == self.valid_since
    }
}

impl Revocations {
    /// The token that is cancelled when a login is revoked. `image` is the one that has accepted the login. `None` if the login
    /// does not depend on a password of the cluster.
    ///
    /// # Errors
    /// The password was revoked during the login.
    pub(crate) fn watch(
        &self,
        image: &ClusterImage,
        listener: &ListenerUsers,
        mechanism: Mechanism,
        user: &str,
    ) -> Result<Option<CancellationToken>, Failure> {
        let Some(hash) = listener.cluster_hash(mechanism, user, image) else { return Ok(None) };
        let password =
            UsedPassword { user: user.to_owned(), hash, valid_since: image.users.valid_since(hash, user) };
        self.follow(&image.users);

        let mut state = self.0.lock();
        if !password.is_valid_in(&state.users) {
            return Err(Failure { user: Some(password.user), cause: Cause::WrongPassword });
        }
        Ok(Some(state.used.entry(password).or_default().child_token()))
    }

    /// Revokes the logins that `users` no longer allows. An image that is not the newest has no effect.
    pub(crate) fn follow(&self, users: &UsersImage) {
        let mut state = self.0.lock();
        if users.version() <= state.users.version() {
            return;
        }

        state.users = users.clone();
        for (password, logins) in state.used.extract_if(.., |password, _| !password.is_valid_in(users)) {
            logins.cancel();
            let principal = format!("User:{}", password.user);
            info!(target: "audit", principal, mechanism = %password.hash.name(), "logins revoked");
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_metadata::MetadataRecord;
    use millrace_metadata::image::credential_record;
    use millrace_protocol::messages::metadata_records::RemoveUserScramCredentialRecord;
    use millrace_security::sasl::SaltedPassword;

    use super::*;

    const HASH: ScramHash = ScramHash::Sha256;

    fn set(user: &str, closes_connections: bool) -> MetadataRecord {
        let salted = SaltedPassword::replacement(HASH, "secret", closes_connections).unwrap();
        credential_record(HASH.id(), user, &salted.credential())
    }

    /// Whether logins of the users `a` and `b` in `before` are revoked by `after`, whichever of the two is seen first.
    fn revoked(before: &ClusterImage, after: &ClusterImage) -> [bool; 2] {
        ["a", "b"].map(|user| {
            let revocations = Revocations::default();
            let log_in =
                |image| revocations.watch(image, &ListenerUsers::default(), Mechanism::Scram(HASH), user);
            let early = log_in(before).unwrap().unwrap();
            let new = log_in(after).unwrap().unwrap();
            assert_eq!(log_in(before).is_err(), early.is_cancelled());
            assert!(!new.is_cancelled());
            early.is_cancelled()
        })
    }

    #[test]
    fn a_node_that_applies_several_changes_at_once_misses_no_revocation() {
        let first = set("a", false);
        let (before, _) = ClusterImage::new("c").apply(&[first.clone(), set("b", true)]).unwrap();
        let after = |records: &[MetadataRecord]| before.apply(records).unwrap().0;
        let deletion = RemoveUserScramCredentialRecord { name: "a".to_owned(), mechanism: HASH.id() };

        assert_eq!(revoked(&before, &after(&[set("a", false), set("b", false)])), [false, false]);
        assert_eq!(revoked(&before, &after(&[deletion.into(), first])), [true, false]);
        assert_eq!(revoked(&before, &after(&[set("a", true), set("a", false)])), [true, false]);

        let snapshot = Vec::from_iter(after(&[set("a", false)]).snapshot_records());
        let (mut loaded, _) = ClusterImage::new("c").apply(&snapshot).unwrap();
        loaded.users.continue_from(&before.users);
        assert_eq!(revoked(&before, &loaded), [true, false]);
    }
}
