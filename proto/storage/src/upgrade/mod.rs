//! The steps that bring a directory of an earlier release up to date. A server's start takes them in this order, and
//! goes on from any point at which it was killed:
//!
//! | step | what it finds | left by |
//! |---|---|---|
//! | `staged_import` | an unfinished import in `import.tmp` | 0.1.0 and 0.2.0 |
//! | `format_1` | no identity, segments that end in `.log`, and a file at `member/snap` | 0.1.0 |
//!
//! No step rewrites a segment or a checkpoint. The decoders in `keel_core` read those of every release.

pub(crate) mod format_1;
#[cfg(unix)]
pub(crate) mod staged_import;
