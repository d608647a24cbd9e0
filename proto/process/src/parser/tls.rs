//! The TLS flags: which files secure which ports, and checks for contradictions.
//!
//! Only `prepare` reads or creates certificates.

mod files;
mod idle;
mod prepare;

use super::flags::{FlagText, Options};
use files::{CertificateRules, PortFlags, TlsFiles};
use keel_host::settings::SettingError;
use keel_host::settings::endpoint::{TlsFlags, TlsSettings, refuse_credentials};
use keel_host::tls::{ClientTls, Connector, Credentials, Suites, Trust, authorities};
use keel_server::Config;
use keel_server::config::Listen;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The TLS settings of all ports.
pub(super) struct PortsTls {
    suites: Suites,
    clients: TlsFiles,
    peers: TlsFiles,
}

impl PortsTls {
    /// Checks that the flags fit each other, and the ports of `config`.
    pub(super) fn of(options: &Options, config: &Config) -> Result<PortsTls, SettingError> {
        let suites =
            Suites::of(&options.cipher_suites, &options.tls_min_version, &options.tls_max_version)?;
        let clients = TlsFiles::of(PortFlags::of_clients(options), options)?;
        let peers = TlsFiles::of(PortFlags::of_peers(options), options)?;
        refuse_what_has_no_certificate(config, &clients, &peers)?;
        idle::refuse(&options.written, config, &clients, &peers)?;
        refuse_both_at_one_address(config)?;
        Ok(PortsTls { suites, clients, peers })
    }

    /// The credentials, which read their files when they are first used.
    pub(super) fn credentials(&self, options: &Options) -> Credentials {
        let PortsTls { suites, clients, peers } = self;
        let of_clients = CertificateRules { from_its_host: false, names_users: true };
        // In etcd, too, a client that reads metrics has to connect from a host in its certificate.
        let from_its_host = !options.skip_client_san_verification;
        let of_metrics = CertificateRules { from_its_host, names_users: false };
        let from_its_host = !options.peer_skip_client_san_verification;
        let of_peers = CertificateRules { from_its_host, names_users: false };
        Credentials {
            clients: clients.server(suites, of_clients).map(|server| Arc::new(server) as _),
            metrics: clients.server(suites, of_metrics).map(|server| Arc::new(server) as _),
            peers: peers.server(suites, of_peers).map(|server| Arc::new(server) as _),
            to_peers: Some(to_peers(options, peers.client(suites))),
            to_clients: Some(clients.client(suites)),
        }
    }

    /// The files of all ports but those of CAs, also of certificates that the server would make.
    pub(super) fn own_files(&self) -> impl Iterator<Item = &Path> {
        [&self.clients, &self.peers].into_iter().flat_map(TlsFiles::own_files)
    }

    /// For a health check of this server. It accepts any certificate, since it knows the port.
    pub(super) fn to_itself(&self) -> Connector {
        let (shown, suites) = (self.clients.shown.clone(), self.suites.clone());
        Connector::new(Arc::new(ClientTls::new(shown, suites, Trust::Anybody)))
    }
}

/// Parses `--self-signed-cert-validity`.
pub(super) fn years(flag: FlagText<'_>) -> Result<u32, SettingError> {
    match flag.plain()? {
        0 => {
            Err(SettingError::new("selfSignedCertValidity is invalid,it should be greater than 0"))
        }
        years => Ok(years),
    }
}

/// Discovered members have to present a certificate for the domain, as in etcd, unless there is a
/// CA file for peers.
fn to_peers(options: &Options, connector: Connector) -> Connector {
    let has_tls = options.initial_cluster.as_ref().is_some_and(|list| list.contains("https://"));
    let is_asked = has_tls && options.peer_trusted_ca_file.is_none();
    let domain = options.discovery_srv.as_ref().filter(|_| is_asked);
    match domain.or(options.peer_server_name.as_ref()) {
        Some(name) => connector.expecting(name.trim_end_matches('.')),
        None => connector,
    }
}

fn refuse_what_has_no_certificate(
    config: &Config,
    clients: &TlsFiles,
    peers: &TlsFiles,
) -> Result<(), SettingError> {
    let secure = |listens: &[Listen]| listens.iter().find(|listen| listen.is_secure()).cloned();
    if clients.pair.is_none() {
        let url = secure(&config.listen_client).or_else(|| secure(&config.listen_client_http));
        if let Some(Listen { url, .. }) = url {
            return Err(SettingError::new(format!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} with \
                 HTTPS scheme"
            )));
        }
        if secure(&config.listen_metrics).is_some() {
            return Err(SettingError::new(
                "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure \
                 url",
            ));
        }
    }
    match secure(&config.listen_peer) {
        Some(Listen { addr, .. }) if peers.pair.is_none() => Err(SettingError::new(format!(
            "cannot listen on TLS for {addr}: KeyFile and CertFile are not presented; name them with \
             --peer-cert-file and --peer-key-file"
        ))),
        _ => Ok(()),
    }
}

/// Other URLs than those for clients have a listener each, and the kernel would choose one at
/// random. With port 0, each has a port of its own.
fn refuse_both_at_one_address(config: &Config) -> Result<(), SettingError> {
    let all = || {
        let all = config.listeners().map(|(_, listen)| listen).chain(&config.listen_peer);
        all.filter(|listen| !listen.has_any_port())
    };
    let pages = config.listen_client_http.iter();
    let twice = pages.filter(|one| config.listen_client.iter().any(|other| other.addr == one.addr));
    if let Some(Listen { url, .. }) = twice.into_iter().next() {
        return Err(SettingError::new(format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {url}"
        )));
    }
    for one in all().filter(|listen| listen.is_secure()) {
        let twin = all().find(|other| other.addr == one.addr && !other.is_secure());
        if let Some(twin) = twin {
            return Err(SettingError::new(format!(
                "{} and {} have the same address, but only one of them uses TLS",
                one.url, twin.url
            )));
        }
    }
    Ok(())
}

/// Checks the flags with which this member is a client of another cluster, without reading their files.
pub(super) fn check_client<'a>(
    flags: TlsFlags<'_>,
    mut endpoints: impl Iterator<Item = &'a str>,
) -> Result<(), SettingError> {
    let asks_for_tls = !flags.plain || flags.cacert.is_some() || flags.cert.is_some();
    // Half a pair is refused before any file is read.
    let (cert, key) =
        (flags.cert.filter(|_| flags.key.is_none()), flags.key.filter(|_| flags.cert.is_none()));
    let tls = TlsSettings::of(TlsFlags { cert, key, cacert: None, plain: !asks_for_tls, ..flags })?;
    endpoints.try_for_each(|endpoint| {
        refuse_credentials(endpoint)?;
        match tls.address(endpoint)?.tls {
            None if asks_for_tls => Err(SettingError::new(format!(
                "the flags for TLS to {endpoint} cannot act: write https://, or leave them out"
            ))),
            _ => Ok(()),
        }
    })
}

/// Whether a peer needs a certificate that a client does not have. Reads the files of the CAs.
pub(super) fn are_peers_restricted(options: &Options) -> bool {
    let has_names =
        !options.peer_cert_allowed_cn.is_empty() || !options.peer_cert_allowed_hostname.is_empty();
    // TLS reports a file that cannot be read. Here it proves no restriction.
    let read = |file: &Option<PathBuf>| file.as_deref().map_or(Ok(Vec::new()), authorities);
    let has_own_authorities =
        || match (read(&options.peer_trusted_ca_file), read(&options.trusted_ca_file)) {
            (Ok(peers), Ok(clients)) => {
                !peers.is_empty() && !peers.iter().any(|authority| clients.contains(authority))
            }
            _ => false,
        };
    let is_plain = options.listen_peer_urls.iter().any(|listen| listen.url.starts_with("http://"));
    !is_plain && (has_names || has_own_authorities())
}
