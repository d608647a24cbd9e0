//! The loop that owns the three machines. It is the only thread that touches them, and it waits for nothing but events.

use crate::Result;
use crate::disk::Lanes;
use crate::peers::Links;
use keel_core::files::{Lane, Planner};
use keel_core::watch::{Delivery, Hub, HubConfig, HubInput, StreamId, Watch, WatchPermit};
use keel_core::{Input, Instant, Node, Note, Output, Refusal, Reply, Ticket};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, SyncSender};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{io, iter};

/// The bytes of responses that a watcher may leave unread. Then the hub waits, and later catches up from the history.
const WATCH_CREDIT: usize = 1 << 20;

pub(crate) type Events = SyncSender<Event>;
type Caller = Sender<std::result::Result<Reply, Refusal>>;

/// What the other threads have for the driver.
pub(crate) enum Event {
    Node(Input),
    Hub(HubInput),
    /// A request, and where its reply goes.
    Call(Ticket, Input, Caller),
    /// A new watch, and where its responses go.
    Watch(StreamId, Watch, Sender<Delivery>),
    /// The end of the plan with this id.
    Written(u64, io::Result<()>),
}

pub(crate) struct Driver {
    node: Node,
    hub: Hub,
    planner: Planner,
    lanes: Lanes,
    links: Links,
    callers: BTreeMap<Ticket, Caller>,
    watchers: BTreeMap<StreamId, Sender<Delivery>>,
    started: std::time::Instant,
}

impl Driver {
    pub(crate) fn new(node: Node, planner: Planner, dir: &Path, events: Events) -> Driver {
        Driver {
            hub: Hub::new(HubConfig::default(), node.view()),
            lanes: Lanes::start(dir, &events),
            links: Links::new(node.status().id, events),
            node,
            planner,
            callers: BTreeMap::new(),
            watchers: BTreeMap::new(),
            started: std::time::Instant::now(),
        }
    }

    /// Runs until the disk fails, or the cluster removes this member.
    pub(crate) fn run(mut self, inbox: &Receiver<Event>) -> Result {
        loop {
            let deadline = self.settle()?;
            let sleep = deadline.map_or(Duration::MAX, |due| due.since(self.now()));
            let first = inbox.recv_timeout(sleep).ok();
            let now = self.now();
            self.node.step(now, Input::Tick);
            self.hub.step(now, HubInput::Tick);
            // One sync of the log serves all requests that have come meanwhile.
            for event in first.into_iter().chain(inbox.try_iter().take(crate::EVENTS_MAX)) {
                self.step(now, event)?;
            }
        }
    }

    fn step(&mut self, now: Instant, event: Event) -> Result {
        match event {
            Event::Node(input) => self.node.step(now, input),
            Event::Hub(input) => {
                if let HubInput::Close { stream } = &input {
                    self.watchers.remove(stream);
                }
                self.hub.step(now, input);
            }
            Event::Call(ticket, input, caller) => {
                self.callers.insert(ticket, caller);
                self.node.step(now, input);
            }
            Event::Watch(stream, watch, watcher) => {
                self.watchers.insert(stream, watcher);
                let permit = WatchPermit::anonymous(self.hub.view());
                self.hub.step(now, HubInput::Open { stream });
                self.hub.step(now, HubInput::Credit { stream, bytes: WATCH_CREDIT });
                self.hub.step(now, HubInput::Create { stream, watch, permit });
            }
            Event::Written(plan, result) => {
                result?;
                let done = self.planner.done(plan);
                if let Some(mark) = done.persisted {
                    self.node.step(now, Input::Persisted { mark });
                }
                // Without the stored chunks, the node keeps its own copies in the heap.
                if let Some((mark, _)) = done.stored {
                    self.node.step(now, Input::Stored { mark, chunks: Vec::new() });
                }
            }
        }
        Ok(())
    }

    /// Polls all machines until they have nothing left. Returns when the next of their timers is due.
    fn settle(&mut self) -> Result<Option<Instant>> {
        while let Some(output) = self.node.poll() {
            if let Some(input) = self.carry_out(output)? {
                self.node.step(self.now(), input);
            }
        }
        for delivery in iter::from_fn(|| self.hub.poll()) {
            // A watcher that has left is about to close its stream.
            let _ = self.watchers[&delivery.stream].send(delivery);
        }
        self.planner.set_time(u64::try_from(unix_time().as_millis())?);
        let seal = self.planner.tick(self.now());
        for plan in [Lane::Log, Lane::Bulk].into_iter().filter_map(|lane| self.planner.poll(lane)) {
            self.lanes.submit(plan)?;
        }
        Ok([self.node.deadline(), self.hub.deadline(), seal].into_iter().flatten().min())
    }

    /// Returns what the node has to be told at once.
    fn carry_out(&mut self, output: Output) -> Result<Option<Input>> {
        match output {
            Output::Send { to, message } => return Ok(self.links.send(to, message, None)),
            Output::SendState { to, message, state } => {
                return Ok(self.links.send(to, message, Some(state)));
            }
            Output::Members(cluster) => self.links.follow(&cluster)?,
            Output::Persist { mark, write } => self.planner.persist(mark, write),
            Output::Store { mark, checkpoint } => self.planner.store(mark, checkpoint),
            Output::Defragment => self.planner.defragment(),
            Output::Applied(batch) => self.hub.step(self.now(), HubInput::Applied(batch)),
            Output::Reply { ticket, reply } => {
                let caller = self.callers.remove(&ticket).expect("each ticket gets one reply");
                // A caller that has left needs none.
                let _ = caller.send(reply);
            }
            // An empty batch says that the entries have to stay in the heap.
            Output::Spill(_) => return Ok(Some(Input::Spilled(Box::default()))),
            Output::Leave => return Err("the cluster has removed this member".into()),
            Output::Note(note @ Note::LogLost { .. }) => return Err(format!("{note:?}").into()),
            Output::Note(note @ (Note::LeaderChanged { .. } | Note::StateInstalled { .. })) => {
                println!("{note:?}")
            }
            Output::Note(_) | Output::Token(_) => {}
        }
        Ok(None)
    }

    fn now(&self) -> Instant {
        Instant(0).after(self.started.elapsed())
    }
}

pub(crate) fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
