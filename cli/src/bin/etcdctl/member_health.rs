//! What a member says of its health along with its status. An etcd says nothing.

use super::client::CtlClient;
use super::fields::plain;
use keel_tools::exit::ExitError;
use keel_wire::messages::health::{HEALTH_HEADER, UNHEALTHY, VERSION_HEADER};
use keel_wire::messages::pb::etcdserverpb as pb;
use tonic::Response;

pub(super) struct MemberHealth {
    pub(super) status: pb::StatusResponse,
    /// If it is sick: its state, the cause, and what to do.
    pub(super) summary: Option<String>,
    /// If it is keel.
    keel_version: Option<String>,
}

impl MemberHealth {
    pub(super) async fn ask(member: &CtlClient) -> Result<MemberHealth, ExitError> {
        let mut service = member.maintenance().await?;
        member.in_time(async { Ok(service.status(pb::StatusRequest {}).await?.into()) }).await
    }

    /// Adds keel's version to that of the API. It is for people, since scripts compare versions.
    pub(super) fn name_implementation(&mut self) {
        self.status.version = self.full_version();
        self.keel_version = None;
    }

    /// The version of the API, and keel's own.
    pub(super) fn full_version(&self) -> String {
        match &self.keel_version {
            Some(own) => format!("{} (keel {own})", self.status.version),
            None => self.status.version.clone(),
        }
    }

    /// Why it fails health checks, even if it serves reads.
    pub(super) fn failure(self) -> Option<String> {
        self.status.errors.into_iter().find(|error| error.starts_with(UNHEALTHY))
    }

    /// A line that names it, if it is sick.
    pub(super) fn warning(&self, endpoint: &str) -> Option<String> {
        let (id, summary) = (self.status.header?.member_id, self.summary.as_ref()?);
        Some(format!("Member {id:x} at {} is {summary}.", plain(endpoint.as_bytes())))
    }
}

impl From<Response<pb::StatusResponse>> for MemberHealth {
    fn from(response: Response<pb::StatusResponse>) -> MemberHealth {
        let [summary, keel_version] = [HEALTH_HEADER, VERSION_HEADER]
            .map(|name| response.metadata().get(name).map(|it| plain(it.as_bytes())));
        MemberHealth { status: response.into_inner(), summary, keel_version }
    }
}
