//! The parser of the server's flags, which the process, embedded servers and simulations share.
//!
//! ```text
//!   arguments, ETCD_* or a file
//!     ─► Settings        the text of each flag, and where it was set
//!     ─► Options         the value of each flag, by the parser in its row of the table
//!     ─► CheckedConfig   each protection holds, and the values fit each other; `check-flags` needs no more
//!     ─► Config          with keys, certificates and the machine's cores, for a runtime
//! ```

#[macro_use]
pub mod flags;

mod archive;
mod authentication;
pub mod autopilot;
mod command_line;
mod compaction;
mod config;
mod default_host;
pub mod discovery;
mod file;
pub mod gates;
mod log;
mod protection;
mod remarks;
mod runtime;
mod settings;
pub mod shadow;
mod tls;
pub mod tuning;
mod urls;
mod values;

pub use command_line::help;
pub use config::{CheckedConfig, own_member_list};
pub use default_host::advertised;
pub use flags::Options;
pub use log::logs;
pub use runtime::RuntimeChoice;
pub use settings::{HEALTH, Invocation, Settings};

use keel_host::settings::SettingError;
use keel_server::Config;
use std::ffi::OsString;

/// Checks all settings, and reads the keys and passwords that they name.
///
/// # Errors
///
/// The line that the server would end with.
pub fn config(settings: &Settings) -> Result<Config, SettingError> {
    CheckedConfig::of(settings)?.with_files()
}

/// Whether a server would start with these settings, as far as that is known without one. Creates
/// the certificates that it would make itself.
///
/// # Errors
///
/// The line that the server would end with.
pub fn check(settings: &Settings) -> Result<(), SettingError> {
    CheckedConfig::of(settings)?.with_certificates().map(drop)
}

/// The configuration of a member inside another program. That program brings the TLS credentials, and its environment
/// does not count.
///
/// # Errors
///
/// The line that the server would end with.
pub fn embedded(flags: Vec<OsString>) -> Result<Config, SettingError> {
    let Invocation::Serve(settings) = Settings::read(flags, [])? else {
        return Err(SettingError::new("these flags start no server"));
    };
    let options = Options::of(&settings)?;
    protection::check(&options)?;
    config::member_config(&options)
}
