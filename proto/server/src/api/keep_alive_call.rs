//! Answers `LeaseKeepAlive` without HTTP's bodies: requests are decoded from the connection's input, and
//! responses are encoded into its output. The layers between would cost more than the renewals.
//!
//! tonic answers the calls with compressed messages or a deadline, and those of the gateway.

use super::Services;
use super::identity::CallerIdentity;
use super::keep_alives::KeepAlives;
use super::open_streams::StreamClient;
use crate::rpcs::RPCS;
use crate::telemetry::audit::ClientInfo;
use crate::telemetry::metrics::StreamingCall;
use bytes::{Buf, BytesMut};
use http::Request;
use keel_transport::frequent::{KeepAliveCall, KeepAliveMethod, KeepAliveResponse, PREFIX};
use keel_wire::messages::wire::etcdserverpb as pb;
use prost::Message;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio_stream::Stream;
use tonic::{Code, Status};

/// The room for requests that an idle stream does not keep, in bytes.
const IDLE_BYTES: usize = 1024;

/// A call in progress.
struct OpenKeepAlives {
    renewals: KeepAlives<ReceivedRequests>,
    call: StreamingCall,
}

impl Services {
    /// Begins a call, whose requests follow.
    pub(crate) fn begin_keep_alives<B>(
        &self,
        KeepAliveMethod(rpc): KeepAliveMethod,
        request: &Request<B>,
        client: &Arc<ClientInfo>,
    ) -> Result<Box<dyn KeepAliveCall>, Status> {
        let context = &self.context;
        let begun = self.begin(Some(rpc), request, client);
        context
            .admit_call(&RPCS[rpc], request, true, &[])
            .inspect_err(|status| begun.done.end(status))?;
        let mut by = CallerIdentity::of(request.headers(), request.extensions());
        (by.span, by.record) = (begun.span, begun.record);
        let client = StreamClient::new(request.headers(), request.extensions());
        let stream_end = context.open_streams.register_keep_alives(client);
        let requests = ReceivedRequests::new(self.framed_max() - PREFIX);
        let renewals = KeepAlives::new(context, by, stream_end, requests);
        Ok(Box::new(OpenKeepAlives { renewals, call: begun.done.streaming() }))
    }
}

impl KeepAliveCall for OpenKeepAlives {
    fn receive(&mut self, data: &[u8], ends: bool) {
        self.renewals.requests.receive(data, ends);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<KeepAliveResponse, Status>> {
        let status = match ready!(Pin::new(&mut self.renewals).poll_next(cx)) {
            Some(Ok(response)) => {
                self.call.count_sent(1);
                return Poll::Ready(Ok(KeepAliveResponse(response)));
            }
            Some(Err(status)) => status,
            None => Status::new(Code::Ok, ""),
        };
        self.call.finish(&status);
        Poll::Ready(Err(status))
    }

    fn take_read(&mut self) -> u32 {
        self.renewals.requests.take_read()
    }

    fn memory(&self) -> usize {
        self.renewals.requests.data.len()
    }
}

/// The requests that have arrived. As a stream it wakes nobody, since whoever adds data polls it.
#[derive(Debug)]
struct ReceivedRequests {
    data: BytesMut,
    has_ended: bool,
    /// The longest message, in bytes.
    most: usize,
    /// Bytes that have arrived, and that the client does not know to be read.
    held: u32,
    /// Whether `data` is only the beginning of a message, which may be longer than the stream's window.
    lacks_data: bool,
}

impl ReceivedRequests {
    fn new(most: usize) -> ReceivedRequests {
        ReceivedRequests {
            data: BytesMut::new(),
            has_ended: false,
            most,
            held: 0,
            lacks_data: false,
        }
    }

    fn receive(&mut self, data: &[u8], ends: bool) {
        self.data.extend_from_slice(data);
        self.held += data.len() as u32;
        self.has_ended |= ends;
        self.lacks_data = false;
    }

    /// Requests that wait for their turn stay in the client's window, which bounds them.
    fn take_read(&mut self) -> u32 {
        let waiting = if self.lacks_data { 0 } else { self.data.len() as u32 };
        let read = self.held.saturating_sub(waiting);
        self.held -= read;
        read
    }

    /// The first request if it is complete. The errors are those of grpc-go.
    fn decode(&mut self) -> Result<Option<pb::LeaseKeepAliveRequest>, Status> {
        let Some(([compressed, length @ ..], rest)) = self.data.split_first_chunk::<PREFIX>()
        else {
            return Ok(None);
        };
        let (length, most) = (u32::from_be_bytes(*length) as usize, self.most);
        if length > most {
            let text = format!("grpc: received message larger than max ({length} vs. {most})");
            return Err(Status::resource_exhausted(text));
        }
        let Some(message) = rest.get(..length) else { return Ok(None) };
        let request = match compressed {
            0 => pb::LeaseKeepAliveRequest::decode(message).map_err(|error| {
                format!("grpc: failed to unmarshal the received message: {error}")
            }),
            1 => Err(String::from("grpc: compressed flag set with identity or empty encoding")),
            other => Err(format!("grpc: received unexpected payload format {other}")),
        };
        self.data.advance(PREFIX + length);
        if self.data.is_empty() && self.data.try_reclaim(IDLE_BYTES) {
            self.data = BytesMut::new();
        }
        request.map(Some).map_err(Status::internal)
    }
}

impl Stream for ReceivedRequests {
    type Item = Result<pb::LeaseKeepAliveRequest, Status>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match self.decode().transpose() {
            None if !self.has_ended => {
                self.lacks_data = true;
                Poll::Pending
            }
            None if !self.data.is_empty() => {
                Poll::Ready(Some(Err(Status::internal("unexpected EOF"))))
            }
            next => Poll::Ready(next),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    const SEVEN: &[u8] = &[0, 0, 0, 0, 2, 8, 7];

    /// The ids of the requests that can be read, and what follows them.
    fn read(requests: &mut ReceivedRequests) -> String {
        let mut output = String::new();
        loop {
            match Pin::new(&mut *requests).poll_next(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Some(Ok(request))) => output += &format!("{} ", request.id),
                Poll::Ready(Some(Err(status))) => return output + status.message(),
                Poll::Ready(None) => return output + "end",
                Poll::Pending => return output,
            }
        }
    }

    #[test]
    fn requests_are_read_however_their_bytes_are_cut() {
        let table: [(&[u8], &str); 8] = [
            (&[], "end"),
            (&[0, 0, 0, 0, 2, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2, 8, 9], "7 0 9 end"),
            (&[0, 0, 0, 0, 2, 8, 7, 0, 0], "7 unexpected EOF"),
            (&[0, 0, 0, 0, 2, 8], "unexpected EOF"),
            (&[0, 0, 0, 0, 11], "grpc: received message larger than max (11 vs. 10)"),
            (&[1, 0, 0, 0, 0], "grpc: compressed flag set with identity or empty encoding"),
            (&[2, 0, 0, 0, 0], "grpc: received unexpected payload format 2"),
            (&[0, 0, 0, 0, 1, 8], "grpc: failed to unmarshal the received message: "),
        ];
        for (bytes, expected) in table {
            for cut in 0..bytes.len().max(1) {
                let mut requests = ReceivedRequests::new(10);
                requests.receive(&bytes[..cut], false);
                let mut output = read(&mut requests);
                requests.receive(&bytes[cut..], true);
                output += &read(&mut requests);
                assert!(output.starts_with(expected), "{bytes:?} cut at {cut}: {output}");
            }
        }
    }

    #[test]
    fn a_client_may_send_more_as_its_requests_are_read() {
        let mut requests = ReceivedRequests::new(10);
        requests.receive(&SEVEN.repeat(3), false);
        assert_eq!(requests.take_read(), 0, "they wait");
        requests.decode().expect("it is valid");
        assert_eq!(requests.take_read(), 7);
        requests.receive(&SEVEN[..6], false);
        assert_eq!(read(&mut requests), "7 7 ");
        assert_eq!(requests.take_read(), 20, "the beginning of a message is not held back");
        requests.receive(&SEVEN[6..], false);
        assert_eq!(read(&mut requests), "7 ");
        assert_eq!((requests.take_read(), requests.held), (1, 0));
    }

    #[test]
    fn an_idle_stream_gives_back_the_room_of_a_burst() {
        let mut requests = ReceivedRequests::new(10);
        requests.receive(&SEVEN.repeat(10_000), false);
        read(&mut requests);
        assert!(!requests.data.try_reclaim(2 * IDLE_BYTES));
    }
}
