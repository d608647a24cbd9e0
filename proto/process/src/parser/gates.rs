//! `--feature-gates`: etcd's feature gates, and their effect here.

use super::flags::FlagText;
use keel_host::settings::SettingError;
use keel_host::settings::values::boolean;
use keel_server::config::{FeatureGate, SET_MEMBER_LOCAL_ADDR};

/// The effect of changing a gate.
#[derive(Clone, Copy, Debug)]
enum GateEffect {
    /// The same as in etcd.
    Feature,
    /// None, for this reason.
    Nothing(&'static str),
}

use GateEffect::{Feature, Nothing};

/// The feature gates of etcd 3.7: name, default, stage and effect.
const GATES: [(&str, bool, &str, GateEffect); 9] = [
    ("CompactHashCheck", false, ALPHA, Feature),
    ("FastLeaseKeepAlive", true, BETA, Nothing("lease renewals never wait for the log")),
    ("InitialCorruptCheck", false, ALPHA, Feature),
    ("LeaseCheckpoint", false, ALPHA, Feature),
    ("LeaseCheckpointPersist", false, ALPHA, Feature),
    ("PriorityRequest", false, ALPHA, Nothing("requests are refused before queues grow long")),
    (SET_MEMBER_LOCAL_ADDR, false, ALPHA, Feature),
    ("StopGRPCServiceOnDefrag", false, ALPHA, Nothing("nothing waits for a defragmentation")),
    ("TxnModeWriteWithSharedBuffer", true, BETA, Nothing("reads share the store and copy nothing")),
];

const ALPHA: &str = "ALPHA";
const BETA: &str = "BETA";

/// Gates that set all gates of a stage, except those that are set by name.
const ALL: [(&str, &str); 2] = [("AllAlpha", ALPHA), ("AllBeta", BETA)];

/// The feature gates as a table for `docs/reference/configuration.md`.
#[must_use]
pub fn reference() -> String {
    let mut text = String::from(
        "\n## Feature gates\n\n| gate | default | stage | effect |\n|---|---|---|---|\n",
    );
    for (name, on, stage, effect) in GATES {
        let effect = match effect {
            Feature => String::from("as in etcd"),
            Nothing(why) => format!("none: {why}"),
        };
        text.push_str(&format!("| `{name}` | {on} | {stage} | {effect} |\n"));
    }
    text
}

/// The state of all gates.
#[derive(Debug)]
pub struct FeatureGates {
    pub(super) all: Vec<FeatureGate>,
    /// Gates that were changed without effect, and the reason.
    pub(super) moot: Vec<(&'static str, &'static str)>,
}

impl FeatureGates {
    pub(super) fn of(flag: FlagText<'_>) -> Result<FeatureGates, SettingError> {
        FeatureGates::parse(flag.text())
    }

    fn parse(text: &str) -> Result<FeatureGates, SettingError> {
        let mut given = Vec::new();
        for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
            let Some((gate, value)) = pair.split_once('=') else {
                return Err(misread(format!("missing bool value for {pair}")));
            };
            let gate = gate.trim_end();
            let value = boolean(value.trim()).map_err(|_| {
                misread(format!("invalid value of {gate}={value}, err: parse error"))
            })?;
            let known = GATES.iter().map(|gate| gate.0).chain(ALL.map(|all| all.0));
            if !known.into_iter().any(|known| known == gate) {
                return Err(misread(format!("unrecognized feature gate: {gate}")));
            }
            given.push((gate, value));
        }
        let stands = |name: &str| given.iter().rev().find(|gate| gate.0 == name).map(|gate| gate.1);
        let mut gates = FeatureGates { all: Vec::new(), moot: Vec::new() };
        for (name, stage) in ALL {
            gates.all.push(FeatureGate { name, stage, on: stands(name).unwrap_or(false) });
        }
        for (name, before, stage, opens) in GATES {
            let of_all = ALL.iter().find(|all| all.1 == stage).and_then(|all| stands(all.0));
            let on = stands(name).or(of_all).unwrap_or(before);
            gates.all.push(FeatureGate { name, stage, on });
            if let Nothing(why) = opens
                && on != before
            {
                gates.moot.push((name, why));
            }
        }
        if gates.on("LeaseCheckpointPersist") && !gates.on("LeaseCheckpoint") {
            return Err(SettingError::new(
                "enabling feature gate LeaseCheckpointPersist requires enabling feature gate \
                 LeaseCheckpoint",
            ));
        }
        Ok(gates)
    }

    /// Whether a gate is on.
    pub(super) fn on(&self, name: &str) -> bool {
        self.all.iter().any(|gate| gate.name == name && gate.on)
    }
}

fn misread(why: String) -> SettingError {
    SettingError::syntax(format!("invalid value for flag -feature-gates: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gates_move_alone_or_with_their_kind() {
        let open = |text: &str| {
            let gates = FeatureGates::parse(text).map_err(|refused| refused.line)?;
            let open = gates.all.into_iter().filter(|gate| gate.on).map(|gate| gate.name);
            Ok(open.collect::<Vec<_>>().join(" "))
        };
        let table = [
            ("", Ok("FastLeaseKeepAlive TxnModeWriteWithSharedBuffer")),
            ("AllBeta=false", Ok("")),
            ("AllBeta=false, FastLeaseKeepAlive=true", Ok("FastLeaseKeepAlive")),
            ("AllBeta=false,CompactHashCheck=true", Ok("CompactHashCheck")),
            (
                "AllAlpha=true,SetMemberLocalAddr=false,AllBeta=false",
                Ok("AllAlpha CompactHashCheck InitialCorruptCheck LeaseCheckpoint \
                    LeaseCheckpointPersist PriorityRequest StopGRPCServiceOnDefrag"),
            ),
            (
                "AllAlpha=true,AllBeta=false",
                Ok("AllAlpha CompactHashCheck InitialCorruptCheck LeaseCheckpoint \
                    LeaseCheckpointPersist PriorityRequest SetMemberLocalAddr \
                    StopGRPCServiceOnDefrag"),
            ),
            ("X=true", Err("invalid value for flag -feature-gates: unrecognized feature gate: X")),
        ];
        for (text, due) in table {
            let due = due.map(String::from).map_err(String::from);
            assert_eq!(open(text), due, "{text}");
        }
    }

    #[test]
    fn what_is_moved_for_nothing_is_reported() {
        let moot = FeatureGates::parse("StopGRPCServiceOnDefrag=true,LeaseCheckpoint=true")
            .expect("ok")
            .moot;
        assert_eq!(moot, [("StopGRPCServiceOnDefrag", "nothing waits for a defragmentation")]);
    }
}
