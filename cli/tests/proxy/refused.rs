//! What a proxy does not support is reported in one line, mostly etcd's.

use keel_testing::certificates::Authority;
use keel_testing::files::temp_dir;
use keel_testing::proxy::Proxy;
use keel_testing::server::free_addr;
use keel_testing::strs;
use keel_testing::tool::Tool;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

#[test]
fn flags_that_make_no_sense_are_refused() {
    let table = [
        ("gateway start --endpoints=a", "error parsing endpoint \"a\""),
        ("gateway start --endpoints=", "no endpoints found"),
        (
            "gateway start --endpoints=127.0.0.1:23790",
            "SRV or endpoint (127.0.0.1:23790->127.0.0.1:23790) should not resolve to the gateway \
             listen addr (127.0.0.1:23790)",
        ),
        ("gateway start --listen-addr=localhost", "failed to validate listen address: localhost"),
        ("grpc-proxy start --endpoints=,", "no endpoints found"),
        (
            "grpc-proxy start --endpoints=htps://127.0.0.1:1",
            "htps://127.0.0.1:1: the scheme \"htps\" is not supported: use http or https",
        ),
        ("grpc-proxy start --resolver-prefix=a", "invalid resolver-ttl 0"),
        ("grpc-proxy start --resolver-ttl=9", "invalid resolver-prefix \"\""),
        (
            "grpc-proxy start --resolver-ttl=9 --resolver-prefix=a --advertise-client-url=",
            "invalid advertise-client-url \"\"",
        ),
        (
            "grpc-proxy start --auto-tls --self-signed-cert-validity=0",
            "selfSignedCertValidity is invalid,it should be greater than 0",
        ),
        (
            "grpc-proxy start --cert-file=a",
            "KeyFile and CertFile must both be present[key: , cert: a]",
        ),
        (
            "grpc-proxy start --listen-addr=127.0.0.1:0 --metrics-addr=https://127.0.0.1:0",
            "cannot listen on TLS for 127.0.0.1:0: KeyFile and CertFile are not presented",
        ),
        (
            "grpc-proxy start --experimental-enable-grpc-logging",
            "--experimental-enable-grpc-logging is not supported, leave it out: the members log \
             slow requests",
        ),
        (
            "grpc-proxy start --listen-addr=127.0.0.1",
            "listen tcp 127.0.0.1: bind: address 127.0.0.1: missing port in address",
        ),
        (
            "grpc-proxy start --listen-addr=127.0.0.1:0 --metrics-addr=http://127.0.0.1",
            "listen tcp 127.0.0.1: bind: address 127.0.0.1: missing port in address",
        ),
        (
            "grpc-proxy start --listen-addr=192.0.2.1:1",
            "listen tcp 192.0.2.1:1: bind: cannot assign requested address",
        ),
    ];
    for (words, line) in table {
        let output = Tool::ours("etcd").run(words);
        assert_eq!(output.stderr.lines().last(), Some(line), "{words}");
        assert_eq!(output.status.code(), Some(1), "{words}");
        // Only a start resolves names and binds its port.
        if !line.contains("resolve to") && !line.contains("cannot assign") {
            Tool::ours("etcd").run(&format!("check-flags {words}")).says(1, line);
        }
    }
}

#[test]
fn a_protection_that_cannot_act_is_refused() {
    let dir = temp_dir();
    let ca = Authority::new(dir.path(), "ca").file();
    let table = [
        ("gateway", "--trusted-ca-file=CA", "--trusted-ca-file verifies only the endpoints of"),
        (
            "grpc-proxy",
            "--auto-tls --client-crl-file=a",
            "--client-crl-file needs --trusted-ca-file",
        ),
        ("grpc-proxy", "--trusted-ca-file=CA", "KeyFile and CertFile must both be present"),
        ("grpc-proxy", "--tls-min-version=TLS1.3", "--tls-min-version needs TLS for clients"),
        ("grpc-proxy", "--tls-max-version=TLS1.2", "--tls-max-version needs TLS for clients"),
        ("grpc-proxy", "--listen-cipher-suites=a", "--listen-cipher-suites needs TLS for clients"),
        ("grpc-proxy", "--auto-tls --listen-cipher-suites=,", "unexpected TLS cipher suite \"\""),
        (
            "grpc-proxy",
            "--auto-tls --metrics-addr=127.0.0.1:0",
            "--metrics-addr does not say whether",
        ),
        ("grpc-proxy", "--auto-tls --self-signed-cert-validity=9999", "before the year 10000"),
        ("grpc-proxy", "--cacert=CA --insecure-skip-tls-verify", "turns --cacert off"),
        (
            "grpc-proxy",
            "--namespace --trusted-ca-file=CA",
            "--namespace has no value, and would swallow --trusted-ca-file",
        ),
        ("gateway", "--discovery-srv-name --insecure-discovery", "has no value"),
        (
            "grpc-proxy",
            "--trusted-ca-file CA --trusted-ca-file=",
            "the last --trusted-ca-file is empty",
        ),
        ("grpc-proxy", "--cacert=CA", "has no TLS, so --cacert and --cert cannot protect it"),
    ];
    let places = format!("--listen-addr=127.0.0.1:0 --endpoints=http://{}", free_addr());
    for (command, flags, why) in table {
        let words = format!("{command} start {places} {}", flags.replace("CA", &ca));
        Tool::ours("etcd").in_dir(dir.path()).run(&words).says(1, why);
        // Only a start makes its own certificate.
        if !flags.contains("validity") {
            Tool::ours("etcd").in_dir(dir.path()).run(&format!("check-flags {words}")).says(1, why);
        }
    }
    Tool::ours("etcd").ok(&format!("check-flags grpc-proxy start {places} --auto-tls"));
}

#[test]
fn an_empty_value_that_etcd_takes_as_unset_passes() {
    let empty = "cert key cacert cert-file key-file trusted-ca-file client-crl-file listen-cipher-suites \
                 tls-min-version tls-max-version metrics-addr discovery-srv data-dir";
    for (command, names) in [("grpc-proxy", empty), ("gateway", "trusted-ca-file discovery-srv")] {
        let flags: Vec<_> = names.split(' ').map(|name| format!("--{name}=")).collect();
        Proxy::start(command, &free_addr(), &strs(&flags));
    }
}

#[test]
fn the_data_directory_may_have_any_bytes() {
    let dir = temp_dir();
    let data = dir.path().join(OsStr::from_bytes(b"f\xfcr"));
    let words = format!(
        "grpc-proxy start --listen-addr=127.0.0.1:0 --endpoints={} --auto-tls --data-dir",
        free_addr()
    );
    Tool::ours("etcd").args(&words).spawn(&[&data]).wait_for("started gRPC proxy");
    assert!(data.join("fixtures/proxy/cert.pem").exists());
}
