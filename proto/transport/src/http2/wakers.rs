//! Wakes a connection's task together with the call that can go on. All calls of a connection are
//! polled by its task, which is cheaper than a task for each.

use keel_http2::StreamKey;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Wake, Waker};

/// The wakers of a connection's calls, by the keys of their streams.
#[derive(Debug, Default)]
pub(super) struct CallWakers {
    queue: Arc<WokenCalls>,
    wakers: Vec<Waker>,
}

/// The calls that can go on, in the order in which they were woken.
#[derive(Debug, Default)]
struct WokenCalls(Mutex<WokenState>);

#[derive(Debug, Default)]
struct WokenState {
    keys: Vec<StreamKey>,
    /// Whether a key is in the list.
    is_woken: Vec<bool>,
    /// Wakes the connection's task, until something has.
    task: Option<Waker>,
}

#[derive(Debug)]
struct CallWaker {
    key: StreamKey,
    queue: Arc<WokenCalls>,
}

impl WokenCalls {
    fn lock(&self) -> MutexGuard<'_, WokenState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for CallWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = self.queue.lock();
        if std::mem::replace(&mut state.is_woken[self.key], true) {
            return;
        }
        state.keys.push(self.key);
        let task = state.task.take();
        drop(state);
        if let Some(task) = task {
            task.wake();
        }
    }
}

impl CallWakers {
    /// The waker for the call of a stream.
    pub(super) fn of(&mut self, key: StreamKey) -> &Waker {
        while self.wakers.len() <= key {
            let next = CallWaker { key: self.wakers.len(), queue: Arc::clone(&self.queue) };
            self.wakers.push(Waker::from(Arc::new(next)));
            self.queue.lock().is_woken.push(false);
        }
        &self.wakers[key]
    }

    /// Moves the calls that were woken to the end of a list. The next one wakes the task of `cx`.
    pub(super) fn take(&self, cx: &Context<'_>, woken: &mut Vec<StreamKey>) {
        let mut state = self.queue.lock();
        let WokenState { keys, is_woken, .. } = &mut *state;
        for key in &*keys {
            is_woken[*key] = false;
        }
        woken.append(keys);
        if !state.task.as_ref().is_some_and(|task| task.will_wake(cx.waker())) {
            state.task = Some(cx.waker().clone());
        }
    }
}
