//! The TLS flags of one kind of port. Those for clients and for peers differ only in their names.

use super::super::file::CLIENT_NAMES;
use super::super::settings::Settings;
use super::super::values;
use keel_host::tls::{
    AllowedNames, CertificateSource, CertifiedPair, ClientRequirements, ClientTls, Connector,
    ServerTls, Suites, Trust,
};
use keel_tools::exit::ExitError;
use keel_wire::messages::urls::target;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The TLS settings of one kind of port.
#[derive(Debug)]
pub(super) struct TlsFiles {
    /// The server certificate.
    pub(super) pair: Option<CertifiedPair>,
    /// The client certificate for such ports of other members.
    pub(super) shown: Option<CertifiedPair>,
    pub(super) authorities: Option<PathBuf>,
    revoked: Option<PathBuf>,
    /// Whether clients must have certificates.
    pub(super) demanding: bool,
    allowed: AllowedNames,
    /// The names that other members must have at such ports. The common names of clients are not among them.
    of_servers: AllowedNames,
    /// Whether the certificate is self-signed.
    pub(super) own: bool,
    /// Errors about a certificate without its key, or the other way round, where neither is needed.
    pub(super) unpaired: Vec<String>,
}

/// The names of the flags for one kind of port.
pub(super) struct TlsFlagNames {
    /// The directory for self-signed certificates.
    pub(super) own: &'static str,
    /// The flags with the URLs of such ports, if the certificates are for nothing else.
    listens: &'static [&'static str],
    pub(super) auto: &'static str,
    pair: [&'static str; 2],
    shown: [&'static str; 2],
    pub(super) authorities: &'static str,
    pub(super) revoked: &'static str,
    pub(super) demanding: &'static str,
    pub(super) common_names: &'static str,
    pub(super) hosts: &'static str,
}

pub(super) const CLIENTS: TlsFlagNames = TlsFlagNames {
    own: "client",
    listens: &[
        flag!("listen-client-urls"),
        flag!("listen-client-http-urls"),
        flag!("listen-metrics-urls"),
    ],
    auto: flag!("auto-tls"),
    pair: [flag!("cert-file"), flag!("key-file")],
    shown: [flag!("client-cert-file"), flag!("client-key-file")],
    authorities: flag!("trusted-ca-file"),
    revoked: flag!("client-crl-file"),
    demanding: flag!("client-cert-auth"),
    common_names: CLIENT_NAMES,
    hosts: flag!("client-cert-allowed-hostname"),
};

pub(super) const PEERS: TlsFlagNames = TlsFlagNames {
    own: "peer",
    listens: &[],
    auto: flag!("peer-auto-tls"),
    pair: [flag!("peer-cert-file"), flag!("peer-key-file")],
    shown: [flag!("peer-client-cert-file"), flag!("peer-client-key-file")],
    authorities: flag!("peer-trusted-ca-file"),
    revoked: flag!("peer-crl-file"),
    demanding: flag!("peer-client-cert-auth"),
    common_names: flag!("peer-cert-allowed-cn"),
    hosts: flag!("peer-cert-allowed-hostname"),
};

impl TlsFiles {
    pub(super) fn of(
        settings: &Settings,
        names: &TlsFlagNames,
        data_dir: &Path,
    ) -> Result<TlsFiles, ExitError> {
        let file = |name| Some(settings.text(name)).filter(|path| !path.is_empty());
        let pair = |[cert, key]: [&'static str; 2]| match (file(cert), file(key)) {
            (None, None) => Ok(None),
            (Some(cert), Some(key)) => {
                Ok(Some(CertifiedPair { cert: cert.into(), key: key.into() }))
            }
            (cert, key) => Err((key.unwrap_or_default(), cert.unwrap_or_default())),
        };
        let given = pair(names.pair).map_err(|(key, cert)| {
            let why = "KeyFile and CertFile must both be present";
            format!("{why}[key: {key}, cert: {cert}]")
        });
        let shown = pair(names.shown).map_err(|(key, cert)| {
            let why = "ClientKeyFile and ClientCertFile must both be present or both absent";
            format!("{why}: key: {key}, cert: {cert}]")
        });
        let secure = |flag: &&str| {
            settings.text(flag).split(',').any(|url| target(url.trim()).is_some_and(|(tls, _)| tls))
        };
        let needed = names.listens.is_empty() || names.listens.iter().any(secure);
        let mut unpaired = Vec::new();
        let mut settled = |pair: Result<Option<CertifiedPair>, String>| match pair {
            Err(why) if needed => Err(ExitError::new(why)),
            Err(why) => {
                unpaired.push(why);
                Ok(None)
            }
            Ok(pair) => Ok(pair),
        };
        let (given, shown) = (settled(given)?, settled(shown)?);
        if given.is_none() && settings.parsed(names.auto)? {
            let dir = data_dir.join("fixtures").join(names.own);
            // As in etcd, the other flags do not count then: no CA signs such certificates.
            return Ok(TlsFiles {
                pair: Some(CertifiedPair { cert: dir.join("cert.pem"), key: dir.join("key.pem") }),
                shown: None,
                authorities: None,
                revoked: None,
                demanding: false,
                allowed: AllowedNames::Everybody,
                of_servers: AllowedNames::Everybody,
                own: true,
                unpaired,
            });
        }
        let allowed = match allowed(settings, names) {
            // As in etcd, rules that no port uses may contradict each other.
            Err(_) if !needed || given.is_none() => AllowedNames::Everybody,
            allowed => allowed?,
        };
        let of_servers = match allowed {
            AllowedNames::Names(_) if names.own == CLIENTS.own => AllowedNames::Everybody,
            _ => allowed.clone(),
        };
        Ok(TlsFiles {
            shown: shown.or_else(|| given.clone()),
            pair: given,
            authorities: file(names.authorities).map(PathBuf::from),
            revoked: file(names.revoked).map(PathBuf::from),
            demanding: settings.parsed(names.demanding)?,
            allowed,
            of_servers,
            own: false,
            unpaired,
        })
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
        let trust = match &self.authorities {
            _ if self.own => Trust::Anybody,
            Some(path) => Trust::Signed(path.clone(), self.of_servers.clone()),
            None => Trust::System(self.of_servers.clone()),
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

fn allowed(settings: &Settings, names: &TlsFlagNames) -> Result<AllowedNames, ExitError> {
    let [common_names, hosts] =
        [names.common_names, names.hosts].map(|flag| values::names(settings.text(flag)));
    match (common_names.is_empty(), hosts.is_empty()) {
        (true, true) => Ok(AllowedNames::Everybody),
        (false, true) => Ok(AllowedNames::Names(common_names)),
        (true, false) => Ok(AllowedNames::Hosts(hosts)),
        (false, false) => Err(ExitError::new(format!(
            "AllowedCNs and AllowedHostnames are mutually exclusive (cns={common_names:?}, \
             hostnames={hosts:?})"
        ))),
    }
}
