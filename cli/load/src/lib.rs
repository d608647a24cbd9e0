//! What the benchmark, the tests and `keel-sim real` share: servers as processes, clusters of them, and a
//! client that costs little CPU.

pub mod child;
pub mod cluster;
pub mod deadline;
pub mod http2;
mod ports;
pub mod process;
pub mod rpc;
pub mod tls;
