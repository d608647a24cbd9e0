//! The signature methods of tokens (RFC 7518, RFC 8037), with the cryptography that TLS uses.
//!
//! `jsonwebtoken` lacks ES512, and needs either a second library in C or the crate `rsa`, which has an
//! open advisory about timing and would sign at each login.

use keel_host::tls::{KeyKind, public_key};
use p521::ecdsa::signature::{Signer, Verifier};
use p521::pkcs8::DecodePrivateKey;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{
    self as sig, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaKeyPair, UnparsedPublicKey,
};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;

const MISSING: &str = "auth: missing key data";

/// Signs and verifies with one method. A token never chooses the method.
pub(super) struct TokenSigner {
    method_name: String,
    /// `None` if tokens are signed elsewhere.
    private: Option<SigningKey>,
    /// In PKCS #1 or as a point; for HMAC, the secret.
    verifying_key: Vec<u8>,
}

impl TokenSigner {
    /// Reads PEM files or, for HMAC, the raw secret.
    pub(super) fn new(
        name: &str,
        public: Option<&[u8]>,
        private: Option<&[u8]>,
    ) -> Result<TokenSigner, String> {
        let method = Method::named(name).ok_or("auth: invalid auth signature method")?;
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
        let verifying_key = public.or(derived).ok_or(MISSING)?;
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
            SigningKey::Rsa(key) => {
                let Method::Rsa(padding, _) = self.method() else {
                    unreachable!("the method has read the key")
                };
                let mut signature = vec![0; key.public().modulus_len()];
                key.sign(padding, &SystemRandom::new(), text, &mut signature).ok()?;
                signature
            }
            SigningKey::Ecdsa(key) => key.sign(&SystemRandom::new(), text).ok()?.as_ref().to_vec(),
            SigningKey::P521(key) => {
                let signature: p521::ecdsa::Signature = key.sign(text);
                signature.to_bytes().to_vec()
            }
            SigningKey::Ed25519(key) => key.sign(text).as_ref().to_vec(),
        })
    }

    pub(super) fn verify(&self, text: &[u8], signature: &[u8]) -> bool {
        let key = self.verifying_key.as_slice();
        let algorithm: &'static dyn sig::VerificationAlgorithm = match self.method() {
            Method::Hmac(hash) => {
                return hmac::verify(&hmac::Key::new(hash, key), text, signature).is_ok();
            }
            Method::P521 => return verify_p521(key, text, signature).is_some(),
            Method::Rsa(_, algorithm) => algorithm,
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
    Rsa(RsaKeyPair),
    Ecdsa(EcdsaKeyPair),
    P521(p521::ecdsa::SigningKey),
    Ed25519(Ed25519KeyPair),
}

#[derive(Clone, Copy)]
enum Method {
    Hmac(hmac::Algorithm),
    Rsa(&'static dyn sig::RsaEncoding, &'static sig::RsaParameters),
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
            "RS256" => Rsa(&sig::RSA_PKCS1_SHA256, &sig::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Rsa(&sig::RSA_PKCS1_SHA384, &sig::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Rsa(&sig::RSA_PKCS1_SHA512, &sig::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Rsa(&sig::RSA_PSS_SHA256, &sig::RSA_PSS_2048_8192_SHA256),
            "PS384" => Rsa(&sig::RSA_PSS_SHA384, &sig::RSA_PSS_2048_8192_SHA384),
            "PS512" => Rsa(&sig::RSA_PSS_SHA512, &sig::RSA_PSS_2048_8192_SHA512),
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
            _ => Err("it is another kind of key"),
        }
    }

    /// A private key, and the key that verifies its signatures.
    fn read_private(self, file: &[u8]) -> Result<(SigningKey, Vec<u8>), String> {
        let der = || PrivateKeyDer::from_pem_slice(file).map_err(reason);
        match self {
            Method::Hmac(hash) => Ok((SigningKey::Hmac(hmac::Key::new(hash, file)), file.to_vec())),
            Method::Rsa(..) => {
                let pair = match der()? {
                    PrivateKeyDer::Pkcs1(key) => RsaKeyPair::from_der(key.secret_pkcs1_der()),
                    key => RsaKeyPair::from_pkcs8(key.secret_der()),
                };
                Ok(with_public_key(pair.map_err(reason)?, SigningKey::Rsa))
            }
            Method::Ecdsa(algorithm, _) => {
                let pkcs8 = match der()? {
                    // As `openssl ecparam -genkey` writes it.
                    PrivateKeyDer::Sec1(key) => wrapped(key.secret_sec1_der()),
                    key => key.secret_der().to_vec(),
                };
                let pair = EcdsaKeyPair::from_pkcs8(algorithm, &pkcs8, &SystemRandom::new());
                Ok(with_public_key(pair.map_err(reason)?, SigningKey::Ecdsa))
            }
            Method::P521 => {
                let secret = match der()? {
                    PrivateKeyDer::Sec1(key) => {
                        p521::SecretKey::from_sec1_der(key.secret_sec1_der()).map_err(reason)?
                    }
                    key => p521::SecretKey::from_pkcs8_der(key.secret_der()).map_err(reason)?,
                };
                let key =
                    p521::ecdsa::SigningKey::from_bytes(&secret.to_bytes()).map_err(reason)?;
                Ok((SigningKey::P521(key), secret.public_key().to_sec1_bytes().to_vec()))
            }
            Method::Ed25519 => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der()?.secret_der());
                Ok(with_public_key(pair.map_err(reason)?, SigningKey::Ed25519))
            }
        }
    }
}

fn with_public_key<P: KeyPair>(pair: P, kind: fn(P) -> SigningKey) -> (SigningKey, Vec<u8>) {
    let public = pair.public_key().as_ref().to_vec();
    (kind(pair), public)
}

fn reason(error: impl ToString) -> String {
    error.to_string()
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
