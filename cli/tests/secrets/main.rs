//! Secrets stay where they are. Each kind gets a marker, and the programs run with good and with broken input. No log,
//! message, page, metric or backup may then have a marker in any form.

mod markers;

use age::secrecy::ExposeSecret;
use base64::prelude::{BASE64_STANDARD, Engine};
use keel_testing::certificates::Authority;
use keel_testing::files::{self, temp_dir};
use keel_testing::http::{http_exchange, http_get};
use keel_testing::proxy::Proxy;
use keel_testing::server::{Server, alone, free_addr};
use keel_testing::tool::{Tool, UNHURRIED, UNTIL_ARCHIVED, Words, etcdctl, etcdutl};
use keel_testing::wait::until_blocking;
use keel_testing::{assert_contains, ours};
use markers::Search;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::thread;

const VERBOSE: [&str; 4] =
    ["--log-level=debug", "--audit-log-level=all", "--metrics=extensive", "--bcrypt-cost=4"];
const PAGES: [&str; 6] =
    ["/metrics", "/debug/vars", "/health", "/readyz?verbose", "/version", "/autopilot"];

#[test]
fn passwords_and_simple_tokens_reach_no_output_and_no_backup() {
    let (dir, mut search) = (temp_dir(), Search::default());
    let (dir, root) = (dir.path(), search.plant("root's password"));
    files::write(dir.join("password"), format!("{root}\r\n"));
    let archive = format!("file://{}/backups/archive", dir.display());
    let launch = alone(&ours(), dir, &VERBOSE);
    let flags = [
        format!("--autopilot-peers={}", launch.peer_url()),
        format!("--autopilot-root-password-file={}/password", dir.display()),
        format!("--archive-url={archive}"),
        String::from("--autopilot-found-alone"),
        String::from("--archive-interval=1s"),
        String::from("--archive-compression=false"),
    ];
    let mut server = Server::spawn(launch.with_flags(&flags));
    server.ready_blocking();
    server.wait_for_log_blocking("archived a checkpoint");
    let as_root = server.unhurried_ctl().args(&[format!("--user=root:{root}")]);
    let token = log_in(server.endpoint(), &root);
    search.mark("a simple token", token.as_bytes());

    manage_users(&mut search, &as_root, &server);
    use_token(&mut search, &server, &token);
    use_proxies_and_console(&mut search, &server, &root);
    for command in ["put greeting hello", "top --once --interval=10ms", "autopilot status"] {
        search.run(&as_root, command);
    }
    as_root.ok("snapshot save backups/saved.db");
    let hashed: Value = serde_json::from_str(&as_root.ok("endpoint hashkv -w json")).expect("JSON");
    let utl = etcdutl(dir);
    let restore = ["archive", "restore", &archive, "--revision=2", "--data-dir=backups/restored"];
    utl.retry(&restore, UNTIL_ARCHIVED);
    let restored: Value =
        serde_json::from_str(&utl.ok("hashkv backups/restored -w json")).expect("JSON");
    assert_eq!(restored["hash"].as_u64().expect("a hash"), hashed[0]["HashKV"]["hash"]);

    search.stop(&mut server);
    for command in [
        "snapshot salvage data backups/salvaged.db",
        "backup --data-dir=data --backup-dir=backups/copied",
        "inspect export data --output-dir=backups/exported",
        "inspect log data",
        "inspect log data -w json",
        "inspect state data",
        &format!("archive verify {archive}"),
        &format!("archive changes {archive}"),
    ] {
        assert!(search.run(&utl, command), "{command} fails");
    }
    search.add_files(&dir.join("backups"));
    search.assert_no_leak();

    search.add_files(&server.data_dir());
    assert_contains(&search.leaks().concat(), "a simple token");
}

fn manage_users(search: &mut Search, as_root: &Tool, server: &Server) {
    let [first, second, wrong] = ["a first password", "a second password", "a wrong password"]
        .map(|kind| search.plant(kind));
    as_root.ok(&format!("user add ann:{first}"));
    for command in [
        format!("--debug user add bob --new-user-password={first}"),
        format!("user add ann:{first}"),
        format!("user add eve:{}", first.repeat(5)),
        format!("user add :{first}"),
    ] {
        search.run(as_root, &command);
    }
    for typed in [format!("{second}\n{wrong}\n"), format!("\u{feff}{second}\n").repeat(2)] {
        let output = as_root.run_with_input("user passwd ann", typed.as_bytes());
        search.add("the prompt of user passwd", output.printed());
    }
    let ctl = server.unhurried_ctl();
    for command in [
        format!("--debug --user=ann --password={wrong} get a"),
        format!("--user=nobody:{wrong} endpoint health"),
        format!("--user=ann --passwd={wrong} get a"),
        format!("--endpoints=http://ann:{wrong}@{} endpoint health", server.endpoint()),
        format!("make-mirror --dest-user=ann:{wrong} {}", server.endpoint()),
        format!("make-mirror http://ann:{wrong}@{}", server.endpoint()),
    ] {
        assert!(!search.run(&ctl, &command), "{command} succeeds");
    }
    for name in ["PASSWORD", "PASSWD", "ROOT_PASSWORD", "AUTH_JWT_TOKEN", "DIAL_TIMEOUT"] {
        let ctl = etcdctl(server.endpoint()).env(&format!("ETCDCTL_{name}"), &wrong);
        search.run(&ctl, "--debug get a");
    }
}

fn use_token(search: &mut Search, server: &Server, token: &str) {
    let (endpoint, read) = (server.endpoint(), json!({"key": "YQ=="}).to_string());
    for (sent, status) in [(token.to_owned(), "200"), (format!("{token}9"), "401")] {
        let response = post(endpoint, "/v3/kv/range", &sent, &read);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
        search.add("the response to a token", response);
        search.run(&server.unhurried_ctl(), &format!("--debug --auth-jwt-token={sent} get a"));
    }
    search.run(&server.ctl(), &[&format!("--auth-jwt-token={token}\n"), "get", "a"]);
    let password = search.plant("a password in broken JSON");
    for body in
        [format!(r#"{{"password":"{password}"#), format!(r#"{{"password":["{password}"]}}"#)]
    {
        search
            .add("the response to broken JSON", post(endpoint, "/v3/auth/authenticate", "", &body));
    }
}

fn use_proxies_and_console(search: &mut Search, server: &Server, root: &str) {
    let user = format!("--user=root:{root}");
    for (command, flags) in [("gateway", &[][..]), ("grpc-proxy", &["--debug"])] {
        let proxy = Proxy::start(command, server.endpoint(), flags);
        etcdctl(&proxy.endpoint).args(&UNHURRIED).ok(&[&user, "get", "a"]);
        search.add(format!("the log of {command}"), proxy.log());
        let endpoints = format!("--endpoints=http://root:{root}@{}", server.endpoint());
        search.start_proxy(command, &[endpoints]);
    }
    let advertised = format!("--advertise-client-url=http://root:{root}@{}", free_addr());
    search.start_proxy("grpc-proxy", &[format!("--endpoints={}", server.endpoint()), advertised]);
    let mut console = server.unhurried_ctl().spawn(&[&user, "console"]);
    let url = console.next_lines(1).concat();
    let (address, secret) = url["http://".len()..].split_once("/#").expect("it has a secret");
    search.mark("the console's secret", secret.as_bytes());
    for call in ["/session", "/cluster", "/users", "/activity", "/autopilot"] {
        let response = post(address, call, &format!("Bearer {secret}"), "{}");
        search.add(format!("the console's {call}"), response);
    }
    search.add("the console's page", http_get(address, "/").expect("it is served"));
    search.add("the console's log", console.stderr());
}

#[test]
fn the_secrets_of_a_production_file_reach_no_rehearsal() {
    let (dir, mut search) = (temp_dir(), Search::default());
    let dir = dir.path();
    let simulator = ours().with_file_name("keel-sim");
    assert!(simulator.exists(), "keel-sim is not built: run `cargo test --workspace`");
    let simulator = Tool::new(simulator).in_dir(dir);
    let password = search.plant("the password of discovery");
    let credentials = search.plant("the credentials of a store");
    let settings = format!(
        "archive-url: s3://user:{credentials}@bucket\ndiscovery-config:\n  client:\n    auth:\n      password:"
    );
    files::write(dir.join("scenario.txt"), "flags --config-file=etcd.yaml\nrun 1s\n");
    for (value, is_valid) in [
        (password.clone(), true),
        (format!("'{password}"), false),
        (format!("[{password}]"), false),
    ] {
        files::write(dir.join("etcd.yaml"), format!("{settings} {value}\n"));
        assert_eq!(search.run(&simulator, "trace scenario.txt --html=page.html"), is_valid);
        search.add_files(&dir.join("page.html"));
    }
    search.assert_no_leak();
}

#[test]
fn private_keys_and_signed_tokens_reach_no_output() {
    let (dir, mut search) = (temp_dir(), Search::default());
    let authority = Authority::new(dir.path(), "ca");
    let [cert, key] = authority.sign("member", 1);
    let pem = search.mark_key("a private key", &key);
    let (plain, secure) = (free_addr(), free_addr());
    let flags = |tls_key: &str, jwt_key: &str| {
        vec![
            format!("--listen-client-urls=http://{plain},https://{secure}"),
            format!("--cert-file={cert}"),
            format!("--key-file={tls_key}"),
            format!("--auth-token=jwt,sign-method=ES256,priv-key={jwt_key}"),
        ]
    };
    let mut launch = alone(&ours(), dir.path(), &VERBOSE);
    launch.client.clone_from(&plain);
    let mut server = Server::spawn(launch.clone().with_flags(&flags(&key, &key)));
    server.ready_blocking();
    let root = search.plant("root's password");
    let ctl = etcdctl(&format!("https://{secure}")).args(&["--cacert", &authority.file()]);
    ctl.clone().args(&UNHURRIED).ok(&format!("user add root:{root}"));
    server.unhurried_ctl().ok("auth enable");
    let token = log_in(&plain, &root);
    search.mark("a JWT", token.rsplit('.').next().expect("a signature").as_bytes());
    use_token(&mut search, &server, &token);

    let mut broken_keys = broken_key_files(dir.path(), &pem);
    for broken in &broken_keys {
        files::write(&key, files::read(broken));
        search.run(&ctl, "auth status");
    }
    files::write(&key, &pem);
    // The key in place of the name of its file.
    let without_label = pem.lines().filter(|line| !line.starts_with('-')).collect();
    broken_keys.extend([BASE64_STANDARD.encode(&pem), without_label, pem]);
    for broken in &broken_keys {
        search.run(&ctl, &["--debug", "--cert", &cert, "--key", broken, "auth", "status"]);
        for (cert_flag, key_flag) in [("cert", "key"), ("cert-file", "key-file")] {
            let flags = [
                format!("--endpoints={plain}"),
                format!("--{cert_flag}={cert}"),
                format!("--{key_flag}={broken}"),
            ];
            search.start_proxy("grpc-proxy", &flags);
        }
    }
    search.stop(&mut server);
    for broken in &broken_keys {
        for flags in [flags(broken, &key), flags(&key, broken)] {
            search.start_server(Server::spawn(launch.clone().with_flags(&flags)));
        }
    }
    search.assert_no_leak();
}

/// Writes a key as templates, clipboards and full disks damage it. Returns the paths.
fn broken_key_files(dir: &Path, pem: &str) -> Vec<String> {
    let lines: Vec<_> = pem.lines().collect();
    let forms = [
        ("flattened", pem.replace('\n', r"\n")),
        ("joined", lines.concat()),
        ("cut", lines[..3].join("\n")),
        ("shortened", [lines[0], lines[1], lines[2], lines[lines.len() - 1], ""].join("\n")),
        ("mistyped", pem.replacen("\nM", "\n!", 1)),
        ("mislabelled", pem.replace("PRIVATE", "RSA PRIVATE")),
    ];
    let write = |(name, text): (&str, String)| {
        files::write(dir.join(name), text);
        dir.join(name).display().to_string()
    };
    forms.map(write).into()
}

#[test]
fn secrets_in_the_settings_of_a_server_reach_no_output() {
    let (dir, mut search) = (temp_dir(), Search::default());
    let secret = search.plant("a password among the settings");
    let file = |name: &str, content: String| {
        files::write(dir.path().join(name), content);
        dir.path().join(name).display().to_string()
    };
    let two_lines = file("two-lines", format!("{secret}\n{secret}\n"));
    let launch = alone(&ours(), dir.path(), &VERBOSE);
    let (peers, closed) = (format!("--autopilot-peers={}", launch.peer_url()), free_addr());
    for flags in [
        vec![String::from("--discovery-user=ann"), format!("--discovery-password={secret}")],
        vec![format!("--discovery-passwd={secret}")],
        vec![format!("--auth-token=jwt,sign-method=HS256,priv-key={two_lines}")],
        vec![format!("--auth-token=jwt,sign-method=RS256,priv-key={two_lines}")],
        vec![format!("--auth-token=jwt,sign-method=HS256,priv-key={secret}")],
        vec![format!("--auth-token=jwt,sign-method=HS256,priv-key={secret}==")],
        vec![peers.clone(), format!("--autopilot-root-password-file={two_lines}")],
        vec![peers.clone(), format!("--autopilot-root-password-file={secret}")],
        vec![format!("--advertise-client-urls=http://ann:{secret}@{closed}")],
        vec![format!("--initial-advertise-peer-urls=http://ann:{secret}@{closed}")],
        vec![
            String::from("--self-repair"),
            format!("--self-repair-from=http://ann:{secret}@{closed}"),
        ],
        vec![format!("--archive-url=file://ann:{secret}@share/etcd")],
        vec![peers.clone(), format!("--autopilot-restore-from=file://ann:{secret}@share/etcd")],
        vec![format!("--shadow-of=ftp://ann:{secret}@{closed}")],
    ] {
        search.run(&Tool::ours("etcd").args("check-flags"), &flags);
        search.start_server(Server::spawn(launch.clone().with_flags(&flags)));
    }
    for name in ["ETCD_DISCOVERY_PASSWORD", "ETCD_DISCOVERY_PASSWD", "ETCD_ROOT_PASSWORD"] {
        let variable = format!("{name}={secret}");
        search.start_server(Server::spawn(launch.clone().wrapped_in(&["env", &variable])));
    }
    for value in [format!("[{secret}]"), format!("\"{secret}"), format!("*{secret}")] {
        let yaml = format!("discovery-config:\n  client:\n    auth:\n      password: {value}\n");
        let flag = format!("--config-file={}", file("etcd.yaml", yaml));
        search.run(&Tool::ours("etcd"), &["check-flags", &flag]);
    }
    search.assert_no_leak();
}

#[test]
fn secret_keys_of_backups_reach_no_output() {
    let (dir, mut search) = (temp_dir(), Search::default());
    let dir = dir.path();
    let identity = age::pq::Identity::generate();
    let (public, secret) = (identity.to_public(), identity.to_string().expose_secret().to_owned());
    search.mark("an age identity", &secret.as_bytes()[30..]);
    search.mark("an age identity", &secret.to_lowercase().as_bytes()[30..]);
    files::write(dir.join("key"), &secret);
    files::write(dir.join("cut"), &secret[..secret.len() - 1]);
    files::write(dir.join("quoted"), format!("key: \"{secret}\""));
    let server = Server::start(&ours());
    let ctl = server.unhurried_ctl().in_dir(dir);
    ctl.ok(&format!("snapshot save saved.age --recipient={public}"));
    let archive = format!("--archive-url=file://{}/archive", dir.display());
    for (given, decrypts) in [("key", true), ("cut", false), ("quoted", false), (&secret, false)] {
        let status = format!("snapshot status saved.age --identity={given}");
        assert_eq!(search.run(&etcdutl(dir), &status), decrypts, "{status}");
        assert!(!search.run(&ctl, &format!("snapshot save other.age --recipient={given}")));
        let given = if given == secret { secret.clone().into() } else { dir.join(given) };
        let recipients = format!("--archive-recipients={}", given.display());
        search.start_server(Server::spawn(alone(&ours(), dir, &[&archive, &recipients])));
    }
    search.assert_no_leak();
}

#[test]
fn credentials_of_object_stores_reach_no_output() {
    let (dir, mut search) = (temp_dir(), Search::default());
    let (store, secret) = (refusing_store(), search.plant("a cloud's credentials"));
    let google = dir.path().join("google.json");
    files::write(&google, json!(secret).to_string());
    let account = |key: String| {
        json!({"private_key": key, "private_key_id": "1", "client_email": "a@b"}).to_string()
    };
    let [cut, flattened] =
        ["\n", r"\n"].map(|end| account(format!("-----BEGIN PRIVATE KEY-----{end}{secret}")));
    for (url, name, value) in [
        ("s3://bucket", "AWS_SESSION_TOKEN", secret.clone()),
        ("s3://bucket", "AWS_SESSION_TOKEN", format!("{secret}\n{secret}")),
        ("s3://bucket", "AWS_ENDPOINT", format!("http://ann:{secret}@{store}")),
        (&format!("s3://ann:{secret}/a@bucket"), "AWS_REGION", String::from("here")),
        ("gs://bucket", "GOOGLE_APPLICATION_CREDENTIALS", google.display().to_string()),
        ("gs://bucket", "GOOGLE_APPLICATION_CREDENTIALS", cut.clone()),
        ("gs://bucket", "GOOGLE_SERVICE_ACCOUNT_KEY", json!(secret).to_string()),
        ("gs://bucket", "GOOGLE_SERVICE_ACCOUNT_KEY", cut),
        ("gs://bucket", "GOOGLE_SERVICE_ACCOUNT_KEY", flattened),
        ("az://container", "AZURE_STORAGE_ACCOUNT_KEY", secret.clone()),
        ("az://container", "AZURE_STORAGE_ACCOUNT_KEY", format!("{secret}!")),
        ("az://container", "AZURE_STORAGE_SAS_KEY", format!("sv=1&sig={secret}")),
        ("az://container", "AZURE_STORAGE_SAS_KEY", secret.clone()),
        (&format!("az://container?sig={secret}"), "AZURE_STORAGE_SAS_KEY", String::from("a=b")),
    ] {
        let utl = etcdutl(dir.path()).env_clear().envs(&variables(&store, &secret));
        assert!(!search.run(&utl.env(name, value), &["archive", "status", url]), "{name}");
    }
    let variables = variables(&store, &secret).map(|(name, value)| format!("{name}={value}"));
    let launch = alone(&ours(), dir.path(), &VERBOSE).with_flags(&["--archive-url=s3://bucket"]);
    let mut server = Server::spawn(launch.wrapped_in(&["env", "-i"]).wrapped_in(&variables));
    server.wait_for_log_blocking("403 Forbidden");
    search.stop(&mut server);
    search.assert_no_leak();
}

/// Variables with which every request of every provider goes to this store, also one for credentials.
fn variables(store: &str, secret: &str) -> [(&'static str, String); 14] {
    let url = format!("http://{store}");
    [
        ("AWS_ACCESS_KEY_ID", "ann"),
        ("AWS_SECRET_ACCESS_KEY", secret),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ENDPOINT", &url),
        ("AWS_METADATA_ENDPOINT", &url),
        ("GOOGLE_ALLOW_HTTP", "true"),
        ("GOOGLE_BASE_URL", &url),
        ("GCE_METADATA_HOST", store),
        ("GCE_METADATA_IP", store),
        ("AZURE_STORAGE_ACCOUNT_NAME", "ann"),
        ("AZURE_ALLOW_HTTP", "true"),
        ("AZURE_ENDPOINT", &url),
        ("AZURE_MSI_ENDPOINT", &url),
        ("AZURE_AUTHORITY_HOST", &url),
    ]
    .map(|(name, value)| (name, value.to_owned()))
}

/// The address of an object store that refuses each request and quotes it, as S3 does for a wrong signature.
fn refusing_store() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let body = format!(
                "<Error><Code>Denied</Code><Message>No</Message><Request>{head}</Request></Error>"
            );
            let len = body.len();
            let head =
                format!("HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length: {len}");
            // The client may have gone.
            let _ = write!(stream, "{head}\r\n\r\n{body}");
        }
    });
    address
}

impl Search {
    /// Adds what a command prints. Returns whether it has succeeded.
    fn run(&mut self, tool: &Tool, words: &(impl Words + ?Sized)) -> bool {
        let output = tool.run(words);
        self.add(format!("{output:?}"), output.printed());
        output.status.success()
    }

    /// Adds what a proxy logs until it listens, or refuses to.
    fn start_proxy(&mut self, command: &str, flags: &[String]) {
        let (dir, address) = (temp_dir(), free_addr());
        let start = Tool::ours("etcd").args(&[command, "start", "--listen-addr", &address]);
        let mut proxy = start.in_dir(dir.path()).spawn(flags);
        until_blocking("the proxy listens or ends", || {
            proxy.has_ended() || TcpStream::connect(&address).is_ok()
        });
        self.add(format!("the log of {command}:\n{}", proxy.printed()), proxy.printed());
    }

    /// Adds what a server shows until it serves, or refuses to.
    fn start_server(&mut self, mut server: Server) {
        until_blocking("the server serves or ends", || {
            server.has_ended() || http_get(server.endpoint(), "/version").is_some()
        });
        self.stop(&mut server);
    }

    /// Adds the pages of a server, and its whole log.
    fn stop(&mut self, server: &mut Server) {
        for page in PAGES {
            self.add(page, http_get(server.endpoint(), page).unwrap_or_default());
        }
        server.stop();
        self.add(format!("the log of a server with {:?}", server.launch.extra), server.log());
    }
}

/// Returns a token of root.
fn log_in(endpoint: &str, password: &str) -> String {
    let login = json!({"name": "root", "password": password}).to_string();
    let response = post(endpoint, "/v3/auth/authenticate", "", &login);
    let token = response.split_once(r#""token":""#).and_then(|(_, rest)| rest.split('"').next());
    token.unwrap_or_else(|| panic!("{response}")).to_owned()
}

fn post(endpoint: &str, path: &str, authorization: &str, body: &str) -> String {
    let request = format!(
        "POST {path} HTTP/1.1\r\nHost: {endpoint}\r\nConnection: close\r\nAuthorization: {authorization}\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    http_exchange(endpoint, &request).expect("the server responds")
}
