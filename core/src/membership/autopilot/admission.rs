//! How a member without a state gets one.
//!
//! Only the first of the declared members founds a cluster, and only when each of them has reported an empty
//! directory and the same declaration. The cluster lists the ids that they have drawn, so all have agreed
//! durably, and the others join it whenever they find it. An earlier founder must have lost its volume before
//! the present one began to ask. So nobody whom it hears to be empty can have joined that one's cluster, or be
//! about to.
//!
//! A member that has lost its files comes back under a new id, as `startup/join.rs` explains.

use super::location::locate;
use super::observations::is_lost;
use super::standing::has_replacement;
use super::{MemberStage, Report, Survey, Wait, wait_for_leader};
use crate::basics::NodeId;
use crate::command::Member;
use crate::membership::startup::has_served;
use crate::store::Cluster;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

/// What a member without a state does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// It asks again later.
    Wait(Wait),
    /// Its id was removed or taken before it could be used: it draws another one.
    DrawId,
    /// The cluster lists its id: it joins with an empty log, and learns its peers from a member that knows so.
    Join {
        /// That member's peer URL.
        from: String,
        /// That member's id.
        source: NodeId,
        /// The cluster's id.
        cluster: u64,
    },
    /// The cluster has another member at its URL, and a leader that does not replace it: the member does that itself.
    Repair {
        /// That member's id.
        id: NodeId,
        /// The cluster.
        cluster: Cluster,
    },
    /// It founds the cluster.
    Found(Bootstrap),
}

/// The agreement of all declared members that there is no cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bootstrap {
    /// The members, by the ids that they have drawn.
    pub members: BTreeMap<NodeId, Member>,
    /// One whose directory has held a member before.
    served: Option<String>,
}

/// The state with which a cluster is founded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// An empty one.
    Empty,
    /// The newest one in the archive.
    Archive,
}

impl Bootstrap {
    /// Decides on the first state. A cluster that has had data never starts empty by itself.
    pub fn origin(&self, is_archived: bool, may_restore: bool) -> Result<Origin, Wait> {
        match (is_archived, &self.served) {
            (true, _) if may_restore => Ok(Origin::Archive),
            (true, _) => Err(Wait::RestoreConsent),
            (false, Some(url)) => Err(Wait::HasServed(url.clone())),
            (false, None) => Ok(Origin::Empty),
        }
    }
}

/// Decides for the member that has made the survey, and has drawn this id. A cluster of one is founded only
/// with `may_found_alone`, since nobody can tell its member that it has lost a volume.
#[must_use]
pub fn admission(id: NodeId, survey: &Survey, may_found_alone: bool) -> Admission {
    // Its directory may be a copy of one that has joined under this id.
    let mut entries = survey.running().filter_map(|(_, it)| it.cluster.members.get(&id));
    let is_taken = entries.any(|it| has_served(it) || !it.peer_urls.contains(&survey.me));
    if is_taken || clashes_unlisted(id, survey) || survey.knows_removed(id).is_some() {
        return Admission::DrawId;
    }
    let decided = match join(id, survey) {
        Some(join) => Ok(join),
        None if survey.running().next().is_some() => rejoin(survey),
        None => bootstrap(survey, may_found_alone).map(Admission::Found),
    };
    decided.unwrap_or_else(Admission::Wait)
}

/// Whether two members would number their requests alike. As in etcd, those numbers have only the last 16 bits of the
/// id and the time of the start, so one member could take the result of the other's write for its own.
pub(crate) fn share_request_ids(one: NodeId, other: NodeId) -> bool {
    one != other && one.0 << 48 == other.0 << 48
}

/// Whether no cluster lists an id yet, and a peer's would share its request ids.
fn clashes_unlisted(id: NodeId, survey: &Survey) -> bool {
    let listed = || survey.running().flat_map(|(_, it)| it.cluster.members.keys().copied());
    let drawn = survey.reports.values().filter_map(|report| match report.stage {
        MemberStage::Empty { id, is_fetching: false, .. } => Some(id),
        _ => None,
    });
    listed().all(|it| it != id) && listed().chain(drawn).any(|it| share_request_ids(id, it))
}

fn join(id: NodeId, survey: &Survey) -> Option<Admission> {
    let sources = survey.running().filter(|(_, it)| it.cluster.members.contains_key(&id));
    let (url, source) = sources.max_by_key(|(_, it)| it.applied)?;
    Some(Admission::Join { from: url.clone(), source: source.id, cluster: source.cluster.id })
}

/// Whether nothing will be sent to a member that has joined a cluster under this id, and still has an empty log. Another
/// cluster may have added that id too, but the member refuses its messages.
#[must_use]
pub fn is_abandoned(cluster: u64, id: NodeId, survey: &Survey) -> bool {
    let awaits_it = |list: &Cluster| list.id == cluster && list.members.contains_key(&id);
    survey.knows_removed(id).is_some()
        || !survey.running().any(|(_, it)| awaits_it(&it.cluster))
            && (silent_peers(survey).is_empty() || has_replacement(survey))
}

/// The declared members that have not answered.
pub(crate) fn silent_peers(survey: &Survey) -> Vec<String> {
    survey.own().declared.iter().filter(|url| !survey.reports.contains_key(*url)).cloned().collect()
}

fn rejoin(survey: &Survey) -> Result<Admission, Wait> {
    let led = || survey.reports.values().filter(|it| it.may_be_led()).filter_map(Report::running);
    if led().map(|it| it.cluster.id).collect::<BTreeSet<_>>().len() > 1 {
        return Err(Wait::TwoClusters);
    }
    let cluster =
        &led().max_by_key(|it| it.applied).ok_or_else(|| wait_for_leader(survey))?.cluster;
    // One that has moved away from here has lost nothing.
    let mine = cluster.listed_at(&survey.me).filter(|(id, _)| locate(survey, *id).is_none());
    let Some((id, _)) = mine else {
        let is_declared = survey.own().declared.contains(&survey.me);
        return Err(if is_declared { Wait::Admission } else { Wait::Undeclared });
    };
    if !must_replace_itself(survey) && !mutant!(KeepsLostId) {
        return Err(Wait::Replacement(survey.me.clone()));
    }
    Ok(Admission::Repair { id, cluster: cluster.clone() })
}

/// Whether a member that has lost its files cannot count on the leader, and so proposes both changes itself.
pub(crate) fn must_replace_itself(survey: &Survey) -> bool {
    leader_lacks_autopilot(survey) || has_operators_learner(survey)
}

/// Whether the cluster's place for a learner is taken, and may be the operator's to free. The leader adds only learners.
pub(super) fn has_operators_learner(survey: &Survey) -> bool {
    let has_plain = survey.reports.values().any(|it| !it.has_autopilot());
    let members = survey.best_informed().into_iter().flat_map(|it| &it.cluster.members);
    let mut learners = members.filter(|(id, it)| it.learner && !is_lost(survey, **id, it));
    learners.any(|(_, it)| has_plain || survey.at(it).is_none())
}

/// Members without the autopilot name no leader, so all the others must name one of them.
fn leader_lacks_autopilot(survey: &Survey) -> bool {
    let (without, with): (Vec<_>, Vec<_>) =
        survey.running().partition(|(url, _)| !survey.reports[*url].has_autopilot());
    with.iter().all(|(_, follower)| without.iter().any(|(_, it)| it.id == follower.leader))
}

fn bootstrap(survey: &Survey, may_found_alone: bool) -> Result<Bootstrap, Wait> {
    let (declared, silent) = (&survey.own().declared, silent_peers(survey));
    if !declared.contains(&survey.me) {
        return Err(Wait::Undeclared);
    } else if !silent.is_empty() && !mutant!(SilenceMeansNew) {
        return Err(Wait::Silent(silent));
    }
    let mut bootstrap = Bootstrap { members: BTreeMap::new(), served: None };
    for (url, report) in &survey.reports {
        let MemberStage::Empty { id, has_served, is_fetching: false } = report.stage else {
            return Err(wait_for_leader(survey));
        };
        if has_served {
            bootstrap.served = Some(url.clone());
        }
        if !declared.contains(url) {
            continue;
        }
        if report.declared != *declared {
            let sides = [(&survey.me, declared), (url, &report.declared)];
            return Err(Wait::Rollout(sides.map(|(url, flags)| (url.clone(), flags.len()))));
        }
        let member = Member { peer_urls: Vec::from([url.clone()]), ..Member::default() };
        // Of copies of one empty volume, all but the first find their id taken, and join later under another.
        bootstrap.members.entry(id).or_insert(member);
    }
    match declared.first() {
        Some(first) if *first != survey.me => Err(Wait::Founder(first.clone())),
        _ if declared.len() == 1 && !may_found_alone => Err(Wait::SingleConsent),
        _ => Ok(bootstrap),
    }
}
