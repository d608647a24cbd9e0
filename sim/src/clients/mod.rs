//! What clients ask, and when: the models that all drivers share, and the clients that speak gRPC.

pub(crate) mod any_request;
pub(crate) mod black_box;
pub(crate) mod client_model;
pub(crate) mod grpc;
pub(crate) mod requests;
pub(crate) mod watch_model;
