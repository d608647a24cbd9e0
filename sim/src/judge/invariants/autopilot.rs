//! What the autopilot must never do, by what machines hold, apply and acknowledge.
//!
//! | invariant | what it forbids |
//! |---|---|
//! | `one-cluster` | a cluster that is founded beside another one, acknowledges writes after its successor, or serves after it has met its source |
//! | `no-empty-start` | an empty cluster where a volume or the archive has had data |
//! | `consent` | a restore or recovery that nobody has asked for, or a lost majority that comes back |
//! | `durable` | an acknowledged write that its cluster lacks, or that a restore or recovery could have kept |
//! | `stays` | that a declared member which has its volume is removed, or puts its files aside |
//! | `no-flap` | more than one change of the committed size for a rollout |
//! | `planned` | that the quorum is lost, or writes stall, without a fault |
//! | `copies` | that a member deletes an acknowledged write which no quorum of the desired size has |
//! | `stranger` | that a member serves, lists or reports anything of another deployment, or disturbs that one |
//! | `auth` | that a client without a user is served although authentication was requested |

use super::Violation;
use crate::language::CoveragePoint;
use crate::machine::member::name;
use bytes::Bytes;
use keel_core::members::Member;
use keel_core::membership::autopilot::REVISION_BUMP;
use keel_core::store::mvcc::record;
use keel_core::{Index, Instant, NodeId, View};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// For how many election timeouts writes may stall in a rollout, which kills leaders.
const STALL: u32 = 10;

/// All clusters of a run, and the volumes of their machines.
#[derive(Debug, Default)]
pub struct Ledger {
    /// In the order of their founding.
    clusters: Vec<ClusterRecord>,
    volumes: Vec<Volume>,
    /// The ids that were on a volume when it was lost, since the cluster was last at rest.
    lost: BTreeSet<NodeId>,
    /// The cluster and the revision of the archive's state.
    archived: Option<(u64, i64)>,
    /// The sizes of the rollouts since the cluster was last at rest.
    rollouts: Vec<usize>,
    /// Those before that, and when it came to rest. A survey that was under way may still report them.
    late_rollouts: Option<(Instant, Vec<usize>)>,
    /// The committed size when it was last at rest.
    size_at_rest: Option<usize>,
    /// Without a fault since the cluster was last at rest: that time, or that of the last acknowledgement.
    undisturbed: Option<Instant>,
    last_acknowledgement: Instant,
}

#[derive(Debug)]
struct ClusterRecord {
    /// The newest state that any member has applied.
    newest: View,
    is_recovered: bool,
    writes: BTreeMap<i64, Write>,
    /// The sizes that it has committed since it was last at rest, but for its first.
    resizes: Vec<usize>,
    /// The sizes in the machines' flags at its founding. It grows to the largest as it hears of them, which is no
    /// flap until it has shrunk or come to rest.
    initial_sizes: Vec<usize>,
    /// Since when it cannot have a majority again.
    doomed: Option<Instant>,
    /// The last entry in the logs of its lost volumes. Up to it, their acknowledgements may still count.
    last_lost_entry: Index,
}

/// A write that was acknowledged.
#[derive(Clone, Debug)]
pub struct Write {
    /// Its key, which no other write has.
    pub key: Bytes,
    /// Its revision.
    pub revision: i64,
    /// When it was sent.
    pub began: Instant,
    /// When it was acknowledged.
    pub ended: Instant,
}

/// What can be seen of a machine's disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct Disk {
    /// The id in the autopilot's note.
    pub drawn: Option<NodeId>,
    /// Whether it has files that were not put aside.
    pub has_files: bool,
    /// Whether a process runs on it.
    pub is_in_use: bool,
}

#[derive(Clone, Debug, Default)]
struct Volume {
    disk: Disk,
    /// The cluster and the member that have last run on its present files.
    member: Option<(u64, NodeId)>,
    /// Whether its files were set back, and the cluster has not come to rest with them.
    is_old_copy: bool,
    /// Whether any member has run on it.
    has_served: bool,
    /// Whether its process was started before the last volume was lost, and so may have fetched a state.
    may_have_fetched: bool,
    /// The size in the flags of its last start.
    declares: usize,
    /// Whether these allow a restore.
    may_restore: bool,
    /// The cluster that it was asked to recover, and the highest revision of the survivors.
    consent: Option<(u64, i64)>,
}

/// Coverage points, each with a line for the log of events.
pub type News = Vec<(CoveragePoint, String)>;

/// The quorum of a number of voters.
#[must_use]
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The machine with a peer URL, counted from zero.
#[must_use]
pub fn machine_at(url: &str) -> usize {
    let number = url.strip_prefix("http://n").and_then(|rest| rest.split_once([':', '.']));
    number.and_then(|(number, _)| number.parse::<usize>().ok()).expect("it is a machine's URL") - 1
}

fn machine_of(member: &Member) -> usize {
    machine_at(&member.peer_urls[0])
}

fn committed_size(view: &View) -> Option<usize> {
    view.cluster.desired.as_ref().map(|declaration| declaration.peers.len())
}

fn require(
    holds: bool,
    invariant: &'static str,
    what: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(invariant, what())) }
}

/// What the plan and the operator do.
impl Ledger {
    /// For so many machines, and the size that the first of them declare.
    #[must_use]
    pub fn new(machines: usize, size: usize) -> Ledger {
        Ledger {
            volumes: vec![Volume::default(); machines],
            rollouts: vec![size],
            ..Ledger::default()
        }
    }

    /// A process starts with these flags.
    pub fn on_start(&mut self, at: usize, declares: usize, may_restore: bool) {
        let volume = &mut self.volumes[at];
        (volume.declares, volume.may_have_fetched) = (declares, false);
        // A restore that it has written may run only now.
        volume.may_restore = may_restore || volume.may_restore && volume.disk.has_files;
    }

    /// A volume whose log ends with this entry is about to be lost.
    pub(crate) fn on_lost_log(&mut self, at: usize, last: Index) {
        if let Some(position) = self.volumes[at].member.and_then(|(it, _)| self.position(it)) {
            let record = &mut self.clusters[position];
            record.last_lost_entry = record.last_lost_entry.max(last);
        }
    }

    /// A volume is lost.
    pub fn on_wipe(&mut self, at: usize) {
        let Volume { member, disk, .. } = std::mem::take(&mut self.volumes[at]);
        let listed =
            self.members().filter(|(_, member)| machine_of(member) == at).map(|(id, _)| id);
        let ids: Vec<NodeId> = listed.chain(member.map(|(_, id)| id)).chain(disk.drawn).collect();
        self.lost.extend(ids);
        self.volumes.iter_mut().for_each(|volume| volume.may_have_fetched = volume.disk.is_in_use);
    }

    /// A volume that was just lost is replaced by an earlier copy of itself, with the files of this member.
    pub(crate) fn on_revert(&mut self, at: usize, owner: Option<(u64, NodeId)>) {
        self.volumes[at].member = owner;
        self.volumes[at].is_old_copy = true;
    }

    /// A rollout begins.
    pub fn on_rollout(&mut self, size: usize) {
        self.rollouts.push(size);
    }

    /// A machine is asked to recover a cluster whose survivors have applied this revision.
    pub fn on_consent(&mut self, at: usize, cluster: u64, revision: i64) {
        let consent = &mut self.volumes[at].consent;
        // It may be carrying out an earlier request.
        let earlier = consent.filter(|(earlier, _)| *earlier == cluster);
        *consent = Some((cluster, earlier.map_or(revision, |(_, it)| it.min(revision))));
    }

    /// The archive takes a state.
    pub fn on_archive(&mut self, view: &View) {
        self.archived = Some((view.cluster.id, view.kv.revision()));
    }

    /// There is a fault, or a step that cannot keep the quorum.
    pub fn disturb(&mut self) {
        self.undisturbed = None;
    }

    /// The cluster is as declared, and has no fault.
    pub fn on_rest(&mut self, now: Instant) {
        (self.undisturbed, self.lost) = (Some(now), BTreeSet::new());
        self.late_rollouts = Some((now, std::mem::take(&mut self.rollouts)));
        self.size_at_rest = self.size();
        self.volumes.iter_mut().for_each(|volume| volume.is_old_copy &= !volume.disk.is_in_use);
        for cluster in &mut self.clusters {
            cluster.resizes.clear();
            cluster.initial_sizes.clear();
        }
    }
}

/// What machines do, and the checks of it. Each error is a violation.
impl Ledger {
    /// A member has applied a state.
    pub fn on_view(&mut self, at: usize, id: NodeId, view: &View) -> Result<News, Violation> {
        let mut news = match self.position(view.cluster.id) {
            Some(cluster) => self.on_progress(cluster, view)?,
            None => vec![self.on_bootstrap(at, view)?],
        };
        let volume = &mut self.volumes[at];
        if volume.member.replace((view.cluster.id, id)).is_none() && self.lost.contains(&id) {
            news.push((CoveragePoint::CameBack, format!("{} is repaired", name(at))));
        }
        volume.has_served = true;
        Ok(news)
    }

    fn on_bootstrap(
        &mut self,
        at: usize,
        view: &View,
    ) -> Result<(CoveragePoint, String), Violation> {
        let (founder, volume) = (name(at), &self.volumes[at]);
        let declared = &self.volumes[..volume.declares];
        let is_heir = |(cluster, _): &(u64, i64)| {
            let former =
                self.position(*cluster).map(|former| &self.clusters[former].newest.cluster);
            // A quarantined copy may be of a cluster that has never run.
            let knew = |id: &NodeId| {
                id.0 == *cluster
                    || former
                        .is_some_and(|it| it.members.contains_key(id) || it.removed.contains(id))
            };
            view.cluster.members.len() == 1 && view.cluster.removed.iter().any(knew)
        };
        let is_bumped = view.kv.revision().unsigned_abs() >= REVISION_BUMP;
        let (point, source) = match volume.consent.filter(is_heir) {
            Some(consent) => (CoveragePoint::Recovered, Some(consent)),
            None if is_bumped => {
                (CoveragePoint::Restored, self.archived.filter(|_| volume.may_restore))
            }
            None => (CoveragePoint::Founded, None),
        };
        if point != CoveragePoint::Recovered {
            let is_vacant = declared.iter().all(|volume| volume.member.is_none());
            require(is_vacant, "one-cluster", || {
                format!("{founder} founds a cluster beside another one")
            })?;
        }
        if point == CoveragePoint::Founded {
            let is_new =
                self.archived.is_none() && declared.iter().all(|volume| !volume.has_served);
            require(is_new, "no-empty-start", || {
                format!("{founder} founds an empty cluster after one with data")
            })?;
        } else {
            require(source.is_some(), "consent", || {
                format!("{founder} makes a new cluster unasked")
            })?;
        }
        if let Some((cluster, revision)) = source {
            self.check_writes_until(at, view, cluster, revision)?;
        }
        self.clusters.push(ClusterRecord {
            newest: view.clone(),
            is_recovered: point == CoveragePoint::Recovered,
            writes: BTreeMap::new(),
            resizes: Vec::new(),
            initial_sizes: self.rollouts.iter().copied().chain(self.size_at_rest).collect(),
            doomed: None,
            last_lost_entry: Index(0),
        });
        self.volumes[at].consent = None;
        self.disturb();
        Ok((point, format!("{founder} has {point} the cluster {:x}", view.cluster.id)))
    }

    fn on_progress(&mut self, cluster: usize, view: &View) -> Result<News, Violation> {
        let (record, mut news) = (&mut self.clusters[cluster], News::new());
        if view.index <= record.newest.index {
            return Ok(news);
        }
        let before = std::mem::replace(&mut record.newest, view.clone());
        let sizes = (committed_size(&before), committed_size(view));
        if let (Some(old), Some(new)) = sizes
            && old != new
        {
            let is_late = |(_, sizes): &mut (_, Vec<usize>)| {
                sizes.contains(&new) && !self.rollouts.contains(&new)
            };
            if let Some((_, sizes)) = self.late_rollouts.take_if(is_late) {
                self.rollouts.extend(sizes);
            }
            if new < old {
                record.initial_sizes.clear();
                // A fault may hide a machine's larger flags. When it is heard again, the cluster grows once more.
                let sizes = self.volumes.iter().map(|it| it.declares);
                let unheard = sizes.filter(|size| *size > new && self.undisturbed.is_none());
                self.rollouts.extend(unheard.flat_map(|size| [size, new]));
            }
            if !record.initial_sizes.contains(&new) {
                record.resizes.push(new);
            }
            let times = |sizes: &[usize]| sizes.iter().filter(|size| **size == new).count();
            let is_wanted = times(&record.resizes) <= times(&self.rollouts);
            require(is_wanted, "no-flap", || {
                format!("the size goes from {old} to {new} without a rollout")
            })?;
            news.push((CoveragePoint::Resized, format!("the size is {new}")));
        }
        for (id, member) in &view.cluster.members {
            let point = match before.cluster.members.get(id) {
                None => CoveragePoint::Joined,
                Some(earlier) if earlier.learner != member.learner => CoveragePoint::Promoted,
                Some(_) => continue,
            };
            news.push((point, format!("{} is {point}", name(machine_of(member)))));
        }
        for (id, member) in
            before.cluster.members.iter().filter(|(id, _)| view.cluster.removed.contains(id))
        {
            let at = machine_of(member);
            let is_declared =
                [sizes.0, sizes.1].iter().all(|size| size.is_none_or(|size| at < size));
            // A learner that is silent for long makes way for the next one.
            let may_be_dead = member.learner && self.undisturbed.is_none();
            let may_go = !is_declared
                || may_be_dead
                || self.lost.contains(id)
                || !self.volumes[at].holds(*id);
            require(may_go, "stays", || format!("{} is removed, and has its volume", name(at)))?;
            let point = if is_declared { CoveragePoint::Replaced } else { CoveragePoint::Left };
            news.push((point, format!("{} is removed", name(at))));
        }
        if cluster + 1 == self.clusters.len() {
            self.reconsider_doom(&before);
        }
        Ok(news)
    }

    /// A membership change that a voter acknowledged before it was lost may give the newest cluster a majority again.
    fn reconsider_doom(&mut self, before: &View) {
        let has_majority = self.living_voters(|_| true, true) >= majority(self.voters().len());
        let Some(record) = self.clusters.last_mut() else { return };
        let voters = |view: &View| view.cluster.voters().map(|(id, _)| id).collect::<Vec<_>>();
        let has_changed = voters(before) != voters(&record.newest);
        if has_majority && has_changed && before.index < record.last_lost_entry {
            record.doomed = None;
        }
    }

    /// Nothing that a member was sent has reached its disk.
    pub(crate) fn on_empty_log(&mut self, at: usize) {
        self.volumes[at].member = None;
    }

    /// A disk after a step.
    pub fn on_disk(&mut self, at: usize, disk: Disk) -> Result<(), Violation> {
        let is_needed =
            self.members().any(|(id, _)| self.volumes[at].member.is_some_and(|it| it.1 == id));
        let volume = &mut self.volumes[at];
        volume.disk = disk;
        // With such a note the files do not count any more.
        if disk.drawn.is_some() || !disk.has_files {
            let may_go = !is_needed || volume.consent.is_some() || volume.is_old_copy;
            require(may_go, "stays", || {
                format!("{} gives up its files, and is a member", name(at))
            })?;
            (volume.member, volume.is_old_copy) = (None, false);
        }
        Ok(())
    }

    /// A cluster has acknowledged a write.
    pub fn on_acknowledgement(&mut self, cluster: u64, write: Write) -> Result<(), Violation> {
        // A cluster of one may be founded and written to in one step.
        let Some(position) = self.position(cluster) else { return Ok(()) };
        let (key, revision) = (&write.key, write.revision);
        let precedes = |earlier: &Write| earlier.ended < write.began;
        let heirs = &self.clusters[position + 1..];
        let is_replaced = heirs.iter().any(|heir| heir.writes.values().any(precedes));
        let is_alone = !is_replaced || heirs.iter().any(|heir| heir.is_recovered);
        require(is_alone, "one-cluster", || {
            format!("{cluster:x} acknowledges {key:?} beside another cluster")
        })?;
        let record = &mut self.clusters[position];
        let has_majority = record.doomed.is_none_or(|since| write.began <= since);
        require(has_majority, "consent", || {
            format!("{cluster:x} had lost its majority, and acknowledges {key:?}")
        })?;
        let mut later = record.writes.range(revision..);
        let is_new = !later.any(|(other, earlier)| *other == revision || precedes(earlier));
        require(is_new, "durable", || {
            format!("{cluster:x} goes back to revision {revision} with {key:?}")
        })?;
        self.undisturbed = self.undisturbed.and(Some(write.ended));
        self.last_acknowledgement = write.ended;
        record.writes.insert(revision, write);
        self.outlive_heirs(position);
        Ok(())
    }

    /// A majority that was wrongly given up is the cluster again, once its successors have lost all volumes.
    fn outlive_heirs(&mut self, position: usize) {
        let held = self.volumes.iter().filter_map(|it| self.position(it.member?.0));
        if held.max() == Some(position) {
            self.clusters[position..].rotate_left(1);
        }
    }

    /// Checks that a member's state has the acknowledged writes up to its revision.
    pub fn check_writes(&self, at: usize, view: &View) -> Result<(), Violation> {
        self.check_writes_until(at, view, view.cluster.id, view.kv.revision())
    }

    fn check_writes_until(
        &self,
        at: usize,
        view: &View,
        cluster: u64,
        last: i64,
    ) -> Result<(), Violation> {
        let writes = self
            .position(cluster)
            .into_iter()
            .flat_map(|it| self.clusters[it].writes.range(..=last));
        for (revision, Write { key, .. }) in writes {
            let found = view.kv.get(key).map(|it| record::fields(&it).modified);
            require(found == Some(*revision), "durable", || {
                format!("{} lacks {key:?} of revision {revision}", name(at))
            })?;
        }
        Ok(())
    }

    /// After a step, in which so many voters of the newest cluster run.
    pub fn check_quorum(
        &mut self,
        now: Instant,
        running: usize,
        election: Duration,
    ) -> Result<(), Violation> {
        self.late_rollouts.take_if(|(since, _)| now.since(*since) > election);
        let voters = self.voters().len();
        let may_live = self.living_voters(|_| true, true);
        if let Some(newest) = self.clusters.last_mut().filter(|_| may_live < majority(voters)) {
            newest.doomed.get_or_insert(now);
        }
        let Some(since) = self.undisturbed else { return Ok(()) };
        require(running >= majority(voters), "planned", || {
            format!("{running} of {voters} voters run")
        })?;
        // TCP doubles its pauses, so after an outage a client may stay silent for as long again.
        let patience = election * STALL + since.since(self.last_acknowledgement);
        require(now.since(since) < patience, "planned", || String::from("writes stall"))
    }
}

/// What an operator would know.
impl Ledger {
    /// The machines of the newest cluster's voters, in their order.
    #[must_use]
    pub fn voters(&self) -> Vec<usize> {
        let voters = self.members().filter(|(_, member)| !member.learner);
        voters.map(|(_, member)| machine_of(member)).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Whether the newest cluster has a learner.
    #[must_use]
    pub fn has_learner(&self) -> bool {
        self.members().any(|(_, member)| member.learner)
    }

    /// The size that it has committed.
    #[must_use]
    pub fn size(&self) -> Option<usize> {
        committed_size(&self.clusters.last()?.newest)
    }

    /// Its newest state.
    pub(crate) fn newest(&self) -> Option<&View> {
        self.clusters.last().map(|cluster| &cluster.newest)
    }

    /// The acknowledged writes of all clusters in their order, each with its cluster's id.
    pub(crate) fn writes(&self) -> impl Iterator<Item = (u64, &Write)> {
        self.clusters
            .iter()
            .flat_map(|it| it.writes.values().map(|write| (it.newest.cluster.id, write)))
    }

    /// The cluster whose state a restore must yield.
    pub(crate) fn archived(&self) -> Option<u64> {
        self.archived.map(|(cluster, _)| cluster)
    }

    /// Its revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.clusters.last().map_or(0, |cluster| cluster.newest.kv.revision())
    }

    /// Whether this is its newest state.
    #[must_use]
    pub fn is_newest(&self, view: &View) -> bool {
        self.clusters
            .last()
            .is_some_and(|it| it.newest.cluster.id == view.cluster.id && it.newest == *view)
    }

    /// Whether it has acknowledged a write to a machine that was sent after a time.
    #[must_use]
    pub fn has_served(&self, at: usize, since: Instant) -> bool {
        let mut writes = self.clusters.last().into_iter().flat_map(|it| it.writes.values().rev());
        writes
            .any(|write| write.began >= since && write.key.starts_with(format!("{at}/").as_bytes()))
    }

    /// Whether a majority of its voters have their volumes, on these machines.
    #[must_use]
    pub fn has_majority_among(&self, machines: &[usize]) -> bool {
        let counts = |at: usize| machines.contains(&at) && !self.volumes[at].is_old_copy;
        self.living_voters(counts, false) >= majority(self.voters().len())
    }

    /// Whether a machine holds one of its voters.
    #[must_use]
    pub fn holds_voter(&self, at: usize) -> bool {
        let held = self.volumes[at].member.map(|(_, id)| id);
        self.members().any(|(id, member)| !member.learner && held == Some(id))
    }

    /// Whether a machine holds a member of any cluster.
    #[must_use]
    pub fn holds_state(&self, at: usize) -> bool {
        self.volumes[at].member.is_some()
    }

    /// Whether it holds a member of a cluster that has been replaced.
    #[must_use]
    pub fn holds_former_cluster(&self, at: usize) -> bool {
        let held = self.volumes[at].member.zip(self.newest());
        held.is_some_and(|((cluster, _), newest)| cluster != newest.cluster.id)
    }

    /// Whether no volume has ever held a member.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        self.volumes.iter().all(|volume| !volume.has_served)
    }

    /// Whether there was a fault or a rollout since the cluster was last at rest.
    #[must_use]
    pub fn is_unsettled(&self) -> bool {
        self.undisturbed.is_none() || !self.rollouts.is_empty()
    }

    fn position(&self, cluster: u64) -> Option<usize> {
        self.clusters.iter().position(|record| record.newest.cluster.id == cluster)
    }

    fn members(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        let members = self.clusters.last().into_iter().flat_map(|it| &it.newest.cluster.members);
        members.map(|(id, member)| (*id, member))
    }

    fn living_voters(&self, counts: impl Fn(usize) -> bool, with_repairs: bool) -> usize {
        let lives = |(id, member): &(NodeId, &Member)| {
            let (at, volume) = (machine_of(member), &self.volumes[machine_of(member)]);
            let may_be_repaired = with_repairs && volume.may_have_fetched && volume.disk.is_in_use;
            let is_repaired = volume.member.is_none() && (volume.disk.has_files || may_be_repaired);
            !member.learner && counts(at) && (volume.holds(*id) || is_repaired)
        };
        self.members().filter(lives).count()
    }
}

impl Volume {
    fn holds(&self, id: NodeId) -> bool {
        self.disk.drawn == Some(id) || self.member.is_some_and(|(_, held)| held == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::member::url;
    use keel_core::Checkpoint;
    use keel_core::members::Cluster;
    use keel_core::membership::autopilot::empty_state;
    use std::sync::Arc;

    const SECOND: Duration = Duration::from_secs(1);

    /// A state of a cluster of three without some members. A member's id is its machine's number.
    fn view(id: u64, removed: &[u64]) -> View {
        let member = |at| Member { peer_urls: vec![url(at, 2380)], ..Member::default() };
        let members = (1..).zip(0..3).filter(|(id, _)| !removed.contains(id));
        let members = members.map(|(id, at)| (NodeId(id), member(at))).collect();
        let (index, removed) = (Index(removed.len() as u64), removed.iter().copied().map(NodeId));
        let cluster = Cluster { id, members, removed: removed.collect(), ..Cluster::default() };
        let Checkpoint { kv, term, alarms, auth, .. } = empty_state();
        View { kv, index, term, alarms, cluster: Arc::new(cluster), auth }
    }

    fn write(revision: i64, time: u64) -> Write {
        Write { key: Bytes::new(), revision, began: Instant(time), ended: Instant(time) }
    }

    /// The cluster 7 runs, and then these machines lose their volumes.
    fn after_losing(lost: &[usize]) -> Ledger {
        let mut ledger = Ledger::new(3, 3);
        for (id, at) in (1..).zip(0..3) {
            ledger.on_start(at, 3, false);
            ledger.on_view(at, NodeId(id), &view(7, &[])).expect("it is the first cluster");
        }
        for at in lost {
            ledger.on_wipe(*at);
            ledger.on_start(*at, 3, false);
        }
        ledger
    }

    fn violated<T>(result: Result<T, Violation>) -> Option<&'static str> {
        result.err().map(|violation| violation.invariant)
    }

    #[test]
    fn a_cluster_is_founded_only_where_nothing_is_left() {
        let found = |mut ledger: Ledger| violated(ledger.on_view(0, NodeId(1), &view(8, &[])));
        assert_eq!(found(after_losing(&[0, 1, 2])), None);
        assert_eq!(found(after_losing(&[0, 1])), Some("one-cluster"));
        let mut archived = after_losing(&[0, 1, 2]);
        archived.on_archive(&view(7, &[]));
        assert_eq!(found(archived), Some("no-empty-start"));
    }

    #[test]
    fn a_cluster_acknowledges_nothing_after_its_successor_or_without_a_majority() {
        let mut ledger = after_losing(&[0, 1, 2]);
        ledger.on_view(0, NodeId(1), &view(8, &[])).expect("all was lost");
        assert_eq!(violated(ledger.on_acknowledgement(8, write(2, 1))), None);
        assert_eq!(violated(ledger.on_acknowledgement(7, write(2, 2))), Some("one-cluster"));
        for (lost, expected) in [(&[0][..], None), (&[0, 1], Some("consent"))] {
            let mut ledger = after_losing(lost);
            ledger.check_quorum(Instant(0), 1, SECOND).expect("there was a fault");
            assert_eq!(violated(ledger.on_acknowledgement(7, write(2, 1))), expected);
        }
    }

    #[test]
    fn a_change_restores_a_majority_only_if_a_lost_voter_had_its_entry() {
        // Of the voters 1 and 2, the second is lost. The entry 2 removes it.
        for (last_lost, expected) in [(2, None), (1, Some("consent"))] {
            let mut ledger = after_losing(&[2]);
            ledger.on_view(0, NodeId(1), &view(7, &[3])).expect("its volume is lost");
            ledger.on_lost_log(1, Index(last_lost));
            ledger.on_wipe(1);
            ledger.check_quorum(Instant(0), 1, SECOND).expect("there was a fault");
            ledger.on_view(0, NodeId(1), &view(7, &[2, 3])).expect("its volume is lost");
            assert_eq!(violated(ledger.on_acknowledgement(7, write(2, 1))), expected);
        }
    }

    #[test]
    fn a_write_stays_at_its_revision() {
        let mut ledger = after_losing(&[]);
        assert_eq!(violated(ledger.on_acknowledgement(7, write(1, 1))), None);
        assert_eq!(violated(ledger.on_acknowledgement(7, write(1, 2))), Some("durable"));
        assert_eq!(violated(ledger.check_writes(0, &view(7, &[]))), Some("durable"));
    }

    #[test]
    fn a_member_with_its_volume_stays() {
        let remove = |lost| violated(after_losing(lost).on_view(0, NodeId(1), &view(7, &[3])));
        assert_eq!((remove(&[2]), remove(&[1])), (None, Some("stays")));
        assert_eq!(violated(after_losing(&[]).on_disk(0, Disk::default())), Some("stays"));
    }

    #[test]
    fn without_a_fault_a_quorum_runs_and_writes() {
        let mut ledger = after_losing(&[]);
        ledger.on_rest(Instant(0));
        let mut check =
            |time, running| violated(ledger.check_quorum(Instant(0).after(time), running, SECOND));
        assert_eq!((check(SECOND, 2), check(SECOND, 1)), (None, Some("planned")));
        assert_eq!(check(SECOND * STALL, 3), Some("planned"));
    }
}
