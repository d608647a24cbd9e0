//! The way from services to the node and back: requests, replies, watch events, calls to the
//! leader.

mod client_write;
pub mod handle;
pub mod hub;
mod latest;
pub mod leader_call;
pub mod pending;
pub(crate) mod published_health;
pub mod renewals;

pub use client_write::ClientWrite;
pub use handle::{DriverCall, Handle, PublishedState};
pub use hub::{HubCall, HubHandle, HubRunner};
pub use leader_call::{LeaderCall, LeaderClient, LeaderRequest, LeaderResponse, ReplyTo};
pub use pending::PendingRequests;
