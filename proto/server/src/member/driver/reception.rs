//! Receives a state from a member of ours. Its chunks go straight into state files, through the planner.
//!
//! ```text
//!   peer port ─ pieces ─► task: decodes ─ chunks ─► driver ─► planner ─► bulk lane
//!                           ▲   └─ at the end, on another thread: the index ─► driver ─► node
//!                           └──────────── the chunks as parts of their files ◄─┘
//! ```

use crate::Metrics;
use crate::identity::passwords::Passwords;
use crate::member::links::next_piece;
use crate::peer::snapshot::SnapshotAnnouncement;
use crate::peer::{DatabasePart, PeerInput};
use bytes::Bytes;
use keel_core::storage::state::{ReceivedChunk, Reception, StateDecoder};
use keel_core::store::mvcc::Chunk;
use keel_core::{Instant, Planner, Restored};
use keel_host::Time;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The bytes of chunks that are written together.
const BATCH_BYTES: usize = 2 * 1024 * 1024;
/// The batches that may wait for the disk: one is written while the next one arrives.
const BATCHES_MAX: usize = 2;

/// The leader sends a refused snapshot again at once, so a full disk delays its refusal.
const REFUSAL_DELAY: Duration = Duration::from_secs(3);
/// How long a member that joins refuses further snapshots after one has not fitted, unless it gets more room.
const SHORTAGE_PAUSE: Duration = Duration::from_secs(300);

const REPLACED: &str = "another snapshot has begun";
const NO_ROOM: &str = "the disk has no room for the snapshot: free space on it";

/// Takes chunks as parts of their files, or why they were not stored.
type StoredReply = oneshot::Sender<Result<Vec<Chunk>, &'static str>>;

/// What the task of a reception asks of the driver.
#[derive(Debug)]
pub(super) enum ReceptionCall {
    /// To store chunks, and to return them as parts of their files.
    Store(Reception, Vec<ReceivedChunk>, StoredReply),
    /// To take the state, or to log why there is none.
    End(Reception, PeerInput),
}

/// The driver's side of receptions.
#[derive(Debug)]
pub(super) struct Receptions {
    /// Each task has a few calls in flight at most.
    pub(in crate::member) calls: mpsc::UnboundedReceiver<ReceptionCall>,
    sender: mpsc::UnboundedSender<ReceptionCall>,
    /// Those who wait for the chunks that the planner has.
    waiting: VecDeque<StoredReply>,
    /// The index is built on one of their threads.
    threads: Passwords,
    /// When the last reception began, and the free bytes then.
    begun: (Instant, u64),
    /// Whether it has not fitted.
    pub(super) was_refused: bool,
}

impl Receptions {
    pub(in crate::member) fn new(threads: Passwords) -> Receptions {
        let (sender, calls) = mpsc::unbounded_channel();
        Receptions {
            calls,
            sender,
            waiting: VecDeque::new(),
            threads,
            begun: (Instant(0), 0),
            was_refused: false,
        }
    }

    /// Whether another download would only load the leader.
    pub(super) fn lacks_room(&self, now: Instant, free_bytes: u64) -> bool {
        let (begun, had) = self.begun;
        self.was_refused
            && free_bytes < had.saturating_add(BATCH_BYTES as u64)
            && now.since(begun) < SHORTAGE_PAUSE
    }

    /// Begins a reception, which ends the one before.
    pub(in crate::member) fn begin(
        &mut self,
        planner: &mut Planner,
        metrics: Metrics,
        (now, free_bytes): (Instant, u64),
    ) -> ReceptionTask {
        (self.begun, self.was_refused) = ((now, free_bytes), false);
        self.waiting.clear();
        let (driver, threads) = (self.sender.clone(), self.threads);
        ReceptionTask { reception: planner.begin_reception(), driver, threads, metrics }
    }

    pub(in crate::member) fn store(
        &mut self,
        planner: &mut Planner,
        (reception, chunks): (Reception, Vec<ReceivedChunk>),
        reply: StoredReply,
        free_bytes: u64,
    ) {
        if !planner.is_receiving(reception) {
            return;
        }
        self.waiting.push_back(reply);
        if planner.has_room_for(&chunks, free_bytes) {
            return planner.receive(reception, chunks);
        }
        planner.end_reception(reception, None);
        self.refuse();
    }

    /// Tells the task of a reception that the disk has no room for it.
    pub(super) fn refuse(&mut self) {
        self.was_refused = true;
        self.waiting.drain(..).for_each(|reply| drop(reply.send(Err(NO_ROOM))));
    }

    /// The oldest chunks that waited are written.
    pub(in crate::member) fn stored(&mut self, chunks: Vec<Chunk>) {
        // The task may have failed since.
        let _ = self.waiting.pop_front().expect("each batch has a caller").send(Ok(chunks));
    }
}

/// Refuses a snapshot without reading it.
pub(super) async fn refuse_unread(time: impl Time, answer: oneshot::Sender<Result<(), String>>) {
    time.sleep(REFUSAL_DELAY).await;
    // The sender may be gone.
    let _ = answer.send(Err(NO_ROOM.into()));
}

/// Receives one state.
pub(super) struct ReceptionTask {
    reception: Reception,
    driver: mpsc::UnboundedSender<ReceptionCall>,
    threads: Passwords,
    metrics: Metrics,
}

impl ReceptionTask {
    pub(in crate::member) async fn run(
        self,
        time: impl Time,
        announced: SnapshotAnnouncement,
        (first, mut pieces): (Bytes, mpsc::Receiver<DatabasePart>),
        answer: oneshot::Sender<Result<(), String>>,
    ) {
        let SnapshotAnnouncement { from, term, .. } = announced;
        let (transfer, begun) = (self.metrics.receives_state(from), time.now());
        let received = async {
            let mut first = Some(first);
            let next = async || match first.take() {
                None => next_piece(&time, &mut pieces).await,
                first => Ok(first),
            };
            let (decoder, chunks) = receive_state(next, |batch| self.store(batch)).await?;
            self.metrics.snapshot_stored(time.now().since(begun));
            let _applying = self.metrics.applies_snapshot();
            let restored = self.threads.run_on_thread(|| Restored::of(decoder.finish(chunks)?));
            let state = restored.await.map_err(|status| status.message().to_owned())??;
            announced.complete(state).map_err(|error| error.to_string())
        };
        let result = match received.await {
            Ok(state) => {
                transfer.arrived(time.now().since(begun).as_secs_f64());
                PeerInput::SnapshotReceived { from, term, state: Box::new(state), answer }
            }
            Err(why) => {
                if why == NO_ROOM {
                    time.sleep(REFUSAL_DELAY).await;
                }
                // The sender may be gone, which explains the failure.
                let _ = answer.send(Err(why.clone()));
                PeerInput::BadMessage { peer: from, why }
            }
        };
        self.call(ReceptionCall::End(self.reception, result));
    }

    fn store(
        &self,
        chunks: Vec<ReceivedChunk>,
    ) -> impl Future<Output = Result<Vec<Chunk>, String>> {
        let (reply, stored) = oneshot::channel();
        self.call(ReceptionCall::Store(self.reception, chunks, reply));
        async { Ok(stored.await.unwrap_or(Err(REPLACED))?) }
    }

    fn call(&self, call: ReceptionCall) {
        // If the driver is gone, the server is about to end.
        let _ = self.driver.send(call);
    }
}

/// Decodes a state. `store` begins to write a batch, and yields it as it lies on the disk.
async fn receive_state<E: From<&'static str>, F: Future<Output = Result<Vec<Chunk>, E>>>(
    mut next_piece: impl AsyncFnMut() -> Result<Option<Bytes>, E>,
    mut store: impl FnMut(Vec<ReceivedChunk>) -> F,
) -> Result<(StateDecoder, Vec<Chunk>), E> {
    let mut decoder = StateDecoder::default();
    let (mut batch, mut writing, mut stored) = (Vec::new(), VecDeque::new(), Vec::new());
    while let Some(bytes) = next_piece().await? {
        batch.extend(decoder.feed(bytes)?);
        let batch_bytes: usize = batch.iter().map(ReceivedChunk::bytes).sum();
        if batch_bytes >= BATCH_BYTES {
            writing.push_back(store(std::mem::take(&mut batch)));
        }
        // A chunk that was imported may have 64 large values.
        let batches_max = if batch_bytes > 4 * BATCH_BYTES { 0 } else { BATCHES_MAX };
        while writing.len() > batches_max {
            let oldest = writing.pop_front().expect("there are some");
            stored.extend(oldest.await?);
        }
    }
    writing.push_back(store(batch));
    for batch in writing {
        stored.extend(batch.await?);
    }
    Ok((decoder, stored))
}
