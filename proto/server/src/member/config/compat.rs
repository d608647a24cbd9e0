//! Converts between the released [`Config`] and [`MemberConfig`]. Released programs pass some settings as feature
//! gates and as fields of a log line, and only this file reads them there.

use super::{Config, FeatureGate, MemberConfig};
use keel_core::limits::LEADER_PRIORITY_DEFAULT;
use serde_json::Value;

/// Among [`Config::gates`], it lets the clients of a sick member wait (`--redirect-clients=false`).
pub const NO_REDIRECTS: FeatureGate =
    FeatureGate { name: "RedirectClients", stage: "BETA", on: false };

/// Among [`Config::gates`], it makes a member that cannot serve look dead (`--disconnect-clients`).
pub const DISCONNECT_CLIENTS: FeatureGate =
    FeatureGate { name: "DisconnectClients", stage: "BETA", on: true };

/// Among [`Config::gates`], it compacts the oldest history before the quota is reached (`--compact-at-quota`).
pub const COMPACT_AT_QUOTA: FeatureGate =
    FeatureGate { name: "CompactAtQuota", stage: "BETA", on: true };

/// Among [`Config::gates`], it acknowledges writes that are not durable (`--unsafe-no-fsync`).
pub const UNSAFE_NO_FSYNC: FeatureGate =
    FeatureGate { name: "UnsafeNoFsync", stage: "ALPHA", on: true };

/// The field of [`Config::shown`] that holds the leader priority.
const LEADER_PRIORITY: &str = "leader-priority";

/// The field of [`Config::shown`] that says whether the peer port refuses the certificates of clients.
pub const PEERS_RESTRICTED: &str = "peers-restricted";

impl Config {
    /// The same member with a leader priority (`--leader-priority`).
    #[doc(hidden)]
    #[must_use]
    pub fn with_leader_priority(mut self, priority: u8) -> Config {
        self.shown.retain(|(name, _)| name != LEADER_PRIORITY);
        if priority != LEADER_PRIORITY_DEFAULT {
            self.shown.push((LEADER_PRIORITY.to_owned(), priority.into()));
        }
        self
    }

    fn shown_value(&self, field: &str) -> Option<&Value> {
        self.shown.iter().find(|(name, _)| name == field).map(|(_, value)| value)
    }

    /// Removes a gate, and returns whether it was there.
    fn take_gate(&mut self, gate: FeatureGate) -> bool {
        self.gates.extract_if(.., |other| *other == gate).count() > 0
    }
}

impl From<Config> for MemberConfig {
    fn from(mut config: Config) -> MemberConfig {
        let priority = config.shown_value(LEADER_PRIORITY);
        let priority = priority.and_then(|priority| priority.as_u64()?.try_into().ok());
        MemberConfig {
            leader_priority: priority.unwrap_or(LEADER_PRIORITY_DEFAULT),
            redirects_clients: !config.take_gate(NO_REDIRECTS),
            disconnects_clients: config.take_gate(DISCONNECT_CLIENTS),
            compacts_at_quota: config.take_gate(COMPACT_AT_QUOTA),
            skips_syncs: config.take_gate(UNSAFE_NO_FSYNC),
            has_open_peer_port: config.shown_value(PEERS_RESTRICTED) == Some(&Value::Bool(false)),
            ..MemberConfig::new(config)
        }
    }
}

impl MemberConfig {
    /// What a released program can pass on to a server.
    #[must_use]
    pub fn into_released(self) -> Config {
        let mut config = self.base.with_leader_priority(self.leader_priority);
        let gates = [
            (NO_REDIRECTS, !self.redirects_clients),
            (DISCONNECT_CLIENTS, self.disconnects_clients),
            (COMPACT_AT_QUOTA, self.compacts_at_quota),
            (UNSAFE_NO_FSYNC, self.skips_syncs),
        ];
        config.gates.extend(gates.into_iter().filter_map(|(gate, is_set)| is_set.then_some(gate)));
        config.shown.retain(|(name, _)| name != PEERS_RESTRICTED);
        config.shown.push((PEERS_RESTRICTED.to_owned(), (!self.has_open_peer_port).into()));
        config
    }
}
