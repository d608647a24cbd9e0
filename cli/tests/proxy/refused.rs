//! What a proxy does not support is reported in one line, mostly etcd's.

use keel_testing::tool::Tool;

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
            "grpc-proxy start --listen-addr=192.0.2.1:1",
            "listen tcp 192.0.2.1:1: bind: cannot assign requested address",
        ),
    ];
    for (words, line) in table {
        let output = Tool::ours("etcd").run(words);
        assert_eq!(output.stderr.lines().last(), Some(line), "{words}");
        assert_eq!(output.status.code(), Some(1), "{words}");
    }
}
