//! Certificates as companies have them, made with openssl, which is the client, too: each is taken that a
//! Go server takes, of clients and as one's own.

use crate::{Secured, dir};
use keel_testing::openssl::openssl;
use keel_testing::server::free_addr;
use keel_testing::{ours, runtimes, skipped};
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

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
            openssl(dir, &words).expect("it ran before");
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

/// Members and tools show such certificates, too.
#[test]
fn a_companys_certificate_can_be_ones_own() {
    let dir = dir();
    let path = dir.path();
    if let Err(why) = certificates(path) {
        return skipped(why);
    }
    let file = |flag: &str, name: &str| format!("--{flag}={}", path.join(name).display());
    for name in ["authority", "policies", "v1"] {
        let [cert, key] = [format!("{name}.crt"), format!("{name}.key")];
        let own = [file("cert-file", &cert), file("key-file", &key)];
        let asks = [file("trusted-ca-file", "ca.crt"), String::from("--client-cert-auth")];
        let flags: Vec<&str> = own.iter().chain(&asks).map(String::as_str).collect();
        let secured = Secured::start(&flags);
        // None of them names this machine.
        let unnamed = "--insecure-skip-tls-verify";
        let put = secured.put(&[unnamed, &file("cert", &cert), &file("key", &key)]);
        assert_eq!(put, Ok(()), "{name}: {}", secured.server.log());
    }
}

/// A server and a tool sign with every key that Go signs with, in every form.
#[test]
fn every_key_of_a_go_server_can_be_ones_own() {
    let dir = dir();
    let path = dir.path();
    if let Err(why) = certificates(path) {
        return skipped(why);
    }
    own_keys(path, &KEYS);
    let file = |flag: &str, name: &str| format!("--{flag}={}", path.join(name).display());
    let flags = [
        file("cert-file", "own.crt"),
        file("key-file", "own.key"),
        file("trusted-ca-file", "ca.crt"),
        String::from("--client-cert-auth"),
    ];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let show = |name: &str, text: &dyn Fn(String) -> Vec<u8>| {
        for end in ["crt", "key"] {
            let file = path.join(name).with_extension(end);
            let made = fs::read_to_string(file).expect("openssl has written it");
            fs::write(path.join("own").with_extension(end), text(made)).expect("there is room");
        }
    };
    for runtime in runtimes() {
        show("rsa-1024", &String::into_bytes);
        let secured = Secured::start(&[flags.as_slice(), &[runtime]].concat());
        assert!(secured.server.log().contains("a short RSA key can be broken"));
        let serves = |name: &str| {
            for version in ["-tls1_2", "-tls1_3"] {
                let answer = ask(path, &secured.secure, "usual", version);
                let log = secured.server.log();
                assert!(answer.contains("HTTP/1.1 200 "), "{name} {version}: {answer}\n{log}");
            }
            let (authority, cert, key) =
                (file("cacert", "ca.crt"), file("cert", "own.crt"), file("key", "own.key"));
            // Without optimisation, a large key signs slowly.
            let put = secured.put(&[&authority, &cert, &key, "--command-timeout=60s"]);
            assert_eq!(put, Ok(()), "{name}");
        };
        for (name, _) in KEYS {
            show(name, &String::into_bytes);
            serves(name);
        }
        // A client may know fewer hashes. In TLS 1.2, each goes with any curve.
        show("curve-521", &String::into_bytes);
        for hash in ["SHA256", "SHA384", "SHA512"] {
            let how = format!("-tls1_2 -sigalgs ECDSA+{hash}");
            let answer = ask(path, &secured.secure, "curve-521", &how);
            assert!(answer.contains("HTTP/1.1 200 "), "{hash}: {answer}");
        }
        // As programs on Windows save them: with a byte-order mark, and with two bytes for each letter.
        show("curve-384-sec1", &|text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into());
        serves("byte-order mark");
        show("curve-384-sec1", &|text| {
            let text = format!("\u{feff}{text}");
            text.encode_utf16().flat_map(u16::to_le_bytes).collect()
        });
        serves("UTF-16");
        // Any label is taken that ends like this, and headers.
        show("curve-384-sec1", &|text| {
            let text = text.replace("EC PRIVATE KEY", "ANY PRIVATE KEY");
            text.replace("BEGIN ANY PRIVATE KEY-----", "BEGIN ANY PRIVATE KEY-----\nFor: a\n")
                .into()
        });
        serves("label");
    }
}

/// TLS 1.3 has no signatures on P-224: as with Go, a server then ends the handshake, and a client says why.
#[test]
fn a_key_on_p_224_signs_in_tls_1_2() {
    let dir = dir();
    let path = dir.path();
    if let Err(why) = certificates(path) {
        return skipped(why);
    }
    own_keys(path, &KEYS_224);
    let show = |name: &str| {
        for end in ["crt", "key"] {
            let [from, to] = [name, "own"].map(|name| path.join(name).with_extension(end));
            fs::copy(from, to).expect("there is room");
        }
    };
    let file = |flag: &str, name: &str| format!("--{flag}={}", path.join(name).display());
    let flags = [
        file("cert-file", "own.crt"),
        file("key-file", "own.key"),
        file("trusted-ca-file", "ca.crt"),
        String::from("--client-cert-auth"),
    ];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let put = |secured: &Secured, name: &str| {
        let (cert, key) = (format!("{name}.crt"), format!("{name}.key"));
        secured.put(&[&file("cacert", "ca.crt"), &file("cert", &cert), &file("key", &key)])
    };
    show("own-224");
    let older = Secured::start(&[flags.as_slice(), &["--tls-max-version=TLS1.2"]].concat());
    let secured = Secured::start(&flags);
    assert!(secured.server.log().contains("a key on the curve P-224 works with TLS 1.2 only"));
    for (name, _) in KEYS_224 {
        show(name);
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
    show("server");
    let why = put(&secured, "own-224").expect_err("our tool prefers TLS 1.3");
    assert!(why.contains("tls: unsupported certificate curve (P-224)"), "{why}");
}

#[test]
fn a_key_of_no_use_is_named_with_the_reason() {
    let dir = dir();
    let path = dir.path();
    if let Err(why) = certificates(path) {
        return skipped(why);
    }
    for (key, how, why) in [
        ("locked.key", "pkcs8 -topk8 -passout pass:a -in usual.key", "the key is encrypted, "),
        ("public.key", "pkey -pubout -in usual.key", "the file contains no valid key: "),
        (
            "unknown.key",
            "ecparam -name secp256k1 -genkey",
            "tls: failed to parse private key: it is neither RSA with 1024 to 8192 bits, nor ",
        ),
    ] {
        openssl(path, &format!("{how} -out {key}")).expect("it ran before");
        let key = path.join(key).display().to_string();
        let output = Command::new(ours())
            .arg(format!("--data-dir={}", path.join("data").display()))
            .args([
                "--listen-client-urls=https://127.0.0.1:0",
                "--advertise-client-urls=https://a:1",
            ])
            .arg(format!("--cert-file={}", path.join("usual.crt").display()))
            .arg(format!("--key-file={key}"))
            .output()
            .expect("our own server can be run");
        let line = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success() && line.contains(&format!("{key}: {why}")), "{line}");
    }
}

/// The server's answer to a client with this certificate, and openssl's words.
fn ask(dir: &Path, port: &str, name: &str, how: &str) -> String {
    let words = format!(
        "s_client -connect {port} -servername localhost -CAfile ca.crt -verify_return_error -quiet \
         -cert {name}.crt -key {name}.key -cipher DEFAULT@SECLEVEL=0 {how}"
    );
    let mut client = Command::new("openssl")
        .args(words.split_whitespace())
        .current_dir(dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("openssl can be run");
    let request = b"GET /version HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    // A refused client may have ended already.
    let _ = client.stdin.take().expect("it reads").write_all(request);
    let output = client.wait_with_output().expect("it ends");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn certificates_of_companies_are_taken() {
    let dir = dir();
    let path = dir.path();
    if let Err(why) = certificates(path) {
        return skipped(why);
    }
    let file = |flag: &str, name: &str| format!("--{flag}={}", path.join(name).display());
    let flags = [
        file("cert-file", "server.crt"),
        file("key-file", "server.key"),
        file("trusted-ca-file", "ca.crt"),
        String::from("--client-cert-auth"),
    ];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    for runtime in runtimes() {
        let secured = Secured::start(&[flags.as_slice(), &[runtime]].concat());
        for version in ["-tls1_2", "-tls1_3"] {
            for name in FORMS.iter().map(|form| form.0).chain(["v1"]) {
                let answer = ask(path, &secured.secure, name, version);
                let log = secured.server.log();
                // openssl, too, signs on this curve in TLS 1.2 only.
                let taken = (name, version) != ("curve-224", "-tls1_3");
                let served = answer.contains("HTTP/1.1 200 ");
                assert_eq!(served, taken, "{name} {version}: {answer}\n{log}");
            }
            for groups in ["P-384", "P-521", "P-521:P-384", "X25519"] {
                let how = format!("{version} -groups {groups}");
                let answer = ask(path, &secured.secure, "curve-521", &how);
                assert!(answer.contains("HTTP/1.1 200 "), "{how}: {answer}");
            }
            for (name, by, taken) in [
                ("by-authority", "authority", true),
                ("by-curve-224", "curve-224", true),
                ("by-v1", "v1", false),
                ("by-usual", "usual", false),
                ("elsewhere", "ca", false),
                ("stranger", "usual", false),
            ] {
                let answer =
                    ask(path, &secured.secure, name, &format!("{version} -cert_chain {by}.crt"));
                assert_eq!(answer.contains("HTTP/1.1 200 "), taken, "{name} {version}: {answer}");
            }
        }
        // The server's own certificate is for servers only, and the check of a container has no other.
        let asked = Command::new(ours())
            .args(["healthcheck", "--advertise-client-urls=http://a:1"])
            .arg(format!("--listen-client-urls=https://{}", secured.secure))
            .args(&flags)
            .output()
            .expect("our own server can be run");
        assert!(asked.status.success(), "{}", String::from_utf8_lossy(&asked.stderr));
        let asked = Command::new(ours())
            .args(["healthcheck", "--advertise-client-urls=http://a:1"])
            .arg(format!("--listen-client-urls=https://{}", free_addr()))
            .args(&flags)
            .output()
            .expect("our own server can be run");
        assert!(!asked.status.success(), "nobody is there");
    }
}
