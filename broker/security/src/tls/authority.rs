//! A certificate authority of our own, for the operator and `millrace dev --secure`. Keys are P-256.

use std::ops::Range;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKeyData as _,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use time::OffsetDateTime;

use super::Certificate;
use crate::Secret;

/// Why a CA cannot be loaded or cannot sign. It contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AuthorityError(String);

impl From<rcgen::Error> for AuthorityError {
    fn from(error: rcgen::Error) -> Self {
        Self(error.to_string())
    }
}

/// A certificate and its private key, as PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyAndCertificate {
    /// Without its issuer.
    pub certificate: String,
    /// PKCS 8, which Java reads.
    pub key: Secret,
}

/// Whom a certificate is for. Its principal is `CN=common_name` or `CN=common_name,O=organization`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Subject<'a> {
    /// `CN`.
    pub common_name: &'a str,
    /// `O`.
    pub organization: Option<&'a str>,
    /// DNS names and addresses. With any, the certificate is for servers and clients; without, only for clients.
    pub hosts: &'a [String],
}

/// A CA with its key. Times are in seconds since 1970.
#[derive(Debug)]
pub struct Authority {
    pem: KeyAndCertificate,
    certificate: Certificate,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates a CA with a new key. CAs that are trusted together should differ in `name`: some clients try only the first.
    ///
    /// # Errors
    /// The system has no random numbers, or a time is out of range.
    pub fn generate(name: &str, validity: Range<u64>) -> Result<Self, AuthorityError> {
        let mut parameters = parameters(Subject { common_name: name, ..Subject::default() }, validity)?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        let certificate = parameters.self_signed(&key)?.pem();
        Self::load(KeyAndCertificate { certificate, key: Secret::new(key.serialize_pem()) })
    }

    /// Loads what [`Authority::pem`] has returned.
    ///
    /// # Errors
    /// Certificate or key is malformed, or they do not belong together.
    pub fn load(pem: KeyAndCertificate) -> Result<Self, AuthorityError> {
        let error = |reason: &str| AuthorityError(reason.to_owned());
        let der = CertificateDer::from_pem_slice(pem.certificate.as_bytes()).ok();
        let (certificate, der) = (der.and_then(|der| Some((Certificate::parse(&der)?, der))))
            .ok_or_else(|| error("the CA's certificate is not a PEM certificate"))?;
        let key =
            KeyPair::from_pem(pem.key.expose()).map_err(|_| error("the CA's key is not a PKCS 8 PEM key"))?;
        if key.subject_public_key_info() != certificate.key_info {
            return Err(error("the CA's key does not belong to its certificate"));
        }
        Ok(Self { pem, certificate, issuer: Issuer::from_ca_cert_der(&der, key)? })
    }

    /// The CA's own certificate and key.
    pub fn pem(&self) -> &KeyAndCertificate {
        &self.pem
    }

    /// The CA's own certificate.
    pub fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// Issues a certificate with a new key. It ends no later than the CA does.
    ///
    /// # Errors
    /// A host is not ASCII, or the CA expires before `validity` begins.
    pub fn issue(
        &self,
        subject: Subject<'_>,
        validity: Range<u64>,
    ) -> Result<KeyAndCertificate, AuthorityError> {
        let mut parameters =
            parameters(subject, validity.start..validity.end.min(self.certificate.not_after))?;
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !subject.hosts.is_empty() {
            parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = KeyPair::generate()?;
        let certificate = parameters.signed_by(&key, &self.issuer)?.pem();
        Ok(KeyAndCertificate { certificate, key: Secret::new(key.serialize_pem()) })
    }
}

fn parameters(subject: Subject<'_>, validity: Range<u64>) -> Result<CertificateParams, AuthorityError> {
    let time = |seconds: u64| OffsetDateTime::from_unix_timestamp(seconds.try_into().ok()?).ok();
    let (Some(start), Some(end), false) = (time(validity.start), time(validity.end), validity.is_empty())
    else {
        return Err(AuthorityError("the certificate would never be valid, or its CA has expired".to_owned()));
    };
    let mut parameters = CertificateParams::new(subject.hosts)?;
    (parameters.not_before, parameters.not_after) = (start, end);
    // Java prints the last attribute first.
    parameters.distinguished_name = DistinguishedName::new();
    if let Some(organization) = subject.organization {
        parameters.distinguished_name.push(DnType::OrganizationName, organization);
    }
    parameters.distinguished_name.push(DnType::CommonName, subject.common_name);
    Ok(parameters)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(pem: &str) -> Certificate {
        Certificate::parse(&CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()).unwrap()
    }

    #[test]
    fn a_loaded_ca_issues_certificates_that_end_with_it() {
        let authority = Authority::load(Authority::generate("ca", 1000..5000).unwrap().pem).unwrap();
        let subject = Subject { common_name: "broker-2", organization: Some("millrace"), hosts: &[] };
        let issued = parse(&authority.issue(subject, 2000..9000).unwrap().certificate);
        assert_eq!((&*issued.subject, &*issued.issuer), ("CN=broker-2,O=millrace", "CN=ca"));
        assert_eq!((issued.not_before, issued.not_after), (2000, 5000));
        assert!(authority.issue(subject, 6000..9000).unwrap_err().to_string().contains("expired"));
    }

    #[test]
    fn the_key_of_another_ca_is_rejected() {
        let [first, second] = ["a", "b"].map(|name| Authority::generate(name, 0..1).unwrap().pem);
        let error = Authority::load(KeyAndCertificate { key: second.key, ..first }).unwrap_err();
        assert_eq!(error.to_string(), "the CA's key does not belong to its certificate");
    }
}
