//! The gRPC method for each path.

use crate::rpcs;
use keel_wire::messages::pb::DESCRIPTORS;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use std::sync::LazyLock;

static SCHEMA: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).expect("the schema was compiled with us"));

/// The prefix of all paths.
pub(super) const ROOT: &str = "/v3/";

/// The start of the paths in early releases, which clients may still use.
pub(super) const OLD_ROOT: &str = "/v3beta/";

/// The prefix of all paths, and the former one.
const ROOTS: [&str; 2] = [ROOT, OLD_ROOT];

/// Whether the gateway serves a path.
pub(in crate::api) fn is_gateway_path(path: &str) -> bool {
    path == ROOT.trim_end_matches('/') || ROOTS.iter().any(|root| path.starts_with(root))
}

/// The method for a path.
pub(super) fn route(path: &str) -> Option<MethodDescriptor> {
    let path = ROOTS.iter().find_map(|root| path.strip_prefix(root))?;
    let rpc = rpcs::find_by_route(path)?;
    SCHEMA.get_service_by_name(rpc.service)?.methods().find(|one| one.name() == rpc.name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpcs::RPCS;

    #[test]
    fn every_route_leads_to_a_method() {
        for rpc in &RPCS {
            for path in rpc.routes {
                let found = route(&format!("/v3/{path}")).unwrap_or_else(|| panic!("{path}"));
                assert_eq!(
                    (found.parent_service().full_name(), found.name()),
                    (rpc.service, rpc.name)
                );
            }
        }
        assert!(route("/v3/kv/range/").is_none() && route("/v2/kv/range").is_none());
    }
}
