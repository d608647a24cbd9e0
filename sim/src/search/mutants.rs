//! Mutation testing: the core contains deliberate bugs (mutants) that can be activated. Each must
//! violate an invariant in some seed, or change the result of the scenario that guards against it,
//! or be listed here with the reason why it is harmless. A mutant that is not found shows that a
//! fault, a knob or an invariant is missing.

use crate::language::{Level, Scenario, ScenarioFile, mutant_named};
use crate::search::explore::explore;
use crate::search::shrink::violation;
use keel_core::mutant::{Mutant, activate};
use std::path::Path;
use std::{fmt, fs};

/// The result of the search for a mutant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Detection {
    /// The mutant.
    pub mutant: Mutant,
    /// The number of seeds that were tried; zero if a scenario guards against it.
    pub tried: u64,
    /// Where it was found, and the violation; `None` if it was not found.
    pub caught: Option<(Trail, String)>,
}

/// Where a mutant was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trail {
    /// In the scenario of this seed.
    Seed(u64),
    /// In the scenario of this name.
    Story(String),
}

impl Detection {
    /// The invariant that was violated, or `assertion` for one of the core's.
    #[must_use]
    pub fn violated_invariant(&self) -> Option<&str> {
        let (invariant, _) = self.caught.as_ref()?.1.split_once(": ")?;
        Some(if invariant == "panic" { "assertion" } else { invariant })
    }
}

/// Runs one seed after the other with a mutant, until one fails that passes without it. Mutants are
/// active in the whole process, so only one search may run at a time.
pub fn detect(mutant: Mutant, seeds: impl IntoIterator<Item = u64>) -> Detection {
    // Only whole servers found a cluster, send states as they are, and keep etcd's files.
    let level = match mutant {
        Mutant::FoundsWithoutAnswers
        | Mutant::ReceivedUnsynced
        | Mutant::EtcdLogTooShort
        | Mutant::EtcdLogKeepsLogins
        | Mutant::BarsBeforeDurable
        | Mutant::AcksWhileResuming
        | Mutant::ResumesWithoutLog
        | Mutant::NoFinalDatabase
        | Mutant::SilenceEndsStreams
        | Mutant::EtcdLogUnsynced => Level::World,
        Mutant::SilenceMeansNew
        | Mutant::OverruledSizeCounts
        | Mutant::StrangerCounts
        | Mutant::PrunesUnproven
        | Mutant::RestoresAnyDeployment
        | Mutant::RestoresSourceAgain
        | Mutant::RestoresLiveArchive
        | Mutant::BackupEvictsSource
        | Mutant::CopyPassesForMove
        | Mutant::KeepsLostId
        | Mutant::LastCallerWins
        | Mutant::IgnoresCallers
        | Mutant::IgnoresLateTwin
        | Mutant::ClonePassesForMove
        | Mutant::LeftoverPassesForRename
        | Mutant::LeavesBeforeSuccessor
        | Mutant::MoveNeedsNewestLog
        | Mutant::ServesBeforeAuth
        | Mutant::DeclarationNeverLapses => Level::Autopilot,
        _ => Level::Core,
    };
    let mut tried = 0;
    for seed in seeds {
        tried += 1;
        activate(Some(mutant));
        let armed = explore(level, seed);
        activate(None);
        if let Some(why) = armed.failed
            && explore(level, seed).failed.is_none()
        {
            return Detection { mutant, tried, caught: Some((Trail::Seed(seed), why)) };
        }
    }
    Detection { mutant, tried, caught: None }
}

/// Why a mutant is harmless: its effect cannot be observed from outside.
#[must_use]
pub fn why_harmless(mutant: Mutant) -> Option<&'static str> {
    match mutant {
        Mutant::RestoreLosesRevision => Some(
            "The newest record is never removed, because a compaction only removes tombstones \
             below its own revision. So the record has the store's revision.",
        ),
        Mutant::LastBatchUnsynced => Some(
            "Raft never writes a commit index alone, so every batch is synced anyway, also the \
             last one of a segment.",
        ),
        Mutant::AcksWholeLog | Mutant::CommitsAheadOfAppend => Some(
            "Our leaders probe from their last entry back, and never beyond the first conflict. So \
             the first accepted append contains that conflict, and nothing remains after it. Other \
             leaders may send less: core/tests/node/among_peers.rs tests that.",
        ),
        Mutant::TransfersBlindly => Some(
            "A member that campaigns too early lacks entries and loses the election. That costs \
             time, but violates no invariant.",
        ),
        Mutant::NewHalfDecides => Some(
            "Joint configurations need several changes at once, but etcd's API changes one member \
             at a time. core/src/raft/members.rs tests the rule.",
        ),
        Mutant::ForeignPastStays => Some(
            "These entries only remain if a member crashes between a snapshot and the first entry \
             after it. They count for no majority, and the next entry replaces them.",
        ),
        _ => None,
    }
}

/// A scenario that guards against a mutant.
#[derive(Clone, Debug)]
pub struct Guard {
    /// The mutant that changes its result.
    pub mutant: Mutant,
    /// The name of its file.
    pub name: String,
    /// The scenario.
    pub scenario: Scenario,
}

/// The scenarios that guard against a mutant.
///
/// # Errors
///
/// If the scenarios of this checkout cannot be read.
pub fn guards() -> Result<Vec<Guard>, String> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let unread = |error| format!("cannot read {}: {error}", dir.display());
    let mut scenarios = Vec::new();
    let autopilots = fs::read_dir(dir.join("autopilot")).map_err(unread)?;
    let worlds = fs::read_dir(dir.join("world")).map_err(unread)?;
    for entry in fs::read_dir(&dir).map_err(unread)?.chain(autopilots).chain(worlds) {
        let path = entry.map_err(unread)?.path();
        if path.extension().is_none_or(|ending| ending != "txt") {
            continue;
        }
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let scenario = ScenarioFile::read(&path, None)?.scenario;
        scenarios.extend(scenario.guards.map(|mutant| Guard { mutant, name, scenario }));
    }
    scenarios.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(scenarios)
}

impl Guard {
    /// Checks whether the scenario has a different result with the mutant. Mutants are active in the
    /// whole process, so only one check may run at a time.
    #[must_use]
    pub fn check(&self) -> Detection {
        activate(Some(self.mutant));
        let armed = ending(&self.scenario);
        activate(None);
        let differs = armed != ending(&self.scenario);
        let why =
            || armed.unwrap_or_else(|| String::from("none")) + ": the scenario ends differently";
        let caught = differs.then(|| (Trail::Story(self.name.clone()), why()));
        Detection { mutant: self.mutant, tried: 0, caught }
    }
}

/// The invariant that a scenario violates, or else a coverage point that it names and does not reach.
fn ending(story: &Scenario) -> Option<String> {
    violation(story).map(|violation| violation.invariant.to_owned()).or_else(|| {
        let reached = (!story.reach.is_empty()).then(|| story.run().reached_points)?;
        let missed = story.reach.iter().find(|place| reached.times(**place) == 0)?;
        Some(format!("{missed} is not reached"))
    })
}

/// The mutants with these names, or all of them; with `fast` only those of [`FAST`].
///
/// # Errors
///
/// If a name is unknown, or if this build contains no mutants.
pub fn select(only: &[String], fast: bool) -> Result<Vec<Mutant>, String> {
    if !activate(None) {
        return Err(String::from("this build contains no mutants: use `cargo sim mutants`"));
    }
    let only =
        only.iter().map(|name| mutant_named(name)).collect::<Result<Vec<Mutant>, String>>()?;
    let mut chosen = if fast { FAST } else { Mutant::ALL }.to_vec();
    chosen.retain(|mutant| only.is_empty() || only.contains(mutant));
    Ok(chosen)
}

/// Mutants that are found within a few seeds, some of each kind.
pub const FAST: &[Mutant] = &[
    Mutant::Canary,
    Mutant::VotesTwice,
    Mutant::VoteForgotten,
    Mutant::VotesBeforeDurable,
    Mutant::AsksBeforeDurable,
    Mutant::PreVotesElect,
    Mutant::VoteOutlivesTerm,
    Mutant::NoFirstEntry,
    Mutant::AcksBeforeDurable,
    Mutant::AppliesUncommitted,
    Mutant::RefusalsIgnored,
    Mutant::ForwardsTwice,
    Mutant::ReadsBeforeApplied,
    Mutant::CheckpointBehind,
    Mutant::CheckpointAhead,
    Mutant::TicketsNeverExpire,
    Mutant::NeverExpires,
    Mutant::RevokeKeepsKeys,
    Mutant::RevokesInSilence,
    Mutant::AttachForgotten,
    Mutant::CompactionTakesLiving,
    Mutant::EventsTwice,
    Mutant::WatchSkipsFirst,
    Mutant::WatchForgetsPast,
    Mutant::FutureWatchHearsPast,
    Mutant::LogUnsynced,
    Mutant::TermUnsynced,
    Mutant::StateUnsynced,
    Mutant::NeverSealed,
    Mutant::SealProvesNothing,
    Mutant::CheckpointsSharePage,
];

impl fmt::Display for Detection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Detection { mutant, tried, .. } = self;
        let name = format!("{mutant:?}");
        match (self.violated_invariant(), &self.caught) {
            (Some(oracle), Some((Trail::Story(story), _))) => {
                write!(f, "{name:22} caught in a scenario   by {oracle:22} ({story})")
            }
            (Some(oracle), _) => {
                write!(f, "{name:22} caught in {tried:6} seeds by {oracle:22}")
            }
            (None, _) => write!(f, "{name:22} MISSED in {tried:6} seeds   {:22}", ""),
        }
    }
}
