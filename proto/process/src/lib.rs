//! What a server's process has around its runtime, whichever that is.
//!
//! - [`parser`]: from flags, variables and a file to the member's configuration
//! - [`ServerSetup`]: the log's outputs, free ports, the locked data directory
//! - [`InitDaemon`]: notifications for systemd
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
#[doc(hidden)]
pub use freeze_guard::FreezeGuard;
pub use keel_machine::init_daemon::InitDaemon;
pub use keel_machine::listen_address::{in_both_families, listen_address};
pub use keel_machine::memory_limit::{
    budget_within, client_memory, current_budget, limit_exceeded_by,
};
#[doc(hidden)]
pub use keel_machine::{memory_limit::is_share_of_limit, usage};
pub use password_threads::aside;
pub use recorder::Recorder;
pub use setup::{
    PortClaim, ServerSetup, claim_ports, open_logger, start_audit_log, use_all_descriptors,
};

/// Sockets to listen on, before a runtime has them.
pub mod ports {
    pub use keel_machine::ports::{bind_socket, probe};
}
