//! A listener for programs that are not members, such as a gRPC proxy.

use crate::net::{Net, TcpNet, TokioHost};
use keel_server::config::ListenAddress;
use keel_server::{Answer, HttpServer, serve_alone};
use std::io;

/// Listens on `addr`. The returned future serves the connections until the server is asked to stop.
///
/// # Errors
///
/// The system's error, most often that the address is in use.
pub async fn attend<A: Answer>(
    server: HttpServer<TokioHost<TcpNet>, A>,
    addr: ListenAddress,
) -> io::Result<impl Future<Output = ()>> {
    TcpNet::probe(&addr)?;
    Ok(serve_alone(server, TcpNet.listen_on(&addr).await?))
}
