//! A client's connections to all members. As in gRPC, they are made in the background, and a call takes only one that
//! is ready. So a member that is dead or starting costs no call.

use super::{Connection, Testbed};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

/// Pause between two attempts.
pub(super) const BACKOFF: Duration = Duration::from_millis(50);

pub(super) struct Subchannels<T> {
    testbed: T,
    /// By member.
    states: RefCell<Vec<SubchannelState>>,
}

#[derive(Clone)]
enum SubchannelState {
    Idle,
    /// An attempt is under way, or the pause after one.
    Connecting,
    Ready(Connection),
}

impl<T: Testbed> Subchannels<T> {
    pub(super) fn new(testbed: T) -> Rc<Subchannels<T>> {
        let states = RefCell::new(vec![SubchannelState::Idle; testbed.knobs().machines()]);
        Rc::new(Subchannels { testbed, states })
    }

    /// The connection to a member, if it is ready. Otherwise one is being made.
    pub(super) fn ready(self: &Rc<Self>, member: usize) -> Option<Connection> {
        let state = &mut self.states.borrow_mut()[member];
        match state {
            SubchannelState::Ready(connection) if connection.is_open() => {
                return Some(connection.clone());
            }
            SubchannelState::Connecting => return None,
            SubchannelState::Ready(_) | SubchannelState::Idle => {
                *state = SubchannelState::Connecting
            }
        }
        tokio::task::spawn_local(Rc::clone(self).connect(member));
        None
    }

    async fn connect(self: Rc<Self>, member: usize) {
        let state = match Connection::open_ready(&self.testbed, member).await {
            Ok(connection) => SubchannelState::Ready(connection.like_go()),
            Err(_) => {
                sleep(BACKOFF).await;
                SubchannelState::Idle
            }
        };
        self.states.borrow_mut()[member] = state;
    }
}
