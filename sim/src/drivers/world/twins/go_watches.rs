//! Programs that watch with Go's client 3.5.7. The library resumes a watch by itself, so they notice only what that
//! gets wrong.

use super::clients::{KEY, NaiveClients, RETRY_PAUSE, only};
use super::playbook::USER;
use crate::clients::grpc::origin;
use crate::run::Violation;
use keel_core::Refusal;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::refusal;
use pb::kv_client::KvClient;
use pb::watch_client::WatchClient;
use tokio::time::{sleep, timeout};
use tonic::Status;

/// A watch across its streams.
struct GoWatch {
    /// The request that resumes it.
    create: pb::WatchCreateRequest,
    /// The program has all events up to this revision, or has begun after them.
    known: i64,
    /// Whether a response without events has come although it has asked for none.
    has_unasked_response: bool,
}

impl NaiveClients {
    /// Writes a key that nobody else writes, and watches it from then on.
    pub(super) async fn watch_quiet_key_like_go(&self) -> Result<(), Status> {
        let key = bytes::Bytes::from(format!("quiet{}", self.member));
        let put = pb::PutRequest { key: key.clone(), ..Default::default() };
        KvClient::with_origin(self.connect(USER).await?, origin()).put(put).await?;
        self.watch_like_go(pb::WatchCreateRequest { key, ..Default::default() }).await
    }

    pub(super) async fn watch_with_progress_like_go(&self) -> Result<(), Status> {
        let key = KEY.into();
        self.watch_like_go(pb::WatchCreateRequest {
            key,
            progress_notify: true,
            ..Default::default()
        })
        .await
    }

    async fn watch_like_go(&self, create: pb::WatchCreateRequest) -> Result<(), Status> {
        let mut watch = GoWatch { create, known: 0, has_unasked_response: false };
        while let Ok(end) = timeout(self.time_left(), self.follow_like_go(&mut watch)).await {
            let why = end?;
            if watch.has_unasked_response {
                if why.message() != refusal::status(Refusal::Stopped).message() {
                    let what = "a running member sends a watch an empty response that it has not asked for";
                    self.net.context.record_violation(Violation::new("twins", what));
                }
                return Err(Status::internal(
                    "it takes the last event of a response that has none",
                ));
            }
            if self.has_users {
                return Err(Status::unauthenticated(format!(
                    "it must log in again: {}",
                    why.message()
                )));
            }
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    /// Returns why the stream has ended, or fails if the program has noticed something.
    async fn follow_like_go(&self, watch: &mut GoWatch) -> Result<Status, Status> {
        let open = async {
            let connection = self.connect_like_go(USER).await?.like_go_of("3.5");
            WatchClient::with_origin(connection, origin()).watch(only(watch.create.clone())).await
        };
        let mut responses = match open.await {
            Ok(responses) => responses.into_inner(),
            Err(why) => return Ok(why),
        };
        loop {
            match responses.message().await {
                Ok(Some(response)) => watch.take(&response)?,
                Ok(None) => return Err(Status::unknown("its stream is complete")),
                Err(why) => return Ok(why),
            }
        }
    }
}

impl GoWatch {
    /// After a response without events, the library resumes at the header's revision, and not after it.
    fn take(&mut self, response: &pb::WatchResponse) -> Result<(), Status> {
        if response.compact_revision > 0 {
            return Err(refusal::status(Refusal::Compacted));
        }
        if response.canceled {
            return Err(Status::cancelled(&response.cancel_reason));
        }
        if response.events.is_empty() && (!response.created || self.create.start_revision == 0) {
            let revision = response.header.unwrap_or_default().revision;
            (self.create.start_revision, self.known) = (revision, self.known.max(revision));
            self.has_unasked_response |= !response.created && !self.create.progress_notify;
        }
        for kv in response.events.iter().filter_map(|event| event.kv.as_ref()) {
            if kv.mod_revision <= self.known {
                return Err(Status::already_exists("it gets an old event"));
            }
            (self.create.start_revision, self.known) = (kv.mod_revision + 1, kv.mod_revision);
        }
        Ok(())
    }
}
