//! `check`: whether the cluster sustains a load, and how much memory keys take.

use super::client::CtlClient;
use super::interrupt::interrupted;
use clap::{Args as ClapArgs, Subcommand};
use keel_tools::exit::ExitError;
use keel_tools::progress;
use keel_tools::stdout::say;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Subcommands of `check`.
#[derive(Debug, Subcommand)]
pub(crate) enum Check {
    /// Checks the cluster's performance: puts keys at a fixed rate for a minute
    Perf(Perf),
    /// Checks the server's memory use: stores many keys
    Datascale(Datascale),
}

/// Arguments of `check perf`.
#[derive(Debug, ClapArgs)]
pub(crate) struct Perf {
    /// Size of the workload: s(mall), m(edium), l(arge) or xl (xLarge)
    #[arg(long, default_value = "s")]
    load: String,
    /// Prefix of the keys to write
    #[arg(long, default_value = "/etcdctl-check-perf/")]
    prefix: String,
    #[command(flatten)]
    after: Cleanup,
    #[arg(hide = true)]
    words: Vec<String>,
}

/// Arguments of `check datascale`.
#[derive(Debug, ClapArgs)]
pub(crate) struct Datascale {
    /// Size of the workload: s(mall), m(edium), l(arge) or xl (xLarge)
    #[arg(long, default_value = "s")]
    load: String,
    /// Prefix of the keys to write
    #[arg(long, default_value = "/etcdctl-check-datascale/")]
    prefix: String,
    #[command(flatten)]
    after: Cleanup,
    #[arg(hide = true)]
    words: Vec<String>,
}

/// What to do after a check.
#[derive(Clone, Copy, Debug, ClapArgs)]
struct Cleanup {
    /// Compact the key history after the test
    #[arg(long)]
    auto_compact: bool,
    /// Defragment the storage after the test
    #[arg(long)]
    auto_defrag: bool,
}

#[derive(Debug)]
enum Size {
    Small,
    Medium,
    Large,
    Huge,
}

/// How long `check perf` puts keys.
const SPAN: Duration = Duration::from_secs(60);
/// Timeout of each request after the puts.
const AFTER_MAX: Duration = Duration::from_secs(30);

pub(super) async fn run(client: &CtlClient, command: Check) -> Result<(), ExitError> {
    match command {
        Check::Perf(perf) => check_perf(client, &perf).await,
        Check::Datascale(scale) => check_datascale(client, &scale).await,
    }
}

fn size(load: &str) -> Result<Size, ExitError> {
    match load {
        "s" | "small" => Ok(Size::Small),
        "m" | "medium" => Ok(Size::Medium),
        "l" | "large" => Ok(Size::Large),
        "xl" | "xLarge" => Ok(Size::Huge),
        other => Err(ExitError::feature(format!("unknown load option {other}"))),
    }
}

/// Puts per second, and the number of puts in flight.
struct Rate {
    rate: u32,
    clients: usize,
}

async fn check_perf(client: &CtlClient, perf: &Perf) -> Result<(), ExitError> {
    let rate = match size(&perf.load)? {
        Size::Small => Rate { rate: 150, clients: 50 },
        Size::Medium => Rate { rate: 1000, clients: 200 },
        Size::Large => Rate { rate: 8000, clients: 500 },
        Size::Huge => Rate { rate: 15000, clients: 1000 },
    };
    if is_used(client, &perf.prefix).await? {
        let prefix = &perf.prefix;
        let line = format!(
            "prefix {prefix:?} has keys. Delete with 'etcdctl del --prefix {prefix}' first"
        );
        return Err(ExitError::input(line));
    }
    let results = push(client, &rate, &perf.prefix).await?;
    clean(client, &perf.prefix, perf.after).await?;
    judge(&rate, &results)
}

async fn is_used(client: &CtlClient, prefix: &str) -> Result<bool, ExitError> {
    let range = pb::RangeRequest { limit: 1, ..all_below(prefix) };
    Ok(!client.kv().await?.range(range).await?.into_inner().kvs.is_empty())
}

fn all_below(prefix: &str) -> pb::RangeRequest {
    let (key, range_end) = super::keys::span(&[prefix.into()], true, false);
    pb::RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() }
}

/// The results of the puts.
#[derive(Default)]
struct Results {
    took: Vec<Duration>,
    errors: Vec<String>,
    /// From the first put to the last response.
    span: Duration,
}

impl Results {
    fn count(&mut self, done: Result<Result<Duration, ExitError>, tokio::task::JoinError>) {
        match done {
            Ok(Ok(took)) => self.took.push(took),
            Ok(Err(failed)) => self.errors.push(failed.line),
            Err(error) => self.errors.push(error.to_string()),
        }
    }

    /// Prints each error with its count; returns whether there are any.
    fn print_errors(&self) -> Result<bool, ExitError> {
        if self.errors.is_empty() {
            return Ok(false);
        }
        say("FAIL: too many errors")?;
        let mut errors = self.errors.clone();
        errors.sort_unstable();
        for same in errors.chunk_by(|one, other| one == other) {
            say(format_args!("FAIL: ERROR({}) -> {}", same[0], same.len()))?;
        }
        Ok(true)
    }
}

/// Puts keys at an even rate. An interrupt ends it early.
async fn push(client: &CtlClient, rate: &Rate, prefix: &str) -> Result<Results, ExitError> {
    let interrupted = interrupted()?;
    tokio::pin!(interrupted);
    let bar = progress::seconds(SPAN.as_secs());
    let begun = Instant::now();
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    let mut calls = JoinSet::new();
    let mut results = Results::default();
    let mut sent: u64 = 0;
    while begun.elapsed() < SPAN {
        tokio::select! {
            biased;
            () = &mut interrupted => break,
            _ = ticks.tick() => {}
        }
        let wanted = (begun.elapsed().as_secs_f64() * f64::from(rate.rate)) as u64;
        while sent < wanted && calls.len() < rate.clients {
            calls.spawn(put(client.clone(), format!("{prefix}{sent:0256}"), 1024));
            sent += 1;
        }
        while let Some(done) = calls.try_join_next() {
            results.count(done);
        }
        bar.set_position(begun.elapsed().as_secs());
    }
    while let Some(done) = calls.join_next().await {
        results.count(done);
    }
    results.span = begun.elapsed();
    bar.finish_and_clear();
    Ok(results)
}

async fn put(client: CtlClient, key: String, bytes: usize) -> Result<Duration, ExitError> {
    let begun = Instant::now();
    let value = vec![0; bytes];
    let request = pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
    client.kv().await?.put(request).await?;
    Ok(begun.elapsed())
}

async fn clean(client: &CtlClient, prefix: &str, after: Cleanup) -> Result<(), ExitError> {
    let range = all_below(prefix);
    let delete =
        pb::DeleteRangeRequest { key: range.key, range_end: range.range_end, prev_kv: false };
    let deleted = match in_time(client.kv().await?.delete_range(delete)).await {
        Ok(deleted) => deleted,
        Err(failed) => {
            say(format_args!("FAIL: Cleanup failed during key deletion: ERROR({})", failed.line))?;
            return Ok(());
        }
    };
    if after.auto_compact {
        let revision = deleted.header.unwrap_or_default().revision;
        say(format_args!("Compacting with revision {revision}"))?;
        let request = pb::CompactionRequest { revision, physical: true };
        in_time(client.kv().await?.compact(request)).await?;
        say(format_args!("Compacted with revision {revision}"))?;
    }
    if after.auto_defrag {
        for endpoint in &client.endpoints {
            say(format_args!("Defragmenting {endpoint:?}"))?;
            let only = client.only(endpoint)?;
            in_time(only.maintenance().await?.defragment(pb::DefragmentRequest {})).await?;
            say(format_args!("Defragmented {endpoint:?}"))?;
        }
    }
    Ok(())
}

async fn in_time<T>(
    call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, ExitError> {
    match tokio::time::timeout(AFTER_MAX, call).await {
        Ok(answer) => Ok(answer?.into_inner()),
        Err(_) => Err(ExitError::new("context deadline exceeded")),
    }
}

fn judge(rate: &Rate, results: &Results) -> Result<(), ExitError> {
    let mut pass = !results.print_errors()?;
    for (holds, line) in conditions(rate.rate, &results.took, results.span) {
        say(line)?;
        pass &= holds;
    }
    say(if pass { "PASS" } else { "FAIL" })?;
    if pass { Ok(()) } else { Err(ExitError::silent()) }
}

/// Checks etcd's three conditions, with its messages: nine tenths of the rate, no put slower than
/// half a second, a standard deviation of at most a tenth of a second.
fn conditions(rate: u32, took: &[Duration], span: Duration) -> [(bool, String); 3] {
    let seconds: Vec<f64> = took.iter().map(Duration::as_secs_f64).collect();
    let count = seconds.len().max(1) as f64;
    let writes = seconds.len() as f64 / span.as_secs_f64();
    let slowest = seconds.iter().copied().fold(0.0, f64::max);
    let mean = seconds.iter().sum::<f64>() / count;
    let spread = seconds.iter().map(|one| (one - mean).powi(2)).sum::<f64>();
    let spread = (spread / count).sqrt();
    let verdict = |holds, well, badly, figure| {
        (holds, if holds { format!("PASS: {well} {figure}") } else { format!("{badly}: {figure}") })
    };
    [
        verdict(
            writes / f64::from(rate) > 0.9,
            "Throughput is",
            "FAIL: Throughput too low",
            format!("{} writes/s", writes as u64 + 1),
        ),
        verdict(
            slowest <= 0.5,
            "Slowest request took",
            "Slowest request took too long",
            format!("{slowest:.6}s"),
        ),
        verdict(spread <= 0.1, "Stddev is", "Stddev too high", format!("{spread:.6}s")),
    ]
}

async fn check_datascale(client: &CtlClient, scale: &Datascale) -> Result<(), ExitError> {
    let (keys, clients) = match size(&scale.load)? {
        Size::Small => (10_000, 50),
        Size::Medium => (100_000, 200),
        Size::Large => (1_000_000, 500),
        Size::Huge => (3_000_000, 1000),
    };
    if is_used(client, &scale.prefix).await? {
        let prefix = &scale.prefix;
        let line =
            format!("prefix {prefix:?} has keys. Delete with etcdctl del --prefix {prefix} first");
        return Err(ExitError::input(line));
    }
    let before = resident(client, "before").await?;
    say(format_args!(
        "Start data scale check for work load [{keys} key-value pairs, 1024 bytes per key-value, \
         {clients} concurrent clients]."
    ))?;
    let results = fill(client, &scale.prefix, keys, clients).await;
    let after = resident(client, "after").await?;
    clean(client, &scale.prefix, scale.after).await?;
    if results.print_errors()? {
        return Err(ExitError::silent());
    }
    let megabytes = (after - before) / (1024.0 * 1024.0);
    say(format_args!("PASS: Approximate system memory used : {megabytes:.2} MB."))?;
    Ok(())
}

async fn fill(client: &CtlClient, prefix: &str, keys: u64, clients: usize) -> Results {
    let bar = progress::things(keys, "keys");
    let mut calls = JoinSet::new();
    let mut results = Results::default();
    for number in 0..keys {
        if calls.len() == clients
            && let Some(done) = calls.join_next().await
        {
            results.count(done);
            bar.inc(1);
        }
        calls.spawn(put(client.clone(), format!("{prefix}{number:0512}"), 512));
    }
    while let Some(done) = calls.join_next().await {
        results.count(done);
        bar.inc(1);
    }
    bar.finish_and_clear();
    results
}

/// The first endpoint's resident memory in bytes, from its metrics page.
async fn resident(client: &CtlClient, when: &str) -> Result<f64, ExitError> {
    let read = match client.page("/metrics", AFTER_MAX).await {
        Ok(page) => String::from_utf8_lossy(&page).lines().find_map(|line| {
            line.strip_prefix("process_resident_memory_bytes ")?.trim().parse().ok()
        }),
        Err(error) => {
            say(format_args!("fetch error: {error}"))?;
            None
        }
    };
    if let Some(bytes) = read.filter(|bytes| *bytes > 0.0) {
        return Ok(bytes);
    }
    let what = "process_resident_memory_bytes";
    say(format_args!("FAIL: Could not read {what} {when} the put operations."))?;
    Err(ExitError::silent())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages are those of etcd 3.7.5.
    #[test]
    fn a_load_is_judged_as_etcd_judges_it() {
        let summary = |took: &[u64], span| {
            let took: Vec<_> = took.iter().map(|took| Duration::from_millis(*took)).collect();
            conditions(2, &took, Duration::from_secs(span)).map(|(holds, line)| {
                assert_eq!(holds, line.starts_with("PASS"), "{line}");
                line
            })
        };
        assert_eq!(
            summary(&[10, 30], 1),
            [
                "PASS: Throughput is 3 writes/s",
                "PASS: Slowest request took 0.030000s",
                "PASS: Stddev is 0.010000s"
            ]
        );
        assert_eq!(
            summary(&[100, 700], 10),
            [
                "FAIL: Throughput too low: 1 writes/s",
                "Slowest request took too long: 0.700000s",
                "Stddev too high: 0.300000s"
            ]
        );
    }
}
