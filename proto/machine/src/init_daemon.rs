//! Tells systemd that the server is ready, as etcd does (`Type=notify`).

use crate::ports::abstract_address;
use keel_host::Logger;
use serde_json::Value;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

/// The init daemon to notify when the server is ready, if there is one.
#[derive(Clone, Debug)]
pub struct InitDaemon {
    logger: Logger,
    socket: Option<OsString>,
}

impl InitDaemon {
    /// The daemon of the environment variable `NOTIFY_SOCKET`. The result of the notification is
    /// logged.
    #[must_use]
    pub fn named(logger: &Logger) -> InitDaemon {
        let socket = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty());
        InitDaemon { logger: logger.clone(), socket }
    }

    /// No daemon to notify.
    #[must_use]
    pub fn none(logger: &Logger) -> InitDaemon {
        InitDaemon { logger: logger.clone(), socket: None }
    }

    /// Sends `READY=1`.
    pub fn notify(&self) {
        self.logger.info("notifying init daemon", &[]);
        match self.socket.as_deref().map(send_ready).transpose() {
            Ok(_) => self.logger.info("successfully notified init daemon", &[]),
            Err(error) => {
                self.logger.error(
                    "failed to notify systemd for readiness",
                    &[("error", Value::from(error.to_string()))],
                );
            }
        }
    }
}

/// Sends the notification. A name that begins with `@` is in Linux's abstract namespace.
fn send_ready(socket: &OsStr) -> io::Result<()> {
    let sender = UnixDatagram::unbound()?;
    match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => sender.send_to_addr(b"READY=1", &abstract_address(name)?)?,
        None => sender.send_to(b"READY=1", Path::new(socket))?,
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readiness_reaches_the_socket_that_is_named() {
        let home = tempfile::tempdir().expect("there is room");
        let path = home.path().join("notify");
        let daemon = UnixDatagram::bind(&path).expect("the path is free");
        send_ready(path.as_os_str()).expect("the daemon listens");
        let mut buffer = [0; 16];
        let len = daemon.recv(&mut buffer).expect("something came");
        assert_eq!(&buffer[..len], b"READY=1");
    }
}
