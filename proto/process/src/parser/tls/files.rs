//! The TLS flags of one kind of port. Those for clients and for peers differ only in their names.

use crate::parser::flags::Options;
use keel_host::settings::SettingError;
use keel_host::tls::{
    AllowedNames, CertificateSource, CertifiedPair, ClientRequirements, ClientTls, Connector,
    ServerTls, Suites, Trust,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Who connects to a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PortKind {
    Client,
    Peer,
}

/// The TLS settings of one kind of port.
#[derive(Debug)]
pub(super) struct TlsFiles {
    pub(super) kind: PortKind,
    /// The server certificate.
    pub(super) pair: Option<CertifiedPair>,
    /// The client certificate for such ports of other members.
    pub(super) shown: Option<CertifiedPair>,
    pub(super) authorities: Option<PathBuf>,
    revoked: Option<PathBuf>,
    /// Whether clients must have certificates.
    pub(super) demanding: bool,
    allowed: AllowedNames,
    /// For how many years the certificate is valid, if it is self-signed.
    pub(super) own_years: Option<u32>,
    /// Whether a self-signed certificate was asked for, and files were named, too.
    pub(super) ignores_auto: bool,
}

/// The flags for one kind of port.
pub(super) struct PortFlags<'a> {
    kind: PortKind,
    auto: bool,
    pair: [&'a Option<PathBuf>; 2],
    shown: [&'a Option<PathBuf>; 2],
    authorities: Option<PathBuf>,
    revoked: Option<PathBuf>,
    demanding: bool,
    common_names: &'a [String],
    hosts: &'a [String],
}

impl PortFlags<'_> {
    pub(super) fn of_clients(options: &Options) -> PortFlags<'_> {
        PortFlags {
            kind: PortKind::Client,
            auto: options.auto_tls,
            pair: [&options.cert_file, &options.key_file],
            shown: [&options.client_cert_file, &options.client_key_file],
            authorities: options.trusted_ca_file.clone(),
            revoked: options.client_crl_file.clone(),
            demanding: options.client_cert_auth,
            common_names: &options.client_cert_allowed_cn,
            hosts: &options.client_cert_allowed_hostname,
        }
    }

    pub(super) fn of_peers(options: &Options) -> PortFlags<'_> {
        PortFlags {
            kind: PortKind::Peer,
            auto: options.peer_auto_tls,
            pair: [&options.peer_cert_file, &options.peer_key_file],
            shown: [&options.peer_client_cert_file, &options.peer_client_key_file],
            authorities: options.peer_trusted_ca_file.clone(),
            revoked: options.peer_crl_file.clone(),
            demanding: options.peer_client_cert_auth,
            common_names: &options.peer_cert_allowed_cn,
            hosts: &options.peer_cert_allowed_hostname,
        }
    }
}

impl TlsFiles {
    pub(super) fn of(flags: PortFlags<'_>, options: &Options) -> Result<TlsFiles, SettingError> {
        let given = pair(flags.pair, "KeyFile and CertFile must both be present[")?;
        let shown = pair(
            flags.shown,
            "ClientKeyFile and ClientCertFile must both be present or both absent: ",
        )?;
        if given.is_none() && flags.auto {
            return TlsFiles::self_signed(flags.kind, options);
        }
        let allowed = allowed(flags.common_names, flags.hosts)?;
        Ok(TlsFiles {
            kind: flags.kind,
            shown: shown.or_else(|| given.clone()),
            pair: given,
            authorities: flags.authorities,
            revoked: flags.revoked,
            demanding: flags.demanding,
            allowed,
            own_years: None,
            ignores_auto: flags.auto,
        })
    }

    /// No CA signs such certificates, so the other flags cannot act.
    fn self_signed(kind: PortKind, options: &Options) -> Result<TlsFiles, SettingError> {
        let dir = options.data_dir().join("fixtures").join(match kind {
            PortKind::Client => "client",
            PortKind::Peer => "peer",
        });
        Ok(TlsFiles {
            kind,
            pair: Some(CertifiedPair { cert: dir.join("cert.pem"), key: dir.join("key.pem") }),
            shown: None,
            authorities: None,
            revoked: None,
            demanding: false,
            allowed: AllowedNames::Everybody,
            own_years: Some(options.self_signed_cert_validity.clone()?),
            ignores_auto: false,
        })
    }

    /// All files but that of the CAs.
    pub(super) fn own_files(&self) -> impl Iterator<Item = &Path> {
        let pairs = self.pair.iter().chain(&self.shown).flat_map(|pair| [&pair.cert, &pair.key]);
        pairs.chain(&self.revoked).map(PathBuf::as_path)
    }

    /// Whether a start has yet to make the certificate.
    pub(super) fn is_unmade(&self) -> bool {
        self.own_years.is_some() && !self.own_files().all(Path::exists)
    }

    /// Whether clients are asked for certificates: a CA file is enough for that, as in etcd.
    pub(super) fn asks(&self) -> bool {
        self.demanding || self.authorities.is_some()
    }

    /// TLS for a port of this kind.
    pub(super) fn server(&self, suites: &Suites, rules: CertificateRules) -> Option<ServerTls> {
        let demands = self.asks().then(|| ClientRequirements {
            authorities: CertificateSource::of(self.authorities.clone()),
            revoked: self.revoked.clone(),
            allowed: self.allowed.clone(),
            from_its_host: rules.from_its_host,
            names_users: rules.names_users && self.demanding,
        });
        Some(ServerTls::new(self.pair.clone()?, suites.clone(), demands))
    }

    /// TLS for connections to such ports of other members.
    pub(super) fn client(&self, suites: &Suites) -> Connector {
        let of_servers = match (self.kind, &self.allowed) {
            // The common names of clients are not those of other members.
            (PortKind::Client, AllowedNames::Names(_)) => AllowedNames::Everybody,
            (_, allowed) => allowed.clone(),
        };
        let trust = match &self.authorities {
            _ if self.own_years.is_some() => Trust::Anybody,
            Some(path) => Trust::Signed(path.clone(), of_servers),
            None => Trust::System(of_servers),
        };
        Connector::new(Arc::new(ClientTls::new(self.shown.clone(), suites.clone(), trust)))
    }

    /// The settings in Go's format, for log lines.
    pub(super) fn describe(&self) -> String {
        let path = |path: Option<&PathBuf>| path.map_or(String::new(), |p| p.display().to_string());
        let (pair, shown) = (self.pair.as_ref(), self.shown.as_ref());
        format!(
            "cert = {}, key = {}, client-cert={}, client-key={}, trusted-ca = {}, \
             client-cert-auth = {}, crl-file = {}",
            path(pair.map(|pair| &pair.cert)),
            path(pair.map(|pair| &pair.key)),
            path(shown.map(|pair| &pair.cert)),
            path(shown.map(|pair| &pair.key)),
            path(self.authorities.as_ref()),
            self.demanding,
            path(self.revoked.as_ref())
        )
    }
}

/// What a port requires of client certificates besides a valid signature.
pub(super) struct CertificateRules {
    pub(super) from_its_host: bool,
    pub(super) names_users: bool,
}

/// A certificate with its key, or neither. `why` begins etcd's message for half a pair.
fn pair(files: [&Option<PathBuf>; 2], why: &str) -> Result<Option<CertifiedPair>, String> {
    match files.map(Option::clone) {
        [None, None] => Ok(None),
        [Some(cert), Some(key)] => Ok(Some(CertifiedPair { cert, key })),
        half => {
            let [cert, key] = half.map(Option::unwrap_or_default);
            Err(format!("{why}key: {}, cert: {}]", key.display(), cert.display()))
        }
    }
}

fn allowed(common_names: &[String], hosts: &[String]) -> Result<AllowedNames, SettingError> {
    match (common_names.is_empty(), hosts.is_empty()) {
        (true, true) => Ok(AllowedNames::Everybody),
        (false, true) => Ok(AllowedNames::Names(common_names.to_vec())),
        (true, false) => Ok(AllowedNames::Hosts(hosts.to_vec())),
        (false, false) => Err(SettingError::new(format!(
            "AllowedCNs and AllowedHostnames are mutually exclusive (cns={common_names:?}, \
             hostnames={hosts:?})"
        ))),
    }
}
