//! A run or a production member's recording, made readable.

pub(crate) mod picture;
pub mod recording;
