//! One member: its process, its disk and its log.

use super::RealRun;
use super::host::freezer::{DiskLayer, FreezableDisk};
use super::host::process::spawn_background;
use super::host::scratch::ScratchDir;
use super::host::syncs::{self, SyncFault};
use super::host::volumes::TmpfsVolume;
use super::server::{ServerKind, without_settings};
use super::server_log::{ServerLog, role_change};
use super::support::Mechanism;
use crate::language::Tuning;
use crate::machine::faults::MemberFaults;
use crate::machine::member::name;
use crate::machine::random::Random;
use keel_load::child::OwnedProcess;
use keel_load::process::{Launch, Usage, free_addr};
use rustix::process::Signal;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::mpsc::Sender;
use std::time::Instant;

/// A member's place in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Seat {
    Spare,
    Learner,
    Voter,
    Removed,
}

/// A member's port for clients or for peers.
#[derive(Clone, Debug)]
pub(super) struct RelayedPort {
    /// Where the relay listens.
    pub(super) advertised: String,
    /// Where the member listens.
    pub(super) direct: String,
}

impl RelayedPort {
    fn new() -> io::Result<RelayedPort> {
        Ok(RelayedPort { advertised: free_addr()?, direct: free_addr()? })
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.advertised)
    }
}

/// What ends with a member's process.
struct MemberProcess {
    process: OwnedProcess,
    sync_faults: Option<Sender<SyncFault>>,
    has_failed_disk: bool,
    is_stopped: bool,
    is_terminating: bool,
    leads_in: Option<u64>,
}

pub(super) struct RealMember {
    at: usize,
    pub(super) client: RelayedPort,
    pub(super) peer: RelayedPort,
    pub(super) seat: Seat,
    /// Whether an action has given it a reason to exit.
    pub(super) may_exit: bool,
    /// When it exited by itself, unless it was started or killed since.
    pub(super) exited: Option<Instant>,
    running: Option<MemberProcess>,
    /// Whether the next process starts when that one has stopped.
    is_restarting: bool,
    /// The scenario's flags for its next start.
    flags: Tuning,
    dir: PathBuf,
    volume: Option<TmpfsVolume>,
    volume_size: Option<u64>,
    freezable: Option<FreezableDisk>,
    log: ServerLog,
    random: Random,
}

impl RealMember {
    pub(super) fn new(at: usize, run: &RealRun, dir: &Path, logs: &Path) -> io::Result<Self> {
        let freezable =
            run.need_at(Mechanism::Freezer, at).map(|_| FreezableDisk::mount()).transpose()?;
        let dir = freezable.as_ref().map_or_else(|| dir.to_owned(), FreezableDisk::path);
        let (dir, knobs) = (dir.join(name(at)), &run.scenario.knobs);
        fs::create_dir(&dir)?;
        let volume = run.need_at(Mechanism::Volumes, at).map(|_| TmpfsVolume::mount(&dir));
        Ok(RealMember {
            at,
            client: RelayedPort::new()?,
            peer: RelayedPort::new()?,
            seat: if (at as u64) < knobs.members { Seat::Voter } else { Seat::Spare },
            may_exit: false,
            exited: None,
            running: None,
            is_restarting: false,
            flags: run.scenario.flags.clone(),
            dir,
            volume: volume.transpose()?,
            volume_size: None,
            freezable,
            log: ServerLog::create(&logs.join(name(at)).with_extension("log"))?,
            random: Random::stream(knobs.seed, &format!("rollback {at}")),
        })
    }

    pub(super) fn is_listed(&self) -> bool {
        matches!(self.seat, Seat::Voter | Seat::Learner)
    }

    pub(super) fn can_start(&self) -> bool {
        self.is_listed() && (self.running.is_none() || self.is_terminating())
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.running.as_ref().map(|running| running.process.id())
    }

    /// The term in which it takes itself for the leader.
    pub(super) fn leads_in(&self) -> Option<u64> {
        self.running.as_ref()?.leads_in
    }

    /// Starts the process, with `cluster` as its `--initial-cluster`.
    pub(super) fn start(
        &mut self,
        run: &RealRun,
        cluster: String,
        scratch: &ScratchDir,
        faults: MemberFaults,
    ) -> io::Result<()> {
        let mut command = self.launch(run, cluster).command();
        without_settings(&mut command).stdin(scratch.guard()?);
        command.stdout(self.log.writer()?).stderr(self.log.writer()?);
        if run.servers.of(self.at).kind != ServerKind::Etcd {
            command.env("GOMAXPROCS", run.scenario.knobs.shards.to_string());
            // Released versions ignore the variable, and would refuse the flag. A server refuses both together.
            if self.flags.value("leader-priority").is_none() {
                let priority = run.scenario.knobs.leader_priority(self.at);
                command.env("ETCD_LEADER_PRIORITY", priority.to_string());
            }
        }
        let (process, sync_faults) = match run.need_at(Mechanism::Syncs, self.at) {
            Some(_) => syncs::spawn(command, sync_fault(faults)).map(|(it, to)| (it, Some(to)))?,
            None => (spawn_background(command)?, None),
        };
        (self.exited, self.is_restarting) = (None, false);
        self.log.forget_error();
        self.running = Some(MemberProcess {
            process,
            sync_faults,
            has_failed_disk: false,
            is_stopped: false,
            is_terminating: false,
            leads_in: None,
        });
        Ok(())
    }

    fn launch(&mut self, run: &RealRun, cluster: String) -> Launch {
        let (server, knobs) = (run.servers.of(self.at), &run.scenario.knobs);
        let mut extra = server.flags(&run.scenario);
        extra.extend([
            format!("--listen-client-urls=http://{}", self.client.direct),
            format!("--listen-peer-urls=http://{}", self.peer.direct),
            String::from("--log-level=info"),
        ]);
        if server.kind != ServerKind::Etcd {
            if self.random.happens(knobs.rollback) {
                extra.push(String::from("--way-back=3.7"));
            } else if self.random.happens(knobs.rollback / 3) {
                extra.push(String::from("--way-back=off"));
            }
        }
        extra.extend(server.words(&self.flags).0);
        extra.extend(run.flags.of(server.kind));
        let (client, peer) = (&self.client.advertised, &self.peer.advertised);
        Launch {
            cluster,
            state: if (self.at as u64) < knobs.members { "new" } else { "existing" },
            extra,
            under: self.volume.as_ref().map(TmpfsVolume::enter).unwrap_or_default(),
            ..Launch::at(&name(self.at), &server.path, &self.dir, client, peer)
        }
    }

    /// A process cannot die while it waits for a frozen disk, so this thaws the disk until the next
    /// [`RealMember::apply_disk_faults`].
    pub(super) fn kill(&mut self) -> io::Result<()> {
        if let Some(running) = &self.running {
            running.process.signal(Signal::KILL);
        }
        self.freezable.as_mut().map_or(Ok(()), FreezableDisk::thaw)?;
        (self.running, self.exited, self.is_restarting) = (None, None, false);
        Ok(())
    }

    /// Asks the process to stop gracefully.
    pub(super) fn terminate(&mut self) {
        self.is_restarting = false;
        if let Some(running) = self.running.as_mut().filter(|it| !it.is_terminating) {
            running.process.signal(Signal::TERM);
            running.is_terminating = true;
        }
    }

    /// Asks the process to stop gracefully, for a start with these further flags.
    pub(super) fn restart(&mut self, flags: Option<&Tuning>) {
        if let Some(flags) = flags {
            self.flags = self.flags.then(flags);
        }
        self.terminate();
        self.is_restarting = self.is_listed();
    }

    pub(super) fn awaits_restart(&self) -> bool {
        self.is_restarting && self.running.is_none()
    }

    pub(super) fn is_terminating(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.is_terminating)
    }

    pub(super) fn set_stopped(&mut self, is_stopped: bool) {
        if let Some(running) = self.running.as_mut().filter(|it| it.is_stopped != is_stopped) {
            running.process.signal(if is_stopped { Signal::STOP } else { Signal::CONT });
            running.is_stopped = is_stopped;
        }
    }

    /// Takes effect with the next [`RealMember::apply_disk_faults`].
    pub(super) fn set_disk_failed(&mut self, has_failed: bool) {
        if let Some(running) = &mut self.running {
            running.has_failed_disk = has_failed;
        }
    }

    pub(super) fn apply_disk_faults(&mut self, faults: MemberFaults) -> io::Result<()> {
        if let Some(MemberProcess { sync_faults: Some(to), has_failed_disk, .. }) = &self.running {
            let fault = if *has_failed_disk { SyncFault::Fail } else { sync_fault(faults) };
            to.send(fault).map_err(io::Error::other)?;
            self.may_exit |= has_failed_disk;
        }
        let size = if faults.is_disk_full { Some(0) } else { faults.disk_size };
        if let Some(volume) = self.volume.as_ref().filter(|_| size != self.volume_size) {
            volume.resize(size)?;
            (self.volume_size, self.may_exit) = (size, true);
        }
        match &mut self.freezable {
            Some(disk) if faults.is_disk_frozen => disk.freeze(DiskLayer::FileSystem),
            Some(disk) if faults.is_disk_hung => disk.freeze(DiskLayer::Device),
            Some(disk) => disk.thaw(),
            None => Ok(()),
        }
    }

    pub(super) fn wipe_disk(&mut self) -> io::Result<()> {
        self.kill()?;
        self.may_exit = true;
        fs::read_dir(self.files())?.try_for_each(|entry| fs::remove_dir_all(entry?.path()))
    }

    /// Notices that the process has exited. Returns its status, unless it has stopped as it was asked to.
    pub(super) fn reap(&mut self) -> io::Result<Option<ExitStatus>> {
        let Some(running) = &mut self.running else { return Ok(None) };
        let Some(status) = running.process.try_wait()? else { return Ok(None) };
        // After a graceful stop etcd ends by the signal that it got.
        let is_clean = status.success() || status.signal() == Some(Signal::TERM.as_raw());
        let is_expected = running.is_terminating && is_clean;
        (self.running, self.exited) = (None, (!is_expected).then(Instant::now));
        Ok((!is_expected).then_some(status))
    }

    /// The terms that it has won since the last call. Its log tells them even if it answers no request.
    pub(super) fn read_elections(&mut self, mut on_line: impl FnMut(&str)) -> io::Result<Vec<u64>> {
        let mut won = Vec::new();
        while let Some(line) = self.log.next_line()? {
            on_line(&line);
            let Some((role, term)) = role_change(&line) else { continue };
            let leads_in = (role == "leader").then_some(term);
            won.extend(leads_in);
            if let Some(running) = &mut self.running {
                running.leads_in = leads_in;
            }
        }
        Ok(won)
    }

    /// The line of its log that most likely explains an exit.
    pub(super) fn last_error(&self) -> &str {
        self.log.last_error()
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.pid().and_then(|pid| Usage::of(pid).ok()).map_or(0, |usage| usage.anonymous)
    }

    /// Zero while it is frozen: a writer that waits may hold the lock of a directory.
    pub(super) fn disk_bytes(&self) -> u64 {
        let is_frozen = self.freezable.as_ref().is_some_and(FreezableDisk::is_frozen);
        if is_frozen { 0 } else { allocated_bytes(&self.files()) }
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.files().join("data")
    }

    fn files(&self) -> PathBuf {
        self.volume.as_ref().map_or_else(|| self.dir.clone(), TmpfsVolume::path_from_outside)
    }
}

impl Drop for RealMember {
    fn drop(&mut self) {
        if let Err(error) = self.kill() {
            eprintln!("keel-sim: cannot thaw {}: {error}; use `fsfreeze -u`", self.dir.display());
        }
    }
}

fn sync_fault(faults: MemberFaults) -> SyncFault {
    if faults.is_disk_hung { SyncFault::Hang } else { SyncFault::Delay(faults.sync_delay) }
}

/// Files may vanish meanwhile, and then take no space.
fn allocated_bytes(dir: &Path) -> u64 {
    let bytes = |entry: fs::DirEntry| match entry.metadata() {
        Ok(file) if file.is_dir() => allocated_bytes(&entry.path()),
        file => file.map_or(0, |file| file.blocks() * 512),
    };
    fs::read_dir(dir).into_iter().flatten().flatten().map(bytes).sum()
}
