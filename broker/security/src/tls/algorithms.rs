//! The algorithms with which the signatures of certificates are verified, and the names of those that rustls lacks.

use std::sync::LazyLock;

use aws_lc_rs::signature::{self, RsaParameters, UnparsedPublicKey};
use der::oid::ObjectIdentifier;
use der::{Any, Decode as _};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};

/// The keys that can verify a signature.
pub(super) const SUPPORTED_KEYS: &str = "RSA with 2048 to 8192 bits, P-256, P-384, P-521, Ed25519 or ML-DSA";
pub(super) const SUPPORTED_SIGNATURES: &str = "ECDSA or RSA with SHA-256, SHA-384 or SHA-512, \
    RSA-PSS with one of these and a salt as long as the hash, Ed25519, or ML-DSA";

/// The object identifiers in DER. That of SHA-2 lacks its last byte.
const RSA_PSS: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a";
const MGF1: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x08";
const SHA2: &[u8] = b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02";
const NULL: &[u8] = b"\x05\x00";
const SEQUENCE: u8 = 0x30;

/// The algorithms of rustls, and RSA-PSS in the other forms of RFC 4055. rustls compares the bytes of identifiers, and
/// knows only the form that public CAs use.
pub(super) static ALL: LazyLock<Vec<&'static dyn SignatureVerificationAlgorithm>> = LazyLock::new(|| {
    let mut all = default_provider().signature_verification_algorithms.all.to_vec();
    for (hash, salt_bytes, parameters) in [
        (1, 32, &signature::RSA_PSS_2048_8192_SHA256),
        (2, 48, &signature::RSA_PSS_2048_8192_SHA384),
        (3, 64, &signature::RSA_PSS_2048_8192_SHA512),
    ] {
        let forms = [NULL, &[]].map(|end| pss_id(&[SHA2, &[hash], end].concat(), salt_bytes));
        // A key with parameters may sign only with these.
        for key in [alg_id::RSA_ENCRYPTION, AlgorithmIdentifier::from_slice(RSA_PSS), forms[0], forms[1]] {
            for signature in forms {
                all.push(Box::leak(Box::new(Pss { key, signature, parameters })));
            }
        }
    }
    all
});

fn pss_id(hash: &[u8], salt_bytes: u8) -> AlgorithmIdentifier {
    let wrap = |tag: u8, content: &[u8]| [&[tag, content.len() as u8][..], content].concat();
    let hash = wrap(SEQUENCE, hash);
    let mask = wrap(SEQUENCE, &[MGF1, &hash].concat());
    let fields = [wrap(0xa0, &hash), wrap(0xa1, &mask), wrap(0xa2, &[0x02, 1, salt_bytes])];
    AlgorithmIdentifier::from_slice([RSA_PSS, &wrap(SEQUENCE, &fields.concat())].concat().leak())
}

#[derive(Debug)]
struct Pss {
    key: AlgorithmIdentifier,
    signature: AlgorithmIdentifier,
    parameters: &'static RsaParameters,
}

impl SignatureVerificationAlgorithm for Pss {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        UnparsedPublicKey::new(self.parameters, key).verify(message, signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.key
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature
    }
}

/// The name of a signature algorithm, if it is not supported.
pub(super) fn unsupported_signature(id: &[u8]) -> Option<String> {
    ALL.iter().all(|algorithm| algorithm.signature_alg_id().as_ref() != id).then(|| name(id))
}

/// The name of the kind of a public key, if it cannot verify any signature.
pub(super) fn unsupported_key(id: &[u8], key: &[u8]) -> Option<String> {
    if ALL.iter().all(|algorithm| algorithm.public_key_alg_id().as_ref() != id) {
        return Some(name(id));
    }
    let bits = rsa_bits(id, key)?;
    (!(2048..=8192).contains(&bits)).then(|| format!("RSA with {bits} bits"))
}

/// The name of the kind of a public key, if its private key cannot sign a handshake.
pub(super) fn unsupported_own_key(id: &[u8], key: &[u8]) -> Option<String> {
    if id.starts_with(RSA_PSS) { Some("RSA-PSS".to_owned()) } else { unsupported_key(id, key) }
}

/// Rounded up to whole bytes.
fn rsa_bits(id: &[u8], key: &[u8]) -> Option<usize> {
    if id != alg_id::RSA_ENCRYPTION.as_ref() && !id.starts_with(RSA_PSS) {
        return None;
    }
    let numbers = Vec::<Any>::from_der(key).ok()?;
    Some(numbers.first()?.value().iter().skip_while(|byte| **byte == 0).count() * 8)
}

/// The name of an algorithm that is not supported. `id` is the content of an `AlgorithmIdentifier`.
fn name(id: &[u8]) -> String {
    let Ok((algorithm, parameters)) = <ObjectIdentifier>::from_der_partial(id) else {
        return "an unknown algorithm".to_owned();
    };
    // The parameter of a key on an elliptic curve is the curve.
    let oid = <ObjectIdentifier>::from_der(parameters).unwrap_or(algorithm).to_string();
    let name = match oid.as_str() {
        "1.2.840.10045.4.1" => "ECDSA with SHA-1",
        "1.2.840.10045.4.3.1" => "ECDSA with SHA-224",
        "1.2.840.113549.1.1.4" => "RSA with MD5",
        "1.2.840.113549.1.1.5" => "RSA with SHA-1",
        "1.2.840.113549.1.1.14" => "RSA with SHA-224",
        "1.2.840.113549.1.1.10" => "RSA-PSS with an unusual hash or length of the salt",
        "1.2.840.10040.4.1" | "1.2.840.10040.4.3" | "2.16.840.1.101.3.4.3.2" => "DSA",
        "1.2.840.10045.2.1" => "an elliptic curve without a name",
        "1.3.132.0.10" => "secp256k1",
        "1.3.132.0.33" => "P-224",
        "1.3.101.113" => "Ed448",
        _ if oid.starts_with("1.3.36.3.3.2.8.1.1.") => "a Brainpool curve",
        _ => return format!("the algorithm {oid}"),
    };
    name.to_owned()
}
