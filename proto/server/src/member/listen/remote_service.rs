//! Passes requests to a service on another thread. The bodies of its responses are produced on the caller's.

use crate::api::{RequestBody, page_response};
use crate::member::service::BoxedService;
use crate::telemetry::audit::ClientInfo;
use http::{Request, Response, StatusCode};
use keel_host::Host;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tonic::body::Body;

type RemoteCall = (Request<RequestBody>, Arc<ClientInfo>, oneshot::Sender<Response<Body>>);

/// A service of one thread, for use on others.
#[derive(Clone, Debug)]
pub(super) struct RemoteService(mpsc::UnboundedSender<RemoteCall>);

impl RemoteService {
    /// Answers on this thread, for as long as a clone is left.
    pub(super) fn spawn(host: &impl Host, service: BoxedService) -> RemoteService {
        let (sender, mut calls) = mpsc::unbounded_channel::<RemoteCall>();
        let (answer, spawner) = (service.into_handler(), host.clone());
        host.spawn(async move {
            while let Some((request, client, mut caller)) = calls.recv().await {
                let response = answer(request, client);
                spawner.spawn(async move {
                    tokio::select! {
                        biased;
                        response = response => drop(caller.send(response)),
                        () = caller.closed() => {}
                    }
                });
            }
        });
        RemoteService(sender)
    }

    pub(super) fn into_service(self) -> BoxedService {
        BoxedService::for_clients(move |request, client| {
            let (caller, response) = oneshot::channel();
            // If the service is gone, the channel above is closed.
            let _ = self.0.send((request, client, caller));
            async {
                let gone = |_| {
                    page_response(
                        StatusCode::SERVICE_UNAVAILABLE,
                        "text/plain",
                        "server is stopping\n",
                    )
                };
                response.await.unwrap_or_else(gone)
            }
        })
    }
}
