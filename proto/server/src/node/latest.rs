//! The newest state, for readers on all threads.
//!
//! A lock or a reference count that every read changes would move between the cores each time. So each shard keeps a
//! copy of its own, which the driver drops when it publishes: the copy is never stale, and holds no old state.

use keel_core::{Status, View};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};

/// Its lock is taken before that of a copy.
#[derive(Debug)]
pub(super) struct LatestState(Mutex<Publication>);

#[derive(Debug)]
struct Publication {
    /// While the driver changes the state, the view is replaced by the id of its thread.
    view: Result<View, ThreadId>,
    status: Status,
    /// Those that were filled since the last change.
    copies: Vec<Arc<ShardCopy>>,
}

/// One shard's copy, on cache lines of its own.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct ShardCopy(Mutex<Option<(Arc<View>, Status)>>);

impl LatestState {
    pub(super) fn new(view: View, status: Status) -> LatestState {
        LatestState(Mutex::new(Publication { view: Ok(view), status, copies: Vec::new() }))
    }

    pub(super) fn publish(&self, view: View, status: Status) {
        self.change(|latest| {
            latest.status = status;
            std::mem::replace(&mut latest.view, Ok(view))
        });
    }

    pub(super) fn publish_status(&self, status: Status) {
        self.change(|latest| latest.status = status);
    }

    pub(super) fn withdraw(&self) {
        self.change(|latest| std::mem::replace(&mut latest.view, Err(thread::current().id())));
    }

    fn change<T>(&self, replace: impl FnOnce(&mut Publication) -> T) {
        let mut latest = lock(&self.0);
        // Under the lock: once one shard has read the new state, no other may read the old one.
        latest.copies.drain(..).for_each(|copy| *lock(&copy.0) = None);
        let before = replace(&mut latest);
        // Freeing the nodes that only the old state held must not keep readers waiting.
        drop(latest);
        drop(before);
    }

    pub(super) fn get(&self, copy: &Arc<ShardCopy>) -> (Arc<View>, Status) {
        if let Some(known) = &*lock(&copy.0) {
            return known.clone();
        }
        loop {
            match &mut *lock(&self.0) {
                Publication { view: Ok(view), status, copies } => {
                    let fill = || {
                        copies.push(Arc::clone(copy));
                        (Arc::new(view.clone()), *status)
                    };
                    return lock(&copy.0).get_or_insert_with(fill).clone();
                }
                Publication { view: Err(driver), .. } => {
                    assert_ne!(*driver, thread::current().id(), "it would wait for ever");
                }
            }
            thread::yield_now();
        }
    }

    /// The status alone, which is there while the state is withdrawn.
    pub(super) fn status(&self, copy: &ShardCopy) -> Status {
        let known = lock(&copy.0).as_ref().map(|(_, status)| *status);
        known.unwrap_or_else(|| lock(&self.0).status)
    }
}

fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::hub::tests::{status, view};
    use keel_core::store::mvcc::Store;
    use keel_core::{Index, Term};

    fn at(index: u64) -> View {
        View { index: Index(index), ..view(&Store::new()) }
    }

    #[test]
    fn a_second_read_changes_no_shared_count() {
        let (latest, copy) = (LatestState::new(at(1), status()), Arc::default());
        let (first, _) = latest.get(&copy);
        assert!(Arc::ptr_eq(&first, &latest.get(&copy).0));
        assert!(!Arc::ptr_eq(&first, &latest.get(&Arc::default()).0), "another shard has its own");
    }

    #[test]
    fn every_change_reaches_every_shard_and_frees_the_old_state() {
        let (latest, copies) =
            (LatestState::new(at(1), status()), [Arc::default(), Arc::default()]);
        let read = || copies.each_ref().map(|copy| latest.get(copy).0);
        let old = Arc::downgrade(&read()[0].alarms);
        latest.publish(at(2), status());
        assert!(old.upgrade().is_none());
        assert_eq!(read().map(|view| view.index), [Index(2); 2]);

        latest.publish_status(Status { term: Term(9), ..status() });
        assert_eq!(copies.each_ref().map(|copy| latest.status(copy).term), [Term(9); 2]);

        let old = Arc::downgrade(&read()[0].alarms);
        latest.withdraw();
        assert!(old.upgrade().is_none());
    }
}
