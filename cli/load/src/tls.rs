//! A server's port with mutual TLS, as Kubernetes uses it.

use super::http2::{Conn, dial};
use super::process::free_addr;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::crypto::ring;
use rustls::pki_types::{PrivatePkcs8KeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};
use tokio_rustls::TlsConnector;

/// An address, and what a client needs to connect to it.
#[derive(Clone, Debug)]
pub struct SecurePort {
    addr: String,
    client: Arc<ClientConfig>,
    files: Vec<String>,
}

impl SecurePort {
    /// Chooses a port, and writes a CA and a certificate for both sides to a directory.
    pub fn create(dir: &Path) -> io::Result<SecurePort> {
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.distinguished_name.push(DnType::CommonName, "benchmark CA");
        let new_key =
            || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(io::Error::other);
        let ca = CertifiedIssuer::self_signed(ca, new_key()?).map_err(io::Error::other)?;
        let key = new_key()?;
        let names = CertificateParams::new([Ipv4Addr::LOCALHOST.to_string()]);
        let certificate = names.and_then(|it| it.signed_by(&key, &ca)).map_err(io::Error::other)?;
        let mut files = Vec::new();
        for (flag, pem) in [
            ("trusted-ca-file", ca.pem()),
            ("cert-file", certificate.pem()),
            ("key-file", key.serialize_pem()),
        ] {
            fs::write(dir.join(flag), pem)?;
            files.push(format!("--{flag}={}", dir.join(flag).display()));
        }
        let mut roots = RootCertStore::empty();
        roots.add(ca.der().clone()).map_err(io::Error::other)?;
        let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
        #[expect(deprecated, reason = "the key exchange is not what is measured")]
        let provider = Arc::new(ring::default_provider());
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate.der().clone()], key)
            .map_err(io::Error::other)?;
        client.alpn_protocols = vec![b"h2".to_vec()];
        Ok(SecurePort { addr: free_addr()?, client: Arc::new(client), files })
    }

    /// The flags of a server that has this port beside a plain one.
    #[must_use]
    pub fn flags(&self, plain: &str) -> Vec<String> {
        let listen = format!("--listen-client-urls=http://{plain},https://{}", self.addr);
        [&self.files[..], &[listen, String::from("--client-cert-auth")]].concat()
    }

    /// The flags for mutual TLS between members, with the same certificate.
    #[must_use]
    pub fn peer_flags(&self) -> Vec<String> {
        let flags = self.files.iter().map(String::as_str).chain(["--client-cert-auth"]);
        flags.map(|flag| flag.replacen("--", "--peer-", 1)).collect()
    }

    /// The port of another member.
    pub fn at_another_address(&self) -> io::Result<SecurePort> {
        Ok(SecurePort { addr: free_addr()?, ..self.clone() })
    }

    /// Opens a connection.
    pub async fn connect(&self) -> io::Result<Conn> {
        let connector = TlsConnector::from(Arc::clone(&self.client));
        let name = ServerName::from(Ipv4Addr::LOCALHOST);
        Ok(Conn::over(connector.connect(name, dial(&self.addr).await?).await?))
    }
}
