//! Conversion between etcd's messages and the core's types. What was parsed here is not validated
//! again.

pub mod auth;
mod change;
mod duplicates;
mod empty_ranges;
mod entry;
mod keys;
mod known_fields;
mod names;
mod range_checks;
pub mod request;
pub mod response;
pub(crate) mod v2;

pub use change::{
    after_whole_log, bootstrap, change, decode_change, force_new_cluster, is_removed,
};
#[doc(hidden)]
pub use entry::propose_again;
pub use entry::{decode_entry, propose, propose_request};
pub use keys::keys;
