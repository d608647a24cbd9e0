//! The signature methods of tokens (RFC 7518, RFC 8037), with the cryptography that TLS uses.
//!
//! `jsonwebtoken` lacks ES512, and needs either a second library in C or the crate `rsa`, which has an
//! open advisory about timing and would sign with every RSA key.

use keel_host::tls::token_keys::{self, SignatureScheme};
use keel_host::tls::{KeyKind, public_key};
use p521::ecdsa::signature::{Signer, Verifier};
use p521::pkcs8::DecodePrivateKey;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{self as sig, EcdsaKeyPair, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use rustls_pki_types::PrivateKeyDer;
use secrecy::{ExposeSecret, SecretSlice};

const OTHER_KIND: &str = "it is another kind of key";
/// In place of a library's error, which may quote the key.
const UNREADABLE: &str = "it is damaged, or another kind of key";
const UNKNOWN: &str = "auth: invalid auth signature method";
const MISSING: &str = "auth: missing key data";

/// Signs and verifies with one method. A token never chooses the method.
pub(super) struct TokenSigner {
    method_name: String,
    /// `None` if tokens are signed elsewhere.
    private: Option<SigningKey>,
    /// In PKCS #1 or as a point; for HMAC, the secret.
    verifying_key: SecretSlice<u8>,
}

impl TokenSigner {
    pub(super) fn check_options(
        name: &str,
        has_public: bool,
        has_private: bool,
    ) -> Result<(), String> {
        let is_symmetric = matches!(Method::named(name).ok_or(UNKNOWN)?, Method::Hmac(_));
        if has_private || has_public && !is_symmetric { Ok(()) } else { Err(MISSING.into()) }
    }

    /// Reads PEM files or, for HMAC, the raw secret.
    pub(super) fn new(
        name: &str,
        public: Option<&[u8]>,
        private: Option<&[u8]>,
    ) -> Result<TokenSigner, String> {
        let method = Method::named(name).ok_or(UNKNOWN)?;
        let (public, private) = match method {
            Method::Hmac(_) => (None, private.filter(|secret| !secret.is_empty())),
            _ => (public, private),
        };
        let unfit =
            |what: &str, why: &str| format!("the {what} key is not valid for {name}: {why}");
        let pair = private.map(|key| method.read_private(key)).transpose();
        let (private, derived) = pair.map_err(|why| unfit("private", &why))?.unzip();
        let public = public.map(|key| method.read_public(key)).transpose();
        let public = public.map_err(|why| unfit("public", why))?;
        let verifying_key = public.or(derived).ok_or(MISSING)?.into();
        let signer = TokenSigner { method_name: name.to_owned(), private, verifying_key };
        if signer.private.is_some() && !signer.verify(b"", &signer.sign(b"").ok_or(MISSING)?) {
            return Err(String::from("auth: public and private keys don't match"));
        }
        Ok(signer)
    }

    /// Such as `RS256`.
    pub(super) fn method_name(&self) -> &str {
        &self.method_name
    }

    /// Not a field, since ring's trait objects would cost `Keys` its unwind safety.
    fn method(&self) -> Method {
        Method::named(&self.method_name).expect("`new` has checked the name")
    }

    /// `None` without a private key.
    pub(super) fn sign(&self, text: &[u8]) -> Option<Vec<u8>> {
        Some(match self.private.as_ref()? {
            SigningKey::Hmac(key) => hmac::sign(key, text).as_ref().to_vec(),
            SigningKey::Rsa(key) => key.sign(text).ok()?,
            SigningKey::Ecdsa(key) => key.sign(&SystemRandom::new(), text).ok()?.as_ref().to_vec(),
            SigningKey::P521(key) => {
                let signature: p521::ecdsa::Signature = key.sign(text);
                signature.to_bytes().to_vec()
            }
            SigningKey::Ed25519(key) => key.sign(text).as_ref().to_vec(),
        })
    }

    pub(super) fn verify(&self, text: &[u8], signature: &[u8]) -> bool {
        let key = self.verifying_key.expose_secret();
        let algorithm: &'static dyn sig::VerificationAlgorithm = match self.method() {
            Method::Hmac(hash) => {
                return hmac::verify(&hmac::Key::new(hash, key), text, signature).is_ok();
            }
            Method::P521 => return verify_p521(key, text, signature).is_some(),
            Method::Rsa(scheme) => {
                return token_keys::is_rsa_signature(scheme, key, text, signature);
            }
            Method::Ecdsa(_, algorithm) => algorithm,
            Method::Ed25519 => &sig::ED25519,
        };
        UnparsedPublicKey::new(algorithm, key).verify(text, signature).is_ok()
    }
}

fn verify_p521(key: &[u8], text: &[u8], signature: &[u8]) -> Option<()> {
    let signature = p521::ecdsa::Signature::from_slice(signature).ok()?;
    p521::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?.verify(text, &signature).ok()
}

enum SigningKey {
    Hmac(hmac::Key),
    Rsa(Box<dyn token_keys::Signer>),
    Ecdsa(EcdsaKeyPair),
    P521(p521::ecdsa::SigningKey),
    Ed25519(Ed25519KeyPair),
}

#[derive(Clone, Copy)]
enum Method {
    Hmac(hmac::Algorithm),
    Rsa(SignatureScheme),
    Ecdsa(&'static sig::EcdsaSigningAlgorithm, &'static sig::EcdsaVerificationAlgorithm),
    /// ring does not have this curve.
    P521,
    Ed25519,
}

impl Method {
    fn named(name: &str) -> Option<Method> {
        use Method::{Ecdsa, Hmac, Rsa};
        Some(match name {
            "HS256" => Hmac(hmac::HMAC_SHA256),
            "HS384" => Hmac(hmac::HMAC_SHA384),
            "HS512" => Hmac(hmac::HMAC_SHA512),
            "RS256" => Rsa(SignatureScheme::RSA_PKCS1_SHA256),
            "RS384" => Rsa(SignatureScheme::RSA_PKCS1_SHA384),
            "RS512" => Rsa(SignatureScheme::RSA_PKCS1_SHA512),
            "PS256" => Rsa(SignatureScheme::RSA_PSS_SHA256),
            "PS384" => Rsa(SignatureScheme::RSA_PSS_SHA384),
            "PS512" => Rsa(SignatureScheme::RSA_PSS_SHA512),
            "ES256" => Ecdsa(&sig::ECDSA_P256_SHA256_FIXED_SIGNING, &sig::ECDSA_P256_SHA256_FIXED),
            "ES384" => Ecdsa(&sig::ECDSA_P384_SHA384_FIXED_SIGNING, &sig::ECDSA_P384_SHA384_FIXED),
            "ES512" => Method::P521,
            "EdDSA" => Method::Ed25519,
            _ => return None,
        })
    }

    fn read_public(self, pem: &[u8]) -> Result<Vec<u8>, &'static str> {
        let (kind, key) = public_key(pem).ok_or("expected a public key or a certificate in PEM")?;
        match (self, kind) {
            (Method::Rsa(..), KeyKind::Rsa(_))
            | (Method::Ecdsa(..), KeyKind::Curve(_))
            | (Method::P521, KeyKind::Curve(521))
            | (Method::Ed25519, KeyKind::Ed25519) => Ok(key),
            _ => Err(OTHER_KIND),
        }
    }

    /// A private key, and the key that verifies its signatures.
    fn read_private(self, file: &[u8]) -> Result<(SigningKey, Vec<u8>), String> {
        let der = || token_keys::private_key(file);
        match self {
            Method::Hmac(hash) => Ok((SigningKey::Hmac(hmac::Key::new(hash, file)), file.to_vec())),
            Method::Rsa(scheme) => {
                let (signer, public) = token_keys::rsa_signer(&der()?, scheme)
                    .ok_or("expected RSA with 1024 to 8192 bits, for PS512 with more than 1024")?;
                Ok((SigningKey::Rsa(signer), public))
            }
            Method::Ecdsa(algorithm, _) => {
                let pkcs8 = token_keys::whole_curve_key(&der()?).ok_or(OTHER_KIND)?;
                let pair = EcdsaKeyPair::from_pkcs8(
                    algorithm,
                    pkcs8.secret_pkcs8_der(),
                    &SystemRandom::new(),
                );
                Ok(with_public_key(pair.or(Err(UNREADABLE))?, SigningKey::Ecdsa))
            }
            Method::P521 => {
                let secret = match der()? {
                    PrivateKeyDer::Sec1(key) => {
                        p521::SecretKey::from_sec1_der(key.secret_sec1_der()).or(Err(UNREADABLE))?
                    }
                    key => p521::SecretKey::from_pkcs8_der(key.secret_der()).or(Err(UNREADABLE))?,
                };
                let key =
                    p521::ecdsa::SigningKey::from_bytes(&secret.to_bytes()).or(Err(UNREADABLE))?;
                Ok((SigningKey::P521(key), secret.public_key().to_sec1_bytes().to_vec()))
            }
            Method::Ed25519 => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der()?.secret_der());
                Ok(with_public_key(pair.or(Err(UNREADABLE))?, SigningKey::Ed25519))
            }
        }
    }
}

fn with_public_key<P: KeyPair>(pair: P, kind: fn(P) -> SigningKey) -> (SigningKey, Vec<u8>) {
    let public = pair.public_key().as_ref().to_vec();
    (kind(pair), public)
}
