//! Files with certificates and keys, in PEM.

use super::keys::{MISMATCH, signing_key};
use super::sections::{Section, damage, sections};
use super::system;
use super::x509::{Certificate, Purpose, Roots};
use rustls::pki_types::CertificateDer;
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
        let chain = chain(&self.cert, cert_text)?;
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
                for root in authorities(path, text)? {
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

    pub(super) fn read(&self) -> io::Result<FileBytes> {
        match self {
            CertificateSource::File(path) => read(path).map(FileBytes),
            // They never change.
            CertificateSource::System => Ok(FileBytes(Vec::new())),
        }
    }

    /// A message for each section of its text that is left out.
    pub(super) fn damage(&self, text: &[u8]) -> Vec<String> {
        let CertificateSource::File(path) = self else { return Vec::new() };
        damage(text).iter().map(|damage| format!("{}: {damage}", path.display())).collect()
    }
}

/// The contents of a file. They have no `Debug`, since they may be a private key.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct FileBytes(Vec<u8>);

impl FileBytes {
    pub(super) fn expose(&self) -> &[u8] {
        &self.0
    }
}

/// Reads a file; the error is Go's.
pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path).map_err(|error| {
        let why = match error.kind() {
            io::ErrorKind::NotFound => String::from("no such file or directory"),
            io::ErrorKind::PermissionDenied => String::from("permission denied"),
            _ => error.to_string(),
        };
        io::Error::new(error.kind(), format!("open {}: {why}", path.display()))
    })
}

/// The certificates in the file of one's own, at least one. As in Go, only one label counts.
pub(super) fn chain(path: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found = at_least_one(path, text, |section| section.label == "CERTIFICATE")?;
    Ok(found.into_iter().map(|section| section.der.into()).collect())
}

/// The certificates in a CA file, at least one. As in etcd, a section is a certificate whatever its label says, so
/// that no authority or revocation is overlooked. Only a key is skipped, which is neither.
pub(super) fn authorities(
    path: &Path,
    text: &[u8],
) -> Result<Vec<CertificateDer<'static>>, String> {
    let is_key = |section: &Section| section.is_private_key() || section.label == "EC PARAMETERS";
    let check = |Section { line, der, .. }| match Certificate::parse(&der) {
        Ok(_) => Ok(der.into()),
        Err(why) => Err(format!(
            "{}: {why}: the PEM section at line {line} must be a plain certificate",
            path.display()
        )),
    };
    at_least_one(path, text, |section| !is_key(section))?.into_iter().map(check).collect()
}

fn at_least_one(
    path: &Path,
    text: &[u8],
    is_wanted: impl Fn(&Section) -> bool,
) -> Result<Vec<Section>, String> {
    let found: Vec<_> = sections(text).into_iter().flatten().filter(is_wanted).collect();
    if found.is_empty() {
        let cause = damage(text).first().map(|damage| format!(": {damage}")).unwrap_or_default();
        return Err(format!("{}: the file contains no certificate{cause}", path.display()));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bundle_has_the_authorities_that_etcd_finds() {
        let made = rcgen::generate_simple_self_signed([]).expect("a certificate");
        let (good, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let cut = &good[..200];
        let list = "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n";
        for (bundle, expected) in [
            (format!("{good}{good}"), Ok(2)),
            (format!("{cut}\n{good}"), Ok(1)),
            (format!("{good}{cut}"), Ok(1)),
            (good.replace(" CERTIFICATE", " TRUSTED CERTIFICATE") + &good, Ok(2)),
            (format!("{key}{good}"), Ok(1)),
            (format!("{list}{good}"), Err("at line 1 must be a plain certificate")),
            (cut.to_owned(), Err("no certificate: the PEM section at line 1 is cut short")),
            (String::new(), Err("ca: the file contains no certificate")),
        ] {
            match (authorities(Path::new("ca"), bundle.as_bytes()), expected) {
                (Err(why), Err(end)) => assert!(why.ends_with(end), "{why}"),
                (found, _) => {
                    assert_eq!(found.map(|all| all.len()).ok(), expected.ok(), "{bundle}")
                }
            }
        }
    }
}
