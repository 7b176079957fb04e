//! What a cluster stores instead of a password (RFC 5802), and the text in which Kafka's tools take it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::ScramUsers;

/// The iterations that a credential may have.
pub const ITERATIONS: RangeInclusive<i32> = 4096..=16384;
/// The iterations of Kafka's tools.
pub const ITERATIONS_DEFAULT: i32 = 4096;
/// The length of salts and nonces. Those of Kafka look the same, so the salt does not show which tool has created a user.
const RANDOM_LETTERS: usize = 25;
/// The letters at the end of a salt that are its mark. Another salt has them by chance with a probability of 2^-41.
const MARK_LETTERS: usize = 8;
/// The mark of a password that ends the earlier logins of its user. In the salt, it passes through any controller.
const CLOSES_CONNECTIONS: &str = "closes connections";

/// The hash function of a SCRAM mechanism, with its number in the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScramHash {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl ScramHash {
    /// Both, ordered by number.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The mechanism with this number.
    pub fn from_id(id: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| hash.id() == id)
    }

    /// The mechanism with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| hash.name() == name)
    }

    /// The number in requests and metadata records.
    pub fn id(self) -> i8 {
        self as i8
    }

    /// The name of the mechanism.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Self::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Self::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }

    pub(super) fn hmac(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithms().0, key), data).as_ref().to_vec()
    }

    pub(super) fn digest(self, data: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithms().0.digest_algorithm(), data).as_ref().to_vec()
    }
}

/// A password after the key derivation, as AlterUserScramCredentials carries it. It is enough to log in.
#[derive(Clone, PartialEq, Eq)]
pub struct SaltedPassword {
    /// The mechanism.
    pub hash: ScramHash,
    /// The salt of the derivation.
    pub salt: Vec<u8>,
    /// The iterations of the derivation.
    pub iterations: i32,
    /// The derived key.
    pub key: Vec<u8>,
}

impl SaltedPassword {
    /// Derives the key with a random salt.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn new(hash: ScramHash, password: &str, iterations: i32) -> Result<Self, String> {
        Ok(Self::derive(hash, password, random_text()?.into_bytes(), iterations))
    }

    /// Derives the key with a salt that [`ScramCredential::is_marked`] recognises. Without `mark`, the salt looks random.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn marked(hash: ScramHash, password: &str, mark: &str) -> Result<Self, String> {
        Ok(Self::derive(hash, password, with_mark(random_text()?.as_bytes(), mark), ITERATIONS_DEFAULT))
    }

    /// Derives the key with the default iterations. With `closes_connections`, brokers that store the result close all
    /// connections that have logged in with an earlier password of the user.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn replacement(hash: ScramHash, password: &str, closes_connections: bool) -> Result<Self, String> {
        if closes_connections {
            Self::marked(hash, password, CLOSES_CONNECTIONS)
        } else {
            Self::new(hash, password, ITERATIONS_DEFAULT)
        }
    }

    /// Derives the key, which takes milliseconds. Like Kafka, this does not normalize the password.
    pub(super) fn derive(hash: ScramHash, password: &str, salt: Vec<u8>, iterations: i32) -> Self {
        let (hmac, algorithm) = hash.algorithms();
        let rounds = u32::try_from(iterations).ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN);
        let mut key = vec![0; hmac.digest_algorithm().output_len()];
        pbkdf2::derive(algorithm, rounds, &salt, password.as_bytes(), &mut key);
        Self { hash, salt, iterations, key }
    }

    pub(super) fn client_key(&self) -> Vec<u8> {
        self.hash.hmac(&self.key, b"Client Key")
    }

    /// What the cluster stores.
    pub fn credential(&self) -> ScramCredential {
        ScramCredential {
            salt: self.salt.clone(),
            stored_key: self.hash.digest(&self.client_key()),
            server_key: self.hash.hmac(&self.key, b"Server Key"),
            iterations: self.iterations,
        }
    }
}

impl fmt::Debug for SaltedPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// What a broker needs to check a password.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// The salt of the key derivation.
    pub salt: Vec<u8>,
    /// Checks the client's proof.
    pub stored_key: Vec<u8>,
    /// Signs the broker's answer.
    pub server_key: Vec<u8>,
    /// The iterations of the key derivation.
    pub iterations: i32,
}

impl ScramCredential {
    /// Whether the credential belongs to this password. Takes milliseconds, and not a constant time.
    pub fn has_password(&self, hash: ScramHash, password: &str) -> bool {
        SaltedPassword::derive(hash, password, self.salt.clone(), self.iterations).credential() == *self
    }

    /// See [`SaltedPassword::replacement`].
    pub fn closes_connections(&self) -> bool {
        self.is_marked(CLOSES_CONNECTIONS)
    }

    /// Whether [`SaltedPassword::marked`] has made the credential with this mark.
    pub fn is_marked(&self, mark: &str) -> bool {
        self.salt == with_mark(&self.salt, mark)
    }
}

/// The start of `salt`, followed by letters that depend on that start and on `mark`.
fn with_mark(salt: &[u8], mark: &str) -> Vec<u8> {
    let start = &salt[..salt.len().min(RANDOM_LETTERS - MARK_LETTERS)];
    let code = ScramHash::Sha256.hmac(mark.as_bytes(), start);
    [start, letters(&code[..MARK_LETTERS]).as_bytes()].concat()
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// Digits and lower-case letters for the first bytes.
pub(super) fn letters(bytes: &[u8]) -> String {
    bytes.iter().take(RANDOM_LETTERS).filter_map(|byte| char::from_digit(u32::from(*byte) % 36, 36)).collect()
}

/// A salt, nonce or password with more than 128 random bits.
///
/// # Errors
/// The system has no random numbers.
pub fn random_text() -> Result<String, String> {
    let mut bytes = [0; RANDOM_LETTERS];
    SystemRandom::new().fill(&mut bytes).map_err(|_| "the system provides no random numbers")?;
    Ok(letters(&bytes))
}

pub(super) fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

/// Parses `iterations=8192,password=secret`, as `kafka-configs` takes it. The password is the rest of the text.
///
/// # Errors
/// A message without the password.
pub fn parse_credential(hash: ScramHash, text: &str) -> Result<SaltedPassword, String> {
    let expected = || format!("expected {}=[iterations=NUMBER,password=PASSWORD]", hash.name());
    let (iterations, rest) = match text.strip_prefix("iterations=") {
        Some(rest) => rest.split_once(',').map(|(number, rest)| (Some(number), rest)).ok_or_else(expected)?,
        None => (None, text),
    };
    let password = rest.strip_prefix("password=").filter(|password| !password.is_empty());
    SaltedPassword::new(hash, password.ok_or_else(expected)?, parse_iterations(iterations)?)
}

fn parse_iterations(text: Option<&str>) -> Result<i32, String> {
    let iterations = text.map_or(Some(ITERATIONS_DEFAULT), |text| text.parse().ok());
    iterations
        .filter(|iterations| ITERATIONS.contains(iterations))
        .ok_or_else(|| format!("iterations must be from {} to {}", ITERATIONS.start(), ITERATIONS.end()))
}

/// Parses arguments of `kafka-storage format --add-scram`, separated by semicolons (KIP-900):
/// `SCRAM-SHA-256=[name=alice,password=secret]`.
///
/// # Errors
/// A message without any part of the text.
pub fn parse_initial_users(text: &str) -> Result<Vec<(String, SaltedPassword)>, String> {
    parse_users(text, None)
}

/// The users in the text of [`parse_initial_users`] that `cluster` does not have with the same password.
///
/// # Errors
/// As [`parse_initial_users`].
pub fn missing_initial_users(text: &str, cluster: &dyn ScramUsers) -> Result<BTreeSet<String>, String> {
    let users = parse_users(text, Some(cluster))?.into_iter();
    let missing = users.filter(|(name, salted)| cluster.get(salted.hash, name) != Some(&salted.credential()));
    Ok(missing.map(|(name, _)| name).collect())
}

/// Users without a salt get the one that they have in `cluster`, or a random one.
fn parse_users(
    text: &str,
    cluster: Option<&dyn ScramUsers>,
) -> Result<Vec<(String, SaltedPassword)>, String> {
    let expected = "expected SCRAM-SHA-256=[name=NAME,password=PASSWORD] or SCRAM-SHA-512=[...]";
    let arguments = text.trim().trim_end_matches(';').strip_suffix(']').ok_or(expected)?;
    let user = |argument: &str| {
        let (mechanism, fields) = argument.trim_start().split_once("=[").ok_or(expected)?;
        let hash = ScramHash::from_name(mechanism).ok_or(expected)?;
        let fields = fields.split(',').map(|field| {
            let (key, value) = field.trim().split_once('=')?;
            Some((key, value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value)))
        });
        parse_user(hash, fields.collect::<Option<_>>().ok_or(expected)?, cluster)
    };
    arguments.split("];").map(user).collect()
}

fn parse_user(
    hash: ScramHash,
    mut fields: BTreeMap<&str, &str>,
    cluster: Option<&dyn ScramUsers>,
) -> Result<(String, SaltedPassword), String> {
    let [name, iterations, password, salt, key] =
        ["name", "iterations", "password", "salt", "saltedpassword"]
            .map(|key| fields.remove(key).filter(|value| !value.is_empty()));
    if !fields.is_empty() {
        return Err("the fields of a user are name, password, iterations, salt and saltedpassword".to_owned());
    }
    let decode = |text| BASE64_STANDARD.decode(text).map_err(|_| "salt and saltedpassword must be base64");
    let iterations = parse_iterations(iterations)?;
    let salted = match (password, salt, key) {
        (Some(password), None, None) => match cluster.zip(name).and_then(|(it, name)| it.get(hash, name)) {
            Some(stored) => SaltedPassword::derive(hash, password, stored.salt.clone(), iterations),
            None => SaltedPassword::new(hash, password, iterations)?,
        },
        (Some(password), Some(salt), None) => {
            SaltedPassword::derive(hash, password, decode(salt)?, iterations)
        }
        (None, Some(salt), Some(key)) => {
            SaltedPassword { hash, salt: decode(salt)?, iterations, key: decode(key)? }
        }
        _ => return Err("a user needs either password, or salt and saltedpassword".to_owned()),
    };
    Ok((name.ok_or("a user needs a name")?.to_owned(), salted))
}
