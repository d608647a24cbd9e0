//! Refuses a setting without a value, where its default would stand in. The table of flags says where that is so.

use super::{is_missed, is_past};
use crate::parser::discovery::has_begun;
use crate::parser::flags::{Flag, Options};
use keel_host::settings::SettingError;

/// The flags with which a new member finds its cluster. Without any, it starts one of its own.
const WAYS: [&str; 5] = [
    flag!("initial-cluster"),
    flag!("discovery-endpoints"),
    flag!("discovery-srv"),
    flag!("autopilot-peers"),
    flag!("shadow-of"),
];

/// Flags that show that a way was meant, each with that way.
const SIGNS_OF_WAYS: [(&str, &str); 5] = [
    (flag!("discovery-srv-name"), flag!("discovery-srv")),
    (flag!("shadow-cacert"), flag!("shadow-of")),
    (flag!("shadow-cert"), flag!("shadow-of")),
    (flag!("shadow-key"), flag!("shadow-of")),
    (flag!("shadow-password-file"), flag!("shadow-of")),
];

pub(super) fn refuse(options: &Options) -> Result<(), SettingError> {
    let settings = &options.written;
    for (flag, source) in settings.emptied() {
        if is_read(options, flag)? {
            let place = settings.place_in(flag.name, source);
            return Err(SettingError::new(format!("{place} is empty: {}", remedy(flag))));
        }
    }
    for flag in settings.undone() {
        if is_read(options, flag)? && is_missed(options, flag)? {
            return Err(SettingError::new(format!(
                "the last --{} is empty: it would undo the earlier one, so give the flag only once",
                flag.name
            )));
        }
    }
    match SIGNS_OF_WAYS.into_iter().find(|(sign, _)| settings.is_changed(sign)) {
        Some((sign, way)) if would_start_alone(options)? => Err(SettingError::new(format!(
            "{} cannot act without {}: add that, or leave it out",
            settings.place(sign),
            settings.spelling(way)
        ))),
        _ => Ok(()),
    }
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

/// Says what leaving the flag out would do, so that nobody removes it only to get past the message.
fn remedy(flag: &Flag) -> String {
    let without = match flag.name {
        name if WAYS.contains(&name) => "start a new cluster of this member alone",
        "initial-cluster-state" => "start a new cluster",
        "autopilot-restore-from" => "start without that backup",
        "autopilot-root-password-file" => "leave authentication as it is, at first off",
        "archive-recipients" => "write the archive in clear text",
        name if name.contains("allowed-") => "admit every certificate of the CA",
        "host-whitelist" => "admit every host name",
        _ if flag.default.is_empty() => return String::from("give it a value, or leave it out"),
        _ => &format!("use {}", flag.default),
    };
    format!("give it a value, or leave it out to {without}")
}
