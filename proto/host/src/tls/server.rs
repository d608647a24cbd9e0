//! The server side of TLS: its certificate, and which clients it accepts.

use super::files::{CertificateSource, FileBytes};
use super::reloading::{Contents, Reloading};
use super::suites::{SLOW_GROUPS, USUAL_GROUPS};
use super::verifiers::ClientVerifier;
use super::x509::{Certificate, Malformed, Purpose, revoked_serials};
use super::{AllowedNames, CertifiedPair, Expiries, Suites, origin};
use crate::Logger;
use crate::tls::{Admission, CommonName, ServerCredentials, UnauthorizedClient};
use rustls::crypto::SupportedKxGroup;
use rustls::pki_types::CertificateDer;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::sign::SingleCertAndKey;
use rustls::{NamedGroup, ServerConfig};
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

/// The application protocols, in order of preference.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// TLS for one kind of port.
#[derive(Debug)]
pub struct ServerTls {
    pair: CertifiedPair,
    suites: Suites,
    clients: Option<ClientRequirements>,
    /// The certificate with its key, the CA certificates, and the revocation list.
    files: Reloading<PortConfigs, 3>,
}

/// The configurations of a port: the library prefers slow curves where a client offers them, so only
/// clients that offer nothing else meet them.
struct PortConfigs {
    usual: Arc<ServerConfig>,
    slow: Arc<ServerConfig>,
}

/// What clients have to present.
#[derive(Clone, Debug)]
pub struct ClientRequirements {
    /// The CA certificates that verify theirs.
    pub authorities: CertificateSource,
    /// The file that lists revoked certificates.
    pub revoked: Option<PathBuf>,
    /// The names that their certificates have to have.
    pub allowed: AllowedNames,
    /// Whether a client has to connect from a host in its certificate.
    pub from_its_host: bool,
    /// Whether the common name authenticates a client as a user.
    pub names_users: bool,
}

impl ClientRequirements {
    /// A verifier for the contents of its files.
    fn verifier(&self, authorities: &[u8], list: Option<&[u8]>) -> Result<ClientVerifier, String> {
        let revoked = match self.revoked.as_ref().zip(list) {
            None => BTreeSet::new(),
            Some((path, list)) => revoked_serials(list)
                .ok_or_else(|| format!("{}: not a revocation list", path.display()))?,
        };
        Ok(ClientVerifier::new(self.authorities.roots(authorities)?, self.allowed.clone(), revoked))
    }
}

impl ServerTls {
    /// Shows this certificate. Without requirements, clients are not asked for theirs.
    pub fn new(
        pair: CertifiedPair,
        suites: Suites,
        clients: Option<ClientRequirements>,
    ) -> ServerTls {
        let authorities = clients.iter().map(|clients| clients.authorities.clone()).collect();
        let revoked = clients.iter().filter_map(|clients| clients.revoked.clone());
        let revoked = revoked.map(CertificateSource::File).collect();
        let files = Reloading::new([pair.sources(), authorities, revoked]);
        ServerTls { pair, suites, clients, files }
    }

    fn make(&self, [pair, authorities, revoked]: &[Contents; 3]) -> Result<PortConfigs, String> {
        let shown = self.pair.shown(Purpose::Server, pair[0].expose(), pair[1].expose())?;
        let revoked = revoked.first().map(FileBytes::expose);
        let verifier: Arc<dyn ClientCertVerifier> = match &self.clients {
            None => Arc::new(NoClientAuth),
            Some(clients) => Arc::new(clients.verifier(authorities[0].expose(), revoked)?),
        };
        let of = |groups| self.make_with(groups, shown.clone(), verifier.clone()).map(Arc::new);
        Ok(PortConfigs { usual: of(&USUAL_GROUPS)?, slow: of(&SLOW_GROUPS)? })
    }

    fn make_with(
        &self,
        groups: &[&'static dyn SupportedKxGroup],
        shown: Arc<SingleCertAndKey>,
        verifier: Arc<dyn ClientCertVerifier>,
    ) -> Result<ServerConfig, String> {
        let builder =
            ServerConfig::builder_with_provider(Arc::new(self.suites.with_groups(groups)))
                .with_protocol_versions(&self.suites.versions)
                .map_err(|error| error.to_string())?
                .with_client_cert_verifier(verifier);
        let mut config = builder.with_cert_resolver(shown);
        config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
        // No session resumption: a client has to present its certificate each time, since it may
        // have been revoked.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }
}

impl ServerCredentials for ServerTls {
    fn config(&self, offered: Option<&[NamedGroup]>) -> io::Result<Arc<ServerConfig>> {
        let configs = self.files.get(|contents| self.make(contents))?;
        // A list that cannot be read may revoke anybody.
        if let [.., true] = self.files.outdated() {
            return Err(io::Error::other("the revocation list cannot be read: replace its file"));
        }
        let usual =
            |group: &NamedGroup| matches!(group, NamedGroup::X25519 | NamedGroup::secp256r1);
        let has_usual = offered.is_none_or(|offered| offered.iter().any(usual));
        Ok(Arc::clone(if has_usual { &configs.usual } else { &configs.slow }))
    }

    fn admit<'a>(&'a self, leaf: &'a CertificateDer<'static>, from: IpAddr) -> Admission<'a> {
        Box::pin(async move {
            let Some(demands) = &self.clients else { return Ok(None) };
            let refused = |error: Malformed| UnauthorizedClient {
                why: error.to_string(),
                ..UnauthorizedClient::default()
            };
            let certificate = Certificate::parse(leaf).map_err(refused)?;
            if demands.from_its_host {
                origin::check(&certificate, from).await?;
            }
            // A client without a common name has an empty one, and etcd treats it like all others
            // with a name.
            Ok(demands.names_users.then_some(CommonName(certificate.common_name)))
        })
    }

    fn expiries(&self) -> Expiries {
        self.files.expiries(|contents| self.make(contents))
    }

    fn log_to(&self, logger: &Logger) {
        self.files.log_to(logger);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::ClientCredentials;
    use crate::tls::{ClientTls, SelfSigned, Trust};
    use rcgen::{CertificateParams, CustomExtension, DnType, KeyPair};
    use rustls::{ClientConnection, HandshakeKind, ServerConnection};
    use std::net::Ipv4Addr;
    use std::task::{Context, Poll, Waker};

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const ELSEWHERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

    /// Connects from an address with a certificate for this machine's address.
    fn admitted(
        name: &str,
        from: IpAddr,
        port: Option<ClientRequirements>,
    ) -> Result<Option<CommonName>, UnauthorizedClient> {
        let mut params = CertificateParams::new([HERE.to_string()]).expect("an address");
        params.distinguished_name.push(DnType::CommonName, name);
        admitted_with(params, from, port)
    }

    /// A certificate without a common name.
    fn nobody() -> CertificateParams {
        let mut params = CertificateParams::new([HERE.to_string()]).expect("an address");
        params.distinguished_name = rcgen::DistinguishedName::new();
        params
    }

    fn admitted_with(
        params: CertificateParams,
        from: IpAddr,
        port: Option<ClientRequirements>,
    ) -> Result<Option<CommonName>, UnauthorizedClient> {
        let key = KeyPair::generate().expect("a key");
        let cert = params.self_signed(&key).expect("a certificate");
        let pair = CertifiedPair { cert: PathBuf::new(), key: PathBuf::new() };
        let server = ServerTls::new(pair, Suites::default(), port);
        let mut admission = server.admit(cert.der(), from);
        let Poll::Ready(who) = admission.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        else {
            panic!("there are no names to look up");
        };
        who
    }

    fn port(from_its_host: bool, names_users: bool) -> Option<ClientRequirements> {
        let (authorities, allowed) = (CertificateSource::System, AllowedNames::Everybody);
        Some(ClientRequirements { authorities, revoked: None, allowed, from_its_host, names_users })
    }

    #[test]
    fn a_certificate_names_a_user_where_that_was_wanted() {
        let root = Some(CommonName(String::from("root")));
        assert_eq!(admitted("root", HERE, port(false, true)), Ok(root));
        let nameless = Some(CommonName(String::new()));
        assert_eq!(admitted("", HERE, port(false, true)), Ok(nameless.clone()));
        assert_eq!(admitted_with(nobody(), HERE, port(false, true)), Ok(nameless));
        assert_eq!(admitted("root", HERE, port(false, false)), Ok(None));
        assert_eq!(admitted("root", HERE, None), Ok(None));
    }

    #[test]
    fn nobody_has_to_begin_a_handshake_again() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let own = SelfSigned::in_dir(dir.path(), &[HERE.to_string()], 1).expect("a certificate");
        let server = ServerTls::new(own.pair, Suites::default(), None)
            .config(None)
            .expect("it can be shown");
        let client = ClientTls::new(None, Suites::default(), Trust::Anybody).config().expect("one");
        let mut client = ClientConnection::new(client, HERE.into()).expect("a client");
        let mut server = ServerConnection::new(server).expect("a server");
        while client.is_handshaking() || server.is_handshaking() {
            let (mut there, mut back) = (Vec::new(), Vec::new());
            client.write_tls(&mut there).expect("there is room");
            server.read_tls(&mut there.as_slice()).expect("it is short");
            server.process_new_packets().expect("they agree");
            server.write_tls(&mut back).expect("there is room");
            client.read_tls(&mut back.as_slice()).expect("it is short");
            client.process_new_packets().expect("they agree");
        }
        assert_eq!(client.handshake_kind(), Some(HandshakeKind::Full));
        let group = client.negotiated_key_exchange_group().map(SupportedKxGroup::name);
        assert_eq!(group, Some(NamedGroup::X25519MLKEM768));
    }

    #[test]
    fn a_peer_comes_from_where_its_certificate_says() {
        assert_eq!(admitted("a", HERE, port(true, false)), Ok(None));
        assert_eq!(admitted("a", ELSEWHERE, port(false, false)), Ok(None));
        let stranger = admitted("a", ELSEWHERE, port(true, false)).expect_err("it is elsewhere");
        assert_eq!(stranger.why, "x509: certificate is valid for 127.0.0.1, not 192.0.2.1");
        assert_eq!(stranger.addresses, ["127.0.0.1"]);
    }

    #[test]
    fn hosts_that_cannot_be_read_are_not_all_hosts() {
        let with = |hosts: Option<&[u8]>| {
            let mut params = CertificateParams::default();
            let hosts = hosts
                .map(|hosts| CustomExtension::from_oid_content(&[2, 5, 29, 17], hosts.to_vec()));
            params.custom_extensions.extend(hosts);
            admitted_with(params, HERE, port(true, false))
        };
        assert_eq!(with(None), Ok(None));
        // An address of five bytes, a name that is no UTF-8, and no list at all.
        for hosts in [&[0x30, 7, 0x87, 5, 1, 2, 3, 4, 5][..], &[0x30, 3, 0x82, 1, 0xff], &[0x30, 9]]
        {
            let stranger = with(Some(hosts)).expect_err("nobody knows where it is from");
            assert_eq!(stranger.why, "x509: malformed extension");
        }
    }
}
