//! TCP keep-alive.

use socket2::TcpKeepalive;
use std::time::Duration;

/// The time without traffic between two probes of a connection, as in etcd: balancers and NAT forget
/// connections that stay silent.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// The keep-alive settings of every TCP connection.
#[must_use]
pub fn keepalive() -> TcpKeepalive {
    TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE)
}
