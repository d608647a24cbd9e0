//! A lease lives at least as long as promised: neither it nor its keys go before its time to live has
//! passed, counted from when the last successful renewal was sent, on the fastest clock that a
//! member may have. That they are deleted in the end is checked in the quiescent phase. A key that
//! was since put without a lease is not deleted with the old one.

use super::Violation;
use super::committed::CommittedHistory;
use crate::run::history::{Call, History, Outcome};
use keel_core::{Instant, LeaseId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Compares deletions of leased keys with what clients were promised. Members' clocks are at most
/// `skew` per mille too fast.
///
/// # Errors
///
/// The first key that was deleted too early, or without a lease or a request.
pub fn check(history: &History, canon: &CommittedHistory, skew: u64) -> Result<(), Violation> {
    let mut promised: BTreeMap<LeaseId, Vec<(Instant, Instant)>> = BTreeMap::new();
    for operation in &history.0 {
        let (Call::Grant { lease, .. } | Call::Renew { lease }) = &operation.call else { continue };
        if let Some((ended, Outcome::Lease { ttl })) = &operation.end
            && *ttl > 0
        {
            let faster = u32::try_from(1000 + skew).expect("skew is bounded");
            let lasts = Duration::from_secs(ttl.unsigned_abs()) * 1000 / faster;
            let until = operation.begun.after(lasts);
            promised.entry(*lease).or_default().push((*ended, until));
        }
    }
    let check_end = |lease: LeaseId, at: Instant| {
        let known = promised.get(&lease).into_iter().flatten();
        // A renewal whose response came later had promised nothing yet.
        let until =
            known.filter(|(responded_at, _)| *responded_at <= at).map(|(_, until)| *until).max();
        let Some(early) = until.filter(|until| at < *until).map(|until| until.since(at)) else {
            return Ok(());
        };
        Err(Violation::new("lease", format!("lease {} ends {early:?} before it may", lease.0)))
    };
    let calls = history.0.iter().map(|operation| &operation.call);
    let deleted: BTreeSet<&str> = calls
        .filter_map(|call| match call {
            Call::Delete { key } => Some(key.as_str()),
            _ => None,
        })
        .collect();
    let mut on: BTreeMap<&str, LeaseId> = BTreeMap::new();
    for (main, _, change, at) in canon.modelled_changes() {
        if change.value.is_some() {
            on.insert(&change.key, change.lease);
            continue;
        }
        let Some(lease) = on.remove(change.key.as_str()) else { continue };
        if lease == LeaseId::NONE && !deleted.contains(change.key.as_str()) {
            let what = format!(
                "{} was deleted at revision {main} without a request and without a lease",
                change.key
            );
            return Err(Violation::new("lease", what));
        }
        check_end(lease, at)?;
    }
    canon.revocations().iter().try_for_each(|(lease, at)| check_end(*lease, *at))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// A lease of two seconds is granted at 0 s and renewed at 1 s; its key is deleted at `gone`.
    fn check_deletion(gone: u64, skew: u64) -> Result<(), Violation> {
        let (mut canon, mut history) = (CommittedHistory::default(), History::default());
        let lease = LeaseId(7);
        for (call, at) in [(Call::Grant { lease, ttl: 2 }, 0), (Call::Renew { lease }, SECOND)] {
            let number = history.begin(0, call, Instant(at));
            history.end(number, Instant(at + 1), Outcome::Lease { ttl: 2 });
        }
        canon.add_leased_key(2, "k", lease);
        canon.add_change(3, "k", None, Instant(gone));
        check(&history, &canon, skew)
    }

    #[test]
    fn a_lease_ends_after_its_time_and_not_before() {
        check_deletion(3 * SECOND, 0).expect("it is time");
        assert!(check_deletion(3 * SECOND - 1, 0).is_err(), "too early");
        check_deletion(SECOND + SECOND * 3 / 2, 500).expect("its clock may run so fast");
        assert!(check_deletion(2 * SECOND, 500).is_err(), "too early for any clock");
    }

    #[test]
    fn a_key_that_left_its_lease_does_not_go_with_it() {
        let mut canon = CommittedHistory::default();
        canon.add_leased_key(2, "k", LeaseId(7));
        canon.add_change(3, "k", Some("free"), Instant(1));
        canon.add_change(4, "k", None, Instant(9 * SECOND));
        let mut history = History::default();
        assert!(check(&history, &canon, 0).is_err(), "nobody deleted it");
        history.begin(0, Call::Delete { key: String::from("k") }, Instant(2));
        check(&history, &canon, 0).expect("a client may have");
    }
}
