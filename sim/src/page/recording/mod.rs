//! Replays the recording of a member's flight recorder (`etcd --recorder-dir`).
//!
//! ```text
//!   directory ─► Recording: states, and the inputs behind each ─► replay ─► End
//!                                                                   │
//!                                                    until an index, a revision, a time
//! ```
//!
//! The node is the one of production, so it behaves as it did: it reaches the same state, or fails
//! the same assertion. The digests in the recording are compared on the way.

mod files;
mod locate;
mod replay;
mod report;

pub use files::Recording;
pub use locate::locate;
pub use replay::{ReplayEnd, ReplayObserver, ReplayedMember, Until, replay_recording};
pub use report::{ReplayPrinter, key, result_text, stand};
