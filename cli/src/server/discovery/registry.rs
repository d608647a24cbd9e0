//! `--discovery-token`: the members of a new cluster find each other through a running one.

use keel_host::settings::endpoint::{Address, TlsSettings};
use keel_process::parser::discovery::{endpoints, tls_flags};
use keel_process::parser::{Options, logs, own_member_list};
use keel_server::registry::Registry;
use keel_tools::exit::ExitError;
use keel_wire::messages::initial_cluster::{InitialCluster, member_id};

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
    Ok(keel_runtime_tokio::internal::meet(&registry, tls, &logs(options)?.0, id, &me.to_string())?)
}
