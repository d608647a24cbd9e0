//! The peer port of a shadow. It takes raft's traffic, and tells the voters nothing on which they would act.
//!
//! | what it withholds | what etcd would do with it |
//! |---|---|
//! | a hash, unless it is the leader's too | raise `CORRUPT`, or refuse to start |
//! | its list of members, which may be stale | refuse to join |
//! | the statuses 403 and 410 | take itself for removed, and exit |
//! | the version of its rollback mode | hold back the cluster's version |

use crate::api::shadow::{Shadow, ShadowEvent};
use crate::api::{RequestBody, ServiceContext, VERSION, page_response};
use crate::member::monitor::corruption::Corruption;
use crate::member::service::BoxedService;
use crate::peer::corruption::{self, HASH_REQUEST_MAX, HashResponse};
use crate::peer::headers::{self, PeerIdentity};
use crate::peer::snapshot::{self, SnapshotHead};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Either, Limited};
use keel_core::Keys;
use keel_core::command::Range;
use keel_core::members::Cluster;
use keel_core::membership::shadow::transfer_timeout;
use keel_core::store::minor;
use keel_host::{AnyHost, Host, Logger, Time};
use keel_wire::files::v2_data;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::body::Body;

/// How long the leader may take to confirm a hash that it has stored.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Stands before the service for peers while the member is a shadow.
pub(super) fn guard(
    service: BoxedService,
    context: Arc<ServiceContext>,
    host: AnyHost,
    me: PeerIdentity,
) -> BoxedService {
    if context.shadow().is_none() {
        return service;
    }
    let service = service.into_handler();
    let peers = Corruption { host, me, logger: context.info.logger.clone() };
    BoxedService::for_clients(move |request, client| {
        let (service, context, peers) = (service.clone(), Arc::clone(&context), peers.clone());
        async move {
            let serve = |request| service(request, client);
            let Some(shadow) = context.shadow() else { return serve(request).await };
            let version = shadow
                .voters_version()
                .unwrap_or_else(|| neutral_version(&context.handle.latest().cluster).to_owned());
            let is_from_cluster =
                headers::cluster(request.headers()) == Some(context.info.cluster_id);
            let response = match request.uri().path() {
                "/version" => Some(context.version_page(&version)),
                corruption::PATH => confirmed_hash(&context, &peers, request).await,
                snapshot::PATH if !is_from_cluster => None,
                snapshot::PATH => {
                    receive_snapshot(shadow, peers.host.time(), &peers.logger, request, serve).await
                }
                path if path.starts_with("/raft") => Some(serve(request).await),
                _ => None,
            };
            let mut response = response
                .filter(|it| !matches!(it.status(), StatusCode::FORBIDDEN | StatusCode::GONE))
                .unwrap_or_else(refusal);
            headers::set_version(response.headers_mut(), &version);
            response
        }
    })
}

fn refusal() -> Response<Body> {
    let text = "this member is a shadow\n";
    page_response(StatusCode::SERVICE_UNAVAILABLE, "text/plain; charset=utf-8", text)
}

/// The version with which the leader decides as if the shadow were not there. It takes the lowest of all members,
/// and ends a downgrade when all run the target.
fn neutral_version(cluster: &Cluster) -> &str {
    let is_reached = cluster.target().is_some_and(|it| minor(it) == minor(&cluster.version));
    if is_reached { &cluster.version } else { VERSION }
}

/// The hash of the latest compaction, if that is requested and the leader has the same right now. So it tells no
/// voter anything that the leader would not.
///
/// etcd repeats the check of a compaction until all members have answered, and a voter that has restarted meanwhile
/// hashes its whole database each time.
async fn confirmed_hash(
    context: &ServiceContext,
    peers: &Corruption,
    request: Request<RequestBody>,
) -> Option<Response<Body>> {
    let body = Limited::new(request.into_body(), HASH_REQUEST_MAX).collect().await.ok()?;
    let revision = corruption::requested_revision(&body.to_bytes())?;
    let (view, leader) = (context.handle.latest(), context.handle.status().leader);
    let hash = *view.kv.compaction_hashes().last().filter(|it| it.revision == revision)?;
    // Without keys it differs from one that a periodic check has computed just before the compaction.
    if view.kv.page(&Range { revision, ..Range::of(Keys::All) }, None, 1).ok()?.records.is_empty() {
        return None;
    }
    for url in &view.cluster.members.get(&leader)?.peer_urls {
        let asked = peers.ask_at(leader, url, revision);
        if let Ok(Ok(theirs)) = peers.host.time().within(CONFIRMATION_TIMEOUT, asked).await {
            // A later revision than the voter's own would raise the alarm.
            let json = HashResponse { current_revision: revision, hash }.json();
            let is_equal = (theirs.hash.hash, theirs.hash.compacted) == (hash.hash, hash.compacted);
            return is_equal.then(|| page_response(StatusCode::OK, "application/json", json));
        }
    }
    None
}

/// Takes a snapshot for as long as the trial admits it, and it arrives fast enough.
async fn receive_snapshot<F: Future<Output = Response<Body>>>(
    shadow: &Shadow,
    time: &impl Time,
    logger: &Logger,
    request: Request<RequestBody>,
    serve: impl FnOnce(Request<RequestBody>) -> F,
) -> Option<Response<Body>> {
    let (begun, bytes) = (time.now(), Arc::new(AtomicU64::new(0)));
    let request = request.map(|body| inspected(body, shadow.clone(), Arc::clone(&bytes)));
    let (admit, admitted) = oneshot::channel();
    shadow.pause_for(ShadowEvent::SnapshotOffered(admit));
    let mut transfer = pin!(async {
        let revoked = admitted.await.ok()?;
        tokio::select! {
            biased;
            response = serve(request) => Some(response),
            Err(_) = revoked => None,
        }
    });
    let elapsed = || time.now().since(begun);
    while let Some(left) = transfer_timeout(bytes.load(Relaxed)).checked_sub(elapsed()) {
        if let Ok(response) = time.within(left, transfer.as_mut()).await {
            return response;
        }
    }
    let fields = [("bytes", bytes.load(Relaxed).into()), ("seconds", elapsed().as_secs().into())];
    logger.warn("ended a slow snapshot: give the shadow a faster link or disk", &fields);
    None
}

/// Counts the bytes of a snapshot, and looks for v2 data in its first message.
fn inspected(body: RequestBody, shadow: Shadow, bytes: Arc<AtomicU64>) -> RequestBody {
    let mut head = Some(SnapshotHead::default());
    Either::Right(Body::new(body.map_frame(move |frame| {
        let data = frame.data_ref().map_or(&[][..], |data| &data[..]);
        bytes.fetch_add(data.len() as u64, Relaxed);
        head.iter_mut().for_each(|head| head.feed(data));
        if let Some(Ok(Some((message, _)))) = head.as_mut().map(SnapshotHead::take) {
            head = None;
            shadow.tell(ShadowEvent::V2Data(message.snapshot.and_then(v2_data::in_snapshot)));
        }
        frame
    })))
}
