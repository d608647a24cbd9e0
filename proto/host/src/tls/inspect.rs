//! What a server or a proxy checks in its own certificate files before it starts.

use super::files::{self, chain};
use super::sections::{Section, sections};
use super::x509::{Certificate, KeyKind, PublicKey, rsa_bits};
use rustls::pki_types::CertificateDer;
use std::path::Path;

/// The common name in a certificate file, if it has one.
///
/// # Errors
///
/// There is no readable certificate.
pub fn common_name(path: &Path) -> Result<Option<String>, String> {
    let unread = |error: &dyn std::error::Error| format!("open {}: {error}", path.display());
    let text = std::fs::read(path).map_err(|error| unread(&error))?;
    let chain = chain(path, &text)?;
    let name = Certificate::parse(&chain[0]).map_err(|error| unread(&error))?.common_name;
    Ok(Some(name).filter(|name| !name.is_empty()))
}

/// The certificates that a CA file makes trusted.
///
/// # Errors
///
/// The file cannot be read, or is no CA file.
pub fn authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    files::authorities(path, &files::read(path).map_err(|error| error.to_string())?)
}

/// What an operator should know of the key in a certificate file.
pub fn key_advice(path: &Path) -> Option<&'static str> {
    let chain = chain(path, &std::fs::read(path).ok()?).ok()?;
    match Certificate::parse(&chain[0]).ok()?.key.kind {
        KeyKind::Rsa(..2048) => Some("a short RSA key can be broken: use 2048 bits or more"),
        KeyKind::Rsa(4097..) => {
            Some("a long RSA key makes each handshake slow: use at most 4096 bits")
        }
        KeyKind::Curve(224) => Some("a key on the curve P-224 works with TLS 1.2 only: use P-256"),
        _ => None,
    }
}

/// The first public key in a PEM file, without its algorithm. It may be in a certificate. As in Go, its
/// bytes tell its form.
#[must_use]
pub fn public_key(pem: &[u8]) -> Option<(KeyKind, Vec<u8>)> {
    let has_key =
        |section: &Section| section.label.ends_with("PUBLIC KEY") || section.label == "CERTIFICATE";
    let der = sections(pem).into_iter().flatten().find(has_key)?.der;
    if let Some(bits) = rsa_bits(&der) {
        return Some((KeyKind::Rsa(bits), der));
    }
    let key = PublicKey::find(&der)?;
    Some((key.kind, key.bytes.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMPRESSED: &str = "-----BEGIN PUBLIC KEY-----
MFgwEAYHKoZIzj0CAQYFK4EEACMDRAADAR8ZA+7qoY163XTVvgPKldintlUNsUo4
uSe/I1I/uZAAgcujFH3aMLYmpAilHWWHNQQZjUSzhlkQ5H4jxeb2ZzT0
-----END PUBLIC KEY-----";
    const NEGATIVE_SERIAL: &str = "-----BEGIN CERTIFICATE-----
MIG+MHICAfswBQYDK2VwMAwxCjAIBgNVBAMMAWEwHhcNMjYxMjMwMTAzNTQxWhcN
MjcwMTI5MTAzNTQxWjAMMQowCAYDVQQDDAFhMCowBQYDK2VwAyEAot5jXlZnAScv
WJJVuAnQKbQiNX8zMOh+4zBvXvkzEv4wBQYDK2VwA0EA84ulp2a3p1M4croKd6Kt
wuzV+xuAAD0Id/W75MqLqsPRxXesLNjhESN5jZW08MFn/ivXlKWoedjwgI/xbbUZ
DQ==
-----END CERTIFICATE-----";

    #[test]
    fn a_configured_key_need_not_be_fit_for_tls() {
        let found = |pem: &str| public_key(pem.as_bytes()).map(|(kind, key)| (kind, key.len()));
        assert_eq!(found(COMPRESSED), Some((KeyKind::Curve(521), 67)));
        assert_eq!(found(NEGATIVE_SERIAL), Some((KeyKind::Ed25519, 32)));
    }
}
