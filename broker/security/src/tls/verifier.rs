//! Verifies the certificate of the other side. `chain.rs` verifies chains. As in Java, and unlike in browsers, a certificate is
//! also accepted if the truststore contains it, or if it has version 1 and a trusted CA has signed it directly.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    AlertDescription, CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

use super::certificate::{Certificate, show_time};
use super::chain::{self, Reason};
use super::{ClientAuth, TlsSettings, Usage};

#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) trusted: Vec<Certificate>,
    /// The trusted certificates that are CAs. The owner of another one must not be able to sign for others.
    roots: RootCertStore,
    subjects: Vec<DistinguishedName>,
    /// For the signatures in handshakes.
    algorithms: WebPkiSupportedAlgorithms,
    requires_clients: bool,
    verifies_hosts: bool,
}

impl Verifier {
    pub(super) fn new(trusted: Vec<Certificate>, settings: &TlsSettings) -> Self {
        let store = |only_cas: bool| {
            let mut store = RootCertStore::empty();
            store.add_parsable_certificates(
                trusted.iter().filter(|it| it.is_ca || !only_cas).map(|it| it.der.clone()),
            );
            store
        };
        let (roots, subjects) = (store(true), store(false).subjects());
        Self {
            algorithms: settings.provider.signature_verification_algorithms,
            trusted,
            roots,
            subjects,
            requires_clients: settings.client_auth == ClientAuth::Required,
            verifies_hosts: settings.verifies_hosts,
        }
    }

    pub(super) fn verify(
        &self,
        usage: Usage,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Certificate, Error> {
        let certificate = parse(der)?;
        certificate.check_dates(now)?;
        if self.trusted.iter().any(|trusted| trusted.der == certificate.der) {
            return Ok(certificate);
        }
        if usage == Usage::Client && !certificate.may_sign {
            return Err(CertificateError::InvalidPurpose.into());
        }
        if certificate.is_version_1 {
            let mut cas = self.trusted.iter().filter(|ca| ca.is_ca && !ca.has_name_constraints);
            if !cas.any(|ca| certificate.is_issued_by(ca)) {
                let cause = chain::unsupported_algorithm(&[certificate], &self.trusted);
                return Err(cause.unwrap_or(CertificateError::UnknownIssuer).into());
            }
        } else if certificate.subject == certificate.issuer && certificate.is_ca {
            return Err(CertificateError::UnknownIssuer.into());
        } else {
            chain::verify(usage, der, intermediates, &self.roots.roots, &self.trusted, now)?;
        }
        Ok(certificate)
    }

    fn verify_tls12(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        if parse(der)?.has_signed(message, signed.signature(), schemes.flat_map(|(_, all)| all.iter())) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &parse(der)?.key_info.into(), signed, &self.algorithms)
    }
}

fn parse(der: &[u8]) -> Result<Certificate, CertificateError> {
    Certificate::parse(der).ok_or(CertificateError::BadEncoding)
}

/// The methods that rustls' traits for both sides have in common.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.verify_tls12(message, der, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.verify_tls13(message, der, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = self.verify(Usage::Server, der, intermediates, now)?;
        // Name constraints are not applied to the common name, so it does not count below a CA that has some.
        let is_constrained = || {
            self.trusted.iter().any(|ca| ca.has_name_constraints)
                || intermediates
                    .iter()
                    .filter_map(|der| Certificate::parse(der))
                    .any(|ca| ca.has_name_constraints)
        };
        let has_name = matches!(host, ServerName::IpAddress(_))
            || certificate.has_alternative_dns_names
            || !is_constrained();
        if self.verifies_hosts && !(has_name && certificate.covers(&host.to_str())) {
            let (expected, presented) = (host.to_owned(), certificate.hosts());
            return Err(CertificateError::NotValidForNameContext { expected, presented }.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!();
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.requires_clients
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(Usage::Client, der, intermediates, now).map(|_| ClientCertVerified::assertion())
    }

    signature_methods!();
}

/// Why a handshake has failed, for the user. "It" is the other side.
pub fn describe(error: &Error) -> String {
    use AlertDescription as Alert;
    match error {
        Error::InvalidCertificate(error) => format!("its certificate {}", describe_certificate(error)),
        Error::NoCertificatesPresented => {
            "it has no certificate, and ssl.client.auth is required; clients also \
             send none if the truststore lacks their CA, or if their key is of an unsupported kind"
                .to_owned()
        }
        Error::AlertReceived(alert) => match alert {
            Alert::CertificateRequired => {
                "it requires a client certificate; set ssl.keystore.location".to_owned()
            }
            Alert::CertificateExpired => "it reports that our certificate has expired".to_owned(),
            Alert::UnknownCA => "it does not trust the CA of our certificate".to_owned(),
            Alert::UnsupportedCertificate => {
                "it does not accept our certificate for this use; check its extendedKeyUsage".to_owned()
            }
            Alert::BadCertificate | Alert::CertificateUnknown | Alert::DecryptError => {
                "it does not accept our certificate; check its truststore and the host name".to_owned()
            }
            other => format!("it has sent the alert {other:?}"),
        },
        Error::PeerIncompatible(reason) => {
            format!("it has no version of TLS or cipher suite in common with us ({reason:?})")
        }
        Error::InvalidMessage(reason) => format!("it has sent something else than TLS ({reason:?})"),
        other => other.to_string(),
    }
}

/// Continues "the certificate".
pub(super) fn describe_certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired at {}", show_time(not_after.as_secs()))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid before {}", show_time(not_before.as_secs()))
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            format!("is valid for {presented:?}, not for {}", expected.to_str())
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not signed by a CA in the truststore, or an intermediate certificate is missing".to_owned()
        }
        CertificateError::InvalidPurpose => {
            "is not meant for this use: extendedKeyUsage needs serverAuth for a \
             broker and clientAuth for a client, and the keyUsage of a client needs digitalSignature"
                .to_owned()
        }
        CertificateError::BadEncoding => {
            "is malformed, or one of its intermediate certificates is".to_owned()
        }
        CertificateError::Other(other) if other.0.is::<Reason>() => other.0.to_string(),
        // rustls would print the identifiers of the algorithms as lists of bytes.
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "has a key that does not fit the signature algorithm of the handshake".to_owned()
        }
        other => format!("is not valid: {other}"),
    }
}
