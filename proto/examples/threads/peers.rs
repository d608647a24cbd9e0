//! A connection to each peer, and one from it. It carries frames, each with its length in front: the sender's id, then
//! etcd's raft messages. The message that announces a snapshot is followed by its pieces and an empty frame.

use crate::Result;
use crate::driver::{Event, Events};
use bytes::Bytes;
use keel_core::limits::CLUSTER_VERSION;
use keel_core::members::{Cluster, Member};
use keel_core::peers::{Body, Message, ReceivedChunk, StateDecoder, StateEncoder};
use keel_core::{Checkpoint, Input, NodeId, Restored};
use keel_proto::messages::raft;
use std::collections::BTreeMap;
use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::Duration;

const QUEUE_MAX: usize = 4096;
/// After this time without progress, a connection counts as broken.
const PATIENCE: Duration = Duration::from_secs(5);

type Letter = (Message, Option<Arc<Checkpoint>>);

/// The queues of the threads that send to peers.
pub(crate) struct Links {
    me: NodeId,
    queues: BTreeMap<NodeId, SyncSender<Letter>>,
    events: Events,
}

impl Links {
    pub(crate) fn new(me: NodeId, events: Events) -> Links {
        Links { me, queues: BTreeMap::new(), events }
    }

    /// Starts a thread for each new peer.
    pub(crate) fn follow(&mut self, cluster: &Cluster) -> Result {
        for (&peer, member) in &cluster.members {
            if peer != self.me && !self.queues.contains_key(&peer) {
                let link = Link {
                    me: self.me,
                    peer,
                    address: address(member)?,
                    events: self.events.clone(),
                };
                let (queue, letters) = mpsc::sync_channel(QUEUE_MAX);
                self.queues.insert(peer, queue);
                thread::spawn(move || link.run(&letters));
            }
        }
        Ok(())
    }

    /// Never waits. Returns the news of a loss.
    pub(crate) fn send(
        &self,
        peer: NodeId,
        message: Message,
        state: Option<Arc<Checkpoint>>,
    ) -> Option<Input> {
        let loss = loss(peer, state.is_some());
        let is_queued =
            self.queues.get(&peer).is_some_and(|queue| queue.try_send((message, state)).is_ok());
        (!is_queued).then_some(loss)
    }
}

fn loss(peer: NodeId, has_state: bool) -> Input {
    if has_state { Input::StateSent { peer, arrived: false } } else { Input::Lost { peer } }
}

pub(crate) fn address(member: &Member) -> Result<SocketAddr> {
    let url = member.peer_urls.first().and_then(|url| url.strip_prefix("tcp://"));
    Ok(url.ok_or("a member has no address")?.parse()?)
}

struct Link {
    me: NodeId,
    peer: NodeId,
    address: SocketAddr,
    events: Events,
}

impl Link {
    /// A letter that fails is never sent again: a proposal that arrived twice would be applied twice.
    fn run(&self, letters: &Receiver<Letter>) -> Result {
        let (peer, mut connection) = (self.peer, None);
        loop {
            connection = connection.or_else(|| self.connect().ok());
            let (message, state) = match letters.recv_timeout(Duration::from_millis(100)) {
                Err(RecvTimeoutError::Timeout) => continue,
                letter => letter?,
            };
            let sent =
                connection.as_mut().map(|socket| self.write(socket, &message, state.as_deref()));
            match sent {
                Some(Ok(())) if state.is_none() => {}
                Some(Ok(())) => self.tell(Input::StateSent { peer, arrived: true })?,
                Some(Err(_)) | None => {
                    connection = None;
                    self.tell(Input::LinkDown { peer })?;
                    for (_, state) in [(message, state)].into_iter().chain(letters.try_iter()) {
                        self.tell(loss(peer, state.is_some()))?;
                    }
                }
            }
        }
    }

    fn connect(&self) -> Result<TcpStream> {
        let mut socket = TcpStream::connect_timeout(&self.address, PATIENCE)?;
        socket.set_nodelay(true)?;
        socket.set_write_timeout(Some(PATIENCE))?;
        socket.set_read_timeout(Some(PATIENCE))?;
        write_frame(&mut socket, &self.me.0.to_be_bytes())?;
        // Every peer runs this program, so it understands all that keel adds to etcd's protocol.
        self.tell(Input::LinkUp { peer: self.peer, version: CLUSTER_VERSION.into() })?;
        self.tell(Input::PeerChecksTerm { peer: self.peer, checks: true })?;
        self.tell(Input::PeerTakesExtensions { peer: self.peer, takes: true })?;
        Ok(socket)
    }

    fn write(
        &self,
        socket: &mut TcpStream,
        message: &Message,
        state: Option<&Checkpoint>,
    ) -> Result {
        write_frame(socket, &raft::bytes(self.me, self.peer, message))?;
        if let Some(state) = state {
            let pieces = StateEncoder::new(state).flatten().filter(|piece| !piece.is_empty());
            pieces.chain([Bytes::new()]).try_for_each(|piece| write_frame(socket, &piece))?;
            // The receipt.
            read_frame(socket)?;
        }
        Ok(())
    }

    fn tell(&self, input: Input) -> Result {
        Ok(self.events.send(Event::Node(input))?)
    }
}

pub(crate) fn listen(port: TcpListener, events: Events) {
    thread::spawn(move || {
        for socket in port.incoming().flatten() {
            let events = events.clone();
            thread::spawn(move || receive(&socket, &events));
        }
    });
}

fn receive(mut socket: &TcpStream, events: &Events) -> Result {
    let reader = &mut BufReader::new(socket);
    let from = NodeId(u64::from_be_bytes(read_frame(reader)?[..].try_into()?));
    loop {
        let message = raft::decode(prost::Message::decode(read_frame(reader)?)?)?;
        if let Body::Snapshot { .. } = message.body {
            let state = Box::new(read_state(reader)?);
            events.send(Event::Node(Input::State { from, term: message.term, state }))?;
            write_frame(&mut socket, &[])?;
        } else {
            events.send(Event::Node(Input::Peer { from, message }))?;
        }
    }
}

fn read_state(reader: &mut impl Read) -> Result<Restored> {
    let (mut decoder, mut chunks) = (StateDecoder::default(), Vec::new());
    loop {
        let piece = read_frame(reader)?;
        if piece.is_empty() {
            return Ok(Restored::of(decoder.finish(chunks)?)?);
        }
        chunks.extend(decoder.feed(piece)?.into_iter().map(ReceivedChunk::into_chunk));
    }
}

fn write_frame(socket: &mut impl Write, frame: &[u8]) -> Result {
    let len = u32::try_from(frame.len())?.to_be_bytes();
    Ok(socket.write_all(&[&len, frame].concat())?)
}

fn read_frame(reader: &mut impl Read) -> Result<Bytes> {
    let (mut len, mut frame) = ([0; 4], Vec::new());
    reader.read_exact(&mut len)?;
    let len = u32::from_be_bytes(len);
    // The frame grows as its bytes arrive, so a wrong length takes no memory.
    if reader.take(len.into()).read_to_end(&mut frame)? < len as usize {
        return Err("the connection has ended".into());
    }
    Ok(frame.into())
}
