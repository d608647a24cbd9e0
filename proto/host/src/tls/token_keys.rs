//! The keys that sign tokens. They come in all the forms that those of TLS do, since Go reads both alike.

use super::algorithms::ALGORITHMS;
use super::keys::decode;
use super::other_rsa::OtherRsaKey;
use super::x509::PublicKey;
use p521::pkcs8::{DecodePrivateKey, EncodePrivateKey};
pub use rustls::SignatureScheme;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
pub use rustls::sign::Signer;
use rustls::sign::SigningKey;
use std::sync::Arc;

/// The first private key in a PEM file.
///
/// # Errors
///
/// Says why there is none.
pub fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    decode(pem)
}

/// Signs with an RSA key. Its public half comes along, in PKCS #1.
#[must_use]
pub fn rsa_signer(
    key: &PrivateKeyDer<'_>,
    scheme: SignatureScheme,
) -> Option<(Box<dyn Signer>, Vec<u8>)> {
    let key: Arc<dyn SigningKey> = match any_supported_type(key) {
        Ok(key) => key,
        Err(_) => Arc::new(OtherRsaKey::read(key)?),
    };
    let public = PublicKey::find(&key.public_key()?)?.bytes.to_vec();
    Some((key.choose_scheme(&[scheme])?, public))
}

/// Whether the owner of an RSA key, given in PKCS #1, has signed a message.
#[must_use]
pub fn is_rsa_signature(
    scheme: SignatureScheme,
    key: &[u8],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let fitting = ALGORITHMS.mapping.iter().filter(|(it, _)| *it == scheme);
    fitting.flat_map(|(_, all)| *all).any(|it| it.verify_signature(key, message, signature).is_ok())
}

/// A key on P-256 or P-384 in the only form that ring takes: PKCS #8, with its public half.
#[must_use]
pub fn whole_curve_key(key: &PrivateKeyDer<'_>) -> Option<PrivatePkcs8KeyDer<'static>> {
    let der = key.secret_der();
    let p256 =
        p256::SecretKey::from_sec1_der(der).or_else(|_| p256::SecretKey::from_pkcs8_der(der));
    let p384 =
        || p384::SecretKey::from_sec1_der(der).or_else(|_| p384::SecretKey::from_pkcs8_der(der));
    let whole = p256.map_or_else(|_| p384()?.to_pkcs8_der(), |key| key.to_pkcs8_der());
    Some(whole.ok()?.as_bytes().to_vec().into())
}
