//! Certificates as companies have them, made with openssl, which is the client, too: each is taken that a
//! Go server takes, of clients and as one's own.

use crate::Secured;
use keel_testing::files::{self, temp_dir};
use keel_testing::openssl::openssl;
use keel_testing::server::free_addr;
use keel_testing::tool::Tool;
use keel_testing::{assert_contains, cannot_run, runtimes, strs};
use std::path::Path;
use tempfile::TempDir;

/// What a company's own authority writes, by the client's name.
const FORMS: [(&str, &str); 7] = [
    ("usual", "-newkey ec -pkeyopt ec_paramgen_curve:P-256"),
    ("authority", "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -addext basicConstraints=CA:TRUE"),
    (
        "policies",
        "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -addext certificatePolicies=critical,1.2.3 \
         -addext subjectAltName=DNS:a.localhost",
    ),
    ("curve-521", "-newkey ec -pkeyopt ec_paramgen_curve:P-521"),
    ("curve-224", "-newkey ec -pkeyopt ec_paramgen_curve:P-224 -addext basicConstraints=CA:TRUE"),
    ("short-rsa", "-newkey rsa:1024"),
    ("odd-rsa", "-newkey rsa:1025"),
];

/// One's own keys, by name, and how openssl writes each.
const KEYS: [(&str, &str); 12] = [
    ("curve-521", "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-521"),
    ("curve-521-sec1", "ecparam -name secp521r1 -genkey"),
    ("curve-384-sec1", "ecparam -name secp384r1 -genkey"),
    ("half", "ec -no_public -in curve-384-sec1.key"),
    ("half-pkcs8", "pkcs8 -topk8 -nocrypt -in half.key"),
    ("ed25519", "genpkey -algorithm ed25519"),
    ("rsa-1024", "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:1024"),
    ("rsa-1024-pkcs1", "rsa -traditional -in rsa-1024.key"),
    (
        "rsa-3-primes",
        "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:1024 -pkeyopt rsa_keygen_primes:3",
    ),
    ("rsa-3-primes-pkcs1", "rsa -traditional -in rsa-3-primes.key"),
    ("rsa-2047", "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2047"),
    (
        "rsa-exponent-3",
        "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -pkeyopt rsa_keygen_pubexp:3",
    ),
];

/// Those that sign in TLS 1.2 only.
const KEYS_224: [(&str, &str); 2] = [
    ("own-224", "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-224"),
    ("own-224-sec1", "ecparam -name secp224r1 -genkey"),
];

/// Makes keys, each with a certificate for this machine.
fn own_keys(dir: &Path, keys: &[(&str, &str)]) {
    for (name, how) in keys {
        let certificate = format!(
            "req -x509 -days 30 -CA ca.crt -CAkey ca.key -key {name}.key -out {name}.crt \
             -subj /CN={name} -addext basicConstraints=CA:FALSE \
             -addext subjectAltName=DNS:localhost,IP:127.0.0.1"
        );
        for words in [format!("{how} -out {name}.key"), certificate] {
            openssl(dir, &words).expect("openssl is installed");
        }
    }
}

fn certificates(dir: &Path) -> Result<(), String> {
    let new = "req -x509 -nodes -days 30";
    let curve = "-newkey ec -pkeyopt ec_paramgen_curve:P-521";
    // It may sign for this machine only.
    let here = "nameConstraints=critical,permitted;DNS:localhost,permitted;IP:127.0.0.0/255.0.0.0";
    let ca = format!("-sha256 -keyout ca.key -out ca.crt -subj /CN=ca -addext {here}");
    openssl(dir, &format!("{new} {curve} {ca}"))?;
    let signed = format!("{new} -CA ca.crt -CAkey ca.key");
    openssl(
        dir,
        &format!(
            "{signed} -newkey rsa:2048 -keyout server.key -out server.crt -subj /CN=server \
             -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth \
             -addext subjectAltName=DNS:localhost,IP:127.0.0.1"
        ),
    )?;
    for (name, how) in FORMS {
        let how = match how.contains("basicConstraints") {
            true => how.to_owned(),
            false => format!("{how} -addext basicConstraints=CA:FALSE"),
        };
        openssl(
            dir,
            &format!("{signed} {how} -keyout {name}.key -out {name}.crt -subj /CN={name}"),
        )?;
    }
    // Without a file of extensions, they are of X.509 v1. All but the first are signed by clients, of
    // which two are authorities.
    for (name, by) in [
        ("v1", "ca"),
        ("by-v1", "v1"),
        ("by-usual", "usual"),
        ("by-authority", "authority"),
        ("by-curve-224", "curve-224"),
    ] {
        let key = format!("-newkey rsa:2048 -nodes -keyout {name}.key -subj /CN={name}");
        openssl(dir, &format!("req -new {key} -out {name}.csr"))?;
        let signer = format!("-CA {by}.crt -CAkey {by}.key -CAcreateserial");
        // ring verifies no signature over this hash on a curve.
        let how = "-days 30 -sha512";
        openssl(dir, &format!("x509 -req -in {name}.csr {signer} {how} -out {name}.crt"))?;
    }
    let elsewhere = "-keyout elsewhere.key -out elsewhere.crt -subj /CN=elsewhere";
    let host = "-addext basicConstraints=CA:TRUE -addext subjectAltName=DNS:elsewhere";
    openssl(dir, &format!("{signed} -newkey rsa:2048 {elsewhere} {host}"))?;
    let stranger = "-newkey rsa:1024 -keyout stranger.key -out stranger.crt -subj /CN=stranger";
    openssl(dir, &format!("{new} {stranger}"))
}

/// A directory with all [`certificates`].
fn company() -> TempDir {
    let dir = temp_dir();
    certificates(dir.path()).unwrap_or_else(|why| cannot_run(why));
    dir
}

/// A flag that names a file in `dir`.
fn file_flag(flag: &str, dir: &Path, name: &str) -> String {
    format!("--{flag}={}", dir.join(name).display())
}

/// The flags of a server that has the certificate with this name, and asks clients for theirs.
fn server_flags(dir: &Path, name: &str) -> [String; 4] {
    [
        file_flag("cert-file", dir, &format!("{name}.crt")),
        file_flag("key-file", dir, &format!("{name}.key")),
        file_flag("trusted-ca-file", dir, "ca.crt"),
        String::from("--client-cert-auth"),
    ]
}

fn start_as(dir: &Path, name: &str, flags: &[&str]) -> Secured {
    Secured::start(&[&strs(&server_flags(dir, name)), flags].concat())
}

/// Puts a key as a client that has the certificate with this name.
fn put_as(secured: &Secured, dir: &Path, name: &str, flags: &[&str]) -> Result<(), String> {
    let own = [
        file_flag("cert", dir, &format!("{name}.crt")),
        file_flag("key", dir, &format!("{name}.key")),
    ];
    secured.put(&[&strs(&own), flags].concat())
}

/// Copies a certificate and its key to the name `own`, in an encoding.
fn make_own(dir: &Path, name: &str, encode: fn(String) -> Vec<u8>) {
    for end in ["crt", "key"] {
        let text = files::read_to_string(dir.join(name).with_extension(end));
        files::write(dir.join("own").with_extension(end), encode(text));
    }
}

/// Members and tools show such certificates, too.
#[test]
fn a_companys_certificate_can_be_ones_own() {
    let dir = company();
    let path = dir.path();
    for name in ["authority", "policies", "v1"] {
        let secured = start_as(path, name, &[]);
        // None of them names this machine.
        assert_eq!(put_as(&secured, path, name, &["--insecure-skip-tls-verify"]), Ok(()), "{name}");
    }
}

/// A server and a tool sign with every key that Go signs with, in every form.
#[test]
fn every_key_of_a_go_server_can_be_ones_own() {
    let dir = company();
    let path = dir.path();
    own_keys(path, &KEYS);

    for runtime in runtimes() {
        make_own(path, "rsa-1024", String::into_bytes);
        let secured = start_as(path, "own", &[runtime]);
        assert_contains(&secured.server.log(), "a short RSA key can be broken");

        for (name, _) in KEYS {
            make_own(path, name, String::into_bytes);
            assert_own_key_signs(&secured, path, name);
        }
        // A client may know fewer hashes. In TLS 1.2, each goes with any curve.
        make_own(path, "curve-521", String::into_bytes);
        for hash in ["SHA256", "SHA384", "SHA512"] {
            let how = format!("-tls1_2 -sigalgs ECDSA+{hash}");
            let answer = ask(path, &secured.secure, "curve-521", &how);
            assert!(answer.contains("HTTP/1.1 200 "), "{hash}: {answer}");
        }
        try_other_encodings(&secured, path);
    }
}

/// Both the server and the tool sign with the key `own`.
fn assert_own_key_signs(secured: &Secured, path: &Path, name: &str) {
    for version in ["-tls1_2", "-tls1_3"] {
        let answer = ask(path, &secured.secure, "usual", version);
        assert!(answer.contains("HTTP/1.1 200 "), "{name} {version}: {answer}");
    }
    let trust = file_flag("cacert", path, "ca.crt");
    // Without optimisation, a large key signs slowly.
    let put = put_as(secured, path, "own", &[&trust, "--command-timeout=60s"]);
    assert_eq!(put, Ok(()), "{name}");
}

fn try_other_encodings(secured: &Secured, path: &Path) {
    // As programs on Windows save them: with a byte-order mark, and with two bytes for each letter.
    make_own(path, "curve-384-sec1", |text| {
        format!("\u{feff}{}", text.replace('\n', "\r\n")).into()
    });
    assert_own_key_signs(secured, path, "byte-order mark");
    make_own(path, "curve-384-sec1", |text| {
        let text = format!("\u{feff}{text}");
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    });
    assert_own_key_signs(secured, path, "UTF-16");
    // Any label is taken that ends like this, and headers.
    make_own(path, "curve-384-sec1", |text| {
        let text = text.replace("EC PRIVATE KEY", "ANY PRIVATE KEY");
        text.replace("BEGIN ANY PRIVATE KEY-----", "BEGIN ANY PRIVATE KEY-----\nFor: a\n").into()
    });
    assert_own_key_signs(secured, path, "label");
}

/// TLS 1.3 has no signatures on P-224: as with Go, a server then ends the handshake, and a client says why.
#[test]
fn a_key_on_p_224_signs_in_tls_1_2() {
    let dir = company();
    let path = dir.path();
    own_keys(path, &KEYS_224);

    let trust = file_flag("cacert", path, "ca.crt");
    let put = |secured: &Secured, name: &str| put_as(secured, path, name, &[&trust]);
    make_own(path, "own-224", String::into_bytes);
    let older = start_as(path, "own", &["--tls-max-version=TLS1.2"]);
    let secured = start_as(path, "own", &[]);
    assert_contains(&secured.server.log(), "a key on the curve P-224 works with TLS 1.2 only");
    for (name, _) in KEYS_224 {
        make_own(path, name, String::into_bytes);
        assert_eq!(put(&older, name), Ok(()), "{name}");
        let answer = ask(path, &secured.secure, "usual", "-tls1_2 -groups P-256:P-224");
        assert!(answer.contains("HTTP/1.1 200 "), "{name}: {answer}");
        // In the second case, the server has to ask for a key share that it takes.
        for groups in ["X25519", "P-384:X25519"] {
            let answer = ask(path, &secured.secure, "usual", &format!("-tls1_3 -groups {groups}"));
            assert!(answer.contains("alert handshake failure"), "{name} {groups}: {answer}");
        }
        let why = put(&secured, "usual").expect_err("our tool prefers TLS 1.3");
        assert!(why.contains("remote error: tls: handshake failure"), "{name}: {why}");
    }
    make_own(path, "server", String::into_bytes);
    let why = put(&secured, "own-224").expect_err("our tool prefers TLS 1.3");
    assert_contains(&why, "tls: unsupported certificate curve (P-224)");
}

#[test]
fn a_key_of_no_use_is_named_with_the_reason() {
    let dir = company();
    let path = dir.path();
    for (key, how, why) in [
        (
            "locked.key",
            "pkcs8 -topk8 -passout pass:a -in usual.key",
            "the file contains no valid key: the key is encrypted, ",
        ),
        ("public.key", "pkey -pubout -in usual.key", "the file contains no valid key: "),
        (
            "unknown.key",
            "ecparam -name secp256k1 -genkey",
            "tls: failed to parse private key: it is neither RSA with 1024 to 8192 bits, nor ",
        ),
    ] {
        openssl(path, &format!("{how} -out {key}")).expect("openssl is installed");
        let key = path.join(key).display().to_string();
        let error = Tool::ours("etcd").fails(&[
            "--listen-client-urls=https://127.0.0.1:0",
            "--advertise-client-urls=https://a:1",
            &file_flag("data-dir", path, "data"),
            &file_flag("cert-file", path, "usual.crt"),
            &format!("--key-file={key}"),
        ]);
        assert_contains(&error, &format!("{key}: {why}"));
    }
}

/// The server's answer to a client with this certificate, and openssl's words.
fn ask(dir: &Path, port: &str, name: &str, how: &str) -> String {
    let words = format!(
        "s_client -connect {port} -servername localhost -CAfile ca.crt -verify_return_error -quiet \
         -cert {name}.crt -key {name}.key -cipher DEFAULT@SECLEVEL=0 {how}"
    );
    let request = b"GET /version HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    Tool::new("openssl").in_dir(dir).run_with_input(&words, request).printed()
}

#[test]
fn certificates_of_companies_are_taken() {
    let dir = company();
    let path = dir.path();
    for runtime in runtimes() {
        let secured = start_as(path, "server", &[runtime]);
        for version in ["-tls1_2", "-tls1_3"] {
            try_each_form(&secured, path, version);
            try_each_group(&secured, path, version);
            try_each_chain(&secured, path, version);
        }
        // The server's own certificate is for servers only, and the check of a container has no other.
        let check = Tool::ours("etcd")
            .args("healthcheck --advertise-client-urls=http://a:1")
            .args(&server_flags(path, "server"));
        check.ok(&format!("--listen-client-urls=https://{}", secured.secure));
        check.fails(&format!("--listen-client-urls=https://{}", free_addr()));
    }
}

fn try_each_form(secured: &Secured, path: &Path, version: &str) {
    for name in FORMS.iter().map(|form| form.0).chain(["v1"]) {
        let answer = ask(path, &secured.secure, name, version);
        // openssl, too, signs on this curve in TLS 1.2 only.
        let taken = (name, version) != ("curve-224", "-tls1_3");
        let served = answer.contains("HTTP/1.1 200 ");
        assert_eq!(served, taken, "{name} {version}: {answer}");
    }
}

fn try_each_group(secured: &Secured, path: &Path, version: &str) {
    for groups in ["P-384", "P-521", "P-521:P-384", "X25519"] {
        let how = format!("{version} -groups {groups}");
        let answer = ask(path, &secured.secure, "curve-521", &how);
        assert!(answer.contains("HTTP/1.1 200 "), "{how}: {answer}");
    }
}

fn try_each_chain(secured: &Secured, path: &Path, version: &str) {
    for (name, by, taken) in [
        ("by-authority", "authority", true),
        ("by-curve-224", "curve-224", true),
        ("by-v1", "v1", false),
        ("by-usual", "usual", false),
        ("elsewhere", "ca", false),
        ("stranger", "usual", false),
    ] {
        let answer = ask(path, &secured.secure, name, &format!("{version} -cert_chain {by}.crt"));
        assert_eq!(answer.contains("HTTP/1.1 200 "), taken, "{name} {version}: {answer}");
    }
}
