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
        let held_back = self.admission.held_back().into_iter().map(|client| pb::HeldBack {
            address: client.host.to_string(),
            user: client.user.to_string(),
            resource: client.resource.name().into(),
            waited: client.waited,
            refused: client.refused,
        });
        let counts = self.info.counts.look(self.info.timing.now());
        Ok(Response::new(pb::TopResponse { held_back: held_back.collect(), ..counts }))
    }
}
