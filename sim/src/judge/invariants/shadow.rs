//! A shadow sends nothing that could change its cluster.

use super::Violation;
use keel_core::raft::{Body, Message};

/// Checks a message of a member that was started as a shadow, and is no voter.
pub(crate) fn check_message(name: &str, message: &Message) -> Result<(), Violation> {
    match &message.body {
        _ if message.is_extension() => Ok(()),
        Body::AppendAck { .. } | Body::HeartbeatAck { .. } | Body::ReadIndex { .. } => Ok(()),
        // Only a candidate that knows of its promotion asks.
        Body::VoteReply { .. } => Ok(()),
        body => Err(Violation::new("shadow", format!("the shadow {name} sends {body:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::{Index, Payload, Term};

    #[test]
    fn a_proposal_is_seen() {
        let passes = |body| check_message("n4", &Message { term: Term(2), body }).is_ok();
        assert!(passes(Body::AppendAck { index: Index(1), reject: None }));
        assert!(!passes(Body::Propose { payloads: vec![Payload::Empty] }));
    }
}
