//! What a member tells its operator, and what it checks in the background.

pub(super) mod certificate_expiry;
pub(super) mod collector;
pub(super) mod corruption;
mod divergence;
pub(super) mod health_log;
mod heartbeats;
pub(super) mod holders;
pub mod lifecycle_log;
pub(super) mod memory_limit;
pub(super) mod notes;
pub(super) mod quota_warning;
pub(super) mod slow_log;
