//! Whose cluster it is. A member without the autopilot has no flags that could agree to a change, and its operator
//! follows etcd's manual. So while the list has one, the autopilot only replaces lost volumes, and advises the rest.
//!
//! Silence changes nothing about that: a member counts as what it was when it was last heard.

use super::location::locate;
use super::{MemberStage, Survey};
use crate::members::{Cluster, Member};
use crate::startup::has_served;
use crate::types::NodeId;
use alloc::collections::{BTreeMap, BTreeSet};

/// Which members have the autopilot.
#[derive(Clone, Debug, Default)]
pub(super) struct Adoption {
    /// For the members that this process has heard, or has seen an operator add.
    has_autopilot: BTreeMap<NodeId, bool>,
    /// The members in the last survey, if this one had a leader, and so has missed no addition.
    listed: Option<BTreeSet<NodeId>>,
}

impl Adoption {
    /// Takes in each survey.
    pub(super) fn observe(&mut self, survey: &Survey) {
        let Some(members) = survey.best_informed().map(|it| &it.cluster.members) else { return };
        self.has_autopilot.retain(|id, _| members.contains_key(id));
        for (id, member) in members {
            if let Some((url, _)) = locate(survey, *id) {
                self.has_autopilot.insert(*id, survey.reports[url].has_autopilot());
            } else if !has_served(member) && self.listed.as_ref().is_some_and(|it| !it.contains(id))
            {
                // The autopilot adds only ids that it has heard.
                self.has_autopilot.entry(*id).or_insert(false);
            }
        }
        for report in survey.reports.values().filter(|it| it.has_autopilot()) {
            if let MemberStage::Empty { id, .. } = report.stage {
                self.has_autopilot.insert(id, true);
            }
        }
        let is_led = survey.own().running().is_some_and(|it| it.leader != NodeId::NONE);
        self.listed = is_led.then(|| members.keys().copied().collect());
    }

    /// `None` if nothing is known of the member.
    pub(super) fn has_autopilot(&self, id: NodeId) -> Option<bool> {
        self.has_autopilot.get(&id).copied()
    }

    /// A member because of which the cluster is its operator's.
    pub(super) fn plain_member<'a>(&self, cluster: &'a Cluster) -> Option<&'a Member> {
        let mut members = cluster.members.iter();
        members.find(|(id, _)| self.has_autopilot(**id) == Some(false)).map(|(_, member)| member)
    }
}
