//! `elect`: campaigns in an election until a signal, or observes it.

use super::client::CtlClient;
use super::interrupt::interrupted;
use super::output::Output;
use super::session::{LeaseSession, QueuePosition, oldest, queue_of};
use super::watcher::Watcher;
use clap::Args as ClapArgs;
use keel_tools::exit::ExitError;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::pb::mvccpb::KeyValue;
use keel_wire::messages::pb::mvccpb::event::EventType;
use std::convert::Infallible;
use std::ffi::{OsStr, OsString};

/// Arguments of `elect`.
#[derive(Debug, ClapArgs)]
pub(crate) struct Elect {
    /// Name of the election, and the proposal to campaign with
    words: Vec<OsString>,
    /// Observe the election: print each leader's proposals
    #[arg(short, long)]
    listen: bool,
}

/// TTL of the leader's lease in seconds: how long the leadership outlives a crashed client.
const TTL: i64 = 60;

const EXPIRED: &str = "elect: session expired";

pub(super) async fn run(client: &CtlClient, output: Output, elect: Elect) -> Result<(), ExitError> {
    match (elect.words.as_slice(), elect.listen) {
        ([name], true) => {
            let interrupted = interrupted()?;
            tokio::select! {
                Err(failed) = observe(client, output, name) => Err(failed),
                () = interrupted => Ok(()),
            }
        }
        ([name, proposal], false) => campaign(client, output, name, proposal).await,
        ([_], false) => Err(ExitError::arguments("no proposal argument but -l not set")),
        ([_, _], true) => Err(ExitError::arguments("proposal given but -l is set")),
        _ => Err(ExitError::arguments(
            "elect takes one election name argument and an optional proposal argument",
        )),
    }
}

async fn campaign(
    client: &CtlClient,
    output: Output,
    name: &OsStr,
    proposal: &OsStr,
) -> Result<(), ExitError> {
    let mut session = LeaseSession::open(client, TTL).await?;
    let interrupted = interrupted()?;
    tokio::pin!(interrupted);
    let mut place =
        QueuePosition::take(client, &session, name.as_encoded_bytes(), proposal.as_encoded_bytes())
            .await?;
    tokio::select! {
        turn = place.turn(client) => turn?,
        () = &mut interrupted => {
            place.leave(client).await?;
            return Err(ExitError::new("context canceled"));
        }
    }
    let mine = place.read(client).await?;
    // Its lease may have ended while it waited. Then the next candidate leads.
    if mine.kvs.is_empty() {
        return Err(ExitError::new(EXPIRED));
    }
    output.range(&mine, false)?;
    tokio::select! {
        () = session.lost() => Err(ExitError::new(EXPIRED)),
        () = interrupted => place.leave(client).await,
    }
}

/// Prints each leader and each of its proposals until an error.
async fn observe(
    client: &CtlClient,
    output: Output,
    name: &OsStr,
) -> Result<Infallible, ExitError> {
    let queue = queue_of(name.as_encoded_bytes());
    loop {
        let answer = client.kv().await?.range(oldest(&queue)).await.map_err(lost)?.into_inner();
        let revision = answer.header.unwrap_or_default().revision;
        let (key, from) = match answer.kvs.first() {
            Some(kv) => {
                let key = kv.key.clone();
                output.range(&answer_of(answer.header, kv.clone()), false)?;
                (key, revision + 1)
            }
            None => {
                let kv = first(client, &queue, revision).await?;
                let header = answer
                    .header
                    .map(|header| pb::ResponseHeader { revision: kv.mod_revision, ..header });
                let (key, from) = (kv.key.clone(), kv.mod_revision + 1);
                output.range(&answer_of(header, kv), false)?;
                (key, from)
            }
        };
        follow(client, output, key.into(), from).await?;
    }
}

/// etcd's error for an observer that cannot go on, whatever the cause.
fn lost<E>(_: E) -> ExitError {
    ExitError::new("elect: observer lost")
}

fn answer_of(header: Option<pb::ResponseHeader>, kv: KeyValue) -> pb::RangeResponse {
    pb::RangeResponse { header, kvs: vec![kv], ..Default::default() }
}

/// Waits for the first key in a queue.
async fn first(client: &CtlClient, queue: &[u8], revision: i64) -> Result<KeyValue, ExitError> {
    let request = pb::WatchCreateRequest {
        key: queue.to_vec().into(),
        range_end: keel_tools::key_levels::behind_prefix(queue).into(),
        start_revision: revision,
        ..Default::default()
    };
    let mut watcher = Watcher::on(client, request);
    loop {
        let answer = watcher.next().await.map_err(lost)?.answer;
        if answer.canceled {
            return Err(lost(answer));
        }
        let put = answer.events.into_iter().find(|event| event.r#type() == EventType::Put);
        if let Some(kv) = put.and_then(|event| event.kv) {
            return Ok(kv);
        }
    }
}

/// Prints a leader's proposals until its key is deleted.
async fn follow(
    client: &CtlClient,
    output: Output,
    key: Vec<u8>,
    from: i64,
) -> Result<(), ExitError> {
    let request =
        pb::WatchCreateRequest { key: key.into(), start_revision: from, ..Default::default() };
    let mut watcher = Watcher::on(client, request);
    loop {
        let answer = watcher.next().await.map_err(lost)?.answer;
        if answer.canceled {
            return Err(lost(answer));
        }
        for event in answer.events {
            match (event.r#type(), event.kv) {
                (EventType::Put, Some(kv)) => output.range(&answer_of(answer.header, kv), false)?,
                _ => return Ok(()),
            }
        }
    }
}
