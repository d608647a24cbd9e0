//! Remembers that a member has sent a call away, so that the next ones go to others.

use keel_tools::redirects::is_member_sick;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;
use tonic::codegen::http::HeaderMap;

/// How long such a member is tried last.
const AVOIDED_FOR: Duration = Duration::from_secs(5);

/// When a member last said that it is sick. The bodies of its responses have clones.
#[derive(Clone, Default)]
pub(super) struct Sickness(Arc<Mutex<Option<Instant>>>);

impl Sickness {
    /// Takes the headers or trailers of a response.
    pub(super) fn observe(&self, headers: &HeaderMap) {
        if Status::from_header_map(headers).is_some_and(|status| is_member_sick(&status)) {
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        }
    }

    pub(super) fn is_recent(&self) -> bool {
        let said = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        said.is_some_and(|at| at.elapsed() < AVOIDED_FOR)
    }
}
