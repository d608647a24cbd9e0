//! `make-mirror`: copies keys to another cluster and follows their changes.

use super::client::CtlClient;
use super::keys::span;
use super::login::Identity;
use super::watch::COMPACTED;
use super::watcher::Watcher;
use clap::Args as ClapArgs;
use keel_host::settings::endpoint::{TlsFlags, refuse_credentials};
use keel_tools::exit::ExitError;
use keel_tools::progress;
use keel_tools::stdout::say;
use keel_wire::messages::pb::{etcdserverpb as pb, mvccpb};
use secrecy::SecretString;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::slice;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Arguments of `make-mirror`.
#[derive(Debug, ClapArgs)]
pub(crate) struct Mirror {
    /// Endpoint of the destination cluster
    words: Vec<String>,
    /// Prefix of the keys to mirror
    #[arg(long, default_value = "")]
    prefix: OsString,
    /// Revision to start from; from 2 on only changes are mirrored, not the existing keys
    #[arg(long, default_value_t = 0)]
    rev: i64,
    /// Maximum number of operations in a transaction
    #[arg(long, default_value_t = 128)]
    max_txn_ops: u64,
    /// Prefix that replaces the source prefix in the destination cluster
    #[arg(long, default_value = "")]
    dest_prefix: OsString,
    /// Remove the prefix from the keys in the destination cluster
    #[arg(long)]
    no_dest_prefix: bool,
    /// Client certificate for the destination cluster, a PEM file
    #[arg(long)]
    dest_cert: Option<String>,
    /// Private key of that certificate, a PEM file
    #[arg(long)]
    dest_key: Option<String>,
    /// CA certificates that verify the destination cluster's certificate, a PEM file
    #[arg(long)]
    dest_cacert: Option<String>,
    /// Connect without TLS to a destination that has no scheme
    #[arg(long, default_value = "true")]
    dest_insecure_transport: bool,
    /// User for the destination cluster, as username or username:password; prompts for a missing password
    #[arg(long)]
    dest_user: Option<SecretString>,
    /// Password for the destination cluster; the user name may then contain colons
    #[arg(long)]
    dest_password: Option<SecretString>,
}

/// How often the number of copied keys is printed.
const REPORT: Duration = Duration::from_secs(30);
/// Keys per range request.
const KEYS_AT_ONCE: i64 = 1000;

pub(super) async fn run(client: &CtlClient, mirror: Mirror) -> Result<(), ExitError> {
    let [destination] = mirror.words.as_slice() else {
        return Err(ExitError::arguments("make-mirror takes one destination argument"));
    };
    refuse_credentials(destination)?;
    if mirror.no_dest_prefix && !mirror.dest_prefix.is_empty() {
        return Err(ExitError::arguments(
            "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
        ));
    }
    let (user, password) = (mirror.dest_user.as_ref(), mirror.dest_password.as_ref());
    let identity = Identity::user(user, password, "Destination Password: ");
    let tls = TlsFlags {
        cert: mirror.dest_cert.as_deref(),
        key: mirror.dest_key.as_deref(),
        cacert: mirror.dest_cacert.as_deref(),
        plain: mirror.dest_insecure_transport,
        blind: false,
        domain: None,
    };
    let there = client.secured(tls)?.only(destination)?.speaking_as(identity);
    there.log_in().await?;
    client.log_in().await?;
    let copied = AtomicU64::new(0);
    let mut copy = Copy { here: client, there, mirror: &mirror, copied: &copied };
    let work = async {
        let from = match mirror.rev {
            // As in etcd, revision 1 means everything, too.
            ..=1 => copy.base().await? + 1,
            revision => revision,
        };
        copy.follow(from).await
    };
    tokio::select! {
        end = work => end,
        end = report(&copied) => end,
    }
}

impl Mirror {
    /// A key's name in the destination cluster. Without destination flags it stays as it is, also
    /// when only changes are copied: there etcd takes the prefix off, and overwrites other keys.
    fn renamed(&self, key: &[u8]) -> Vec<u8> {
        let same = !self.no_dest_prefix && self.dest_prefix.is_empty();
        match key.strip_prefix(self.prefix.as_encoded_bytes()) {
            Some(rest) if !same => [self.dest_prefix.as_encoded_bytes(), rest].concat(),
            _ => key.to_vec(),
        }
    }
}

/// Prints the number of copied keys every [`REPORT`], forever.
async fn report(copied: &AtomicU64) -> Result<(), ExitError> {
    loop {
        tokio::time::sleep(REPORT).await;
        say(copied.load(Ordering::Relaxed))?;
    }
}

/// Keeps the last change of each key in each revision. Some transactions change a key twice, but the destination
/// refuses a plain list of operations that does.
fn last_changes(mut events: Vec<mvccpb::Event>) -> Vec<mvccpb::Event> {
    let mut seen = BTreeSet::new();
    events.reverse();
    events
        .retain(|event| seen.insert(event.kv.as_ref().map(|kv| (kv.mod_revision, kv.key.clone()))));
    events.reverse();
    events
}

struct Copy<'a> {
    here: &'a CtlClient,
    there: CtlClient,
    mirror: &'a Mirror,
    copied: &'a AtomicU64,
}

impl Copy<'_> {
    /// Copies all keys as of one revision, which it returns.
    async fn base(&mut self) -> Result<i64, ExitError> {
        let (key, range_end) = span(slice::from_ref(&self.mirror.prefix), true, false);
        let mut range = pb::RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            limit: KEYS_AT_ONCE,
            sort_order: pb::range_request::SortOrder::Ascend.into(),
            ..Default::default()
        };
        let bar = progress::things(0, "keys");
        let mut total = 0;
        loop {
            let answer = self.here.kv().await?.range(range.clone()).await?.into_inner();
            if range.revision == 0 {
                range.revision = answer.header.unwrap_or_default().revision;
                total = answer.count;
            }
            bar.set_length(total.unsigned_abs());
            let last = answer.kvs.last().map(|kv| kv.key.clone());
            for kv in answer.kvs {
                self.there.kv().await?.put(self.put(&kv)).await?;
                self.copied.fetch_add(1, Ordering::Relaxed);
                bar.inc(1);
            }
            let (true, Some(last)) = (answer.more, last) else { break };
            range.key = [&last[..], &[0]].concat().into();
        }
        bar.finish_and_clear();
        Ok(range.revision)
    }

    /// Copies changes, one transaction per revision, until an error.
    async fn follow(&mut self, from: i64) -> Result<(), ExitError> {
        let (key, range_end) = span(slice::from_ref(&self.mirror.prefix), true, false);
        let request = pb::WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: from,
            ..Default::default()
        };
        let mut watcher = Watcher::on(self.here, request);
        loop {
            let answer = watcher.next().await?.answer;
            if answer.compact_revision != 0 {
                return Err(ExitError::new(COMPACTED));
            }
            if answer.canceled {
                return Err(ExitError::new(answer.cancel_reason));
            }
            let (mut ops, mut revision) = (Vec::new(), 0);
            for event in last_changes(answer.events) {
                let kv = event.kv.clone().unwrap_or_default();
                let full = !ops.is_empty() && ops.len() as u64 >= self.mirror.max_txn_ops;
                if full || revision != 0 && kv.mod_revision > revision {
                    self.change(std::mem::take(&mut ops)).await?;
                }
                revision = kv.mod_revision;
                ops.push(self.op(event.r#type(), &kv));
                self.copied.fetch_add(1, Ordering::Relaxed);
            }
            if !ops.is_empty() {
                self.change(ops).await?;
            }
        }
    }

    async fn change(&self, success: Vec<pb::RequestOp>) -> Result<(), ExitError> {
        self.there.kv().await?.txn(pb::TxnRequest { success, ..Default::default() }).await?;
        Ok(())
    }

    fn op(&self, kind: mvccpb::event::EventType, kv: &mvccpb::KeyValue) -> pb::RequestOp {
        use pb::request_op::Request;
        let request = match kind {
            mvccpb::event::EventType::Put => Request::RequestPut(self.put(kv)),
            mvccpb::event::EventType::Delete => {
                let key = self.mirror.renamed(&kv.key).into();
                Request::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() })
            }
        };
        pb::RequestOp { request: Some(request) }
    }

    fn put(&self, kv: &mvccpb::KeyValue) -> pb::PutRequest {
        let key = self.mirror.renamed(&kv.key).into();
        pb::PutRequest { key, value: kv.value.clone(), ..Default::default() }
    }
}

#[cfg(test)]
mod tests {
    use crate::args::{CtlArgs, CtlCommand};
    use clap::Parser;

    #[test]
    fn keys_keep_their_name_unless_a_flag_says_otherwise() {
        for (flags, name) in [
            ("--prefix=app/", "app/key"),
            ("--prefix=app/ --rev=3", "app/key"),
            ("--prefix=app/ --no-dest-prefix", "key"),
            ("--prefix=app/ --rev=3 --no-dest-prefix", "key"),
            ("--prefix=app/ --dest-prefix=new/", "new/key"),
            ("--prefix=app/ --rev=3 --dest-prefix=new/", "new/key"),
            ("--rev=3 --dest-prefix=new/", "new/app/key"),
        ] {
            let words = ["etcdctl", "make-mirror"].into_iter().chain(flags.split(' '));
            let args = CtlArgs::try_parse_from(words).expect(flags);
            let CtlCommand::MakeMirror(mirror) = args.command else { panic!("{flags}") };
            assert_eq!(mirror.renamed(b"app/key"), name.as_bytes(), "{flags}");
        }
    }
}
