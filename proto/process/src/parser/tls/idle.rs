//! Refuses TLS flags that cannot act. etcd ignores them, and serves a port that its operator takes for closed.

use super::files::TlsFiles;
use crate::parser::flags::CLIENT_NAMES;
use crate::parser::settings::Settings;
use keel_host::settings::SettingError;
use keel_server::Config;

/// The names of the flags for one kind of port.
struct FlagNames {
    auto: &'static str,
    cert: &'static str,
    key: &'static str,
    authorities: &'static str,
    demand: &'static str,
    /// These say which certificates pass, and so need a port that asks for one.
    filters: &'static [&'static str],
    /// These check the other end of this member's own connections.
    dialling: &'static [&'static str],
}

const CLIENTS: FlagNames = FlagNames {
    auto: flag!("auto-tls"),
    cert: flag!("cert-file"),
    key: flag!("key-file"),
    authorities: flag!("trusted-ca-file"),
    demand: flag!("client-cert-auth"),
    filters: &[flag!("client-cert-allowed-hostname"), CLIENT_NAMES, flag!("client-crl-file")],
    dialling: &[],
};

const PEERS: FlagNames = FlagNames {
    auto: flag!("peer-auto-tls"),
    cert: flag!("peer-cert-file"),
    key: flag!("peer-key-file"),
    authorities: flag!("peer-trusted-ca-file"),
    demand: flag!("peer-client-cert-auth"),
    filters: &[
        flag!("peer-cert-allowed-cn"),
        flag!("peer-cert-allowed-hostname"),
        flag!("peer-crl-file"),
    ],
    dialling: &["PeerTLSInfo.ServerName"],
};

/// A peer certificate may stand beside a plain peer URL: a cluster turns TLS on in two rounds, and in the first its
/// members only learn to dial with it.
pub(super) fn refuse(
    settings: &Settings,
    config: &Config,
    clients: &TlsFiles,
    peers: &TlsFiles,
) -> Result<(), SettingError> {
    if !config.listeners().any(|(_, listen)| listen.is_secure()) {
        let FlagNames { auto, cert, authorities, demand, filters, .. } = CLIENTS;
        let urls = settings.spelling(flag!("listen-client-urls"));
        let remedy = format!("no client URL has TLS: write https:// in {urls}");
        refuse_any(settings, &[&[demand, authorities, cert, auto], filters].concat(), &remedy)?;
    }
    refuse_at_port(settings, clients, &CLIENTS)?;
    refuse_at_port(settings, peers, &PEERS)
}

fn refuse_at_port(
    settings: &Settings,
    files: &TlsFiles,
    names: &FlagNames,
) -> Result<(), SettingError> {
    let [auto, cert, key, authorities] =
        [names.auto, names.cert, names.key, names.authorities].map(|name| settings.spelling(name));
    let rules = [&[names.demand], names.filters].concat();
    if files.own_years.is_some() {
        let remedy = format!("{auto} checks no certificate: replace that with {cert} and {key}");
        refuse_any(settings, &[&rules[..], &[names.authorities], names.dialling].concat(), &remedy)
    } else if files.pair.is_none() {
        refuse_any(settings, &rules, &format!("the port has no TLS: add {cert} and {key}"))
    } else if !files.asks() {
        let remedy = format!("callers are not asked for a certificate: add {authorities}");
        refuse_any(settings, names.filters, &remedy)
    } else {
        Ok(())
    }
}

fn refuse_any(settings: &Settings, flags: &[&str], remedy: &str) -> Result<(), SettingError> {
    match flags.iter().find(|flag| settings.is_changed(flag)) {
        Some(flag) => {
            let place = settings.place(flag);
            Err(SettingError::new(format!("{place} cannot act, since {remedy}, or leave it out")))
        }
        None => Ok(()),
    }
}
