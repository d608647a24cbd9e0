//! Feeds every decoder with valid inputs, with changed ones, and with those that broke it before.
//! `cargo fuzzer` does the same for longer, guided by coverage.

use keel_sim::internal::decoders::{ALL, Decoder, changed, pass_checksums};
use keel_sim::internal::random::Random;
use std::fs;
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};

/// Number of changed inputs for each decoder.
const CHANGES: usize = 300;

/// Inputs that broke this decoder before, as a fuzzer saved them.
fn kept(decoder: &Decoder) -> Vec<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/decoders").join(decoder.name);
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    entries.map(|entry| entry.expect("an entry can be read").path()).collect()
}

/// Whether a decoder accepts or refuses an input without a panic.
fn survives(decoder: &Decoder, input: &[u8]) -> bool {
    catch_unwind(|| (decoder.read)(input)).is_ok()
}

/// The only test in this file, since it disables checksums in the whole process.
#[test]
fn no_bytes_break_a_decoder() {
    pass_checksums();
    let mut broken = Vec::new();
    for decoder in ALL {
        let mut inputs: Vec<Vec<u8>> = (decoder.seeds)();
        let mut random = Random::stream(1, decoder.name);
        let changes: Vec<_> =
            (0..CHANGES).map(|_| changed(random.pick::<Vec<u8>>(&inputs), &mut random)).collect();
        inputs.extend(changes);
        inputs.extend(kept(decoder).iter().map(|path| fs::read(path).expect("it can be read")));
        let fatal = inputs.iter().find(|input| !survives(decoder, input));
        broken.extend(fatal.map(|input| format!("{} by {input:02x?}", decoder.name)));
    }
    assert!(broken.is_empty(), "these are broken:\n{}", broken.join("\n"));
}
