//! Runs the readers of peers' streams on other shards, which then receive, decrypt and decode in the driver's place.

use super::{LinkContext, stream_reader};
use crate::peer::Channel;
use keel_host::{Host, TaskGuard};
use std::collections::VecDeque;
use tokio::sync::{mpsc, oneshot};

/// A reader without its runtime, and a channel that is closed when it has to end.
type RemoteReader = (LinkContext<()>, Channel, oneshot::Receiver<()>);

/// The shards that take readers, the next one first.
#[derive(Default)]
pub(super) struct ReaderShards(VecDeque<mpsc::UnboundedSender<RemoteReader>>);

/// The readers for one shard.
#[derive(Debug)]
pub(in crate::member) struct ReaderQueue(mpsc::UnboundedReceiver<RemoteReader>);

impl ReaderShards {
    pub(super) fn add(&mut self) -> ReaderQueue {
        let (shard, queue) = mpsc::unbounded_channel();
        // The last shards get the first readers, since the first ones get the first clients.
        self.0.push_front(shard);
        ReaderQueue(queue)
    }

    /// Starts a reader; on this thread, if there is no shard for it.
    pub(super) fn spawn<H: Host>(&mut self, way: LinkContext<H>, channel: Channel) -> TaskGuard {
        let host = way.host.clone();
        let Some(shard) = self.0.front() else {
            return host.spawn_guarded(stream_reader::listen(way, channel));
        };
        let (mut life, end) = oneshot::channel();
        // If that shard has ended, the server is stopping.
        let _ = shard.send((way.on(()), channel, end));
        self.0.rotate_left(1);
        host.spawn_guarded(async move { life.closed().await })
    }
}

impl ReaderQueue {
    /// Runs readers on this thread until the links are dropped.
    pub(in crate::member) async fn run(mut self, host: impl Host) {
        while let Some((way, channel, end)) = self.0.recv().await {
            let reader = host.spawn_guarded(stream_reader::listen(way.on(host.clone()), channel));
            host.spawn(async move {
                let _closed = end.await;
                drop(reader);
            });
        }
    }
}

impl<H> LinkContext<H> {
    fn on<G>(self, host: G) -> LinkContext<G> {
        let LinkContext {
            me,
            peer,
            urls,
            inputs,
            metrics,
            logger,
            dial_timeout,
            read_timeout,
            url_index,
            ..
        } = self;
        LinkContext {
            host,
            me,
            peer,
            urls,
            inputs,
            metrics,
            logger,
            dial_timeout,
            read_timeout,
            url_index,
        }
    }
}
