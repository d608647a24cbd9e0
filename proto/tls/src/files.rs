//! Files with certificates and keys, in PEM.

use super::keys::{MISMATCH, signing_key};
use super::system;
use super::x509::{Certificate, Purpose, Roots};
use keel_base::text::without_marks;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The files with a certificate chain and its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertifiedPair {
    /// The chain, in PEM.
    pub cert: PathBuf,
    /// The private key, in PEM.
    pub key: PathBuf,
}

impl CertifiedPair {
    pub(super) fn sources(&self) -> Vec<CertificateSource> {
        [&self.cert, &self.key].map(|path| CertificateSource::File(path.clone())).into()
    }

    /// What to show in a handshake, from the contents of the two files. The library's own function
    /// refuses certificates of X.509 v1 and with critical policies, which others accept.
    pub(super) fn shown(
        &self,
        purpose: Purpose,
        cert_text: &[u8],
        key_text: &[u8],
    ) -> Result<Arc<SingleCertAndKey>, String> {
        let chain = certificates(&self.cert, cert_text)?;
        let certificate = Certificate::parse(&chain[0]);
        let certificate =
            certificate.map_err(|error| format!("{}: {error}", self.cert.display()))?;
        let key = signing_key(key_text, &certificate, purpose)
            .map_err(|why| format!("{}: {why}", self.key.display()))?;
        if key.public_key().is_some_and(|public| *public != *certificate.key.encoded) {
            return Err(format!("{}: {MISMATCH}", self.cert.display()));
        }
        Ok(Arc::new(CertifiedKey::new(chain, key).into()))
    }
}

/// Where CA certificates are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateSource {
    /// A file in PEM.
    File(PathBuf),
    /// Where this machine has those that it trusts.
    System,
}

impl CertificateSource {
    /// The file, or the machine's.
    pub fn of(file: Option<PathBuf>) -> CertificateSource {
        file.map_or(CertificateSource::System, CertificateSource::File)
    }

    /// The trusted certificates in its text. Invalid ones are skipped if they are this machine's,
    /// since no operator chose them.
    pub(super) fn roots(&self, text: &[u8]) -> Result<Roots, String> {
        let mut roots = Roots::default();
        match self {
            CertificateSource::File(path) => {
                for root in certificates(path, text)? {
                    roots.add(root).map_err(|why| format!("{}: {why}", path.display()))?;
                }
            }
            CertificateSource::System => {
                for root in system::certificates()? {
                    let _ = roots.add(root.clone());
                }
            }
        }
        Ok(roots)
    }

    pub(super) fn read(&self) -> io::Result<Vec<u8>> {
        match self {
            CertificateSource::File(path) => read(path),
            // They never change.
            CertificateSource::System => Ok(Vec::new()),
        }
    }
}

/// Reads a file; the error is Go's.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path).map_err(|error| {
        let why = match error.kind() {
            io::ErrorKind::NotFound => String::from("no such file or directory"),
            io::ErrorKind::PermissionDenied => String::from("permission denied"),
            _ => error.to_string(),
        };
        io::Error::new(error.kind(), format!("open {}: {why}", path.display()))
    })
}

/// The certificates in a PEM file, at least one.
pub(super) fn certificates(
    path: &Path,
    text: &[u8],
) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = without_marks(text);
    let all = CertificateDer::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>();
    let all = all.map_err(|error| format!("{}: {error}", path.display()))?;
    // The library takes the start of a section's first line for a comment.
    let last_line = text.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
    if !last_line.is_empty() && b"-----BEGIN ".starts_with(last_line) {
        return Err(format!("{}: the file ends within a certificate", path.display()));
    }
    if all.is_empty() {
        return Err(format!("{}: the file contains no certificate", path.display()));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_ends_within_a_certificate_is_refused() {
        let one = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let file = one.repeat(2);
        for length in 0..=file.len() {
            let read = certificates(Path::new("file"), &file.as_bytes()[..length]);
            let is_whole = file[..length].trim_end().ends_with("END CERTIFICATE-----");
            assert_eq!(read.is_ok(), is_whole, "{:?}", &file[..length]);
        }
    }
}
