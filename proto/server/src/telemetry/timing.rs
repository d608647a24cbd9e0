//! How long requests take, and which are slow enough for a line in the log.

mod describe;

pub(crate) use describe::{change, range, txn};
pub use keel_transport::timing::{RequestSummary, SlowRequest, SlowThresholds, Timing};
