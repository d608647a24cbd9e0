//! Opens connections within the limits of turmoil's TCP.
//!
//! turmoil panics when more attempts to connect arrive at once than a listener's backlog holds, as they would
//! after a long `hold`. It also never frees the port of a refused attempt. So the attempts of one dialer take
//! turns, also those whose caller has given up, and they slow down while they are refused.

use std::io;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::spawn_local;
use turmoil::net::TcpStream;

const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// Connects one host to one port of another.
#[derive(Clone)]
pub(crate) struct Dialer {
    to: String,
    /// The last pause. An attempt holds the lock.
    backoff: Arc<Mutex<Duration>>,
}

impl Dialer {
    pub(crate) fn new(to: String) -> Dialer {
        Dialer { to, backoff: Arc::default() }
    }

    pub(crate) async fn connect(self) -> io::Result<TcpStream> {
        let mut backoff = self.backoff.lock_owned().await;
        // If the caller has given up, the task's end closes the connection.
        let attempt = spawn_local(async move {
            let stream = TcpStream::connect(self.to).await;
            *backoff = match stream {
                Ok(_) => Duration::ZERO,
                Err(_) => (*backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX),
            };
            spawn_local(async move { tokio::time::sleep(*backoff).await });
            stream
        });
        attempt.await.unwrap_or_else(|ended| resume_unwind(ended.into_panic()))
    }
}
