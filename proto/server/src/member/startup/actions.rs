//! Does what a start needs. `core/src/membership/startup` decides.

mod read;
mod refusal;
mod room;

pub(in crate::member) use read::InitialState;

use super::{join, rejoin};
use crate::member::autopilot::{PeerHost, Pilot, label_files, label_of, outcome};
use crate::member::config::{AutopilotConfig, Config, InitialMembership};
use crate::member::links::member_list;
use crate::member::listen::peers::EarlyPorts;
use crate::member::rollback::{self, Reading, RollbackRunner, has_etcd_files};
use crate::member::storage::{owner_of_log, record};
use futures_util::future::LocalBoxFuture;
use keel_core::members::{Cluster, Member};
use keel_core::membership::autopilot::{
    CopyLabel, Descent, MemberStage, QuarantineReason, empty_state, first_state, revision_bump,
    successor,
};
use keel_core::membership::startup::{
    AskedPeer, BackupListing, DirContents, FileDamage, FoundMember, LogState, OperatorRequests,
    RejoinProposal, RestoreWait, StartDriver, StartFlags, StartRefusal, StartStage, StateSource,
    Surveyed, start,
};
use keel_core::storage::disk::File;
use keel_core::storage::planner::FileOptions;
use keel_core::storage::wal::LogOwner;
use keel_core::{Checkpoint, HardState, Index, Instant, NodeId, Planner, Term, Write};
use keel_host::storage::{Storage, install};
use keel_host::{Failure, Host, Logger, Time, yield_now};
use keel_wire::files::restore::raised;
use keel_wire::messages::convert::after_whole_log;
use read::ReadMember;
use room::RoomShortage;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// The pause between two attempts at a repair.
const REPAIR_PAUSE: Duration = Duration::from_secs(1);

/// What a member's first files get.
#[derive(Default)]
struct FirstFiles {
    id: NodeId,
    cluster: Arc<Cluster>,
    write: Write,
    /// `None` for a member that joins.
    state: Option<Arc<Checkpoint>>,
    /// The rollback mode that the member inherits.
    rollback: Option<u64>,
    /// As in [`StateSource::Join`].
    heir_of: Option<(LogOwner, Index)>,
}

type Loaded = (InitialState, Option<RollbackRunner>);

/// Runs a start to its end. The peer ports are opened anew whenever they must say something else.
pub(in crate::member) async fn load(
    config: &Config,
    host: &PeerHost,
    pilot: Option<&mut Pilot>,
    seed: u64,
    ports: &impl EarlyPorts,
    disk: &mut dyn Storage,
    logger: &Logger,
) -> Result<Loaded, Failure> {
    let exchange = pilot.as_ref().map(|pilot| pilot.exchange());
    let (announced, opened, kept) = (&Cell::new(None), host.time().now(), Kept::default());
    // The node draws from the same seed.
    let mut start =
        Starter { config, host, pilot, disk, logger, announced, opened, kept }.start(!seed);
    loop {
        let served = announced.get();
        let steps = poll_fn(|cx| match start.as_mut().poll(cx) {
            Poll::Pending if announced.get() != served => Poll::Ready(None),
            polled => polled.map(Some),
        });
        let list = served.map(|log| member_list::service(log, config));
        let service = list.map(|service| match exchange.clone() {
            Some(exchange) => exchange.before(service),
            None => service,
        });
        let end = match service {
            Some(service) => ports.while_serving(config, logger, service, steps).await?,
            None => steps.await,
        };
        if let Some(end) = end {
            return end;
        }
    }
}

fn flags(config: &Config, has_autopilot: bool) -> StartFlags {
    let autopilot = config.autopilot.as_ref().filter(|_| has_autopilot);
    StartFlags {
        initial: join::initial_flags(config),
        has_autopilot,
        has_peers: match autopilot {
            Some(it) => it.peers.iter().any(|url| !config.advertise_peer_urls.contains(url)),
            None => config.cluster.members.len() > 1 || !config.repair_from.is_empty(),
        },
        may_repair: config.self_repair,
        may_bootstrap_alone: autopilot.is_some_and(|it| it.may_found_alone),
        restore: autopilot.map(AutopilotConfig::restore_policy).unwrap_or_default(),
    }
}

struct Starter<'a> {
    config: &'a Config,
    host: &'a PeerHost,
    pilot: Option<&'a mut Pilot>,
    disk: &'a mut dyn Storage,
    logger: &'a Logger,
    /// What the peer ports say, if they are open, and since when.
    announced: &'a Cell<Option<LogState>>,
    opened: Instant,
    kept: Kept,
}

/// What one call leaves for a later one.
#[derive(Default)]
struct Kept {
    /// This member's id in the existing cluster that it joins.
    introduced: Option<(NodeId, Cluster)>,
    member: Option<ReadMember>,
    /// Why the last fetch has failed, if it was for lack of disk space.
    shortage: Option<RoomShortage>,
    /// What the files in place hold, if they were read.
    label: CopyLabel,
    /// The number of the copy that this start has made of them.
    copy: Option<u32>,
    logged_wait: String,
}

impl StartDriver for Starter<'_> {
    type Failure = Failure;
    type Files = FirstFiles;
    type Member = Loaded;

    async fn inspect(&mut self) -> Result<(StartStage, DirContents, u64), Failure> {
        self.disk.before_transition("inspect")?;
        let stage = self.stage()?;
        self.load_copies().await;
        let files = self.disk.list()?;
        let has_log = files.iter().any(|(file, _)| matches!(file, File::Segment(_)));
        let contents = if has_log {
            DirContents::Member
        } else if has_etcd_files(self.disk)? {
            if self.disk.is_unsettled() { DirContents::Member } else { DirContents::EtcdFiles }
        } else {
            match self.disk.check() {
                Err(failure) if !failure.is_damage() => return Err(failure),
                Ok(()) if files.is_empty() => DirContents::Empty,
                Ok(()) | Err(_) => DirContents::Remnants,
            }
        };
        let uses_flags = self.pilot.is_none() && self.config.initial != InitialMembership::Alone;
        if uses_flags && (stage, contents) == (StartStage::Settled, DirContents::Empty) {
            join::check_advertised(&self.host.runtime, self.config).await?;
        }
        Ok((stage, contents, self.host.time().unix().as_secs()))
    }

    async fn read(&mut self) -> Result<Result<FoundMember, FileDamage>, Failure> {
        self.disk.before_transition("read")?;
        let mut reading = self.read_files().await;
        if let Ok(Reading::NeedsImport(import)) = reading {
            self.disk.before_transition("import")?;
            // Damage is for the start to judge. Any other failure ends it, and no file is replaced.
            if let Err(failure) = import.run(self.disk, self.config, self.logger).await {
                return failure.into_damage().map(Err);
            }
            self.disk.before_transition("read")?;
            reading = self.read_files().await;
        }
        let found = async { self.examine(reading?).await }.await;
        found.or_else(|failure| Ok(Err(self.with_owner(failure.into_damage()?))))
    }

    fn record(&mut self, stage: StartStage) -> Result<(), Failure> {
        self.disk.before_transition("record")?;
        record(self.disk, stage)
    }

    async fn quarantine(&mut self, reason: Option<QuarantineReason>) -> Result<(), Failure> {
        self.disk.before_transition("quarantine")?;
        let label = std::mem::take(&mut self.kept.label);
        if let Some(reason) = reason {
            let reached = self.pilot.as_ref().map_or(0, |pilot| pilot.reached_revision());
            label_files(self.disk, CopyLabel { reason, reached, ..label }, self.logger);
        }
        self.kept.member = None;
        let path = self.disk.set_aside()?;
        if !path.is_empty() {
            self.logger.warn("quarantined this member's files", &[("path", path.into())]);
            self.kept.copy = self.newest_copy().await;
        }
        self.load_copies().await;
        Ok(())
    }

    fn unquarantine(&mut self, copy: Option<u32>) -> Result<(), Failure> {
        self.disk.before_transition("unquarantine")?;
        Ok(self.disk.take_back(copy)?)
    }

    fn discard(&mut self) -> Result<(), Failure> {
        self.disk.before_transition("discard")?;
        Ok(self.disk.remove_own_files()?)
    }

    async fn make_room(&mut self, lists: &[&Cluster]) {
        self.make_room_for_repair(lists).await;
    }

    async fn fetch(&mut self, source: StateSource) -> Result<FirstFiles, String> {
        self.fetch_if_it_fits(source).await
    }

    async fn recover(&mut self, id: NodeId, cluster: u64) -> Result<FirstFiles, Failure> {
        let ReadMember { boot, owner, rollback, .. } =
            self.kept.member.take().expect("the survivor was read");
        let mut state = Checkpoint::clone(&after_whole_log(&boot, owner.1));
        if self.holds_copy()? {
            // It also succeeds the clusters that came after it.
            let later = self.pilot().known_clusters().into_iter();
            let marked = later.flat_map(|id| [id, Descent::Recovery.mark(id)]);
            Arc::make_mut(&mut state.cluster).removed.extend(marked);
        }
        Descent::Recovery.record(&mut state);
        self.kept.label.successor = cluster;
        let bump = revision_bump(state.kv.revision(), self.pilot().reached_revision());
        let state = self.bumped(&state, bump).await.map_err(Failure::new)?;
        let members = successor(id, &self.config.advertise_peer_urls[0]);
        let files = self.new_cluster(id, cluster, members, &state);
        self.make_room_for(&files).await.map_err(|it| Failure::new(self.lack_of_room(it)))?;
        // The survivor keeps its own mode.
        Ok(FirstFiles { rollback: rollback.mode(self.config, &boot), ..files })
    }

    async fn install(&mut self, files: FirstFiles) -> Result<(), Failure> {
        self.disk.before_transition("install")?;
        let FirstFiles { id, cluster, write, state, rollback, heir_of } = files;
        let options = FileOptions { cluster: cluster.id, node: id, ..self.config.files };
        if let Some((owner, commit)) = heir_of {
            // If this fails, the copy is merely never deleted.
            self.label_as_repaired(owner, id, commit).await;
            self.load_copies().await;
        }
        if state.is_none() {
            let fields = [("local-member-id", id.to_string().into())];
            self.logger.info("joining the cluster with an empty log", &fields);
            self.kept.introduced = Some((id, Arc::unwrap_or_clone(cluster)));
        }
        install(self.disk, Planner::create(options), write, state).await?;
        if let Some(minor) = rollback.filter(|_| self.config.way_back.is_none()) {
            rollback::inherit(self.disk, minor)?;
        }
        Ok(())
    }

    async fn enroll(&mut self) -> Result<(NodeId, Option<Member>), Failure> {
        let (host, config) = (&self.host.runtime, self.config);
        if config.initial == InitialMembership::New {
            return Ok((config.node.id, join::entry_in_new(host, config, self.logger).await));
        }
        let (id, cluster) = self.kept.introduced.insert(join::existing(host, config).await?);
        Ok((*id, cluster.members.get(id).cloned()))
    }

    async fn ask_members(&mut self, is_repair: bool) -> Result<Vec<AskedPeer>, Failure> {
        self.disk.before_transition("ask")?;
        Ok(join::ask_all(&self.host.runtime, self.config, is_repair).await)
    }

    async fn survey(&mut self, requests: &mut OperatorRequests) -> Result<Surveyed, Failure> {
        self.disk.before_transition("survey")?;
        let pilot = self.pilot.as_mut().expect("only the autopilot surveys");
        Ok(pilot.ask(self.opened, requests).await)
    }

    async fn list_backups(&mut self) -> Result<BackupListing, RestoreWait> {
        self.autopilot().list_backups(self.host.time().unix()).await
    }

    async fn propose(&mut self, proposal: RejoinProposal) -> Result<(), String> {
        rejoin::propose(self.host, self.config, &proposal, self.logger).await
    }

    async fn announce(&mut self, stage: Option<MemberStage>) {
        let log = stage.as_ref().map(|stage| match stage {
            MemberStage::Empty { has_served: false, .. } => LogState::Empty,
            _ => LogState::Repairing,
        });
        self.pilot.iter().zip(stage).for_each(|(pilot, stage)| pilot.announce(stage));
        self.serve_peers(log).await;
    }

    async fn announce_member(&mut self, listens: bool) {
        let member = self.kept.member.as_ref().expect("a member is read before it is announced");
        self.pilot().announce_member(member.owner, &member.boot);
        self.serve_peers(listens.then_some(LogState::Repairing)).await;
    }

    fn withdraw(&mut self, is_withdrawn: bool) {
        self.pilot.iter().for_each(|pilot| pilot.withdraw(is_withdrawn));
    }

    fn warn(&mut self, text: &'static str, field: Option<(&'static str, &str)>) {
        self.logger.warn(text, field.map(|(name, it)| (name, it.into())).as_slice());
    }

    async fn wait(&mut self, reason: String) {
        if let Some(pilot) = &self.pilot {
            pilot.show_starting(reason);
            return pilot.pause().await;
        }
        // A shortage was logged when it was found.
        if self.kept.shortage.as_ref().is_none_or(|it| it.reason != reason) {
            let fields = [("error", reason.into()), ("advice", refusal::STALLED_REPAIR.into())];
            self.logger.warn("the other members cannot send their state yet", &fields);
        }
        self.host.time().sleep(REPAIR_PAUSE).await;
    }

    async fn wait_for_all(&mut self, missing: String) {
        if missing != self.kept.logged_wait {
            let message = "the data directory is empty: waiting for all other members to tell \
                           whether this one has run before; start them, or leave out \
                           --self-repair if this member is new";
            self.logger.warn(message, &[("waiting-for", missing.as_str().into())]);
            self.kept.logged_wait = missing;
        }
        self.host.time().sleep(self.config.node.heartbeat).await;
    }

    fn run(self, voted_until: Term) -> Result<Loaded, Failure> {
        self.disk.before_transition("run")?;
        if let Some(pilot) = &self.pilot {
            pilot.stamp_files(self.disk);
        }
        let member = self.kept.member.expect("a member is read before it runs");
        // A member that has joined in an earlier start must dial its peers, which may still send to its old address.
        let pilot = self.pilot.filter(|_| member.boot.last_entry().1 == Index(0));
        let introduced = self.kept.introduced.map(|(_, cluster)| cluster);
        let introduced = introduced.or_else(|| pilot?.list_with(member.owner));
        member.finish(self.config, introduced, voted_until, &*self.disk, self.logger)
    }

    fn refuse(self, why: StartRefusal) -> Failure {
        refusal::failure(why, self.config)
    }
}

impl<'a> Starter<'a> {
    /// In a box, so that it is compiled here, and not in each runtime.
    fn start(self, seed: u64) -> LocalBoxFuture<'a, Result<Loaded, Failure>> {
        let flags = flags(self.config, self.pilot.is_some());
        Box::pin(start(self, flags, seed))
    }

    /// Has [`load`] open or close the peer ports. Peers without the autopilot are told this.
    async fn serve_peers(&mut self, log: Option<LogState>) {
        if self.announced.replace(log) != log {
            yield_now().await;
            self.opened = self.host.time().now();
        }
    }

    /// Without the autopilot, a member goes on only with its own repair. It leaves a fence for the autopilot's return.
    fn stage(&self) -> Result<StartStage, Failure> {
        let (text, is_marked) = (self.disk.autopilot_note()?, self.disk.is_unsettled());
        match StartStage::decode(text.as_deref(), is_marked) {
            Some(stage) if self.pilot.is_some() || stage.is_repair() => Ok(stage),
            None if self.pilot.is_some() => Err(Failure::new(refusal::DAMAGED_RECORD)),
            _ if is_marked => Ok(StartStage::Repairing),
            Some(StartStage::Fenced(_)) | None => Ok(StartStage::Settled),
            Some(stage) => Ok(stage),
        }
    }

    /// Whether the files in place have come from the quarantine.
    fn holds_copy(&self) -> Result<bool, Failure> {
        Ok(matches!(self.stage()?, StartStage::Unquarantining { .. }))
    }

    /// The ids of the cluster and of the member, if the files name none.
    fn owner(&self) -> (u64, NodeId) {
        match &self.kept.introduced {
            Some((id, cluster)) => (cluster.id, *id),
            None => (self.config.node.cluster_id, self.config.node.id),
        }
    }

    async fn read_files(&mut self) -> Result<Reading, Failure> {
        let (cluster, node) = self.owner();
        let options = FileOptions { cluster, node, ..self.config.files };
        rollback::recover(self.disk, options, self.config, self.logger).await
    }

    async fn examine(
        &mut self,
        reading: Reading,
    ) -> Result<Result<FoundMember, FileDamage>, Failure> {
        let (config, logger) = (self.config, self.logger);
        let Reading::Ready(files) = reading else { return Ok(Err(refusal::UNREADABLE.into())) };
        let (_, recovered, _) = &*files;
        // It would pass for a new member, and become an empty cluster that replaces all others.
        if recovered.checkpoint.is_none() && recovered.entries.is_empty() && self.holds_copy()? {
            return Ok(Err("it holds no data: restore another copy or a backup".into()));
        }
        let member = ReadMember::new(*files, self.owner(), self.disk, config, logger)?;
        if let Some(pilot) = &mut self.pilot {
            pilot.note_files(self.disk, member.rollback.mode(config, &member.boot));
        }
        (self.kept.label.cluster, self.kept.label.last) =
            (member.owner.0, member.boot.last_entry());
        member.compare_with_peers(&self.host.runtime, config, logger).await?;
        let has_foreign_files = self.pilot.as_ref().is_some_and(|pilot| pilot.has_foreign_files());
        Ok(Ok(self.kept.member.insert(member).summary(has_foreign_files)))
    }

    /// Files that could be read differ from the peers', and files that do not belong together have no single owner.
    fn with_owner(&mut self, damage: FileDamage) -> FileDamage {
        let is_unreadable =
            damage.advises_repair && self.kept.label.cluster == 0 && self.disk.check().is_ok();
        FileDamage { owner: is_unreadable.then(|| owner_of_log(self.disk)).flatten(), ..damage }
    }

    async fn prepare(&mut self, source: StateSource) -> Result<FirstFiles, String> {
        let files = match source {
            StateSource::Join { id, cluster, heir_of } => {
                self.show(format!("joining as member {id}"));
                // The term keeps a later start from taking the empty log for an interrupted bootstrap. No leader has it.
                let hard = Some(HardState { term: Term(1), ..HardState::default() });
                let (cluster, write) = (cluster.into(), Write { hard, ..Write::default() });
                FirstFiles { id, cluster, write, heir_of, ..FirstFiles::default() }
            }
            StateSource::Bootstrap { id, cluster, members, backup: None } => {
                self.new_cluster(id, cluster, members, &empty_state())
            }
            StateSource::Bootstrap { id, cluster, members, backup: Some(backup) } => {
                self.show(String::from("restoring a backup"));
                let state =
                    self.autopilot().read_backup(backup).await.map_err(|it| it.to_string())?;
                let state = self.bumped(&state, backup.bump(state.kv.revision())).await?;
                self.new_cluster(id, cluster, members, &state)
            }
        };
        let rollback = self.pilot.as_ref().and_then(|it| it.inherited_rollback(&files.cluster));
        Ok(FirstFiles { rollback, ..files })
    }

    fn new_cluster(
        &self,
        id: NodeId,
        cluster: u64,
        members: BTreeMap<NodeId, Member>,
        state: &Checkpoint,
    ) -> FirstFiles {
        let fields = [
            ("cluster-id", NodeId(cluster).to_string().into()),
            ("members", members.len().into()),
            ("revision", state.kv.revision().into()),
        ];
        self.logger.info("bootstrapping a cluster", &fields);
        let (write, state) = first_state(state, cluster, members);
        let cluster = Arc::clone(&state.cluster);
        FirstFiles { id, cluster, write, state: Some(state), ..FirstFiles::default() }
    }

    async fn bumped(&mut self, state: &Checkpoint, by: u64) -> Result<Checkpoint, String> {
        let bump = async { raised(state, by, &mut *self.disk.spill()?).await };
        bump.await.map_err(|why| format!("cannot raise the revision: {why}"))
    }

    async fn newest_copy(&self) -> Option<u32> {
        Some(outcome(self.disk.quarantine()?.list()).await.ok()?.pop()?.number)
    }

    /// Notes in the copy of this start that the cluster, which has this commit index, continues its history. The proof
    /// says nothing of an older copy.
    async fn label_as_repaired(&self, owner: LogOwner, id: NodeId, commit: Index) -> Option<()> {
        let quarantine = self.disk.quarantine()?;
        let copies = outcome(quarantine.list()).await.ok()?;
        let copy = copies.into_iter().find(|it| Some(it.number) == self.kept.copy)?;
        let label = label_of(&copy).after_repair(owner, id, commit)?;
        outcome(quarantine.relabel(copy.number, label.encode())).await.ok()
    }

    async fn load_copies(&self) {
        if let Some(pilot) = &self.pilot {
            pilot.load_copies(self.disk).await;
        }
    }

    fn pilot(&self) -> &Pilot {
        self.pilot.as_ref().expect("only the autopilot vets and recovers")
    }

    fn autopilot(&self) -> &AutopilotConfig {
        self.config.autopilot.as_ref().expect("only the autopilot restores")
    }

    fn show(&self, activity: String) {
        if let Some(pilot) = &self.pilot {
            pilot.show_starting(activity);
        }
    }
}
