//! What a run leaves: its history, its timeline, its digest and its report.

mod availability;
mod coverage;
pub mod history;
mod report;
mod timeline;
mod trace;
mod violation;

pub use availability::Availability;
pub use coverage::Coverage;
pub use report::Report;
pub use timeline::{Delivery, MemberState, MessageContent, Role, SentMessage, Timeline};
pub(crate) use trace::Trace;
pub use violation::Violation;
pub(crate) use violation::panic_message;
