//! The signatures that are verified: those that rustls knows with ring, and those that Go accepts
//! besides: on the curves P-224 and P-521, over SHA-512 on any curve, and with short RSA keys. Companies
//! have all of them in old authorities.

use super::other_curves::Ecdsa;
use super::other_rsa::AnyRsa;
use super::x509::Certificate;
use rsa::PublicKey;
use rsa::sha2::{Sha256, Sha384, Sha512};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::alg_id::{ECDSA_SHA256, ECDSA_SHA384, ECDSA_SHA512};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use webpki::ring::{
    ECDSA_P256_SHA256, ECDSA_P256_SHA384, ECDSA_P384_SHA256, ECDSA_P384_SHA384, ED25519,
    RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512,
    RSA_PSS_2048_8192_SHA256_LEGACY_KEY, RSA_PSS_2048_8192_SHA384_LEGACY_KEY,
    RSA_PSS_2048_8192_SHA512_LEGACY_KEY,
};

static P224_SHA256: Ecdsa = Ecdsa::on_p224::<Sha256>(ECDSA_SHA256);
static P224_SHA384: Ecdsa = Ecdsa::on_p224::<Sha384>(ECDSA_SHA384);
static P224_SHA512: Ecdsa = Ecdsa::on_p224::<Sha512>(ECDSA_SHA512);
static P256_SHA512: Ecdsa = Ecdsa::on_p256::<Sha512>(ECDSA_SHA512);
static P384_SHA512: Ecdsa = Ecdsa::on_p384::<Sha512>(ECDSA_SHA512);
static P521_SHA256: Ecdsa = Ecdsa::on_p521::<Sha256>(ECDSA_SHA256);
static P521_SHA384: Ecdsa = Ecdsa::on_p521::<Sha384>(ECDSA_SHA384);
static P521_SHA512: Ecdsa = Ecdsa::on_p521::<Sha512>(ECDSA_SHA512);
static PSS_SHA256: AnyRsa =
    AnyRsa { long: RSA_PSS_2048_8192_SHA256_LEGACY_KEY, short: PublicKey::pss_verify::<Sha256> };
static PSS_SHA384: AnyRsa =
    AnyRsa { long: RSA_PSS_2048_8192_SHA384_LEGACY_KEY, short: PublicKey::pss_verify::<Sha384> };
static PSS_SHA512: AnyRsa =
    AnyRsa { long: RSA_PSS_2048_8192_SHA512_LEGACY_KEY, short: PublicKey::pss_verify::<Sha512> };
static PKCS1_SHA256: AnyRsa =
    AnyRsa { long: RSA_PKCS1_2048_8192_SHA256, short: PublicKey::pkcs1v15_verify::<Sha256> };
static PKCS1_SHA384: AnyRsa =
    AnyRsa { long: RSA_PKCS1_2048_8192_SHA384, short: PublicKey::pkcs1v15_verify::<Sha384> };
static PKCS1_SHA512: AnyRsa =
    AnyRsa { long: RSA_PKCS1_2048_8192_SHA512, short: PublicKey::pkcs1v15_verify::<Sha512> };

/// Verifies what the other side has signed in a handshake of TLS 1.2. The library's own function
/// refuses some forms of certificates, of which only the key matters here.
pub(super) fn verify_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = Certificate::parse(certificate)?.key;
    let fitting = ALGORITHMS.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let fitting = fitting.flat_map(|(_, algorithms)| *algorithms).copied();
    match key.has_signed(message, signed.signature(), fitting) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

/// The same for TLS 1.3.
pub(super) fn verify_tls13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = Certificate::parse(certificate)?.key.encoded.into();
    verify_tls13_signature_with_raw_key(message, &key, signed, &ALGORITHMS)
}

/// All of them. In a handshake, the order is that of preference.
pub(super) static ALGORITHMS: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: &[
        ECDSA_P256_SHA256,
        ECDSA_P256_SHA384,
        ECDSA_P384_SHA256,
        ECDSA_P384_SHA384,
        &P224_SHA256,
        &P224_SHA384,
        &P224_SHA512,
        &P256_SHA512,
        &P384_SHA512,
        &P521_SHA256,
        &P521_SHA384,
        &P521_SHA512,
        ED25519,
        &PSS_SHA256,
        &PSS_SHA384,
        &PSS_SHA512,
        &PKCS1_SHA256,
        &PKCS1_SHA384,
        &PKCS1_SHA512,
    ],
    // TLS 1.3 has one curve for each scheme, the first one here; in TLS 1.2 it may be any.
    mapping: &[
        (
            SignatureScheme::ECDSA_NISTP384_SHA384,
            &[ECDSA_P384_SHA384, ECDSA_P256_SHA384, &P521_SHA384, &P224_SHA384],
        ),
        (
            SignatureScheme::ECDSA_NISTP256_SHA256,
            &[ECDSA_P256_SHA256, ECDSA_P384_SHA256, &P521_SHA256, &P224_SHA256],
        ),
        (
            SignatureScheme::ECDSA_NISTP521_SHA512,
            &[&P521_SHA512, &P384_SHA512, &P256_SHA512, &P224_SHA512],
        ),
        (SignatureScheme::ED25519, &[ED25519]),
        (SignatureScheme::RSA_PSS_SHA512, &[&PSS_SHA512]),
        (SignatureScheme::RSA_PSS_SHA384, &[&PSS_SHA384]),
        (SignatureScheme::RSA_PSS_SHA256, &[&PSS_SHA256]),
        (SignatureScheme::RSA_PKCS1_SHA512, &[&PKCS1_SHA512]),
        (SignatureScheme::RSA_PKCS1_SHA384, &[&PKCS1_SHA384]),
        (SignatureScheme::RSA_PKCS1_SHA256, &[&PKCS1_SHA256]),
    ],
};
