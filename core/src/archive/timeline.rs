//! Timelines: finding the one that a member continues, writing it, and telling what it can restore.

pub(super) mod bridge;
pub(super) mod fill;
pub(super) mod fork;
pub(super) mod search;
pub(super) mod survey;
pub(super) mod writer;
