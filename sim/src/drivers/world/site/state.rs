//! When two states count as one: if they differ only in ids, indexes, timers, and the names of the three members.

use super::Site;
use super::opening::Opening;
use super::records::VolumeRecord;
use super::steps::OperatorStep;
use crate::judge::invariants::autopilot::machine_at;
use crate::language::Hosts;
use crate::machine::member::name;
use std::collections::BTreeSet;

/// The first one changes nothing, and the second keeps `n1`.
const RENAMINGS: [[&str; 3]; 6] = [
    ["n1", "n2", "n3"],
    ["n1", "n3", "n2"],
    ["n2", "n1", "n3"],
    ["n2", "n3", "n1"],
    ["n3", "n1", "n2"],
    ["n3", "n2", "n1"],
];

impl Site<'_> {
    /// The same text for all states that count as one.
    pub(super) fn canonical_state(&self) -> String {
        self.canonical(&self.describe())
    }

    /// The next steps, without those that are symmetric to an earlier one.
    pub(super) fn distinct_steps(&self, opening: Opening) -> Vec<OperatorStep> {
        let (state, mut seen) = (self.describe(), BTreeSet::new());
        let mut steps = opening.steps(&self.layout).concat();
        steps.retain(|step| {
            let text = step.iter().fold(state.clone(), |text, action| format!("{text}\n{action}"));
            seen.insert(self.canonical(&text))
        });
        steps
    }

    /// One fact a line, in any order.
    pub(super) fn describe(&self) -> String {
        let hosts =
            |urls: &mut dyn Iterator<Item = &String>| Hosts::of(urls.map(|url| machine_at(url)));
        let mut facts =
            vec![format!("intended {} {:?}", self.layout.intended, self.records.broken)];
        if let Some(view) = self.records.wanted().map(|it| &it.newest) {
            let members = view.cluster.members.values();
            facts
                .extend(members.map(|it| {
                    format!("listed {} {}", hosts(&mut it.peer_urls.iter()), it.learner)
                }));
            facts.extend(
                view.cluster
                    .desired
                    .as_ref()
                    .map(|it| format!("desired {}", hosts(&mut it.peers.iter()))),
            );
        }
        let dead = self.layout.machines.iter().filter(|it| it.is_dead);
        facts.extend(dead.map(|it| format!("dead {}", name(it.host))));
        let forsaken = self.records.clusters.values().filter(|it| it.is_forsaken);
        facts.extend(forsaken.take(1).map(|_| String::from("forced")));
        facts.extend(self.records.snapshot.iter().map(|_| String::from("restored")));
        let network = self.world.context.network.borrow();
        facts.extend(
            network
                .links()
                .firewalled
                .iter()
                .map(|(from, to)| format!("closed {} {}", name(*from), name(*to))),
        );
        facts.extend(self.layout.select(|_| true).into_iter().map(|at| self.describe_machine(at)));
        facts.join("\n")
    }

    fn describe_machine(&self, at: usize) -> String {
        let setup = self.layout.machines[at];
        let names = [at, setup.host, self.machine_named(at).unwrap_or(at)].map(name).join(" ");
        let role =
            self.status(at).map(|it| (it.leader == it.id, it.leader == keel_core::NodeId::NONE));
        let flags = (setup.tenant, setup.flags, setup.is_on, role);
        let volumes = [&self.records.volumes[at], &self.records.saved[at].record]
            .map(|it| self.describe_volume(it));
        // Words with digits are URLs, addresses and ids.
        let activity = self.page(at).map(|it| it.page.activity).unwrap_or_default();
        let words =
            activity.split(' ').filter(|word| !word.contains(|it: char| it.is_ascii_digit()));
        format!(
            "{names} {} {flags:?} {} {}",
            setup.peers,
            volumes.join(" "),
            Vec::from_iter(words.take(12)).join(" ")
        )
    }

    fn describe_volume(&self, volume: &VolumeRecord) -> String {
        let place = self.records.listed(volume).map(|it| name(machine_at(&it.peer_urls[0])));
        let is_wanted = volume.member.map(|(cluster, _)| Some(cluster) == self.records.wanted);
        format!("{} {is_wanted:?} {}", place.unwrap_or_default(), self.records.is_current(volume))
    }

    fn canonical(&self, facts: &str) -> String {
        // Until there is a cluster, it matters whose URL sorts first.
        let renamings =
            RENAMINGS.into_iter().take(if self.records.wanted.is_some() { 6 } else { 2 });
        renamings.map(|names| renamed(facts, names)).min().expect("there are renamings")
    }
}

/// The facts under other names, with lines and lists in ascending order.
fn renamed(facts: &str, names: [&str; 3]) -> String {
    let list = |word: &str| {
        let rename =
            |item| RENAMINGS[0].iter().position(|it| *it == item).map_or(item, |at| names[at]);
        let mut items = Vec::from_iter(word.split(',').map(rename));
        items.sort_unstable();
        items.join(",")
    };
    let mut lines = Vec::from_iter(
        facts.lines().map(|line| Vec::from_iter(line.split(' ').map(list)).join(" ")),
    );
    lines.sort_unstable();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_three_members_are_interchangeable() {
        let canonical = |facts| RENAMINGS.map(|names| renamed(facts, names)).into_iter().min();
        for (one, other, are_equal) in [
            ("off n1\npeers n2,n3,n4", "peers n1,n2,n4\noff n3", true),
            ("off n1\npeers n2,n3,n4", "off n2\npeers n2,n3,n4", false),
            ("closed n1 n2\nleads n1", "closed n2 n1\nleads n1", false),
            ("off n1", "off n4", false),
        ] {
            assert_eq!(canonical(one) == canonical(other), are_equal, "{one:?} and {other:?}");
        }
    }
}
