//! The reader of a data directory that has etcd's files, for the server and every tool. It writes nothing.
//!
//! ```text
//!   etcd's files ─► EtcdCopy ──┐   logs: `choose_copy`         ┌► catch up: own files and the rest of etcd's log
//!                              ├─► results: `compare_overlap` ─┼► import: etcd's files
//!   own files ────► Recovered ─┘                               └► a refusal that names the damage or difference
//! ```

mod etcd_copy;
mod reconcile;

pub use etcd_copy::{EtcdCopy, EtcdDatabase, OWN_TRANSACTION, imported_database};
pub use reconcile::{LogRest, Reconciled, compare_database};
