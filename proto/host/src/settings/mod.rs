//! Settings as operators write them, for the flags of the server, the proxies and the tools.

pub mod dns_srv;
pub mod duration;
pub mod endpoint;
mod error;
pub mod keys;
pub mod moment;
pub mod size;
pub mod values;

pub use error::SettingError;
