//! Refuses a setting without a value, where its default would stand in. The table of flags says where that is so.

use super::{WAYS, is_missed, is_read, would_start_alone};
use crate::parser::flags::{Flag, Options};
use keel_host::settings::SettingError;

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
