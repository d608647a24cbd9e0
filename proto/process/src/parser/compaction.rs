//! The flags of compactions.

use super::flags::{FlagText, Options};
use keel_core::node::AutoCompaction;
use keel_host::settings::{SettingError, duration};
use keel_server::config::CompactionPace;
use std::time::Duration;

/// What `--auto-compaction-retention` counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionMode {
    Periodic,
    Revision,
}

pub(super) fn mode(flag: FlagText<'_>) -> Result<CompactionMode, SettingError> {
    match flag.text() {
        "periodic" => Ok(CompactionMode::Periodic),
        "revision" => Ok(CompactionMode::Revision),
        other => Err(SettingError::new(format!("unknown auto-compaction-mode {other:?}"))),
    }
}

/// As in etcd, zero means the default.
pub(super) fn batch_limit(flag: FlagText<'_>) -> Result<u64, SettingError> {
    Ok(u64::try_from(flag.plain::<i64>()?).ok().filter(|versions| *versions > 0).unwrap_or(1000))
}

/// The pauses of compactions, if there are any.
pub(super) fn pace(options: &Options) -> Option<CompactionPace> {
    let (versions, pause) = (options.compaction_batch_limit, options.compaction_sleep_interval);
    (!pause.is_zero()).then_some(CompactionPace { versions, pause })
}

/// The retention, as its mode reads it.
pub(super) fn auto_compaction(options: &Options) -> Result<AutoCompaction, SettingError> {
    let retention = options.auto_compaction_retention.as_str();
    let read = match options.auto_compaction_mode {
        CompactionMode::Periodic => period(retention).map(AutoCompaction::Periodic),
        CompactionMode::Revision => revisions(retention).map(AutoCompaction::Revision),
    };
    match read {
        Some(AutoCompaction::Periodic(Duration::ZERO) | AutoCompaction::Revision(0)) => {
            Ok(AutoCompaction::Off)
        }
        Some(kept) => Ok(kept),
        None => Err(SettingError::new(format!("error parsing CompactionRetention: {retention}"))),
    }
}

/// A plain number means hours.
fn period(retention: &str) -> Option<Duration> {
    match retention.parse::<i64>().map(u64::try_from) {
        Ok(Ok(hours)) => Some(Duration::from_secs(hours.saturating_mul(3600))),
        _ => time(retention),
    }
}

/// etcd takes a time, too, and its nanoseconds for a number of revisions.
fn revisions(retention: &str) -> Option<i64> {
    match retention.parse::<i64>() {
        Ok(kept) => (kept >= 0).then_some(kept),
        Err(_) => time(retention)?.as_nanos().try_into().ok(),
    }
}

/// A negative time turns compaction off.
fn time(retention: &str) -> Option<Duration> {
    match retention.strip_prefix('-') {
        Some(time) => duration::parse(time).map(|_| Duration::ZERO),
        None => duration::parse(retention),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::Settings;

    #[test]
    fn history_is_kept_for_hours_times_or_revisions() {
        let kept = |mode: &str, retention: &str| {
            let args = [
                format!("--auto-compaction-mode={mode}"),
                format!("--auto-compaction-retention={retention}"),
            ];
            auto_compaction(&Options::of(&Settings::of_line(&args)).ok()?).ok()
        };
        let periodic = |seconds| Some(AutoCompaction::Periodic(Duration::from_secs(seconds)));
        for (mode, retention, expected) in [
            ("periodic", "8", periodic(8 * 3600)),
            ("periodic", "30m", periodic(1800)),
            ("periodic", "-1h", Some(AutoCompaction::Off)),
            ("periodic", "-1", None),
            ("revision", "1000", Some(AutoCompaction::Revision(1000))),
            ("revision", "1us", Some(AutoCompaction::Revision(1000))),
            ("revision", "0s", Some(AutoCompaction::Off)),
            ("revision", "-1h", Some(AutoCompaction::Off)),
            ("revision", "-1", None),
        ] {
            assert_eq!(kept(mode, retention), expected, "{mode} {retention}");
        }
    }
}
