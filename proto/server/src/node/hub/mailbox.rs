//! The queue of a hub's responses to one stream.
//!
//! With thousands of streams, the memory of each is cold at every event. So a mailbox is small:
//! tokio's channels cycle through blocks of 32 items, which makes events to so many watchers
//! notably more expensive.

use super::SharedStates;
use crate::admission::{Account, Charge, Outcome, Resource};
use crate::telemetry::metrics::QueuedEvents;
use keel_core::Event;
use keel_core::watch::{Delivery, Outgoing, StoredDelivery, WatchResponse};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// The capacity that an idle mailbox keeps.
const KEPT: usize = 4;

/// A stream with so many waiting responses falls behind if its connection holds so many bytes, however large
/// the budget is. From the history it gets the same events in fewer responses.
const BACKLOG_RESPONSES: usize = 16;
const BACKLOG_BYTES: usize = 64 * 1024 * 1024;

/// A response of this size takes little more memory than a reference to the history would.
const ALWAYS_KEPT_BYTES: usize = 1024;

/// The hub's side. Dropping it ends the stream after the queued responses.
#[derive(Debug)]
pub struct MailboxSender(Arc<Mailbox>);

/// The stream's side.
#[derive(Debug)]
pub(super) struct MailboxReceiver(Arc<Mailbox>);

#[derive(Debug, Default)]
struct Mailbox(Mutex<MailboxState>);

#[derive(Debug, Default)]
struct MailboxState {
    waiting: VecDeque<Outgoing>,
    /// The task that found the mailbox empty last.
    waker: Option<Waker>,
    over: bool,
    /// Whether the responses that follow are the last ones.
    is_ending: bool,
    /// What the waiting responses take.
    memory: Charge,
    /// Whether the hub sends no events until the mailbox is empty.
    is_paused: bool,
    /// Whether the stream takes only responses that are in memory.
    needs_whole: bool,
    /// What it reads the others from, once there is one.
    states: Option<SharedStates>,
    /// Takes the events that leave the mailbox out of the metric of pending ones.
    events: Option<QueuedEvents>,
}

/// Both sides of a mailbox. That of a connection's stream also takes events that are in the history.
pub(super) fn mailbox(account: Option<&Account>) -> (MailboxSender, MailboxReceiver) {
    let mailbox = Arc::new(Mailbox::default());
    match account {
        Some(account) => mailbox.lock_state().memory = account.charge(0),
        None => mailbox.lock_state().needs_whole = true,
    }
    (MailboxSender(Arc::clone(&mailbox)), MailboxReceiver(mailbox))
}

/// The memory of a response, which may be the last to refer to its versions.
pub(crate) fn memory_of(delivery: &Delivery) -> usize {
    let events = match &delivery.answer {
        WatchResponse::Events { events, .. } => events.len(),
        _ => 0,
    };
    2 * size_of::<Delivery>() + events * size_of::<Event>() + delivery.cost
}

fn memory_while_waiting(outgoing: &Outgoing) -> usize {
    match outgoing {
        Outgoing::Whole(delivery) => memory_of(delivery),
        Outgoing::Stored(_) => 2 * size_of::<Outgoing>() + size_of::<StoredDelivery>(),
    }
}

impl Mailbox {
    fn lock_state(&self) -> MutexGuard<'_, MailboxState> {
        // No operation under the lock can panic halfway.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MailboxState {
    /// Only a task that found the mailbox empty waits; any other polls again by itself.
    fn wake(&self) {
        if let Some(waker) = &self.waker {
            waker.wake_by_ref();
        }
    }
}

impl Drop for MailboxState {
    /// What was not taken is not pending any more.
    fn drop(&mut self) {
        if let Some(events) = &mut self.events {
            self.waiting.iter().for_each(|outgoing| events.take(outgoing));
        }
    }
}

impl MailboxSender {
    /// Counts the events that leave the mailbox from now on.
    pub(super) fn count_events(&self, events: QueuedEvents) {
        self.0.lock_state().events = Some(events);
    }

    /// Whether the stream takes only responses that are in memory.
    pub(super) fn needs_whole(&self) -> bool {
        self.0.lock_state().needs_whole
    }

    /// Tells the stream what to read stored events from.
    pub(super) fn read_from(&self, states: &SharedStates) {
        self.0.lock_state().states.get_or_insert_with(|| states.clone());
    }

    /// Lets the stream know that its last responses follow.
    pub(super) fn announce_end(&self) {
        self.0.lock_state().is_ending = true;
    }

    /// Ends the stream after the responses that are queued already.
    pub(super) fn end(&self) {
        let mut inner = self.0.lock_state();
        inner.over = true;
        inner.wake();
    }

    /// Whether the connection may keep a response in memory.
    pub(super) fn has_room_for(&self, delivery: &Delivery) -> bool {
        let bytes = memory_of(delivery);
        bytes <= ALWAYS_KEPT_BYTES || self.0.lock_state().memory.account().has_room_to_keep(bytes)
    }

    /// Queues a response. `pause` is called if the connection has no memory for more.
    pub(super) fn send(&self, outgoing: Outgoing, pause: impl FnOnce()) {
        let mut inner = self.0.lock_state();
        if inner.over {
            if let Some(events) = &mut inner.events {
                events.take(&outgoing);
            }
            return;
        }
        let bytes = inner.memory.bytes() + memory_while_waiting(&outgoing);
        inner.memory.set(bytes);
        let account = inner.memory.account();
        let has_backlog =
            inner.waiting.len() >= BACKLOG_RESPONSES && account.held() > BACKLOG_BYTES;
        if !inner.is_paused && (has_backlog || account.is_near_limit()) {
            account.count_held_back(Resource::Memory, Outcome::Waited);
            inner.is_paused = true;
            pause();
        }
        inner.waiting.push_back(outgoing);
        if inner.waiting.len() == 1 {
            inner.wake();
        }
    }
}

impl Drop for MailboxSender {
    fn drop(&mut self) {
        self.end();
    }
}

impl MailboxReceiver {
    pub(super) fn is_over(&self) -> bool {
        let inner = self.0.lock_state();
        inner.over || inner.is_ending
    }

    pub(super) fn states(&self) -> SharedStates {
        self.0.lock_state().states.clone().unwrap_or_default()
    }

    /// The next response. `resume` is called when the last one is gone after a pause.
    pub(super) fn poll(
        &self,
        cx: &mut Context<'_>,
        resume: impl FnOnce(),
    ) -> Poll<Option<Outgoing>> {
        let mut inner = self.0.lock_state();
        if let Some(outgoing) = inner.waiting.pop_front() {
            let bytes = inner.memory.bytes() - memory_while_waiting(&outgoing);
            inner.memory.set(bytes);
            if let Some(events) = &mut inner.events {
                events.take(&outgoing);
            }
            return Poll::Ready(Some(outgoing));
        }
        if let Some(events) = &mut inner.events {
            events.settle();
        }
        if inner.over {
            return Poll::Ready(None);
        }
        if std::mem::take(&mut inner.is_paused) {
            resume();
        }
        inner.waiting.shrink_to(KEPT);
        match &mut inner.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::watch::StreamId;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    #[derive(Default)]
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn answer(id: i64) -> Outgoing {
        let answer = WatchResponse::Progress;
        Outgoing::Whole(Delivery { stream: StreamId(1), id, revision: 1, answer, cost: 1 })
    }

    /// The next response; `None` if the stream has to wait.
    fn take(deliveries: &MailboxReceiver, waker: &Waker) -> Option<Option<i64>> {
        match deliveries.poll(&mut Context::from_waker(waker), || ()) {
            Poll::Ready(Some(Outgoing::Whole(delivery))) => Some(Some(delivery.id)),
            Poll::Ready(_) => Some(None),
            Poll::Pending => None,
        }
    }

    /// An empty mailbox, and the waker of a task that waits at it.
    fn waiting() -> (Arc<Woken>, Waker, MailboxSender, MailboxReceiver) {
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(Arc::clone(&woken));
        let (answers, deliveries) = mailbox(None);
        assert_eq!(take(&deliveries, &waker), None);
        (woken, waker, answers, deliveries)
    }

    #[test]
    fn whoever_waits_is_woken_once_and_finds_all_answers_in_order() {
        let (woken, waker, answers, deliveries) = waiting();
        (1..=100).for_each(|id| answers.send(answer(id), || ()));
        assert_eq!(woken.0.load(Ordering::Relaxed), 1);
        for id in 1..=100 {
            assert_eq!(take(&deliveries, &waker), Some(Some(id)));
        }
        assert_eq!(take(&deliveries, &waker), None);
        answers.send(answer(101), || ());
        assert_eq!(woken.0.load(Ordering::Relaxed), 2);
    }

    #[test]
    fn a_stream_ends_behind_the_last_answer_of_its_hub() {
        let (_, waker, answers, deliveries) = waiting();
        answers.send(answer(1), || ());
        drop(answers);
        assert_eq!(take(&deliveries, &waker), Some(Some(1)));
        assert_eq!(take(&deliveries, &waker), Some(None));
    }

    #[test]
    fn a_hub_that_is_gone_wakes_whoever_waits() {
        let (woken, waker, answers, deliveries) = waiting();
        drop(answers);
        assert_eq!(woken.0.load(Ordering::Relaxed), 1);
        assert_eq!(take(&deliveries, &waker), Some(None));
    }
}
