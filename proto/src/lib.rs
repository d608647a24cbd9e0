//! etcd's messages, gRPC clients and file formats, and their conversion to and from the types of `keel-core`. The crate
//! has no server, and opens no socket and no file.
//!
//! # Call a server
//!
//! [`messages::pb`] has the types of etcd's schema, for `prost`, and a `tonic` client for each service. They work with
//! keel and with etcd.
//!
//! ```no_run
//! use keel_proto::messages::pb::etcdserverpb::{PutRequest, kv_client::KvClient};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let channel = tonic::transport::Endpoint::from_static("http://127.0.0.1:2379").connect().await?;
//! let put = PutRequest { key: "greeting".into(), value: "hello".into(), ..Default::default() };
//! KvClient::new(channel).put(put).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Drive the core
//!
//! `keel-core` knows no protobuf. It takes parsed commands, and keeps the bytes of each entry without reading them. A
//! runtime converts in both directions with these:
//!
//! | from | to | with |
//! |---|---|---|
//! | `name=url,name=url` | the members and the id of a cluster | [`messages::initial_cluster`] |
//! | that cluster | the `Boot` of a member without data | [`bootstrap`] |
//! | a client's request | a `Proposal`, with etcd's default limits | [`messages::convert::propose_request`] |
//! | a client's request | a `Command`, after etcd's checks | [`messages::convert::request`] |
//! | a command and its request | a `Proposal`, with the bytes of its entry | [`messages::convert::propose`] |
//! | a `Reply` | the client's response | [`messages::convert::response`] |
//! | a `Refusal` | etcd's gRPC status | [`messages::refusal::status`] |
//! | a watch's `Event` | its encoded form | [`messages::wire::Change::of`] |
//! | a `RawEntry` from the disk | an `Entry` | [`messages::convert::decode_entry`] |
//! | a raft `Message` | etcd's message, and back | [`messages::raft::encode`], [`messages::raft::decode`] |
//!
//! `proto/examples/threads` is a whole runtime. This is the way of a put into the log:
//!
//! ```
//! use keel_core::Ticket;
//! use keel_proto::messages::convert::propose_request;
//! use keel_proto::messages::pb::etcdserverpb::{InternalRaftRequest, PutRequest};
//! use prost::Message;
//!
//! # fn main() -> Result<(), keel_proto::messages::DecodeError> {
//! let put = PutRequest { key: "greeting".into(), value: "hello".into(), ..Default::default() };
//! let logged = InternalRaftRequest { put: Some(put.clone()), ..Default::default() };
//! let proposal = propose_request(Ticket(1), logged)?;
//!
//! // The entry has the bytes that etcd would write.
//! assert_eq!(InternalRaftRequest::decode(proposal.bytes).map(|entry| entry.put), Ok(Some(put)));
//! # Ok(())
//! # }
//! ```
//!
//! # Read and write etcd's files
//!
//! [`files`] has etcd's database, which is also the format of a snapshot, and its write-ahead log. keel's own log and
//! checkpoints are planned by `keel-core`.

pub use keel_wire::messages::bootstrap;

/// etcd's messages and clients, and their conversion to and from the core's types.
pub mod messages {
    pub use keel_wire::messages::{
        API_VERSION, CLUSTER_VERSION, DecodeError, VERSION, autopilot, bootstrap, codec, convert,
        grpc_call, ids, initial_cluster, members, pb, raft, refusal, txn, urls, v2_store, wire,
    };
}

/// etcd's database and write-ahead log, and how they become a member's state.
///
/// [`bbolt`](files::bbolt) and [`wal`](files::wal) read and write the two formats. [`restore`](files::restore) turns a
/// snapshot into a state of the core, and [`import`](files::import) a database with its log. The caller reads the
/// bytes, and lends a [`Spill`](files::Spill) for a state that may not fit into memory.
pub mod files {
    pub use keel_wire::files::{FileError, MemorySpill, Spill, bbolt, import, names, restore, wal};
}
