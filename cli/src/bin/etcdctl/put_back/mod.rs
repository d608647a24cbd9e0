//! `put-back`: writes keys of an archive or a snapshot into a running cluster. etcd has no such command.
//!
//! ```text
//!   archive or snapshot ─► PastState ─┐
//!                                     ├─► KeyComparison ─► GuardedWriter ─► PutBackReport
//!                cluster ─► KeyPages ─┘
//! ```

mod comparison;
mod past;
mod report;
mod writer;

use super::client::CtlClient;
use super::interrupt::interrupted;
use super::keys::span;
use super::output::Output;
use clap::Args as ClapArgs;
use comparison::{ComparedKey, KeyComparison};
use keel_tools::archive::catalog::ArchivePart;
use keel_tools::archive::moment::MomentArgs;
use keel_tools::exit::ExitError;
use keel_wire::messages::convert::keys;
use keel_wire::messages::pb::etcdserverpb as pb;
use past::PastState;
use report::PutBackReport;
use std::ffi::OsString;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::slice;
use writer::GuardedWriter;

/// Arguments of `put-back`.
#[derive(Debug, ClapArgs)]
pub(crate) struct PutBack {
    /// URL of an archive (the value of the server's --archive-url), or path or URL of a snapshot
    source: String,
    /// Key to put back
    #[arg(value_name = "KEY")]
    wanted: OsString,
    /// Put back all keys with a matching prefix
    #[arg(long)]
    prefix: bool,
    #[command(flatten)]
    moment: MomentArgs,
    #[command(flatten)]
    part: ArchivePart,
    /// File with the secret keys of an encrypted archive or snapshot; may be repeated
    #[arg(long, value_name = "FILE")]
    identity: Vec<PathBuf>,
    /// Overwrite keys that have changed since
    #[arg(long)]
    overwrite: bool,
    /// Only list what would be done
    #[arg(long)]
    dry_run: bool,
    /// Print the values, too
    #[arg(long)]
    values: bool,
    /// Print Kubernetes' objects as YAML: missing ones whole, and what differs in changed ones
    #[arg(long)]
    decode: bool,
    /// Print keys and values that are UTF-8 as text; needs the output format json
    #[arg(long)]
    text: bool,
}

impl PutBack {
    /// Whether a key is to be written. A new one never is.
    fn writes(&self, key: &ComparedKey) -> bool {
        key.then.is_some() && (key.now.is_none() || self.overwrite)
    }
}

pub(super) async fn run(
    client: &CtlClient,
    output: Output,
    args: PutBack,
) -> Result<(), ExitError> {
    let mut report = PutBackReport::new(output.with_text(args.text)?, &args)?;
    let (key, range_end) = span(slice::from_ref(&args.wanted), args.prefix, false);
    probe(client, &key, &range_end).await?;
    let past = PastState::read(&args).await?;
    let interrupted = pin!(interrupted()?);
    let selected = keys(key.clone().into(), range_end.clone().into());
    let total = past.count(&selected)?;
    let mut keys = KeyComparison::begin(past.keys(selected), client, (&key, &range_end)).await?;
    report.begin(&past, total);
    let mut writer = GuardedWriter::new(client, &args, report);
    let written = write(&mut keys, &mut writer, interrupted).await;
    let skipped = writer.report.end()?;
    written?;
    match skipped {
        0 => Ok(()),
        _ => Err(ExitError::new(format!(
            "keys that changed meanwhile and were left alone: {skipped}; run the command again"
        ))),
    }
}

/// Reads a key: an archive may take minutes, so what the cluster refuses has to show before.
async fn probe(client: &CtlClient, key: &[u8], range_end: &[u8]) -> Result<(), ExitError> {
    let request = pb::RangeRequest {
        key: key.to_vec().into(),
        range_end: range_end.to_vec().into(),
        limit: 1,
        keys_only: true,
        ..Default::default()
    };
    client.short(client.kv().await?.range(request)).await?;
    Ok(())
}

/// Writes what is to be written. An interruption ends that between two transactions.
async fn write(
    keys: &mut KeyComparison<'_>,
    writer: &mut GuardedWriter<'_>,
    mut interrupted: Pin<&mut impl Future<Output = ()>>,
) -> Result<(), ExitError> {
    loop {
        let key = tokio::select! {
            biased;
            () = &mut interrupted => {
                return Err(ExitError::new("interrupted: run the command again to continue"));
            }
            key = keys.next() => key?,
        };
        match key {
            Some(key) => writer.add(key).await?,
            None => return writer.flush().await,
        }
    }
}
