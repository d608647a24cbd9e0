//! The metrics that a member and the gRPC proxy have in common.

mod calls;
mod frames;
mod process;

pub use calls::{Call, CallObserver, Calls, ObserverGuard, StreamingCall, code_name};
pub use process::Process;

/// Why creating and registering a metric cannot fail.
pub const VALID: &str = "metric names are valid and unique";
