//! The start of a member with the autopilot: its disk gets a state that its cluster wants.
//!
//! ```text
//!   a sound state ─────────────────────────────────────────────────────────────► the member runs
//!   removed, or damaged ─► note ─► files aside ─┐                                     ▲
//!   nothing ─► note with a new id ──────────────┴─► found, join or repair ─► files ─► no note
//! ```
//!
//! No process runs as a member while the disk has the note of a [`Vacancy`]. So each step can be repeated after a
//! crash, with the same id.

use super::Pilot;
use super::exchange::ReportSource;
use super::note::{DiskNote, Vacancy};
use crate::member::initial_state::{InitialState, read};
use crate::member::join::ClusterAnswer;
use crate::member::peer_reports::LogState;
use crate::member::peers::while_serving;
use crate::member::runtime::ServerRuntime;
use crate::member::way_back::{WayBack, has_etcd_files};
use crate::member::{Config, repair};
use crate::peer::headers::PeerIdentity;
use keel_core::autopilot::{
    Admission, Founding, MemberStage, Origin, REVISION_BUMP, Report, Running, Survey, Wait,
    admission, best_survivor, empty_state, founded, successor, wait_for_leader,
};
use keel_core::members::{Cluster, Member};
use keel_core::node::{Named, repaired};
use keel_core::state::Checkpoint;
use keel_core::{NodeId, Write};
use keel_host::disk::Disk;
use keel_host::{Failure, Host, Time};
use keel_wire::files::restore::raised;
use keel_wire::messages::convert::after_whole_log;
use std::collections::BTreeMap;
use std::sync::Arc;

/// For how many seconds after its stop a member may begin a recovery. Later the majority may have been back, and be
/// silent only now.
const CONSENT_SECONDS: u64 = 10;

/// A member's id, with its first write and checkpoint.
type FirstState = (NodeId, (Write, Arc<Checkpoint>));

/// What a start does with a state that it has read.
enum Verdict {
    Run,
    Discard,
    Recover,
}

impl<R: ServerRuntime> Pilot<R> {
    /// Reads the disk, after it has got a state if it had none that can be used.
    pub(in crate::member) async fn load<D: Disk>(
        &mut self,
        config: &Config,
        disk: &mut D,
    ) -> Result<(InitialState, Option<WayBack>), Failure> {
        let (host, logger) = (self.host.runtime.clone(), self.logger.clone());
        let has_consent = self.take_consent(disk)?;
        let note = DiskNote::read(disk)?;
        let vacancy = match self.vacancy(disk, note)? {
            Some(vacancy) => vacancy,
            None => match read(config, &host, disk, &logger).await {
                Ok(found) => match self.judge(config, &found.0, has_consent).await? {
                    Verdict::Run if note.is_none() => return Ok(found),
                    Verdict::Run => return settle(disk).map(|()| found),
                    Verdict::Discard => Vacancy::after_member(self.draw_id()),
                    Verdict::Recover => {
                        drop(found.1);
                        let stage = MemberStage::Recovering;
                        self.exchange.report_from(ReportSource::Starting(stage));
                        let port = self.exchange().before(LogState::Repairing.service());
                        let recovered = self.recover(config, disk, found.0);
                        while_serving(&host, config, &logger, port, recovered).await??;
                        return read(config, &host, disk, &logger).await;
                    }
                },
                Err(failure) if failure.is_damage() && self.has_peers() => {
                    self.wait_for_a_source(config, &failure.to_string()).await?;
                    Vacancy::after_member(self.draw_id())
                }
                Err(failure) => return Err(failure),
            },
        };
        let vacancy = self.vacate(disk, vacancy)?;
        let port = self.exchange().before(LogState::Empty.service());
        let filled = while_serving(&host, config, &logger, port, self.fill(config, disk, vacancy));
        filled.await??;
        read(config, &host, disk, &logger).await
    }

    /// Whether this start is the one for which an operator has agreed to a recovery. No later one is.
    fn take_consent<D: Disk>(&self, disk: &mut D) -> Result<bool, Failure> {
        let is_fresh = match DiskNote::read(disk)? {
            None | Some(DiskNote::Empty(_)) => return Ok(false),
            Some(DiskNote::Recover { at }) => {
                self.host.time().unix().as_secs().abs_diff(at) <= CONSENT_SECONDS
            }
            Some(DiskNote::Recovering { has_void_files }) => {
                undo_recovery(disk, has_void_files)?;
                false
            }
        };
        disk.set_autopilot_note(None)?;
        if !is_fresh {
            self.logger.warn("a recovery was interrupted; ask for it again if it is needed", &[]);
        }
        Ok(is_fresh)
    }

    fn has_peers(&self) -> bool {
        self.settings.peers.iter().any(|url| *url != self.exchange.url)
    }

    /// What is known of a disk that has no state.
    fn vacancy<D: Disk>(
        &mut self,
        disk: &mut D,
        note: Option<DiskNote>,
    ) -> Result<Option<Vacancy>, Failure> {
        Ok(match note {
            Some(DiskNote::Empty(vacancy)) if vacancy.has_void_files => Some(vacancy),
            // An operator may have put files there since.
            Some(DiskNote::Empty(vacancy)) => (!has_files(disk)?).then_some(vacancy),
            // `--self-repair` was at work.
            _ if disk.is_unsettled() => Some(Vacancy::after_member(self.draw_id())),
            _ if has_files(disk)? => None,
            _ => Some(Vacancy { id: self.draw_id(), has_served: false, has_void_files: false }),
        })
    }

    /// Asks the others once, so that a member whose cluster was replaced never runs beside the new one.
    async fn judge(
        &mut self,
        config: &Config,
        found: &InitialState,
        has_consent: bool,
    ) -> Result<Verdict, Failure> {
        let id = found.node_config.id;
        let stored = found.boot.checkpoint.as_ref().map(|state| state.cluster.clone());
        let cluster = Cluster { id: found.node_config.cluster_id, ..stored.unwrap_or_default() };
        let committed = found.boot.checkpoint.as_ref().and_then(|state| state.auth.declaration());
        self.follow_state(&cluster, committed);
        let last = found.boot.entries.last().map(|entry| (entry.term, entry.index));
        let last = last.or(found.boot.checkpoint.as_ref().map(|state| (state.term, state.index)));
        let running = Running { id, cluster, last: last.unwrap_or_default(), ..Running::default() };
        self.exchange.report_from(ReportSource::Starting(MemberStage::Running(running)));
        let survey = self.survey(None).await;
        if let Some(witness) = survey.knows_removed(id) {
            self.log_removal(&survey, witness);
            return Ok(Verdict::Discard);
        }
        if found.boot.is_corrupt(id) && self.has_peers() {
            self.wait_for_a_source(config, "the cluster found this member's state corrupt").await?;
            return Ok(Verdict::Discard);
        }
        if let Some(original) = survey.original() {
            let fields = [("original", original.as_str().into())];
            self.logger.warn("this data directory is a copy of another member's", &fields);
            return Ok(Verdict::Discard);
        }
        // Others may be back since the operator has agreed.
        let is_best = best_survivor(&survey) == Some(&survey.me);
        if has_consent && !is_best {
            self.logger.warn("not recovering: the survivors have changed", &[]);
        }
        Ok(if has_consent && is_best { Verdict::Recover } else { Verdict::Run })
    }

    /// Leaves damaged files where an operator looks for them, as long as they may be the best that is left.
    async fn wait_for_a_source(&mut self, config: &Config, damage: &str) -> Result<(), Failure> {
        self.logger.warn("this member's data is damaged", &[("error", damage.into())]);
        self.exchange.report_from(ReportSource::Starting(MemberStage::Damaged));
        let (host, logger) = (self.host.runtime.clone(), self.logger.clone());
        let port = self.exchange().before(LogState::Repairing.service());
        let wait = async {
            loop {
                let survey = self.survey(None).await;
                if survey.reports.values().any(Report::may_be_led) {
                    return;
                }
                self.show(&survey, None, wait_for_leader(&survey).to_string());
                self.pause().await;
            }
        };
        while_serving(&host, config, &logger, port, wait).await
    }

    /// Makes the id durable, and puts aside the files that do not count.
    fn vacate<D: Disk>(&self, disk: &mut D, vacancy: Vacancy) -> Result<Vacancy, Failure> {
        if vacancy.has_void_files && has_files(disk)? {
            DiskNote::Empty(vacancy).write(disk)?;
            self.set_aside(disk)?;
        }
        let vacancy = Vacancy { has_void_files: false, ..vacancy };
        DiskNote::Empty(vacancy).write(disk)?;
        self.report_empty(vacancy, false);
        Ok(vacancy)
    }

    fn set_aside<D: Disk>(&self, disk: &mut D) -> Result<(), Failure> {
        let aside = disk.set_aside()?;
        self.logger.warn("put the files of this member aside", &[("path", aside.into())]);
        Ok(())
    }

    fn report_empty(&self, Vacancy { id, has_served, .. }: Vacancy, is_fetching: bool) {
        let stage = MemberStage::Empty { id, has_served, is_fetching };
        self.exchange.report_from(ReportSource::Starting(stage));
    }

    /// Waits until the cluster takes this member, or is founded, and writes its first state.
    async fn fill<D: Disk>(
        &mut self,
        config: &Config,
        disk: &mut D,
        mut vacancy: Vacancy,
    ) -> Result<(), Failure> {
        let began = self.host.time().now();
        loop {
            // Members that are not declared here may have the data, and are only known once they have called.
            let has_listened = self.host.time().now().since(began) >= self.round();
            let survey = self.survey(None).await;
            let attempt = match admission(vacancy.id, &survey, self.settings.may_found_alone) {
                Admission::Wait(wait) => Err(wait.to_string()),
                Admission::DrawId => {
                    let id = self.draw_id();
                    vacancy = self.vacate(disk, Vacancy { id, ..vacancy })?;
                    continue;
                }
                Admission::Found(_) if !has_listened => Err(Wait::Callers.to_string()),
                Admission::Found(founding) => self.found(disk, &survey, vacancy, founding).await,
                Admission::Join { from, source, cluster } => {
                    self.begin_fetch(
                        &survey,
                        vacancy,
                        format!("joining, with the state of {from}"),
                    );
                    self.join(config, disk, (cluster, vacancy.id), (source, &from)).await
                }
                Admission::Repair { id, cluster } => {
                    self.begin_fetch(&survey, vacancy, format!("being repaired as member {id}"));
                    let remote = ClusterAnswer { cluster: cluster.id, members: cluster.members };
                    let state = repair::fetch_as(&self.host, disk, config, id, &remote).await;
                    state
                        .map(|state| (id, state))
                        .map_err(|why| format!("waiting to be repaired: {why}"))
                }
            };
            match attempt {
                Ok(state) => return self.store(config, disk, vacancy, state).await,
                Err(activity) => self.show(&survey, None, activity),
            }
            self.report_empty(vacancy, false);
            self.pause().await;
        }
    }

    fn begin_fetch(&self, survey: &Survey, vacancy: Vacancy, activity: String) {
        self.report_empty(vacancy, true);
        self.show(survey, None, activity);
    }

    async fn join<D: Disk>(
        &self,
        config: &Config,
        disk: &mut D,
        (cluster, id): (u64, NodeId),
        (source, url): (NodeId, &str),
    ) -> Result<FirstState, String> {
        let peer_urls = config.advertise_peer_urls.clone().into();
        let me = PeerIdentity { cluster, member: id, peer_urls };
        let state = repair::copy_state(&self.host, disk, &me, source, url).await;
        let state = state.map_err(|why| format!("waiting for the state of {url}: {why}"))?;
        // It has never voted, so it needs nobody's term.
        Ok((id, repaired(id, state, &Named::default())?))
    }

    async fn found<D: Disk>(
        &mut self,
        disk: &mut D,
        survey: &Survey,
        vacancy: Vacancy,
        founding: Founding,
    ) -> Result<FirstState, String> {
        let (archive, may_restore) = (self.settings.archive.clone(), self.settings.may_restore);
        let unread = |why| format!("waiting for the archive: {why}");
        let is_archived = match &archive {
            Some(archive) => archive.holds_data().await.map_err(unread)?,
            None => false,
        };
        let origin = founding.origin(is_archived, may_restore).map_err(|wait| wait.to_string())?;
        if may_restore && origin == Origin::Empty {
            self.logger.warn("the archive is empty: there is nothing to restore", &[]);
        }
        let state = match archive.filter(|_| origin == Origin::Archive) {
            Some(archive) => {
                self.begin_fetch(survey, vacancy, String::from("restoring the archive"));
                let state = archive.newest_state().await.map_err(unread)?;
                bumped(disk, &state).await.map_err(|why| unread(why.to_string()))?
            }
            None => empty_state(),
        };
        Ok((vacancy.id, self.new_cluster(&state, founding.members)))
    }

    /// Makes a cluster of this member alone, with all that its log holds: that may have been acknowledged.
    async fn recover<D: Disk>(
        &mut self,
        config: &Config,
        disk: &mut D,
        found: InitialState,
    ) -> Result<(), Failure> {
        let state = bumped(disk, &after_whole_log(&found.boot, found.node_config.id)).await?;
        drop(found);
        let id = self.draw_id();
        let state = self.new_cluster(&state, successor(id, &self.exchange.url));
        DiskNote::Recovering { has_void_files: false }.write(disk)?;
        self.set_aside(disk)?;
        DiskNote::Recovering { has_void_files: true }.write(disk)?;
        repair::write_state(disk, config, id, state).await?;
        settle(disk)
    }

    fn new_cluster(
        &mut self,
        state: &Checkpoint,
        members: BTreeMap<NodeId, Member>,
    ) -> (Write, Arc<Checkpoint>) {
        let id = self.draw_id();
        let fields = [
            ("cluster-id", id.to_string().into()),
            ("members", members.len().into()),
            ("revision", state.kv.revision().into()),
        ];
        self.logger.info("founding a cluster", &fields);
        founded(state, id.0, members)
    }

    /// Writes the first state.
    async fn store<D: Disk>(
        &self,
        config: &Config,
        disk: &mut D,
        vacancy: Vacancy,
        (id, state): FirstState,
    ) -> Result<(), Failure> {
        self.report_empty(vacancy, true);
        DiskNote::Empty(Vacancy { has_void_files: true, ..vacancy }).write(disk)?;
        repair::write_state(disk, config, id, state).await?;
        settle(disk)
    }
}

/// Gives a member its files back after an interrupted recovery: they are the best that its cluster has left.
fn undo_recovery<D: Disk>(disk: &mut D, has_void_files: bool) -> Result<(), Failure> {
    if has_void_files {
        disk.remove_own_files()?;
        DiskNote::Recovering { has_void_files: false }.write(disk)?;
    }
    disk.take_back()?;
    if disk.is_unsettled() {
        disk.settled()?;
    }
    Ok(())
}

/// Records that the files count.
fn settle<D: Disk>(disk: &mut D) -> Result<(), Failure> {
    if disk.is_unsettled() {
        disk.settled()?;
    }
    Ok(disk.set_autopilot_note(None)?)
}

/// Whether there is anything of a member, sound or not.
fn has_files<D: Disk>(disk: &mut D) -> Result<bool, Failure> {
    Ok(!disk.list()?.is_empty() || has_etcd_files(disk)? || disk.check().is_err())
}

async fn bumped<D: Disk>(disk: &mut D, state: &Checkpoint) -> Result<Checkpoint, Failure> {
    let fail = |why: String| Failure::new(format!("cannot raise the revision: {why}"));
    let mut spill = disk.spill().map_err(|error| fail(error.to_string()))?;
    raised(state, REVISION_BUMP, &mut *spill).await.map_err(|error| fail(error.to_string()))
}
