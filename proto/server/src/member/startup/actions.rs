//! Executes the actions of the start-up state machine, which is in `core/src/startup`.

mod read;
mod refusal;
mod room;

pub use read::InitialState;

use super::failure::AttemptError;
use super::{join, peer_reports, rejoin};
use crate::member::autopilot::{PeerHost, Pilot, label_files, label_of, outcome};
use crate::member::config::{AutopilotConfig, Config, InitialMembership};
use crate::member::links::member_list;
use crate::member::listen::peers::EarlyPorts;
use crate::member::rollback::{self, PendingImport, Reading, RollbackRunner, has_etcd_files};
use crate::member::storage::{owner_of_log, record};
use futures_util::future::LocalBoxFuture;
use keel_core::autopilot::{
    CopyLabel, Descent, MemberStage, QuarantineReason, empty_state, first_state, revision_bump,
    successor,
};
use keel_core::disk::File;
use keel_core::members::Cluster;
use keel_core::planner::FileOptions;
use keel_core::startup::{
    DirContents, FileDamage, LogState, StartAction, StartEvent, StartFlags, StartMachine,
    StartPhase, StartStage, StateSource,
};
use keel_core::state::Checkpoint;
use keel_core::wal::LogOwner;
use keel_core::{HardState, Index, Instant, NodeId, Planner, Term, Write};
use keel_host::storage::{Storage, install};
use keel_host::{Failure, Host, Logger, Time};
use keel_wire::files::restore::raised;
use keel_wire::messages::convert::after_whole_log;
use read::ReadMember;
use room::RoomShortage;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

/// The pause between two attempts at a repair.
const REPAIR_PAUSE: Duration = Duration::from_secs(1);

/// What a member's first files get.
struct FirstFiles {
    id: NodeId,
    write: Write,
    origin: Origin,
}

enum Origin {
    /// The first state of a new cluster.
    Bootstrap(Arc<Checkpoint>),
    /// No state: the member joins this cluster, which has reached this commit index.
    Join(Cluster, Index),
}

impl FirstFiles {
    /// The term keeps a later start from taking the empty log for an interrupted bootstrap. No leader has it.
    fn of_join(id: NodeId, cluster: Cluster, commit: Index) -> FirstFiles {
        let hard = Some(HardState { term: Term(1), ..HardState::default() });
        FirstFiles {
            id,
            write: Write { hard, ..Write::default() },
            origin: Origin::Join(cluster, commit),
        }
    }

    fn cluster(&self) -> &Cluster {
        match &self.origin {
            Origin::Bootstrap(state) => &state.cluster,
            Origin::Join(cluster, _) => cluster,
        }
    }
}

/// Runs the machine to its end.
pub(in crate::member) async fn load(
    config: &Config,
    host: &PeerHost,
    pilot: Option<&mut Pilot>,
    seed: u64,
    ports: &impl EarlyPorts,
    disk: &mut dyn Storage,
    logger: &Logger,
) -> Result<(InitialState, Option<RollbackRunner>), Failure> {
    // The node draws from the same seed.
    let mut machine = StartMachine::new(flags(config, pilot.is_some()), !seed);
    let exchange = pilot.as_ref().map(|pilot| pilot.exchange());
    let mut starter = Starter { config, host, pilot, disk, logger, kept: Kept::default() };
    let mut announced = None;
    let voted_until = loop {
        let service = announced.map(member_list::service).map(|service| match exchange.clone() {
            Some(exchange) => exchange.before(service),
            None => service,
        });
        let steps = starter.drive_boxed(&mut machine, announced);
        let flow = match service {
            Some(service) => ports.while_serving(config, logger, service, steps).await?,
            None => steps.await,
        };
        match flow? {
            ControlFlow::Continue(next) => announced = next,
            ControlFlow::Break(term) => break term,
        }
    };
    if let Some(pilot) = &starter.pilot {
        pilot.stamp_files(starter.disk);
    }
    let Kept { member, introduced, .. } = starter.kept;
    member.expect("a member is read before it runs").finish(
        config,
        introduced,
        voted_until,
        &*starter.disk,
        logger,
    )
}

fn flags(config: &Config, has_autopilot: bool) -> StartFlags {
    let autopilot = config.autopilot.as_ref().filter(|_| has_autopilot);
    StartFlags {
        initial: peer_reports::initial_flags(config),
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
    kept: Kept,
}

/// What one action leaves for a later one.
#[derive(Default)]
struct Kept {
    /// This member's id in the existing cluster that it joins.
    introduced: Option<(NodeId, Cluster)>,
    import: Option<Box<PendingImport>>,
    member: Option<ReadMember>,
    fetched: Option<FirstFiles>,
    /// Why the last fetch has failed, if it was for lack of disk space.
    shortage: Option<RoomShortage>,
    /// What the files in place hold, if they were read.
    label: CopyLabel,
    /// Whether they have come from the quarantine.
    is_copy: bool,
    /// [`StartMachine::known_owner`].
    known_owner: Option<LogOwner>,
    quarantine: String,
    logged_wait: String,
}

impl Starter<'_> {
    /// In a box, so that it is compiled here, and not in each runtime.
    fn drive_boxed<'a>(
        &'a mut self,
        machine: &'a mut StartMachine,
        announced: Option<LogState>,
    ) -> LocalBoxFuture<'a, Result<ControlFlow<Term, Option<LogState>>, Failure>> {
        Box::pin(self.drive(machine, announced))
    }

    /// Executes actions until the member runs, or its peer ports must say something else.
    async fn drive(
        &mut self,
        machine: &mut StartMachine,
        announced: Option<LogState>,
    ) -> Result<ControlFlow<Term, Option<LogState>>, Failure> {
        let (began, mut event) = (self.host.time().now(), StartEvent::Done);
        loop {
            let (phase, action) = machine.step(std::mem::replace(&mut event, StartEvent::Done));
            self.disk.before_transition((phase, action.name()))?;
            self.kept.known_owner = machine.known_owner();
            match action {
                StartAction::Inspect => event = self.inspect().await?,
                StartAction::Read => {
                    event = self.read().await.or_else(|it| self.damage_with_owner(it))?
                }
                StartAction::Import => event = self.import().await.or_else(damage)?,
                StartAction::Ask => {
                    event = self.ask(phase, began).await;
                    if matches!(phase, StartPhase::Repairing | StartPhase::Vacant) {
                        self.make_room_for_repair(&event).await;
                    }
                    if let Some(pilot) = &self.pilot {
                        pilot.pass_requests_to(machine);
                    }
                }
                StartAction::Enroll => event = self.enroll().await?,
                StartAction::CheckArchive => event = self.check_archive().await,
                StartAction::Propose(proposal) => {
                    let sent =
                        rejoin::propose(self.host, self.config, &proposal, self.logger).await;
                    event = sent.map_or_else(StartEvent::Failed, |()| StartEvent::Done);
                }
                StartAction::Withdraw(is_withdrawn) => {
                    self.pilot.iter().for_each(|pilot| pilot.withdraw(is_withdrawn))
                }
                StartAction::Fetch(source) => event = self.fetch_if_it_fits(phase, source).await?,
                StartAction::Install => self.install(phase).await?,
                StartAction::Record(stage) => record(self.disk, stage)?,
                StartAction::Quarantine(reason) => self.quarantine(reason).await?,
                StartAction::Unquarantine(None) => self.disk.take_back(None)?,
                StartAction::Unquarantine(Some(copy)) => {
                    // While it reads the copy, peers must not take it for empty.
                    self.announce(MemberStage::Recovering);
                    self.disk.take_back(Some(copy))?;
                    self.kept.is_copy = true;
                }
                StartAction::Discard => self.disk.remove_own_files()?,
                StartAction::AnnounceMember { listens } => {
                    self.announce_member();
                    let next = listens.then_some(LogState::Repairing);
                    if next != announced {
                        return Ok(ControlFlow::Continue(next));
                    }
                }
                StartAction::Announce(stage) => {
                    let next = stage.map(|stage| self.announce(stage));
                    if next != announced {
                        return Ok(ControlFlow::Continue(next));
                    }
                }
                StartAction::Warn(text, field) => {
                    self.logger.warn(text, field.map(|(name, it)| (name, it.into())).as_slice());
                }
                StartAction::Wait(reason) => self.wait(phase, reason).await,
                StartAction::Run(voted_until) => return Ok(ControlFlow::Break(voted_until)),
                StartAction::Refuse(why) => return Err(refusal::failure(why, self.config)),
            }
        }
    }

    async fn inspect(&mut self) -> Result<StartEvent, Failure> {
        let stage = self.stage()?;
        if let Some(pilot) = &self.pilot {
            pilot.load_copies(self.disk).await;
        }
        let files = self.disk.list()?;
        let has_log = files.iter().any(|(file, _)| matches!(file, File::Segment(_)));
        let contents = if has_log || has_etcd_files(self.disk)? {
            if has_log || self.disk.is_unsettled() {
                DirContents::Member
            } else {
                DirContents::EtcdFiles
            }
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
        Ok(StartEvent::Inspected { stage, contents, now: self.host.time().unix().as_secs() })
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

    async fn read(&mut self) -> Result<StartEvent, Failure> {
        let (config, logger) = (self.config, self.logger);
        let (cluster, node) = match &self.kept.introduced {
            Some((id, cluster)) => (cluster.id, *id),
            None => (config.node.cluster_id, config.node.id),
        };
        let options = FileOptions { cluster, node, ..config.files };
        let files = match rollback::recover(self.disk, options, config, logger).await? {
            Reading::Ready(files) => *files,
            Reading::NeedsImport(import) => {
                self.kept.import = Some(import);
                return Ok(StartEvent::NeedsImport);
            }
        };
        let (_, recovered, _) = &files;
        // It would pass for a new member, and become an empty cluster that replaces all others.
        if self.kept.is_copy && recovered.checkpoint.is_none() && recovered.entries.is_empty() {
            return Ok(StartEvent::Damaged(
                "it holds no data: restore another copy or a backup".into(),
            ));
        }
        let member = ReadMember::new(files, (cluster, node), self.disk, config, logger)?;
        if let Some(pilot) = &mut self.pilot {
            pilot.check_stamp(self.disk);
            pilot.announce_rollback(member.rollback.mode(config, &member.boot));
        }
        (self.kept.label.cluster, self.kept.label.last) =
            (member.owner.0, member.boot.last_entry());
        member.compare_with_peers(&self.host.runtime, config, logger).await?;
        Ok(StartEvent::Intact(self.kept.member.insert(member).summary()))
    }

    /// Files that could be read differ from the peers', and files that do not belong together have no single owner.
    fn damage_with_owner(&mut self, failure: Failure) -> Result<StartEvent, Failure> {
        let damage = failure.into_damage()?;
        let is_unreadable =
            damage.advises_repair && self.kept.label.cluster == 0 && self.disk.check().is_ok();
        let owner = is_unreadable.then(|| owner_of_log(self.disk)).flatten();
        Ok(StartEvent::Damaged(FileDamage { owner, ..damage }))
    }

    async fn import(&mut self) -> Result<StartEvent, Failure> {
        let import = self.kept.import.take().expect("a read has asked for it");
        import.run(self.disk, self.config, self.logger).await.map(|()| StartEvent::Done)
    }

    async fn ask(&mut self, phase: StartPhase, began: Instant) -> StartEvent {
        let Some(pilot) = &mut self.pilot else {
            return StartEvent::Reports(peer_reports::ask_all(self.host, self.config, phase).await);
        };
        pilot.ask(began).await
    }

    async fn enroll(&mut self) -> Result<StartEvent, Failure> {
        let (host, config) = (&self.host.runtime, self.config);
        if config.initial == InitialMembership::New {
            let entry = join::entry_in_new(host, config, self.logger).await;
            return Ok(StartEvent::Enrolled(config.node.id, entry));
        }
        let (id, cluster) = self.kept.introduced.insert(join::existing(host, config).await?);
        Ok(StartEvent::Enrolled(*id, cluster.members.get(id).cloned()))
    }

    async fn check_archive(&self) -> StartEvent {
        let listing = self.autopilot().list_backups(self.host.time().unix()).await;
        listing.map_or_else(|wait| StartEvent::Failed(wait.to_string()), StartEvent::Archive)
    }

    fn autopilot(&self) -> &AutopilotConfig {
        self.config.autopilot.as_ref().expect("only the autopilot restores")
    }

    async fn fetch(&mut self, source: StateSource) -> Result<FirstFiles, AttemptError> {
        let config = self.config;
        // Its memory is needed for the new state.
        let former =
            self.kept.member.take().filter(|_| matches!(source, StateSource::Recover { .. }));
        let (id, cluster, members, state) = match source {
            StateSource::Join { id, cluster, commit } => {
                self.show(format!("joining as member {id}"));
                return Ok(FirstFiles::of_join(id, cluster, commit));
            }
            StateSource::Bootstrap { id, cluster, members } => {
                (id, cluster, members, empty_state())
            }
            StateSource::Restore { id, cluster, members, backup } => {
                self.show(String::from("restoring a backup"));
                let state =
                    self.autopilot().read_backup(backup).await.map_err(AttemptError::transient)?;
                let bump = backup.bump(state.kv.revision());
                let state = bumped(self.disk, &state, bump).await;
                (id, cluster, members, state.map_err(AttemptError::transient)?)
            }
            StateSource::Recover { id, cluster } => {
                let ReadMember { boot, owner, .. } = former.expect("the survivor was read");
                let mut state = Checkpoint::clone(&after_whole_log(&boot, owner.1));
                if self.kept.is_copy {
                    // It also succeeds the clusters that came after it.
                    let later = self.pilot.iter().flat_map(|pilot| pilot.known_clusters());
                    let marked = later.flat_map(|id| [id, Descent::Recovery.mark(id)]);
                    Arc::make_mut(&mut state.cluster).removed.extend(marked);
                }
                Descent::Recovery.record(&mut state);
                self.kept.label.successor = cluster;
                let bump = revision_bump(state.kv.revision(), self.reached_revision());
                let state = bumped(self.disk, &state, bump).await;
                let members = successor(id, &config.advertise_peer_urls[0]);
                (id, cluster, members, state?)
            }
        };
        let fields = [
            ("cluster-id", NodeId(cluster).to_string().into()),
            ("members", members.len().into()),
            ("revision", state.kv.revision().into()),
        ];
        self.logger.info("bootstrapping a cluster", &fields);
        let (write, state) = first_state(&state, cluster, members);
        Ok(FirstFiles { id, write, origin: Origin::Bootstrap(state) })
    }

    async fn install(&mut self, phase: StartPhase) -> Result<(), Failure> {
        let files = self.kept.fetched.take().expect("the files were prepared");
        let options =
            FileOptions { cluster: files.cluster().id, node: files.id, ..self.config.files };
        let heir = self.pilot.as_ref().filter(|_| self.config.way_back.is_none());
        let rollback = heir.and_then(|pilot| pilot.inherited_rollback(phase, files.cluster()));
        let state = match files.origin {
            Origin::Bootstrap(state) => Some(state),
            Origin::Join(cluster, commit) => {
                // If this fails, the copy is merely never deleted.
                self.label_as_repaired(files.id, commit).await;
                let fields = [("local-member-id", files.id.to_string().into())];
                self.logger.info("joining the cluster with an empty log", &fields);
                self.kept.introduced = Some((files.id, cluster));
                None
            }
        };
        install(self.disk, Planner::create(options), files.write, state).await?;
        if let Some(minor) = rollback {
            rollback::inherit(self.disk, minor)?;
        }
        if let Some(pilot) = self.pilot.as_ref().filter(|_| self.kept.known_owner.is_some()) {
            pilot.load_copies(self.disk).await;
        }
        Ok(())
    }

    /// Notes in the newest copy that the cluster, which has this commit index, continues its history.
    async fn label_as_repaired(&self, id: NodeId, commit: Index) -> Option<()> {
        let owner = self.kept.known_owner.filter(|_| !self.kept.quarantine.is_empty())?;
        let quarantine = self.disk.quarantine()?;
        let copy = outcome(quarantine.list()).await.ok()?.pop()?;
        let label = label_of(&copy).after_repair(owner, id, commit)?;
        outcome(quarantine.relabel(copy.number, label.encode())).await.ok()
    }

    async fn quarantine(&mut self, reason: Option<QuarantineReason>) -> Result<(), Failure> {
        let label = std::mem::take(&mut self.kept.label);
        if let Some(reason) = reason {
            let reached = self.reached_revision();
            label_files(self.disk, CopyLabel { reason, reached, ..label }, self.logger);
        }
        self.kept.member = None;
        self.kept.quarantine = self.disk.set_aside()?;
        if !self.kept.quarantine.is_empty() {
            let fields = [("path", self.kept.quarantine.as_str().into())];
            self.logger.warn("quarantined this member's files", &fields);
        }
        if let Some(pilot) = &self.pilot {
            pilot.load_copies(self.disk).await;
        }
        Ok(())
    }

    fn reached_revision(&self) -> i64 {
        self.pilot.as_ref().map_or(0, |pilot| pilot.reached_revision())
    }

    /// Returns what peers without the autopilot are told.
    fn announce(&self, stage: MemberStage) -> LogState {
        let may_be_new = matches!(stage, MemberStage::Empty { has_served: false, .. });
        if let Some(pilot) = &self.pilot {
            pilot.announce(stage);
        }
        if may_be_new { LogState::Empty } else { LogState::Repairing }
    }

    fn announce_member(&self) {
        let member = self.kept.member.as_ref().expect("a member is read before it is announced");
        self.pilot.iter().for_each(|pilot| pilot.announce_member(member.owner, &member.boot));
    }

    fn show(&self, activity: String) {
        if let Some(pilot) = &self.pilot {
            pilot.show_starting(activity);
        }
    }

    async fn wait(&mut self, phase: StartPhase, reason: String) {
        if let Some(pilot) = &self.pilot {
            pilot.show_starting(reason);
            return pilot.pause().await;
        }
        if phase != StartPhase::Probing {
            // A shortage was logged when it was found.
            if self.kept.shortage.as_ref().is_none_or(|it| it.reason != reason) {
                let fields = [("error", reason.into()), ("advice", refusal::STALLED_REPAIR.into())];
                self.logger.warn("the other members cannot send their state yet", &fields);
            }
            return self.host.time().sleep(REPAIR_PAUSE).await;
        }
        if reason != self.kept.logged_wait {
            let message = "the data directory is empty: waiting for all other members to tell \
                           whether this one has run before; start them, or leave out \
                           --self-repair if this member is new";
            self.logger.warn(message, &[("waiting-for", reason.as_str().into())]);
            self.kept.logged_wait = reason;
        }
        self.host.time().sleep(self.config.node.heartbeat).await;
    }
}

/// Damage is for the machine to judge. Any other failure ends the start, and no file is replaced.
fn damage(failure: Failure) -> Result<StartEvent, Failure> {
    failure.into_damage().map(StartEvent::Damaged)
}

async fn bumped(
    disk: &mut dyn Storage,
    state: &Checkpoint,
    by: u64,
) -> Result<Checkpoint, Failure> {
    let bump = async { raised(state, by, &mut *disk.spill()?).await };
    bump.await.map_err(|why| Failure::new(format!("cannot raise the revision: {why}")))
}
