//! `keel-sim mutants`, and the option `--mutant`.

use keel_sim::internal::mutants::{self, Guard};
use std::time::Instant;

pub(crate) fn activate(mutant: &str) -> Result<(), String> {
    let chosen = mutants::select(&[mutant.to_owned()], false)?;
    keel_core::mutant::activate(chosen.first().copied());
    Ok(())
}

pub(crate) fn hunt_all(only: &[String], seeds: u64, fast: bool) -> Result<bool, String> {
    std::panic::set_hook(Box::new(|_| {}));
    let (chosen, guards) = (mutants::select(only, fast)?, mutants::guards()?);
    let (mut caught, mut sound) = (0, 0);
    for mutant in &chosen {
        if let Some(why) = mutants::why_harmless(*mutant) {
            outln!("{:22} is harmless: {why}", format!("{mutant:?}"));
            sound += 1;
            continue;
        }
        let begun = Instant::now();
        // Each scenario that claims to guard against it must do so.
        let checks = guards.iter().filter(|guard| guard.mutant == *mutant).map(Guard::check);
        let worst = checks.min_by_key(|hunt| hunt.caught.is_some());
        let hunt = worst.unwrap_or_else(|| mutants::detect(*mutant, 1..=seeds));
        caught += usize::from(hunt.caught.is_some());
        outln!("{hunt} {:7.1} s", begun.elapsed().as_secs_f64());
    }
    let wanted = chosen.len() - sound;
    outln!("{caught} of {wanted} caught, {sound} are harmless");
    Ok(caught == wanted)
}
