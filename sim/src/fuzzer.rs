//! Runs a decoder under libFuzzer: `cargo fuzzer requests -max_total_time=300`.
//!
//! The corpus is a directory with the decoder's name. It starts with the decoder's seeds.

#![no_main]

use keel_sim::internal::decoders::{ALL, Decoder, pass_checksums};
use libfuzzer_sys::fuzz_target;
use rustix::process::{Resource, Rlimit, setrlimit};
use std::path::Path;
use std::sync::OnceLock;
use std::{env, fs, io, process};

/// Memory limit of the process in bytes: a decoder must not allocate as much as a wrong length
/// claims.
const MEMORY: u64 = 1 << 30;

static DECODER: OnceLock<Decoder> = OnceLock::new();

fuzz_target!(
    init: {
        if let Err(why) = prepare() {
            eprintln!("{why}");
            process::exit(2);
        }
    },
    |input: &[u8]| (DECODER.get().expect("it was chosen").read)(input)
);

/// Chooses the decoder that the command line names, and changes to the directory of its corpus.
fn prepare() -> Result<(), String> {
    let asked = env::args().nth(1).unwrap_or_default();
    let Some(decoder) = ALL.iter().find(|decoder| decoder.name == asked) else {
        let all = ALL.iter().map(|Decoder { name, what, .. }| format!("  {name:12} {what}\n"));
        return Err(format!(
            "usage: keel-fuzzer DECODER [libFuzzer's flags]\n{}",
            String::from_iter(all)
        ));
    };
    pass_checksums();
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/fuzzer/corpus");
    keep(decoder, &dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    DECODER.get_or_init(|| *decoder);
    Ok(())
}

fn keep(decoder: &Decoder, dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir.join(decoder.name))?;
    for (seed, nth) in (decoder.seeds)().iter().zip(0..) {
        fs::write(dir.join(decoder.name).join(format!("seed-{nth}")), seed)?;
    }
    env::set_current_dir(dir)?;
    setrlimit(Resource::Data, Rlimit { current: Some(MEMORY), maximum: Some(MEMORY) })?;
    Ok(())
}
