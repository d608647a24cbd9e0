//! Watches members from outside during a phase, on threads that wait for nothing but the members.

use crate::meter::main_thread_cpu;
use crate::rows::Figure;
use crate::secure::cost;
use futures_util::future::join_all;
use keel_load::http2::Conn;
use keel_load::process::{Server, Usage};
use keel_load::rpc::call_on;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tokio::runtime::Builder;

pub(super) const CPU: &str = "CPU-s";
pub(super) const MEMORY: &str = "anonymous MB";
pub(super) const DESCRIPTORS: &str = "descriptors";
pub(super) const STALL: &str = "longest stall CPU-ms";

/// The pauses between two probes of the driver, two reads, and two looks at a process.
const PROBE_PAUSE: Duration = Duration::from_millis(10);
const READ_PAUSE: Duration = Duration::from_millis(100);
const USAGE_PAUSE: Duration = Duration::from_millis(250);
/// A probe or a read that takes longer counts with this time.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Observer {
    /// Each member's process id, and its CPU time at the start.
    members: Vec<(u32, f64)>,
    end: End,
    peaks: Vec<JoinHandle<io::Result<Usage>>>,
    stalls: Vec<JoinHandle<io::Result<f64>>>,
    reads: JoinHandle<io::Result<Duration>>,
}

/// Ends the threads when it is dropped.
struct End(Arc<AtomicBool>);

impl Drop for End {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

impl Observer {
    pub(super) fn start(servers: &[Server]) -> io::Result<Observer> {
        let end = End(Arc::default());
        let (mut members, mut peaks, mut stalls) = (Vec::new(), Vec::new(), Vec::new());
        for server in servers {
            let (pid, port) = (server.pid(), server.launched().peer.clone());
            members.push((pid, server.usage()?.cpu));
            peaks.push(spawn(&end, move |has_ended| peak_usage(pid, has_ended)));
            stalls.push(spawn(&end, move |has_ended| longest_stall(pid, &port, has_ended)));
        }
        let addrs: Vec<String> = servers.iter().map(|server| server.addr.clone()).collect();
        let reads = spawn(&end, move |has_ended| {
            let all = join_all(addrs.iter().map(|addr| longest_read(addr, has_ended)));
            let longest = Builder::new_current_thread().enable_all().build()?.block_on(all);
            Ok(longest.into_iter().max().unwrap_or_default())
        });
        Ok(Observer { members, end, peaks, stalls, reads })
    }

    /// The CPU time of all members, and the worst member's value of each other figure.
    pub(super) async fn finish(self) -> io::Result<[Figure; 5]> {
        let used = self.members.iter().map(|(pid, before)| Ok(Usage::of(*pid)?.cpu - before));
        let cpu = used.sum::<io::Result<f64>>()?;
        drop(self.end);
        let (mut memory, mut descriptors, mut stall) = (0, 0, f64::NAN);
        for thread in self.peaks {
            let peak = join(thread).await?;
            (memory, descriptors) = (memory.max(peak.anonymous), descriptors.max(peak.descriptors));
        }
        for thread in self.stalls {
            stall = stall.max(join(thread).await?);
        }
        Ok([
            cost(CPU, cpu),
            cost(MEMORY, memory as f64 / 1e6),
            cost(DESCRIPTORS, descriptors as f64),
            cost(STALL, stall * 1000.0),
            cost("longest read ms", join(self.reads).await?.as_secs_f64() * 1000.0),
        ])
    }
}

fn spawn<T: Send + 'static>(
    end: &End,
    observe: impl FnOnce(&AtomicBool) -> T + Send + 'static,
) -> JoinHandle<T> {
    let has_ended = Arc::clone(&end.0);
    thread::spawn(move || observe(&has_ended))
}

/// Waits without blocking, since the clients on this thread go on.
async fn join<T>(thread: JoinHandle<io::Result<T>>) -> io::Result<T> {
    while !thread.is_finished() {
        tokio::time::sleep(PROBE_PAUSE).await;
    }
    thread.join().map_err(|_| io::Error::other("an observer has panicked"))?
}

fn peak_usage(pid: u32, has_ended: &AtomicBool) -> io::Result<Usage> {
    let mut peak = Usage::default();
    while !has_ended.load(Relaxed) {
        let Usage { anonymous, descriptors, .. } = Usage::of(pid)?;
        peak.anonymous = peak.anonymous.max(anonymous);
        peak.descriptors = peak.descriptors.max(descriptors);
        thread::sleep(USAGE_PAUSE);
    }
    Ok(peak)
}

/// The most seconds of CPU time that a member's main thread has used while a request waited at the peer port. keel
/// answers those on the thread of its driver. etcd has no such thread, so its result is not a number.
fn longest_stall(pid: u32, port: &str, has_ended: &AtomicBool) -> io::Result<f64> {
    let (mut kept, mut longest) = (None, 0.0_f64);
    while !has_ended.load(Relaxed) {
        let before = main_thread_cpu(pid);
        match ask_if_keel(port, &mut kept) {
            Ok(false) => return Ok(f64::NAN),
            Ok(true) => {}
            Err(_) => kept = None,
        }
        longest = longest.max(main_thread_cpu(pid) - before);
        thread::sleep(PROBE_PAUSE);
    }
    Ok(longest)
}

/// Requests `/version` at a peer port, and returns whether the response has one of keel's headers.
fn ask_if_keel(port: &str, kept: &mut Option<BufReader<TcpStream>>) -> io::Result<bool> {
    let stream = match kept {
        Some(stream) => stream,
        None => kept.insert(BufReader::new(TcpStream::connect(port)?)),
    };
    stream.get_ref().set_read_timeout(Some(TIMEOUT))?;
    stream.get_mut().write_all(b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n")?;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let head = head.to_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.read_exact(&mut vec![0; length.unwrap_or(0)])?;
    Ok(head.contains("\nx-keel-"))
}

/// The longest wait for a linearizable read of one key, with its retries.
async fn longest_read(addr: &str, has_ended: &AtomicBool) -> Duration {
    let (mut kept, mut longest) = (None, Duration::ZERO);
    while !has_ended.load(Relaxed) {
        let begun = Instant::now();
        let retried = async {
            while read(addr, &mut kept).await.is_err() {
                tokio::time::sleep(PROBE_PAUSE).await;
            }
        };
        // The timeout only bounds the figure.
        let _ = tokio::time::timeout(TIMEOUT, retried).await;
        longest = longest.max(begun.elapsed());
        tokio::time::sleep(READ_PAUSE).await;
    }
    longest
}

async fn read(addr: &str, kept: &mut Option<Conn>) -> io::Result<()> {
    let mut conn = match kept.take() {
        Some(conn) => conn,
        None => Conn::connect(addr).await?,
    };
    call_on(&mut conn, &pb::RangeRequest { key: "/probe".into(), ..Default::default() }).await?;
    *kept = Some(conn);
    Ok(())
}
