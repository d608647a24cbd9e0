//! Accepts connections and serves them, one task each, on the shard that has the fewest.

use super::HttpServer;
use super::balancer::{
    AcceptedConnection, AssignedConnection, ConnectionLimit, ShardConnections,
    new_shard_connections,
};
use super::http_server::Answer;
use super::listener::transport;
use super::runtime::{Listener, LoopBudget, ServerRuntime, Socket};
use super::startup::AdoptedPort;
use super::write_batch::batch_writes;
use hyper_util::rt::TokioIo;
use keel_host::Stop;
use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::task::Poll;

/// Assigned connections that are started in a row before the thread's other tasks run: as many as
/// are accepted in one turn.
const ARRIVALS_PER_YIELD: usize = 128;

/// Closes the connections that are still open when the future of [`serve`] is dropped.
struct ConnectionCutter(Stop);

impl Drop for ConnectionCutter {
    fn drop(&mut self) {
        self.0.trigger();
    }
}

/// Accepts connections until the server stops, and serves those that are assigned to this shard.
/// Then it waits until every connection has ended. The caller limits that wait: dropping the future
/// closes the connections that are still open. Without a port another task accepts.
pub(super) async fn serve<R, A>(
    server: HttpServer<R, A>,
    port: Option<AdoptedPort<R>>,
    mut share: ShardConnections<Socket<R>>,
) where
    R: ServerRuntime,
    A: Answer,
{
    let limit = share.limit.clone();
    let cutter = ConnectionCutter(Stop::new());
    let (timer, sends_dates) = (server.host.http_timer(), server.host.sends_dates());
    let transport = transport(&server.limits, server.tls.is_some(), timer, sends_dates);
    let begin = |AssignedConnection { socket, peer, slot }: AssignedConnection<Socket<R>>| {
        let stream = match R::Listener::serve(socket) {
            Ok(stream) => stream,
            Err(error) => return server.log_accept_error(&error),
        };
        let (stream, batch) = batch_writes(stream, server.traffic.clone());
        let connection = server.clone().connection(
            transport.clone(),
            TokioIo::new(stream),
            peer.to_string(),
            move |cx| batch.send(cx),
        );
        let cut = cutter.0.clone();
        server.host.spawn_connection(Box::pin(async move {
            tokio::select! {
                biased;
                () = cut.triggered() => {}
                () = connection => {}
            }
            drop(slot);
        }));
    };
    {
        let mut accepting = pin!(accept(&server, port, &limit));
        let mut budget = LoopBudget::new::<R>(ARRIVALS_PER_YIELD);
        loop {
            tokio::select! {
                biased;
                () = server.stop.triggered() => break,
                arrival = next_arrival(share.next(), accepting.as_mut()) => begin(arrival),
            }
            budget.spend().await;
        }
    }
    loop {
        tokio::select! {
            biased;
            // Another shard may have assigned it before it saw the stop. The connection is told to
            // shut down.
            arrival = share.next() => begin(arrival),
            () = limit.wait_until_empty() => return,
        }
    }
}

/// Accepts and serves connections where this shard is the only one.
///
/// # Panics
///
/// Never: a single shard has all connections.
pub async fn serve_alone<R, A>(server: HttpServer<R, A>, listener: R::Listener)
where
    R: ServerRuntime,
    A: Answer,
{
    let share = new_shard_connections(1, server.connections).pop().expect("this shard has all");
    serve(server, Some((listener, Vec::new())), share).await;
}

/// Waits for a connection that this shard is to serve. The listener accepts meanwhile, after the
/// connections that wait already; what it accepts for this shard is served in the same turn.
async fn next_arrival<T>(
    arrival: impl Future<Output = T>,
    mut accepting: Pin<&mut impl Future<Output = Infallible>>,
) -> T {
    let mut arrival = pin!(arrival);
    poll_fn(|cx| {
        if let Poll::Ready(arrival) = arrival.as_mut().poll(cx) {
            return Poll::Ready(arrival);
        }
        let Poll::Pending = accepting.as_mut().poll(cx);
        arrival.as_mut().poll(cx)
    })
    .await
}

/// Accepts connections without an end, and assigns them to shards. It is dropped only together with
/// the listener.
async fn accept<R, A>(
    server: &HttpServer<R, A>,
    port: Option<AdoptedPort<R>>,
    limit: &ConnectionLimit<Socket<R>>,
) -> Infallible
where
    R: ServerRuntime,
    A: Answer,
{
    let Some((mut listener, waiting)) = port else { return pending().await };
    for (socket, peer) in waiting {
        limit.admit(AcceptedConnection { socket, peer, permit: limit.acquire_permit().await });
    }
    let mut failed = 0;
    loop {
        let permit = limit.acquire_permit().await;
        match listener.accept().await {
            Ok((socket, peer)) => {
                failed = 0;
                limit.admit(AcceptedConnection { socket, peer, permit });
            }
            Err(error) => server.pause_after_accept_error(error, &mut failed).await,
        }
    }
}
