//! The CA certificates that this machine trusts. On Linux they are found as Go finds them: in the first bundle
//! that exists, and in some directories. `SSL_CERT_FILE` names another bundle, `SSL_CERT_DIR` other directories.

use rustls::pki_types::CertificateDer;
use rustls_native_certs::{load_certs_from_paths, load_native_certs};
use std::env;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::OnceLock;

const BUNDLES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

const DIRECTORIES: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];

/// All of them. As in Go, a process reads them once: they may be hundreds of files, and a handshake must
/// not wait for so many.
pub(super) fn certificates() -> Result<&'static [CertificateDer<'static>], String> {
    static FOUND: OnceLock<Vec<CertificateDer<'static>>> = OnceLock::new();
    if let Some(found) = FOUND.get() {
        return Ok(found);
    }
    let mut found = if cfg!(target_os = "linux") {
        let (bundles, dirs) = places(env::var_os("SSL_CERT_FILE"), env::var_os("SSL_CERT_DIR"));
        let bundle = bundles.iter().find(|path| path.exists());
        let in_bundle = bundle.map(|path| load_certs_from_paths(Some(path), None));
        let in_dirs = dirs.iter().map(|dir| load_certs_from_paths(None, Some(dir)));
        in_bundle.into_iter().chain(in_dirs).flat_map(|loaded| loaded.certs).collect()
    } else {
        load_native_certs().certs
    };
    found.sort_unstable_by(|one, other| one[..].cmp(other));
    found.dedup();
    if found.is_empty() {
        return Err(String::from(
            "this machine has no CA certificates: name a file in SSL_CERT_FILE",
        ));
    }
    Ok(FOUND.get_or_init(|| found))
}

/// The bundles and the directories. The library would let either variable replace both.
fn places(file: Option<OsString>, dirs: Option<OsString>) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let bundles = match file.filter(|file| !file.is_empty()) {
        Some(file) => vec![file.into()],
        None => BUNDLES.map(PathBuf::from).into(),
    };
    let dirs = match dirs.filter(|dirs| !dirs.is_empty()) {
        Some(dirs) => env::split_paths(&dirs).collect(),
        None => DIRECTORIES.map(PathBuf::from).into(),
    };
    (bundles, dirs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_variable_replaces_only_its_own_kind() {
        let table: [(_, _, &[&str], &[&str]); 4] = [
            ("", "", &BUNDLES, &DIRECTORIES),
            ("/file", "", &["/file"], &DIRECTORIES),
            ("", "/a:/b", &BUNDLES, &["/a", "/b"]),
            ("/file", "/a", &["/file"], &["/a"]),
        ];
        let paths = |names: &[&str]| names.iter().map(PathBuf::from).collect::<Vec<_>>();
        for (file, dirs, bundles, directories) in table {
            let found = places(Some(file.into()), Some(dirs.into()));
            assert_eq!(found, (paths(bundles), paths(directories)), "{file:?}, {dirs:?}");
        }
    }
}
