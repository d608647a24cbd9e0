//! `autopilot recover`: a new cluster of the best survivor, or the same one if its majority has only moved. The
//! request goes to the peer port, so that it needs the peers' credentials: without a quorum nobody can log in.

use super::report::{self, known, label, listing, wrapped};
use super::{best_page, detailed_page, quarantine};
use crate::client::CtlClient;
use crate::fields::plain;
use crate::global::Global;
use crate::output::OutputFormat;
use clap::Args;
use hyper::{Method, StatusCode};
use keel_host::settings::endpoint::TlsFlags;
use keel_tools::exit::ExitError;
use keel_tools::stdout::print;
use keel_wire::messages::autopilot::{
    CONFIRM_MOVE_PATH, CopyStatus, DetailedPage, MemberStatus, RECOVER_PATH, RESTORE_COPY_PATH,
    StatusPage,
};
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

/// The variables for `--peer-cacert`, `--peer-cert` and `--peer-key`.
pub(crate) const PEER_VARIABLES: [&str; 3] =
    ["ETCDCTL_PEER_CACERT", "ETCDCTL_PEER_CERT", "ETCDCTL_PEER_KEY"];

/// The pause between two questions for the new cluster.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a recovery may show no sign of life. A member is silent while it stops and reads its files.
const SILENCE_MAX: Duration = Duration::from_secs(300);

/// Arguments of the commands that change a member through its peer port.
#[derive(Debug, Args)]
pub(crate) struct PeerRequest {
    /// Act without asking for a confirmation
    #[arg(long)]
    yes: bool,
    /// CA certificates that verify the peer port; by default $ETCDCTL_PEER_CACERT, or --cacert
    #[arg(long)]
    peer_cacert: Option<String>,
    /// Certificate that the peer port accepts; by default $ETCDCTL_PEER_CERT, or --cert
    #[arg(long)]
    peer_cert: Option<String>,
    /// Private key of that certificate; by default $ETCDCTL_PEER_KEY, or --key
    #[arg(long)]
    peer_key: Option<String>,
}

/// Arguments of `autopilot recover`.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// Only confirm that members have moved to new peer URLs; never make a new cluster
    #[arg(long, conflicts_with = "lost")]
    moved: bool,
    /// Only make a new cluster, even of a survivor at a new peer URL or of a clone
    #[arg(long)]
    lost: bool,
    #[command(flatten)]
    request: PeerRequest,
}

/// What gives a cluster a leader again.
#[derive(Debug, PartialEq, Eq)]
enum QuorumRemedy {
    ConfirmMove,
    Rebuild,
}

impl RecoverArgs {
    /// Which members answer is a matter of timing, so a flag chooses. A survivor at its listed URL needs none, since
    /// existing scripts recover it without one.
    fn remedy(&self, details: &DetailedPage) -> Result<QuorumRemedy, &'static str> {
        let DetailedPage { page, moved, .. } = details;
        let urls_of =
            |state| page.members.iter().filter(move |it| it.state == state).map(|it| &it.url);
        let is_clone = self.lost && page.best_survivor.is_some();
        if !moved.is_empty() && !is_clone {
            // A member that has stayed may be a survivor among stale copies.
            let is_meant = self.moved || !self.lost && urls_of("running").next().is_none();
            return is_meant.then_some(QuorumRemedy::ConfirmMove).ok_or(
                "members wait at new peer URLs: if they have moved, run this with --moved; if they are \
                 copies, stop them first",
            );
        }
        if self.moved {
            return Err("no move is ready to be confirmed: see `etcdctl autopilot status`");
        }
        if !self.lost && urls_of("misplaced").any(|url| page.best_survivor.as_ref() == Some(url)) {
            return Err(
                "the best survivor is at a new peer URL: start the other members and run this with \
                 --moved, or with --lost if their data is lost or these are clones",
            );
        }
        Ok(QuorumRemedy::Rebuild)
    }
}

pub(super) async fn run(
    client: &CtlClient,
    global: &Global,
    format: OutputFormat,
    args: RecoverArgs,
) -> Result<(), ExitError> {
    let peers = args.request.peer_client(client, global.tls())?;
    let details = detailed_page(client).await?;
    if args.remedy(&details).map_err(ExitError::new)? == QuorumRemedy::ConfirmMove {
        show_plan(&move_plan(&details, format), format)?;
        args.request.confirm("recover")?;
        let page = confirm_moves(client, &peers, &details).await?;
        return print(report::status(&page, format).as_bytes());
    }
    let (best, copy) = source(&details)?;
    show_plan(&plan(&details, best, copy, format), format)?;
    args.request.confirm("recover")?;
    if !args.request.yes {
        let now = detailed_page(client).await?;
        let (best_now, copy_now) = source(&now)?;
        if (&best_now.url, copy_now) != (&best.url, copy) {
            return Err(ExitError::new("the survivors have changed meanwhile: run this again"));
        }
    }
    let (url, path, argument) = match copy {
        Some(copy) => (&copy.url, RESTORE_COPY_PATH, copy.number.to_string()),
        None => (&best.url, RECOVER_PATH, details.page.cluster.clone()),
    };
    post(&peers.only(url)?, path, argument).await?;
    print(report::status(&new_cluster(client, &details.page).await?, format).as_bytes())
}

fn show_plan(plan: &str, format: OutputFormat) -> Result<(), ExitError> {
    match format {
        // Standard output is left to the result, which a program reads.
        OutputFormat::Json | OutputFormat::Fields => eprint!("{plan}"),
        _ => print(plan.as_bytes())?,
    }
    Ok(())
}

/// Lets the members of the plan run at their new peer URLs, and waits for their leader.
async fn confirm_moves(
    client: &CtlClient,
    peers: &CtlClient,
    planned: &DetailedPage,
) -> Result<StatusPage, ExitError> {
    if detailed_page(client).await?.moved != planned.moved {
        return Err(ExitError::new("the members have changed meanwhile: run this again"));
    }
    for url in &planned.moved {
        post(&peers.only(url)?, CONFIRM_MOVE_PATH, planned.page.cluster.clone()).await?;
    }
    eprintln!("Waiting for the cluster to have a leader.");
    let began = Instant::now();
    let election = async {
        while began.elapsed() < SILENCE_MAX {
            match best_page(client).await {
                Ok(page) if page.failure_tolerance.is_some() => return Ok(page),
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
        Err(ExitError::new("the members elect no leader: see `etcdctl autopilot status`"))
    };
    client.in_explicit_timeout(election).await
}

impl PeerRequest {
    /// Has the operator type the verb, unless `--yes` was given.
    pub(super) fn confirm(&self, verb: &str) -> Result<(), ExitError> {
        if self.yes {
            return Ok(());
        }
        if !io::stdin().is_terminal() {
            return Err(ExitError::new(format!("nothing was changed: add --yes to {verb}")));
        }
        eprint!("Type \"{verb}\" to continue: ");
        let mut line = String::new();
        io::stdin().read_line(&mut line)?;
        match line.trim().eq_ignore_ascii_case(verb) {
            true => Ok(()),
            false => Err(ExitError::new("nothing was changed")),
        }
    }

    /// A client with the credentials for peer ports.
    pub(super) fn peer_client(
        &self,
        client: &CtlClient,
        own: TlsFlags<'_>,
    ) -> Result<CtlClient, ExitError> {
        let flags = [&self.peer_cacert, &self.peer_cert, &self.peer_key];
        let file = |nth: usize| {
            let name = PEER_VARIABLES[nth];
            let variable = || std::env::var_os(name).unwrap_or_default().into_string();
            let file = flags[nth].clone().map_or_else(variable, Ok);
            let file = file.map_err(|_| ExitError::arguments(format!("{name} is not UTF-8")))?;
            Ok::<_, ExitError>(Some(file).filter(|file| !file.is_empty()))
        };
        let [cacert, cert, key] = [file(0)?, file(1)?, file(2)?];
        let (cert, key) = match (cert.as_deref(), key.as_deref()) {
            (None, None) => (own.cert, own.key),
            (Some(cert), Some(key)) => (Some(cert), Some(key)),
            _ => return Err(ExitError::arguments("--peer-cert and --peer-key require each other")),
        };
        let cacert = cacert.as_deref().or(own.cacert);
        client.secured(TlsFlags { cert, key, cacert, domain: None, ..own })
    }
}

/// The best survivor and a quarantined copy that is better still, or why there is no survivor.
fn source(details: &DetailedPage) -> Result<(&MemberStatus, Option<&CopyStatus>), ExitError> {
    let DetailedPage { page, quarantine, .. } = details;
    let copies = quarantine.iter().filter(|it| it.beats_survivors && it.cluster == page.cluster);
    let copy = copies.max_by_key(|it| (it.last_term, it.last_index));
    let best = page.members.iter().find(|member| page.best_survivor.as_ref() == Some(&member.url));
    let is_led = || page.members.iter().any(|member| member.role == "leader");
    best.map(|best| (best, copy)).ok_or_else(|| {
        ExitError::new(match page.cluster.is_empty() {
            true if !quarantine.is_empty() => "only quarantined copies are left: choose one from `etcdctl autopilot quarantine list`",
            true if report::has_damaged(page) => "no intact member answers: start one, or restore a backup, or what `etcdutl snapshot salvage` saves of a damaged one",
            true => "no member with data answers: start one, or restore the archive or a snapshot",
            false if is_led() => "the cluster has a leader: there is nothing to recover",
            false => "the majority is not known to be lost: see `etcdctl autopilot status`",
        })
    })
}

/// What the survivors hold, and what a recovery costs.
fn plan(
    details: &DetailedPage,
    best: &MemberStatus,
    copy: Option<&CopyStatus>,
    format: OutputFormat,
) -> String {
    let page = &details.page;
    let cluster = plain(page.cluster.as_bytes());
    let best = match copy {
        Some(copy) => {
            format!("{}'s quarantined copy {}", quarantine::owner(page, copy), copy.number)
        }
        None => label(page, best),
    };
    let mut effects = vec![
        format!(
            "- {best} has the newest log, and becomes a new cluster. The others quarantine their files and join it."
        ),
        format!("- Writes that have not reached {best} are lost, even if they were acknowledged."),
        String::from(
            "- The revision is raised and the history is compacted: watchers must list again.",
        ),
    ];
    let silent = page.members.iter().filter(|it| it.state == "silent" && it.role != "none");
    let silent: Vec<_> = silent.map(|member| label(page, member)).collect();
    if !silent.is_empty() {
        effects.push(format!(
            "- No answer from {}. If their data still exists, start them instead. Make sure that \
             they do not run behind a partition: they would continue as the old cluster.",
            silent.join(", ")
        ));
    }
    let effects: String = effects.iter().map(|effect| wrapped(effect)).collect();
    let mut members = logs(page, format);
    if !details.quarantine.is_empty() {
        members += "\nIn quarantine (see `etcdctl autopilot quarantine restore`):\n";
        members += &quarantine::listing(page, &details.quarantine, OutputFormat::Simple);
    }
    format!("Cluster {cluster} has lost its majority.\n\n{members}\nWith a recovery:\n{effects}\n")
}

/// What the operator vouches for by confirming a move.
fn move_plan(DetailedPage { page, moved, .. }: &DetailedPage, format: OutputFormat) -> String {
    let [cluster, urls] = [page.cluster.clone(), moved.join(", ")].map(|it| plain(it.as_bytes()));
    let effect =
        wrapped(&format!("- The members at {urls} run there, and keep their ids and data."));
    let risk = wrapped(
        "- If they are copies, what their originals have acknowledged since is lost. Make sure that \
         no original runs, or starts again.",
    );
    let members = logs(page, format);
    format!(
        "Cluster {cluster} has members at new peer URLs.\n\n{members}\nWith a recovery:\n{effect}{risk}\n"
    )
}

/// How far each member's log reaches.
fn logs(page: &StatusPage, format: OutputFormat) -> String {
    let row = |member: &MemberStatus| {
        let state = plain(member.state.as_bytes());
        let holds = [known(member.last_term), known(member.last_index), known(member.revision)];
        [&[label(page, member), state][..], &holds].concat()
    };
    let heads = ["MEMBER", "STATE", "LAST TERM", "LAST INDEX", "REVISION"];
    listing(page, format, &heads, row)
}

/// Sends a request to a member's peer port.
pub(super) async fn post(
    member: &CtlClient,
    path: &str,
    argument: String,
) -> Result<(), ExitError> {
    let url = plain(member.endpoints[0].as_bytes());
    let answer = member.http(Method::POST, path, argument.into()).await;
    let answer = answer.map_err(|error| {
        ExitError::connection(format!(
            "{url} does not answer ({error}): run this where the peer port can be reached, with its \
             credentials as --peer-cacert, --peer-cert and --peer-key"
        ))
    })?;
    match answer {
        (StatusCode::OK | StatusCode::ACCEPTED, _) => Ok(()),
        (_, why) => Err(ExitError::new(format!("{url} refuses: {}", plain(why.trim_ascii())))),
    }
}

/// Waits until the successor of a cluster has a leader. Its members start again meanwhile.
pub(super) async fn new_cluster(
    client: &CtlClient,
    old: &StatusPage,
) -> Result<StatusPage, ExitError> {
    eprintln!("Waiting for the new cluster to have a leader.");
    client.in_explicit_timeout(poll_for_leader(client, old)).await
}

async fn poll_for_leader(client: &CtlClient, old: &StatusPage) -> Result<StatusPage, ExitError> {
    let mut last_sign = Instant::now();
    while last_sign.elapsed() < SILENCE_MAX {
        match best_page(client).await {
            Ok(page) if page.failure_tolerance.is_some() && page.cluster != old.cluster => {
                return Ok(page);
            }
            Ok(page) if page.failure_tolerance.is_some() && old.failure_tolerance.is_none() => {
                return Err(ExitError::new(
                    "the old cluster has its majority again: see `etcdctl autopilot status`",
                ));
            }
            Ok(page) if page.members.iter().any(|it| it.state == "recovering") => {
                last_sign = Instant::now()
            }
            _ => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(ExitError::new(
        "no member is recovering the cluster: see the survivor's log and `etcdctl autopilot status`",
    ))
}

#[cfg(test)]
mod tests {
    use super::QuorumRemedy::{ConfirmMove, Rebuild};
    use super::*;

    #[test]
    fn a_flag_chooses_where_a_move_looks_like_a_loss() {
        // The remedies without a flag, with --moved and with --lost. The first member has the newest log.
        for (states, is_majority, expected) in [
            ("running silent silent", false, [Some(Rebuild), None, Some(Rebuild)]),
            ("running misplaced silent", false, [Some(Rebuild), None, Some(Rebuild)]),
            ("misplaced silent silent", false, [None, None, Some(Rebuild)]),
            ("running misplaced silent", true, [None, Some(ConfirmMove), None]),
            ("misplaced misplaced silent", true, [Some(ConfirmMove), Some(ConfirmMove), None]),
        ] {
            let member = |state: &str| MemberStatus {
                url: state.into(),
                state: state.into(),
                ..MemberStatus::default()
            };
            let mut details = DetailedPage::default();
            details.page.members = states.split(' ').map(member).collect();
            match is_majority {
                true => details.moved.push("misplaced".into()),
                false => details.page.best_survivor = Some(details.page.members[0].url.clone()),
            }
            let remedies = [(false, false), (true, false), (false, true)].map(|(moved, lost)| {
                let request =
                    PeerRequest { yes: true, peer_cacert: None, peer_cert: None, peer_key: None };
                RecoverArgs { moved, lost, request }.remedy(&details).ok()
            });
            assert_eq!(remedies, expected, "{states}");
        }
    }
}
