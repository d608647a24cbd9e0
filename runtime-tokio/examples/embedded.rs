//! A server inside a program. It serves any client of etcd until Enter is pressed.
//!
//! `cargo run --example embedded -- DATA-DIR [CERT.pem KEY.pem]`
//!
//! With a certificate and its key, clients connect with TLS.

use keel_host::tls::{CertifiedPair, ServerTls, Suites};
use keel_runtime_tokio::embed::{Config, Server};
use keel_runtime_tokio::{Failure, FailureKind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

fn main() -> ExitCode {
    let Err(failure) = serve() else { return ExitCode::SUCCESS };
    let advice = match failure.kind() {
        FailureKind::InvalidConfig => "check the arguments",
        FailureKind::InUse => "stop the other server, or choose another directory",
        FailureKind::Damage => "restore the directory from a snapshot",
        // Later versions may add kinds.
        _ => "the server has failed",
    };
    eprintln!("{advice}: {failure}");
    ExitCode::FAILURE
}

fn serve() -> Result<(), Failure> {
    let mut paths = std::env::args_os().skip(1).map(PathBuf::from);
    // Without a directory the data is temporary. Port 0, the default, is any free port.
    let mut config = Config { data_dir: paths.next(), ..Config::default() };
    if let Some(cert) = paths.next() {
        let key = paths.next().ok_or_else(|| invalid("the certificate needs its key"))?;
        // `None`: clients need no certificates. Replaced files take effect without a restart.
        let tls = ServerTls::new(CertifiedPair { cert, key }, Suites::default(), None);
        config.tls.clients = Some(Arc::new(tls));
        config.listen_client_urls = vec![String::from("https://127.0.0.1:0")];
    }

    let server = Server::start(config)?;
    println!("try: etcdctl --endpoints {} put greeting hello", server.client_urls()[0]);
    std::io::stdin().lines().next();
    server.stop()
}

fn invalid(why: &str) -> Failure {
    Failure::new(why).with_kind(FailureKind::InvalidConfig)
}
