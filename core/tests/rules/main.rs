//! Tests of the rules of raft, MVCC, leases, watches and users: scripts with their expected output,
//! and properties.

mod auth;
mod holding;
mod lease;
mod many_watches;
mod mvcc;
mod raft;
mod script;
mod times;
mod watch;
