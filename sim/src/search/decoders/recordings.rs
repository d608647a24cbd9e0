//! The files of a flight recorder: states and inputs.

use super::Decoder;
use super::databases::sample;
use super::samples::operations;
use super::state::boot;
use super::streams::messages;
use crate::language::Knobs;
use crate::machine::executor::block_on;
use crate::machine::member::{CLUSTER, config, id, parse_entry};
use bytes::Bytes;
use keel_core::node::recording::{
    Code, FrameWriter, Reader, RecordedEvent, RecordingHeader, RecordingKind, RecordingWriter,
    Replay, Writer, read,
};
use keel_core::{
    EntryKind, Index, Input, Instant, Node, Output, Payload, RawEntry, Resources, Term, Ticket,
};
use keel_wire::files::MemorySpill;
use keel_wire::files::restore::restore_database;

pub(super) const RECORDINGS: Decoder =
    Decoder { name: "recordings", what: "flight recordings", seeds, read: decode };

/// The first byte of a state that was recorded from a running node. States of new nodes are left
/// out: they may violate an assertion, as the recorded member did.
const LIFE: u8 = 2;

fn inputs() -> Vec<Input> {
    let peers = messages().into_iter().map(|message| Input::Peer { from: id(1), message });
    let proposals = operations().into_iter().filter_map(|bytes| {
        let (term, index) = (Term(0), Index(0));
        let entry =
            parse_entry(RawEntry { term, index, kind: EntryKind::Normal, bytes: bytes.into() })?;
        match entry.payload {
            Payload::Command(proposal) => Some(Input::Propose { proposal }),
            Payload::Empty | Payload::Change { .. } => None,
        }
    });
    let state = block_on(restore_database(CLUSTER, &sample(4), 0, &mut MemorySpill::default()));
    let state = Box::new(state.expect("it is our own"));
    let state = Input::State { from: id(1), term: Term(3), state };
    let read = Input::Read { ticket: Ticket(7) };
    peers.chain(proposals).chain([Input::Tick, read, state]).collect()
}

fn seeds() -> Vec<Vec<u8>> {
    let mut node = Node::with_resources(
        config(0, &Knobs::miniature()),
        boot(),
        1,
        Instant(0),
        Resources::default(),
    );
    let mut scribe = RecordingWriter::new(Instant(0));
    let mut steps = Writer::new();
    for input in inputs() {
        scribe.step(&node, Instant(9), &input, &mut steps);
    }
    scribe.rest(&node, &mut steps);
    RecordingWriter::panic("words", &mut steps);
    while let Some(output) = node.poll() {
        if let Output::Persist { mark, .. } = output {
            node.step(Instant(0), Input::Persisted { mark });
        }
    }
    let mut life = Writer::new();
    scribe.life(&node, &mut life);
    vec![file(RecordingKind::Inputs, &steps), file(RecordingKind::State, &life)]
}

fn file(kind: RecordingKind, content: &Writer) -> Vec<u8> {
    let code = String::from("0.1.0");
    let header = RecordingHeader { kind, code, run: 7, number: 3, steps: 9, epoch: 11 };
    let (mut framer, mut file) = FrameWriter::begin(&header);
    for payload in content.to_bytes().chunks(1000) {
        file.extend_from_slice(&framer.head(payload));
        file.extend_from_slice(payload);
    }
    file
}

fn decode(bytes: &[u8]) {
    let Ok(stream) = read(bytes, parse_entry) else { return };
    if stream.header.kind == RecordingKind::State {
        if stream.body.first() == Some(&LIFE) {
            drop(Replay::begin(stream.body, stream.header.steps, parse_entry));
        }
        return;
    }
    let mut reader = Reader::new(stream.body, parse_entry);
    while let Some(event) = RecordedEvent::take(&mut reader, Instant(0)) {
        if let RecordedEvent::Step { input, .. } = event {
            let went = encoded(&input);
            let came = Input::decode(&mut Reader::new(went.clone(), parse_entry));
            let came = came.expect("it was just encoded");
            assert_eq!(encoded(&came), went, "an input does not come back");
        }
    }
}

fn encoded(input: &Input) -> Bytes {
    let mut out = Writer::new();
    input.encode(&mut out);
    out.to_bytes()
}
