//! A protecting setting takes effect, or stops the start.
//!
//! That is a setting of TLS, authentication, encryption, the membership or a directory. etcd starts without one that it
//! cannot use, and nothing shows the open port or the second cluster until the harm is done.
//!
//! ```text
//!   empty       a template has left the value out
//!   misnamed    the name has a slip, or the key stands in the wrong section
//!   displaced   a flag or a variable stands beside a configuration file, which overrules it
//! ```
//!
//! Settings that cannot act without another are refused where they are read, as in `tls::idle`.

mod displaced;
mod empty;
mod misnamed;

use super::discovery::has_begun;
use super::flags::{FILE_ONLY, Flag, GROUPS, Options};
use keel_host::settings::SettingError;

/// The groups of the table in which every flag protects.
const GROUPS_THAT_PROTECT: [&str; 4] = ["Security", "Auth", "Autopilot", "Shadow"];

/// The flags of other groups that protect, besides those of [`is_of_first_start`].
const FLAGS_THAT_PROTECT: [&str; 14] = [
    flag!("config-file"),
    flag!("name"),
    flag!("data-dir"),
    flag!("wal-dir"),
    flag!("listen-peer-urls"),
    flag!("listen-client-urls"),
    flag!("initial-advertise-peer-urls"),
    flag!("strict-reconfig-check"),
    flag!("force-new-cluster"),
    flag!("self-repair"),
    flag!("self-repair-from"),
    flag!("archive-url"),
    flag!("archive-recipients"),
    flag!("audit-log-level"),
];

/// The flags with which a new member finds its cluster. Without any, it starts one of its own.
const WAYS: [&str; 5] = [
    flag!("initial-cluster"),
    flag!("discovery-endpoints"),
    flag!("discovery-srv"),
    flag!("autopilot-peers"),
    flag!("shadow-of"),
];

/// Refuses the first setting that was given and would not hold.
pub(super) fn check(options: &Options) -> Result<(), SettingError> {
    misnamed::refuse(options)?;
    displaced::refuse(options)?;
    empty::refuse(options)
}

/// Whether this member would miss a protection that was asked for with a flag, but not in a form that counts.
fn is_missed(options: &Options, flag: &Flag) -> Result<bool, SettingError> {
    Ok(protects(flag) && !is_in_force(options, flag) && !is_past(options, flag)?)
}

/// Whether a value of this flag would have changed anything for this member.
fn is_read(options: &Options, flag: &Flag) -> Result<bool, SettingError> {
    if WAYS.contains(&flag.name) {
        return would_start_alone(options);
    }
    let has_autopilot = options.autopilot_peers.is_some();
    let is_feature_on = match flag.name {
        "initial-cluster-state" => !has_autopilot && options.shadow_of.is_none(),
        // etcd 3.5 takes an empty mode, and without a retention both modes mean the same.
        "auto-compaction-mode" => options.written.is_changed(flag!("auto-compaction-retention")),
        "archive-recipients" => options.archive_url.is_some(),
        "archive-identity" => options.autopilot_restore || options.autopilot_restore_from.is_some(),
        name if name.starts_with("autopilot-") => has_autopilot,
        name if name.starts_with("shadow-") => options.shadow_of.is_some(),
        _ => true,
    };
    Ok(is_feature_on && !is_past(options, flag)?)
}

fn would_start_alone(options: &Options) -> Result<bool, SettingError> {
    Ok(!WAYS.iter().any(|way| options.written.is_changed(way)) && !has_begun(options)?)
}

fn protects(flag: &Flag) -> bool {
    let groups = GROUPS.iter().filter(|group| GROUPS_THAT_PROTECT.contains(&group.name));
    let mut grouped = groups.flat_map(|group| group.flags).chain(FILE_ONLY);
    grouped.any(|other| other.name == flag.name)
        || FLAGS_THAT_PROTECT.contains(&flag.name)
        || is_of_first_start(flag)
}

/// Whether a flag says which certificates get in.
fn decides_admission(flag: &Flag) -> bool {
    ["cert-auth", "trusted-ca", "allowed-", "crl-"].iter().any(|part| flag.name.contains(part))
}

/// Whether a flag is also set in a form that counts. A CA alone makes a port demand certificates.
fn is_in_force(options: &Options, flag: &Flag) -> bool {
    options.written.is_changed(flag.name)
        || flag.name == flag!("client-cert-auth") && options.trusted_ca_file.is_some()
        || flag.name == flag!("peer-client-cert-auth") && options.peer_trusted_ca_file.is_some()
}

/// Whether only a first start reads a flag, and this member has had that.
fn is_past(options: &Options, flag: &Flag) -> Result<bool, SettingError> {
    Ok(is_of_first_start(flag) && has_begun(options)?)
}

fn is_of_first_start(flag: &Flag) -> bool {
    let prefixes = ["initial-cluster", "discovery-", "autopilot-restore-from"];
    prefixes.iter().any(|prefix| flag.name.starts_with(prefix)) && flag.remark().is_none()
}

#[cfg(test)]
mod tests;
