//! Keystores and truststores: PEM, PKCS12 and JKS. The content decides, because keytool writes PKCS12 into `.jks` files.

use std::fmt;

use base64::Engine as _;
use cms::encrypted_data::EncryptedData;
use der::asn1::OctetStringRef;
use der::oid::ObjectIdentifier;
use der::oid::db::rfc5911::{ID_DATA, ID_ENCRYPTED_DATA};
use der::{AnyRef, Decode as _};
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use pkcs12::safe_bag::SafeContents;
use pkcs12::{AuthenticatedSafe, CertBag, Pfx};
use rustls::pki_types::PrivateKeyDer;

use super::certificate::Certificate;
use super::encryption::StoreError::{self, Malformed, Password, Unsupported};
use super::encryption::{check_mac, decrypt, jks_digest};

/// The first byte of a PKCS12 file.
const SEQUENCE: u8 = 0x30;
/// The attributes of a trusted certificate, and of the certificate of a key.
const ENTRY_ATTRIBUTES: [ObjectIdentifier; 2] = [
    ObjectIdentifier::new_unwrap("2.16.840.1.113894.746875.1.1"),
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.21"),
];

/// A private key. A truststore may contain keys too, whose passwords are not known.
pub(super) enum Key {
    Plain(PrivateKeyDer<'static>),
    /// `EncryptedPrivateKeyInfo`.
    Encrypted(Vec<u8>),
}

impl Key {
    pub(super) fn open(&self, password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
        match self {
            Self::Plain(key) => Ok(key.clone_key()),
            Self::Encrypted(der) => {
                let info = EncryptedPrivateKeyInfo::from_der(der)?;
                let key = decrypt(&info.encryption_algorithm, info.encrypted_data.as_bytes(), password)?;
                Ok(PrivateKeyDer::Pkcs8(key.into()))
            }
        }
    }
}

/// The keys and certificates of a file.
#[derive(Default)]
pub struct Store {
    pub(super) keys: Vec<Key>,
    /// Each with whether it is an entry of its own. The others only complete the chain of a key.
    certificates: Vec<(Certificate, bool)>,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Store({} keys, {} certificates)", self.keys.len(), self.certificates.len())
    }
}

impl Store {
    /// Parses a file. As in Java, its integrity is checked only if there is a password.
    ///
    /// # Errors
    /// The content is damaged or not supported, or the password is wrong.
    pub fn parse(bytes: &[u8], password: Option<&str>) -> Result<Self, StoreError> {
        let mut store = Self::default();
        match bytes {
            [0xfe, 0xed, 0xfe, 0xed, ..] => store.read_jks(bytes, password)?,
            [0xce, 0xce, 0xce, 0xce, ..] => return Err(Unsupported("the format JCEKS".to_owned())),
            [SEQUENCE, 0x80, ..] => return Err(Unsupported("PKCS12 with indefinite lengths".to_owned())),
            [SEQUENCE, 0x81..=0x84, ..] => store.read_pkcs12(bytes, password)?,
            _ => store.read_pem(&String::from_utf8_lossy(bytes))?,
        }
        Ok(store)
    }

    pub(super) fn certificates(&self) -> impl Iterator<Item = &Certificate> + Clone {
        self.certificates.iter().map(|(certificate, _)| certificate)
    }

    /// The certificates that a truststore trusts. As in Java, these do not include the CAs in the chain of a key.
    pub(super) fn into_trusted(self) -> Vec<Certificate> {
        let trusted = self.certificates.into_iter().filter(|(_, is_entry)| *is_entry || self.keys.is_empty());
        trusted.map(|(certificate, _)| certificate).collect()
    }

    fn add_certificate(&mut self, der: &[u8], is_entry: bool) -> Option<()> {
        self.certificates.push((Certificate::parse(der)?, is_entry));
        Some(())
    }

    /// In a property file, the lines of a PEM text are joined, so line breaks do not matter. PEM libraries need them.
    fn read_pem(&mut self, text: &str) -> Result<(), StoreError> {
        for section in text.split("-----BEGIN ").skip(1) {
            let (label, rest) = section.split_once("-----").ok_or(Malformed)?;
            let (body, _) = rest.split_once(&format!("-----END {label}-----")).ok_or(Malformed)?;
            if body.contains("Proc-Type:") {
                return Err(Unsupported("a key in OpenSSL's traditional encryption".to_owned()));
            }
            let body: String = body.split_whitespace().collect();
            let der = base64::engine::general_purpose::STANDARD.decode(body).map_err(|_| Malformed)?;
            match label {
                "CERTIFICATE" => self.add_certificate(&der, true).ok_or(Malformed)?,
                "PRIVATE KEY" => self.keys.push(Key::Plain(PrivateKeyDer::Pkcs8(der.into()))),
                "RSA PRIVATE KEY" => self.keys.push(Key::Plain(PrivateKeyDer::Pkcs1(der.into()))),
                "EC PRIVATE KEY" => self.keys.push(Key::Plain(PrivateKeyDer::Sec1(der.into()))),
                "ENCRYPTED PRIVATE KEY" => self.keys.push(Key::Encrypted(der)),
                "EC PARAMETERS" => {}
                other => return Err(Unsupported(format!("the PEM section {other:.30?}"))),
            }
        }
        if self.keys.is_empty() && self.certificates.is_empty() { Err(Malformed) } else { Ok(()) }
    }

    /// Keys stay encrypted, because they may have another password than the file. p12-keystore, which is built on the same
    /// crate, needs one password for everything, and so cannot read a truststore without its password either.
    fn read_pkcs12(&mut self, bytes: &[u8], password: Option<&str>) -> Result<(), StoreError> {
        // Java ignores bytes after the end, such as a line feed.
        let (Pfx { auth_safe, mac_data, .. }, _) = Pfx::from_der_partial(bytes)?;
        if auth_safe.content_type != ID_DATA {
            return Err(Malformed);
        }
        let data = auth_safe.content.decode_as::<&OctetStringRef>()?.as_bytes();
        if let (Some(mac), Some(password)) = (&mac_data, password) {
            check_mac(mac, data, password)?;
        }
        for part in AuthenticatedSafe::from_der(data)? {
            match part.content_type {
                ID_DATA => self.read_bags(part.content.decode_as::<&OctetStringRef>()?.as_bytes())?,
                ID_ENCRYPTED_DATA => {
                    let info = part.content.decode_as::<EncryptedData>()?.enc_content_info;
                    let data = info.encrypted_content.ok_or(Malformed)?;
                    self.read_bags(&decrypt(
                        &info.content_enc_alg,
                        data.as_bytes(),
                        password.unwrap_or_default(),
                    )?)?;
                }
                _ => return Err(Unsupported("PKCS12 that is encrypted with a public key".to_owned())),
            }
        }
        Ok(())
    }

    fn read_bags(&mut self, bags: &[u8]) -> Result<(), StoreError> {
        for bag in SafeContents::from_der(bags)? {
            let value = AnyRef::from_der(&bag.bag_value)?.value();
            match bag.bag_id {
                pkcs12::PKCS_12_KEY_BAG_OID => {
                    self.keys.push(Key::Plain(PrivateKeyDer::Pkcs8(value.to_vec().into())))
                }
                pkcs12::PKCS_12_PKCS8_KEY_BAG_OID => self.keys.push(Key::Encrypted(value.to_vec())),
                pkcs12::PKCS_12_CERT_BAG_OID => {
                    let mut attributes = bag.bag_attributes.iter().flat_map(|all| all.iter());
                    let is_entry = attributes.any(|attribute| ENTRY_ATTRIBUTES.contains(&attribute.oid));
                    self.add_certificate(CertBag::from_der(value)?.cert_value.as_bytes(), is_entry)
                        .ok_or(Malformed)?;
                }
                // Symmetric keys and revocation lists, which Kafka does not use either.
                _ => {}
            }
        }
        Ok(())
    }

    fn read_jks(&mut self, bytes: &[u8], password: Option<&str>) -> Result<(), StoreError> {
        let (body, digest) = bytes.split_last_chunk::<20>().ok_or(Malformed)?;
        self.read_jks_entries(Jks(body)).ok_or(Malformed)?;
        match password {
            Some(password) if jks_digest(password, &[b"Mighty Aphrodite", body]) != digest => Err(Password),
            _ => Ok(()),
        }
    }

    fn read_jks_entries(&mut self, mut file: Jks<'_>) -> Option<()> {
        let (_magic, version) = (file.take(4)?, file.number(4)?);
        for _ in 0..file.number(4)? {
            let (kind, _alias, _date) = (file.number(4)?, file.with_length(2)?, file.take(8)?);
            let mut count = 1;
            if kind == 1 {
                self.keys.push(Key::Encrypted(file.with_length(4)?.to_vec()));
                count = file.number(4)?;
            }
            for position in 0..count {
                if version == 2 {
                    let _type = file.with_length(2)?;
                }
                self.add_certificate(file.with_length(4)?, position == 0)?;
            }
        }
        file.0.is_empty().then_some(())
    }
}

/// The rest of a JKS file.
struct Jks<'a>(&'a [u8]);

impl<'a> Jks<'a> {
    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        self.0.split_off(..bytes)
    }

    fn number(&mut self, bytes: usize) -> Option<usize> {
        Some(self.take(bytes)?.iter().fold(0, |number, digit| number << 8 | usize::from(*digit)))
    }

    fn with_length(&mut self, length_bytes: usize) -> Option<&'a [u8]> {
        let length = self.number(length_bytes)?;
        self.take(length)
    }
}
