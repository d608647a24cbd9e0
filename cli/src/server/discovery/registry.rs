//! `--discovery-token`: the members of a new cluster find each other through a running one.

use crate::server::log::logs;
use crate::server::settings::Settings;
use keel_host::tls::Connector;
use keel_server::registry::Registry;
use keel_tools::connection::{TlsFlags, TlsSettings};
use keel_tools::exit::ExitError;
use keel_wire::messages::initial_cluster::{InitialCluster, member_id};

/// The members, in the format of `--initial-cluster`, once all have registered.
pub(super) fn members(settings: &Settings) -> Result<String, ExitError> {
    if settings.text(flag!("initial-cluster-state")) == "existing" {
        return Err(ExitError::new(
            "discovery URL should not be set when joining existing initial cluster",
        ));
    }
    let (name, token) = (settings.text(flag!("name")), settings.text(flag!("discovery-token")));
    let urls = settings.text(flag!("initial-advertise-peer-urls")).split(',');
    let urls: Vec<String> = urls.map(|url| format!("{name}={}", url.trim())).collect();
    let me = InitialCluster::parse(&urls.join(","))?;
    let id = member_id(me.urls_of(name)?, token);

    let (endpoints, tls) = reached(settings)?;
    let user = settings.text(flag!("discovery-user")).to_owned();
    let registry = Registry {
        endpoints,
        token: token.to_owned(),
        user: (!user.is_empty())
            .then(|| (user, settings.text(flag!("discovery-password")).to_owned())),
        dial: settings.duration(flag!("discovery-dial-timeout"))?,
        request_timeout: settings.duration(flag!("discovery-request-timeout"))?,
    };
    Ok(keel_runtime_tokio::meet(&registry, tls, &logs(settings)?.0, id, &me.to_string())?)
}

/// The URLs of the running cluster, and TLS for connections to it. The flags are those of etcd's
/// client.
fn reached(settings: &Settings) -> Result<(Vec<String>, Option<Connector>), ExitError> {
    let file = |flag| Some(settings.text(flag)).filter(|file| !file.is_empty());
    let secure = TlsSettings::of(TlsFlags {
        cert: file(flag!("discovery-cert")),
        key: file(flag!("discovery-key")),
        cacert: file(flag!("discovery-cacert")),
        plain: settings.parsed(flag!("discovery-insecure-transport"))?,
        blind: settings.parsed(flag!("discovery-insecure-skip-tls-verify"))?,
        domain: None,
    })?;
    let (mut urls, mut tls) = (Vec::new(), None);
    for endpoint in settings.text(flag!("discovery-endpoints")).split(',').map(str::trim) {
        if endpoint.is_empty() {
            return Err(ExitError::new("--discovery-endpoints must not contain empty endpoints"));
        }
        let address = secure.address(endpoint)?;
        urls.push(address.url());
        tls = tls.or(address.tls);
    }
    Ok((urls, tls))
}
