//! The autopilot: members that are only told each other's URLs bootstrap, repair and resize their cluster.
//!
//! ```text
//!   each member asks all others ─► Survey ─┬─► admission   a member without a log: bootstrap, join or repair
//!   for their Report, again and again      ├─► Autopilot   the leader: one membership change at a time
//!                                          └─► Health      anybody: the failures that the cluster can take
//! ```
//!
//! 1. Whoever has lost its files is a new member (`admission`).
//! 2. Silence proves nothing, and neither does one message (`claims`, `signs`, `standing`).
//! 3. A copy becomes a cluster only by an operator's command, and with a new cluster id (`deployment`, `location`).
//! 4. In doubt, a member waits and names the way out (`observations`, `fence`, `split`, `wait`).
//!
//! An empty directory draws a member id and keeps it durably until it has a state. So a cluster that lists this
//! id has never had a vote or an acknowledgement of that member, and one that lists another id at the same URL
//! has lost a volume there.
//!
//! Raft keeps the data safe through all changes. What is decided here keeps the quorum, and keeps a second
//! cluster from being bootstrapped.

mod admission;
mod bootstrap;
mod claims;
mod deployment;
mod desired_membership;
mod fence;
mod health;
mod leader;
mod location;
mod observations;
mod quarantine;
mod report;
mod settings;
mod signs;
mod split;
mod standing;
#[cfg(test)]
mod tests;
mod wait;

pub use crate::store::{DesiredMembership, Peers};
pub use admission::{Admission, Bootstrap, Origin, admission, is_abandoned};
pub(crate) use admission::{must_replace_itself, share_request_ids, silent_peers};
pub use bootstrap::{Descent, REVISION_BUMP, empty_state, first_state, revision_bump, successor};
pub use claims::{Claim, ClaimStage, Claims, Contest};
pub use deployment::Deployment;
pub use fence::{Fence, FenceWatch};
pub use health::{Health, best_survivor, wait_for_leader};
pub(crate) use leader::SILENCE_PATIENCE;
pub use leader::{Autopilot, Removal, Step};
pub use location::{Relocation, Routes, wait_for_place};
pub use quarantine::{CopyLabel, QuarantineReason, may_restore_copy};
pub use report::{MemberStage, Report, Running, Survey};
pub use settings::{AuthSetupStep, MemberSettings, PeerSettings};
pub use signs::Signs;
pub(crate) use split::{ahead_of_own_log, rival_at_start};
pub use split::{must_yield, rival_to_report};
pub use standing::{RecoveryWatch, Standing};
pub(crate) use standing::{has_replacement, upholds_contradiction};
pub use wait::Wait;

/// The quorum of a number of voters.
pub(crate) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}
