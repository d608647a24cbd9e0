//! Before the server starts: creates self-signed certificates, and collects warnings for operators.

use super::PortsTls;
use super::files::{PortKind, TlsFiles};
use crate::parser::flags::Options;
use keel_host::settings::SettingError;
use keel_host::tls::{SelfSigned, key_advice};
use keel_server::Config;
use keel_server::config::{Listen, StartupLine};
use keel_wire::messages::urls::{origin, split_host_port};
use std::io;

impl PortsTls {
    /// Creates self-signed certificates if asked to, reads all certificates once, and adds log lines
    /// for operators.
    pub(in crate::parser) fn prepare(
        &self,
        options: &Options,
        config: &mut Config,
    ) -> Result<(), SettingError> {
        let PortsTls { suites, clients, peers } = self;
        let listened = [config.listen_client.clone(), config.listen_client_http.clone()].concat();
        let remarks = &mut config.remarks;
        for (files, listened) in [(peers, &config.listen_peer), (clients, &listened)] {
            remarks.extend(own(files, listened)?);
            remarks.extend(unused(files, listened));
            remarks.extend(advice(files));
            remarks.extend(files.pair.is_some().then(|| starting(options, files)));
        }
        remarks.extend(suites.left_out.iter().map(|suite| StartupLine {
            warns: true,
            text: "ignoring an insecure cipher suite",
            fields: vec![("cipher-suite", suite.as_str().into())],
        }));
        Ok(self.read_once(config)?)
    }

    /// Reads the files that will be needed, so that errors appear before the first handshake, and
    /// that there are contents to keep if a file is half replaced at that moment.
    pub(in crate::parser) fn read_once(&self, config: &Config) -> io::Result<()> {
        let PortsTls { clients, peers, .. } = self;
        if !clients.is_unmade() && config.listeners().any(|(_, listen)| listen.is_secure()) {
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
        if let Some(server) = config.tls.peers.as_ref().filter(|_| !peers.is_unmade()) {
            server.config(None)?;
        }
        match &config.tls.to_peers {
            Some(client) if peers.authorities.is_some() => client.check(),
            _ => Ok(()),
        }
    }
}

fn starting(options: &Options, files: &TlsFiles) -> StartupLine {
    let text = match files.kind {
        PortKind::Peer => "starting with peer TLS",
        PortKind::Client => "starting with client TLS",
    };
    let suites = options.cipher_suites.split(',').filter(|one| !one.is_empty()).collect();
    let fields = vec![("tls-info", files.describe().into()), ("cipher-suites", suites)];
    StartupLine { warns: false, text, fields }
}

/// Creates the member's self-signed certificate, if it is to have one.
fn own(files: &TlsFiles, listened: &[Listen]) -> Result<Vec<StartupLine>, SettingError> {
    let warns = |text| StartupLine { warns: true, text, fields: Vec::new() };
    let dir = files.pair.as_ref().and_then(|pair| pair.cert.parent());
    let Some((dir, years)) = dir.zip(files.own_years) else {
        let text = match files.kind {
            PortKind::Peer => "ignoring peer auto TLS since certs given",
            PortKind::Client => "ignoring client auto TLS since certs given",
        };
        return Ok(files.ignores_auto.then(|| warns(text)).into_iter().collect());
    };
    let mut remarks = Vec::new();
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
fn unused(files: &TlsFiles, listened: &[Listen]) -> Vec<StartupLine> {
    let (key, given, demanding) = match files.kind {
        PortKind::Peer => (
            "peer-url",
            "scheme is HTTP while key and cert files are present; ignoring key and cert files",
            "scheme is HTTP while --peer-client-cert-auth is enabled; ignoring client cert auth for \
             this URL",
        ),
        PortKind::Client => (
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
