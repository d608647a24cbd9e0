//! A member of the cluster, as a change of the membership describes it.

use alloc::string::String;
use alloc::vec::Vec;

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Its name, empty until the member has published it.
    pub name: String,
    /// The URLs that its peers connect to.
    pub peer_urls: Vec<String>,
    /// The URLs that it advertises to clients.
    pub client_urls: Vec<String>,
    /// Whether it is a learner, which does not vote.
    pub learner: bool,
}

code!(struct Member { name, peer_urls, client_urls, learner });

impl Member {
    /// Whether the member has ever started: its name is known, because it published the name or was
    /// there from the beginning.
    #[must_use]
    pub fn is_started(&self) -> bool {
        !self.name.is_empty()
    }
}
