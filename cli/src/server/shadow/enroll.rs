//! Adds a shadow to its cluster, after checking that this does no harm.

use super::voters::{RESPONSE_MAX, TIMEOUT, Voter, Voters};
use keel_core::membership::shadow::{PROMOTERS, check_voter};
use keel_core::membership::startup::same_urls;
use keel_host::tls::go_error_text;
use keel_host::{Logger, http1};
use keel_machine::connect::ClientHost;
use keel_process::parser::discovery::has_log;
use keel_server::Config;
use keel_tools::exit::ExitError;
use keel_tools::formats::human;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::urls::split_host_port;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;
use tonic::Status;

/// What an operator has to know beforehand.
pub(super) const NOTICE: &str = "A shadow takes a learner slot, by default the only one: until it is removed or \
                                 promoted, `member add --learner` and `kubeadm join --control-plane` fail. \
                                 The --initial-cluster of a new voter has to list the shadow. Tools that expect a \
                                 name and a client URL of each member may stall: Talos's upgrades, Cluster API's \
                                 health checks, and Patroni's discovery by SRV records";

/// etcd refuses a new member until the voters have been connected for five seconds.
const ADD_ATTEMPTS: u32 = 30;
const ADD_PAUSE: Duration = Duration::from_millis(500);

/// A cluster that a shadow may join.
pub(super) struct Enrollment<'a> {
    voter: Voter<'a>,
    members: Vec<pb::Member>,
}

/// Checks the cluster, and changes nothing. An earlier start that `has_tried` may have added the learner.
pub(super) async fn check<'a>(
    voters: &'a Voters,
    config: &Config,
    has_tried: bool,
    logger: &Logger,
) -> Result<Enrollment<'a>, ExitError> {
    config.wal_dir.as_deref().map_or(Ok(()), check_wal_dir)?;
    let first = &voters.addresses[0];
    let voter = voters.connect(first).await.map_err(failed(&first.url()))?;
    let list = voter.member_list(pb::MemberListRequest { linearizable: true }).await;
    let pb::MemberListResponse { header, members } = list.map_err(failed(&voter.url))?;
    let (mut named, promoter) = (Vec::new(), promoter(&voter).await.map_err(failed(&voter.url))?);
    for address in &voters.addresses {
        let voter = voters.connect(address).await.map_err(failed(&address.url()))?;
        let status = voter
            .status_in(header.unwrap_or_default().cluster_id)
            .await
            .map_err(failed(&voter.url))?;
        check_voter(&voter.facts(&status, config).await, promoter)?;
        check_disk(&config.data_dir, &status)?;
        named.push(status.header.unwrap_or_default().member_id);
    }
    check_place(&members, config, has_tried)?;
    // Any of them may come to send a snapshot.
    if let Some(it) = members.iter().find(|it| !it.is_learner && !named.contains(&it.id)) {
        let line = format!("--shadow-of must name every voter: add a client URL of {:?}", it.name);
        return Err(ExitError::new(line));
    }
    check_peer_urls(&members, config, &voter.url).await?;
    logger.warn(NOTICE, &[]);
    Ok(Enrollment { voter, members })
}

/// The installer that would promote the shadow, if the cluster has the key of one.
async fn promoter(voter: &Voter<'_>) -> Result<Option<&'static str>, Status> {
    for (name, key) in PROMOTERS {
        let probe = pb::RangeRequest { key: key.into(), count_only: true, ..Default::default() };
        if voter.range(probe).await?.count > 0 {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// The member opens it only after the learner has been added.
fn check_wal_dir(dir: &Path) -> Result<(), String> {
    let whole = Path::new(".").join(dir);
    let nearest = whole.ancestors().find(|it| it.exists()).unwrap_or(dir);
    let why = match tempfile::tempfile_in(nearest).and_then(|_| has_log(dir)) {
        Err(error) => error.to_string(),
        Ok(true) => String::from("it has a member's log"),
        Ok(false) => return Ok(()),
    };
    Err(format!(
        "--wal-dir: {}: {why}; give the shadow an empty directory that it can write",
        dir.display()
    ))
}

/// A shadow without room for a voter's database and its own copy would ask for snapshots in vain.
fn check_disk(dir: &Path, voter: &pb::StatusResponse) -> Result<(), String> {
    // The directory may not exist yet, and some file systems do not count their blocks.
    let disk = Path::new(".").join(dir).ancestors().find_map(|it| rustix::fs::statvfs(it).ok());
    let Some(disk) = disk.filter(|it| it.f_blocks > 0) else { return Ok(()) };
    let free = i64::try_from(disk.f_bavail.saturating_mul(disk.f_frsize)).unwrap_or(i64::MAX);
    let needed = voter.db_size.saturating_add(voter.db_size_in_use);
    if free < needed {
        let (dir, free, needed) = (dir.display(), human(free), human(needed));
        return Err(format!(
            "{dir} has {free} free, and the first snapshot alone needs {needed}: give the shadow a larger disk"
        ));
    }
    Ok(())
}

fn check_place(members: &[pb::Member], config: &Config, has_tried: bool) -> Result<(), String> {
    let learners = members.iter().filter(|it| it.is_learner).count();
    match members.iter().find(|it| is_me(it, config)) {
        Some(it) if !it.is_learner || !it.name.is_empty() => Err(format!(
            "member {:x} has this peer URL: give the shadow its own --initial-advertise-peer-urls",
            it.id
        )),
        Some(it) if !has_tried => Err(format!(
            "a learner has this peer URL: if it is an earlier shadow, run `etcdctl member remove {:x}`",
            it.id
        )),
        None if learners >= config.node.learners_max => Err(String::from(
            "the cluster has no free learner slot: promote or remove a learner, or give the shadow \
             the voters' --max-learners",
        )),
        _ => Ok(()),
    }
}

/// A voter that dials the shadow's URL and reaches a voter is refused there, takes itself for removed, and exits.
async fn check_peer_urls(members: &[pb::Member], config: &Config, via: &str) -> Result<(), String> {
    let host = ClientHost::new(config.tls.to_peers.clone());
    let ask = async |url| http1::get(&host, url, "/version", RESPONSE_MAX, TIMEOUT).await.map(drop);
    let voters = || members.iter().filter(|it| !it.is_learner);
    let is_one_host =
        is_local(via) && voters().flat_map(|it| &it.peer_ur_ls).all(|it| is_local(it));
    for url in &config.advertise_peer_urls {
        if is_local(url) && !is_one_host || ask(url).await.is_ok() {
            return Err(format!(
                "{url} would not lead the voters to this shadow: set --initial-advertise-peer-urls \
                 to this host's address and a free port"
            ));
        }
    }
    for voter in voters() {
        let mut answer = Err(io::ErrorKind::NotFound.into());
        for url in &voter.peer_ur_ls {
            answer = answer.or(ask(url).await);
        }
        answer.map_err(|error| {
            format!(
                "cannot reach the voter at {}: {}; check that it runs, and the shadow's --peer-* flags",
                voter.peer_ur_ls.join(","),
                go_error_text(&error)
            )
        })?;
    }
    Ok(())
}

/// Whether a URL means the host of whoever dials it.
fn is_local(url: &str) -> bool {
    let (host, _) = split_host_port(url);
    host.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified())
}

impl Enrollment<'_> {
    pub(super) fn is_listed(&self, config: &Config) -> bool {
        self.members.iter().any(|it| is_me(it, config))
    }

    /// Adds the learner unless it is listed. Returns the members as `--initial-cluster`.
    pub(super) async fn add(
        mut self,
        config: &Config,
        logger: &Logger,
    ) -> Result<String, ExitError> {
        if !self.is_listed(config) {
            self.members = self.add_learner(config).await.map_err(failed(&self.voter.url))?;
        }
        let mut entries = Vec::new();
        for member in &self.members {
            // The names of the others may be missing, or equal to this one's.
            let mut name = format!("{:x}", member.id);
            if is_me(member, config) {
                let command = format!("etcdctl member remove {name}");
                logger.warn("added a shadow to the cluster", &[("to-remove-it", command.into())]);
                name.clone_from(&config.node.name);
            }
            entries.extend(member.peer_ur_ls.iter().map(|url| format!("{name}={url}")));
        }
        Ok(entries.join(","))
    }

    async fn add_learner(&self, config: &Config) -> Result<Vec<pb::Member>, Status> {
        let peer_ur_ls = config.advertise_peer_urls.clone();
        let request = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
        for _ in 1..ADD_ATTEMPTS {
            match self.voter.member_add(request.clone()).await {
                Err(status) if status.message() == "etcdserver: unhealthy cluster" => {}
                added => return Ok(added?.members),
            }
            tokio::time::sleep(ADD_PAUSE).await;
        }
        Ok(self.voter.member_add(request).await?.members)
    }
}

fn is_me(member: &pb::Member, config: &Config) -> bool {
    same_urls(&member.peer_ur_ls, &config.advertise_peer_urls)
}

fn failed(url: &str) -> impl Fn(Status) -> String {
    move |status| {
        // With TLS 1.3, a server refuses a certificate only after the client has finished its handshake.
        let why = match std::error::Error::source(&status) {
            Some(_) if url.starts_with("https:") => {
                "it hangs up, as on a client without a trusted certificate"
            }
            _ => status.message(),
        };
        format!(
            "--shadow-of: {url}: {why}; check the voter, and that --shadow-cert or \
             --shadow-password-file gives root's access to it"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_without_room_for_the_first_snapshot_is_refused() {
        let check = |db_size| {
            check_disk(Path::new("not/yet"), &pb::StatusResponse { db_size, ..Default::default() })
        };
        assert_eq!(check(0), Ok(()));
        assert!(check(1 << 60).unwrap_err().ends_with("give the shadow a larger disk"));
    }
}
