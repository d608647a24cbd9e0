//! What a run leaves: its history, its timeline, its digest and its report.

mod availability;
mod clue;
mod coverage;
pub mod history;
mod log_line;
mod report;
mod timeline;
mod trace;
mod violation;

pub use availability::Availability;
pub(crate) use availability::is_served;
pub(crate) use clue::Clue;
pub use coverage::Coverage;
pub(crate) use log_line::LogLine;
pub use report::Report;
pub use timeline::{Delivery, MessageContent, Role, SentMessage, Timeline};
pub(crate) use timeline::{MeasuredCall, ProcessState};
pub(crate) use trace::Trace;
pub use violation::Violation;
pub(crate) use violation::panic_message;
