//! `alarm` and `defrag`: the maintenance commands.

use super::client::CtlClient;
use super::json;
use super::output::Output;
use clap::Subcommand;
use keel_tools::exit::ExitError;
use keel_tools::stdout::say;
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::time::Instant;

/// Subcommands of `alarm`.
#[derive(Debug, Subcommand)]
pub(crate) enum Alarm {
    /// Lists all alarms
    List {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Disarms all alarms
    Disarm {
        #[arg(hide = true)]
        words: Vec<String>,
    },
}

pub(super) async fn alarm(
    client: &CtlClient,
    output: Output,
    command: Alarm,
) -> Result<(), ExitError> {
    let (name, words) = match &command {
        Alarm::List { words } => ("list", words),
        Alarm::Disarm { words } => ("disarm", words),
    };
    if !words.is_empty() {
        return Err(ExitError::arguments(format!("alarm {name} command accepts no arguments")));
    }
    let all = client.short(client.maintenance().await?.alarm(pb::AlarmRequest::default())).await?;
    let shown = match command {
        Alarm::List { .. } => all,
        Alarm::Disarm { .. } => {
            // As in etcd's client, only the alarms of the responses are kept.
            let mut gone = pb::AlarmResponse::default();
            for alarm in all.alarms {
                let request = pb::AlarmRequest {
                    action: pb::alarm_request::AlarmAction::Deactivate.into(),
                    member_id: alarm.member_id,
                    alarm: alarm.alarm,
                };
                let answer = client.short(client.maintenance().await?.alarm(request)).await?;
                gone.alarms.extend(answer.alarms);
            }
            gone
        }
    };
    output.forms(
        Some(shown.encode_to_vec()),
        || {
            let line = |one: &pb::AlarmMember| match one.member_id {
                // An alarm of the whole cluster.
                0 => format!("alarm:{}\n", one.alarm().as_str_name()),
                id => format!("memberID:{id} alarm:{}\n", one.alarm().as_str_name()),
            };
            shown.alarms.iter().map(line).collect()
        },
        || json::alarms(&shown),
        |lines| {
            lines.header(shown.header.as_ref());
            for alarm in &shown.alarms {
                lines.id("MemberID", alarm.member_id);
                lines.line("AlarmType", alarm.alarm().as_str_name());
                lines.text.push('\n');
            }
        },
    )?;
    Ok(())
}

pub(super) async fn defrag(client: &CtlClient) -> Result<(), ExitError> {
    let mut done = Ok(());
    for endpoint in &client.endpoints {
        let only = client.only(endpoint)?;
        let begun = Instant::now();
        let answer =
            only.short(only.maintenance().await?.defragment(pb::DefragmentRequest {})).await;
        let took = begun.elapsed();
        match answer {
            Ok(_) => {
                say(format_args!("Finished defragmenting etcd member[{endpoint}]. took {took:?}"))?;
            }
            Err(failed) => {
                let why = failed.line;
                eprintln!("Failed to defragment etcd member[{endpoint}]. took {took:?}. ({why})");
                done = Err(ExitError::silent());
            }
        }
    }
    done
}
