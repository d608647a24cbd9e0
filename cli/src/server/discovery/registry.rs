//! `--discovery-token`: the members of a new cluster find each other through a running one.

use crate::server::config::own_member_list;
use crate::server::flags::Options;
use crate::server::log::logs;
use crate::server::tls::check_client;
use keel_server::config::InitialMembership;
use keel_server::registry::Registry;
use keel_tools::connection::{Address, TlsFlags, TlsSettings};
use keel_tools::exit::ExitError;
use keel_wire::messages::initial_cluster::{InitialCluster, member_id};

/// Refuses flags with which a new member could not register.
pub(super) fn check(options: &Options) -> Result<(), ExitError> {
    if options.initial_cluster_state == InitialMembership::Existing {
        return Err(ExitError::new(
            "discovery URL should not be set when joining existing initial cluster",
        ));
    }
    if endpoints(options).any(str::is_empty) {
        return Err(ExitError::new("--discovery-endpoints must not contain empty endpoints"));
    }
    check_client(tls_flags(options), endpoints(options))
}

/// The members, in the format of `--initial-cluster`, once all have registered.
pub(super) fn members(options: &Options, token: &str) -> Result<String, ExitError> {
    let me = InitialCluster::parse(&own_member_list(options))?;
    let id = member_id(me.urls_of(&options.name)?, token);
    let tls = TlsSettings::of(tls_flags(options))?;
    let addresses = endpoints(options).map(|it| tls.address(it)).collect::<Result<Vec<_>, _>>()?;
    let registry = Registry {
        endpoints: addresses.iter().map(Address::url).collect(),
        token: token.to_owned(),
        user: options.discovery_user.clone().map(|user| (user, options.discovery_password.clone())),
        dial: options.discovery_dial_timeout,
        request_timeout: options.discovery_request_timeout,
    };
    let tls = addresses.into_iter().find_map(|address| address.tls);
    Ok(keel_runtime_tokio::meet(&registry, tls, &logs(options)?.0, id, &me.to_string())?)
}

fn endpoints(options: &Options) -> impl Iterator<Item = &str> {
    options.discovery_endpoints.iter().flat_map(|list| list.split(',')).map(str::trim)
}

/// The flags are those of etcd's client.
fn tls_flags(options: &Options) -> TlsFlags<'_> {
    TlsFlags {
        cert: options.discovery_cert.as_deref(),
        key: options.discovery_key.as_deref(),
        cacert: options.discovery_cacert.as_deref(),
        plain: options.discovery_insecure_transport,
        blind: options.discovery_insecure_skip_tls_verify,
        domain: options.discovery_server_name.as_deref(),
    }
}
