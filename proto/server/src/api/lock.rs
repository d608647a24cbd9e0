//! The service `Lock`: the oldest key in a name's queue holds the lock.

use super::ServiceContext;
use super::key_queue::{QueueHead, QueueRequest, to_unknown_error};
use keel_wire::messages::wire::etcdserverpb as pb;
use keel_wire::messages::wire::tree::v3lockpb as lock;
use pb::KvService;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl lock::LockService for ServiceContext {
    async fn lock(
        &self,
        request: Request<lock::LockRequest>,
    ) -> Result<Response<lock::LockResponse>, Status> {
        let (context, by) = (self.clone(), self.hold_token(self.extract_caller(&request)));
        let lock::LockRequest { name, lease } = request.into_inner();
        let wish = QueueRequest { name, lease, value: None, expired: "mutex: session is expired" };
        let call = |caller| async move { context.wait_in_queue(&by, wish, caller).await };
        let QueueHead { key, head_header, .. } = self.cleanups.run_to_completion(call).await?;
        Ok(Response::new(lock::LockResponse { header: Some(head_header), key }))
    }

    async fn unlock(
        &self,
        request: Request<lock::UnlockRequest>,
    ) -> Result<Response<lock::UnlockResponse>, Status> {
        let by = &self.extract_caller(&request);
        let lock::UnlockRequest { key } = request.into_inner();
        let delete = pb::DeleteRangeRequest { key, ..Default::default() };
        let answer = self.delete_range(by.to_request(delete)).await.map_err(to_unknown_error)?;
        Ok(Response::new(lock::UnlockResponse { header: answer.into_inner().header }))
    }
}
