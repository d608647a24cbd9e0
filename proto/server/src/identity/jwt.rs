//! Signed tokens (JSON Web Tokens): a member with the key verifies them without other members.
//!
//! A token names a user and the auth revision at which it was issued. For etcd, the next change of any
//! user or role outdates it. Our tokens also name the user's password by an id, which etcd ignores, and last until
//! that changes.

mod signatures;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keel_core::store::auth::{Auth, Identity};
use ring::digest::{SHA256, digest};
use serde::Serialize;
use serde_json::{Map, Value};
use signatures::TokenSigner;
use std::fmt;
use std::time::Duration;

/// The default lifetime of a token.
pub const TTL: Duration = Duration::from_secs(5 * 60);

/// The bound of a date in a token, in seconds: a little more overflows Go's time.
const DATE_MAX: f64 = 9e18;

/// The keys that sign and verify tokens.
pub struct Keys {
    signer: TokenSigner,
    ttl: Duration,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").field("method", &self.signer.method_name()).finish_non_exhaustive()
    }
}

/// The claims of a token that a member issues.
#[derive(Debug, Serialize)]
struct Claims<'a> {
    username: &'a str,
    revision: f64,
    exp: f64,
    keel_password_id: String,
}

/// What a token with a valid signature and date says.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct VerifiedToken {
    pub(crate) user: String,
    pub(crate) revision: u64,
    /// Tokens of etcd, of earlier releases and of third parties have none.
    password_id: Option<String>,
}

impl VerifiedToken {
    /// Its user among these; `None` if that has another password by now, or is deleted.
    pub(crate) fn identity_in(&self, auth: &Auth) -> Option<Identity> {
        let revision = match &self.password_id {
            None => self.revision,
            Some(id) if *id == password_id(&auth.users().get(&self.user)?.hash) => {
                self.revision.max(auth.revision())
            }
            Some(_) => return None,
        };
        Some(Identity { user: self.user.clone(), revision })
    }
}

/// Identifies a password by its hash. Without the hash's random salt, the id does not help to guess the password.
fn password_id(hash: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(&digest(&SHA256, hash).as_ref()[..16])
}

impl Keys {
    /// What [`new`](Keys::new) would refuse, whatever the named keys contain.
    ///
    /// # Errors
    ///
    /// The method is unknown, or has no key that it can use.
    pub fn check_options(method: &str, has_public: bool, has_private: bool) -> Result<(), String> {
        TokenSigner::check_options(method, has_public, has_private)
    }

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
        Ok(Keys { signer: TokenSigner::new(method, public, private)?, ttl })
    }

    /// Issues a token for a user with this password hash, at an auth revision; `date` is the time since 1970.
    ///
    /// # Errors
    ///
    /// There is no key to sign with.
    pub(crate) fn issue(
        &self,
        user: &str,
        hash: &[u8],
        revision: u64,
        date: Duration,
    ) -> Result<String, ()> {
        let exp = (date + self.ttl).as_secs() as f64;
        let claims = Claims {
            username: user,
            revision: revision as f64,
            exp,
            keel_password_id: password_id(hash),
        };
        let header = format!(r#"{{"typ":"JWT","alg":"{}"}}"#, self.signer.method_name());
        self.encode(&header, &serde_json::to_string(&claims).map_err(drop)?).ok_or(())
    }

    /// Whether passwords lead to tokens. With a public key alone, only a third party issues them.
    pub(crate) fn can_issue(&self) -> bool {
        self.signer.sign(&[]).is_some()
    }

    /// A signed token of two JSON objects.
    fn encode(&self, header: &str, claims: &str) -> Option<String> {
        let text = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
        let signature = self.signer.sign(text.as_bytes())?;
        Some(format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    /// The user in a token; `None` if it is not signed with this key, or not valid at `date`.
    pub(crate) fn verify_token(&self, token: &str, date: Duration) -> Option<VerifiedToken> {
        let (text, signature) = token.rsplit_once('.')?;
        let (header, claims) = text.split_once('.')?;
        let header = decode_object(header)?;
        let is_signed = header.get("alg")?.as_str()? == self.signer.method_name()
            && self.signer.verify(text.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).ok()?);
        if is_signed { token_at(&decode_object(claims)?, date) } else { None }
    }
}

/// A part of a token. As in Go, the last of several fields with one name counts.
fn decode_object(part: &str) -> Option<Map<String, Value>> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

/// The user that claims name, if they are valid at `date`. As in etcd, other claims are ignored.
fn token_at(claims: &Map<String, Value>, date: Duration) -> Option<VerifiedToken> {
    // A date may be missing, but one that is there is a number. Only whole seconds count.
    let seconds = |name, missing| match claims.get(name) {
        Some(date) => date.as_f64().map(f64::floor).filter(|date| date.abs() < DATE_MAX),
        None => Some(missing),
    };
    let lifetime = seconds("nbf", 0.0)?..seconds("exp", f64::INFINITY)?;
    let user = claims.get("username")?.as_str()?.to_owned();
    let revision = claims.get("revision")?.as_f64()? as u64;
    let password_id = claims.get("keel_password_id").and_then(Value::as_str).map(str::to_owned);
    lifetime.contains(&date.as_secs_f64()).then_some(VerifiedToken { user, revision, password_id })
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
            (["RS256", "PS256"], None, key!("rsa_1024.pem")),
            (["RS512", "PS512"], None, key!("rsa_2560.pem")),
            (["RS256", "PS384"], None, key!("rsa_3_primes.pem")),
            (["ES256", "ES256"], key!("p256.pub"), key!("p256_half.pem")),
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
                let token = both.issue("ann", b"hash", 7, NOW).expect("it can sign");
                let ann = Some(VerifiedToken {
                    user: "ann".into(),
                    revision: 7,
                    password_id: Some(password_id(b"hash")),
                });
                assert_eq!(both.verify_token(&token, NOW), ann, "{method}");
                assert_eq!(both.verify_token(&token, NOW + TTL), None, "{method}: it is over");
                assert_eq!(both.verify_token(&token[1..], NOW), None, "{method}");
                if public.is_some() {
                    let reader = keys(method, public, None);
                    assert_eq!(reader.verify_token(&token, NOW), ann, "{method}");
                    assert_eq!(reader.issue("ann", b"hash", 7, NOW), Err(()), "{method}");
                }
            }
        }
    }

    /// etcd 3.7 has issued them, with the keys in the same folder.
    #[test]
    fn etcds_tokens_are_verified_with_every_method_and_form_of_key() {
        let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/keys");
        for line in include_str!("../../tests/keys/tokens.txt").lines() {
            let words: Vec<&str> = line.split(' ').collect();
            let [method, file, token] = words[..] else { panic!("{line}") };
            let key = std::fs::read(dir.join(file)).expect("a key");
            let keys = match file.ends_with(".pem") {
                true => keys(method, None, Some(&key)),
                false => keys(method, Some(&key), None),
            };
            assert_eq!(keys.verify_token(token, NOW).expect(line).user, "root");
            let parts: Vec<&str> = token.split('.').collect();
            let other = URL_SAFE_NO_PAD.encode(r#"{"username":"ann","revision":7}"#);
            for altered in [[parts[0], &other, parts[2]], [parts[0], parts[1], ""]] {
                assert_eq!(keys.verify_token(&altered.join("."), NOW), None, "{method}");
            }
        }
    }

    #[test]
    fn a_public_key_may_have_headers_or_be_on_one_line() {
        let pem = include_str!("../../tests/keys/p256.pub");
        for pem in [pem.replace('\n', " "), pem.replacen('\n', "\nComment: ours\n\n", 1)] {
            let keys = Keys::new("ES256", Some(pem.as_bytes()), key!("p256.pem"), TTL);
            assert_eq!(keys.err(), None, "{pem}");
        }
    }

    #[test]
    fn a_token_of_another_method_is_none() {
        let secret = Some(&b"a secret of some length"[..]);
        let token = keys("HS512", None, secret).issue("ann", b"hash", 7, NOW).expect("it can sign");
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
            let token = keys.encode(r#"{"alg":"HS256","kid":1}"#, &claims).expect("it signs");
            let identity = keys.verify_token(&token, NOW);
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
