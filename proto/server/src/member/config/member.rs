//! The configuration that a member runs with.

use super::Config;
use crate::api::RedirectMode;
use crate::api::shadow::Shadow;
use keel_core::limits::LEADER_PRIORITY_DEFAULT;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

/// All settings of a member. It dereferences to those that [`Config`] has.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MemberConfig {
    /// The settings that the released type has fields for.
    pub base: Config,
    /// `--leader-priority`.
    pub leader_priority: u8,
    /// Whether clients are sent elsewhere while the member cannot serve (`--redirect-clients`).
    pub redirects_clients: bool,
    /// Whether the member also looks dead to them (`--disconnect-clients`).
    pub disconnects_clients: bool,
    /// Whether the oldest history goes before the quota is reached (`--compact-at-quota`).
    pub compacts_at_quota: bool,
    /// Whether writes are acknowledged before they are durable (`--unsafe-no-fsync`).
    pub skips_syncs: bool,
    /// How long a peer's stream may be silent (`--raft-read-timeout`). As in etcd, less than 5 s counts as 5 s.
    pub peer_read_timeout: Duration,
    /// Whether the peer port is known to admit those who are only clients.
    pub has_open_peer_port: bool,
    /// The link to the trial, if the member starts as a shadow (`--shadow-of`).
    pub shadow: Option<Shadow>,
    /// Whether the memory and the descriptors of the process are all the member's. Those of an embedded or a
    /// simulated member are not.
    pub owns_process: bool,
}

impl MemberConfig {
    /// A member inside another program, with the defaults of all further flags.
    #[must_use]
    pub fn new(base: Config) -> MemberConfig {
        MemberConfig {
            base,
            leader_priority: LEADER_PRIORITY_DEFAULT,
            redirects_clients: true,
            disconnects_clients: false,
            compacts_at_quota: false,
            skips_syncs: false,
            peer_read_timeout: Duration::from_secs(5),
            has_open_peer_port: false,
            shadow: None,
            owns_process: false,
        }
    }

    pub(in crate::member) fn redirect_mode(&self) -> RedirectMode {
        match (self.redirects_clients, self.disconnects_clients) {
            (false, _) => RedirectMode::Off,
            (true, false) => RedirectMode::Redirect,
            (true, true) => RedirectMode::Disconnect,
        }
    }

    /// The flags that `/metrics` shows, each with whether it is on.
    pub(in crate::member) fn switches(&self) -> [(&'static str, bool); 4] {
        [
            ("compact-at-quota", self.compacts_at_quota),
            ("disconnect-clients", self.disconnects_clients),
            ("redirect-clients", self.redirects_clients),
            ("unsafe-no-fsync", self.skips_syncs),
        ]
    }
}

impl Deref for MemberConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        &self.base
    }
}

impl DerefMut for MemberConfig {
    fn deref_mut(&mut self) -> &mut Config {
        &mut self.base
    }
}
