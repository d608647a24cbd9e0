//! The views from which large responses are read while their clients take them.
//!
//! A view keeps the changes that were only in the heap at its time, and its version of the index. With a view for
//! each response, clients that do not read could keep all that was ever written. So the responses between two
//! compactions share the newest of their views, and only a few such generations are kept.

use super::lock;
use keel_core::mvcc::KvView;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use tonic::Status;

/// The most generations with unfinished responses. One more ends those of the oldest.
const GENERATIONS_MAX: usize = 4;

/// The generations of a member, oldest first.
#[derive(Debug, Default)]
pub(super) struct KeptViews(Mutex<VecDeque<Weak<Mutex<Option<KvView>>>>>);

/// A view, or a later one of its generation.
#[derive(Clone, Debug)]
pub struct KeptView(Arc<Mutex<Option<KvView>>>);

impl KeptViews {
    pub(super) fn keep(&self, view: KvView) -> KeptView {
        let mut generations = lock(&self.0);
        generations.retain(|generation| generation.strong_count() > 0);
        for kept in generations.iter().filter_map(Weak::upgrade).map(KeptView) {
            if kept.join(&view) {
                return kept;
            }
        }
        if generations.len() == GENERATIONS_MAX
            && let Some(oldest) = generations.pop_front().and_then(|oldest| oldest.upgrade())
        {
            lock(&oldest).take();
        }
        let kept = KeptView::alone(view);
        generations.push_back(Arc::downgrade(&kept.0));
        kept
    }
}

impl KeptView {
    pub(super) fn alone(view: KvView) -> KeptView {
        KeptView(Arc::new(Mutex::new(Some(view))))
    }

    /// Keeps the later of two views. Returns `false` if they are of different generations.
    fn join(&self, view: &KvView) -> bool {
        let mut kept = lock(&self.0);
        let Some(kept) = kept.as_mut().filter(|kept| kept.is_in_generation_of(view)) else {
            return false;
        };
        if view.revision() > kept.revision() {
            kept.clone_from(view);
        }
        true
    }

    /// The view for the next piece of a response.
    pub fn get(&self) -> Result<KvView, Status> {
        // Not `Unavailable`: clients would send the request again, and it may be a write.
        let why = "the request was executed, but the unread rest of its response is compacted";
        lock(&self.0).clone().ok_or_else(|| Status::resource_exhausted(why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::command::Put;
    use keel_core::mvcc::Store;

    fn put(store: &mut Store) -> KvView {
        store.put(&Put { key: "k".into(), ..Put::default() }, &|_| true).expect("it is stored");
        store.view()
    }

    fn revision(kept: &KeptView) -> Option<i64> {
        kept.get().ok().map(|view| view.revision())
    }

    #[test]
    fn a_generation_shares_its_newest_view() {
        let (views, mut store) = (KeptViews::default(), Store::new());
        let [second, third, fourth] = [(); 3].map(|()| put(&mut store));
        let kept = [third, fourth, second, put(&mut Store::new())].map(|view| views.keep(view));
        assert_eq!(kept.each_ref().map(revision), [4, 4, 4, 2].map(Some));
    }

    #[test]
    fn only_generations_with_responses_count_and_the_oldest_goes() {
        let (views, mut store) = (KeptViews::default(), Store::new());
        let mut next_generation = || {
            let revision = put(&mut store).revision();
            store.compact(revision).expect("the revision exists");
            views.keep(store.view())
        };
        let oldest = next_generation();
        (0..10).for_each(|_| drop(next_generation()));
        let mut others: Vec<_> = (1..GENERATIONS_MAX).map(|_| next_generation()).collect();
        assert_eq!(revision(&oldest), Some(2));
        others.push(next_generation());
        let ended = oldest.get().expect_err("it is gone");
        assert_eq!(ended.code(), tonic::Code::ResourceExhausted, "no client may repeat a write");
        assert!(others.iter().all(|kept| kept.get().is_ok()));
    }
}
