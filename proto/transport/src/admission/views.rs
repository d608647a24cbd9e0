//! The views from which large responses are read while their clients take them.
//!
//! A view keeps the changes that were only in the heap at its time, and its version of the index. With a view for
//! each response, clients that do not read could keep all that was ever written. So the responses between two
//! compactions share the newest of their views, and only a few such generations are kept.
//!
//! A view also keeps removed files on the disk, so all of them give way when writes need that room.

use super::lock;
use keel_core::store::mvcc::KvView;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use tonic::Status;

/// The most generations with unfinished responses. One more ends those of the oldest.
const GENERATIONS_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct KeptViews {
    /// Oldest first.
    generations: Mutex<VecDeque<Weak<Mutex<Option<KvView>>>>>,
    /// Readers that cannot share their view, such as the download of a snapshot.
    readers: Mutex<Vec<Weak<dyn Releasable>>>,
}

trait Releasable: Send + Sync {
    /// Returns whether it still held anything.
    fn release(&self) -> bool;
}

impl<T: Send> Releasable for Mutex<Option<T>> {
    fn release(&self) -> bool {
        lock(self).take().is_some()
    }
}

/// Something that reads from a view of its own, until writes need the room.
#[derive(Debug)]
pub struct KeptReader<T>(Arc<Mutex<Option<T>>>);

impl<T> KeptReader<T> {
    pub(super) fn alone(reader: T) -> KeptReader<T> {
        KeptReader(Arc::new(Mutex::new(Some(reader))))
    }

    pub fn read<R>(&self, read: impl FnOnce(&mut T) -> R) -> Result<R, Status> {
        let why = "etcdserver: writes needed the disk space that this download held; try again, and enlarge the disk";
        lock(&self.0).as_mut().map(read).ok_or_else(|| Status::resource_exhausted(why))
    }
}

/// A view, or a later one of its generation.
#[derive(Clone, Debug)]
pub struct KeptView(Arc<Mutex<Option<KvView>>>);

impl KeptViews {
    pub(super) fn keep(&self, view: KvView) -> KeptView {
        let mut generations = lock(&self.generations);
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

    pub(super) fn keep_reader<T: Send + 'static>(&self, reader: T) -> KeptReader<T> {
        let (kept, mut readers) = (KeptReader::alone(reader), lock(&self.readers));
        readers.retain(|reader| reader.strong_count() > 0);
        readers.push(Arc::<Mutex<Option<T>>>::downgrade(&kept.0));
        kept
    }

    /// Returns how many views there were.
    pub(super) fn release_all(&self) -> usize {
        let generations = lock(&self.generations)
            .drain(..)
            .filter_map(|it| it.upgrade())
            .filter(|it| it.release())
            .count();
        generations
            + lock(&self.readers)
                .drain(..)
                .filter_map(|it| it.upgrade())
                .filter(|it| it.release())
                .count()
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
        let why = "the request was executed, but the unread rest of its response is compacted, or writes needed its disk space";
        lock(&self.0).clone().ok_or_else(|| Status::resource_exhausted(why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::command::Put;
    use keel_core::store::mvcc::Store;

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
    fn lists_and_downloads_give_way_together_and_later_ones_are_served() {
        let (views, mut store) = (KeptViews::default(), Store::new());
        let (list, download) = (views.keep(put(&mut store)), views.keep_reader(put(&mut store)));
        drop(views.keep_reader(store.view()));
        assert_eq!(views.release_all(), 2);
        assert!(list.get().is_err() && download.read(|_| ()).is_err());
        assert_eq!(revision(&views.keep(store.view())), Some(3));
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
