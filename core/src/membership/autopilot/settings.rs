//! What a member takes over from its cluster besides the size: authentication and rollback mode.
//!
//! Authentication is enabled by etcd's own requests, through the log, so members of any version agree on it.

use super::Survey;
use crate::store::auth::{Auth, ROOT};
use crate::store::{Cluster, minor};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

/// What a member reports about its settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberSettings {
    /// Whether it has root's password, and has not seen authentication enabled since its start.
    pub requests_auth: bool,
    /// In rollback mode, the minor version of etcd 3 that starts on its directory.
    pub rollback: Option<u64>,
}

/// The settings in a survey, by peer URL. etcd reports none.
#[derive(Clone, Debug, Default)]
pub struct PeerSettings(pub BTreeMap<String, MemberSettings>);

impl PeerSettings {
    /// Whether a member that starts keeps its clients waiting until authentication is enabled.
    #[must_use]
    pub fn requires_auth(&self, own: MemberSettings, cluster: &Cluster) -> bool {
        let urls = cluster.members.values().flat_map(|member| &member.peer_urls);
        let mut all = urls.filter_map(|url| self.0.get(url)).chain([&own]);
        all.any(|it| it.requests_auth) && !mutant!(ServesBeforeAuth)
    }

    /// The rollback mode of a member that gets a state of this cluster: that of most other voters that answer.
    /// So a setting for a single member does not spread.
    #[must_use]
    pub fn rollback(&self, survey: &Survey, cluster: &Cluster) -> Option<u64> {
        // Only etcd, or rollback to it, keeps a cluster at one of these versions.
        let held_at = minor(&cluster.version).map(|(_, it)| it).filter(|it| matches!(it, 5 | 6));
        let urls = cluster.voters().flat_map(|(_, member)| &member.peer_urls);
        let mode = |url: &String| match (survey.reports.get(url)?.running(), self.0.get(url)) {
            (None, _) => Some(None),
            (Some(it), _) if it.cluster.id != cluster.id => None,
            (Some(_), Some(settings)) => Some(settings.rollback),
            (Some(_), None) => held_at.map(Some),
        };
        let modes: Vec<_> = urls.filter(|url| **url != survey.me).filter_map(mode).collect();
        let versions = || modes.iter().flatten().copied();
        versions().min().filter(|_| versions().count() >= super::majority(modes.len()))
    }
}

/// A request that brings a cluster closer to authentication. Any number of members may propose it at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthSetupStep {
    /// Add the user root. One that exists keeps its password.
    AddRoot,
    /// Grant it the role root.
    GrantRoot,
    /// Enable authentication.
    Enable,
}

impl AuthSetupStep {
    /// The next one; `None` if authentication is enabled.
    #[must_use]
    pub fn next(auth: &Auth) -> Option<AuthSetupStep> {
        (!auth.is_enabled()).then(|| match auth.users().get(ROOT) {
            None => AuthSetupStep::AddRoot,
            Some(root) if root.roles.iter().any(|role| role == ROOT) => AuthSetupStep::Enable,
            Some(_) => AuthSetupStep::GrantRoot,
        })
    }
}
