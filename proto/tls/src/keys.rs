//! One's own private keys: what a Go server signs with. ring signs with most of them; the others are in
//! `other_rsa` and `other_curves`.

use super::other_curves::OtherCurveKey;
use super::other_rsa::OtherRsaKey;
use super::x509::{Certificate, Purpose};
use keel_base::text::without_marks;
use p521::pkcs8::PrivateKeyInfoRef;
use p521::pkcs8::der::Encode;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::{PemObject, SectionKind};
use rustls::sign::SigningKey;
use sec1::EcPrivateKey;
use std::sync::Arc;

const UNSUPPORTED: &str = "tls: failed to parse private key: it is neither RSA with 1024 to 8192 bits, \
                           nor on the curve P-224, P-256, P-384 or P-521, nor Ed25519";
pub(super) const MISMATCH: &str = "tls: private key does not match public key";

/// The key in a PEM file; it may lack the public half that the certificate has.
pub(super) fn signing_key(
    text: &[u8],
    certificate: &Certificate<'_>,
    purpose: Purpose,
) -> Result<Arc<dyn SigningKey>, String> {
    let key = decode(&without_marks(text))?;
    if let Ok(key) = any_supported_type(&key) {
        return Ok(key);
    }
    if let Some(key) = OtherRsaKey::read(&key) {
        return Ok(Arc::new(key));
    }
    if let Some(key) = OtherCurveKey::read(&key, purpose) {
        return Ok(Arc::new(key));
    }
    let whole = with_public_half(&key, certificate).ok_or(UNSUPPORTED)?;
    any_supported_type(&whole).map_err(|_| String::from(MISMATCH))
}

/// The first key in a PEM file. As in Go, its bytes tell its form, whatever its label says.
pub(super) fn decode(text: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let text = String::from_utf8_lossy(text);
    let mut why = String::from("there is no section with a private key");
    for section in <(SectionKind, Vec<u8>)>::pem_slice_iter(with_one_label(&text).as_bytes()) {
        let key = match section {
            Ok((SectionKind::PrivateKey, der)) => {
                PrivateKeyDer::try_from(der).map_err(str::to_owned)
            }
            Ok(_) => continue,
            Err(error) => Err(error.to_string()),
        };
        match key {
            Ok(key) => return Ok(key),
            Err(error) => why = error,
        }
    }
    Err(match text.contains("ENCRYPTED") {
        true => String::from(
            "the key is encrypted, and no flag takes its password: decrypt it with `openssl pkey`",
        ),
        false => format!("the file contains no valid key: {why}"),
    })
}

/// A PEM file in which each key has the label `PRIVATE KEY`, and no section has headers. Go takes all
/// labels that end so, and headers; the library knows neither.
fn with_one_label(text: &str) -> String {
    let lines = text.split(['\r', '\n']).filter(|line| !line.contains(':'));
    let lines = lines.map(|line| match line.trim_end().strip_suffix(" PRIVATE KEY-----") {
        Some(start) if start.starts_with("-----BEGIN") => "-----BEGIN PRIVATE KEY-----",
        Some(start) if start.starts_with("-----END") => "-----END PRIVATE KEY-----",
        _ => line,
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// A key on an elliptic curve with the public half from its certificate, if it has none itself: ring does
/// not compute it.
fn with_public_half(
    key: &PrivateKeyDer<'_>,
    certificate: &Certificate<'_>,
) -> Option<PrivateKeyDer<'static>> {
    let key = match key {
        PrivateKeyDer::Sec1(key) => key.secret_sec1_der(),
        PrivateKeyDer::Pkcs8(key) => {
            PrivateKeyInfoRef::try_from(key.secret_pkcs8_der()).ok()?.private_key.as_bytes()
        }
        _ => return None,
    };
    let half = EcPrivateKey::try_from(key).ok().filter(|key| key.public_key.is_none())?;
    let public_key = Some(certificate.key.bytes);
    let whole = EcPrivateKey { parameters: None, public_key, ..half };
    Some(PrivateKeyDer::Sec1(whole.to_der().ok()?.into()))
}
