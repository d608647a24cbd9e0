//! Every decoder of external bytes, as a function that accepts any input. A coverage-guided fuzzer
//! and a test with random changes use them.
//!
//! ```text
//!   seeds: what the real encoders write ─► changed by a fuzzer ─► read ─► refused
//!                                                                    └──► accepted, and the same
//!                                                                         after another encoding
//! ```
//!
//! The code behind a decoder runs as well, as far as it trusts the decoded value: entries are
//! applied, requests are served, files are recovered.

mod codecs;
mod connections;
mod databases;
mod disk;
mod entries;
mod logs;
mod member;
mod pages;
mod pieces;
mod recordings;
mod requests;
mod samples;
mod state;
mod streams;
mod texts;

pub use samples::requests;

use crate::machine::random::Random;
use keel_core::mutant::{Mutant, activate};

/// A decoder, or several for the same kind of input.
#[derive(Clone, Copy, Debug)]
pub struct Decoder {
    /// The name on the fuzzer's command line.
    pub name: &'static str,
    /// What it reads, and where the input comes from.
    pub what: &'static str,
    /// Valid inputs to start from.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Reads any input. Panics if the input is misinterpreted, or does not survive another
    /// encoding.
    pub read: fn(&[u8]),
}

/// All decoders, starting with those whose input any client can send.
pub const ALL: &[Decoder] = &[
    connections::CONNECTIONS,
    requests::REQUESTS,
    pages::PAGES,
    streams::STREAMS,
    entries::ENTRIES,
    databases::DATABASES,
    disk::DISK,
    logs::LOGS,
    recordings::RECORDINGS,
    codecs::CODECS,
    texts::TEXTS,
];

/// Disables the checks of the core's checksums in the whole process. Otherwise almost every changed
/// input would only reach the error for a wrong checksum.
pub fn pass_checksums() {
    assert!(activate(Some(Mutant::ChecksumsAgree)), "this needs a build with debug assertions");
}

/// Changes an input at a few places: replaces, inserts, removes or copies bytes.
#[must_use]
pub fn changed(input: &[u8], random: &mut Random) -> Vec<u8> {
    let mut bytes = input.to_vec();
    for _ in 0..=random.below(4) {
        let place = |random: &mut Random, len: usize| {
            usize::try_from(random.below(len as u64 + 1)).expect("it is an index")
        };
        let (at, from) = (place(random, bytes.len()), place(random, bytes.len()));
        let end = bytes.len().min(from + 1 + place(random, 16));
        let any = random.number().to_le_bytes()[0];
        let byte = *random.pick(&[0, 1, 0x7f, 0x80, 0xff, any]);
        match random.below(5) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at, byte),
            2 => drop(bytes.splice(at..at, bytes[from..end].to_vec())),
            3 => drop(bytes.drain(from..end)),
            _ => bytes.iter_mut().skip(at).take(1).for_each(|held| *held = byte),
        }
    }
    bytes
}
