//! Before the server starts: creates self-signed certificates, and collects warnings for operators.

use super::super::settings::Settings;
use super::files::{CLIENTS, PEERS, TlsFiles, TlsFlagNames};
use super::suites;
use keel_host::tls::{SelfSigned, key_advice};
use keel_server::Config;
use keel_server::config::{Listen, StartupLine};
use keel_tools::exit::ExitError;
use keel_wire::messages::urls::{origin, split_host_port};
use std::io;

/// Creates self-signed certificates if asked to, reads all certificates once, and adds log lines
/// for operators.
pub(in crate::server) fn prepare(
    settings: &Settings,
    config: &mut Config,
) -> Result<(), ExitError> {
    let clients = TlsFiles::of(settings, &CLIENTS, &config.data_dir)?;
    let peers = TlsFiles::of(settings, &PEERS, &config.data_dir)?;
    let listened = [config.listen_client.clone(), config.listen_client_http.clone()].concat();
    let mut remarks = Vec::new();
    for (names, files, listened) in
        [(&PEERS, &peers, &config.listen_peer), (&CLIENTS, &clients, &listened)]
    {
        remarks.extend(own(settings, names, files, listened)?);
        remarks.extend(unused(names, files, listened));
        remarks.extend(idle(settings, names, files));
        remarks.extend(advice(files));
        remarks.extend(files.unpaired.iter().map(|why| StartupLine {
            warns: true,
            text: "ignoring an incomplete pair of certificate and key, since no port uses TLS",
            fields: vec![("error", why.as_str().into())],
        }));
        if files.pair.is_some() {
            let text = match names.own {
                "peer" => "starting with peer TLS",
                _ => "starting with client TLS",
            };
            let suites =
                settings.text(flag!("cipher-suites")).split(',').filter(|one| !one.is_empty());
            let suites: Vec<&str> = suites.collect();
            let fields =
                vec![("tls-info", files.describe().into()), ("cipher-suites", suites.into())];
            remarks.push(StartupLine { warns: false, text, fields });
        }
    }
    remarks.extend(suites(settings)?.left_out.into_iter().map(|suite| StartupLine {
        warns: true,
        text: "ignoring an insecure cipher suite",
        fields: vec![("cipher-suite", suite.into())],
    }));
    config.remarks.extend(remarks);
    Ok(read_once(config, &clients, &peers)?)
}

/// Creates the member's self-signed certificate, if it is to have one.
fn own(
    settings: &Settings,
    names: &TlsFlagNames,
    files: &TlsFiles,
    listened: &[Listen],
) -> Result<Vec<StartupLine>, ExitError> {
    let warns = |text| StartupLine { warns: true, text, fields: Vec::new() };
    let Some(dir) = files.pair.as_ref().and_then(|pair| pair.cert.parent()).filter(|_| files.own)
    else {
        let ignored: bool = settings.parsed(names.auto)?;
        let text = match names.own {
            "peer" => "ignoring peer auto TLS since certs given",
            _ => "ignoring client auto TLS since certs given",
        };
        return Ok(ignored.then(|| warns(text)).into_iter().collect());
    };
    let mut remarks = Vec::new();
    let years: u32 = settings.parsed(flag!("self-signed-cert-validity"))?;
    if years == 0 {
        let why = "selfSignedCertValidity is invalid,it should be greater than 0";
        return Err(ExitError::new(why));
    }
    let host = |listen: &Listen| split_host_port(&origin(&listen.url)).0.to_owned();
    let hosts: Vec<String> = listened.iter().map(host).collect();
    let made = SelfSigned::in_dir(dir, &hosts, years)?;
    if let Some(until) = made.made_until {
        let until = ("certificate-validity-bound-not-after", until.to_string().into());
        let text = "automatically generate certificates";
        remarks.push(StartupLine { fields: vec![until], ..warns(text) });
        let files = [("created cert file", made.pair.cert), ("created key file", made.pair.key)];
        for (text, path) in files {
            let fields = vec![("path", path.display().to_string().into())];
            remarks.push(StartupLine { warns: false, text, fields });
        }
    }
    Ok(remarks)
}

/// Warnings about flags for client certificates if clients are not asked for any. etcd ignores such
/// flags silently.
fn idle(settings: &Settings, names: &TlsFlagNames, files: &TlsFiles) -> Vec<StartupLine> {
    let mut flags = vec![names.revoked];
    if files.own {
        flags.extend([names.authorities, names.demanding, names.hosts, names.common_names]);
    } else if names.own == CLIENTS.own {
        // For peers, they also apply to the servers that this member connects to.
        flags.extend([names.hosts, names.common_names]);
    }
    let is_set = |flag: &&str| !matches!(settings.text(flag), "" | "false");
    let remark = |flag: &str| StartupLine {
        warns: true,
        text: "clients are not asked for certificates; ignoring a flag about them",
        fields: vec![("flag", flag.into())],
    };
    flags.into_iter().filter(is_set).filter(|_| !files.asks()).map(remark).collect()
}

/// Advice about the keys of this member's certificates.
fn advice(files: &TlsFiles) -> Vec<StartupLine> {
    let shown = files.shown.as_ref().filter(|shown| files.pair.as_ref() != Some(*shown));
    let pairs = files.pair.iter().chain(shown);
    let advice = pairs.filter_map(|pair| {
        let fields = vec![("cert-file", pair.cert.display().to_string().into())];
        Some(StartupLine { warns: true, text: key_advice(&pair.cert)?, fields })
    });
    advice.collect()
}

/// Warnings about plaintext URLs if there are certificates.
fn unused(names: &TlsFlagNames, files: &TlsFiles, listened: &[Listen]) -> Vec<StartupLine> {
    let (key, given, demanding) = match names.own {
        "peer" => (
            "peer-url",
            "scheme is HTTP while key and cert files are present; ignoring key and cert files",
            "scheme is HTTP while --peer-client-cert-auth is enabled; ignoring client cert auth for \
             this URL",
        ),
        _ => (
            "client-url",
            "scheme is http or unix while key and cert files are present; ignoring key and cert files",
            "scheme is http or unix while --client-cert-auth is enabled; ignoring client cert auth for \
             this URL",
        ),
    };
    let mut remarks = Vec::new();
    for listen in listened.iter().filter(|listen| !listen.is_secure()) {
        let conditions = [(files.pair.is_some(), given), (files.demanding, demanding)];
        for (_, text) in conditions.into_iter().filter(|(is_set, _)| *is_set) {
            let fields = vec![(key, listen.url.as_str().into())];
            remarks.push(StartupLine { warns: true, text, fields });
        }
    }
    remarks
}

/// Reads the files that will be needed, so that errors appear before the first handshake, and
/// that there are contents to keep if a file is half replaced at that moment.
fn read_once(config: &Config, clients: &TlsFiles, peers: &TlsFiles) -> io::Result<()> {
    if config.listeners().any(|(_, listen)| listen.is_secure()) {
        for server in config.tls.clients.iter().chain(&config.tls.metrics) {
            server.config(None)?;
        }
    }
    // These connections may never be needed, and each reports its own error.
    for (client, files) in [(&config.tls.to_clients, clients), (&config.tls.to_peers, peers)] {
        if let Some(client) = client.as_ref().filter(|_| files.shown.is_some()) {
            client.check().ok();
        }
    }
    if let Some(server) = &config.tls.peers {
        server.config(None)?;
    }
    match &config.tls.to_peers {
        Some(client) if peers.authorities.is_some() => client.check(),
        _ => Ok(()),
    }
}
