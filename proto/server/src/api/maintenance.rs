//! The service `Maintenance`.

use super::{ServiceContext, VERSION, downgrade};
use crate::admission::{Account, KeptReader};
use crate::telemetry::audit::CallRecord;
use crate::telemetry::health;
use bytes::Bytes;
use keel_core::command::AlarmKind;
use keel_core::store::mvcc::{DamagedChunk, KvView};
use keel_core::{Checkpoint, HealthCause, NodeId, Order, Reply};
use keel_host::yield_now;
use keel_wire::files::bbolt::{
    Contents, Export, Survey, Trailer, WholeHash, check_names, stated_version, survey,
};
use keel_wire::messages::convert::request;
use keel_wire::messages::health::{HEALTH_HEADER, UNHEALTHY, VERSION_HEADER};
use keel_wire::messages::refusal;
use keel_wire::messages::wire::etcdserverpb as pb;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::{Request, Response, Status};

/// Records that are hashed between two yields.
const HASH_STEP: usize = 256;
/// Bytes of the database in one message of a snapshot.
const SNAPSHOT_PIECE: usize = 32 * 1024;
/// Bytes that are added to the trailer's hash between two yields: SHA-256 takes ten nanoseconds per
/// byte on a processor without instructions for it.
const SUM_STEP: usize = 16 * 1024;
/// Records that are measured between two yields.
const SURVEY_STEP: usize = 128;

#[tonic::async_trait]
impl pb::MaintenanceService for ServiceContext {
    async fn alarm(
        &self,
        request: Request<pb::AlarmRequest>,
    ) -> Result<Response<pb::AlarmResponse>, Status> {
        let reads = request.get_ref().action == i32::from(pb::alarm_request::AlarmAction::Get);
        if reads {
            CallRecord::of(&request).only_reads();
            self.admit_known(&request).await?;
        } else {
            self.admit_root_proposal(&request).await?;
        }
        let by = self.extract_caller(&request);
        let mut request = request.into_inner();
        // An unknown type becomes none: etcd would store it, and etcd 3.5 would end.
        request.set_alarm(request.alarm());
        let command = request::alarm(&request);
        let operation = pb::InternalRaftRequest { alarm: Some(request), ..Default::default() };
        let alarms = match self.propose_and_wait(&by, command, operation).await? {
            Reply::Alarms(alarms) => alarms,
            other => unreachable!("an alarm is not answered with {other:?}"),
        };
        let alarms = alarms.into_iter().map(|(member, kind)| pb::AlarmMember {
            member_id: member.0,
            alarm: alarm_type(kind).into(),
        });
        let alarms = alarms.collect();
        Ok(Response::new(pb::AlarmResponse { header: self.header(), alarms }))
    }

    async fn status(
        &self,
        request: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        self.admit_known(&request).await?;
        let (view, status) = (self.handle.latest(), self.handle.status());
        let usage = view.kv.database_usage();
        let mut errors: Vec<String> = Vec::new();
        if status.leader == NodeId::NONE {
            errors.push(String::from("etcdserver: no leader"));
        }
        for (member, kind) in view.alarms.iter() {
            let alarm = alarm_type(*kind).into();
            errors.push(pb::AlarmMember { member_id: member.0, alarm }.to_string());
        }
        let health = self.handle.health();
        let is_unsaid =
            |cause: &HealthCause| *cause != HealthCause::NoLeader || status.leader != NodeId::NONE;
        let failure = health::failure(health).filter(is_unsaid);
        errors.extend(failure.map(|cause| format!("{UNHEALTHY}: {cause}")));
        let learner = view.cluster.members.get(&status.id).is_some_and(|member| member.learner);
        let mut response = Response::new(pb::StatusResponse {
            header: self.header_at(&view, view.kv.revision()),
            version: VERSION.to_owned(),
            db_size: usage.total,
            leader: status.leader.0,
            raft_index: status.commit.0,
            raft_term: status.term.0,
            raft_applied_index: status.applied.0,
            errors,
            db_size_in_use: usage.in_use,
            is_learner: learner,
            storage_version: self.handle.storage_version(&view).to_owned(),
            db_size_quota: self.info.quota_bytes,
            downgrade_info: Some(downgrade::info(&view.cluster)),
        });
        let version = env!("CARGO_PKG_VERSION").parse().expect("it is ASCII");
        response.metadata_mut().insert(VERSION_HEADER, version);
        if health::own_cause(health).is_some() {
            let summary = health::summary(health).parse().expect("it is ASCII");
            response.metadata_mut().insert(HEALTH_HEADER, summary);
        }
        Ok(response)
    }

    /// Frees the memory that deleted versions still occupy. The state files are compacted in the
    /// background, and no request waits for that.
    async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Result<Response<pb::DefragmentResponse>, Status> {
        self.admit_root(&request).await?;
        let begun = self.info.timing.now();
        let _under_way = self.metrics.defragments();
        self.handle.defragment().await.map_err(refusal::status)?;
        check_intact(&self.handle.latest().kv)?;
        self.metrics.defragmented(self.info.timing.since(begun));
        Ok(Response::new(pb::DefragmentResponse { header: None }))
    }

    /// etcd's hash over its whole database.
    async fn hash(
        &self,
        request: Request<pb::HashRequest>,
    ) -> Result<Response<pb::HashResponse>, Status> {
        self.admit_root(&request).await?;
        let begun = self.info.timing.now();
        let _reading = self.metrics.long_read();
        let mut hash = WholeHash::new(Contents::of(&*self.export().await?));
        while !hash.step(HASH_STEP) {
            yield_now().await;
        }
        self.metrics.hash_of_all(self.info.timing.since(begun));
        Ok(Response::new(pb::HashResponse { header: self.header(), hash: hash.finish() }))
    }

    async fn hash_kv(
        &self,
        request: Request<pb::HashKvRequest>,
    ) -> Result<Response<pb::HashKvResponse>, Status> {
        self.admit_root(&request).await?;
        let hash = self.hash_kv_at(request.into_inner().revision).await?;
        Ok(Response::new(pb::HashKvResponse {
            header: self.header(),
            hash: hash.hash,
            compact_revision: hash.compacted,
            hash_revision: hash.revision,
        }))
    }

    type SnapshotStream = SnapshotStream;

    async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<SnapshotStream>, Status> {
        self.admit_root(&request).await?;
        let begun = self.info.timing.now();
        let account = self.extract_caller(&request).account;
        let store_bytes =
            usize::try_from(self.handle.latest().kv.usage().total).unwrap_or(usize::MAX);
        let reading = (account.reserve_view(store_bytes).await, self.metrics.long_read());
        let state = self.export().await?;
        check_names(&state.auth).map_err(Status::failed_precondition)?;
        // Writes may need the room of this state before the download has begun.
        let (mut survey, turn): (Survey, _) =
            (survey(Contents::of(&state)), account.keep_reader(()));
        while !turn.read(|()| survey.step(SURVEY_STEP))? {
            yield_now().await;
        }
        let (info, metrics) = (Arc::clone(&self.info), self.metrics.clone());
        let sent = Box::new(move || {
            let _until_dropped = &reading;
            metrics.snapshot_sent(info.timing.since(begun));
        });
        let version = stated_version(&state.cluster).unwrap_or_default();
        Ok(Response::new(SnapshotStream::new(&account, survey.finish(), version, sent)))
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        CallRecord::of(&request).add_member(NodeId(request.get_ref().target_id));
        self.admit_root(&request).await?;
        let order = Order::MoveLeader { to: NodeId(request.into_inner().target_id) };
        self.handle.admin(order).await.map_err(refusal::status)?;
        // As in etcd, without a header.
        Ok(Response::new(pb::MoveLeaderResponse { header: None }))
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        self.admit_root_proposal(&request).await?;
        let by = self.extract_caller(&request);
        let version = self.downgrade_to(&by, request.into_inner()).await?;
        let header = self.header_now(self.handle.latest().kv.revision());
        Ok(Response::new(pb::DowngradeResponse { header, version }))
    }
}

impl ServiceContext {
    /// The whole current state.
    async fn export(&self) -> Result<Arc<Checkpoint>, Status> {
        match self.handle.admin(Order::Export).await.map_err(refusal::status)? {
            Reply::Export(state) => Ok(state),
            other => unreachable!("an export is not answered with {other:?}"),
        }
    }

    /// After a compaction at zero, a leader of etcd takes that compaction's hash for its newest. It would raise the
    /// alarm for a member whose answer is newer.
    pub(crate) async fn hash_kv_for_peer(
        &self,
        revision: i64,
    ) -> Result<keel_core::store::mvcc::Hash, Status> {
        let of_zero =
            self.handle.latest().kv.compaction_hashes().iter().find(|it| it.revision == 0).copied();
        match of_zero.filter(|_| revision == 0) {
            Some(hash) => Ok(hash),
            None => self.hash_kv_at(revision).await,
        }
    }

    pub(crate) async fn hash_kv_at(
        &self,
        revision: i64,
    ) -> Result<keel_core::store::mvcc::Hash, Status> {
        let begun = self.info.timing.now();
        let view = self.handle.latest();
        check_intact(&view.kv)?;
        let mut hasher = match view.kv.hasher(revision).map_err(refusal::status)? {
            Ok(hash) => return Ok(hash),
            Err(hasher) => hasher,
        };
        let _reading = self.metrics.long_read();
        while !hasher.step(HASH_STEP) {
            yield_now().await;
        }
        check_intact(&view.kv)?;
        self.metrics.hash_of_revision(self.info.timing.since(begun));
        Ok(hasher.hash())
    }
}

fn check_intact(kv: &KvView) -> Result<(), Status> {
    kv.damage().map(data_loss).map_or(Ok(()), Err)
}

fn data_loss(damage: DamagedChunk) -> Status {
    Status::data_loss(format!("etcdserver: {damage}; use another member, and repair this one"))
}

fn alarm_type(kind: AlarmKind) -> pb::AlarmType {
    match kind {
        AlarmKind::NoSpace => pb::AlarmType::Nospace,
        AlarmKind::Corrupt => pb::AlarmType::Corrupt,
    }
}

/// The stream of `Snapshot`: a database in pieces, and then its hash.
pub(crate) struct SnapshotStream {
    export: KeptReader<Export>,
    /// The version of the storage schema that the database states.
    version: &'static str,
    trailer: Option<Trailer>,
    /// The next message, and how many of its bytes are in the trailer's hash.
    piece: Option<(Bytes, usize)>,
    remaining: u64,
    /// Called when all of it was sent.
    sent: Box<dyn Fn() + Send>,
}

impl SnapshotStream {
    fn new(
        account: &Account,
        export: Export,
        version: &'static str,
        sent: Box<dyn Fn() + Send>,
    ) -> SnapshotStream {
        let remaining = export.total_len();
        SnapshotStream {
            export: account.keep_reader(export),
            version,
            trailer: Some(Trailer::new()),
            piece: None,
            remaining,
            sent,
        }
    }

    /// Does a bounded piece of work. Returns a message once it is complete, and `None` after the
    /// last.
    fn step(&mut self) -> Poll<Option<Result<Bytes, Status>>> {
        match &mut self.piece {
            Some((piece, summed)) if *summed < piece.len() => {
                let end = piece.len().min(*summed + SUM_STEP);
                let trailer = self.trailer.as_mut().expect("the trailer follows the last part");
                trailer.update(&piece[*summed..end]);
                *summed = end;
                Poll::Pending
            }
            Some(_) => {
                let (piece, _) = self.piece.take().expect("there is a next part");
                self.remaining -= piece.len() as u64;
                Poll::Ready(Some(Ok(piece)))
            }
            None => match self
                .export
                .read(|it| it.try_next_piece(SNAPSHOT_PIECE))?
                .map_err(data_loss)?
            {
                Some(piece) => {
                    self.piece = Some((piece, 0));
                    Poll::Pending
                }
                None => Poll::Ready(self.trailer.take().map(|trailer| {
                    (self.sent)();
                    Ok(trailer.finish())
                })),
            },
        }
    }
}

impl tokio_stream::Stream for SnapshotStream {
    type Item = Result<pb::SnapshotResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let step = self.step();
        if step.is_pending() {
            // A client with a large flow-control window would otherwise occupy the shard until the
            // whole database is sent.
            cx.waker().wake_by_ref();
        }
        step.map(|blob| {
            let (remaining_bytes, version) = (self.remaining, self.version.to_owned());
            let response =
                |blob| pb::SnapshotResponse { header: None, remaining_bytes, blob, version };
            Some(blob?.map(response))
        })
    }
}
