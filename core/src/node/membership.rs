//! The membership that follows from the changes in a log.

use super::{Boot, change_fields};
use crate::basics::NodeId;
use crate::command::{Payload, Refusal};
use crate::raft::{Change, ChangeStep, Configuration};
use crate::store::Cluster;
use alloc::string::String;

impl Boot {
    /// The membership after the committed entries. The checkpoint's may be much older. While `me` is the only
    /// voter, all that it has written is committed, whatever the stored commit index says.
    #[doc(hidden)]
    #[must_use]
    pub fn committed_cluster(&self, me: NodeId) -> Cluster {
        let state =
            self.checkpoint.as_ref().map(|it| (it.index, it.cluster.clone(), it.config.clone()));
        let (applied, mut cluster, mut config) = state.unwrap_or_default();
        for entry in self.entries.iter().filter(|it| applied < it.index) {
            let is_sole_voter = config.voters.union(&config.outgoing).eq([&me]);
            if entry.index > self.hard.commit && !is_sole_voter {
                break;
            }
            let Payload::Change { bytes, change } = &entry.payload else { continue };
            let learners_max = change_fields::learner_limit(bytes).unwrap_or(usize::MAX);
            if cluster.validate_change(change, &config, learners_max).is_ok() {
                config = config.after(change);
                cluster.apply_change(change);
            }
        }
        cluster
    }
}

impl Cluster {
    /// The checks at apply time, which give the same result on every member.
    pub(super) fn validate_change(
        &self,
        change: &Change,
        config: &Configuration,
        learners_max: usize,
    ) -> Result<(), Refusal> {
        let requested = change.member.as_ref();
        let urls = || requested.map(|member| member.peer_urls.as_slice()).unwrap_or_default();
        for step in &change.steps {
            let (ChangeStep::AddVoter(id)
            | ChangeStep::AddLearner(id)
            | ChangeStep::Remove(id)
            | ChangeStep::Update(id)) = *step;
            if self.removed.contains(&id) {
                return Err(Refusal::MemberNotFound);
            }
            let known = self.members.get(&id);
            match step {
                ChangeStep::AddVoter(_) if change.promote => match known {
                    None => return Err(Refusal::MemberNotFound),
                    Some(member) if !member.learner => return Err(Refusal::NotLearner),
                    Some(_) => {}
                },
                ChangeStep::AddVoter(_) | ChangeStep::AddLearner(_) => {
                    if known.is_some() {
                        return Err(Refusal::MemberExists);
                    }
                    self.check_peer_urls(urls(), id)?;
                    let learners = self.members.values().filter(|m| m.learner).count();
                    if matches!(step, ChangeStep::AddLearner(_)) && learners >= learners_max {
                        return Err(Refusal::TooManyLearners);
                    }
                }
                ChangeStep::Remove(_) if known.is_none() => return Err(Refusal::MemberNotFound),
                // Its proposer has not known of an earlier removal. etcd panics at such an entry.
                ChangeStep::Remove(_) if config.only_voter_is(id) => {
                    return Err(Refusal::NotEnoughStarted);
                }
                ChangeStep::Remove(_) => {}
                ChangeStep::Update(_) if known.is_none() => return Err(Refusal::MemberNotFound),
                ChangeStep::Update(_) => self.check_peer_urls(urls(), id)?,
            }
        }
        Ok(())
    }

    /// Checks that no other member has one of these peer URLs.
    fn check_peer_urls(&self, urls: &[String], id: NodeId) -> Result<(), Refusal> {
        let mut others = self.members.iter().filter(|(other, _)| **other != id);
        if others.any(|(_, member)| member.peer_urls.iter().any(|url| urls.contains(url))) {
            return Err(Refusal::PeerUrlExists);
        }
        Ok(())
    }

    pub(super) fn apply_change(&mut self, change: &Change) {
        for step in &change.steps {
            let requested = || change.member.clone().unwrap_or_default();
            match *step {
                ChangeStep::AddVoter(id) => {
                    self.members.entry(id).or_insert_with(requested).learner = false;
                }
                ChangeStep::AddLearner(id) => {
                    self.members.entry(id).or_insert_with(requested).learner = true;
                }
                ChangeStep::Remove(id) => {
                    self.members.remove(&id);
                    self.removed.insert(id);
                }
                ChangeStep::Update(id) => {
                    if let Some(member) = self.members.get_mut(&id) {
                        member.peer_urls = requested().peer_urls;
                    }
                }
            }
        }
    }
}
