//! Rollback mode: a member keeps etcd's own files current beside its own, so that etcd can take over the
//! directory at any moment.
//!
//! ```text
//!   Node ─ writes, checkpoints ─► RollbackPlanner ─ once etcd's files have them ─► Planner
//!     ▲                                │
//!     └──── "durable" ◄── etcd's log, etcd's database
//! ```
//!
//! etcd's files decide. A write is durable when etcd's log has it, and only then goes on to the member's own
//! files. So those are always a prefix of etcd's, and save a start the time of an import (`choice.rs`).
//!
//! A new database takes its place by etcd's own procedure for a received snapshot, of which etcd completes
//! every stage after a crash:
//!
//! 1. It is written under the name of its index, and so is the `.snap` file with the members.
//! 2. A snapshot record in the log makes it count.
//! 3. It is renamed, and older files are removed.

mod choice;
mod files;
mod growth;
mod job;
mod login;
mod machine;
mod overlap;
mod planner;
mod renewal;
mod start;
#[cfg(test)]
mod tests;

pub use choice::{CopyChoice, EtcdOutline, NewestCopy, choose_copy};
pub use files::{EtcdFile, EtcdOp, EtcdRecord, RollbackOptions};
pub use job::{JobOutcome, RollbackEvent, RollbackJob, WriteLimits};
pub use login::{before_voiding, issues_token};
pub use machine::Rollback;
pub use overlap::{DatabaseOutline, Divergence, compare_overlap};
pub use planner::{EtcdFilesEnd, RollbackPlanner};
pub use start::opening;
