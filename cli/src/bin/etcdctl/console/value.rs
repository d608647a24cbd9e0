//! A value as the page gets it. One that looks like a secret stays here until somebody asks for it.

use keel_tools::kubernetes;
use keel_tools::listing::base64;
use serde_json::{Value, json};

/// Parts of a key, in lower case, that make its value a secret. Kubernetes has its own below `/secrets/`.
const SECRET_NAMES: [&str; 10] = [
    "secret",
    "password",
    "passwd",
    "token",
    "credential",
    "apikey",
    "api_key",
    "api-key",
    "private",
    ".key",
];
/// The same for a value: a private key in PEM, and a field of JSON.
const SECRET_TEXTS: [&str; 4] = ["private key-----", "password\"", "secret\":\"", "token\":\""];

/// Whether the page has asked for secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Secrets {
    Hidden,
    Revealed,
}

/// The size of a value and its bytes, and the YAML of a Kubernetes object.
pub(super) fn shown(key: &[u8], value: &[u8], secrets: Secrets) -> Value {
    let mut shown = json!({ "size": value.len() });
    if is_secret(key, value) {
        shown["secret"] = true.into();
        if secrets == Secrets::Hidden {
            return shown;
        }
    }
    shown["value"] = base64(value);
    if let Some(object) = kubernetes::object(value) {
        shown["object"] = object.into();
    }
    shown
}

fn is_secret(key: &[u8], value: &[u8]) -> bool {
    let has_any = |bytes: &[u8], parts: &[&str]| {
        let text = String::from_utf8_lossy(bytes).to_ascii_lowercase().replace("\": \"", "\":\"");
        parts.iter().any(|part| text.contains(part))
    };
    has_any(key, &SECRET_NAMES) || has_any(&kubernetes::uncompressed(value), &SECRET_TEXTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_sent_only_on_request() {
        for (key, value, is_secret) in [
            ("/registry/secrets/default/db", "k8s\0", true),
            ("/app/DB_PASSWORD", "x", true),
            ("/app/tls", "-----BEGIN EC PRIVATE KEY-----", true),
            ("/app/config", r#"{"adminPassword": "x"}"#, true),
            ("/app/config", r#"{"accessToken": "x"}"#, true),
            ("/app/config", r#"{"secret":{"name":"x"}}"#, false),
            ("/registry/pods/default/db", "k8s\0", false),
        ] {
            let sent = |secrets| shown(key.as_bytes(), value.as_bytes(), secrets);
            let hidden = json!({ "size": value.len(), "secret": true });
            assert_eq!(sent(Secrets::Hidden) == hidden, is_secret, "{key}: {value}");
            assert_eq!(sent(Secrets::Revealed)["value"], base64(value.as_bytes()));
        }
    }

    #[test]
    fn a_compressed_object_with_a_password_is_a_secret() {
        use base64::Engine;
        let value = "AGs4cwFG7QR1+wHcyrEJgEAMQNFdfn0gtlc6gZV9JBZBzEkCWoi7i2scr30PctqyRVpzKjJcI4XdXKlMFEQP81ky7xb6j7UPvF8AAAD//w==";
        let value = base64::engine::general_purpose::STANDARD.decode(value).expect("it is base64");
        assert_eq!(shown(b"/a", &value, Secrets::Hidden), json!({ "size": 79, "secret": true }));
        let revealed = shown(b"/a", &value, Secrets::Revealed);
        assert!(revealed["object"].as_str().is_some_and(|yaml| yaml.contains("adminPassword: ab")));
    }
}
