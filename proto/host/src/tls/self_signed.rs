//! Self-signed certificates: `--auto-tls` and `--peer-auto-tls`.

use super::CertifiedPair;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, SanType,
};
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use time::{Duration, OffsetDateTime};

/// A self-signed certificate in a member's directory.
#[derive(Debug)]
pub struct SelfSigned {
    /// Its files.
    pub pair: CertifiedPair,
    /// The end of its validity, if it was created now.
    pub made_until: Option<OffsetDateTime>,
}

impl SelfSigned {
    /// The certificate in `dir`, or a new one for these hosts that is valid for a number of years.
    pub fn in_dir(dir: &Path, hosts: &[String], years: u32) -> Result<SelfSigned, String> {
        let dir = std::path::absolute(dir).map_err(|error| error.to_string())?;
        let pair = CertifiedPair { cert: dir.join("cert.pem"), key: dir.join("key.pem") };
        // Clients may trust the old certificate, so it is not replaced in doubt.
        let exists =
            |path: &Path| path.try_exists().map_err(|error| format!("{}: {error}", path.display()));
        if exists(&pair.cert)? && exists(&pair.key)? {
            return Ok(SelfSigned { pair, made_until: None });
        }
        let now = OffsetDateTime::now_utc();
        let until = now.checked_add(Duration::days(365 * i64::from(years)));
        let until = until.ok_or("--self-signed-cert-validity must end before the year 10000")?;
        let (cert, key) = make(hosts, now, until).map_err(|error| error.to_string())?;
        let written = write(&dir, &pair, &cert, &key);
        written.map_err(|error| format!("{}: {error}", dir.display()))?;
        Ok(SelfSigned { pair, made_until: Some(until) })
    }
}

/// A certificate and its key, in PEM. It is its own CA, as in etcd, so that clients can trust it as
/// one.
fn make(
    hosts: &[String],
    from: OffsetDateTime,
    until: OffsetDateTime,
) -> Result<(String, String), rcgen::Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "etcd");
    (params.not_before, params.not_after) = (from, until);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::KeyEncipherment,
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::CrlSign,
    ];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    // The URL of a Unix socket may have no host.
    for host in hosts.iter().filter(|host| !host.is_empty()) {
        params.subject_alt_names.push(match host.parse() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(host.as_str().try_into()?),
        });
    }
    let key = KeyPair::generate()?;
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}

fn write(dir: &Path, pair: &CertifiedPair, cert: &str, key: &str) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    for (path, text) in [(&pair.cert, cert), (&pair.key, key)] {
        // A new file, since other processes may have the old one open.
        let new = path.with_extension("pem.new");
        if new.exists() {
            fs::remove_file(&new)?;
        }
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
        file.write_all(text.as_bytes())?;
        fs::rename(&new, path)?;
    }
    Ok(())
}
