//! A proxy in front of a store with TLS that fails in the ways of networks and busy stores. Its clients use
//! plain HTTP, so that it can answer them itself.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// How a connection fails, in turn.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The server answers with this error.
    Refuses(&'static str),
    /// The response ends in its middle.
    Half,
    /// There is no response for a while, and then the connection ends.
    Silent,
    /// The request is cut short, perhaps after it had its effect.
    Cut(u64),
    /// The response comes after a while.
    Slow,
}

const FAULTS: [Fault; 7] = [
    Fault::Refuses("503 Slow Down"),
    Fault::Slow,
    Fault::Cut(2000),
    Fault::Half,
    Fault::Refuses("500 Internal Server Error"),
    Fault::Silent,
    Fault::Cut(200),
];

/// A running proxy. It ends with the test program.
pub(crate) struct FaultyProxy {
    pub(crate) address: String,
    fails: watch::Sender<bool>,
}

impl FaultyProxy {
    /// `store` is the host and port of a server whose certificate `authority`, a file, has signed.
    pub(crate) fn start(store: &str, authority: &str) -> FaultyProxy {
        let mut roots = RootCertStore::empty();
        let signer = CertificateDer::from_pem_file(authority).expect("the file is valid PEM");
        roots.add(signer).expect("the authority is a valid root");
        #[expect(deprecated, reason = "it has no post-quantum key exchange")]
        let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        let store = Store { address: store.to_owned(), tls: TlsConnector::from(Arc::new(config)) };

        let listener =
            std::net::TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
        listener.set_nonblocking(true).expect("a socket can be non-blocking");
        let address = listener.local_addr().expect("the socket has an address").to_string();
        let (fails, failing) = watch::channel(false);
        let runtime =
            Builder::new_current_thread().enable_all().build().expect("a runtime can be built");
        thread::spawn(move || runtime.block_on(serve(listener, store, failing)));
        FaultyProxy { address, fails }
    }

    /// Lets all connections fail from now on, or none.
    pub(crate) fn set_failing(&self, fails: bool) {
        self.fails.send_replace(fails);
    }
}

#[derive(Clone)]
struct Store {
    address: String,
    tls: TlsConnector,
}

impl Store {
    async fn connect(&self) -> io::Result<TlsStream<TcpStream>> {
        let stream = TcpStream::connect(&self.address).await?;
        self.tls
            .connect("localhost".try_into().expect("localhost is a valid server name"), stream)
            .await
    }
}

async fn serve(listener: std::net::TcpListener, store: Store, failing: watch::Receiver<bool>) {
    let listener = TcpListener::from_std(listener).expect("the runtime takes the listener");
    for fault in FAULTS.into_iter().cycle() {
        let Ok((client, _)) = listener.accept().await else { return };
        let (store, mut failing) = (store.clone(), failing.clone());
        // An error ends the connection, which is what the client has to cope with.
        tokio::spawn(async move {
            if *failing.borrow() {
                return fail(client, &store, fault).await;
            }
            tokio::select! {
                result = pass(client, &store) => result,
                _ = failing.wait_for(|fails| *fails) => Ok(()),
            }
        });
    }
}

async fn fail(mut client: TcpStream, store: &Store, fault: Fault) -> io::Result<()> {
    // The begin of a request is enough.
    let mut request = [0; 16];
    match fault {
        Fault::Refuses(status) => {
            client.read_exact(&mut request).await?;
            let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
            client.write_all(response.as_bytes()).await
        }
        Fault::Half => {
            client.read_exact(&mut request).await?;
            client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n<?xml").await
        }
        Fault::Silent => {
            tokio::time::sleep(Duration::from_millis(300)).await;
            Ok(())
        }
        Fault::Slow => {
            tokio::time::sleep(Duration::from_millis(300)).await;
            pass(client, store).await
        }
        Fault::Cut(bytes) => {
            copy(&mut client.take(bytes), &mut store.connect().await?).await.map(drop)
        }
    }
}

async fn pass(mut client: TcpStream, store: &Store) -> io::Result<()> {
    copy_bidirectional(&mut client, &mut store.connect().await?).await.map(drop)
}
