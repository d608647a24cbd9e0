//! The CA certificates that this machine trusts. `SSL_CERT_FILE` and `SSL_CERT_DIR` name others.

use rustls::pki_types::CertificateDer;
use rustls_native_certs::{load_certs_from_paths, load_native_certs};
use std::env;
use std::path::Path;
use std::sync::OnceLock;

/// Where Linux keeps them.
const DIRECTORIES: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];

/// All of them. As in Go, a process reads them once: they may be hundreds of files, and a handshake must
/// not wait for so many.
pub(super) fn certificates() -> Result<&'static [CertificateDer<'static>], String> {
    static FOUND: OnceLock<Vec<CertificateDer<'static>>> = OnceLock::new();
    if let Some(found) = FOUND.get() {
        return Ok(found);
    }
    let mut found = load_native_certs().certs;
    // To the library one variable replaces all of them; to Go only the bundle, or only the directories.
    let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
    if !(is_set("SSL_CERT_FILE") && is_set("SSL_CERT_DIR")) {
        let dirs = DIRECTORIES.iter().map(Path::new);
        found.extend(dirs.flat_map(|dir| load_certs_from_paths(None, Some(dir)).certs));
    }
    found.sort_unstable_by(|one, other| one[..].cmp(other));
    found.dedup();
    if found.is_empty() {
        return Err(String::from(
            "this machine has no CA certificates: name a file in SSL_CERT_FILE",
        ));
    }
    Ok(FOUND.get_or_init(|| found))
}
