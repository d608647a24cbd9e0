//! The body of a stream that has large messages between its small ones.
//!
//! tonic encodes the small ones. For a large one the stream fills the call's [`LargeResponse`], and is pending
//! for as long as that is filled. tonic passes on all earlier messages before it is pending itself, so the
//! order holds.

use super::pieces::LargeResponse;
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::body::Body;
use tonic::{Code, Status};

pub(super) struct Splice {
    /// `None` once a large message has failed.
    small: Option<Body>,
    slot: LargeResponse,
    /// The large messages that are being sent.
    large: Option<Body>,
    is_compressed: bool,
}

impl Splice {
    pub(super) fn new(small: Body, slot: LargeResponse, is_compressed: bool) -> Splice {
        Splice { small: Some(small), slot, large: None, is_compressed }
    }
}

impl HttpBody for Splice {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            if let Some(large) = &mut self.large {
                match ready!(Pin::new(large).poll_frame(cx)) {
                    Some(Ok(frame)) if frame.is_data() => return Poll::Ready(Some(Ok(frame))),
                    Some(Ok(frame)) if is_success(&frame) => self.large = None,
                    failure => {
                        (self.small, self.large) = (None, None);
                        return Poll::Ready(failure);
                    }
                }
            }
            let Some(small) = &mut self.small else { return Poll::Ready(None) };
            if let Poll::Ready(frame) = Pin::new(small).poll_frame(cx) {
                return Poll::Ready(frame);
            }
            self.large = self.slot.take_body(self.is_compressed);
            if self.large.is_none() {
                return Poll::Pending;
            }
        }
    }
}

fn is_success(trailers: &Frame<Bytes>) -> bool {
    let status = trailers.trailers_ref().and_then(Status::from_header_map);
    status.is_some_and(|status| status.code() == Code::Ok)
}
