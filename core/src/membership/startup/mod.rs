//! How a member starts: from what a directory holds, the flags and the peers' reports to a running
//! member or a refusal.
//!
//! ```text
//!   inspect ─┬─ a member ─► read ─┬─ intact ────────────────────────────────────────────► run
//!            │               ▲    └─ damaged, removed ─┐
//!            └─ nothing ─────┼─────────────────────────┴─► ask the peers ─► wait, or refuse
//!                            └─── bootstrap, restore, or join ◄────┘
//! ```
//!
//! [`start`] decides, and its [`StartDriver`] does all the I/O. The process may be killed between any two calls: the
//! [`StartStage`] on the disk tells the next start which files count.

mod backoff;
mod deference;
mod driver;
mod evidence;
mod join;
mod machine;
mod restore;
mod stage;
#[cfg(test)]
mod tests;

pub use driver::{
    DirContents, FileDamage, FoundMember, OperatorRequests, StartDriver, StartRefusal, StartResult,
    StateSource, Surveyed, Transition,
};
pub(crate) use evidence::has_served;
pub use evidence::{AskedPeer, InitialFlags, InitialMode, ListReport, LogState, same_urls};
pub use join::{PeerLists, Place, RejoinProposal, awaits_first_start, draw_id};
pub use machine::{StartFlags, start};
pub use restore::{
    ArchivedCluster, ArchivedSpan, Backup, BackupListing, BackupPlace, RestorePoint, RestorePolicy,
    RestoreRequest, RestoreWait,
};
pub use stage::{StartStage, Vacancy};
