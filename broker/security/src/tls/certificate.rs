//! The fields of an X.509 certificate (RFC 5280) that messages, principals and the check of host names need.

use std::net::IpAddr;

use jiff::Timestamp;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::{CertificateError, Error};
use x509_parser::asn1_rs::{BitString, FromDer as _, ToDer as _};
use x509_parser::certificate::{X509Certificate, X509CertificateParser};
use x509_parser::extensions::{BasicConstraints, GeneralName, KeyUsage, SubjectAlternativeName};
use x509_parser::nom::Parser as _;
use x509_parser::oid_registry::{
    OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_KEY_USAGE, OID_X509_EXT_NAME_CONSTRAINTS,
    OID_X509_EXT_SUBJECT_ALT_NAME,
};
use x509_parser::time::ASN1Time;
use x509_parser::x509::{AlgorithmIdentifier, X509Version};

use super::{algorithms, name};

/// A certificate. Parsing does not verify it.
#[derive(Debug, Clone)]
pub struct Certificate {
    /// As Java prints it, such as `CN=alice,O=example`.
    pub subject: String,
    /// The subject of the CA that has signed it.
    pub issuer: String,
    /// Start of the validity, in seconds since 1970.
    pub not_before: u64,
    /// End of the validity, in seconds since 1970.
    pub not_after: u64,
    pub(super) der: CertificateDer<'static>,
    /// Version 1 has no extensions. `openssl x509 -req` makes such certificates by default.
    pub(super) is_version_1: bool,
    pub(super) is_ca: bool,
    pub(super) has_name_constraints: bool,
    /// False if its key usage lacks `digitalSignature`.
    pub(super) may_sign: bool,
    pub(super) has_alternative_dns_names: bool,
    /// `SubjectPublicKeyInfo`.
    pub(super) key_info: Vec<u8>,
    /// The two parts of `key_info`.
    pub(super) key_algorithm: Vec<u8>,
    pub(super) key: Vec<u8>,
    signature_algorithm: Vec<u8>,
    /// Its subject alternative names. Without any, the common name, as in Java.
    dns_names: Vec<String>,
    addresses: Vec<IpAddr>,
}

impl Certificate {
    /// Parses DER. `None` if it is malformed.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let parsed = parse(der)?;
        let (issuer, _) = name::read(parsed.issuer())?;
        let (subject, common_name) = name::read(parsed.subject())?;
        let is_version_1 = parsed.version == X509Version::V1;
        if is_version_1 && !parsed.extensions().is_empty() {
            return None;
        }
        // Times before 1970 become 0.
        let seconds = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
        let mut certificate = Self {
            // As in Java.
            is_ca: is_version_1 && subject == issuer,
            subject,
            issuer,
            not_before: seconds(parsed.validity.not_before),
            not_after: seconds(parsed.validity.not_after),
            der: der.to_vec().into(),
            is_version_1,
            has_name_constraints: false,
            may_sign: true,
            has_alternative_dns_names: false,
            key_info: parsed.subject_pki.raw.to_vec(),
            key_algorithm: algorithm_id(&parsed.subject_pki.algorithm)?,
            key: whole_bytes(&parsed.subject_pki.subject_public_key)?.to_vec(),
            signature_algorithm: algorithm_id(&parsed.signature_algorithm)?,
            dns_names: Vec::new(),
            addresses: Vec::new(),
        };
        for extension in parsed.extensions() {
            let (oid, value) = (&extension.oid, extension.value);
            if *oid == OID_X509_EXT_KEY_USAGE {
                certificate.may_sign = KeyUsage::from_der(value).ok()?.1.digital_signature();
            } else if *oid == OID_X509_EXT_SUBJECT_ALT_NAME {
                certificate.add_names(&SubjectAlternativeName::from_der(value).ok()?.1.general_names)?;
            } else if *oid == OID_X509_EXT_BASIC_CONSTRAINTS {
                certificate.is_ca = BasicConstraints::from_der(value).ok()?.1.ca;
            } else if *oid == OID_X509_EXT_NAME_CONSTRAINTS {
                certificate.has_name_constraints = true;
            }
        }
        certificate.has_alternative_dns_names = !certificate.dns_names.is_empty();
        if certificate.dns_names.is_empty() {
            certificate.dns_names.extend(common_name);
        }
        Some(certificate)
    }

    fn add_names(&mut self, names: &[GeneralName<'_>]) -> Option<()> {
        for name in names {
            match *name {
                GeneralName::DNSName(name) => self.dns_names.push(name.to_owned()),
                // A DNS name that is not UTF-8 still keeps the common name from counting.
                GeneralName::Invalid(tag, name) if tag.0 == 2 => {
                    self.dns_names.push(String::from_utf8_lossy(name).into_owned());
                }
                GeneralName::IPAddress(bytes) => self.addresses.push(match <[u8; 4]>::try_from(bytes) {
                    Ok(octets) => octets.into(),
                    Err(_) => <[u8; 16]>::try_from(bytes).ok()?.into(),
                }),
                _ => {}
            }
        }
        Some(())
    }

    /// The host names and addresses for which it is valid.
    pub fn hosts(&self) -> Vec<String> {
        let names = self.dns_names.iter().filter(|name| name.parse::<IpAddr>().is_err());
        names.cloned().chain(self.addresses.iter().map(IpAddr::to_string)).collect()
    }

    /// Whether it is valid for a host name or address. `*` replaces exactly the first label of a name.
    pub fn covers(&self, host: &str) -> bool {
        if let Ok(address) = host.parse() {
            return self.addresses.contains(&address);
        }
        let host = host.strip_suffix('.').unwrap_or(host);
        self.dns_names.iter().any(|name| match name.strip_prefix("*.") {
            Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
            None => name.eq_ignore_ascii_case(host),
        })
    }

    /// The end of the validity, such as `2027-01-31T12:00:00Z`.
    pub fn expiry(&self) -> String {
        show_time(self.not_after)
    }

    pub(super) fn check_dates(&self, time: UnixTime) -> Result<(), Error> {
        let at = |seconds| UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds));
        if time.as_secs() > self.not_after {
            Err(CertificateError::ExpiredContext { time, not_after: at(self.not_after) }.into())
        } else if time.as_secs() < self.not_before {
            Err(CertificateError::NotValidYetContext { time, not_before: at(self.not_before) }.into())
        } else {
            Ok(())
        }
    }

    /// Whether its key has signed `message` with one of `algorithms`.
    pub(super) fn has_signed<'a>(
        &self,
        message: &[u8],
        signature: &[u8],
        mut algorithms: impl Iterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
    ) -> bool {
        algorithms.any(|algorithm| {
            algorithm.public_key_alg_id().as_ref() == self.key_algorithm
                && algorithm.verify_signature(&self.key, message, signature).is_ok()
        })
    }

    /// Whether `issuer` has signed this certificate.
    pub(super) fn is_issued_by(&self, issuer: &Self) -> bool {
        let verify = || {
            let parsed = parse(&self.der)?;
            let algorithms = algorithms::ALL
                .iter()
                .filter(|it| it.signature_alg_id().as_ref() == self.signature_algorithm);
            Some(issuer.has_signed(
                parsed.tbs_certificate.as_ref(),
                whole_bytes(&parsed.signature_value)?,
                algorithms,
            ))
        };
        self.issuer == issuer.subject && verify() == Some(true)
    }

    /// The name of the kind of its key, if signatures of that key cannot be verified.
    pub(super) fn unsupported_key(&self) -> Option<String> {
        algorithms::unsupported_key(&self.key_algorithm, &self.key)
    }

    /// The name of the algorithm with which its CA has signed it, if that cannot be verified.
    pub(super) fn unsupported_signature(&self) -> Option<String> {
        algorithms::unsupported_signature(&self.signature_algorithm)
    }
}

/// Any client can send a certificate, so extensions that are not needed stay unparsed.
pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    Some(X509CertificateParser::new().with_deep_parse_extensions(false).parse(der).ok()?.1)
}

/// The form in which rustls names an algorithm.
fn algorithm_id(algorithm: &AlgorithmIdentifier<'_>) -> Option<Vec<u8>> {
    let mut id = algorithm.algorithm.to_der_vec().ok()?;
    if let Some(parameters) = &algorithm.parameters {
        parameters.write_der(&mut id).ok()?;
    }
    Some(id)
}

fn whole_bytes<'a>(bits: &'a BitString<'_>) -> Option<&'a [u8]> {
    (bits.unused_bits == 0).then_some(&*bits.data)
}

pub(super) fn show_time(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.unwrap_or(Timestamp::MAX).to_string()
}
