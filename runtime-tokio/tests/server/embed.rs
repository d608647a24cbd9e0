//! Servers inside this process, as programs embed them.

use keel_host::logger::Level;
use keel_host::tls::{Admission, ClientCredentials, Connector, Credentials, ServerCredentials};
use keel_host::{FailureKind, Host, http1};
use keel_runtime_tokio::embed::{Config, Server, log_to};
use keel_runtime_tokio::internal::TokioHost;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::pb::v3lockpb::LockRequest;
use keel_wire::messages::pb::v3lockpb::lock_client::LockClient;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use std::fs::File;
use std::io;
use std::net::{IpAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, NamedGroup, RootCertStore, ServerConfig};
use tonic::transport::{Channel, Endpoint};

async fn client(server: &Server) -> KvClient<Channel> {
    let url = server.client_urls()[0].clone();
    let channel = Endpoint::new(url).expect("it is a URL").connect().await;
    KvClient::new(channel.expect("the server serves"))
}

async fn put(server: &Server, key: &str, value: &str) {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    let put = pb::PutRequest { key, value, ..Default::default() };
    client(server).await.put(put).await.expect("there is a leader");
}

async fn get(server: &Server, key: &str) -> String {
    let get = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
    let found = client(server).await.range(get).await.expect("there is a leader").into_inner();
    found.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into()).unwrap_or_default()
}

/// A socket that listens, and its URL.
fn listener() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("the loopback has ports");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    (listener, url)
}

#[tokio::test]
async fn a_cluster_runs_in_one_process() {
    let members = ["a", "b", "c"].map(|name| Config { name: name.into(), ..Config::default() });
    let mut cluster = Server::start_cluster(members).expect("the ports are free");
    put(&cluster[0], "key", "one").await;
    assert_eq!(get(&cluster[2], "key").await, "one");
    cluster.remove(0).stop_async().await.expect("it stops in order");
    put(&cluster[0], "key", "two").await;
    assert_eq!(get(&cluster[1], "key").await, "two");
}

#[tokio::test]
async fn a_member_starts_again_with_the_configuration_that_it_had() {
    let home = tempfile::tempdir().expect("there is room");
    let first = Config { data_dir: Some(home.path().join("data")), ..Config::default() };
    let server = Server::start(first).expect("the ports are free");
    put(&server, "key", "value").await;
    let config = server.config().clone();
    let urls = server.client_urls().to_vec();

    let elsewhere = Config { data_dir: config.data_dir.clone(), ..Config::default() };
    let error = Server::start(elsewhere).expect_err("the directory is in use");
    assert!(error.to_string().contains("another process holds the lock of"), "{error}");
    assert_eq!(error.kind(), FailureKind::InUse);

    drop(server);
    let server = Server::start(config).expect("the first one has ended");
    assert_eq!(server.client_urls(), urls);
    assert_eq!(get(&server, "key").await, "value");
}

#[test]
fn what_cannot_start_is_reported_at_once() {
    let (_listener, taken) = listener();
    let urls = |url: &str| vec![String::from(url)];
    let default = Config::default;
    let table = [
        (
            Config { listen_client_urls: urls("127.0.0.1:0"), ..default() },
            "--listen-client-urls: URL scheme must be http, https, unix, or unixs",
        ),
        (Config { listen_client_urls: urls(&taken), ..default() }, "bind: address already in use"),
        (Config { listen_peer_urls: Vec::new(), ..default() }, "--listen-peer-urls: there is no"),
        (
            Config { listen_client_urls: urls("https://127.0.0.1:0"), ..default() },
            "KeyFile and CertFile are not presented",
        ),
        (
            Config { advertise_peer_urls: urls("http://a:1/b"), ..default() },
            "--initial-advertise-peer-urls: URL must not contain a path",
        ),
        (
            Config { initial_cluster: "b=http://127.0.0.1:1".into(), ..default() },
            "couldn't find local name \"default\"",
        ),
        (
            Config { election: Duration::from_millis(100), ..default() },
            "--election-timeout[100ms] should be at least as 5 times as",
        ),
    ];
    for (config, why) in table {
        let error = Server::start(config).expect_err(why);
        assert!(error.to_string().contains(why), "{error}");
        let kind =
            if why.contains("in use") { FailureKind::InUse } else { FailureKind::InvalidConfig };
        assert_eq!(error.kind(), kind, "{error}");
    }
}

#[test]
fn a_member_that_finds_no_majority_is_given_up() {
    let ((_, mine), (_, gone)) = (listener(), listener());
    let config = Config {
        initial_cluster: format!("default={mine},other={gone}"),
        listen_peer_urls: vec![mine],
        start_timeout: Duration::from_millis(100),
        ..Config::default()
    };
    let error = Server::start(config).expect_err("one of two is no majority");
    assert!(error.to_string().contains("most members of its cluster must run"), "{error}");
    assert_eq!(error.kind(), FailureKind::TimedOut);
}

#[test]
fn the_log_goes_where_it_is_told_to_and_temporary_data_with_the_server() {
    let lines = tempfile::NamedTempFile::new().expect("there is room");
    let output = File::create(lines.path()).expect("it can be written");
    let config = Config { logger: log_to(Level::Info, output), ..Config::default() };
    let server = Server::start(config).expect("the ports are free");
    let log = || std::fs::read_to_string(lines.path()).expect("it is text");
    let begun = log();
    let dir = begun.split("\"data-dir\":\"").nth(1).and_then(|rest| rest.split('"').next());
    let dir = Path::new(dir.expect("the first line names it")).to_path_buf();
    assert!(dir.join("member").is_dir());
    server.stop().expect("it stops in order");
    assert!(log().lines().last().unwrap_or_default().contains("closed etcd server"));
    assert!(!dir.parent().expect("the temporary directory").exists());
}

/// A certificate that server and client share.
#[derive(Debug)]
struct SharedCertificate {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl SharedCertificate {
    fn new() -> SharedCertificate {
        let made = rcgen::generate_simple_self_signed([String::from("127.0.0.1")]);
        let rcgen::CertifiedKey { cert, signing_key } = made.expect("a key can be made");
        let mut roots = RootCertStore::empty();
        roots.add(cert.der().clone()).expect("it is a certificate");
        let key = PrivateKeyDer::Pkcs8(signing_key.serialize_der().into());
        #[expect(deprecated, reason = "what it lacks is not needed here")]
        let provider = Arc::new(ring::default_provider());
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .expect("ring has TLS 1.2 and 1.3")
            .with_no_client_auth()
            .with_single_cert(vec![cert.der().clone()], key)
            .expect("they belong together");
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring has TLS 1.2 and 1.3")
            .with_root_certificates(roots)
            .with_no_client_auth();
        SharedCertificate { server: Arc::new(server), client: Arc::new(client) }
    }
}

impl ServerCredentials for SharedCertificate {
    fn config(&self, _: Option<&[NamedGroup]>) -> io::Result<Arc<ServerConfig>> {
        Ok(Arc::clone(&self.server))
    }

    fn admit<'a>(&'a self, _: &'a CertificateDer<'static>, _: IpAddr) -> Admission<'a> {
        Box::pin(async { Ok(None) })
    }
}

impl ClientCredentials for SharedCertificate {
    fn config(&self) -> io::Result<Arc<ClientConfig>> {
        Ok(Arc::clone(&self.client))
    }
}

#[tokio::test]
async fn clients_may_come_with_tls() {
    let pair = Arc::new(SharedCertificate::new());
    let tls = Credentials { clients: Some(Arc::clone(&pair) as _), ..Credentials::default() };
    let listen_client_urls = vec![String::from("https://127.0.0.1:0")];
    let server = Server::start(Config { listen_client_urls, tls, ..Config::default() });
    let server = server.expect("the ports are free");
    let host = TokioHost::machine().with_tls(Some(Connector::new(pair)));
    let local = tokio::task::LocalSet::new();
    let url = &server.client_urls()[0];
    let page = http1::get(&host, url, "/version", 1024, Duration::from_secs(10));
    let (_, page) = local.run_until(page).await.expect("the server shows the certificate");
    assert!(page.starts_with(b"{\"etcdserver\""), "{page:?}");
}

/// The key stands behind a later waiter's then, which gets the lock.
#[tokio::test]
async fn a_waiter_whose_key_was_made_anew_does_not_get_the_lock() {
    let server = Server::start(Config::default()).expect("the ports are free");
    let channel =
        Endpoint::new(server.client_urls()[0].clone()).expect("it is a URL").connect_lazy();
    let mut calls = Vec::new();
    for lease in 1..=3 {
        let grant = pb::LeaseGrantRequest { id: lease, ttl: 600 };
        LeaseClient::new(channel.clone()).lease_grant(grant).await.expect("it is new");
        let mut locks = LockClient::new(channel.clone());
        calls.push(tokio::spawn(async move {
            locks.lock(LockRequest { name: "l".into(), lease }).await
        }));
        let key = pb::RangeRequest { key: format!("l/{lease}").into(), ..Default::default() };
        while client(&server).await.range(key.clone()).await.expect("a read").into_inner().count
            == 0
        {}
    }
    let delete = async |key: &'static str| {
        let delete = pb::DeleteRangeRequest { key: key.into(), ..Default::default() };
        client(&server).await.delete_range(delete).await.expect("a deletion");
    };
    delete("l/2").await;
    put(&server, "l/2", "").await;
    delete("l/1").await;
    let mut holds = Vec::new();
    for call in calls {
        holds.push(call.await.expect("the call ends").is_ok());
    }
    assert_eq!(holds, [true, false, true]);
}
