//! Decrypts keys and certificates with a password: PBES2 (RFC 8018), the older schemes of PKCS12 (RFC 7292), and that of JKS.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use aws_lc_rs::hmac;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _};
use der::oid::ObjectIdentifier;
use der::oid::db::rfc5912::{ID_SHA_1, ID_SHA_256, ID_SHA_384, ID_SHA_512};
use der::{Any, AnyRef, Decode as _, ErrorKind, Tag, Tagged as _};
use pkcs8::pkcs5::pbes2;
use pkcs8::spki::AlgorithmIdentifierOwned;
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use pkcs12::pbe_params::{Pbes2Params, Pkcs12PbeParams};
use sha1::Sha1;

/// Java's limit.
const ITERATIONS_MAX: i64 = 5_000_000;
const JKS_KEY_PROTECTOR: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.42.2.17.1.1");

/// Why a keystore or a part of it cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// It is damaged.
    #[error("the content is damaged, or is not PEM, PKCS12 or JKS")]
    Malformed,
    /// It cannot be decrypted, or its checksum is wrong.
    #[error("the password is wrong or missing")]
    Password,
    /// It has this format or algorithm.
    #[error("{0} is not supported; convert the file with keytool -importkeystore or openssl pkcs8 -topk8")]
    Unsupported(String),
    /// It is something else than a keystore, or has this mistake.
    #[error("{0}")]
    Content(String),
}

use StoreError::{Malformed, Password, Unsupported};

impl From<der::Error> for StoreError {
    fn from(error: der::Error) -> Self {
        match error.kind() {
            ErrorKind::OidUnknown { oid } => unsupported(oid),
            _ => Malformed,
        }
    }
}

fn unsupported(oid: ObjectIdentifier) -> StoreError {
    Unsupported(format!("the algorithm {oid}"))
}

fn check_iterations(count: impl Into<i64>) -> Result<(), StoreError> {
    if (1..=ITERATIONS_MAX).contains(&count.into()) { Ok(()) } else { Err(Malformed) }
}

/// Decrypts `data`, which must be an ASN.1 sequence then.
pub(super) fn decrypt(
    algorithm: &AlgorithmIdentifierOwned,
    data: &[u8],
    password: &str,
) -> Result<Vec<u8>, StoreError> {
    let parameters = algorithm.parameters.as_ref().ok_or(Malformed);
    let plain = match algorithm.oid {
        pbes2::PBES2_OID => read_pbes2(parameters?)?.decrypt(password, data).ok(),
        pkcs12::PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC => {
            decrypt_pkcs12::<des::TdesEde3>(parameters?, 24, data, password)?
        }
        pkcs12::PKCS_12_PBE_WITH_SHAAND128_BIT_RC2_CBC => {
            decrypt_pkcs12::<rc2::Rc2>(parameters?, 16, data, password)?
        }
        pkcs12::PKCS_12_PBEWITH_SHAAND40_BIT_RC2_CBC => {
            decrypt_pkcs12::<rc2::Rc2>(parameters?, 5, data, password)?
        }
        JKS_KEY_PROTECTOR => decrypt_jks(data, password),
        other => return Err(unsupported(other)),
    };
    // With a wrong password, the padding is still valid in one of 256 cases.
    let is_sequence = |plain: &Vec<u8>| AnyRef::from_der(plain).is_ok_and(|it| it.tag() == Tag::Sequence);
    plain.filter(is_sequence).ok_or(Password)
}

/// Checks the parameters before pkcs5 uses them: it limits neither iterations nor the memory of scrypt, and panics if the
/// initialization vector of DES is too short.
fn read_pbes2(parameters: &Any) -> Result<pbes2::Parameters, StoreError> {
    let Pbes2Params { kdf, encryption } = parameters.decode_as()?;
    if kdf.oid != pbes2::PBKDF2_OID {
        return Err(unsupported(kdf.oid));
    }
    let iv_bytes = match encryption.oid {
        pbes2::AES_128_CBC_OID | pbes2::AES_192_CBC_OID | pbes2::AES_256_CBC_OID => 16,
        pbes2::DES_EDE3_CBC_OID => 8,
        other => return Err(unsupported(other)),
    };
    if encryption.parameters.is_none_or(|iv| iv.value().len() != iv_bytes) {
        return Err(Malformed);
    }
    let parameters =
        pbes2::Parameters::try_from(parameters.to_ref()).map_err(|error| match error.kind() {
            ErrorKind::Length { tag: Tag::OctetString } => {
                Unsupported(format!("a salt of more than {} bytes", pbes2::Salt::MAX_LEN))
            }
            _ => error.into(),
        })?;
    check_iterations(parameters.kdf.pbkdf2().ok_or(Malformed)?.iteration_count)?;
    Ok(parameters)
}

/// RFC 7292, appendix C, which Java 8 and OpenSSL 1 use. The crate pkcs12 has only its key derivation.
fn decrypt_pkcs12<C: BlockCipherDecrypt + KeyInit>(
    parameters: &Any,
    key_bytes: usize,
    data: &[u8],
    password: &str,
) -> Result<Option<Vec<u8>>, StoreError> {
    let Pkcs12PbeParams { salt, iterations } = parameters.decode_as()?;
    check_iterations(iterations)?;
    let password = pkcs12_password(password);
    let derive = |purpose, bytes| derive_key::<Sha1>(&password, salt.as_bytes(), purpose, iterations, bytes);
    let (key, iv) = (derive(Pkcs12KeyType::EncryptionKey, key_bytes)?, derive(Pkcs12KeyType::Iv, 8)?);
    let decryptor = cbc::Decryptor::<C>::new_from_slices(&key, &iv).map_err(|_| Malformed)?;
    Ok(decryptor.decrypt_padded_vec::<Pkcs7>(data).ok())
}

/// Checks the integrity of the content of a PKCS12 file.
pub(super) fn check_mac(mac: &pkcs12::MacData, data: &[u8], password: &str) -> Result<(), StoreError> {
    type Derive = fn(&[u8], &[u8], Pkcs12KeyType, i32, usize) -> der::Result<Vec<u8>>;
    let (algorithm, derive): (_, Derive) = match mac.mac.algorithm.oid {
        ID_SHA_1 => (hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, derive_key::<Sha1>),
        ID_SHA_256 => (hmac::HMAC_SHA256, derive_key::<sha2::Sha256>),
        ID_SHA_384 => (hmac::HMAC_SHA384, derive_key::<sha2::Sha384>),
        ID_SHA_512 => (hmac::HMAC_SHA512, derive_key::<sha2::Sha512>),
        other => return Err(unsupported(other)),
    };
    check_iterations(mac.iterations)?;
    let (salt, bytes) = (mac.mac_salt.as_bytes(), algorithm.digest_algorithm().output_len());
    let key = derive(&pkcs12_password(password), salt, Pkcs12KeyType::Mac, mac.iterations, bytes)?;
    hmac::verify(&hmac::Key::new(algorithm, &key), data, mac.mac.digest.as_bytes()).map_err(|_| Password)
}

/// SHA-1 of a password and `parts`, which JKS uses for everything.
pub(super) fn jks_digest(password: &str, parts: &[&[u8]]) -> Vec<u8> {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &[utf16(password), parts.concat()].concat()).as_ref().to_vec()
}

/// Java's `sun.security.provider.KeyProtector`, which no maintained crate has.
fn decrypt_jks(data: &[u8], password: &str) -> Option<Vec<u8>> {
    let (salt, rest) = data.split_first_chunk::<20>()?;
    let (encrypted, check) = rest.split_last_chunk::<20>()?;
    let blocks = std::iter::successors(Some(salt.to_vec()), |last| Some(jks_digest(password, &[last])));
    let plain: Vec<u8> =
        encrypted.iter().zip(blocks.skip(1).flatten()).map(|(byte, key)| byte ^ key).collect();
    (jks_digest(password, &[&plain]) == check).then_some(plain)
}

/// The crate's own conversion rejects characters above U+FFFF, which OpenSSL accepts.
fn pkcs12_password(password: &str) -> Vec<u8> {
    [utf16(password), vec![0, 0]].concat()
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}
