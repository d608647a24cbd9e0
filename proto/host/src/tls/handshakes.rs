//! Limits the handshakes in progress: a client can begin one and then send nothing, and must not
//! take the slots of clients that are authorized.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::oneshot;

/// A listener's handshakes in progress, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Handshakes(Arc<Mutex<VecDeque<oneshot::Sender<()>>>>);

/// The slot of a handshake, until it is dropped. It resolves when a newer handshake needs it.
pub(super) type HandshakeSlot = oneshot::Receiver<()>;

impl Handshakes {
    /// Takes a slot. If `most` are taken, the oldest handshake is cancelled: a well-behaved client
    /// has finished long before that.
    pub(super) fn reserve_slot(&self, most: usize) -> HandshakeSlot {
        let (keeper, place) = oneshot::channel();
        let mut inside = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if inside.len() >= most {
            inside.retain(|one| !one.is_closed());
        }
        if inside.len() >= most {
            inside.pop_front();
        }
        inside.push_back(keeper);
        place
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot::error::TryRecvError;

    #[test]
    fn whoever_came_first_goes_first() {
        let crowd = Handshakes::default();
        let mut places: Vec<HandshakeSlot> = (0..3).map(|_| crowd.reserve_slot(3)).collect();
        drop(places.remove(1));
        places.push(crowd.reserve_slot(3));
        let is_over = |place: &mut HandshakeSlot| place.try_recv() == Err(TryRecvError::Closed);
        assert!(!places.iter_mut().any(is_over), "one had left");
        places.push(crowd.reserve_slot(3));
        let over: Vec<bool> = places.iter_mut().map(is_over).collect();
        assert_eq!(over, [true, false, false, false]);
    }
}
