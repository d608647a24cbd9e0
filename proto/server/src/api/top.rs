//! The service `Load`, which etcd does not have: what clients do at this moment.

use super::ServiceContext;
use keel_wire::messages::wire::tree::keelpb as pb;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl pb::LoadService for ServiceContext {
    async fn top(
        &self,
        request: Request<pb::TopRequest>,
    ) -> Result<Response<pb::TopResponse>, Status> {
        self.admit_root(&request).await?;
        Ok(Response::new(self.info.counts.look(self.info.timing.now())))
    }
}
