//! `lock`: holds a named lock until a signal, or while a command runs.

use super::client::CtlClient;
use super::exec;
use super::interrupt::interrupted;
use super::output::Output;
use super::session::{LeaseSession, QueuePosition};
use clap::Args as ClapArgs;
use keel_tools::exit::ExitError;
use std::ffi::OsString;

/// Arguments of `lock`.
#[derive(Debug, ClapArgs)]
pub(crate) struct Lock {
    /// Name of the lock, and optionally a command to run while holding it
    words: Vec<OsString>,
    /// Timeout of the lock's session, in seconds
    #[arg(long, default_value_t = 10)]
    ttl: i64,
}

/// TTL of the lock's lease in seconds if the flag is not positive, as in etcd.
const TTL: i64 = 60;

pub(super) async fn run(client: &CtlClient, output: Output, lock: Lock) -> Result<(), ExitError> {
    let Some((name, command)) = lock.words.split_first() else {
        return Err(ExitError::arguments(
            "lock takes a lock name argument and an optional command to execute",
        ));
    };
    let ttl = if lock.ttl > 0 { lock.ttl } else { TTL };
    let mut session = LeaseSession::open(client, ttl).await?;
    let interrupted = interrupted()?;
    tokio::pin!(interrupted);
    let mut place = QueuePosition::take(client, &session, name.as_encoded_bytes(), b"").await?;
    let at_once = place.first;
    tokio::select! {
        turn = place.turn(client) => {
            if let Err(failed) = turn {
                place.leave(client).await?;
                return Err(failed);
            }
        }
        () = &mut interrupted => {
            place.leave(client).await?;
            return Err(ExitError::new("context canceled"));
        }
    }
    let mine = place.read(client).await?;
    if mine.kvs.is_empty() || !session.confirm().await {
        return Err(ExitError::new("mutex: session is expired"));
    }
    if command.is_empty() {
        output.range(&mine, false)?;
        tokio::select! {
            () = session.lost() => return Err(ExitError::new("session expired")),
            () = interrupted => return place.leave(client).await,
        }
    }
    // The key is the name, which may be any bytes, and a lease id in ASCII.
    let mut key = name.clone();
    key.push(place.key[name.len()..].escape_ascii().to_string());
    let read = mine.header.unwrap_or_default().revision;
    let revision = if at_once { place.revision } else { read };
    let environment = vec![("ETCD_LOCK_KEY", key), ("ETCD_LOCK_REV", revision.to_string().into())];
    let mut is_lost = false;
    let lost = async {
        session.in_doubt().await;
        eprintln!(
            "The lock is lost, because its lease could not be renewed. Terminating the command."
        );
        is_lost = true;
    };
    let ran = exec::run_until(command, environment, lost).await;
    // The lease may have ended since its last renewal.
    if is_lost || session.has_ended(client).await {
        return Err(ExitError::new("session expired: the lock was lost while the command ran"));
    }
    ran.and(place.leave(client).await)
}
