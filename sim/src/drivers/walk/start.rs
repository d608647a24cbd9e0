//! Starts a member: recovers the state from its files, or creates that of a new member.

use super::archive::start_archiver;
use super::disk::DiskContents;
use super::environment::Environment;
use super::member::Process;
use super::recorder::RecordedNode;
use super::roster::cluster;
use super::{Walk, first_id, member_name};
use crate::judge::availability::effects::Cue;
use crate::judge::invariants::quorum::Durable;
use crate::judge::invariants::space::SpaceBudget;
use crate::language::CoveragePoint;
use crate::machine::member::{compaction_pace, config_of_start, memory_of_start};
use crate::machine::random::Random;
use crate::run::Violation;
use keel_core::storage::planner::Recovered;
use keel_core::{Boot, Config, HardState, Input, NodeId, Resources};
use keel_server::config::CompactionPace;
use keel_wire::messages::bootstrap;
use keel_wire::messages::convert::decode_entry;

impl Walk {
    /// Starts a member from its disk.
    pub(super) fn start(&mut self, at: usize) -> Result<(), Violation> {
        let name = member_name(at);
        let me = self.members[at].id;
        let member = &mut self.members[at];
        if std::mem::take(&mut member.rot_due) && self.disks.rot(&mut member.device) {
            member.rotten = true;
            self.env.on_cue(Cue::FlippedBit, at);
        }
        let read = match self.disks.recover(at, &mut self.members, &mut self.env) {
            DiskContents::Whole(planner, recovered) => {
                boot(at, me, *recovered, &self.env).map(|boot| (planner, boot))
            }
            DiskContents::Damaged(why) => Err(why),
            DiskContents::Nothing(why) => {
                self.env.log_event(&format!("{name} cannot start: {why}"));
                return Ok(());
            }
        };
        let (planner, boot) = match read {
            Ok(read) => read,
            Err(why) if self.members[at].rotten => {
                self.env.count_reached(CoveragePoint::DamageFound);
                self.env.log_event(&format!("{name} finds its disk damaged: {why}"));
                return self.begin_repair(at);
            }
            Err(why) => return Err(Violation::new("recovery", format!("{name}: {why}"))),
        };
        if planner.is_disk_full() {
            self.env.log_event(&format!("{name} starts on a full disk"));
        }
        let member = &mut self.members[at];
        let base = boot.checkpoint.as_ref().map(|checkpoint| checkpoint.index);
        // The entries of a new cluster are not durable yet.
        let held = if boot.unwritten.is_some() { &[][..] } else { &boot.entries[..] };
        member.durable = Durable::recovered(base.unwrap_or_default(), held);
        let last = boot.entries.last().map(|entry| entry.index);
        member.promises.check_restart(me, boot.hard, last.or(base).unwrap_or_default())?;
        let member = &self.members[at];
        let knobs = self.env.knobs();
        let mut seed = Random::stream(knobs.seed, &format!("core {at} {}", member.boot));
        let mut release = Random::stream(knobs.seed, &format!("release {at} {}", member.boot));
        let old = release.happens(knobs.old);
        let now = member.clock.reading_at(self.env.now());
        let finished = self.finished.as_ref();
        let config = Config { id: me, ..config_of_start(at, member.boot, knobs) };
        let (since, version) = (self.oracle.reference().index(), config.version.clone());
        let space = SpaceBudget { since, quota: config.quota_bytes, largest_cost: 0 };
        let memory = memory_of_start(at, member.boot, knobs);
        let resources = Resources::new(memory, planner.is_disk_full())
            .compacting_at_quota(!old && release.happens(knobs.compact_at_quota))
            .shadowing(knobs.starts_as_shadow(at))
            .with_leader_priority(knobs.leader_priority(at));
        let mut node = RecordedNode::new(config, boot, seed.number(), now, resources, finished);
        if let Some(CompactionPace { versions, pause }) = compaction_pace(knobs) {
            node.step(now, Input::CompactionPace { versions, pause });
        }
        let member = &mut self.members[at];
        member.running_process =
            Some(Box::new(Process::new(node, *planner, space, resources, knobs)));
        member.boot += 1;
        member.old = old;
        member.version = version;
        start_archiver(at, &mut self.members, &mut self.env);
        self.step_member(at, None)
    }
}

/// The state from which a member starts.
fn boot(at: usize, id: NodeId, recovered: Recovered, env: &Environment) -> Result<Boot, String> {
    let blank = recovered.checkpoint.is_none() && recovered.entries.is_empty();
    if blank && recovered.hard == HardState::default() {
        // The first start may have crashed before its entries were durable; then the member has
        // promised nothing. A member that is added later, or repaired, starts empty, and gets everything from
        // the leader.
        let first = at < env.first_members() && id == first_id(at);
        return Ok(if first { bootstrap(&cluster(env)) } else { Boot::default() });
    }
    let entries = recovered.entries.iter().cloned().map(decode_entry);
    let entries = entries.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
    Boot::recovered(recovered, entries, None).map_err(String::from)
}
