//! The search for mutants, and its command line. `runs.rs` has a test for each mutant.
#![cfg(debug_assertions)]

use keel_core::mutant::Mutant;
use keel_sim::internal::mutants::{FAST, detect, why_harmless};
use std::fs;
use std::process::{Command, Output};

/// The only test here that activates a mutant in this process: it affects all threads.
#[test]
fn a_search_leaves_no_mutant_active_and_finds_no_harmless_one() {
    assert!(detect(Mutant::Canary, 1..100).caught.is_some());
    let sound = Mutant::ALL.iter().find(|mutant| why_harmless(**mutant).is_some());
    let hunt = detect(*sound.expect("one of them is sound"), 1..4);
    assert_eq!((hunt.caught, hunt.tried), (None, 3));
}

fn command(line: &[&str]) -> (Output, String) {
    let line: Vec<&str> = ["mutants"].iter().chain(line).copied().collect();
    simulator(&line)
}

fn simulator(line: &[&str]) -> (Output, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_keel-sim"));
    let output = command.args(line).output().expect("the simulator can be started");
    let printed = String::from_utf8(output.stdout.clone()).expect("it prints text");
    (output, printed)
}

/// A search that finds nothing would look like success. So the mutant `Canary` must be found at
/// once, and a search without seeds must fail.
#[test]
fn the_canary_sings_and_what_hides_is_reported() {
    let (output, printed) = command(&["--only", "canary"]);
    assert!(output.status.success(), "{printed}");
    assert!(printed.contains("one-reply") && printed.contains("1 of 1 caught"), "{printed}");

    let (output, printed) = command(&["--only", "canary", "--only", "VotesTwice", "--seeds", "0"]);
    assert!(!output.status.success(), "{printed}");
    assert!(printed.matches("MISSED").count() == 2 && printed.contains("0 of 2"), "{printed}");

    let (output, _) = command(&["--only", "Nobody"]);
    assert_eq!(output.status.code(), Some(2));
}

/// From a failing seed to a small plan: each step uses the result of the previous one.
#[test]
fn what_fails_is_saved_and_replayed_and_made_small() {
    let dir = std::env::temp_dir().join(format!("keel-sim-small-{}", std::process::id()));
    fs::create_dir_all(&dir).expect("a folder can be made");
    let armed = |line: &[&str]| {
        let line: Vec<&str> =
            ["--mutant", "AppliesUncommitted"].iter().chain(line).copied().collect();
        simulator(&line)
    };
    let place = dir.to_str().expect("its name is text");
    let (output, printed) = armed(&["explore", "--seeds", "1..40", "--save", place]);
    assert_eq!(output.status.code(), Some(1), "{printed}");
    let mut saved = fs::read_dir(&dir).expect("the folder is there");
    let saved = saved.next().expect("a plan was saved").expect("it can be read").path();
    let saved = saved.to_str().expect("its name is text");

    let (output, printed) = armed(&["replay", saved]);
    assert!(!output.status.success() && printed.contains("broken "), "{printed}");
    let (output, _) = simulator(&["replay", saved]);
    assert!(output.status.success(), "it fails without the mistake");

    let (output, small) = armed(&["shrink", saved]);
    assert!(output.status.success(), "{small}");
    let actions = |plan: &str| plan.lines().filter(|line| line.starts_with("at ")).count();
    let whole = fs::read_to_string(saved).expect("it can be read");
    assert!(actions(&small) < actions(&whole), "{small}");
    let path = dir.join("small.plan");
    fs::write(&path, small).expect("a file can be written");
    let (output, printed) = armed(&["run", path.to_str().expect("its name is text")]);
    assert!(!output.status.success() && printed.starts_with("FAILED"), "{printed}");

    let (output, printed) = simulator(&["explore", "--seeds", "1..9", "--minutes", "0"]);
    assert!(output.status.success() && printed.starts_with("0 seeds"), "{printed}");
    fs::remove_dir_all(dir).expect("the folder can be removed");
}

#[test]
fn there_are_enough_and_few_are_sound() {
    let sound = Mutant::ALL.iter().filter(|mutant| why_harmless(**mutant).is_some()).count();
    let hunted = Mutant::ALL.len() - sound;
    assert!(hunted >= 45 && sound <= 7, "{hunted} are hunted, and {sound} are sound");
    assert!(FAST.iter().all(|mutant| why_harmless(*mutant).is_none()));
}
