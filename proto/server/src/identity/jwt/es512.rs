//! Tokens signed with ES512. The library for the other methods does not have its curve, P-521.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use p521::ecdsa::signature::{Signer, Verifier};
use p521::ecdsa::{Signature, SigningKey, VerifyingKey};
use p521::pkcs8::{DecodePrivateKey, DecodePublicKey};
use p521::{PublicKey, SecretKey};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer};
use serde::Serialize;

/// The keys of this method.
pub(super) struct P521Keys {
    /// `None` if tokens are signed elsewhere.
    sign: Option<SigningKey>,
    check: VerifyingKey,
}

/// The first part of a token.
#[derive(Serialize)]
struct TokenHeader {
    alg: String,
    typ: String,
}

impl P521Keys {
    /// Reads PEM files; `None` if there is none.
    pub(super) fn read(
        public: Option<&[u8]>,
        private: Option<&[u8]>,
    ) -> Result<Option<P521Keys>, String> {
        let unfit =
            |what: &str, why: String| format!("the {what} key is not valid for ES512: {why}");
        let secret = private.map(secret).transpose().map_err(|why| unfit("private", why))?;
        let public = public.map(verifier).transpose().map_err(|why| unfit("public", why))?;
        let own = secret.as_ref().map(VerifyingKey::from);
        Ok(public.or(own).map(|check| P521Keys { sign: secret, check }))
    }

    /// Whether it can issue tokens.
    pub(super) fn signs(&self) -> bool {
        self.sign.is_some()
    }

    /// A token with these claims; `None` without a key to sign with.
    pub(super) fn issue(&self, claims: &impl Serialize) -> Option<String> {
        let header = TokenHeader { alg: String::from("ES512"), typ: String::from("JWT") };
        let header = URL_SAFE_NO_PAD.encode(serde_json::to_vec(&header).ok()?);
        let claims = URL_SAFE_NO_PAD.encode(serde_json::to_vec(claims).ok()?);
        let text = format!("{header}.{claims}");
        let signature: Signature = self.sign.as_ref()?.sign(text.as_bytes());
        Some(format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature.to_bytes())))
    }

    /// Whether a token's signature over its header and claims is of this key.
    pub(super) fn has_signed(&self, text: &str, signature: &str) -> bool {
        let signature = URL_SAFE_NO_PAD.decode(signature).unwrap_or_default();
        Signature::from_slice(&signature)
            .is_ok_and(|signature| self.check.verify(text.as_bytes(), &signature).is_ok())
    }
}

fn secret(pem: &[u8]) -> Result<SigningKey, String> {
    let key = match PrivateKeyDer::from_pem_slice(pem).map_err(|why| why.to_string())? {
        PrivateKeyDer::Sec1(key) => {
            SecretKey::from_sec1_der(key.secret_sec1_der()).map_err(|why| why.to_string())?
        }
        key => SecretKey::from_pkcs8_der(key.secret_der()).map_err(|why| why.to_string())?,
    };
    SigningKey::from_bytes(&key.to_bytes()).map_err(|why| why.to_string())
}

fn verifier(pem: &[u8]) -> Result<VerifyingKey, String> {
    let key = SubjectPublicKeyInfoDer::from_pem_slice(pem).map_err(|why| why.to_string())?;
    let key = PublicKey::from_public_key_der(&key).map_err(|why| why.to_string())?;
    VerifyingKey::from_affine(*key.as_affine()).map_err(|why| why.to_string())
}
