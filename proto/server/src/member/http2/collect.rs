//! The request of a frequent call, while it arrives.

use super::calls::CallHead;
use crate::admission::{Account, Charge, IDLE_RESERVATION, Overloaded};
use crate::deadline;
use bytes::Bytes;
use keel_core::Instant;
use keel_host::Time;
use keel_http2::STREAM_WINDOW;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use tonic::Status;

/// Without a reservation, a request's buffer has room for at most this many times the bytes that have arrived,
/// and for no more than the stream's window lets arrive.
const RESERVE_FACTOR: usize = 2;

/// What has to arrive before memory is reserved, and then within each [`IDLE_RESERVATION`].
const PROGRESS_BYTES: usize = STREAM_WINDOW as usize / 4;

/// A request that has not arrived completely.
pub(super) struct ArrivingRequest<T: Time> {
    pub(super) head: Rc<CallHead>,
    /// The call's deadline, which counts from its headers.
    pub(super) due: Option<Instant>,
    body: Vec<u8>,
    timer: Option<Pin<Box<T::Sleep>>>,
    room: Room,
    /// With a reservation: when its progress is checked, and the bytes at the last check.
    progress: Option<(Pin<Box<T::Sleep>>, usize)>,
}

/// The memory for a request that needs more than the first window of its stream.
enum Room {
    NotAsked,
    Awaited(Pin<Box<dyn Future<Output = Result<Charge, Overloaded>>>>),
    Granted(Charge),
}

impl<T: Time> ArrivingRequest<T> {
    pub(super) fn new(head: Rc<CallHead>, due: Option<Instant>) -> ArrivingRequest<T> {
        ArrivingRequest {
            head,
            due,
            body: Vec::new(),
            timer: None,
            room: Room::NotAsked,
            progress: None,
        }
    }

    /// Adds data. Returns the body once the call can begin: its message is there, or it announces more than
    /// `most` bytes, or the client has ended it.
    pub(super) fn receive(&mut self, data: &[u8], ends: bool, most: usize) -> Option<Bytes> {
        let arrived = self.body.len() + data.len();
        let announced = framed_len(if self.body.is_empty() { data } else { &self.body });
        if arrived > self.body.capacity() {
            let room = match self.room {
                Room::Granted(_) => announced,
                _ => {
                    announced.map(|it| it.min(RESERVE_FACTOR * arrived).min(STREAM_WINDOW as usize))
                }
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
        let needs_room = |len: &usize| *len > STREAM_WINDOW as usize / 2;
        let Some(len) = framed_len(&self.body).filter(needs_room) else { return Ok(0) };
        if matches!(self.room, Room::NotAsked) && self.body.len() >= PROGRESS_BYTES {
            let account = account.clone();
            self.room = Room::Awaited(Box::pin(async move { account.reserve(COPIES * len).await }));
        }
        let mut more = 0;
        if let Room::Awaited(room) = &mut self.room
            && let Poll::Ready(room) = room.as_mut().poll(cx)
        {
            self.room = Room::Granted(room?);
            more = u32::try_from(len).unwrap_or(u32::MAX);
        }
        if matches!(self.room, Room::Granted(_)) {
            self.check_progress(cx, time, account)?;
        }
        Ok(more)
    }

    fn check_progress(
        &mut self,
        cx: &mut Context<'_>,
        time: &T,
        account: &Account,
    ) -> Result<(), Overloaded> {
        loop {
            let (timer, before) = self.progress.get_or_insert_with(|| {
                (Box::pin(time.sleep_until(time.now().after(IDLE_RESERVATION))), self.body.len())
            });
            if timer.as_mut().poll(cx).is_pending() {
                return Ok(());
            }
            if self.body.len() < *before + PROGRESS_BYTES {
                account.check_idle()?;
            }
            self.progress = None;
        }
    }
}

/// A request is in memory as itself and as its entry.
pub(super) const COPIES: usize = 2;

/// The length of a message that begins with `data`, together with its prefix.
fn framed_len(data: &[u8]) -> Option<usize> {
    let [_, length @ ..] = data.first_chunk::<5>()?;
    Some(u32::from_be_bytes(*length) as usize + 5)
}
