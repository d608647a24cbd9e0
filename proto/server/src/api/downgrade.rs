//! `Maintenance.Downgrade`: back to the previous minor version, member by member.
//!
//! The leader lowers the cluster version once the log allows it, and ends the downgrade when every
//! member runs the lower version; both are rules of `core/src/node/links.rs`.

use super::ServiceContext;
use super::identity::CallerIdentity;
use keel_core::command::Command;
use keel_core::members::Cluster;
use keel_core::store::minor;
use keel_wire::messages::pb::membershippb;
use keel_wire::messages::refusal::{self, BadRequest};
use keel_wire::messages::wire::etcdserverpb as pb;
use pb::downgrade_request::DowngradeAction;
use tonic::Status;

impl ServiceContext {
    /// Executes the request; returns the cluster version as `major.minor`.
    pub(super) async fn downgrade_to(
        &self,
        by: &CallerIdentity,
        request: pb::DowngradeRequest,
    ) -> Result<String, Status> {
        let target = match DowngradeAction::try_from(request.action) {
            Ok(DowngradeAction::Validate) => {
                by.record.only_reads();
                self.validate(&request.version).await?;
                None
            }
            Ok(DowngradeAction::Enable) => Some(self.validate(&request.version).await?),
            Ok(DowngradeAction::Cancel) => {
                // To cancel without a downgrade in progress is no error, and has no effect.
                let view = self.handle.read().await.map_err(refusal::status)?;
                view.cluster.target().is_some().then(String::new)
            }
            Err(_) => return Err(Status::unknown("etcdserver: unknown method")),
        };
        // Read before the target is set: soon after that the cluster version is lower.
        let cluster = self.handle.latest().cluster;
        let (major, minor) = minor(&cluster.version).unwrap_or_default();
        if let Some(target) = target {
            self.set_target(by, target).await?;
        }
        Ok(format!("{major}.{minor}"))
    }

    /// Checks that the cluster can be downgraded to a version; returns it as etcd writes it.
    async fn validate(&self, version: &str) -> Result<String, Status> {
        let (major, target) = parse(version).ok_or(BadRequest::DowngradeFormat)?;
        let view = self.handle.read().await.map_err(refusal::status)?;
        let (_, now) = minor(&view.cluster.version).ok_or(BadRequest::NoClusterVersion)?;
        let is_one_back = |now: u64| now.checked_sub(1) == Some(target);
        if major != 3 || !is_one_back(now) {
            return Err(BadRequest::DowngradeTarget.into());
        }
        if view.cluster.target().is_some() {
            return Err(BadRequest::DowngradeInProgress.into());
        }
        Ok(format!("{major}.{target}.0"))
    }

    async fn set_target(&self, by: &CallerIdentity, target: String) -> Result<(), Status> {
        let set = membershippb::DowngradeInfoSetRequest {
            enabled: !target.is_empty(),
            ver: target.clone(),
        };
        let operation =
            pb::InternalRaftRequest { downgrade_info_set: Some(set), ..Default::default() };
        self.propose_and_wait(by, Command::Downgrade { target }, operation).await?;
        Ok(())
    }
}

/// The downgrade as `Status` reports it.
pub(super) fn info(cluster: &Cluster) -> pb::DowngradeInfo {
    let target = cluster.target().unwrap_or_default();
    pb::DowngradeInfo { enabled: !target.is_empty(), target_version: target.to_owned() }
}

/// `major` and `minor` of `X.Y`, or of a semantic version `X.Y.Z` with any suffix that etcd
/// accepts.
fn parse(version: &str) -> Option<(u64, u64)> {
    let (numbers, rest) = match version.find(['-', '+']) {
        Some(at) => version.split_at(at),
        None => (version, ""),
    };
    let parts: Vec<u64> = numbers.split('.').map(str::parse).collect::<Result<_, _>>().ok()?;
    match parts[..] {
        [major, minor] if rest.is_empty() => Some((major, minor)),
        [major, minor, _] => Some((major, minor)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn versions_are_read_as_etcd_reads_them() {
        for text in ["3.6", "3.6.0", "3.6.2", "3.6.0-rc.1"] {
            assert_eq!(parse(text), Some((3, 6)), "{text}");
        }
        for text in ["", "3", "v3.6", "x", "3.6-rc", "3.6.0.0", "3.-6"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
