//! What a member tells about itself: events for its log and its metrics, and its health.

mod health;
mod note;
mod operations;

pub use health::{HealthCause, MemberHealth};
pub(crate) use health::{OutageAge, RedirectGrounds};
pub use note::{Note, Work};
pub use operations::Operations;
