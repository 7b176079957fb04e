//! Verifies JSON Web Tokens with the public keys of their issuer (Kafka's `BrokerJwtValidator`, KIP-768).

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Validation};
use serde_json::Value;

/// The longest token. Those that list a user's groups can have tens of kilobytes.
pub(crate) const JWT_BYTES_MAX: usize = 64 * 1024;
/// The most keys of an issuer. A token without a key id is compared with each.
const KEYS_MAX: usize = 100;

/// The keys with which an issuer signs.
#[derive(Debug, Clone, Default)]
pub struct KeySet(Vec<Key>);

#[derive(Debug, Clone)]
struct Key {
    id: Option<String>,
    /// The only algorithm that it may be used with.
    algorithm: Option<Algorithm>,
    public: DecodingKey,
}

impl KeySet {
    /// Parses a JWKS (RFC 7517). Leaves out keys for encryption, symmetric keys, and unknown kinds.
    ///
    /// # Errors
    /// A message without any part of the document.
    pub fn parse(document: &[u8]) -> Result<Self, String> {
        let document: Value = serde_json::from_slice(document).map_err(|error| {
            format!(
                "is not a JSON Web Key Set: line {}, column {} is not valid JSON",
                error.line(),
                error.column()
            )
        })?;
        let keys = document["keys"].as_array().ok_or("is not a JSON Web Key Set")?;
        if keys.len() > KEYS_MAX {
            return Err(format!("has more than {KEYS_MAX} keys"));
        }
        Ok(Self(keys.iter().filter_map(Key::parse).collect()))
    }

    /// The number of keys that can verify tokens.
    pub fn count(&self) -> usize {
        self.0.len()
    }
}

impl Key {
    fn parse(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk[name].as_str();
        // Some issuers use padding, or the standard alphabet of base64.
        let number =
            |name: &str| text(name).map(|it| it.trim_end_matches('=').replace('+', "-").replace('/', "_"));
        let public = match text("kty").filter(|_| text("use").is_none_or(|usage| usage == "sig"))? {
            "RSA" => {
                let (n, e) = (BASE64.decode(number("n")?).ok()?, BASE64.decode(number("e")?).ok()?);
                // Some issuers publish the sign byte of Java's numbers.
                Ok(DecodingKey::from_rsa_raw_components(n.strip_prefix(&[0]).unwrap_or(&n), &e))
            }
            "EC" => DecodingKey::from_ec_components(&number("x")?, &number("y")?),
            "OKP" if text("crv")? == "Ed25519" => DecodingKey::from_ed_components(&number("x")?),
            _ => return None,
        };
        let algorithm = text("alg").map(str::parse).transpose().ok()?;
        Some(Self { id: text("kid").map(str::to_owned), algorithm, public: public.ok()? })
    }
}

/// The issuer in an OpenID Connect discovery document.
pub fn discovered_issuer(document: &[u8]) -> Option<String> {
    let document: Value = serde_json::from_slice(document).ok()?;
    Some(document["issuer"].as_str()?.to_owned())
}

/// When a token expires, in milliseconds since 1970, if it is a JWT. Does not verify it.
pub(super) fn unverified_expiry_ms(token: &str) -> Option<i64> {
    time_ms(&insecure_decode_claims(token).ok()?, "exp")
}

fn time_ms(claims: &Value, name: &str) -> Option<i64> {
    claims[name].as_f64().map(|seconds| (seconds * 1000.0) as i64)
}

/// Which tokens a listener accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRules {
    /// Without it, the claim `iss` is not checked.
    pub issuer: Option<String>,
    /// A token must be for one of them. If there is none, a token must not name any.
    pub audiences: Vec<String>,
    /// The claim with the name of the principal.
    pub subject_claim: String,
    /// How far the clocks of issuer and broker may differ.
    pub clock_skew: Duration,
}

/// A valid token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verified {
    /// The name of its principal.
    pub user: String,
    /// How much longer it is accepted. At least a millisecond.
    pub lifetime: Duration,
}

/// Why a token is refused. It contains nothing with which a client could log in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenError {
    /// For the client.
    pub summary: &'static str,
    /// For the broker's log, after the summary.
    pub detail: String,
}

impl TokenError {
    const UNKNOWN_KEY: &str = "the issuer does not have the key of the token";
    const WRONG_SIGNATURE: &str = "the signature of the token is wrong";

    /// Whether newer keys could verify the token. An issuer may give a new key the id of an old one.
    pub fn is_unknown_key(&self) -> bool {
        self.summary == Self::UNKNOWN_KEY || self.summary == Self::WRONG_SIGNATURE
    }
}

fn refused(summary: &'static str, detail: impl Into<String>) -> TokenError {
    TokenError { summary, detail: detail.into() }
}

/// A value of a token, for the log.
fn shown(value: &Value) -> String {
    format!("{:.200}", value.to_string())
}

/// Checks the types of the registered claims (RFC 7519, 4.1). `jsonwebtoken` accepts a list of issuers, and ignores the
/// types of claims that it need not compare. As in Kafka, `null` counts as missing.
fn check_types(claims: &Value, subject_claim: &str) -> Result<(), TokenError> {
    let check = |name: &str, expected: &str, is_valid: fn(&Value) -> bool| match &claims[name] {
        value if value.is_null() || is_valid(value) => Ok(()),
        value => Err(refused(
            "a claim of the token has the wrong type",
            format!("{name} is {}, not {expected}", shown(value)),
        )),
    };
    for name in ["iss", "sub", "jti", subject_claim] {
        check(name, "a string", Value::is_string)?;
    }
    for name in ["exp", "nbf", "iat"] {
        check(name, "a number", Value::is_number)?;
    }
    check("aud", "a string or a list of strings", |value| {
        value.as_array().map_or(value.is_string(), |all| all.iter().all(Value::is_string))
    })
}

impl TokenRules {
    /// Checks the signature and the claims of a token.
    ///
    /// # Errors
    /// The first problem.
    pub fn verify(&self, jwt: &str, keys: &KeySet, now_ms: i64) -> Result<Verified, TokenError> {
        let claims = self.signed_claims(jwt, keys)?;
        let missing = |name: &str| refused("the token lacks a claim", name);
        let user = claims[&self.subject_claim].as_str().filter(|user| !user.trim().is_empty());
        let user = user.ok_or_else(|| missing(&self.subject_claim))?;
        time_ms(&claims, "iat").ok_or_else(|| missing("iat"))?;
        let skew_ms = i64::try_from(self.clock_skew.as_millis()).unwrap_or(i64::MAX);
        let time = |claim: &str| {
            let time = jiff::Timestamp::from_millisecond(time_ms(&claims, claim).unwrap_or_default());
            format!("user {user:?}, {claim} is {}", time.unwrap_or(jiff::Timestamp::MAX))
        };
        if time_ms(&claims, "nbf").is_some_and(|ms| ms > now_ms.saturating_add(skew_ms)) {
            return Err(refused("the token is not valid yet", time("nbf")));
        }
        let expires_ms = time_ms(&claims, "exp").ok_or_else(|| missing("exp"))?;
        match u64::try_from(expires_ms.saturating_add(skew_ms).saturating_sub(now_ms)) {
            Ok(ms @ 1..) => Ok(Verified { user: user.to_owned(), lifetime: Duration::from_millis(ms) }),
            _ => Err(refused("the token has expired", time("exp"))),
        }
    }

    /// Checks the types of the claims, the signature, the issuer and the audience.
    fn signed_claims(&self, jwt: &str, keys: &KeySet) -> Result<Value, TokenError> {
        let malformed = || {
            let algorithms = "use RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA";
            refused("the token is not a JWT that is signed with a public key", algorithms)
        };
        let header = jsonwebtoken::decode_header(jwt).map_err(|_| malformed())?;
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err(malformed());
        }
        let unverified: Value = insecure_decode_claims(jwt).map_err(|_| malformed())?;
        check_types(&unverified, &self.subject_claim)?;
        let mut validation = Validation::new(header.alg);
        // The library would read the clock.
        validation.validate_exp = false;
        validation.iss = self.issuer.clone().map(|issuer| [issuer].into());
        validation.aud = (!self.audiences.is_empty()).then(|| self.audiences.iter().cloned().collect());
        let required = [("iss", &validation.iss), ("aud", &validation.aud)].into_iter();
        validation.required_spec_claims =
            required.filter(|(_, expected)| expected.is_some()).map(|(name, _)| name.to_owned()).collect();
        let claim = |name: &str| shown(&unverified[name]);
        let key_id = || format!("kid is {}, iss is {}", shown(&header.kid.clone().into()), claim("iss"));
        let mut has_key = false;
        for key in keys.0.iter().filter(|key| header.kid.is_none() || key.id == header.kid) {
            has_key = header.kid.is_some();
            if key.public.family() != header.alg.family() || key.algorithm.is_some_and(|it| it != header.alg)
            {
                continue;
            }
            return match jsonwebtoken::decode(jwt, &key.public, &validation)
                .map_err(|error| error.into_kind())
            {
                Ok(token) => Ok(token.claims),
                Err(ErrorKind::InvalidSignature) => continue,
                Err(ErrorKind::MissingRequiredClaim(name)) => Err(refused("the token lacks a claim", name)),
                Err(ErrorKind::InvalidIssuer) => {
                    let expected = self.issuer.as_deref().unwrap_or_default();
                    Err(refused(
                        "the token has another issuer",
                        format!("iss is {}, not {expected:?}", claim("iss")),
                    ))
                }
                Err(ErrorKind::InvalidAudience) => {
                    let expected = format!("sasl.oauthbearer.expected.audience is {:?}", self.audiences);
                    Err(refused(
                        "the token is for another audience",
                        format!("aud is {}, {expected}", claim("aud")),
                    ))
                }
                Err(_) => Err(malformed()),
            };
        }
        Err(refused(if has_key { TokenError::WRONG_SIGNATURE } else { TokenError::UNKNOWN_KEY }, key_id()))
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::signature::{self as algorithms, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;

    /// A key, and a token of it that expires at second 100.
    fn signed(algorithm: &str) -> (Value, String) {
        signed_with(algorithm, json!({ "sub": "alice", "iat": 0, "exp": 100 }))
    }

    fn signed_with(algorithm: &str, claims: Value) -> (Value, String) {
        let parts = [json!({ "alg": algorithm, "kid": "k" }), claims];
        let (message, random) =
            (parts.map(|part| BASE64.encode(part.to_string())).join("."), SystemRandom::new());
        let token = |signature: &[u8]| format!("{message}.{}", BASE64.encode(signature));
        let curve = match algorithm {
            "ES256" => &algorithms::ECDSA_P256_SHA256_FIXED_SIGNING,
            "ES384" => &algorithms::ECDSA_P384_SHA384_FIXED_SIGNING,
            _ => {
                let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
                let key = json!({ "kid": "k", "kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(pair.public_key()) });
                return (key, token(pair.sign(message.as_bytes()).as_ref()));
            }
        };
        let document = EcdsaKeyPair::generate_pkcs8(curve, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(curve, document.as_ref()).unwrap();
        let point = &pair.public_key().as_ref()[1..];
        let (x, y) = point.split_at(point.len() / 2);
        let key = json!({ "kid": "k", "kty": "EC", "x": BASE64.encode(x), "y": BASE64.encode(y) });
        (key, token(pair.sign(&random, message.as_bytes()).unwrap().as_ref()))
    }

    fn verify(keys: &[Value], token: &str, now_ms: i64) -> Result<Duration, &'static str> {
        let clock_skew = Duration::from_secs(30);
        let rules =
            TokenRules { issuer: None, audiences: Vec::new(), subject_claim: "sub".to_owned(), clock_skew };
        let keys = KeySet::parse(json!({ "keys": keys }).to_string().as_bytes()).unwrap();
        rules.verify(token, &keys, now_ms).map(|verified| verified.lifetime).map_err(|error| error.summary)
    }

    #[test]
    fn a_token_needs_its_own_key_and_lasts_until_the_skew_has_passed() {
        let (keys, tokens): (Vec<_>, Vec<_>) = ["ES256", "ES384", "EdDSA"].map(signed).into_iter().unzip();
        for (index, token) in tokens.iter().enumerate() {
            assert_eq!(verify(&keys, token, 129_999), Ok(Duration::from_millis(1)));
            assert_eq!(verify(&keys, token, 130_000), Err("the token has expired"));
            let others = [&keys[..index], &keys[index + 1..], &[signed("ES256").0]].concat();
            assert_eq!(verify(&others, token, 0), Err("the signature of the token is wrong"));
        }
    }

    #[test]
    fn the_modulus_of_a_key_may_have_a_sign_byte() {
        let parse = |n: &[u8]| {
            let key = Key::parse(&json!({ "kty": "RSA", "n": BASE64.encode(n), "e": "AQAB" })).unwrap();
            match key.public.kind() {
                jsonwebtoken::DecodingKeyKind::RsaModulusExponent { n, .. } => n.clone(),
                jsonwebtoken::DecodingKeyKind::SecretOrDer(_) => panic!("not an RSA key"),
            }
        };
        assert_eq!([parse(&[0, 0xc1, 0]), parse(&[0xc1, 0])], [[0xc1, 0]; 2]);
    }

    #[test]
    fn each_claim_needs_its_type() {
        let verify = |issuer: Option<&str>, name: &str, value: &Value| {
            let mut claims =
                json!({ "iss": "i", "aud": "a", "sub": "s", "name": "alice", "iat": 0, "exp": 100 });
            claims[name] = value.clone();
            let (key, token) = signed_with("EdDSA", claims);
            let rules = TokenRules {
                issuer: issuer.map(str::to_owned),
                audiences: vec!["a".to_owned()],
                subject_claim: "name".to_owned(),
                clock_skew: Duration::ZERO,
            };
            let keys = KeySet::parse(json!({ "keys": [key] }).to_string().as_bytes()).unwrap();
            rules.verify(&token, &keys, 1000).map(|verified| verified.user).map_err(|error| error.detail)
        };
        for issuer in [Some("i"), None] {
            for (name, value, expected) in [
                ("iss", json!(["i"]), "a string"),
                ("iss", json!(["other", "i"]), "a string"),
                ("iss", json!(7), "a string"),
                ("sub", json!(7), "a string"),
                ("name", json!(["alice"]), "a string"),
                ("jti", json!({}), "a string"),
                ("aud", json!(["a", 7]), "a string or a list of strings"),
                ("aud", json!({ "a": "a" }), "a string or a list of strings"),
                ("exp", json!("100"), "a number"),
                ("nbf", json!("0"), "a number"),
                ("iat", json!(true), "a number"),
            ] {
                assert_eq!(verify(issuer, name, &value), Err(format!("{name} is {value}, not {expected}")));
            }
            for (name, value) in [("aud", json!(["b", "a"])), ("nbf", json!(0.5)), ("jti", json!("7"))] {
                assert_eq!(verify(issuer, name, &value).as_deref(), Ok("alice"), "{name}");
            }
        }
    }

    #[test]
    fn a_key_is_used_only_for_its_purpose() {
        let (key, token) = signed("ES256");
        for (name, value, is_used) in [
            ("use", "sig", true),
            ("alg", "ES256", true),
            ("use", "enc", false),
            ("alg", "ES384", false),
            ("alg", "ECDH-ES", false),
            ("kty", "oct", false),
            ("kid", "other", false),
        ] {
            let mut key = key.clone();
            key[name] = value.into();
            assert_eq!(verify(&[json!("junk"), key], &token, 0).is_ok(), is_used, "{name} {value}");
        }
        let mut padded = key.clone();
        padded["x"] = base64::prelude::BASE64_STANDARD
            .encode(BASE64.decode(key["x"].as_str().unwrap()).unwrap())
            .into();
        assert!(verify(&[padded], &token, 0).is_ok());
        assert!(KeySet::parse(json!({ "keys": vec![key; 101] }).to_string().as_bytes()).is_err());
    }
}
