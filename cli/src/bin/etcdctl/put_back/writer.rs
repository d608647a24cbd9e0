//! Writes keys in transactions that change nothing if one of the keys is no longer as it was read.

use super::PutBack;
use super::comparison::ComparedKey;
use super::report::PutBackReport;
use crate::client::CtlClient;
use keel_tools::exit::ExitError;
use keel_tools::formats::quoted;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use tonic::Status;

/// Keys in a transaction: etcd's default for `--max-txn-ops`.
const KEYS_MAX: usize = 128;
/// Bytes in a transaction, below etcd's default for `--max-request-bytes`. A larger key has one of its own.
const BYTES_MAX: usize = 1024 * 1024;

/// The error of a cluster with a lower `--max-txn-ops`.
const TOO_MANY: &str = "etcdserver: too many operations in txn request";
/// The errors of a cluster with a lower `--max-request-bytes`: its own, and that of gRPC up to the sizes.
const TOO_LARGE: &str = "etcdserver: request is too large";
const TOO_LARGE_FOR_GRPC: &str = "grpc: received message larger than max";

/// Why a transaction was refused.
enum WriteError {
    TooLarge(ExitError),
    TooMany(ExitError),
    Other(ExitError),
}

impl From<Status> for WriteError {
    fn from(status: Status) -> WriteError {
        match status.message() {
            TOO_MANY => WriteError::TooMany(status.into()),
            text if text == TOO_LARGE || text.starts_with(TOO_LARGE_FOR_GRPC) => {
                WriteError::TooLarge(status.into())
            }
            _ => WriteError::Other(status.into()),
        }
    }
}

pub(super) struct GuardedWriter<'a> {
    client: &'a CtlClient,
    args: &'a PutBack,
    pub(super) report: PutBackReport<'a>,
    /// The keys to write next, and those between them that are only listed.
    batch: Vec<ComparedKey>,
    batch_bytes: usize,
    /// Limits of a batch. They become lower if the cluster's are.
    keys_max: usize,
    bytes_max: usize,
}

impl<'a> GuardedWriter<'a> {
    pub(super) fn new(
        client: &'a CtlClient,
        args: &'a PutBack,
        report: PutBackReport<'a>,
    ) -> GuardedWriter<'a> {
        let (keys_max, bytes_max) = (KEYS_MAX, BYTES_MAX);
        GuardedWriter {
            client,
            args,
            report,
            batch: Vec::new(),
            batch_bytes: 0,
            keys_max,
            bytes_max,
        }
    }

    /// Writes and lists a key, soon or with the next ones.
    pub(super) async fn add(&mut self, key: ComparedKey) -> Result<(), ExitError> {
        if key.is_equal() {
            self.report.add_equal();
            return Ok(());
        }
        if self.batch.len() >= self.keys_max || self.batch_bytes + key.size() > self.bytes_max {
            self.flush().await?;
        }
        self.batch_bytes += key.size();
        self.batch.push(key);
        Ok(())
    }

    /// Writes and lists what is left. Keys that cannot be written together are divided, until those that
    /// have changed are alone.
    pub(super) async fn flush(&mut self) -> Result<(), ExitError> {
        // Without a transaction nothing here waits, and an interruption would not be noticed.
        tokio::task::yield_now().await;
        self.batch_bytes = 0;
        let mut parts = vec![std::mem::take(&mut self.batch)];
        while let Some(mut part) = parts.pop() {
            let is_written = match self.write(&part).await {
                Ok(is_written) => is_written,
                Err(error) => self.lower_limits(error, &part).map(|()| false)?,
            };
            if is_written || part.len() == 1 {
                self.report.list(&part, is_written)?;
                continue;
            }
            let rest = part.split_off(part.len() / 2);
            parts.extend([rest, part]);
        }
        Ok(())
    }

    /// Writes the keys that are to be written, all or none; `false` if one of them has changed.
    async fn write(&self, keys: &[ComparedKey]) -> Result<bool, WriteError> {
        let (mut compare, mut success) = (Vec::new(), Vec::new());
        for key in keys.iter().filter(|key| self.args.writes(key)) {
            let Some(then) = &key.then else { continue };
            let revision = key.now.as_ref().map_or(0, |now| now.mod_revision);
            compare.push(pb::Compare {
                result: CompareResult::Equal.into(),
                target: CompareTarget::Mod.into(),
                key: then.key.clone(),
                target_union: Some(TargetUnion::ModRevision(revision)),
                ..Default::default()
            });
            let (key, value) = (then.key.clone(), then.value.clone());
            let put = pb::PutRequest { key, value, ..Default::default() };
            success.push(pb::RequestOp { request: Some(Request::RequestPut(put)) });
        }
        if success.is_empty() || self.args.dry_run {
            return Ok(true);
        }
        let txn = pb::TxnRequest { compare, success, ..Default::default() };
        let txn = self.client.fits(txn).map_err(WriteError::TooLarge)?;
        let mut kv = self.client.kv().await.map_err(WriteError::Other)?;
        let answer = self.client.in_time(async { Ok(kv.txn(txn).await) }).await;
        Ok(answer.map_err(WriteError::Other)??.into_inner().succeeded)
    }

    /// Follows the cluster's limits. Returns the error if it is another one, or if a single key exceeds them.
    fn lower_limits(&mut self, error: WriteError, keys: &[ComparedKey]) -> Result<(), ExitError> {
        use WriteError::{Other, TooLarge, TooMany};
        match (error, keys) {
            (TooLarge(error), [key]) => return Err(error.behind(&quoted(key.key()))),
            (TooLarge(_), [_, _, ..]) => {
                self.bytes_max = keys.iter().map(ComparedKey::size).sum::<usize>() / 2;
            }
            (TooMany(_), [_, _, ..]) => self.keys_max = keys.len() / 2,
            (TooLarge(error) | TooMany(error) | Other(error), _) => return Err(error),
        }
        Ok(())
    }
}
