//! Clients over TLS: which are accepted, which are rejected, and what operators see of it.

mod addresses;
mod audit;
mod chains;
mod clients;
mod files;
mod forms;
mod server_names;
mod tool;

use keel_testing::certificates::Authority;
use keel_testing::http::https_exchange;
use keel_testing::server::{Server, free_addr};
use keel_testing::tool::{Tool, etcdctl};
use keel_testing::{ours, strs};

/// A server with a port for plaintext and one for TLS.
struct Secured {
    server: Server,
    /// `host:port` of the port for TLS.
    secure: String,
}

impl Secured {
    fn start(flags: &[&str]) -> Secured {
        let [client, secure, peer] = [(); 3].map(|()| free_addr());
        let listened = format!("--listen-client-urls=http://{client},https://{secure}");
        let advertised = format!("--advertise-client-urls=https://{secure}");
        let flags = [&[listened.as_str(), advertised.as_str()], flags].concat();
        let mut server = Server::spawn_at(&ours(), &flags, &client, &peer);
        server.ready_blocking();
        Secured { server, secure }
    }

    /// Starts it with a new certificate of this authority.
    fn signed_by(authority: &Authority, flags: &[&str]) -> Secured {
        let [cert, key] = authority.sign("server", 1);
        let files = [format!("--cert-file={cert}"), format!("--key-file={key}")];
        Secured::start(&[&strs(&files), flags].concat())
    }

    /// etcdctl for the port with TLS.
    fn ctl(&self) -> Tool {
        etcdctl(&format!("https://{}", self.secure))
    }

    /// Puts a key as a client that trusts an authority, and shows a certificate.
    fn put_as(&self, authority: &Authority, [cert, key]: &[String; 2]) -> Result<(), String> {
        self.put(&["--cacert", &authority.file(), "--cert", cert, "--key", key])
    }

    /// Puts a key with these flags of etcdctl; the error is its output.
    fn put(&self, flags: &[&str]) -> Result<(), String> {
        // etcdctl reports a refusal only at its timeout, so that is short.
        let done = self.ctl().args("--command-timeout=3s put a b").run(flags);
        if done.status.success() {
            assert_eq!(done.stdout, "OK\n");
            return Ok(());
        }
        Err(done.stderr)
    }
}

/// The response to a GET over TLS: head and body.
fn https_get(
    authority: &Authority,
    shown: Option<&[String; 2]>,
    endpoint: &str,
    path: &str,
) -> String {
    let head = format!("GET {path} HTTP/1.1\r\nHost: {endpoint}\r\nConnection: close\r\n\r\n");
    https_exchange(authority, shown, endpoint, &head)
}
