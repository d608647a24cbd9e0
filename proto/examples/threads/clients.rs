//! A thread for each client, which sends a request on each line and gets a line back.

use crate::Result;
use crate::driver::{Event, Events, unix_time};
use keel_core::command::{Range, Record};
use keel_core::watch::{HubInput, StreamId, Watch, WatchResponse};
use keel_core::{Input, Keys, LeaseId, NodeId, Reply, Ticket};
use keel_proto::messages::convert::propose_request;
use keel_proto::messages::pb::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest, PutRequest};
use keel_proto::messages::pb::mvccpb::KeyValue;
use prost::Message;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;

const USAGE: &str =
    "say put KEY VALUE [LEASE], get KEY, grant LEASE SECONDS, renew LEASE, or watch REVISION";

/// What the threads of all clients share.
struct Service {
    next_ticket: AtomicU64,
    events: Events,
}

pub(crate) fn listen(port: TcpListener, me: NodeId, events: Events) {
    let next_ticket = AtomicU64::new(Ticket::first(me, unix_time()).0);
    let service = Arc::new(Service { next_ticket, events });
    thread::spawn(move || {
        for socket in port.incoming().flatten() {
            let service = Arc::clone(&service);
            thread::spawn(move || service.serve(&socket));
        }
    });
}

impl Service {
    fn serve(&self, mut socket: &TcpStream) -> Result {
        socket.set_nodelay(true)?;
        for line in BufReader::new(socket).lines() {
            let answer = self.answer(&Vec::from_iter(line?.split_whitespace()), socket);
            writeln!(socket, "{}", answer.unwrap_or_else(|error| format!("error: {error}")))?;
        }
        Ok(())
    }

    fn answer(&self, words: &[&str], socket: &TcpStream) -> Result<String> {
        let reply = match *words {
            ["put", key, value] => self.put(key, value, 0)?,
            ["put", key, value, lease] => self.put(key, value, lease.parse()?)?,
            ["get", key] => return self.get(key),
            ["grant", lease, seconds] => {
                let grant = LeaseGrantRequest { id: lease.parse()?, ttl: seconds.parse()? };
                self.propose(InternalRaftRequest {
                    lease_grant: Some(grant),
                    ..Default::default()
                })?
            }
            ["renew", lease] => {
                let lease = LeaseId(lease.parse()?);
                self.call(|ticket| Ok(Input::Renew { ticket, lease }))?
            }
            ["watch", start] => return self.watch(start.parse()?, socket),
            _ => return Err(USAGE.into()),
        };
        match reply {
            Reply::Put(put) => Ok(format!("revision {}", put.revision)),
            Reply::Grant { ttl, .. } | Reply::Renew { ttl, .. } => Ok(format!("ttl {ttl}")),
            other => unreachable!("no request here is answered with {other:?}"),
        }
    }

    fn put(&self, key: &str, value: &str, lease: i64) -> Result<Reply> {
        let put = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            lease,
            ..Default::default()
        };
        self.propose(InternalRaftRequest { put: Some(put), ..Default::default() })
    }

    /// The node only confirms that a view is current. This thread does the reading.
    fn get(&self, key: &str) -> Result<String> {
        let Reply::Point(view) = self.call(|ticket| Ok(Input::Read { ticket }))? else {
            unreachable!("a read is answered with a view")
        };
        let found = view.kv.range(&Range::of(Keys::One(key.to_owned().into())))?;
        found
            .records
            .first()
            .map_or(Ok("none".into()), |record| Ok(format!("value {}", value(record)?)))
    }

    /// Sends the changes of all keys from a revision on, until the watch or the connection ends.
    fn watch(&self, start: i64, mut socket: &TcpStream) -> Result<String> {
        let (stream, (watcher, deliveries)) = (StreamId(self.ticket().0), mpsc::channel());
        let watch = Watch { keys: Some(Keys::All), start, progress: true, ..Watch::default() };
        self.events.send(Event::Watch(stream, watch, watcher))?;
        let mut forward = || loop {
            let delivery = deliveries.recv()?;
            match delivery.answer {
                WatchResponse::Created | WatchResponse::Progress => writeln!(socket, "watching")?,
                WatchResponse::Events { events, .. } => {
                    for event in events.iter() {
                        let kind = if event.tombstone { "delete" } else { "put" };
                        let (key, value) = (event.key.escape_ascii(), value(&event.record)?);
                        writeln!(socket, "{} {kind} {key} {value}", event.revision.main)?;
                    }
                }
                end => return Err(format!("{end:?}").into()),
            }
            self.events.send(Event::Hub(HubInput::Credit { stream, bytes: delivery.cost }))?;
        };
        let end = forward();
        self.events.send(Event::Hub(HubInput::Close { stream }))?;
        end
    }

    fn propose(&self, request: InternalRaftRequest) -> Result<Reply> {
        self.call(|ticket| Ok(Input::Propose { proposal: propose_request(ticket, request)? }))
    }

    fn call(&self, request: impl FnOnce(Ticket) -> Result<Input>) -> Result<Reply> {
        let (ticket, (caller, reply)) = (self.ticket(), mpsc::channel());
        self.events.send(Event::Call(ticket, request(ticket)?, caller))?;
        Ok(reply.recv()??.into_whole())
    }

    fn ticket(&self) -> Ticket {
        Ticket(self.next_ticket.fetch_add(1, Ordering::Relaxed))
    }
}

fn value(record: &Record) -> Result<String> {
    Ok(KeyValue::decode(record.clone())?.value.escape_ascii().to_string())
}
