//! Compares the hashes of members at the start, and periodically while this member leads.
//! `peer/corruption.rs` decides what follows from them.

use crate::Services;
use crate::member::autopilot::Pilot;
use crate::member::config::{Config, CorruptionChecks};
use crate::peer::corruption::{
    self, CompactionCheck, CorruptionChecker, HashOrigin, HashResponse, RevisionCompacted,
};
use crate::peer::headers::PeerIdentity;
use http::Method;
use keel_core::members::{Cluster, Member};
use keel_core::node::still_for_check;
use keel_core::store::mvcc::Hash;
use keel_core::{Boot, NodeId};
use keel_host::http1::{Connection, full, read_response_body};
use keel_host::logger::Logger;
use keel_host::{AnyHost, Failure, Host, Time};
use std::io;
use std::time::Duration;

/// How long a member may take to compute its hash.
const HASH_TIMEOUT: Duration = Duration::from_secs(15);
/// The largest response, in bytes.
const ANSWER_MAX: usize = 64 * 1024;
/// Advice to the operator about a member whose data differ.
const REPAIR: &str = "restart that member with --self-repair to fetch its state from the others \
                      (the autopilot needs no flag); then clear the alarm with `etcdctl alarm disarm`";

/// Requests hashes from the other members.
#[derive(Clone)]
pub(in crate::member) struct Corruption {
    /// The runtime, for connections and timeouts.
    pub(in crate::member) host: AnyHost,
    /// This member, for the requests' headers.
    pub(in crate::member) me: PeerIdentity,
    /// The log.
    pub(in crate::member) logger: Logger,
}

impl Corruption {
    /// Starts the checks of a running member.
    pub(in crate::member) fn spawn_all(
        self,
        config: &Config,
        services: &Services,
        pilot: Option<&Pilot>,
    ) {
        // A shadow raises no alarm, and has comparisons of its own.
        if services.context().shadow().is_none() {
            self.host.spawn(self.clone().check_divergence(services.clone()));
        }
        let CorruptionChecks { every, compactions, .. } = config.checks;
        if !every.is_zero() {
            self.host.spawn(self.clone().check_periodically(services.clone(), every));
        }
        if !compactions.is_zero() {
            self.host.spawn(self.clone().check_compactions(services.clone(), compactions));
        }
        if let Some(pilot) = pilot {
            let alarm = self.report_lost_writes(services.clone());
            pilot.report_diverged(services.view().cluster.id, alarm);
        }
    }

    /// Compares this member with the others before it serves (etcd's feature gate
    /// `InitialCorruptCheck`): one whose data differ must not serve. Members that do not respond,
    /// or have not reached the same revision, are ignored.
    ///
    /// The difference is damage that `--self-repair` can mend if this member is known to be wrong:
    /// an alarm names it, or a majority agrees on another hash.
    pub(in crate::member) async fn at_start(
        &self,
        config: &Config,
        boot: &Boot,
    ) -> Result<(), Failure> {
        let me = self.me.member;
        let state = still_for_check(me, self.me.cluster, boot.clone());
        // Without a yield: no client is served yet.
        let mine = state.kv.hash(0).expect("the newest revision is there");
        let (mut other, mut voters) = (None, Vec::new());
        for (id, member) in state.cluster.members.iter().filter(|(id, _)| **id != me) {
            let ask = async |revision| self.fetch_hash(*id, member, revision).await;
            let theirs = corruption::comparable_hash((mine, HashOrigin::Request), ask).await;
            let Some(theirs) = theirs else { continue };
            if corruption::contradicts(mine, &theirs) {
                other = Some((id, theirs.hash.hash));
            }
            if !member.learner {
                voters.push(theirs);
            }
        }
        let Some((id, theirs)) = other else {
            self.logger.info("initial corruption checking passed; no corruption", &[]);
            return Ok(());
        };
        let found = format!(
            "found data inconsistency with peers: at revision {} member {id} has the hash {theirs}, \
             this one {}",
            mine.revision, mine.hash
        );
        let all = state.cluster.voters().count();
        if corruption::is_outvoted(mine, all, &voters) || boot.is_corrupt(me) {
            return Err(Failure::repairable(found));
        }
        let at = config.data_dir.join("member");
        Err(Failure::new(format!(
            "{found}, and no majority agrees on a hash; if this member is the damaged one, move {} \
             away and start it with --self-repair to fetch its state from the other members",
            at.display()
        )))
    }

    /// Compares periodically while this member leads (`--corrupt-check-time`); never ends.
    async fn check_periodically(self, services: Services, every: Duration) {
        let checker = CorruptionChecker::new(&services);
        loop {
            self.host.time().sleep(every).await;
            let Some(others) = checker.peers_to_check() else { continue };
            match self.check_once(&services, &checker, others).await {
                Ok(None) => self.logger.info("finished corruption check", &[]),
                Ok(Some(wrong)) => self.log_corrupt_member(wrong),
                Err(error) => self.log_failed_check(&error),
            }
        }
    }

    /// Compares the hashes that compactions have left while this member leads (etcd's feature gate
    /// `CompactHashCheck`); never ends.
    ///
    /// In etcd that also finds bit rot in old versions, which our compactions do not read. So every member
    /// verifies its whole store after a compaction.
    async fn check_compactions(self, services: Services, every: Duration) {
        let checker = CorruptionChecker::new(&services);
        // The newest compaction on which all members agreed.
        let mut agreed = 0;
        // The start has verified everything.
        let mut verified = services.view().kv.compacted();
        loop {
            self.host.time().sleep(every).await;
            let compacted = services.view().kv.compacted();
            if compacted != verified {
                match checker.hash(0).await {
                    Ok(_) => verified = compacted,
                    Err(error) => self.log_failed_check(&error),
                }
            }
            let Some(others) = checker.peers_to_check() else { continue };
            let (hashes, cluster) = checker.compactions();
            let mut compared = 0_u64;
            for mine in hashes.into_iter().rev().take_while(|hash| hash.revision > agreed) {
                compared += 1;
                let theirs =
                    self.fetch_hashes(&cluster, &others, (mine, HashOrigin::Compaction)).await;
                match corruption::compare_compaction(checker.member(), mine, &others, &theirs) {
                    CompactionCheck::Equal => agreed = mine.revision,
                    // An older compaction may have ended everywhere.
                    CompactionCheck::Incomplete => continue,
                    CompactionCheck::Corrupt(members) => {
                        for wrong in members {
                            match checker.raise_alarm(wrong).await {
                                Ok(()) => self.log_corrupt_member(wrong),
                                Err(error) => self.log_failed_check(&error),
                            }
                        }
                    }
                }
                break;
            }
            let fields = [("number-of-hashes-checked", compared.into())];
            self.logger.info("finished compaction hash check", &fields);
        }
    }

    pub(super) fn log_corrupt_member(&self, wrong: NodeId) {
        let fields = [("corrupted-member-id", wrong.to_string().into()), ("advice", REPAIR.into())];
        self.logger.error("found corruption; alarm is raised", &fields);
    }

    pub(super) fn log_failed_check(&self, error: &tonic::Status) {
        self.logger.warn("failed corruption check", &[("error", error.message().into())]);
    }

    async fn check_once(
        &self,
        services: &Services,
        checker: &CorruptionChecker,
        others: Vec<NodeId>,
    ) -> Result<Option<NodeId>, tonic::Status> {
        let before = checker.hash(0).await?;
        let cluster = services.view().cluster;
        let answers = self.fetch_hashes(&cluster, &others, (before, HashOrigin::Request)).await;
        checker.find_corrupt_member(before, &answers).await
    }

    /// The hashes of those members that return one that can be compared with this one's.
    async fn fetch_hashes(
        &self,
        cluster: &Cluster,
        others: &[NodeId],
        mine: (Hash, HashOrigin),
    ) -> Vec<(NodeId, HashResponse)> {
        let mut answers = Vec::new();
        for id in others {
            let Some(member) = cluster.members.get(id) else { continue };
            let ask = async |revision| self.fetch_hash(*id, member, revision).await;
            if let Some(answer) = corruption::comparable_hash(mine, ask).await {
                answers.push((*id, answer));
            }
        }
        answers
    }

    /// A member's hash at a revision; `None` if it does not return one.
    async fn fetch_hash(&self, id: NodeId, member: &Member, revision: i64) -> Option<HashResponse> {
        for url in &member.peer_urls {
            let asked = self.host.time().within(HASH_TIMEOUT, self.ask_at(id, url, revision)).await;
            match asked.unwrap_or_else(|over| Err(over.into())) {
                Ok(answer) => return Some(answer),
                Err(error) => {
                    let fields = [
                        ("remote-peer-id", id.to_string().into()),
                        ("error", error.to_string().into()),
                    ];
                    self.logger.warn("failed to get a peer's hash", &fields);
                }
            }
        }
        None
    }

    pub(in crate::member) async fn ask_at(
        &self,
        id: NodeId,
        url: &str,
        revision: i64,
    ) -> io::Result<HashResponse> {
        let mut connection = Connection::open(&self.host, url).await?;
        let (headers, body) =
            (self.me.request_headers(id), full(corruption::hash_request_body(revision)));
        let response = connection.send(Method::GET, corruption::PATH, headers, body).await?;
        let status = response.status();
        let body = read_response_body(response, ANSWER_MAX).await?;
        if !status.is_success() {
            return Err(match &*String::from_utf8_lossy(body.trim_ascii()) {
                RevisionCompacted::BODY => io::Error::other(RevisionCompacted),
                text => io::Error::other(text.to_owned()),
            });
        }
        corruption::read(&body).ok_or_else(|| io::Error::other("the response is not a hash"))
    }
}
