//! Signed tokens (JSON Web Tokens): a member with the key verifies them without other members.
//!
//! A token names a user and the auth revision at which it was issued. The next change of users or
//! roles invalidates it, and clients request a new one.

mod es512;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use es512::P521Keys;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, crypto};
use keel_core::auth::Identity;
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaKeyPair};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use serde::Serialize;
use serde_json::{Map, Value};
use std::fmt;
use std::time::Duration;

/// The default lifetime of a token.
pub const TTL: Duration = Duration::from_secs(5 * 60);

/// The bound of a date in a token, in seconds: a little more overflows Go's time.
const DATE_MAX: f64 = 9e18;

/// The keys that sign and verify tokens.
pub struct Keys {
    method: Method,
    ttl: Duration,
}

/// A signature method with its keys.
enum Method {
    /// One of the library's.
    Known {
        algorithm: Algorithm,
        /// `None` if tokens are signed elsewhere.
        sign: Option<EncodingKey>,
        check: DecodingKey,
    },
    /// ES512.
    Es512(Box<P521Keys>),
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let method = match &self.method {
            Method::Known { algorithm, .. } => format!("{algorithm:?}"),
            Method::Es512(_) => String::from("ES512"),
        };
        f.debug_struct("Keys").field("method", &method).finish_non_exhaustive()
    }
}

/// The claims of a token that a member issues.
#[derive(Debug, Serialize)]
struct Claims<'a> {
    username: &'a str,
    revision: f64,
    exp: f64,
}

impl Keys {
    /// Keys for a method such as `RS256`, each as a PEM file or, for the `HS` methods, as the raw
    /// secret.
    ///
    /// # Errors
    ///
    /// What is wrong with the keys, in one line.
    pub fn new(
        method: &str,
        public: Option<&[u8]>,
        private: Option<&[u8]>,
        ttl: Duration,
    ) -> Result<Keys, String> {
        let missing = || String::from("auth: missing key data");
        if method == "ES512" {
            let keys = P521Keys::read(public, private)?.ok_or_else(missing)?;
            return Keys { method: Method::Es512(Box::new(keys)), ttl }.checked();
        }
        let method: Algorithm =
            method.parse().map_err(|_| String::from("auth: invalid auth signature method"))?;
        let family = KeyFamily::of(method);
        if family == KeyFamily::Secret {
            let secret = private.filter(|key| !key.is_empty()).ok_or_else(missing)?;
            let (sign, check) =
                (EncodingKey::from_secret(secret), DecodingKey::from_secret(secret));
            let method = Method::Known { algorithm: method, sign: Some(sign), check };
            return Ok(Keys { method, ttl });
        }
        let unfit =
            |what: &str, why: String| format!("the {what} key is not valid for {method:?}: {why}");
        let pair = private.map(|key| SigningKey::read(family, key)).transpose();
        let pair = pair.map_err(|why| unfit("private", why))?;
        let public = public.map(|key| match family {
            KeyFamily::Rsa => DecodingKey::from_rsa_pem(key),
            KeyFamily::Curve => DecodingKey::from_ec_pem(key),
            KeyFamily::Edwards | KeyFamily::Secret => DecodingKey::from_ed_pem(key),
        });
        let public = public.transpose().map_err(|why| unfit("public", why.to_string()))?;
        let (sign, check) = match (pair, public) {
            (None, None) => return Err(missing()),
            (None, Some(check)) => (None, check),
            (Some(pair), check) => (Some(pair.sign), check.unwrap_or(pair.check)),
        };
        Keys { method: Method::Known { algorithm: method, sign, check }, ttl }.checked()
    }

    /// Checks that the private key belongs to the public one, if there are both.
    fn checked(self) -> Result<Keys, String> {
        let signs = match &self.method {
            Method::Known { sign, .. } => sign.is_some(),
            Method::Es512(keys) => keys.signs(),
        };
        if signs {
            let own = self.issue("", 0, Duration::ZERO);
            let own = own.map_err(|()| String::from("auth: missing key data"))?;
            if self.verify_token(&own, Duration::ZERO).is_none() {
                return Err(String::from("auth: public and private keys don't match"));
            }
        }
        Ok(self)
    }

    /// Issues a token for a user at an auth revision; `date` is the time since 1970.
    ///
    /// # Errors
    ///
    /// There is no key to sign with.
    pub(crate) fn issue(&self, user: &str, revision: u64, date: Duration) -> Result<String, ()> {
        let exp = (date + self.ttl).as_secs() as f64;
        let claims = Claims { username: user, revision: revision as f64, exp };
        match &self.method {
            Method::Known { algorithm, sign, .. } => {
                let sign = sign.as_ref().ok_or(())?;
                jsonwebtoken::encode(&Header::new(*algorithm), &claims, sign).map_err(|_| ())
            }
            Method::Es512(keys) => keys.issue(&claims).ok_or(()),
        }
    }

    /// The user in a token; `None` if it is not signed with this key, or not valid at `date`.
    pub(crate) fn verify_token(&self, token: &str, date: Duration) -> Option<Identity> {
        let (text, signature) = token.rsplit_once('.')?;
        let (header, claims) = text.split_once('.')?;
        let header = decode_object(header)?;
        let method = header.get("alg")?.as_str()?;
        let is_signed = match &self.method {
            Method::Known { algorithm, check, .. } => {
                method.parse() == Ok(*algorithm)
                    && crypto::verify(signature, text.as_bytes(), check, *algorithm) == Ok(true)
            }
            Method::Es512(keys) => method == "ES512" && keys.has_signed(text, signature),
        };
        if is_signed { identity_at(&decode_object(claims)?, date) } else { None }
    }
}

/// A part of a token. As in Go, the last of several fields with one name counts.
fn decode_object(part: &str) -> Option<Map<String, Value>> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

/// The user that claims name, if they are valid at `date`. As in etcd, other claims are ignored.
fn identity_at(claims: &Map<String, Value>, date: Duration) -> Option<Identity> {
    // A date may be missing, but one that is there is a number. Only whole seconds count.
    let seconds = |name, missing| match claims.get(name) {
        Some(date) => date.as_f64().map(f64::floor).filter(|date| date.abs() < DATE_MAX),
        None => Some(missing),
    };
    let lifetime = seconds("nbf", 0.0)?..seconds("exp", f64::INFINITY)?;
    let user = claims.get("username")?.as_str()?.to_owned();
    let revision = claims.get("revision")?.as_f64()? as u64;
    lifetime.contains(&date.as_secs_f64()).then_some(Identity { user, revision })
}

/// The kinds of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyFamily {
    Secret,
    Rsa,
    Curve,
    Edwards,
}

impl KeyFamily {
    fn of(method: Algorithm) -> KeyFamily {
        match method {
            Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => KeyFamily::Secret,
            Algorithm::ES256 | Algorithm::ES384 => KeyFamily::Curve,
            Algorithm::EdDSA => KeyFamily::Edwards,
            _ => KeyFamily::Rsa,
        }
    }
}

/// A private key and its public key.
struct SigningKey {
    sign: EncodingKey,
    check: DecodingKey,
}

impl SigningKey {
    fn read(family: KeyFamily, pem: &[u8]) -> Result<SigningKey, String> {
        let key = PrivateKeyDer::from_pem_slice(pem).map_err(|why| why.to_string())?;
        let rejected = |why: ring::error::KeyRejected| why.to_string();
        let der = match &key {
            // As `openssl ecparam -genkey` writes it.
            PrivateKeyDer::Sec1(key) => wrapped(key.secret_sec1_der()),
            key => key.secret_der().to_vec(),
        };
        match family {
            KeyFamily::Rsa => {
                let pair = match &key {
                    PrivateKeyDer::Pkcs1(_) => RsaKeyPair::from_der(&der),
                    _ => RsaKeyPair::from_pkcs8(&der),
                };
                let pair = pair.map_err(rejected)?;
                let parts = signature::RsaPublicKeyComponents::<Vec<u8>>::from(pair.public_key());
                let sign = EncodingKey::from_rsa_pem(pem).map_err(|why| why.to_string())?;
                Ok(SigningKey {
                    sign,
                    check: DecodingKey::from_rsa_raw_components(&parts.n, &parts.e),
                })
            }
            KeyFamily::Curve => {
                let random = SystemRandom::new();
                let methods = [
                    &signature::ECDSA_P256_SHA256_FIXED_SIGNING,
                    &signature::ECDSA_P384_SHA384_FIXED_SIGNING,
                ];
                let pair = |method| EcdsaKeyPair::from_pkcs8(method, &der, &random);
                let pair = pair(methods[0]).or_else(|_| pair(methods[1])).map_err(rejected)?;
                let check = DecodingKey::from_ec_der(pair.public_key().as_ref());
                Ok(SigningKey { sign: EncodingKey::from_ec_der(&der), check })
            }
            KeyFamily::Edwards | KeyFamily::Secret => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&der).map_err(rejected)?;
                let check = DecodingKey::from_ed_der(pair.public_key().as_ref());
                Ok(SigningKey { sign: EncodingKey::from_ed_der(&der), check })
            }
        }
    }
}

/// Wraps an elliptic curve's key like other keys (RFC 5208 around RFC 5915). The wrapping names the
/// curve, which is told here by the key's length.
fn wrapped(sec1: &[u8]) -> Vec<u8> {
    const CURVE: [u8; 9] = [0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
    const P256: [u8; 10] = [0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
    const P384: [u8; 7] = [0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, 0x22];
    let named = if sec1.len() < 150 { &P256[..] } else { &P384[..] };
    let algorithm = framed(0x30, &[&CURVE[..], named].concat());
    let key = framed(0x04, sec1);
    framed(0x30, &[&[0x02, 0x01, 0x00][..], &algorithm, &key].concat())
}

/// A DER value: its tag, its length and the body.
fn framed(tag: u8, body: &[u8]) -> Vec<u8> {
    let length = body.len().to_be_bytes();
    let length = &length[length.iter().take_while(|byte| **byte == 0).count()..];
    let mut out = vec![tag];
    match body.len() {
        0..0x80 => out.push(body.len() as u8),
        _ => {
            out.push(0x80 | length.len() as u8);
            out.extend_from_slice(length);
        }
    }
    out.extend_from_slice(body);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A key file that openssl has written.
    macro_rules! key {
        ($name:literal) => {
            Some(&include_bytes!(concat!("../../tests/keys/", $name))[..])
        };
    }

    const NOW: Duration = Duration::from_secs(1_000_000);

    fn keys(method: &str, public: Option<&[u8]>, private: Option<&[u8]>) -> Keys {
        Keys::new(method, public, private, TTL).unwrap_or_else(|why| panic!("{method}: {why}"))
    }

    #[test]
    fn who_has_the_key_says_who_asks() {
        let secret = Some(&b"a secret of some length"[..]);
        let pairs = [
            (["HS256", "HS512"], None, secret),
            (["RS256", "PS512"], key!("rsa.pub"), key!("rsa.pem")),
            (["RS384", "PS256"], None, key!("rsa8.pem")),
            (["ES256", "ES256"], key!("p256.pub"), key!("p256.pem")),
            (["ES384", "ES384"], None, key!("p384.pem")),
            (["ES384", "ES384"], None, key!("p384_8.pem")),
            (["ES512", "ES512"], key!("p521.pub"), key!("p521.pem")),
            (["ES512", "ES512"], None, key!("p521_8.pem")),
            (["EdDSA", "EdDSA"], key!("ed.pub"), key!("ed.pem")),
        ];
        for (methods, public, private) in pairs {
            for method in methods {
                let both = keys(method, public, private);
                let token = both.issue("ann", 7, NOW).expect("it can sign");
                let ann = Some(Identity { user: "ann".into(), revision: 7 });
                assert_eq!(both.verify_token(&token, NOW), ann, "{method}");
                assert_eq!(both.verify_token(&token, NOW + TTL), None, "{method}: it is over");
                assert_eq!(both.verify_token(&token[1..], NOW), None, "{method}");
                if public.is_some() {
                    let reader = keys(method, public, None);
                    assert_eq!(reader.verify_token(&token, NOW), ann, "{method}");
                    assert_eq!(reader.issue("ann", 7, NOW), Err(()), "{method}");
                }
            }
        }
    }

    #[test]
    fn a_token_of_another_method_is_none() {
        let secret = Some(&b"a secret of some length"[..]);
        let token = keys("HS512", None, secret).issue("ann", 7, NOW).expect("it can sign");
        assert_eq!(keys("HS256", None, secret).verify_token(&token, NOW), None);
    }

    #[test]
    fn claims_of_the_wrong_type_make_a_token_invalid() {
        let secret = b"a secret of some length";
        let keys = keys("HS256", None, Some(secret));
        for (more, is_valid) in [
            ("", true),
            (r#","exp":1000001,"nbf":1000000.9"#, true),
            (r#","exp":null,"exp":1000001"#, true),
            (r#","iat":null,"aud":1,"iss":{"a":1},"sub":[1]"#, true),
            (r#","exp":null"#, false),
            (r#","exp":"1000001""#, false),
            (r#","exp":1000000.9"#, false),
            (r#","exp":0"#, false),
            (r#","exp":1e19"#, false),
            (r#","nbf":null"#, false),
            (r#","nbf":false"#, false),
            (r#","nbf":1000001"#, false),
            (r#","username":null"#, false),
            (r#","revision":"7""#, false),
        ] {
            let claims = format!(r#"{{"username":"ann","revision":7{more}}}"#);
            let parts = [r#"{"alg":"HS256","kid":1}"#, &claims];
            let text = parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
            let key = EncodingKey::from_secret(secret);
            let signature =
                crypto::sign(text.as_bytes(), &key, Algorithm::HS256).expect("it signs");
            let identity = keys.verify_token(&format!("{text}.{signature}"), NOW);
            assert_eq!(identity.is_some(), is_valid, "{claims}");
        }
    }

    #[test]
    fn keys_that_do_not_fit_are_refused() {
        let refused = |method, public, private| Keys::new(method, public, private, TTL).err();
        let wrong = refused("ES256", key!("p256.pub"), key!("ed.pem"));
        assert!(wrong.is_some(), "another kind of key");
        let other = refused("RS256", None, None);
        assert_eq!(other.as_deref(), Some("auth: missing key data"));
        for method in ["ES384", "ES512"] {
            let curve = refused(method, None, key!("p256.pem"));
            assert!(curve.is_some(), "another curve than that of {method}");
        }
    }
}
