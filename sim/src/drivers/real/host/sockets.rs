//! Finds the process at the other end of a TCP connection on loopback, where all have one address.
//!
//! It asks sock_diag(7) for one socket. Reading `/proc/net/tcp` would walk all of the machine's.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::PathBuf;

const NLM_F_REQUEST: u16 = 1;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// The size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// The size of `nlmsghdr` and `inet_diag_msg`, which ends with the inode.
const RESPONSE_BYTES: usize = 88;

/// A socket as `/proc` names it.
pub(crate) struct SocketName(PathBuf);

impl SocketName {
    /// The socket that is connected from one port of 127.0.0.1 to another, if it still exists.
    pub(crate) fn find(from: u16, to: u16) -> io::Result<Option<SocketName>> {
        let (mut kernel, mut response) = (sock_diag()?, [0; RESPONSE_BYTES]);
        kernel.write_all(&request(from, to))?;
        let is_whole = kernel.read(&mut response)? == RESPONSE_BYTES;
        let is_found = is_whole && response[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
        let inode = response.last_chunk().copied().filter(|_| is_found).map(u32::from_ne_bytes);
        Ok(inode.map(|inode| SocketName(format!("socket:[{inode}]").into())))
    }

    pub(crate) fn is_open_in(&self, process: u32) -> bool {
        let mut files = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|name| name == self.0))
    }
}

#[cfg(target_os = "linux")]
fn sock_diag() -> io::Result<File> {
    use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};
    let (family, protocol) = (AddressFamily::NETLINK, Some(netlink::SOCK_DIAG));
    Ok(socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol)?.into())
}

#[cfg(not(target_os = "linux"))]
fn sock_diag() -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

fn request(from: u16, to: u16) -> Vec<u8> {
    let address = [Ipv4Addr::LOCALHOST.octets(), [0; 4], [0; 4], [0; 4]];
    let (sequence_and_sender, all_states) = ([0; 8], [0xff; 4]);
    let (any_interface, no_cookie) = ([0; 4], [0xff; 8]);
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_sender,
        &[libc::AF_INET as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &all_states,
        &from.to_be_bytes(),
        &to.to_be_bytes(),
        address.as_flattened(),
        address.as_flattened(),
        &any_interface,
        &no_cookie,
    ]
    .concat()
}

/// Checks that this kernel tells who owns a socket.
pub(crate) fn probe() -> io::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let stream = TcpStream::connect(listener.local_addr()?)?;
    match SocketName::find(stream.local_addr()?.port(), stream.peer_addr()?.port())? {
        Some(socket) if socket.is_open_in(std::process::id()) => Ok(()),
        _ => Err(io::ErrorKind::Unsupported.into()),
    }
}
