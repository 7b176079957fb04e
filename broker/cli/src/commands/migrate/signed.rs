//! Decides which records of the journal count. Has no side effects.
//!
//! Any client with Write on the topic can add records, so each command signs its own with a new Ed25519 key. A record counts if
//! an administrator has published its key, and if it has the number of the records that count before it. That rejects copies of
//! old records, and lets only one of two commands take the lock. After that, only the records of the lock's owner count.

use std::collections::BTreeSet;

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use serde::{Deserialize, Serialize};

use super::journal::{Entry, State};

const PUBLIC_KEY_BYTES: usize = 32;
/// Limits the memory that a client can make a command use.
const UNSIGNED_ENTRIES_MAX: u64 = 1_000_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    /// The first lock of a journal can adopt the unsigned entries before it, if it names their number.
    Lock {
        owner: String,
        adopted: Option<u64>,
    },
    /// Without entries, it only shows that the owner is running.
    Append(Vec<Entry>),
    Unlock,
}

/// The value of a record, as JSON. The key of the record is the public key, followed by the signature of the value.
#[derive(Debug, Serialize, Deserialize)]
struct Value {
    topic_id: String,
    number: u64,
    action: Action,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) public_key: String,
    /// The process and its host.
    pub(super) name: String,
}

/// The result of the records so far.
#[derive(Debug, Default)]
pub(super) struct Chain {
    pub(super) topic_id: String,
    /// The published keys, in hexadecimal.
    pub(super) public_keys: BTreeSet<String>,
    /// The number of records that count.
    pub(super) count: u64,
    /// The record key of the last of them.
    pub(super) last_key: Vec<u8>,
    pub(super) owner: Option<Owner>,
    /// The public keys of all owners so far, the first one first.
    pub(super) signers: Vec<String>,
    /// The number of records without a valid signature that have no effect.
    pub(super) ignored: i64,
    /// Before the first lock, it has the unsigned entries, which versions without signatures have written.
    state: State,
    unsigned_entries: u64,
}

pub(super) fn public_key(pair: &Ed25519KeyPair) -> String {
    hex::encode(pair.public_key())
}

impl Chain {
    pub(super) fn new(topic_id: String, public_keys: BTreeSet<String>) -> Self {
        Self { topic_id, public_keys, ..Self::default() }
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    /// The action that takes the lock, and vouches for the current state.
    pub(super) fn lock(&self, owner: String) -> Action {
        Action::Lock { owner, adopted: self.state.is_unsigned.then_some(self.unsigned_entries) }
    }

    /// The key and the value of the next record.
    pub(super) fn sign(&self, pair: &Ed25519KeyPair, action: Action) -> serde_json::Result<[Vec<u8>; 2]> {
        let value =
            serde_json::to_vec(&Value { topic_id: self.topic_id.clone(), number: self.count, action })?;
        Ok([[pair.public_key().as_ref(), pair.sign(&value).as_ref()].concat(), value])
    }

    /// The public key of a record with a valid signature.
    fn signer(&self, key: &[u8], value: &[u8]) -> Option<String> {
        let (public_key, signature) = key.split_at_checked(PUBLIC_KEY_BYTES)?;
        let name = Some(hex::encode(public_key)).filter(|name| self.public_keys.contains(name))?;
        UnparsedPublicKey::new(&ED25519, public_key).verify(value, signature).ok().map(|()| name)
    }

    pub(super) fn replay(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        let Some(public_key) = self.signer(key, value) else { return self.replay_unsigned(value) };
        let Value { topic_id, number, action } =
            serde_json::from_slice(value).map_err(|it| it.to_string())?;
        let is_of_other = self.count > 0 && self.owner.as_ref().is_none_or(|it| it.public_key != public_key);
        let is_lock = matches!(action, Action::Lock { .. });
        if topic_id != self.topic_id || number < self.count || is_of_other && !is_lock {
            return Ok(());
        }
        if number > self.count {
            return Err("earlier records, or the users with their keys, have been deleted".to_owned());
        }
        match action {
            Action::Lock { adopted: Some(count), .. } if count != self.unsigned_entries => return Ok(()),
            Action::Lock { owner, adopted } => {
                if self.state.is_unsigned && adopted.is_none() {
                    (self.state, self.ignored) =
                        (State::default(), self.ignored + self.unsigned_entries as i64);
                }
                self.state.is_unsigned = false;
                self.signers.push(public_key.clone());
                self.owner = Some(Owner { public_key, name: owner });
            }
            Action::Append(entries) => entries.into_iter().for_each(|entry| self.state.replay(entry)),
            Action::Unlock => self.owner = None,
        }
        (self.count, self.last_key) = (self.count + 1, key.to_vec());
        Ok(())
    }

    fn replay_unsigned(&mut self, value: &[u8]) -> Result<(), String> {
        let entries = match serde_json::from_slice(value) {
            Ok(Value { action: Action::Append(entries), .. }) => Some(entries),
            // A command that does not get the lock withdraws its key.
            Ok(_) => return Ok(()),
            Err(_) => serde_json::from_slice(value).ok().map(|entry| vec![entry]),
        };
        let Some(entries) = entries.filter(|_| self.count == 0) else {
            self.ignored += 1;
            return Ok(());
        };
        for entry in entries {
            self.unsigned_entries += 1;
            self.state.is_unsigned = true;
            self.state.replay(entry);
        }
        if self.unsigned_entries > UNSIGNED_ENTRIES_MAX {
            return Err(format!("it has more than {UNSIGNED_ENTRIES_MAX} unsigned entries"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys 1 and 2 are published.
    fn pair(number: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap()
    }

    fn chain(topic_id: &str) -> Chain {
        Chain::new(topic_id.to_owned(), [1, 2].map(|number| public_key(&pair(number))).into())
    }

    fn locking(chain: &Chain, number: u8) -> [Vec<u8>; 2] {
        chain.sign(&pair(number), chain.lock(number.to_string())).unwrap()
    }

    fn rate(chain: &Chain, number: u8, rate: u64) -> [Vec<u8>; 2] {
        chain.sign(&pair(number), Action::Append(vec![Entry::Rate(rate)])).unwrap()
    }

    fn unsigned(text: &str) -> [Vec<u8>; 2] {
        [Vec::new(), text.into()]
    }

    /// Whether the record counts.
    fn add(chain: &mut Chain, record: impl FnOnce(&Chain) -> [Vec<u8>; 2]) -> bool {
        let (count, [key, value]) = (chain.count, record(chain));
        chain.replay(&key, &value).unwrap();
        chain.count > count
    }

    #[test]
    fn one_of_two_commands_gets_the_lock_and_a_former_owner_writes_nothing() {
        let mut chain = chain("t");
        let second = locking(&chain, 2);
        assert!(add(&mut chain, |it| locking(it, 1)) && !add(&mut chain, |_| second));
        assert!(!add(&mut chain, |it| rate(it, 2, 20)) && add(&mut chain, |it| rate(it, 1, 10)));
        assert!(add(&mut chain, |it| locking(it, 2)) && !add(&mut chain, |it| rate(it, 1, 11)));
        assert_eq!((chain.state.rate, &*chain.owner.as_ref().unwrap().name), (Some(10), "2"));
        assert!(add(&mut chain, |it| it.sign(&pair(2), Action::Unlock).unwrap()));
        assert!(chain.owner.is_none() && !add(&mut chain, |it| rate(it, 2, 20)));
    }

    #[test]
    fn a_client_can_neither_forge_nor_repeat_a_record() {
        let (mut chain, mut earlier) = (chain("t"), chain("deleted"));
        assert!(!add(&mut chain, |_| locking(&earlier, 1)) && add(&mut earlier, |it| locking(it, 1)));
        assert!(!add(&mut chain, |it| locking(it, 3)) && add(&mut chain, |it| locking(it, 1)));
        let old = rate(&chain, 1, 10);
        assert!(add(&mut chain, |_| old.clone()) && add(&mut chain, |it| rate(it, 1, 11)));
        let ([signature, _], [_, altered]) = (rate(&chain, 1, 12), rate(&chain, 1, 66));
        let forged = [
            rate(&chain, 3, 66),
            [signature, altered],
            unsigned(r#"{"rate":66}"#),
            unsigned("\"end\""),
            unsigned("?"),
        ];
        for record in forged.into_iter().chain([old]) {
            assert!(!add(&mut chain, |_| record));
        }
        assert_eq!((chain.state.rate, chain.state.is_unsigned, chain.ignored), (Some(11), false, 5));
    }

    #[test]
    fn a_lock_adopts_only_the_unsigned_entries_that_its_command_has_seen() {
        let (mut chain, mut empty) = (chain("t"), chain("t"));
        add(&mut chain, |_| unsigned(r#"{"rate":10}"#));
        let early = locking(&chain, 1);
        add(&mut chain, |_| unsigned(r#"{"rate":11}"#));
        assert!(!add(&mut chain, |_| early) && chain.state.is_unsigned);
        assert!(add(&mut chain, |it| locking(it, 1)));
        assert_eq!((chain.state.rate, chain.state.is_unsigned), (Some(11), false));

        let early = locking(&empty, 1);
        add(&mut empty, |_| unsigned(r#"{"rate":66}"#));
        assert!(add(&mut empty, |_| early));
        assert_eq!((empty.state, empty.ignored), (State::default(), 1));
    }

    #[test]
    fn missing_records_and_keys_are_noticed() {
        let mut written = chain("t");
        add(&mut written, |it| locking(it, 1));
        let [key, value] = rate(&written, 1, 10);
        assert!(chain("t").replay(&key, &value).unwrap_err().starts_with("earlier records"));

        let mut without_keys = Chain::new("t".to_owned(), BTreeSet::new());
        without_keys.replay(&key, &value).unwrap();
        assert!(without_keys.state.is_unsigned);
        add(&mut without_keys, |it| it.sign(&pair(1), Action::Append(vec![Entry::End])).unwrap());
        assert_eq!(without_keys.state, State::default(), "a migration that has ended blocks nothing");
    }

    /// A later version must be able to continue a migration.
    #[test]
    fn records_keep_their_format() {
        let actions =
            [chain("t").lock("me".to_owned()), Action::Append(vec![Entry::Rate(1)]), Action::Unlock];
        let expected =
            [r#"{"lock":{"owner":"me","adopted":null}}"#, r#"{"append":[{"rate":1}]}"#, r#""unlock""#];
        for (action, expected) in actions.into_iter().zip(expected) {
            let [_, value] = chain("t").sign(&pair(1), action).unwrap();
            assert_eq!(
                String::from_utf8(value).unwrap(),
                format!(r#"{{"topic_id":"t","number":0,"action":{expected}}}"#)
            );
        }
    }
}
