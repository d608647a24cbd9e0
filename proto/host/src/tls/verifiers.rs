//! The verifiers that rustls calls in a handshake: of the other side's chain, names and signature.

use super::algorithms::{ALGORITHMS, verify_tls12, verify_tls13};
use super::allowed::AllowedNames;
use super::x509::{Certificate, Purpose, Roots, refusal};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::collections::BTreeSet;

/// Verifies client certificates.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    roots: Roots,
    subjects: Vec<DistinguishedName>,
    allowed: AllowedNames,
    /// Serial numbers of revoked certificates.
    revoked: BTreeSet<Vec<u8>>,
}

impl ClientVerifier {
    pub(super) fn new(
        roots: Roots,
        allowed: AllowedNames,
        revoked: BTreeSet<Vec<u8>>,
    ) -> ClientVerifier {
        ClientVerifier { subjects: roots.subjects(), roots, allowed, revoked }
    }

    fn refuse_revoked(&self, certificate: &Certificate<'_>) -> Result<(), Error> {
        if self.revoked.contains(certificate.serial) {
            let serial: String =
                certificate.serial.iter().map(|byte| format!("{byte:02x}")).collect();
            return Err(refusal(format!("transport: certificate serial {serial} revoked")));
        }
        Ok(())
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let (leaf, others) = self.roots.verify(leaf, others, Purpose::Client, now)?;
        self.allowed.check(&leaf)?;
        std::iter::once(&leaf).chain(&others).try_for_each(|one| self.refuse_revoked(one))?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// Verifies server certificates.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    roots: Roots,
    allowed: AllowedNames,
}

impl ServerVerifier {
    pub(super) fn new(roots: Roots, allowed: AllowedNames) -> ServerVerifier {
        ServerVerifier { roots, allowed }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (leaf, _) = self.roots.verify(leaf, others, Purpose::Server, now)?;
        check_host(&leaf, name)?;
        self.allowed.check(&leaf)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

fn check_host(leaf: &Certificate<'_>, host: &ServerName<'_>) -> Result<(), Error> {
    if leaf.is_for_host(&host.to_str()) {
        return Ok(());
    }
    let addresses = leaf.addresses().map(|address| address.to_string());
    let presented = leaf.host_names().map(str::to_owned).chain(addresses).collect();
    Err(CertificateError::NotValidForNameContext { expected: host.to_owned(), presented }.into())
}

/// Accepts every server: `--insecure-skip-tls-verify`, and peers with `--peer-auto-tls`.
///
/// Signatures are not verified either. They would only prove that the server has the key of a
/// certificate that anybody can create.
#[derive(Debug)]
pub(super) struct NoVerification;

impl ServerCertVerifier for NoVerification {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![
            SignatureScheme::ECDSA_NISTP256_SHA256,
            SignatureScheme::ECDSA_NISTP384_SHA384,
            SignatureScheme::ECDSA_NISTP521_SHA512,
            SignatureScheme::ED25519,
            SignatureScheme::RSA_PSS_SHA256,
            SignatureScheme::RSA_PSS_SHA384,
            SignatureScheme::RSA_PSS_SHA512,
            SignatureScheme::RSA_PKCS1_SHA256,
            SignatureScheme::RSA_PKCS1_SHA384,
            SignatureScheme::RSA_PKCS1_SHA512,
        ]
    }
}
