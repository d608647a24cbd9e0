//! What operators see of a server: metrics, trace spans, slow requests, the audit log, and what its
//! clients do.

pub mod audit;
pub mod autopilot;
pub(crate) mod health;
pub mod metrics;
pub(crate) mod shadow;
pub mod spans;
pub mod timing;
pub mod top;

pub use metrics::Metrics;
pub use timing::Timing;
