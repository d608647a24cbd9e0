//! The request of a frequent call, while it arrives.

use super::calls::CallHead;
use crate::admission::{Account, Charge, Overloaded};
use crate::deadline;
use bytes::Bytes;
use keel_core::Instant;
use keel_host::Time;
use keel_http2::STREAM_WINDOW;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use tonic::Status;

/// Without a reservation, a request's buffer has room for at most this many times the bytes that have arrived.
const RESERVE_FACTOR: usize = 2;

/// A request that has not arrived completely.
pub(super) struct ArrivingRequest<T: Time> {
    pub(super) head: Rc<CallHead>,
    /// The call's deadline, which counts from its headers.
    pub(super) due: Option<Instant>,
    body: Vec<u8>,
    timer: Option<Pin<Box<T::Sleep>>>,
    room: Room,
}

/// The memory for a request that needs more than the first window of its stream.
enum Room {
    NotAsked,
    Awaited(Pin<Box<dyn Future<Output = Result<Charge, Overloaded>>>>),
    Granted(Charge),
}

impl<T: Time> ArrivingRequest<T> {
    pub(super) fn new(head: Rc<CallHead>, due: Option<Instant>) -> ArrivingRequest<T> {
        ArrivingRequest { head, due, body: Vec::new(), timer: None, room: Room::NotAsked }
    }

    /// Adds data. Returns the body once the call can begin: its message is there, or it announces more than
    /// `most` bytes, or the client has ended it.
    pub(super) fn receive(&mut self, data: &[u8], ends: bool, most: usize) -> Option<Bytes> {
        let arrived = self.body.len() + data.len();
        let announced = framed_len(if self.body.is_empty() { data } else { &self.body });
        if arrived > self.body.capacity() {
            let room = match self.room {
                Room::Granted(_) => announced,
                _ => announced.map(|announced| announced.min(RESERVE_FACTOR * arrived)),
            };
            self.body.reserve_exact(room.unwrap_or(0).max(arrived) - self.body.len());
        }
        self.body.extend_from_slice(data);
        let can_begin = framed_len(&self.body).is_some_and(|len| len <= arrived || len > most);
        (ends || can_begin).then(|| std::mem::take(&mut self.body).into())
    }

    /// The memory that it takes without a reservation.
    pub(super) fn unreserved_memory(&self) -> usize {
        if matches!(self.room, Room::Granted(_)) { 0 } else { self.body.capacity() }
    }

    pub(super) fn take_reservation(&mut self) -> Option<Charge> {
        match std::mem::replace(&mut self.room, Room::NotAsked) {
            Room::Granted(charge) => Some(charge),
            _ => None,
        }
    }

    /// Waits for the deadline, and for memory. Returns how many more bytes the client may send now.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        time: &T,
        account: &Account,
    ) -> Result<u32, Status> {
        if let Some(due) = self.due {
            let timer = self.timer.get_or_insert_with(|| Box::pin(time.sleep_until(due)));
            if timer.as_mut().poll(cx).is_ready() {
                return Err(deadline::exceeded());
            }
        }
        // Half of the window may be padding that was not returned yet.
        let Some(len) = framed_len(&self.body).filter(|len| *len > STREAM_WINDOW as usize / 2)
        else {
            return Ok(0);
        };
        if matches!(self.room, Room::NotAsked) {
            let account = account.clone();
            self.room = Room::Awaited(Box::pin(async move { account.reserve(COPIES * len).await }));
        }
        let Room::Awaited(room) = &mut self.room else { return Ok(0) };
        let Poll::Ready(room) = room.as_mut().poll(cx) else { return Ok(0) };
        self.room = Room::Granted(room?);
        Ok(u32::try_from(len).unwrap_or(u32::MAX))
    }
}

/// A request is in memory as itself and as its entry.
pub(super) const COPIES: usize = 2;

/// The length of a message that begins with `data`, together with its prefix.
fn framed_len(data: &[u8]) -> Option<usize> {
    let [_, length @ ..] = data.first_chunk::<5>()?;
    Some(u32::from_be_bytes(*length) as usize + 5)
}
