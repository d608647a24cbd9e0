//! The request of a call of `KV`, while it arrives and until there is memory to execute it.

use super::head::CallHead;
use crate::admission::{Account, Grant, Stage, StallTimer};
use crate::deadline;
use crate::request_size::{SMALL_EXECUTION_BYTES, execution_bytes};
use bytes::Bytes;
use keel_core::Instant;
use keel_host::Time;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use tonic::Status;

/// The least credit of an upload beyond its first window.
const CREDIT_MIN: usize = 64 * 1024;

/// A request whose call has not begun.
pub(super) struct ArrivingRequest<T: Time> {
    pub(super) head: Rc<CallHead>,
    /// The call's deadline, which counts from its headers.
    pub(super) due: Option<Instant>,
    timer: Option<Pin<Box<T::Sleep>>>,
    body: Vec<u8>,
    /// The bytes that the client may send, from the start of the body.
    credit: usize,
    /// What its execution takes, once the request is complete.
    execution: Option<usize>,
    /// That of the upload, and then that of the execution. A small request needs neither.
    grants: Vec<Grant>,
    awaited: Option<Pin<Box<dyn Future<Output = Grant>>>>,
    stall: StallTimer<T>,
}

/// What a request needs of its connection.
pub(super) enum Arrival {
    /// The client may send so many more bytes.
    Credit(u32),
    /// The call can begin.
    Complete,
}

impl<T: Time> ArrivingRequest<T> {
    pub(super) fn new(head: Rc<CallHead>, due: Option<Instant>, window: u32) -> ArrivingRequest<T> {
        ArrivingRequest {
            head,
            due,
            timer: None,
            body: Vec::new(),
            // Half of the window may be padding that was not returned yet.
            credit: window as usize / 2,
            execution: None,
            grants: Vec::new(),
            awaited: None,
            stall: StallTimer::for_request(),
        }
    }

    /// Adds data. Returns whether the request is complete: its message is there, or it announces more than
    /// `most` bytes, or the client has ended it.
    pub(super) fn receive(&mut self, data: &[u8], ends: bool, most: usize) -> bool {
        if self.execution.is_some() {
            return true;
        }
        let arrived = self.body.len() + data.len();
        if arrived > self.body.capacity() {
            let announced = framed_len(if self.body.is_empty() { data } else { &self.body });
            let room = self.grants.first().map_or(arrived.next_power_of_two(), Grant::bytes);
            self.body
                .reserve_exact(room.min(announced.unwrap_or(0)).max(arrived) - self.body.len());
        }
        self.body.extend_from_slice(data);
        if ends || framed_len(&self.body).is_some_and(|len| len <= arrived || len > most) {
            self.execution = Some(execution_bytes(&self.body, self.head.is_txn, most));
            self.awaited = None;
        }
        self.execution.is_some()
    }

    /// The length of its message with the prefix; zero until that has arrived.
    pub(super) fn announced_bytes(&self) -> usize {
        framed_len(&self.body).unwrap_or(0)
    }

    /// The memory that it takes without a grant.
    pub(super) fn ungranted_bytes(&self) -> usize {
        let execution = self.execution.filter(|bytes| *bytes <= SMALL_EXECUTION_BYTES);
        let granted = self.grants.first().map_or(0, Grant::bytes);
        self.body.capacity().saturating_sub(granted) + execution.unwrap_or(0)
    }

    /// The body, and the grants that its call keeps.
    pub(super) fn take(&mut self) -> (Bytes, Vec<Grant>) {
        (std::mem::take(&mut self.body).into(), std::mem::take(&mut self.grants))
    }

    /// Waits for memory and for the client, until the deadline. `uploaded` counts the bytes of all requests of
    /// the connection, which share its rate.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        (time, account): (&T, &Account),
        uploaded: u64,
    ) -> Poll<Result<Arrival, Status>> {
        let arrival = match self.execution {
            Some(bytes) => {
                account.check_execution(bytes)?;
                self.poll_execution(cx, account, bytes)
            }
            None => self.poll_credit(cx, account),
        };
        if arrival.is_ready() {
            return arrival.map(Ok);
        }
        if self.awaited.is_some() || self.grants.is_empty() {
            self.stall.stop();
        } else if let Poll::Ready(status) = self.stall.poll(cx, time, account, uploaded) {
            return Poll::Ready(Err(status));
        }
        let Some(due) = self.due else { return Poll::Pending };
        let timer = self.timer.get_or_insert_with(|| Box::pin(time.sleep_until(due)));
        timer.as_mut().poll(cx).map(|()| Err(deadline::exceeded()))
    }

    /// While memory is short, the credit only doubles as it is used: a slow client gets little ahead of its bytes.
    fn poll_credit(&mut self, cx: &mut Context<'_>, account: &Account) -> Poll<Arrival> {
        let len = self.announced_bytes();
        if len <= self.credit || self.body.len() < self.credit / 4 * 3 {
            return Poll::Pending;
        }
        if self.grants.is_empty() {
            self.grants.push(account.enter(Stage::Upload));
        }
        let upload = &mut self.grants[0];
        let awaited = self.awaited.get_or_insert_with(|| {
            let doubled = (2 * self.credit).max(CREDIT_MIN).min(len);
            let credit = if account.has_room_to_keep(len) { len } else { doubled };
            Box::pin(upload.more(credit - upload.bytes()))
        });
        upload.merge(ready!(awaited.as_mut().poll(cx)));
        self.awaited = None;
        let more = upload.bytes() - std::mem::replace(&mut self.credit, upload.bytes());
        Poll::Ready(Arrival::Credit(u32::try_from(more).unwrap_or(u32::MAX)))
    }

    fn poll_execution(
        &mut self,
        cx: &mut Context<'_>,
        account: &Account,
        bytes: usize,
    ) -> Poll<Arrival> {
        if bytes > SMALL_EXECUTION_BYTES {
            let stage = Stage::to_execute(self.body.len(), bytes);
            let awaited =
                self.awaited.get_or_insert_with(|| Box::pin(account.reserve(stage, bytes)));
            self.grants.push(ready!(awaited.as_mut().poll(cx)));
        }
        Poll::Ready(Arrival::Complete)
    }
}

/// The length of a message that begins with `data`, together with its prefix.
fn framed_len(data: &[u8]) -> Option<usize> {
    let [_, length @ ..] = data.first_chunk::<5>()?;
    Some((u32::from_be_bytes(*length) as usize).saturating_add(5))
}
