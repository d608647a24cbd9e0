//! For tools: the files of members that are stopped, and the check of their URLs.

use crate::ClientHost;
use keel_host::Failure;
pub use keel_storage::offline::{
    NewDataDir, StateSpill, StoppedDataDir, lock, map, map_open, spill,
};

/// Checks that a member's advertised URLs match its URLs in the initial cluster. Host names are
/// resolved.
///
/// # Errors
///
/// The difference, in etcd's words.
pub async fn advertised_as_listed(
    name: &str,
    advertised: &[String],
    listed: &[String],
) -> Result<(), Failure> {
    let host = ClientHost::new(None);
    keel_host::advertised_as_listed(&host, name, advertised, listed).await
}
