//! The phases of a start, and what they share. What a phase has learned lies in its own type, and ends with it.

mod opening;
mod repairing;
mod vacant;
mod vetting;

use super::deference::Deference;
use super::{
    DirContents, FileDamage, InitialFlags, OperatorRequests, RestorePolicy, StartDriver,
    StartRefusal, StartResult, StartStage, Surveyed, Vacancy, draw_id,
};
use crate::basics::{NodeId, Rng, Term};
use crate::membership::autopilot::{QuarantineReason, Signs, Survey, may_restore_copy};
use alloc::vec::Vec;
use vacant::Vacant;

/// What the operator has told a member.
#[derive(Clone, Debug)]
pub struct StartFlags {
    pub initial: InitialFlags,
    pub has_autopilot: bool,
    /// Whether the flags name any other member.
    pub has_peers: bool,
    /// `--self-repair`. The autopilot needs no such opt-in.
    pub may_repair: bool,
    /// `--autopilot-found-alone`.
    pub may_bootstrap_alone: bool,
    pub restore: RestorePolicy,
}

/// One start of a member.
struct StartMachine<D> {
    driver: D,
    flags: StartFlags,
    random: Rng,
    stage: StartStage,
    contents: DirContents,
    has_installed: bool,
    /// The ids that the directory has had in this start. They may have run, whatever the lists say.
    former: Vec<NodeId>,
    requests: OperatorRequests,
    /// Those of the last survey.
    signs: Signs,
    deference: Deference,
}

/// What a start does next.
enum Phase {
    /// It looks at the directory.
    Opening,
    Reading,
    /// It waits for a cluster that can replace its files, which may be the best that are left.
    Repairing(QuarantineReason, FileDamage),
    /// It gives up its files, if it has any, and waits for a cluster.
    Vacant(Vacancy, Option<QuarantineReason>),
    /// It makes a new cluster of the files that were read.
    Recovering,
    Running(Term),
    Refused(StartRefusal),
}

/// Starts a member. The ids of members and clusters are drawn from the seed.
pub async fn start<D: StartDriver>(
    driver: D,
    flags: StartFlags,
    seed: u64,
) -> StartResult<D, D::Member> {
    let mut start = StartMachine {
        driver,
        flags,
        random: Rng::new(seed),
        stage: StartStage::Settled,
        contents: DirContents::Empty,
        has_installed: false,
        former: Vec::new(),
        requests: OperatorRequests::default(),
        signs: Signs::default(),
        deference: Deference::default(),
    };
    let mut phase = Phase::Opening;
    loop {
        phase = match phase {
            Phase::Opening => start.open().await?,
            Phase::Reading => start.read(Term::default()).await?,
            Phase::Repairing(reason, damage) => Vacant::repair(&mut start, reason, damage).await?,
            Phase::Vacant(it, reason) => Vacant::new(&mut start, it, reason).fill().await?,
            Phase::Recovering => start.recover().await?,
            Phase::Running(voted_until) => return start.run(voted_until),
            Phase::Refused(why) => return Err(start.driver.refuse(why)),
        };
    }
}

/// The changes of the directory assert what makes a kill harmless at any point.
impl<D: StartDriver> StartMachine<D> {
    fn record(&mut self, stage: StartStage) -> StartResult<D> {
        let is_given_up = matches!(stage, StartStage::Vacant(it) if it.has_void_files);
        assert!(is_given_up || !self.holds_copy(), "a copy never runs under its old id");
        self.stage = stage;
        self.driver.record(stage)
    }

    async fn quarantine(&mut self, reason: Option<QuarantineReason>) -> StartResult<D> {
        assert_ne!(self.stage, StartStage::Settled, "the next start learns of a quarantine");
        self.contents = DirContents::Empty;
        self.driver.quarantine(reason).await
    }

    async fn install(&mut self, files: D::Files) -> StartResult<D, Phase> {
        assert!(self.stage.has_void_files(), "an incomplete state must not count");
        assert_eq!(self.contents, DirContents::Empty, "a state overwrites nothing");
        self.driver.install(files).await?;
        (self.contents, self.has_installed) = (DirContents::Member, true);
        self.record(StartStage::Settled)?;
        self.driver.announce(None).await;
        Ok(Phase::Reading)
    }

    fn run(mut self, voted_until: Term) -> StartResult<D, D::Member> {
        if self.stage != StartStage::Settled {
            self.record(StartStage::Settled)?;
        }
        self.driver.run(voted_until)
    }

    /// Whether the files in place have come from the quarantine.
    fn holds_copy(&self) -> bool {
        matches!(self.stage, StartStage::Unquarantining { .. })
    }

    /// Returns the reports, and whether every peer has had time to call.
    async fn survey(&mut self, needs_peers: bool) -> StartResult<D, (Survey, bool)> {
        let Surveyed { survey, has_listened, elections, signs } =
            self.driver.survey(&mut self.requests).await?;
        let earlier = core::mem::replace(&mut self.signs, signs);
        // Only an answer ends a contest. A member that needs peers loses nothing by waiting for one.
        if survey.reports.len() == 1 && needs_peers {
            self.signs.contests = earlier.contests;
        }
        self.deference.observe(&survey, elections);
        if self.requests.copy.take_if(|_| !may_restore_copy(&survey)).is_some() {
            self.driver.warn("not restoring the copy: the other members are back", None);
        }
        Ok((survey, has_listened))
    }

    /// Has peers count the member as silent while it stays out of another machine's way.
    fn claim(&mut self) {
        self.driver.withdraw(self.deference.reason().is_some());
    }

    /// Gives up the member in the directory.
    fn retire(&mut self, reason: Option<QuarantineReason>) -> Phase {
        Phase::Vacant(Vacancy::after_member(self.draw_id()), reason)
    }

    fn draw_id(&mut self) -> NodeId {
        draw_id(&mut self.random)
    }

    fn draw_cluster_id(&mut self) -> u64 {
        self.random.next_u64().max(1)
    }
}
