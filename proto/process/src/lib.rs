//! What a server's process has around its runtime, whichever that is.
//!
//! - [`parser`]: from flags, variables and a file to the member's configuration
//! - [`ServerSetup`]: the log's outputs, free ports, the locked data directory
//! - threads beside the runtime: [`Recorder`], [`ObjectArchive`], the audit log's, those for passwords

mod archive;
mod clock;
mod entropy;
mod freeze_guard;
mod memory_lock;
pub mod parser;
mod password_threads;
mod recorder;
mod setup;

pub use archive::{HeldSnapshot, ObjectArchive, check_mounted};
pub use clock::executor;
pub use entropy::seed;
pub use freeze_guard::FreezeGuard;
pub use password_threads::aside;
pub use recorder::Recorder;
pub use setup::{
    PortClaim, ServerSetup, claim_ports, open_logger, start_audit_log, use_all_descriptors,
};
