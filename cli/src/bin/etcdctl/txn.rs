//! `txn`: compares, then two lists of requests; one per line, with an empty line after each list.

use super::client::CtlClient;
use super::input_lines::{InputLines, trimmed};
use super::keys::{Del, Get, Put, delete_request, lease_id, put_request, range_request};
use super::output::Output;
use super::split_line::{as_text, quoted, split};
use clap::error::ErrorKind;
use clap::{Args as ClapArgs, CommandFactory, FromArgMatches, Parser};
use keel_tools::exit::ExitError;
use keel_tools::stdout::say;
use keel_tools::{command_line, formats};
use keel_wire::messages::pb::etcdserverpb as pb;

/// Arguments of `txn`.
#[derive(Debug, ClapArgs)]
pub(crate) struct Txn {
    /// Prompt for each part of the transaction
    #[arg(short, long)]
    pub(crate) interactive: bool,
    #[arg(hide = true)]
    pub(crate) words: Vec<String>,
}

/// A line with a request, parsed like a command of its own.
#[derive(Debug, Parser)]
#[command(name = "")]
enum TxnLine {
    Put(Put),
    Get(Get),
    Del(Del),
}

pub(super) async fn run(client: &CtlClient, output: Output, txn: Txn) -> Result<(), ExitError> {
    if !txn.words.is_empty() {
        return Err(ExitError::arguments("txn command does not accept argument"));
    }
    // A password comes before the transaction in the input.
    client.log_in().await?;
    let mut lines = InputLines::default();
    let ask = |title| if txn.interactive { say(format_args!("{title}:")) } else { Ok(()) };
    ask("compares")?;
    let compare = part(&mut lines, |line| compare(as_text(line)?))?;
    ask("success requests (get, put, del)")?;
    let success = part(&mut lines, op)?;
    ask("failure requests (get, put, del)")?;
    let failure = part(&mut lines, op)?;
    // No timeout, as in etcd.
    let request = client.fits(pb::TxnRequest { compare, success, failure })?;
    let answer = client.kv().await?.txn(request).await?;
    output.txn(&answer.into_inner())?;
    Ok(())
}

/// Reads and parses lines up to an empty one. An input that ends before is an error.
fn part<T>(
    lines: &mut InputLines,
    read: impl Fn(&[u8]) -> Result<T, ExitError>,
) -> Result<Vec<T>, ExitError> {
    let mut all = Vec::new();
    loop {
        match trimmed(&lines.read()?) {
            [] => return Ok(all),
            line => all.push(read(line)?),
        }
    }
}

/// A comparison like `mod("key") > "5"`: target, key, relation and operand.
fn compare(line: &str) -> Result<pb::Compare, ExitError> {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    let ComparisonParts { target, key, relation, value } = scan(line)?;
    let result = match relation {
        "=" => CompareResult::Equal,
        ">" => CompareResult::Greater,
        "<" => CompareResult::Less,
        "!=" => CompareResult::NotEqual,
        other => {
            let line = format!("malformed comparison: {line} (unknown relation {other})");
            return Err(ExitError::input(line));
        }
    };
    let text = String::from_utf8_lossy(&value);
    let number = || {
        let parsed = text.parse::<i64>();
        parsed.map_err(|_| ExitError::input(format!("invalid txn compare request: {line}")))
    };
    let (target, union) = match target {
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(number()?)),
        "c" | "create" => (CompareTarget::Create, TargetUnion::CreateRevision(number()?)),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number()?)),
        "val" | "value" => (CompareTarget::Value, TargetUnion::Value(value.into())),
        "lease" => {
            let lease = lease_id(&text).map_err(ExitError::input)?;
            (CompareTarget::Lease, TargetUnion::Lease(lease))
        }
        other => {
            let line = format!("malformed comparison: {line} (unknown target {other})");
            return Err(ExitError::input(line));
        }
    };
    Ok(pb::Compare {
        result: result.into(),
        target: target.into(),
        key: key.into(),
        target_union: Some(union),
        ..Default::default()
    })
}

/// The parts of a comparison.
struct ComparisonParts<'a> {
    target: &'a str,
    key: Vec<u8>,
    relation: &'a str,
    value: Vec<u8>,
}

/// Splits a comparison: blanks around the relation, quotes around key and operand. The error
/// contains what was parsed before the mistake.
fn scan(line: &str) -> Result<ComparisonParts<'_>, ExitError> {
    let Some((target, rest)) = line.split_once('(') else {
        return Err(ExitError::input(format!("malformed comparison: {line}")));
    };
    let (mut key, mut relation) = (Vec::new(), "");
    let mut read = || {
        let (word, rest) = quoted(rest.trim_start())?;
        key = word;
        let rest = rest.strip_prefix(')')?.trim_start();
        let (word, rest) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
        relation = word;
        quoted(rest.trim_start())
    };
    let names_a_key = |rest: &str| {
        rest.split('(').skip(1).any(|inside| inside.trim_start().starts_with(['"', '`']))
    };
    match read() {
        // etcd ignores the rest of the line, and so would write without the second guard.
        Some((_, rest)) if names_a_key(rest) => Err(ExitError::input(format!(
            "malformed comparison: {line} (put each comparison on a line of its own)"
        ))),
        Some((value, _)) => Ok(ComparisonParts { target, key, relation, value }),
        None => Err(ExitError::input(format!(
            "malformed comparison: {line}; got {target}({}) {relation} \"\"",
            formats::quoted(&key)
        ))),
    }
}

fn op(line: &[u8]) -> Result<pb::RequestOp, ExitError> {
    use pb::request_op::Request;
    let words = split(line)?;
    let line = String::from_utf8_lossy(line);
    if words.len() < 2 {
        return Err(ExitError::input(format!("invalid txn compare request: {line}")));
    }
    let tree = command_line::shaped(TxnLine::command());
    let words = command_line::commands_first(&tree, &words);
    let matches = tree.clone().try_get_matches_from(&words);
    let parsed =
        matches.and_then(|matches| TxnLine::from_arg_matches(&matches)).map_err(|error| {
            if error.kind() == ErrorKind::InvalidUtf8 {
                return ExitError::input(format!(
                    "invalid txn request: {line} (a flag's value is not UTF-8)"
                ));
            }
            let command = words[1].to_str().filter(|name| tree.find_subcommand(name).is_some());
            if let Some(command) = command {
                eprintln!("{}", command_line::usage(&tree, &[command]));
            }
            ExitError::input(format!("invalid txn request: {line}"))
        })?;
    let request = match parsed {
        TxnLine::Put(put) => Request::RequestPut(put_request(put, false)?),
        // The flag is about the output, which is the transaction's.
        TxnLine::Get(get) if get.text || get.decode => {
            return Err(ExitError::input(format!("invalid txn request: {line}")));
        }
        TxnLine::Get(get) => Request::RequestRange(range_request(get)?),
        TxnLine::Del(del) => Request::RequestDeleteRange(delete_request(del)?),
    };
    Ok(pb::RequestOp { request: Some(request) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_comparison_gets_etcds_error() {
        for (line, expected) in [
            ("mod(\"k\") = \"x\"", "invalid txn compare request: mod(\"k\") = \"x\""),
            ("nonsense", "malformed comparison: nonsense"),
            (
                "mod(\"k\")=\"1\"",
                "malformed comparison: mod(\"k\")=\"1\"; got mod(\"k\") =\"1\" \"\"",
            ),
            (
                "bogus(\"k\") = \"1\"",
                "malformed comparison: bogus(\"k\") = \"1\" (unknown target bogus)",
            ),
        ] {
            assert_eq!(compare(line).expect_err("a mistake").line, expected);
        }
    }
}
