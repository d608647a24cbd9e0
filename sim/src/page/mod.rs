//! A run or a production member's recording, made readable.

pub mod picture;
pub mod recording;
