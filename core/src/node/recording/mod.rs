//! Recordings of a node: its initial state and all its inputs, for an exact replay.
//!
//! ```text
//!   a new Node's arguments, or one at rest   ─► Writer          ─► frames ─► a state file
//!   each step: polls before it, time, input  ─► RecordingWriter ─► frames ─► an inputs file
//!
//!   state file + inputs files ─► Replay: the same polls and steps; digests are compared
//! ```
//!
//! Equal inputs give equal outputs, so a recording contains no outputs: its replay reaches the same
//! state or the same failed assertion. The time of each poll matters, too (a round of reads starts
//! there), so the polls between two steps are counted.
//!
//! A runtime writes the files on a separate thread, and decides where and how long to keep them.

mod entries;
mod frame;
mod node;
mod replay;
mod writer;

pub use crate::basics::code::{Code, Reader, Writer};
pub use entries::Parse;
pub use frame::{FRAME_MAX, FrameWriter, RecordingHeader, RecordingKind, RecordingStream, read};
pub use replay::{Diverged, Replay};
pub use writer::{RecordedEvent, RecordingWriter};

/// What [`RecordingHeader::code`] is for this core: the package's version, a `+`, and git's id of the tree
/// `core/src`. Only a core with the same version is sure to replay a recording.
pub const CODE_VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("KEEL_CORE_TREE"));
