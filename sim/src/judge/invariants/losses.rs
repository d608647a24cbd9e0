//! Whatever has happened to disks and clusters, the last cluster has each write that any of them has acknowledged.
//!
//! The autopilot's other invariants ask only that keel loses nothing that it could have kept. To the author of a
//! scenario a write is lost all the same, unless the scenario allows that.

use super::Violation;
use bytes::Bytes;
use keel_core::View;

/// Checks a member's final state for keys that were put and never deleted.
pub(crate) fn check_nothing_lost<'a>(
    view: &View,
    keys: impl Iterator<Item = &'a Bytes>,
) -> Result<(), Violation> {
    match keys.filter(|key| view.kv.get(key).is_none()).count() {
        0 => Ok(()),
        lost => {
            let what = format!(
                "{lost} acknowledged writes are gone: if that is meant, add `may-lose-writes 1`"
            );
            Err(Violation::new("data-loss", what))
        }
    }
}
