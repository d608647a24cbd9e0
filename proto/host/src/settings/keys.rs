//! Recognizes a key in the place of its file's name. Messages show such names, so the value must be refused first.

use base64::prelude::{BASE64_STANDARD, Engine};

/// The start of PEM in base64, as a kubeconfig or a Secret of Kubernetes has it.
const PEM_IN_BASE64: &str = "LS0tLS1CRUdJTi";

/// Whether a value, or one in a list of options, is a private key in PEM or in base64. A certificate in base64 may
/// count too.
#[must_use]
pub fn has_key(text: &str) -> bool {
    text.to_ascii_uppercase().contains("PRIVATE KEY-----")
        || text.contains(PEM_IN_BASE64)
        || text.split([',', '=']).any(is_key_without_label)
}

/// In DER, each form of a private key is a sequence that begins with its version, 0 or 1.
fn is_key_without_label(text: &str) -> bool {
    let start = text.trim_start().get(..12).and_then(|start| BASE64_STANDARD.decode(start).ok());
    match start.as_deref() {
        Some(
            [0x30, 0..=0x7f, content @ ..]
            | [0x30, 0x81, _, content @ ..]
            | [0x30, 0x82, _, _, content @ ..],
        ) => matches!(content, [2, 1, 0 | 1, ..]),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_told_from_a_path() {
        for (text, is_key) in [
            ("-----BEGIN EC PRIVATE KEY-----", true),
            ("LS0tLS1CRUdJTiBQUklWQVRF", true),
            // The beginnings of keys for RSA, P-256 in two forms, and Ed25519.
            ("MIIEvQIBADANBgkq", true),
            ("jwt,priv-key=MIGHAgEAMBMGByqG,ttl=1m", true),
            ("MHcCAQEEIAAA", true),
            ("MC4CAQAwBQYDK2Vw", true),
            ("MIIServerKeys/private.key", false),
            ("/etc/etcd/server.key", false),
        ] {
            assert_eq!(has_key(text), is_key, "{text}");
        }
    }
}
