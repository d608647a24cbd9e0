//! The task of a shard's watch hub.
//!
//! The core's hub decides which events a watcher gets, and [`HubRunner`](crate::HubRunner) runs it.
//! This loop only passes on calls of the shard's streams and the driver, and wakes the hub when its
//! time comes.

use crate::HubCall;
use crate::member::runtime::DeadlineTimer;
use keel_core::Instant;
use keel_host::{LoopBudget, Stop, Time};
use std::pin::pin;
use tokio::sync::mpsc;

/// Runs a hub until the server stops: the hub's streams then end, so their connections can close.
/// `turn` gets the time and a call, and returns when the next [`HubCall::Tick`] is due.
pub(super) async fn run(
    time: impl Time,
    mut timer: impl DeadlineTimer,
    mut budget: LoopBudget,
    stop: Stop,
    mut calls: mpsc::UnboundedReceiver<HubCall>,
    mut turn: impl AsyncFnMut(Instant, HubCall) -> Option<Instant>,
) {
    let mut stop = pin!(stop.triggered());
    loop {
        let call = tokio::select! {
            biased;
            () = stop.as_mut() => return,
            call = calls.recv() => match call {
                Some(call) => call,
                None => return,
            },
            () = timer.due() => HubCall::Tick,
        };
        timer.set(turn(time.now(), call).await);
        budget.spend().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::watch::{HubInput, StreamId};
    use keel_host::fixed::{FixedHost, now};
    use std::cell::Cell;
    use std::future::pending;
    use std::time::Duration;

    /// A timer of a clock that stands still: every deadline has passed.
    struct DueTimer(Option<Instant>);

    impl DeadlineTimer for DueTimer {
        fn set(&mut self, due: Option<Instant>) {
            self.0 = due;
        }

        async fn due(&mut self) {
            if self.0.is_none() {
                pending().await
            }
        }
    }

    /// Runs a hub for which calls wait, and which is due until it has ticked `ticks` times. Returns
    /// how many calls and ticks it has had after each poll of its task.
    fn calls_after_polls(
        calls: u64,
        ticks: u64,
        turns_per_yield: Option<usize>,
        end: impl FnOnce(mpsc::UnboundedSender<HubCall>, &Stop),
    ) -> Vec<(u64, u64)> {
        let (sender, receiver) = mpsc::unbounded_channel();
        for _ in 0..calls {
            let input = HubInput::Close { stream: StreamId(1) };
            sender.send(HubCall::Input(input)).expect("the hub is there");
        }
        let (stop, seen) = (Stop::new(), Cell::new((0, 0)));
        let turn = async |at, call| {
            let (calls, ticked) = seen.get();
            seen.set(match call {
                HubCall::Tick => (calls, ticked + 1),
                _ => (calls + 1, ticked),
            });
            (seen.get().1 < ticks).then_some(at)
        };
        let (time, timer) = (FixedHost(Duration::ZERO), DueTimer(None));
        let budget = LoopBudget::new(turns_per_yield);
        let mut hub = pin!(run(time, timer, budget, stop.clone(), receiver, turn));
        let mut polls = Vec::new();
        loop {
            assert!(now(hub.as_mut()).is_none(), "nothing ends it yet");
            if polls.last() == Some(&seen.get()) {
                break;
            }
            polls.push(seen.get());
        }
        end(sender, &stop);
        now(hub.as_mut()).expect("it ends");
        polls
    }

    #[test]
    fn a_hub_receives_every_call_and_is_woken_when_it_is_due() {
        let ends: [fn(mpsc::UnboundedSender<HubCall>, &Stop); 2] =
            [|sender, _| drop(sender), |_, stop| stop.trigger()];
        for end in ends {
            assert_eq!(calls_after_polls(3, 2, None, end), [(3, 2)]);
        }
    }

    #[test]
    fn others_have_their_turn_beside_a_busy_hub_that_nothing_interrupts() {
        let polls = calls_after_polls(5, 0, Some(2), |sender, _| drop(sender));
        assert_eq!(polls, [(2, 0), (4, 0), (5, 0)]);
    }
}
