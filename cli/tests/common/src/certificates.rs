//! CAs, and certificates that they sign, as files in a test's directory.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair,
    KeyUsagePurpose, RevokedCertParams, SerialNumber, date_time_ymd,
};
use std::fs;
use std::path::{Path, PathBuf};

/// The hosts that these certificates are valid for.
const HOSTS: [&str; 2] = ["localhost", "127.0.0.1"];

/// A CA; its own certificate is `<name>.crt`.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    dir: PathBuf,
    name: String,
}

impl Authority {
    /// Writes the files of a new CA.
    pub fn new(dir: &Path, name: &str) -> Authority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Authority::with(dir, name, params)
    }

    /// A signer whose certificate does not allow it to sign.
    pub fn pinned(dir: &Path, name: &str) -> Authority {
        Authority::with(dir, name, CertificateParams::default())
    }

    fn with(dir: &Path, name: &str, mut params: CertificateParams) -> Authority {
        params.distinguished_name.push(DnType::CommonName, name);
        let key = new_key();
        let issuer = CertifiedIssuer::self_signed(params, key).expect("an authority");
        let authority = Authority { issuer, dir: dir.to_owned(), name: name.to_owned() };
        fs::write(authority.file(), authority.issuer.pem()).expect("it can be written");
        let key = authority.issuer.key().serialize_pem();
        fs::write(authority.key(), key).expect("it can be written");
        authority
    }

    /// The path of its certificate.
    pub fn file(&self) -> String {
        self.path(&format!("{}.crt", self.name))
    }

    /// The path of its key.
    pub fn key(&self) -> String {
        self.path(&format!("{}.key", self.name))
    }

    /// Signs a certificate for all hosts of this machine. `name` is its common name and file name,
    /// `number` its serial number, by which it can be revoked.
    pub fn sign(&self, name: &str, number: u64) -> [String; 2] {
        self.sign_for(name, number, &HOSTS)
    }

    /// Signs a certificate for some hosts only.
    pub fn sign_for(&self, name: &str, number: u64, hosts: &[&str]) -> [String; 2] {
        let mut subject = DistinguishedName::new();
        subject.push(DnType::CommonName, name);
        self.write(name, subject, number, hosts)
    }

    /// Signs a certificate for all hosts of this machine, without a common name.
    pub fn sign_nameless(&self, file: &str, number: u64) -> [String; 2] {
        self.write(file, DistinguishedName::new(), number, &HOSTS)
    }

    fn write(
        &self,
        name: &str,
        subject: DistinguishedName,
        number: u64,
        hosts: &[&str],
    ) -> [String; 2] {
        let hosts: Vec<String> = hosts.iter().map(|host| String::from(*host)).collect();
        let mut params = CertificateParams::new(hosts).expect("they are hosts");
        params.distinguished_name = subject;
        params.serial_number = Some(SerialNumber::from(number));
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = new_key();
        let cert = params.signed_by(&key, &self.issuer).expect("a certificate");
        let files = ["crt", "key"].map(|ending| self.path(&format!("{name}.{ending}")));
        fs::write(&files[0], cert.pem()).expect("it can be written");
        fs::write(&files[1], key.serialize_pem()).expect("it can be written");
        files
    }

    /// The flags of a member that shows this certificate to its peers and asks them for one.
    pub fn peer_flags(&self, [cert, key]: &[String; 2]) -> [String; 4] {
        [
            format!("--peer-cert-file={cert}"),
            format!("--peer-key-file={key}"),
            format!("--peer-trusted-ca-file={}", self.file()),
            String::from("--peer-client-cert-auth"),
        ]
    }

    /// Writes a revocation list in DER.
    pub fn revoke(&self, numbers: &[u64]) -> String {
        let revoked = |number: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*number),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2100, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: numbers.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let path = self.path("revoked.crl");
        let list = list.signed_by(&self.issuer).expect("a list");
        fs::write(&path, list.der().as_ref()).expect("it can be written");
        path
    }

    fn path(&self, file: &str) -> String {
        self.dir.join(file).display().to_string()
    }
}

/// On the library's default curve, P-384, unoptimised handshakes take so long that members time out.
fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key")
}
