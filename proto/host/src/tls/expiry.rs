//! When the certificates in use expire.

use super::files::{self, CertificateSource};
use super::x509::Certificate;
use rustls::pki_types::CertificateDer;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Files, each with the time since 1970 at which it expires.
pub type Expiries = Vec<(PathBuf, Duration)>;

/// A source with its contents, if there is one.
type LoadedFile<'a> = Option<(&'a CertificateSource, &'a [u8])>;

/// A chain expires with its first certificate. A CA file may keep retired authorities, so there the last one
/// counts: of those that have issued the chain, or else of all.
pub(super) fn expiries(chain: LoadedFile<'_>, authorities: LoadedFile<'_>) -> Expiries {
    let mut issuers = Vec::new();
    let chain = inspect(chain, files::chain, |all| {
        issuers.extend(all.iter().map(|it| it.issuer.to_vec()));
        all.iter().map(|it| it.validity.end).min()
    });
    let is_issuer = |it: &Certificate<'_>| issuers.iter().any(|issuer| issuer == it.subject);
    let authorities = inspect(authorities, files::authorities, |all| {
        all.iter().map(|it| (is_issuer(it), it.validity.end)).max().map(|(_, end)| end)
    });
    chain.into_iter().chain(authorities).map(|(path, end)| (path.to_owned(), end)).collect()
}

fn inspect(
    file: LoadedFile<'_>,
    certificates: impl FnOnce(&Path, &[u8]) -> Result<Vec<CertificateDer<'static>>, String>,
    end_of: impl FnOnce(&[Certificate<'_>]) -> Option<i64>,
) -> Option<(&Path, Duration)> {
    let (CertificateSource::File(path), text) = file? else { return None };
    let encoded = certificates(path, text).ok()?;
    let parsed: Vec<_> = encoded.iter().filter_map(|it| Certificate::parse(it).ok()).collect();
    Some((path, Duration::from_secs(end_of(&parsed)?.try_into().unwrap_or(0))))
}

#[cfg(test)]
mod tests {
    use crate::tls::{AllowedNames, CertifiedPair, ClientCredentials, ClientTls, Suites, Trust};
    use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};

    #[test]
    fn expiries_are_those_of_the_certificates_in_use() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (path, key) = (|name| dir.path().join(name), KeyPair::generate().expect("a key"));
        let pem = |&(name, year): &(&str, i32)| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_after = date_time_ymd(year, 1, 1);
            params.self_signed(&key).expect("a certificate").pem()
        };
        let write = |name, text: String| std::fs::write(path(name), text).expect("there is room");
        write("key", key.serialize_pem());
        write("ca", [("a", 2001), ("a", 2040), ("b", 2045)].iter().map(pem).collect());
        let pair = CertifiedPair { cert: path("cert"), key: path("key") };
        let trust = Trust::Signed(path("ca"), AllowedNames::Everybody);
        let tls = ClientTls::new(Some(pair), Suites::default(), trust);
        for (chain, expected) in [
            (&[("a", 2031), ("a", 2030)][..], ["2030", "2040"]),
            (&[], ["2030", "2040"]),
            (&[("c", 2035)], ["2035", "2045"]),
        ] {
            write("cert", chain.iter().map(pem).collect());
            let year = |(_, end)| crate::format_timestamp(end)[..4].to_owned();
            assert_eq!(tls.expiries().into_iter().map(year).collect::<Vec<_>>(), expected);
        }
    }
}
