//! One connection to a member. It takes only as many calls as can never hold up each other: a member limits
//! the streams of a connection, and the responses that nobody reads share its window.

use super::sickness::Sickness;
use super::upstream::Bounds;
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, Incoming};
use hyper::client::conn::http2;
use hyper_util::rt::TokioTimer;
use keel_host::Spawner;
use keel_machine::connect::ClientHost;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use tonic::body::Body;

/// How long the late frames of a cancelled call are ignored. h2 times that by the machine's clock, so its default
/// of a second would change a simulation on a busy machine.
const CANCELLED_STREAM_MEMORY: Duration = Duration::from_secs(30);
const CANCELLED_STREAMS_MAX: usize = 1500;

/// The largest that HTTP/2 allows. h2 closes a connection whose unread small frames are many for its window.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// The most calls. Their windows together are less than that of the connection.
const CALLS_MAX: usize = 1024;
/// How long a member may take to send its settings, and how often they are looked for.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(5);
const SETTINGS_INTERVAL: Duration = Duration::from_millis(1);

/// The bytes to and from a member, on any network.
pub(super) type BoxedStream = Box<dyn MemberStream>;

pub(super) trait MemberStream: hyper::rt::Read + hyper::rt::Write + Unpin {}

impl<S: hyper::rt::Read + hyper::rt::Write + Unpin> MemberStream for S {}

/// Which calls share connections. A member holds back a whole connection for the memory that it takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Pool {
    #[default]
    Calls,
    WideCalls,
    /// Renewals of leases, which must never wait for those.
    Renewals,
    Watches,
    WideWatches,
}

impl Pool {
    /// The flow control window of each of its calls, in bytes.
    pub(super) fn window(self) -> usize {
        match self {
            Pool::Calls | Pool::Renewals | Pool::Watches => 32 << 10,
            Pool::WideWatches => 256 << 10,
            Pool::WideCalls => 1 << 20,
        }
    }
}

/// An open connection.
pub(super) struct MemberConnection {
    pub(super) pool: Pool,
    sender: http2::SendRequest<Body>,
    /// The member's limit of streams.
    streams_max: Box<dyn Fn() -> usize>,
    /// Each call has a clone.
    calls: Arc<()>,
}

/// The right to make one call.
pub(super) struct CallSlot {
    pub(super) sender: http2::SendRequest<Body>,
    counted: Arc<()>,
}

/// The body of a response. Its call counts until this is dropped.
pub(super) struct MemberBody {
    body: Incoming,
    sickness: Sickness,
    _counted: Arc<()>,
}

impl MemberConnection {
    pub(super) async fn open(
        stream: BoxedStream,
        pool: Pool,
        bounds: Bounds,
    ) -> io::Result<MemberConnection> {
        let (sender, connection) = http2::Builder::new(Spawner(ClientHost::new(None)))
            .timer(TokioTimer::new())
            .initial_max_send_streams(0)
            .initial_stream_window_size(pool.window() as u32)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .keep_alive_interval(bounds.probe)
            .keep_alive_timeout(bounds.patience)
            .keep_alive_while_idle(bounds.idle)
            .reset_stream_duration(CANCELLED_STREAM_MEMORY)
            .max_concurrent_reset_streams(CANCELLED_STREAMS_MAX)
            .handshake(stream)
            .await
            .map_err(io::Error::other)?;
        let connection = Rc::new(RefCell::new(connection));
        let weak = Rc::downgrade(&connection);
        // Errors of the connection appear where the response is read.
        spawn_local(poll_fn(move |cx| Pin::new(&mut *connection.borrow_mut()).poll(cx).map(drop)));
        let streams_max =
            move || weak.upgrade().map_or(0, |it| it.borrow().current_max_send_streams());
        // The library tells nobody when the settings arrive.
        let settings = async {
            while streams_max() == 0 && !sender.is_closed() {
                sleep(SETTINGS_INTERVAL).await;
            }
        };
        timeout(SETTINGS_TIMEOUT, settings).await?;
        Ok(MemberConnection {
            pool,
            sender,
            streams_max: Box::new(streams_max),
            calls: Arc::default(),
        })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Whether it can take another call.
    pub(super) fn has_room(&self) -> bool {
        Arc::strong_count(&self.calls) <= (self.streams_max)().min(CALLS_MAX)
    }

    pub(super) fn slot(&self) -> CallSlot {
        CallSlot { sender: self.sender.clone(), counted: Arc::clone(&self.calls) }
    }
}

impl CallSlot {
    pub(super) fn into_body(self, body: Incoming, sickness: Sickness) -> MemberBody {
        MemberBody { body, sickness, _counted: self.counted }
    }
}

impl HttpBody for MemberBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(trailers) = frame.trailers_ref()
        {
            self.sickness.observe(trailers);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
