//! Three processes of this runtime, which are killed at random while clients write, read and watch.

use keel_core::basics::Rng;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

/// With this variable, which holds its arguments, the test's program is a member.
const MEMBER: &str = "KEEL_EXAMPLE_MEMBER";
const TEST: &str = "tests::three_processes_lose_nothing_to_random_kills";
const KILLS: usize = 6;

#[test]
fn three_processes_lose_nothing_to_random_kills() {
    if let Ok(arguments) = env::var(MEMBER) {
        return crate::run(&Vec::from_iter(arguments.lines().map(String::from))).unwrap();
    }
    let seed = env::var("KEEL_SEED").map_or(1, |seed| seed.parse().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Processes::start(dir.path().into());
    let clients = Clients { ports: cluster.ports[..3].to_vec(), ..Clients::default() };
    thread::scope(|scope| {
        let (clients, _end) = (&clients, StopOnDrop(&clients.is_stopped));
        for writer in 0..3 {
            scope.spawn(move || clients.write(writer));
        }
        scope.spawn(|| clients.watch());
        kill_at_random(&mut cluster, clients, Rng::new(seed));
        leave_one_behind(&mut cluster, clients);
        let a_lease_ends = || clients.watched().iter().any(|event| event.contains("delete leased"));
        hold_a_lease(clients);
        until("the lease ends unrenewed", || insist(&clients.ports, "get leased") == "none");
        until("the watch sees that", a_lease_ends);
        clients.are_writers_stopped.store(true, Relaxed);
        until("the watch has all puts", || clients.has_watched_all());
    });

    (0..3).for_each(|member| cluster.kill(member));
    (0..3).for_each(|member| cluster.revive(member));
    for (key, _) in clients.acknowledged() {
        for &port in &clients.ports {
            assert_eq!(insist(&[port], &format!("get {key}")), format!("value {key}"));
        }
    }
    assert_eq!(insist(&clients.ports, "get leased"), "none");
    assert!(dir.path().join("0/member/state/manifest").exists(), "it has written a checkpoint");
}

#[test]
fn a_member_without_its_files_does_not_start_again() {
    let dir = tempfile::tempdir().unwrap();
    let arguments = [dir.path().to_str().unwrap(), "1", "127.0.0.1:0", "127.0.0.1:0"];
    let error = crate::run(&arguments.map(String::from)).unwrap_err();
    assert!(error.to_string().starts_with("the directory is empty"), "{error}");
}

fn kill_at_random(cluster: &mut Processes, clients: &Clients, mut rng: Rng) {
    for _ in 0..KILLS {
        clients.await_writes(1 + rng.next_u64() % 100);
        let (first, count) = (rng.next_u64() as usize % 3, 1 + rng.next_u64() as usize % 3);
        let victims = (first..first + count).map(|member| member % 3);
        victims.clone().for_each(|member| cluster.kill(member));
        if count == 1 {
            clients.await_writes(1 + rng.next_u64() % 100);
        }
        victims.for_each(|member| cluster.revive(member));
    }
}

fn leave_one_behind(cluster: &mut Processes, clients: &Clients) {
    cluster.kill(0);
    let snapshots = cluster.snapshots(0);
    clients.await_writes(300);
    // A new leader keeps no entries for a follower that it has never heard.
    for member in [1, 2] {
        cluster.kill(member);
        cluster.revive(member);
    }
    clients.await_writes(1);
    cluster.revive(0);
    until("it catches up by a snapshot", || cluster.snapshots(0) > snapshots);
}

/// Returns once a lease has been renewed, and its key was read after that.
fn hold_a_lease(clients: &Clients) {
    let mut leases = 1..;
    until("a lease is renewed", || {
        let lease = leases.next().unwrap();
        let ask = |request: String| clients.ports.iter().find_map(|port| ask(*port, &request));
        // On a busy machine, the lease may end between these requests.
        ask(format!("grant {lease} 2")).is_some()
            && ask(format!("put leased held {lease}")).is_some()
            && ask(format!("renew {lease}")).as_deref() == Some("ttl 2")
            && ask("get leased".into()).as_deref() == Some("value held")
    });
}

#[derive(Default)]
struct Clients {
    ports: Vec<SocketAddr>,
    /// The revision of each put, by its key.
    acknowledged: Mutex<BTreeMap<String, usize>>,
    /// The event of each revision, from 2.
    watched: Mutex<Vec<String>>,
    are_writers_stopped: AtomicBool,
    is_stopped: AtomicBool,
}

impl Clients {
    fn write(&self, writer: usize) {
        let goes_on =
            |_: &usize| !self.is_stopped.load(Relaxed) && !self.are_writers_stopped.load(Relaxed);
        for nth in (writer..).take_while(goes_on) {
            thread::sleep(Duration::from_millis(10));
            let key = format!("{writer}/{nth}");
            let Some(answer) = ask(self.ports[nth % 3], &format!("put {key} {key}")) else {
                continue;
            };
            let revision = answer.strip_prefix("revision ").unwrap().parse().unwrap();
            self.acknowledged.lock().unwrap().insert(key.clone(), revision);
            if let Some(read) = ask(self.ports[(nth + 1) % 3], &format!("get {key}")) {
                assert_eq!(read, format!("value {key}"), "a read at another member sees the put");
            }
        }
    }

    /// Resumes at the next member whenever one fails or falls silent.
    fn watch(&self) {
        for port in self.ports.iter().cycle().take_while(|_| !self.is_stopped.load(Relaxed)) {
            let next = || self.watched.lock().unwrap().len() + 2;
            let events = answers(*port, &format!("watch {}", next()));
            for event in events.filter(|line| line != "watching") {
                assert!(
                    event.starts_with(&format!("{} ", next())),
                    "{event} is not the next revision"
                );
                self.watched.lock().unwrap().push(event);
            }
            thread::sleep(Duration::from_millis(10));
        }
    }

    fn await_writes(&self, count: u64) {
        let written = || self.acknowledged.lock().unwrap().len() as u64;
        let goal = written() + count;
        until("puts succeed", || written() >= goal);
    }

    fn has_watched_all(&self) -> bool {
        let watched = self.watched();
        self.acknowledged().iter().all(|(key, revision)| {
            let event = watched.get(revision - 2);
            event
                .inspect(|event| assert_eq!(**event, format!("{revision} put {key} {key}")))
                .is_some()
        })
    }

    fn acknowledged(&self) -> BTreeMap<String, usize> {
        self.acknowledged.lock().unwrap().clone()
    }

    fn watched(&self) -> Vec<String> {
        self.watched.lock().unwrap().clone()
    }
}

/// Ends the clients' threads even if the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

struct Processes {
    dir: PathBuf,
    /// Three for clients, then three for peers.
    ports: Vec<SocketAddr>,
    running: BTreeMap<usize, Child>,
}

impl Processes {
    fn start(dir: PathBuf) -> Processes {
        // The kernel gives no port of this range to a client while its member is dead.
        let candidates = (10_000 + std::process::id() as u16 % 1000 * 6..).take(1000);
        let free = candidates
            .filter_map(|port| TcpListener::bind(("127.0.0.1", port)).ok()?.local_addr().ok());
        let mut processes =
            Processes { dir, ports: free.take(6).collect(), running: BTreeMap::new() };
        (0..3).for_each(|member| processes.revive(member));
        processes
    }

    fn revive(&mut self, member: usize) {
        let dir = self.dir.join(member.to_string());
        let mut arguments =
            vec!["--new".into(), dir.display().to_string(), (member + 1).to_string()];
        arguments.extend(
            [&self.ports[member]].into_iter().chain(&self.ports[3..]).map(ToString::to_string),
        );
        let log = fs::File::options().create(true).append(true).open(self.log(member)).unwrap();
        let mut command = Command::new(env::current_exe().unwrap());
        command
            .args(["--exact", "--no-capture", TEST])
            .env(MEMBER, arguments.join("\n"))
            .stdout(log);
        self.running.insert(member, command.spawn().unwrap());
    }

    fn kill(&mut self, member: usize) {
        let mut process = self.running.remove(&member).unwrap();
        assert_eq!(process.try_wait().unwrap(), None, "member {member} has ended by itself");
        process.kill().unwrap();
        process.wait().unwrap();
    }

    fn snapshots(&self, member: usize) -> usize {
        fs::read_to_string(self.log(member)).unwrap().matches("StateInstalled").count()
    }

    fn log(&self, member: usize) -> PathBuf {
        self.dir.join(format!("{member}.log"))
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for process in self.running.values_mut() {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

/// The whole lines that a member sends, until it fails or falls silent.
fn answers(port: SocketAddr, request: &str) -> impl Iterator<Item = String> + use<> {
    let mut reader = TcpStream::connect(port).ok().and_then(|mut socket| {
        socket.set_read_timeout(Some(Duration::from_secs(2))).ok()?;
        socket.write_all(format!("{request}\n").as_bytes()).ok()?;
        Some(BufReader::new(socket))
    });
    std::iter::from_fn(move || {
        let mut line = String::new();
        reader.as_mut()?.read_line(&mut line).ok()?;
        line.strip_suffix('\n').map(String::from)
    })
}

fn ask(port: SocketAddr, request: &str) -> Option<String> {
    answers(port, request).next().filter(|answer| !answer.starts_with("error"))
}

fn insist(ports: &[SocketAddr], request: &str) -> String {
    let mut answer = None;
    until(request, || {
        answer = ports.iter().find_map(|port| ask(*port, request));
        answer.is_some()
    });
    answer.unwrap()
}

#[track_caller]
fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < Duration::from_secs(120), "waited in vain: {what}");
        thread::sleep(Duration::from_millis(5));
    }
}
