//! `lease`: creates, renews, lists and revokes leases.

use super::client::CtlClient;
use super::json::{JsonObject, array, quoted, slice};
use super::keys::lease_id;
use super::output::{Output, OutputFormat};
use super::session;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use keel_host::settings::values::integer_in;
use keel_tools::exit::ExitError;
use keel_tools::redirects::{is_redirected_stream, is_unsent};
use keel_tools::stdout::print;
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;

/// Subcommands of `lease`.
#[derive(Debug, Subcommand)]
pub(crate) enum Lease {
    /// Creates a lease
    Grant {
        /// Time to live, in seconds
        words: Vec<String>,
    },
    /// Revokes a lease
    Revoke {
        /// Lease id in hexadecimal
        words: Vec<String>,
    },
    /// Shows a lease's time to live
    Timetolive {
        /// Lease id in hexadecimal
        words: Vec<String>,
        /// Include the keys attached to the lease
        #[arg(long)]
        keys: bool,
    },
    /// Lists all active leases
    List {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Keeps a lease alive by renewing it
    KeepAlive {
        /// Lease id in hexadecimal
        words: Vec<String>,
        /// Renew the lease only once
        #[arg(long)]
        once: bool,
    },
}

pub(super) async fn run(client: &CtlClient, output: Output, lease: Lease) -> Result<(), ExitError> {
    match lease {
        Lease::Grant { words } => grant(client, output, &words).await,
        Lease::Revoke { words } => revoke(client, output, &words).await,
        Lease::Timetolive { words, keys } => life(client, output, &words, keys).await,
        Lease::List { .. } => list(client, output).await,
        Lease::KeepAlive { words, once } => keep_alive(client, output, &words, once).await,
    }
}

/// etcd's error for the one response that is no protobuf message, without the memory address that
/// etcd appends.
const NO_MESSAGE: &str = "marshal unsupported for type *clientv3.LeaseRevokeResponse";

fn id_of(words: &[String], command: &str) -> Result<i64, ExitError> {
    let [word] = words else {
        let needs = if command == "revoke" { "1 argument" } else { "lease ID as argument" };
        return Err(ExitError::arguments(format!("lease {command} command needs {needs}")));
    };
    lease_id(word).map_err(|why| {
        ExitError::arguments(format!("bad lease ID arg ({why}), expecting ID in Hex"))
    })
}

/// The protobuf output for a response type in which Go embeds the header: etcd prints only that.
fn header_of(header: Option<&pb::ResponseHeader>) -> Option<Vec<u8>> {
    Some(header.map(Message::encode_to_vec).unwrap_or_default())
}

/// The beginning of the JSON for such a type: the header's fields.
fn embedded(header: Option<&pb::ResponseHeader>) -> JsonObject {
    match header {
        Some(header) => JsonObject::new().header_fields(header),
        None => JsonObject::new(),
    }
}

async fn grant(client: &CtlClient, output: Output, words: &[String]) -> Result<(), ExitError> {
    let [ttl] = words else {
        return Err(ExitError::arguments("lease grant command needs TTL argument"));
    };
    let ttl = integer_in(ttl, 10).map_err(|why| ExitError::arguments(why).wrapped("bad TTL"))?;
    let request = pb::LeaseGrantRequest { ttl, id: 0 };
    let granted = client.short(client.lease().await?.lease_grant(request)).await;
    let granted = granted.map_err(|failed| failed.wrapped("failed to grant lease"))?;
    let (id, ttl) = (granted.id, granted.ttl);
    output.forms(
        header_of(granted.header.as_ref()),
        || format!("lease {id:016x} granted with TTL({ttl}s)\n"),
        || {
            embedded(granted.header.as_ref())
                .raw("ID", id.to_string())
                .raw("TTL", ttl.to_string())
                .raw("Error", quoted(&granted.error))
                .done()
        },
        |lines| {
            lines.header(granted.header.as_ref());
            lines.lease("ID", id);
            lines.line("TTL", ttl);
        },
    )?;
    Ok(())
}

async fn revoke(client: &CtlClient, output: Output, words: &[String]) -> Result<(), ExitError> {
    let id = id_of(words, "revoke")?;
    let call =
        client.short(client.lease().await?.lease_revoke(pb::LeaseRevokeRequest { id })).await;
    let revoked = call.map_err(|failed| failed.wrapped("failed to revoke lease"))?;
    if output.format == OutputFormat::Protobuf {
        return Err(ExitError::feature(NO_MESSAGE));
    }
    output.forms(
        None,
        || format!("lease {id:016x} revoked\n"),
        || JsonObject::new().header("header", revoked.header.as_ref()).done(),
        |lines| lines.header(revoked.header.as_ref()),
    )?;
    Ok(())
}

async fn life(
    client: &CtlClient,
    output: Output,
    words: &[String],
    keys: bool,
) -> Result<(), ExitError> {
    let id = id_of(words, "timetolive")?;
    let request = pb::LeaseTimeToLiveRequest { id, keys };
    // No timeout, as in etcd.
    let call = client.lease().await?.lease_time_to_live(request).await;
    let life = call.map_err(|status| ExitError::from(status).with_code(2))?.into_inner();
    let (ttl, granted) = (life.ttl, life.granted_ttl);
    output.forms(
        header_of(life.header.as_ref()),
        || {
            if granted == 0 && ttl == -1 {
                return format!("lease {id:016x} already expired\n");
            }
            let mut text =
                format!("lease {id:016x} granted with TTL({granted}s), remaining({ttl}s)");
            if keys {
                let names: Vec<_> =
                    life.keys.iter().map(|key| String::from_utf8_lossy(key)).collect();
                text += &format!(", attached keys([{}])", names.join(" "));
            }
            text + "\n"
        },
        || {
            let names: Vec<String> =
                life.keys.iter().map(|key| format!("\"{}\"", STANDARD.encode(key))).collect();
            embedded(life.header.as_ref())
                .raw("id", id.to_string())
                .raw("ttl", ttl.to_string())
                .raw("granted-ttl", granted.to_string())
                .raw("keys", slice(names))
                .done()
        },
        |lines| {
            lines.header(life.header.as_ref());
            lines.lease("ID", id);
            lines.line("TTL", ttl);
            lines.line("GrantedTTL", granted);
            for key in &life.keys {
                lines.line("Key", keel_tools::formats::quoted(key));
            }
        },
    )?;
    Ok(())
}

async fn list(client: &CtlClient, output: Output) -> Result<(), ExitError> {
    let call = client.lease().await?.lease_leases(pb::LeaseLeasesRequest {}).await;
    let list = call.map_err(|status| ExitError::from(status).with_code(2))?.into_inner();
    output.forms(
        header_of(list.header.as_ref()),
        || {
            let mut text = format!("found {} leases\n", list.leases.len());
            for lease in &list.leases {
                text += &format!("{:016x}\n", lease.id);
            }
            text
        },
        || {
            let leases = list
                .leases
                .iter()
                .map(|lease| JsonObject::new().int("id", lease.id).done())
                .collect();
            embedded(list.header.as_ref()).raw("leases", array(leases)).done()
        },
        |lines| {
            lines.header(list.header.as_ref());
            for lease in &list.leases {
                lines.lease("ID", lease.id);
            }
        },
    )?;
    Ok(())
}

async fn keep_alive(
    client: &CtlClient,
    output: Output,
    words: &[String],
    once: bool,
) -> Result<(), ExitError> {
    let id = id_of(words, "keep-alive")?;
    let shown = |answer: &pb::LeaseKeepAliveResponse| kept(output, answer);
    if once {
        let answer = renewed(client, id).await.map_err(|failed| failed.with_code(2))?;
        return shown(&answer);
    }
    session::keep_alive(client, id, |answer, _| shown(answer)).await?;
    if output.format == OutputFormat::Simple {
        print(format!("lease {id:016x} expired or revoked.\n").as_bytes())?;
    }
    Ok(())
}

/// How often a single renewal is repeated after a sick member has ended its stream.
const RENEWAL_RETRIES: usize = 10;

async fn renewed(client: &CtlClient, id: i64) -> Result<pb::LeaseKeepAliveResponse, ExitError> {
    let mut service = client.lease().await?;
    let mut renew = async || {
        let requests = tokio_stream::once(pb::LeaseKeepAliveRequest { id });
        service.lease_keep_alive(requests).await?.into_inner().message().await
    };
    let mut answer = renew().await;
    for _ in 0..RENEWAL_RETRIES {
        if !answer.as_ref().is_err_and(|it| is_redirected_stream(it) || is_unsent(it)) {
            break;
        }
        tokio::time::sleep(session::PAUSE).await;
        answer = renew().await;
    }
    match answer? {
        Some(answer) if answer.ttl > 0 => Ok(answer),
        Some(_) => Err(ExitError::new("etcdserver: requested lease not found")),
        None => Err(ExitError::new("the server ended the stream")),
    }
}

fn kept(output: Output, answer: &pb::LeaseKeepAliveResponse) -> Result<(), ExitError> {
    let (id, ttl) = (answer.id, answer.ttl);
    output.forms(
        header_of(answer.header.as_ref()),
        || format!("lease {id:016x} keepalived with TTL({ttl})\n"),
        || {
            embedded(answer.header.as_ref())
                .raw("ID", id.to_string())
                .raw("TTL", ttl.to_string())
                .done()
        },
        |lines| {
            lines.header(answer.header.as_ref());
            lines.lease("ID", id);
            lines.line("TTL", ttl);
        },
    )?;
    Ok(())
}
