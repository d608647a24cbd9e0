//! The CA certificates that this machine trusts, found as Go finds them: in the first bundle that is
//! there, and in all files of some directories. `SSL_CERT_FILE` and `SSL_CERT_DIR` name others.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::env;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Where systems keep a bundle, in Go's order.
const BUNDLES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Where systems keep single certificates.
const DIRECTORIES: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];

/// All of them, in PEM. As in Go, a process reads them once: they may be hundreds of files, and a
/// handshake must not wait for so many.
pub(super) fn read() -> io::Result<Vec<u8>> {
    static FOUND: OnceLock<Vec<u8>> = OnceLock::new();
    match FOUND.get() {
        Some(found) => Ok(found.clone()),
        None => find().map(|found| FOUND.get_or_init(|| found).clone()),
    }
}

fn find() -> io::Result<Vec<u8>> {
    let named = |name| env::var_os(name).filter(|value| !value.is_empty());
    let bundles = match named("SSL_CERT_FILE") {
        Some(file) => vec![PathBuf::from(file)],
        None => BUNDLES.map(PathBuf::from).to_vec(),
    };
    let directories = match named("SSL_CERT_DIR") {
        Some(all) => env::split_paths(&all).collect(),
        None => DIRECTORIES.map(PathBuf::from).to_vec(),
    };
    read_from(&bundles, &directories)
}

fn read_from(bundles: &[PathBuf], directories: &[PathBuf]) -> io::Result<Vec<u8>> {
    let found = bundles.iter().find_map(|path| Some((path, fs::read(path).ok()?)));
    let (bundle, mut text) = found.unzip();
    for path in directories.iter().flat_map(|dir| files(dir)) {
        if bundle != Some(&path)
            && let Some(more) = certificates(&path)
        {
            let text = text.get_or_insert_default();
            text.push(b'\n');
            text.extend(more);
        }
    }
    text.ok_or_else(|| {
        if cfg!(windows) {
            let why = "the authorities that Windows trusts are not read: name yours with --cacert, or \
                       in SSL_CERT_FILE";
            return io::Error::new(io::ErrorKind::NotFound, why);
        }
        let first = bundles.first().map(|path| path.display().to_string()).unwrap_or_default();
        io::Error::new(io::ErrorKind::NotFound, format!("open {first}: no such file or directory"))
    })
}

/// The files in a directory, in order. Links inside it only give certificates a second name.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let inside = |path: &PathBuf| fs::read_link(path).is_ok_and(|to| to.components().count() == 1);
    let mut files: Vec<PathBuf> = entries.filter(|path| !inside(path)).collect();
    files.sort();
    files
}

/// A file's text, if it holds certificates and nothing is wrong with them.
fn certificates(path: &Path) -> Option<Vec<u8>> {
    let text = fs::read(path).ok()?;
    let mut count = 0;
    let whole =
        CertificateDer::pem_slice_iter(&text).inspect(|_| count += 1).all(|one| one.is_ok());
    (whole && count > 0).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair};

    #[test]
    fn a_bundle_and_directories_count_together() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| dir.path().join(name);
        let made = || {
            let key = KeyPair::generate().expect("a key");
            CertificateParams::default().self_signed(&key).expect("a certificate").pem()
        };
        for name in ["bundle", "one.pem", "other.pem"] {
            fs::write(path(name), made()).expect("it can be written");
        }
        fs::write(path("notes"), "-----BEGIN CERTIFICATE-----\nx").expect("it can be written");
        std::os::unix::fs::symlink("one.pem", path("1234.0")).expect("it can be linked");
        let count = |bundles: &[&str], directories: &[PathBuf]| {
            let bundles: Vec<PathBuf> = bundles.iter().map(|name| path(name)).collect();
            let text = read_from(&bundles, directories).map_err(|error| error.kind())?;
            Ok::<_, io::ErrorKind>(CertificateDer::pem_slice_iter(&text).flatten().count())
        };
        let here = [dir.path().to_owned()];
        assert_eq!(count(&["none", "bundle", "one.pem"], &[]), Ok(1));
        assert_eq!(count(&["bundle"], &here), Ok(3));
        assert_eq!(count(&["none"], &here), Ok(3));
        assert_eq!(count(&["none"], &[path("nowhere")]), Err(io::ErrorKind::NotFound));
    }
}
