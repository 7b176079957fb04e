//! Keystores and truststores: PEM, DER, PKCS12 and JKS. The content decides, because keytool writes PKCS12 into `.jks` files.

use std::fmt;

use base64::Engine as _;
use cms::encrypted_data::EncryptedData;
use der::asn1::OctetStringRef;
use der::oid::ObjectIdentifier;
use der::oid::db::rfc5911::{ID_DATA, ID_ENCRYPTED_DATA};
use der::{Any, AnyRef, Decode as _, Tag, Tagged as _};
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use pkcs12::safe_bag::SafeContents;
use pkcs12::{AuthenticatedSafe, CertBag, Pfx};
use rustls::pki_types::PrivateKeyDer;

use super::certificate::Certificate;
use super::encryption::StoreError::{self, Content, Malformed, Password, Unsupported};
use super::encryption::{check_mac, decrypt, jks_digest};
use crate::secret::has_no_width;

/// The first byte of a PKCS12 or DER file.
const SEQUENCE: u8 = 0x30;
const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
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
    /// Whether the text between the PEM sections has the end of another one.
    pub(super) has_stray_end: bool,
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
            [SEQUENCE, 0x81..=0x84, ..] if split_der(bytes).is_none() => {
                store.read_pkcs12(bytes, password)?
            }
            // Joined files can have several encodings. PEM is ASCII, to which UTF-16 only adds zeros.
            _ if find(bytes, b"-\0-\0-\0-\0-").is_some() => {
                store.read_sections(&bytes.iter().copied().filter(|byte| *byte != 0).collect::<Vec<_>>())?;
            }
            _ => store.read_sections(bytes)?,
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

    /// Reads PEM sections and DER values in any order, and skips the text before a section.
    fn read_sections(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        let mut rest = bytes.trim_ascii_start();
        while !rest.is_empty() {
            let (label, der, after) = if let Some((label, der, after)) = split_der(rest) {
                (label, der.to_vec(), after)
            } else {
                let start = find(rest, BEGIN);
                self.has_stray_end |= find(&rest[..start.unwrap_or(rest.len())], END).is_some();
                let Some(start) = start else { break };
                split_pem(&rest[start + BEGIN.len()..])?
            };
            self.add_section(label, der)?;
            rest = after.trim_ascii_start();
        }
        if self.keys.is_empty() && self.certificates.is_empty() { Err(why_empty(bytes)) } else { Ok(()) }
    }

    fn add_section(&mut self, label: &str, der: Vec<u8>) -> Result<(), StoreError> {
        let contains = |what: &str| Err(Content(format!("contains {what}")));
        match label {
            "CERTIFICATE" | "X509 CERTIFICATE" => {
                if self.add_certificate(&der, true).is_none() {
                    return contains("a certificate that is damaged, or is a request or a revocation list");
                }
            }
            "PRIVATE KEY" => self.keys.push(Key::Plain(PrivateKeyDer::Pkcs8(der.into()))),
            "RSA PRIVATE KEY" => self.keys.push(Key::Plain(PrivateKeyDer::Pkcs1(der.into()))),
            "EC PRIVATE KEY" => self.keys.push(Key::Plain(PrivateKeyDer::Sec1(der.into()))),
            "ENCRYPTED PRIVATE KEY" => self.keys.push(Key::Encrypted(der)),
            "EC PARAMETERS" => {}
            "PKCS7" => return contains("PKCS7; extract the certificates with openssl pkcs7 -print_certs"),
            "TRUSTED CERTIFICATE" => {
                return contains("OpenSSL's trust settings; remove them with openssl x509");
            }
            "CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST" => {
                return contains("a certificate request; use the certificate that the CA has issued for it");
            }
            "PUBLIC KEY" | "RSA PUBLIC KEY" => return contains("a public key; use the certificate instead"),
            other => return Err(Unsupported(format!("the PEM section {other:?}"))),
        }
        Ok(())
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

fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}

/// If `bytes` start with a key or a certificate in DER: its label in PEM, its bytes, and the rest.
fn split_der(bytes: &[u8]) -> Option<(&str, &[u8], &[u8])> {
    use Tag::{BitString, Integer, OctetString, Sequence};
    let (fields, rest) = Vec::<Any>::from_der_partial(bytes).ok()?;
    let label = match fields.iter().map(|field| field.tag()).collect::<Vec<_>>()[..] {
        [Sequence, Sequence, BitString] => "CERTIFICATE",
        [Integer, Sequence, OctetString, ..] => "PRIVATE KEY",
        [Integer, Integer, Integer, ..] => "RSA PRIVATE KEY",
        [Integer, OctetString, ..] => "EC PRIVATE KEY",
        [Sequence, OctetString] => "ENCRYPTED PRIVATE KEY",
        [Sequence, BitString] => "PUBLIC KEY",
        [Tag::ObjectIdentifier, _] => "PKCS7",
        _ => return None,
    };
    Some((label, &bytes[..bytes.len() - rest.len()], rest))
}

/// The label and the content of the PEM section that follows [`BEGIN`], and the rest. In a property file, the lines of a
/// PEM text are joined, so line breaks do not matter. PEM libraries need them.
fn split_pem(bytes: &[u8]) -> Result<(&str, Vec<u8>, &[u8]), StoreError> {
    // Without its hyphens, the label would include the key, which no error may print.
    let label =
        find(bytes, b"-----").filter(|end| *end <= 40).and_then(|end| str::from_utf8(&bytes[..end]).ok());
    let label =
        label.ok_or_else(|| Content("a line -----BEGIN does not end with five hyphens".to_owned()))?;
    let (rest, end) = (&bytes[label.len() + "-----".len()..], format!("-----END {label}-----"));
    let length = find(rest, end.as_bytes()).filter(|length| find(&rest[..*length], BEGIN).is_none());
    let length = length.ok_or_else(|| Content(format!("the line {end:?} is missing or damaged")))?;
    let body = String::from_utf8_lossy(&rest[..length]);
    if body.contains("Proc-Type:") {
        return Err(Unsupported("a key in OpenSSL's traditional encryption".to_owned()));
    }
    // JSON and environment files write line breaks as escapes.
    let mut body = body.replace("\\n", "").replace("\\r", "");
    body.retain(|letter| !letter.is_whitespace() && !has_no_width(letter));
    let der = base64::engine::general_purpose::STANDARD.decode(body);
    let der =
        der.map_err(|_| Content(format!("the PEM section {label:?} is damaged: it is not valid base64")))?;
    Ok((label, der, &rest[length + end.len()..]))
}

/// Why a file has neither a key nor a certificate.
fn why_empty(bytes: &[u8]) -> StoreError {
    let text = bytes.trim_ascii();
    let reason = if text.is_empty() {
        "is empty"
    } else if text.starts_with(b"LS0tLS1CRUdJTi") {
        "is PEM that was encoded with base64 again, as in a Secret of Kubernetes; decode it with base64 -d"
    } else if text.starts_with(b"MI") || text.starts_with(b"/u3+7Q") {
        "is base64 without the lines -----BEGIN and -----END; decode it with base64 -d"
    } else if find(text, b"BEGIN").is_some() || find(text, END).is_some() {
        "has no line that starts with -----BEGIN and a space"
    } else {
        return Malformed;
    };
    Content(reason.to_owned())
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
