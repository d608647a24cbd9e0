//! Inputs that arrived together with linearizable reads, and wait until the links have sent those.

use crate::peer::PeerInput;
use keel_host::yield_now;

/// They wait for one turn of the other tasks, however often the driver is woken meanwhile.
#[derive(Default)]
pub(super) struct DeferredInputs {
    inputs: Option<Vec<PeerInput>>,
    /// Whether the other tasks have had their turn, or are having it.
    yielded: bool,
}

impl DeferredInputs {
    /// Defers inputs; there are none if only clients' calls wait.
    pub(super) fn set(&mut self, inputs: Vec<PeerInput>) {
        *self = DeferredInputs { inputs: Some(inputs), yielded: false };
    }

    /// Whether inputs are deferred.
    pub(super) fn waits(&self) -> bool {
        self.inputs.is_some()
    }

    /// Gives the other tasks their turn. If this future is dropped, the next one is ready at once:
    /// otherwise a timer that is always due, as during a compaction, would delay the inputs for
    /// ever.
    pub(super) async fn yield_once(&mut self) {
        if !std::mem::replace(&mut self.yielded, true) {
            yield_now().await;
        }
    }

    /// The deferred inputs, after that turn.
    pub(super) fn take(&mut self) -> Vec<PeerInput> {
        self.inputs.take().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Waker};

    #[test]
    fn it_waits_once_however_often_the_wait_is_given_up() {
        let mut rest = DeferredInputs::default();
        let mut cx = Context::from_waker(Waker::noop());
        for _ in 0..2 {
            rest.set(Vec::new());
            assert!(pin!(rest.yield_once()).poll(&mut cx).is_pending(), "the links come first");
            assert!(pin!(rest.yield_once()).poll(&mut cx).is_ready(), "a timer came in between");
            rest.take();
            assert!(!rest.waits());
        }
    }
}
