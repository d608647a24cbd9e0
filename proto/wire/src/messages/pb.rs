//! The schema as ordinary generated types: messages and clients.

#![allow(missing_docs, clippy::all, reason = "generated code is not ours to document")]

/// The compiled schema, for code that handles messages by reflection.
pub static DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

macro_rules! packages {
    ($($name:ident),+ $(,)?) => {
        $(pub mod $name {
            include!(concat!(env!("OUT_DIR"), "/client/", stringify!($name), ".rs"));
        })+
    };
}

packages! {
    authpb, keelpb, leasepb, membershippb, mvccpb, raftpb, snappb, v3electionpb, v3lockpb, walpb,
}

pub mod etcdserverpb {
    pub use crate::messages::txn::{TxnRequest, TxnResponse};
    include!(concat!(env!("OUT_DIR"), "/client/etcdserverpb.rs"));
}

pub mod grpc {
    pub mod health {
        pub mod v1 {
            include!(concat!(env!("OUT_DIR"), "/client/grpc.health.v1.rs"));
        }
    }
}

/// The text form that etcd shows to people: without a member if it means all of them.
impl std::fmt::Display for etcdserverpb::AlarmMember {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.member_id != 0 {
            write!(to, "memberID:{} ", self.member_id)?;
        }
        write!(to, "alarm:{}", self.alarm().as_str_name())
    }
}
