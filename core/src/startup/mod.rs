//! The start-up state machine: from what a directory holds, the flags and the peers' reports to a running
//! member or a refusal.
//!
//! ```text
//!   inspect ─┬─ a member ─► read ─┬─ intact ────────────────────────────────────────────► run
//!            │               ▲    ├─ etcd's files are newer ─► import ─► read
//!            │               │    └─ damaged, removed ─┐
//!            └─ nothing ─────┼─────────────────────────┴─► ask the peers ─► wait, or refuse
//!                            └─── bootstrap, restore, or join ◄────┘
//! ```
//!
//! The driver executes each [`StartAction`] durably and answers with a [`StartEvent`]. The process may be killed
//! between any two actions: the [`StartStage`] on the disk tells the next start which files count.

mod action;
mod backoff;
mod deference;
mod evidence;
mod join;
mod machine;
mod restore;
mod stage;
#[cfg(test)]
mod tests;

pub use action::{
    DirContents, FileDamage, FoundMember, StartAction, StartEvent, StartPhase, StartRefusal,
    StateSource, TRANSITIONS, Transition,
};
pub use evidence::{AskedPeer, InitialFlags, InitialMode, ListReport, LogState, same_urls};
pub(crate) use evidence::{Evidence, Past, has_served};
pub use join::{Place, RejoinProposal, awaits_first_start, draw_id};
pub use machine::{StartFlags, StartMachine};
pub use restore::{
    ArchivedCluster, ArchivedSpan, Backup, BackupListing, BackupPlace, RestorePoint, RestorePolicy,
    RestoreRequest, RestoreWait,
};
pub use stage::{StartStage, Vacancy};
