//! Connects to a URL, with TLS if it requires that.

use super::Host;
use super::tls::Stream;
use keel_wire::messages::urls;
use std::io;

pub use crate::keepalive::keepalive;

/// Connects to a URL. `protocol` is announced to servers that must know it with the TLS handshake.
/// Also returns what requests call the server.
///
/// # Errors
///
/// The server cannot be reached, or the TLS handshake has failed.
pub async fn connect_to_url<H: Host>(
    host: &H,
    url: &str,
    protocol: Option<&[u8]>,
) -> io::Result<(Stream<H::Stream>, String)> {
    let (place, tls) = match (urls::target(url), host.tls()) {
        (Some((false, place)), _) => (place, None),
        (Some((true, place)), Some(tls)) => (place, Some(tls)),
        _ => {
            let why = format!("{url} is not a valid URL, or there are no TLS settings");
            return Err(io::Error::new(io::ErrorKind::Unsupported, why));
        }
    };
    let stream = host.connect(&place).await?;
    let stream = match tls {
        None => Stream::Plain(stream),
        Some(tls) => tls.secure(&place, stream, protocol).await?,
    };
    Ok((stream, urls::authority(&place).to_owned()))
}
