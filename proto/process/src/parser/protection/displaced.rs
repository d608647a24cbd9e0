//! Refuses a protecting flag or variable that a configuration file overrules.

use super::{decides_admission, is_missed, is_read};
use crate::parser::flags::{Flag, Options};
use crate::parser::settings::{Displaced, SettingSource};
use keel_host::settings::SettingError;
use std::collections::BTreeSet;

/// Debian's unit and Bitnami's image export these for every member, also for one that has a file. None closes a port.
const ALWAYS_EXPORTED: [&str; 9] = [
    flag!("name"),
    flag!("data-dir"),
    flag!("listen-peer-urls"),
    flag!("listen-client-urls"),
    flag!("initial-advertise-peer-urls"),
    flag!("initial-cluster"),
    flag!("initial-cluster-state"),
    flag!("initial-cluster-token"),
    flag!("auth-token"),
];

pub(super) fn refuse(options: &Options) -> Result<(), SettingError> {
    let settings = &options.written;
    for Displaced { flag, source, text, differs } in settings.displaced() {
        let is_usual = *source == SettingSource::Environment
            && ALWAYS_EXPORTED.contains(&flag.name)
            && !(asks_for_others(flag, text) && is_read(options, flag)?);
        let admits_others = *differs && *source == SettingSource::Line && decides_admission(flag);
        if admits_others || !is_usual && is_missed(options, flag)? {
            return Err(SettingError::new(format!(
                "{} cannot act, since only the configuration file counts: set {} there, or leave it out",
                settings.place_in(flag.name, source),
                settings.spelling(flag.name),
            )));
        }
    }
    Ok(())
}

/// Whether a value says that the member has a cluster with others. A new member that missed it would start a second one.
fn asks_for_others(flag: &Flag, text: &str) -> bool {
    let names = text.split(',').filter_map(|member| Some(member.split_once('=')?.0.trim()));
    match flag.name {
        "initial-cluster-state" => text == "existing",
        "initial-cluster" => BTreeSet::from_iter(names).len() > 1,
        _ => false,
    }
}
