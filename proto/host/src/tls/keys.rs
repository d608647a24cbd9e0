//! One's own private keys: what a Go server signs with. ring signs with most of them; the others are in
//! `other_rsa` and `other_curves`.

use super::other_curves::OtherCurveKey;
use super::other_rsa::OtherRsaKey;
use super::sections::sections;
use super::x509::{Certificate, Purpose};
use p521::pkcs8::PrivateKeyInfoRef;
use p521::pkcs8::der::Encode;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::SigningKey;
use sec1::EcPrivateKey;
use std::sync::Arc;

const UNSUPPORTED: &str = "tls: failed to parse private key: it is neither RSA with 1024 to 8192 bits, \
                           nor on the curve P-224, P-256, P-384 or P-521, nor Ed25519";
const ENCRYPTED: &str =
    "the key is encrypted, and no flag takes its password: decrypt it with `openssl pkey`";
pub(super) const MISMATCH: &str = "tls: private key does not match public key";

/// The key in a PEM file; it may lack the public half that the certificate has.
pub(super) fn signing_key(
    text: &[u8],
    certificate: &Certificate<'_>,
    purpose: Purpose,
) -> Result<Arc<dyn SigningKey>, String> {
    let key = decode(text)?;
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
///
/// The error is in our own words, since a library's may quote the key.
pub(super) fn decode(text: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let mut why = String::from("there is no section with a private key");
    for section in sections(text) {
        match section {
            Err(damage) => why = damage.to_string(),
            Ok(section) if !section.is_private_key() => {}
            Ok(section) if section.is_encrypted => why = String::from(ENCRYPTED),
            Ok(section) => match PrivateKeyDer::try_from(section.der) {
                Ok(key) => return Ok(key),
                Err(_) => {
                    let line = section.line;
                    why = format!("the key at line {line} is neither PKCS #1, PKCS #8 nor SEC 1");
                }
            },
        }
    }
    Err(format!("the file contains no valid key: {why}"))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_about_a_key_has_the_cause_and_no_content() {
        let key = rcgen::KeyPair::generate().expect("a key").serialize_pem();
        for (file, why) in [
            (
                key.replace('\n', "\\n"),
                "the PEM section at line 1 has the two characters \\n in place of its line ends",
            ),
            (key[..100].to_owned(), "the PEM section at line 1 is cut short"),
            (key.replacen("-----\n", "", 1), "the PEM section at line 1 is cut short"),
            (key.replacen("\nM", "\n?", 1), "the PEM section at line 1 is damaged"),
            (
                key.replacen("\nM", "\nA", 1),
                "the key at line 1 is neither PKCS #1, PKCS #8 nor SEC 1",
            ),
            (key.replace("PRIVATE", "PUBLIC"), "there is no section with a private key"),
            (key.replace("PRIVATE", "ENCRYPTED PRIVATE"), ENCRYPTED),
            (key.replacen('\n', "\nProc-Type: 4,ENCRYPTED\n\n", 1), ENCRYPTED),
        ] {
            let error = decode(file.as_bytes()).expect_err(why);
            assert_eq!(error, format!("the file contains no valid key: {why}"));
        }
    }
}
