//! Finds the members of a new cluster if `--initial-cluster` does not name them.
//!
//! ```text
//!   --discovery-srv     domain    a domain's DNS records name them
//!   --discovery-token   registry  they find each other through a running cluster
//! ```

mod domain;
mod registry;

use keel_process::parser::Options;
use keel_process::parser::discovery::has_begun;
use keel_tools::exit::ExitError;

/// Sets `--initial-cluster` to the discovered members; `false` without discovery. A member that has
/// started before discovers nothing, as in etcd.
pub(super) fn find_members(options: &mut Options) -> Result<bool, ExitError> {
    options.initial_cluster = Some(match (&options.discovery_srv, &options.discovery_token) {
        (None, None) => return Ok(false),
        _ if has_begun(options)? => return Ok(false),
        (Some(domain), _) => domain::members(options, domain)?,
        (None, Some(token)) => {
            options.initial_cluster_token.clone_from(token);
            registry::members(options, token)?
        }
    });
    Ok(true)
}
