//! `keel-sim explore`: random scenarios on all cores.

use indicatif::{ProgressBar, ProgressStyle};
use keel_sim::Coverage;
use keel_sim::internal::explore::{SeedOutcome, explore};
use keel_sim::internal::known_failures::KnownFailure;
use keel_sim::scenario::{CoveragePoint, Level};
use rustix::time::{ClockId, clock_gettime};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};
use std::{fs, thread};

#[derive(clap::Args)]
pub(crate) struct ExploreOptions {
    /// Level to simulate: core (raft cores on a message bus, fast), world (whole servers) or autopilot (whole
    /// servers with the autopilot).
    #[arg(long, default_value = "core", value_parser = Level::named)]
    level: Level,
    /// Half-open range of seeds, such as 1..1000.
    #[arg(long, value_parser = seeds)]
    seeds: (u64, u64),
    /// Stop after this many minutes.
    #[arg(long)]
    minutes: Option<u64>,
    /// Directory in which failing scenarios are saved.
    #[arg(long, default_value = ".")]
    save: PathBuf,
    /// Number of seeds that run at once; by default one for each core.
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
}

/// What the seeds so far have shown.
#[derive(Default)]
struct Totals {
    ran: u64,
    failed: u64,
    known: BTreeMap<&'static str, u64>,
    simulated: Duration,
    reached: Coverage,
}

pub(crate) fn explore_all(options: &ExploreOptions) -> Result<bool, String> {
    // A panic is reported as a failed seed; its own output would break the progress bar.
    std::panic::set_hook(Box::new(|_| {}));
    fs::create_dir_all(&options.save)
        .map_err(|error| format!("cannot create {}: {error}", options.save.display()))?;
    let bar = ProgressBar::new(options.seeds.1 - options.seeds.0);
    let style = ProgressStyle::with_template("{bar:30} {pos}/{len} seeds, {per_sec}, {msg}");
    bar.set_style(style.map_err(|error| error.to_string())?);
    let (begun, mut totals) = (Instant::now(), Totals::default());
    for_each_outcome(options, |outcome| {
        totals.add(&outcome);
        if let Some(why) = outcome.new_failure() {
            let path = options.save.join(format!("seed-{}.plan", outcome.seed));
            fs::write(&path, outcome.scenario(options.level).to_string())
                .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
            bar.suspend(|| outln!("seed {}: {why}; saved as {}", outcome.seed, path.display()));
        }
        bar.set_message(format!("{} failed", totals.failed));
        bar.inc(1);
        Ok(())
    })?;
    bar.finish_and_clear();
    totals.print(begun.elapsed());
    Ok(totals.failed == 0)
}

/// Runs the seeds on several threads, until the time is over or `take` fails.
fn for_each_outcome(
    options: &ExploreOptions,
    take: impl FnMut(SeedOutcome) -> Result<(), String>,
) -> Result<(), String> {
    let (begun, (from, to)) = (Instant::now(), options.seeds);
    let has_time = |_: &u64| options.minutes.is_none_or(|it| begun.elapsed().as_secs() / 60 < it);
    let seeds = Mutex::new((from..to).take_while(has_time));
    let next_seed = || seeds.lock().ok()?.next();
    let jobs = options.jobs.or(thread::available_parallelism().ok()).map_or(1, NonZeroUsize::get);
    thread::scope(|scope| {
        let (sender, outcomes) = mpsc::channel();
        for sender in std::iter::repeat_n(sender, jobs) {
            let mut seeds = std::iter::from_fn(next_seed);
            scope
                .spawn(move || seeds.all(|seed| sender.send(explore(options.level, seed)).is_ok()));
        }
        outcomes.into_iter().try_for_each(take)
    })
}

impl Totals {
    fn add(&mut self, outcome: &SeedOutcome) {
        self.ran += 1;
        self.simulated += outcome.simulated_time;
        self.reached.add(&outcome.reached_points);
        match outcome.failed.as_deref().map(KnownFailure::of) {
            Some(Some(known)) => *self.known.entry(known.name).or_default() += 1,
            Some(None) => self.failed += 1,
            None => {}
        }
    }

    fn print(&self, took: Duration) {
        outln!("{} seeds in {:.1} s, {} failed", self.ran, took.as_secs_f64(), self.failed);
        for (name, seeds) in &self.known {
            outln!("{seeds} more had the known failure {name}");
        }
        let (simulated, worked) = (self.simulated.as_secs_f64(), cpu_time().as_secs_f64());
        outln!(
            "{simulated:.0} simulated seconds in {worked:.1} s of CPU time: {:.0} times real time",
            simulated / worked
        );
        let seen = CoveragePoint::ALL.map(|point| format!("{point} {}", self.reached.times(point)));
        outln!("reached: {}", seen.join(", "));
    }
}

fn seeds(text: &str) -> Result<(u64, u64), String> {
    let (from, to) = text.split_once("..").ok_or("expected a range such as 1..1000")?;
    let number = |text: &str| text.parse().map_err(|_| format!("{text:?} is not a number"));
    match (number(from)?, number(to)?) {
        (from, to) if from < to => Ok((from, to)),
        _ => Err(String::from("the range is empty")),
    }
}

/// CPU time of this process, which is independent of other load on the machine.
fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::try_from(time).expect("a process's time begins at zero")
}
