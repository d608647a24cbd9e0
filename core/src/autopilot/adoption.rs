//! Whose cluster it is. A member without the autopilot has no flags that could agree to a change, and its operator
//! follows etcd's manual. So while the list has one, the autopilot only replaces lost volumes, and advises the rest.
//!
//! Silence changes nothing about that: a member counts as what it was when it was last heard.

use super::location::locate;
use super::{DesiredMembership, MemberStage, Running, Survey};
use crate::members::{Cluster, Member};
use crate::types::NodeId;
use alloc::collections::{BTreeMap, BTreeSet};

/// Which members have the autopilot.
#[derive(Clone, Debug, Default)]
pub(super) struct Adoption {
    /// For the members that this process has heard.
    has_autopilot: BTreeMap<NodeId, bool>,
    /// The members that it has seen `member add` make, and has not heard since.
    added: BTreeSet<NodeId>,
    /// What the flags in the last survey ask for.
    named: DesiredMembership,
    /// The members in the last survey, if this one had a leader, and so has missed no addition.
    listed: Option<BTreeSet<NodeId>>,
}

impl Adoption {
    /// Takes in each survey.
    pub(super) fn observe(&mut self, survey: &Survey) {
        let Some(Running { cluster, .. }) = survey.best_informed() else { return };
        let members = &cluster.members;
        self.has_autopilot.retain(|id, _| members.contains_key(id));
        for id in members.keys() {
            if let Some((url, _)) = locate(survey, *id) {
                self.has_autopilot.insert(*id, survey.reports[url].has_autopilot());
            } else if self.listed.as_ref().is_some_and(|it| !it.contains(id)) {
                self.added.insert(*id);
            }
        }
        for report in survey.reports.values().filter(|it| it.has_autopilot()) {
            if let MemberStage::Empty { id, .. } = report.stage {
                self.has_autopilot.insert(id, true);
            }
        }
        // The autopilot adds only ids that it has heard.
        self.added.retain(|id| members.contains_key(id) && !self.has_autopilot.contains_key(id));
        self.named = DesiredMembership::of_flags(cluster.id, survey);
        let is_led = survey.own().running().is_some_and(|it| it.leader != NodeId::NONE);
        self.listed = is_led.then(|| members.keys().copied().collect());
    }

    pub(super) fn has_heard(&self, id: NodeId) -> bool {
        self.has_autopilot.contains_key(&id)
    }

    pub(super) fn is_added(&self, id: NodeId) -> bool {
        self.added.contains(&id)
    }

    /// A member because of which the cluster is its operator's. One that is added without any flags is not meant to
    /// have the autopilot.
    pub(super) fn plain_member<'a>(&self, cluster: &'a Cluster) -> Option<&'a Member> {
        let is_plain = |(id, member): &(&NodeId, &Member)| {
            self.has_autopilot.get(*id) == Some(&false)
                || self.is_added(**id) && !self.named.includes(member)
        };
        cluster.members.iter().find(is_plain).map(|(_, member)| member)
    }
}
