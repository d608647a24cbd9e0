//! `member` and `move-leader`.

use super::client::CtlClient;
use super::json;
use super::keys::is_serializable;
use super::output::{Output, OutputFormat};
use clap::Subcommand;
use keel_tools::exit::ExitError;
use keel_tools::formats::table;
use keel_tools::stdout::print;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::urls;
use prost::Message;

/// Subcommands of `member`.
#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// Adds a member to the cluster
    Add {
        /// Name of the new member
        words: Vec<String>,
        /// Peer URLs of the new member, separated by commas
        #[arg(long, default_value = "")]
        peer_urls: String,
        /// Add the member as a learner, without a vote
        #[arg(long)]
        learner: bool,
    },
    /// Removes a member from the cluster
    Remove {
        /// Member id in hexadecimal
        words: Vec<String>,
    },
    /// Updates a member's peer URLs
    Update {
        /// Member id in hexadecimal
        words: Vec<String>,
        /// New peer URLs, separated by commas
        #[arg(long, default_value = "")]
        peer_urls: String,
    },
    /// Promotes a learner to a voting member
    Promote {
        /// Member id in hexadecimal
        words: Vec<String>,
    },
    /// Lists all members of the cluster
    List {
        /// Linearizable (l) or serializable (s) read
        #[arg(long, default_value = "l")]
        consistency: String,
        #[arg(hide = true)]
        words: Vec<String>,
    },
}

pub(super) async fn run(
    client: &CtlClient,
    output: Output,
    command: MemberCommand,
) -> Result<(), ExitError> {
    match command {
        MemberCommand::List { consistency, .. } => list(client, output, &consistency).await,
        MemberCommand::Add { words, peer_urls, learner } => {
            add(client, output, &words, &peer_urls, learner).await
        }
        MemberCommand::Remove { words } => remove(client, output, &words).await,
        MemberCommand::Update { words, peer_urls } => {
            update(client, output, &words, &peer_urls).await
        }
        MemberCommand::Promote { words } => promote(client, output, &words).await,
    }
}

async fn add(
    client: &CtlClient,
    output: Output,
    words: &[String],
    peer_urls: &str,
    learner: bool,
) -> Result<(), ExitError> {
    let name = match words {
        [] => return Err(ExitError::arguments("member name not provided")),
        [name] => name,
        _ => {
            let is_url = |word: &&String| word.to_ascii_lowercase().starts_with("http");
            let hints = words.iter().filter(is_url);
            let hints = hints.map(|url| format!(", did you mean --peer-urls={url}"));
            let line = format!("too many arguments{}", hints.collect::<String>());
            return Err(ExitError::arguments(line));
        }
    };
    let peer_ur_ls = written_urls(peer_urls)?;
    let request = pb::MemberAddRequest { peer_ur_ls, is_learner: learner };
    let added = client.short(client.cluster().await?.member_add(request)).await?;
    let member = added.member.clone().unwrap_or_default();
    changed(output, &added, (added.header, &added.members, added.member.as_ref()), || {
        let kind = if learner { "added as learner to" } else { "added to" };
        let urls = |one: &pb::Member| {
            let name = if one.id == member.id { name } else { &one.name };
            one.peer_ur_ls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>()
        };
        let cluster: Vec<String> = added.members.iter().flat_map(urls).collect();
        format!(
            "{}\n\nETCD_NAME={name:?}\nETCD_INITIAL_CLUSTER={:?}\n\
                 ETCD_INITIAL_ADVERTISE_PEER_URLS={peer_urls:?}\n\
                 ETCD_INITIAL_CLUSTER_STATE=\"existing\"\n",
            change_message(member.id, kind, added.header),
            cluster.join(","),
        )
    })
}

async fn remove(client: &CtlClient, output: Output, words: &[String]) -> Result<(), ExitError> {
    let id = member_id(words)?;
    let request = pb::MemberRemoveRequest { id };
    let removed = client.short(client.cluster().await?.member_remove(request)).await?;
    changed(output, &removed, (removed.header, &removed.members, None), || {
        change_message(id, "removed from", removed.header) + "\n"
    })
}

async fn update(
    client: &CtlClient,
    output: Output,
    words: &[String],
    peer_urls: &str,
) -> Result<(), ExitError> {
    let id = member_id(words)?;
    let peer_ur_ls = written_urls(peer_urls)?;
    let request = pb::MemberUpdateRequest { id, peer_ur_ls };
    let updated = client.short(client.cluster().await?.member_update(request)).await?;
    changed(output, &updated, (updated.header, &updated.members, None), || {
        change_message(id, "updated in", updated.header) + "\n"
    })
}

async fn promote(client: &CtlClient, output: Output, words: &[String]) -> Result<(), ExitError> {
    let id = member_id(words)?;
    let request = pb::MemberPromoteRequest { id };
    let promoted = client.short(client.cluster().await?.member_promote(request)).await?;
    changed(output, &promoted, (promoted.header, &promoted.members, None), || {
        change_message(id, "promoted in", promoted.header) + "\n"
    })
}

/// Transfers the leadership to a member, through the leader's endpoint.
pub(super) async fn move_leader(
    client: &CtlClient,
    output: Output,
    words: &[String],
) -> Result<(), ExitError> {
    let [to] = words else {
        return Err(ExitError::arguments("move-leader command needs 1 argument"));
    };
    let to = hexadecimal(to).map_err(ExitError::arguments)?;
    for endpoint in &client.endpoints {
        let only = client.only(endpoint)?;
        let status = only.short(only.maintenance().await?.status(pb::StatusRequest {})).await?;
        let me = status.header.unwrap_or_default().member_id;
        if status.leader != me {
            continue;
        }
        let request = pb::MoveLeaderRequest { target_id: to };
        let moved = only.short(only.maintenance().await?.move_leader(request)).await?;
        output.without_fields(
            &moved,
            || json::JsonObject::new().header("header", moved.header.as_ref()).done(),
            || format!("Leadership transferred from {me:x} to {to:x}\n"),
        )?;
        return Ok(());
    }
    let all = client.endpoints.join(" ");
    Err(ExitError::arguments(format!("no leader endpoint given at [{all}]")))
}

fn hexadecimal(text: &str) -> Result<u64, String> {
    let parsed = u64::from_str_radix(text, 16);
    parsed.map_err(|_| format!("strconv.ParseUint: parsing {text:?}: invalid syntax"))
}

fn member_id(words: &[String]) -> Result<u64, ExitError> {
    let [id] = words else {
        return Err(ExitError::arguments("member ID is not provided"));
    };
    hexadecimal(id).map_err(|why| {
        ExitError::arguments(format!("bad member ID arg ({why}), expecting ID in Hex"))
    })
}

fn written_urls(text: &str) -> Result<Vec<String>, ExitError> {
    if text.is_empty() {
        return Err(ExitError::arguments("member peer urls not provided"));
    }
    text.split(',').map(urls::normalize_url).collect::<Result<_, _>>().map_err(ExitError::new)
}

fn change_message(id: u64, what: &str, header: Option<pb::ResponseHeader>) -> String {
    format!("Member {id:16x} {what} cluster {:16x}", header.unwrap_or_default().cluster_id)
}

/// Prints the response to a membership change.
fn changed(
    output: Output,
    message: &impl Message,
    (header, members, member): (Option<pb::ResponseHeader>, &[pb::Member], Option<&pb::Member>),
    simple: impl FnOnce() -> String,
) -> Result<(), ExitError> {
    output.without_fields(
        message,
        || json::change_of_members(header, members, member, output.hex),
        simple,
    )?;
    Ok(())
}

async fn list(client: &CtlClient, output: Output, consistency: &str) -> Result<(), ExitError> {
    let linearizable = !is_serializable(consistency)?;
    let request = pb::MemberListRequest { linearizable };
    let list = client.short(client.cluster().await?.member_list(request)).await?;
    let row = |member: &pb::Member| {
        let standing = if member.name.is_empty() { "unstarted" } else { "started" };
        vec![
            format!("{:x}", member.id),
            standing.to_owned(),
            member.name.clone(),
            member.peer_ur_ls.join(","),
            member.client_ur_ls.join(","),
            member.is_learner.to_string(),
        ]
    };
    if output.format == OutputFormat::Table {
        let heads = ["ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER"];
        let rows: Vec<_> = list.members.iter().map(row).collect();
        return print(table(&heads, &rows).as_bytes());
    }
    output.forms(
        Some(list.encode_to_vec()),
        || list.members.iter().map(|member| row(member).join(", ") + "\n").collect(),
        || json::members(&list, output.hex),
        |lines| {
            lines.header(list.header.as_ref());
            for member in &list.members {
                lines.id("ID", member.id);
                lines.line("Name", json::quoted(&member.name));
                for url in &member.peer_ur_ls {
                    lines.line("PeerURL", json::quoted(url));
                }
                for url in &member.client_ur_ls {
                    lines.line("ClientURL", json::quoted(url));
                }
                lines.line("IsLearner", member.is_learner);
                lines.text.push('\n');
            }
        },
    )?;
    Ok(())
}
