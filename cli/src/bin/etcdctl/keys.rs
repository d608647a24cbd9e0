//! `put`, `get`, `del` and `compaction`, and the requests that `txn` shares with them.

use super::client::CtlClient;
use super::output::{Output, OutputFormat};
use clap::Args as ClapArgs;
use keel_host::settings::values::integer_in;
use keel_tools::exit::ExitError;
use keel_tools::formats::quoted;
use keel_tools::key_levels::behind_prefix;
use keel_tools::stdout::print;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::range_request::{SortOrder, SortTarget};
use std::ffi::{OsStr, OsString};
use std::io::Read;
use std::time::Duration;

/// Arguments of `put`.
#[derive(Debug, ClapArgs)]
pub(crate) struct Put {
    /// Key and value; a missing value is read from standard input
    pub(crate) words: Vec<OsString>,
    /// Id of the lease to attach, in hexadecimal
    #[arg(long, default_value = "0")]
    pub(crate) lease: String,
    /// Return the previous key-value pair
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Keep the current value
    #[arg(long)]
    pub(crate) ignore_value: bool,
    /// Keep the current lease
    #[arg(long)]
    pub(crate) ignore_lease: bool,
}

/// Arguments of `get`.
#[derive(Debug, ClapArgs)]
pub(crate) struct Get {
    /// Key, and optionally the end of the range
    pub(crate) words: Vec<OsString>,
    /// Linearizable (l) or serializable (s) read
    #[arg(long, default_value = "l")]
    pub(crate) consistency: String,
    /// Sort order: ASCEND or DESCEND
    #[arg(long, default_value = "")]
    pub(crate) order: String,
    /// Sort target: CREATE, KEY, MODIFY, VALUE or VERSION
    #[arg(long, default_value = "")]
    pub(crate) sort_by: String,
    /// Maximum number of results; 0 means no limit
    #[arg(long, default_value_t = 0)]
    pub(crate) limit: i64,
    /// Get keys with a matching prefix
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Get keys greater than or equal to the given key
    #[arg(long)]
    pub(crate) from_key: bool,
    /// Read at this revision; 0 means the latest
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
    /// Get only the keys
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Get only the number of keys; needs the output format fields
    #[arg(long)]
    pub(crate) count_only: bool,
    /// Print only the values; needs the output format simple
    #[arg(long)]
    pub(crate) print_value_only: bool,
    /// Minimum create revision of the results
    #[arg(long, default_value_t = 0)]
    pub(crate) min_create_rev: i64,
    /// Maximum create revision of the results
    #[arg(long, default_value_t = 0)]
    pub(crate) max_create_rev: i64,
    /// Minimum modification revision of the results
    #[arg(long, default_value_t = 0)]
    pub(crate) min_mod_rev: i64,
    /// Maximum modification revision of the results
    #[arg(long, default_value_t = 0)]
    pub(crate) max_mod_rev: i64,
    /// Fetch the results in chunks, with RangeStream
    #[arg(long)]
    pub(crate) stream: bool,
    /// Print keys and values that are UTF-8 as text; needs the output format json
    #[arg(long)]
    pub(crate) text: bool,
    /// Print Kubernetes' objects as YAML
    #[arg(long)]
    pub(crate) decode: bool,
}

/// Arguments of `del`.
#[derive(Debug, ClapArgs)]
pub(crate) struct Del {
    /// Key, and optionally the end of the range
    pub(crate) words: Vec<OsString>,
    /// Delete keys with a matching prefix
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Delete keys greater than or equal to the given key
    #[arg(long)]
    pub(crate) from_key: bool,
    /// Delete a range of keys without the two-second delay
    #[arg(long)]
    pub(crate) range: bool,
    /// Return the deleted key-value pairs
    #[arg(long)]
    pub(crate) prev_kv: bool,
}

/// Arguments of `compaction`.
#[derive(Debug, ClapArgs)]
pub(crate) struct Compaction {
    /// Revision to compact to
    pub(crate) words: Vec<String>,
    /// Wait until the old revisions are removed from the storage
    #[arg(long)]
    pub(crate) physical: bool,
}

pub(super) async fn put(client: &CtlClient, output: Output, put: Put) -> Result<(), ExitError> {
    let request = put_request(put, true)?;
    output.put(&client.short(client.kv().await?.put(client.fits(request)?)).await?)?;
    Ok(())
}

/// How long a delete of a range waits, so that the user can interrupt it.
const SECOND_THOUGHTS: Duration = Duration::from_secs(2);

const PUT_NEEDS: &str = "put command needs 1 argument and input from stdin or 2 arguments";

/// A put request from arguments. If `stdin` is set, a missing value is read from standard input.
pub(super) fn put_request(put: Put, stdin: bool) -> Result<pb::PutRequest, ExitError> {
    let (key, value) = match put.words.as_slice() {
        [key] if put.ignore_value => (key, Vec::new()),
        [_, ..] if put.ignore_value => {
            return Err(ExitError::arguments(
                "put command needs only 1 argument when 'ignore-value' is set",
            ));
        }
        [key] if stdin => (key, standard_input()?),
        // Arguments after the value are ignored, as in etcd.
        [key, value, ..] => (key, bytes(value)),
        _ => {
            return Err(ExitError::arguments(PUT_NEEDS));
        }
    };
    let lease = lease_id(&put.lease).map_err(|why| {
        ExitError::arguments(format!("bad lease ID ({why}), expecting ID in Hex"))
    })?;
    Ok(pb::PutRequest {
        key: bytes(key).into(),
        value: value.into(),
        lease,
        prev_kv: put.prev_kv,
        ignore_value: put.ignore_value,
        ignore_lease: put.ignore_lease,
    })
}

fn standard_input() -> Result<Vec<u8>, ExitError> {
    let mut value = Vec::new();
    let read = std::io::stdin().read_to_end(&mut value);
    read?;
    if value.is_empty() {
        return Err(ExitError::arguments(PUT_NEEDS));
    }
    Ok(value)
}

/// Parses a lease id in hexadecimal, with Go's error.
pub(super) fn lease_id(text: &str) -> Result<i64, String> {
    integer_in(text, 16)
}

pub(super) async fn get(client: &CtlClient, output: Output, get: Get) -> Result<(), ExitError> {
    let output = output.with_text(get.text)?.with_decode(get.decode)?;
    let (value_only, count_only, stream) = (get.print_value_only, get.count_only, get.stream);
    let request = range_request(get)?;
    let answer = match stream {
        true => client.in_time(streamed(client, request)).await?,
        false => client.short(client.kv().await?.range(client.fits(request)?)).await?,
    };
    if count_only && output.format != OutputFormat::Fields {
        return Err(ExitError::arguments("--count-only is only for `--write-out=fields`"));
    }
    if value_only && output.format != OutputFormat::Simple {
        return Err(ExitError::arguments("print-value-only is only for `--write-out=simple`"));
    }
    output.range(&answer, value_only)?;
    Ok(())
}

/// Joins the chunks of a range stream into one response.
async fn streamed(
    client: &CtlClient,
    request: pb::RangeRequest,
) -> Result<pb::RangeResponse, ExitError> {
    let mut pieces = client.kv().await?.range_stream(request).await?.into_inner();
    let mut whole = pb::RangeResponse::default();
    while let Some(piece) = pieces.message().await? {
        let piece = piece.range_response.unwrap_or_default();
        whole.header = piece.header.or(whole.header);
        whole.kvs.extend(piece.kvs);
        whole.more |= piece.more;
        whole.count += piece.count;
    }
    Ok(whole)
}

/// A range request from arguments and flags.
pub(super) fn range_request(get: Get) -> Result<pb::RangeRequest, ExitError> {
    // Arguments after the range end are ignored, as in etcd.
    if get.words.is_empty() {
        return Err(ExitError::arguments(
            "get command needs one argument as key and an optional argument as range_end",
        ));
    }
    if get.prefix && get.from_key {
        return Err(ExitError::arguments(
            "`--prefix` and `--from-key` cannot be set at the same time, choose one",
        ));
    }
    if get.keys_only && get.count_only {
        return Err(ExitError::arguments(
            "`--keys-only` and `--count-only` cannot be set at the same time, choose one",
        ));
    }
    let serializable = is_serializable(&get.consistency)?;
    if get.words.len() > 1 && (get.prefix || get.from_key) {
        return Err(ExitError::arguments(
            "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
        ));
    }
    let order = match get.order.to_uppercase().as_str() {
        "" => SortOrder::None,
        "ASCEND" => SortOrder::Ascend,
        "DESCEND" => SortOrder::Descend,
        _ => return Err(ExitError::feature(format!("bad sort order {}", get.order))),
    };
    let target = match get.sort_by.to_uppercase().as_str() {
        "" | "KEY" => SortTarget::Key,
        "CREATE" => SortTarget::Create,
        "MODIFY" => SortTarget::Mod,
        "VALUE" => SortTarget::Value,
        "VERSION" => SortTarget::Version,
        _ => return Err(ExitError::feature(format!("bad sort target {}", get.sort_by))),
    };
    // Keys come in this order anyway. Asked to sort, a server may read all of them despite a limit.
    let is_natural = (target, order) == (SortTarget::Key, SortOrder::Ascend);
    let order = if is_natural { SortOrder::None } else { order };
    check_bounds("CreateRev", get.min_create_rev, get.max_create_rev)?;
    check_bounds("ModRev", get.min_mod_rev, get.max_mod_rev)?;
    let (key, range_end) = span(&get.words, get.prefix, get.from_key);
    Ok(pb::RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        limit: get.limit,
        revision: get.rev.max(0),
        sort_order: order.into(),
        sort_target: target.into(),
        serializable,
        keys_only: get.keys_only,
        count_only: get.count_only,
        min_mod_revision: get.min_mod_rev.max(0),
        max_mod_revision: get.max_mod_rev.max(0),
        min_create_revision: get.min_create_rev.max(0),
        max_create_revision: get.max_create_rev.max(0),
    })
}

/// Whether the consistency flag asks for a serializable read.
pub(super) fn is_serializable(consistency: &str) -> Result<bool, ExitError> {
    match consistency {
        "l" => Ok(false),
        "s" => Ok(true),
        other => Err(ExitError::feature(format!(
            "unknown consistency flag {}",
            quoted(other.as_bytes())
        ))),
    }
}

fn check_bounds(name: &str, min: i64, max: i64) -> Result<(), ExitError> {
    if max > 0 && min > max {
        let line = format!("getMin{name}(={min}) > getMax{name}(={max})");
        return Err(ExitError::feature(line));
    }
    Ok(())
}

/// The key and the range end that arguments and flags mean.
pub(super) fn span(words: &[OsString], prefix: bool, from_key: bool) -> (Vec<u8>, Vec<u8>) {
    let key = words.first().map_or(Vec::new(), |word| bytes(word));
    match words.get(1) {
        Some(end) => (key, bytes(end)),
        // All keys, with either flag.
        None if (prefix || from_key) && key.is_empty() => (vec![0], vec![0]),
        None if prefix => {
            let end = behind_prefix(&key);
            (key, end)
        }
        None if from_key => (key, vec![0]),
        None => (key, Vec::new()),
    }
}

/// Keys and values are bytes, not necessarily UTF-8.
pub(super) fn bytes(word: &OsStr) -> Vec<u8> {
    word.as_encoded_bytes().to_vec()
}

pub(super) async fn del(client: &CtlClient, output: Output, del: Del) -> Result<(), ExitError> {
    let warned = (!del.range).then(|| del.words.clone());
    let request = delete_request(del)?;
    if let Some([first, end]) = warned.as_deref() {
        let (first, end) = (quoted(first.as_encoded_bytes()), quoted(end.as_encoded_bytes()));
        eprintln!(
            "Warning: Keys between {first} and {end} will be deleted. Please interrupt the \
             command within next 2 seconds to cancel. You can provide `--range` flag to avoid the \
             delay."
        );
        tokio::time::sleep(SECOND_THOUGHTS).await;
    }
    output.delete(&client.short(client.kv().await?.delete_range(client.fits(request)?)).await?)?;
    Ok(())
}

/// A delete request from arguments and flags.
pub(super) fn delete_request(del: Del) -> Result<pb::DeleteRangeRequest, ExitError> {
    if del.words.is_empty() || del.words.len() > 2 {
        return Err(ExitError::arguments(
            "del command needs one argument as key and an optional argument as range_end",
        ));
    }
    if del.prefix && del.from_key {
        return Err(ExitError::arguments(
            "`--prefix` and `--from-key` cannot be set at the same time, choose one",
        ));
    }
    if del.words.len() == 2 && (del.prefix || del.from_key) {
        return Err(ExitError::arguments(
            "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
        ));
    }
    let (key, range_end) = span(&del.words, del.prefix, del.from_key);
    Ok(pb::DeleteRangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        prev_kv: del.prev_kv,
    })
}

pub(super) async fn compaction(
    client: &CtlClient,
    compaction: Compaction,
) -> Result<(), ExitError> {
    let [revision] = compaction.words.as_slice() else {
        return Err(ExitError::arguments("compaction command needs 1 argument"));
    };
    let revision = integer_in(revision, 10)?;
    let request = pb::CompactionRequest { revision, physical: compaction.physical };
    client.short(client.kv().await?.compact(request)).await?;
    print(format!("compacted revision {revision}\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_where_etcd_says() {
        assert_eq!(behind_prefix(b"a"), b"b");
        assert_eq!(behind_prefix(b"a\xff"), b"b");
        assert_eq!(behind_prefix(b"\xff\xff"), [0]);
        assert_eq!(span(&[OsString::new()], true, false), (vec![0], vec![0]));
    }
}
