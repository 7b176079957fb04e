//! Verifies a chain of certificates with webpki, and says in words why it is refused. As in Java, and unlike in browsers,
//! `anyExtendedKeyUsage` permits every use, and `certificatePolicies` may be critical.

use std::fmt;
use std::sync::Arc;

use der::{Any, Decode as _, Tag, Tagged as _};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, TrustAnchor,
    UnixTime,
};
use rustls::{CertificateError, OtherError};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter};
use x509_parser::oid_registry::OID_X509_EXT_CERTIFICATE_POLICIES;

use super::algorithms::{ALL, SUPPORTED_KEYS, SUPPORTED_SIGNATURES};
use super::certificate::{Certificate, parse};
use super::{Usage, name};

/// Maximum number of certificates that are searched for the cause of an error.
const EXPLAINED_MAX: usize = 10;

/// Verifies that `der` leads to one of `roots`. `trusted` has their certificates.
pub(super) fn verify(
    usage: Usage,
    der: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &[TrustAnchor<'_>],
    trusted: &[Certificate],
    now: UnixTime,
) -> Result<(), CertificateError> {
    let mut originals = Vec::new();
    let mut prepare = |der: &CertificateDer<'_>| {
        let mut copy = der.to_vec();
        originals.extend(accept_policies(der, &mut copy));
        CertificateDer::from(copy)
    };
    let first = prepare(der);
    let others: Vec<_> = intermediates.iter().map(prepare).collect();
    let algorithms: Vec<_> =
        ALL.iter().map(|algorithm| OverOriginal { algorithm: *algorithm, originals: &originals }).collect();
    let algorithms: Vec<_> = algorithms.iter().map(|it| it as &dyn SignatureVerificationAlgorithm).collect();
    let verified = EndEntityCert::try_from(&first).and_then(|first| {
        first.verify_for_usage(&algorithms, roots, &others, now, Purpose(usage), None, None).map(drop)
    });
    verified.map_err(|error| {
        let chain = [&first].into_iter().chain(&others).take(EXPLAINED_MAX);
        explain(error, &chain.filter_map(|der| Certificate::parse(der)).collect::<Vec<_>>(), trusted)
    })
}

struct Purpose(Usage);

impl ExtendedKeyUsageValidator for Purpose {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        const ANY: KeyPurposeId<'static> = KeyPurposeId::new(&[0x55, 0x1d, 0x25, 0]);
        let needed = KeyPurposeId::new(match self.0 {
            Usage::Server => &[0x2b, 6, 1, 5, 5, 7, 3, 1],
            Usage::Client => &[0x2b, 6, 1, 5, 5, 7, 3, 2],
        });
        let purposes = purposes.collect::<Result<Vec<_>, _>>()?;
        // webpki has refused an empty extension before, so no purposes mean that there is no extension.
        if purposes.is_empty() || purposes.contains(&needed) || purposes.contains(&ANY) {
            return Ok(());
        }
        let required = match self.0 {
            Usage::Server => webpki::KeyUsage::server_auth(),
            Usage::Client => webpki::KeyUsage::client_auth(),
        };
        let context = webpki::RequiredEkuNotFoundContext { required, present: Vec::new() };
        Err(webpki::Error::RequiredEkuNotFoundContext(context))
    }
}

/// The signed part of a certificate as webpki sees it, and as its CA has signed it.
#[derive(Debug)]
struct Original {
    changed: Vec<u8>,
    signed: Vec<u8>,
}

/// Clears the flag `critical` of `certificatePolicies` in `copy`, because webpki does not know the extension. No particular
/// policy is required, so every list of policies is valid (RFC 5280, 6.1). Qualifiers would have to be understood, and
/// Java refuses them too.
fn accept_policies(der: &[u8], copy: &mut [u8]) -> Option<Original> {
    /// The identifier of the extension, and the flag.
    const CRITICAL: &[u8] = b"\x06\x03\x55\x1d\x20\x01\x01\xff";
    let parsed = parse(der)?;
    let extension = parsed.get_extension_unique(&OID_X509_EXT_CERTIFICATE_POLICIES).ok()??;
    let policies = Vec::<Vec<Any>>::from_der(extension.value).ok()?;
    let is_plain = |policy: &Vec<Any>| matches!(&policy[..], [id] if id.tag() == Tag::ObjectIdentifier);
    if !extension.critical || policies.is_empty() || !policies.iter().all(is_plain) {
        return None;
    }
    let offset = |part: &[u8]| part.as_ptr().addr().checked_sub(der.as_ptr().addr());
    // The tag and the length of the value are between the flag and the value.
    let header_bytes = match extension.value.len() {
        0..0x80 => 2,
        0x80..0x100 => 3,
        _ => 4,
    };
    let before = copy.get_mut(..offset(extension.value)?.checked_sub(header_bytes)?)?;
    if !before.ends_with(CRITICAL) {
        return None;
    }
    *before.last_mut()? = 0;
    let signed: &[u8] = parsed.tbs_certificate.as_ref();
    let changed = copy.get(offset(signed)?..)?.get(..signed.len())?;
    Some(Original { changed: changed.to_vec(), signed: signed.to_vec() })
}

/// Verifies the signature of a changed certificate over the bytes that the other side has sent.
#[derive(Debug)]
struct OverOriginal<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    originals: &'a [Original],
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let original = self.originals.iter().find(|original| original.changed == message);
        self.algorithm.verify_signature(key, original.map_or(message, |it| &it.signed), signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// Text that continues "the certificate", for causes that rustls has no words for.
#[derive(thiserror::Error)]
#[error("{0}")]
pub(super) struct Reason(String);

/// rustls prints such errors with `Debug`.
impl fmt::Debug for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn refused(reason: impl Into<String>) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(Reason(reason.into()))))
}

fn explain(error: webpki::Error, chain: &[Certificate], trusted: &[Certificate]) -> CertificateError {
    use webpki::Error as E;
    match error {
        E::UnknownIssuer => CertificateError::UnknownIssuer,
        E::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
        E::CertNotValidYet { time, not_before } => CertificateError::NotValidYetContext { time, not_before },
        E::RequiredEkuNotFoundContext(_) | E::EmptyEkuExtension => CertificateError::InvalidPurpose,
        E::InvalidSignatureForPublicKey => {
            unsupported_algorithm(chain, trusted).unwrap_or(CertificateError::BadSignature)
        }
        E::UnsupportedSignatureAlgorithmContext(_)
        | E::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            let mismatch = || refused("has a signature whose algorithm does not fit the key of its CA");
            unsupported_algorithm(chain, trusted).unwrap_or_else(mismatch)
        }
        E::UnsupportedCriticalExtension => {
            let mut found = chain.iter().enumerate().filter_map(|(at, link)| {
                Some(format!("{}has the critical extension {}", through(at, link), unknown_extension(link)?))
            });
            let found = found.next().unwrap_or_else(|| "has a critical extension".to_owned());
            refused(format!("{found}, which is not supported"))
        }
        E::CaUsedAsEndEntity => refused("is that of a CA; issue it with basicConstraints=CA:FALSE"),
        E::EndEntityUsedAsCa => refused("is signed by a certificate that lacks basicConstraints=CA:TRUE"),
        E::PathLenConstraintViolated => refused("has more intermediate CAs than the pathlen of a CA permits"),
        E::NameConstraintViolation => refused("has a name that the nameConstraints of a CA do not permit"),
        E::UnsupportedCertVersion => {
            refused("has an intermediate certificate that is not of X.509 version 3")
        }
        E::MaximumPathDepthExceeded
        | E::MaximumPathBuildCallsExceeded
        | E::MaximumSignatureChecksExceeded => refused("has too many intermediate certificates"),
        _ => CertificateError::BadEncoding,
    }
}

/// The start of a reason that concerns the certificate at this position in a chain.
fn through(position: usize, link: &Certificate) -> String {
    if position == 0 { String::new() } else { depends_on(link) }
}

/// The other side chooses the subject, so it is shortened and escaped.
fn depends_on(ca: &Certificate) -> String {
    format!("depends on the CA {:?}, which ", format!("{:.200}", ca.subject))
}

/// The first signature in `chain` that cannot be verified, because of its algorithm or the key of its CA.
pub(super) fn unsupported_algorithm(
    chain: &[Certificate],
    trusted: &[Certificate],
) -> Option<CertificateError> {
    chain.iter().enumerate().filter(|(_, link)| link.subject != link.issuer).find_map(|(at, link)| {
        let ca = trusted.iter().chain(chain).find(|ca| ca.subject == link.issuer)?;
        let (problem, supported) = match (ca.unsupported_key(), link.unsupported_signature()) {
            (Some(key), _) => (format!("{}has a key of the kind {key}", depends_on(ca)), SUPPORTED_KEYS),
            (None, signature) => {
                (format!("{}is signed with {}", through(at, link), signature?), SUPPORTED_SIGNATURES)
            }
        };
        Some(refused(format!("{problem}; Millrace supports only {supported}")))
    })
}

/// The name of a critical extension that webpki does not know.
fn unknown_extension(certificate: &Certificate) -> Option<String> {
    let parsed = parse(&certificate.der)?;
    parsed.extensions().iter().filter(|extension| extension.critical).find_map(|extension| {
        let oid = name::dotted(&extension.oid)?;
        Some(match oid.strip_prefix("2.5.29.") {
            Some("15" | "17" | "19" | "30" | "31" | "37") => return None,
            Some("32") => "certificatePolicies with qualifiers".to_owned(),
            Some("33") => "policyMappings".to_owned(),
            Some("36") => "policyConstraints".to_owned(),
            Some("54") => "inhibitAnyPolicy".to_owned(),
            _ => format!("{oid:.100}"),
        })
    })
}
