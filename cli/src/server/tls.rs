//! The TLS flags: which files secure which ports, and checks for contradictions.
//!
//! Nothing is read here before the server starts: a health check must not create certificates for
//! it.

mod files;
mod prepare;

pub(super) use prepare::prepare;

use super::file::CLIENT_SKIPS_HOST;
use super::settings::Settings;
use files::{CLIENTS, CertificateRules, PEERS, TlsFiles};
use keel_host::tls::{ClientTls, Connector, Credentials, Suites, Trust};
use keel_server::Config;
use keel_server::config::Listen;
use keel_tools::exit::ExitError;
use std::sync::Arc;

fn suites(settings: &Settings) -> Result<Suites, ExitError> {
    let text = |name| settings.text(name);
    let suites = Suites::of(
        text(flag!("cipher-suites")),
        text(flag!("tls-min-version")),
        text(flag!("tls-max-version")),
    );
    suites.map_err(ExitError::new)
}

/// Adds TLS to the configuration, as the flags say.
pub(super) fn secured(settings: &Settings, config: Config) -> Result<Config, ExitError> {
    let suites = suites(settings)?;
    let clients = TlsFiles::of(settings, &CLIENTS, &config.data_dir)?;
    let peers = TlsFiles::of(settings, &PEERS, &config.data_dir)?;
    refuse_what_has_no_certificate(&config, &clients, &peers)?;
    refuse_both_at_one_address(&config)?;
    let skips: bool = settings.parsed(flag!("peer-skip-client-san-verification"))?;
    let of_clients = CertificateRules { from_its_host: false, names_users: true };
    // In etcd, too, a client that reads metrics has to connect from a host in its certificate.
    let from_its_host = !settings.parsed::<bool>(CLIENT_SKIPS_HOST)?;
    let of_metrics = CertificateRules { from_its_host, names_users: false };
    let of_peers = CertificateRules { from_its_host: !skips, names_users: false };
    let tls = Credentials {
        clients: clients.server(&suites, of_clients).map(|server| Arc::new(server) as _),
        metrics: clients.server(&suites, of_metrics).map(|server| Arc::new(server) as _),
        peers: peers.server(&suites, of_peers).map(|server| Arc::new(server) as _),
        to_peers: Some(to_peers(settings, &peers, &suites)),
        to_clients: Some(clients.client(&suites)),
    };
    Ok(Config { tls, ..config })
}

/// Discovered members have to present a certificate for the domain, as in etcd, unless there is a
/// CA file for peers.
fn to_peers(settings: &Settings, peers: &TlsFiles, suites: &Suites) -> Connector {
    let connector = peers.client(suites);
    let domain = settings.text(flag!("discovery-srv"));
    let named = !domain.is_empty() && settings.text(flag!("initial-cluster")).contains("https://");
    if named && settings.text(flag!("peer-trusted-ca-file")).is_empty() {
        return connector.expecting(domain.trim_end_matches('.'));
    }
    connector
}

fn refuse_what_has_no_certificate(
    config: &Config,
    clients: &TlsFiles,
    peers: &TlsFiles,
) -> Result<(), ExitError> {
    let secure = |listens: &[Listen]| listens.iter().find(|listen| listen.is_secure()).cloned();
    if clients.pair.is_none() {
        let url = secure(&config.listen_client).or_else(|| secure(&config.listen_client_http));
        if let Some(Listen { url, .. }) = url {
            return Err(ExitError::new(format!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} with \
                 HTTPS scheme"
            )));
        }
        if secure(&config.listen_metrics).is_some() {
            return Err(ExitError::new(
                "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure \
                 url",
            ));
        }
    }
    match secure(&config.listen_peer) {
        Some(Listen { addr, .. }) if peers.pair.is_none() => Err(ExitError::new(format!(
            "cannot listen on TLS for {addr}: KeyFile and CertFile are not presented; name them with \
             --peer-cert-file and --peer-key-file"
        ))),
        _ => Ok(()),
    }
}

/// Other URLs than those for clients have a listener each, and the kernel would choose one at
/// random. With port 0, each has a port of its own.
fn refuse_both_at_one_address(config: &Config) -> Result<(), ExitError> {
    let all = || {
        let all = config.listeners().map(|(_, listen)| listen).chain(&config.listen_peer);
        all.filter(|listen| !listen.has_any_port())
    };
    let pages = config.listen_client_http.iter();
    let twice = pages.filter(|one| config.listen_client.iter().any(|other| other.addr == one.addr));
    if let Some(Listen { url, .. }) = twice.into_iter().next() {
        return Err(ExitError::new(format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {url}"
        )));
    }
    for one in all().filter(|listen| listen.is_secure()) {
        let twin = all().find(|other| other.addr == one.addr && !other.is_secure());
        if let Some(twin) = twin {
            return Err(ExitError::new(format!(
                "{} and {} have the same address, but only one of them uses TLS",
                one.url, twin.url
            )));
        }
    }
    Ok(())
}

/// The configuration for a health check of this server. It accepts any certificate, since it knows
/// the port.
pub(super) fn to_itself(settings: &Settings, mut config: Config) -> Result<Config, ExitError> {
    let clients = TlsFiles::of(settings, &CLIENTS, &config.data_dir)?;
    let client = ClientTls::new(clients.shown, suites(settings)?, Trust::Anybody);
    config.tls.to_clients = Some(Connector::new(Arc::new(client)));
    Ok(config)
}
