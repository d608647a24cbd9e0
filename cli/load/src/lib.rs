//! What the benchmark and the tests share: servers as processes, clusters of them, and a client that
//! costs little CPU.

pub mod cluster;
pub mod http2;
mod ports;
pub mod process;
pub mod tls;
