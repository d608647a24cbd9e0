//! Which machine has a peer URL, when several claim it: a replaced host that boots again, or a copy of a whole one.
//!
//! DNS may be stale, so members dial a peer at the address from which it calls. They follow only the machine that
//! holds the URL. Any other one counts as silent, and is told to wait.

use super::leader::SILENCE_PATIENCE;
use super::{Report, Survey, Wait};
use crate::basics::{Instant, NodeId};
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::net::IpAddr;
use core::time::Duration;

/// The most claims that are remembered. Anybody who reaches the peer port can make one.
const CLAIMS_MAX: usize = 256;

/// What a process does at its URL. A later stage has the better claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClaimStage {
    /// It must not vote, and counts as silent.
    Withdrawn,
    Starting,
    Running,
}

/// A call or an answer in the name of a peer URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub url: String,
    /// Where a call has come from.
    pub address: Option<IpAddr>,
    /// A random number of each start. etcd and earlier releases send none.
    pub process: Option<u64>,
    pub member: NodeId,
    pub stage: ClaimStage,
}

/// Two machines that claim one URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contest {
    pub url: String,
    /// The member on the machine that holds it.
    pub holder: NodeId,
    /// That machine's address, and the other one's.
    pub addresses: [Option<IpAddr>; 2],
    /// Whether they have run side by side. Otherwise the holder may have just stopped.
    pub is_proven: bool,
}

/// The claims that a member has lately heard.
#[derive(Clone, Debug)]
pub struct Claims {
    /// The longest time between two calls of a peer.
    round: Duration,
    election: Duration,
    /// The one that was heard last is at the end.
    heard: Vec<HeardClaim>,
    listed: BTreeMap<String, NodeId>,
    /// The cluster whose list that is.
    cluster: Option<u64>,
}

#[derive(Clone, Debug)]
struct HeardClaim {
    claim: Claim,
    first: Instant,
    /// When it was last heard, the newest time first.
    times: [Instant; 3],
    /// Whether it has answered while it ran. From then on it keeps its connections.
    has_answered: bool,
}

impl Claims {
    #[must_use]
    pub fn new(round: Duration, election: Duration) -> Claims {
        Claims { round, election, heard: Vec::new(), listed: BTreeMap::new(), cluster: None }
    }

    /// Takes the member list from a survey.
    pub fn observe(&mut self, survey: &Survey) {
        self.cluster = survey.best_informed().map(|it| it.cluster.id);
        let members = survey.best_informed().into_iter().flat_map(|it| &it.cluster.members);
        self.listed = members
            .flat_map(|(id, it)| it.peer_urls.iter().map(|url| (url.clone(), *id)))
            .collect();
    }

    /// Whether the cluster lists the claim's member at its URL.
    #[must_use]
    pub fn is_listed(&self, claim: &Claim) -> bool {
        self.listed.get(&claim.url) == Some(&claim.member)
    }

    /// Whether a member without a state counts a peer that its flags leave out. One without the autopilot has no flags or
    /// name to show, so it is enough that the others list it.
    #[must_use]
    pub fn vouches_for(&self, own: &Report, url: &String, peer: &Report) -> bool {
        let is_listed = self.listed.get(url) == Some(&peer.member())
            && peer.running().map(|it| it.cluster.id) == self.cluster;
        own.running().is_none() && !peer.has_autopilot() && is_listed
    }

    /// Notes a claim. Returns the contest that it loses, if any.
    pub fn hear(&mut self, now: Instant, claim: Claim) -> Option<Contest> {
        // Of two that come at the same instant, the first has already been told that it holds the URL.
        let first = self.heard.iter().map(|it| Instant(it.first.0 + 1)).fold(now, Instant::max);
        let has_answered = claim.address.is_none() && claim.stage == ClaimStage::Running;
        let mut heard = HeardClaim { claim, first, times: [now; 3], has_answered };
        if let Some(at) = self.heard.iter().position(|it| it.claim.is_of_same_process(&heard.claim))
        {
            let HeardClaim { claim, first, times, has_answered } = self.heard.remove(at);
            heard.has_answered |= has_answered;
            heard.claim.address = heard.claim.address.or(claim.address);
            (heard.first, heard.times) = (first, [now, times[0], times[1]]);
        }
        self.heard.retain(|it| now.since(it.times[0]) < self.election * SILENCE_PATIENCE);
        if self.heard.len() == CLAIMS_MAX {
            self.heard.remove(0);
        }
        let contest = self.lost_by(now, &heard);
        self.heard.push(heard);
        contest
    }

    /// The process that answered at a URL has closed the connection, as one does that ends. So its successor at another
    /// address need not wait for its silence. If it lives, its next call or answer renews its claim.
    ///
    /// A firewall closes connections too. So this frees no URL for a process that came while the holder was still heard.
    pub fn on_hang_up(&mut self, url: &str) {
        let arrivals = self.heard.iter().filter(|it| it.claim.url == url).map(|it| it.first);
        let arrivals = Vec::from_iter(arrivals);
        for heard in self.heard.iter_mut().filter(|it| it.has_answered && it.claim.url == url) {
            if !arrivals.iter().any(|at| heard.first < *at && *at < heard.times[0]) {
                heard.claim.stage = ClaimStage::Withdrawn;
            }
        }
    }

    /// A contest of two machines that both still run, for the status.
    #[must_use]
    pub fn open_contest(&self, now: Instant) -> Option<Contest> {
        let mut live = self.heard.iter().filter(|it| now.since(it.times[0]) < self.round);
        live.find_map(|it| self.lost_by(now, it).filter(|it| it.is_proven))
    }

    /// How far a process has got that has the id of the member that made a survey, and was not in it because its
    /// first call came after the survey `began`. The next survey asks it.
    #[must_use]
    pub fn late_twin(&self, survey: &Survey, began: Instant) -> Option<ClaimStage> {
        let id = survey.own().running()?.id;
        let late = self.heard.iter().filter(|it| it.first >= began).map(|it| &it.claim);
        late.filter(|it| it.member == id && !survey.reports.contains_key(&it.url))
            .map(|it| it.stage)
            .max()
    }

    fn lost_by(&self, now: Instant, one: &HeardClaim) -> Option<Contest> {
        let rank = |it: &HeardClaim| {
            let stage = it.claim.stage;
            (stage != ClaimStage::Withdrawn, self.is_listed(&it.claim), stage, Reverse(it.first))
        };
        // One message proves nothing: it may have been under way when its sender stopped.
        let is_proven = |it: &HeardClaim| it.times[2] > one.first.max(it.first).after(self.round);
        let holds = |it: &&HeardClaim| {
            now.since(it.times[0]) < self.round
                && (is_proven(it) || !one.claim.may_be_restart_of(&it.claim))
        };
        let better =
            self.heard.iter().filter(|it| it.claim.url == one.claim.url && rank(it) > rank(one));
        let holder = better
            .filter(holds)
            .max_by_key(|it| (is_proven(it), rank(it)))
            .filter(|_| !mutant!(LastCallerWins))?;
        Some(Contest {
            url: one.claim.url.clone(),
            holder: holder.claim.member,
            addresses: [holder.claim.address, one.claim.address],
            is_proven: is_proven(holder),
        })
    }
}

impl Claim {
    /// Behind a proxy all machines have one address, so only a proof tells two of them from a restart.
    fn may_be_restart_of(&self, other: &Claim) -> bool {
        self.address.is_some() && self.address == other.address
            || other.process.is_none() && self.member == other.member
    }

    fn is_of_same_process(&self, other: &Claim) -> bool {
        (&self.url, self.process) == (&other.url, other.process)
            && (self.process.is_some() || self.member == other.member)
    }
}

impl Contest {
    /// What the status says about it.
    #[must_use]
    pub fn wait(&self) -> Wait {
        let machine = |address: Option<IpAddr>| {
            address.map_or_else(|| "the one that DNS names".into(), |it| it.to_string())
        };
        match self.is_proven {
            true => Wait::Twins(self.url.clone(), self.addresses.map(machine)),
            false => Wait::Predecessor(machine(self.addresses[0])),
        }
    }
}
