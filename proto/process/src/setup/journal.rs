//! systemd's journald as an output of the log, in its native protocol and with etcd's fields.

use super::queue::QueuedSink;
use keel_host::{Failure, WriteLine};
use keel_server::config::Level;
use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

#[cfg(target_os = "linux")]
use {
    rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create},
    rustix::net::{
        SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix, sendmsg_addr,
    },
    std::{fs::File, mem::MaybeUninit, os::fd::AsFd},
};

/// Where journald listens.
pub(super) const SOCKET: &str = "/run/systemd/journal/socket";

/// The last field of an entry.
const MESSAGE: &str = "\nMESSAGE=";

/// journald as an output. It may stall, so a thread sends the entries.
pub(super) struct JournalSink {
    entries: QueuedSink,
    /// The program's name.
    program: String,
}

impl JournalSink {
    /// Finds out whether journald listens at `path`.
    pub(super) fn open(path: &Path) -> Result<JournalSink, Failure> {
        let socket = UnixDatagram::unbound().and_then(|socket| {
            UnixDatagram::unbound()?.connect(path)?;
            Ok(socket)
        });
        let socket = socket.map_err(|error| {
            let path = path.display();
            Failure::new(format!(
                "--log-outputs: systemd/journal: no journald listens at {path}: {error}"
            ))
        })?;
        let entries = JournalSocket { socket, path: path.to_path_buf() };
        let program = std::env::args_os().next().map(PathBuf::from);
        let program = program.as_deref().and_then(Path::file_name).unwrap_or_default();
        let program = program.to_string_lossy().replace('\n', " ");
        Ok(JournalSink { entries: QueuedSink::start(Box::new(entries))?, program })
    }
}

impl WriteLine for JournalSink {
    fn write_line(&mut self, level: Level, caller: &str, line: &str) -> io::Result<()> {
        let package = caller.rsplit_once('/').map_or(".", |(package, _)| package);
        let (priority, program) = (priority(level), &self.program);
        let entry = format!(
            "PRIORITY={priority}\nPACKAGE={package}\nSYSLOG_IDENTIFIER={program}{MESSAGE}{line}"
        );
        self.entries.write_all(entry.as_bytes())
    }

    fn flush_lines(&mut self) -> io::Result<()> {
        self.entries.flush()
    }
}

/// syslog's number of a level.
fn priority(level: Level) -> u8 {
    match level {
        Level::Debug => 7,
        Level::Info => 6,
        Level::Warn => 4,
        Level::Error => 3,
        Level::Panic | Level::Fatal => 2,
    }
}

/// Sends each entry to journald. The socket is not connected, since journald may be restarted.
struct JournalSocket {
    socket: UnixDatagram,
    path: PathBuf,
}

impl Write for JournalSocket {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        let sent = match self.socket.send_to(entry, &self.path) {
            #[cfg(target_os = "linux")]
            Err(error) if is_too_large(&error) => self.send_as_file(entry),
            sent => sent.map(drop),
        };
        if sent.is_err() {
            // As in etcd, what journald does not take goes to stderr.
            io::stderr().write_all(line(entry))?;
        }
        Ok(entry.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        // `write` does not buffer.
        Ok(())
    }
}

#[cfg(target_os = "linux")]
impl JournalSocket {
    /// Sends an entry that is too large for a datagram as a file in memory, which journald reads.
    /// It must be sealed, so that it cannot change meanwhile.
    fn send_as_file(&self, entry: &[u8]) -> io::Result<()> {
        let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
        let mut file = File::from(memfd_create("journal-entry", flags)?);
        file.write_all(entry)?;
        let seals = SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE | SealFlags::SEAL;
        fcntl_add_seals(&file, seals)?;
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        let files = [file.as_fd()];
        assert!(
            control.push(SendAncillaryMessage::ScmRights(&files)),
            "the buffer has space for one descriptor"
        );
        let address = SocketAddrUnix::new(&self.path)?;
        sendmsg_addr(&self.socket, &address, &[], &mut control, SendFlags::empty())?;
        Ok(())
    }
}

#[cfg(target_os = "linux")]
fn is_too_large(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMSGSIZE | libc::ENOBUFS))
}

/// The log line in an entry.
fn line(entry: &[u8]) -> &[u8] {
    let at = entry.windows(MESSAGE.len()).position(|part| part == MESSAGE.as_bytes());
    at.map_or(entry, |at| &entry[at + MESSAGE.len()..])
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
    use std::io::{IoSliceMut, Read, Seek};

    #[test]
    fn an_entry_has_etcds_fields_and_the_whole_line() {
        let home = tempfile::tempdir().expect("there is room");
        let path = home.path().join("socket");
        let error = JournalSink::open(&path).err().expect("there is no journald");
        assert!(error.to_string().contains("no journald listens at "), "{error}");

        let journald = UnixDatagram::bind(&path).expect("the path is free");
        let mut sink = JournalSink::open(&path).expect("it listens");
        let table = [
            (Level::Info, "server/notes.rs:1", "6", "server"),
            (Level::Warn, "notes.rs:1", "4", "."),
            (Level::Fatal, "server/notes.rs:1", "2", "server"),
        ];
        for (level, caller, priority, package) in table {
            sink.write_line(level, caller, "{\"msg\":\"a\"}\n").expect("there is room");
            let mut entry = [0; 1024];
            let len = journald.recv(&mut entry).expect("it is sent");
            let entry = String::from_utf8_lossy(&entry[..len]);
            let fields: Vec<_> = entry.lines().filter_map(|line| line.split_once('=')).collect();
            assert_eq!(fields[..2], [("PRIORITY", priority), ("PACKAGE", package)]);
            assert_eq!(
                (fields[2].0, fields[3]),
                ("SYSLOG_IDENTIFIER", ("MESSAGE", "{\"msg\":\"a\"}"))
            );
            assert_eq!(line(entry.as_bytes()), b"{\"msg\":\"a\"}\n");
        }
    }

    #[test]
    fn a_line_that_no_datagram_holds_is_passed_as_a_file() {
        let home = tempfile::tempdir().expect("there is room");
        let path = home.path().join("socket");
        let journald = UnixDatagram::bind(&path).expect("the path is free");
        let mut sink = JournalSink::open(&path).expect("it listens");
        let long = "x".repeat(900_000) + "\n";
        sink.write_line(Level::Info, "a/b.rs:1", &long).expect("there is room");
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut bytes = [0; 16];
        let flags = RecvFlags::CMSG_CLOEXEC;
        recvmsg(&journald, &mut [IoSliceMut::new(&mut bytes)], &mut control, flags)
            .expect("it is sent");
        let files = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut files) => files.next(),
            _ => None,
        });
        let mut file = File::from(files.expect("a file came"));
        let mut entry = Vec::new();
        file.rewind().and_then(|()| file.read_to_end(&mut entry)).expect("it can be read");
        assert_eq!(line(&entry), long.as_bytes());
    }
}
