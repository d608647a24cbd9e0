//! `keel-sim`: runs scenarios, explores seeds, and replays and shrinks failures.

use clap::{Parser, Subcommand};
use indicatif::{ProgressBar, ProgressStyle};
use keel_core::mutant::arm;
use keel_sim::coverage::{Coverage, CoveragePoint};
use keel_sim::explore::{explore, failing_plan};
use keel_sim::plan::Level;
use keel_sim::recording::{self, Recording, ReplayPrinter, Until};
use keel_sim::{Plan, mutants, picture, run_filmed, scenario, shrink};
use rustix::time::{ClockId, clock_gettime};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Every message and log entry is a separate allocation, which jemalloc handles faster.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Simulates whole clusters in one process, with random faults, and checks their invariants.
#[derive(Parser)]
#[command(name = "keel-sim", version)]
struct CommandLine {
    /// Run with this deliberate bug (mutant), to find, shrink or trace a plan that reveals it.
    #[arg(long, global = true, value_name = "NAME")]
    mutant: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run scenario files and compare the events with the expected ones.
    Run {
        /// Scenario files to run.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Run random plans, one for each seed, and save the plans that fail.
    Explore {
        /// Level to simulate: core (raft cores on a message bus, fast), world (whole servers) or
        /// autopilot (whole servers that look after their cluster).
        #[arg(long, default_value = "core", value_parser = Level::named)]
        level: Level,
        /// Range of seeds without its end, such as 1..1000.
        #[arg(long, value_parser = seeds)]
        seeds: (u64, u64),
        /// Stop after this many minutes.
        #[arg(long)]
        minutes: Option<u64>,
        /// Directory in which failing plans are saved.
        #[arg(long, default_value = ".")]
        save: PathBuf,
    },
    /// Run a plan and print its events; or replay a member's flight recording and print the
    /// member's final state.
    Replay {
        /// Plan file, recorder directory, or one of its state files to start from.
        what: PathBuf,
        #[command(flatten)]
        look: ReplayOptions,
    },
    /// Run a plan and draw it as a web page with members, terms, messages, faults and requests.
    Trace {
        /// Plan file.
        plan: PathBuf,
        /// Write a web page to this file; by default it is named like the plan.
        #[arg(long, value_name = "PAGE", num_args = 0..=1, required = true)]
        html: Option<Option<PathBuf>>,
    },
    /// Test the invariants: run with each deliberate bug (mutant) until one is violated.
    Mutants {
        /// Use only this mutant; may be repeated.
        #[arg(long)]
        only: Vec<String>,
        /// Number of seeds to try for each mutant.
        #[arg(long, default_value_t = 5000)]
        seeds: u64,
        /// Use only the mutants that are found within a few seeds.
        #[arg(long)]
        fast: bool,
    },
    /// Reduce a failing plan to a smaller one that fails in the same way, and print it.
    Shrink {
        /// Plan file.
        plan: PathBuf,
    },
}

/// Where to stop a replay, and what to print.
#[derive(clap::Args, Default, PartialEq)]
struct ReplayOptions {
    /// Stop at the first step after which the applied index is at least this.
    #[arg(long, value_name = "INDEX")]
    until_index: Option<u64>,
    /// Stop at the first step after which the store's revision is at least this.
    #[arg(long, value_name = "REVISION")]
    until_revision: Option<i64>,
    /// Stop before the first input after this time: a date as in the log, or seconds of the
    /// member's clock.
    #[arg(long, value_name = "TIME")]
    until_time: Option<String>,
    /// Also print the newest version of this key; may be repeated.
    #[arg(long)]
    key: Vec<String>,
    /// Print every input and output.
    #[arg(long)]
    trace: bool,
}

fn main() -> ExitCode {
    let CommandLine { mutant, command } = CommandLine::parse();
    match mutant.map_or(Ok(()), |name| make(&name)).and_then(|()| execute_command(command)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("keel-sim: {why}");
            ExitCode::from(2)
        }
    }
}

fn make(mutant: &str) -> Result<(), String> {
    let chosen = mutants::choose(&[mutant.to_owned()], false)?;
    arm(chosen.first().copied());
    Ok(())
}

fn execute_command(command: Command) -> Result<bool, String> {
    match command {
        Command::Run { files } => run(&files),
        Command::Explore { level, seeds, minutes, save } => {
            explore_all(level, seeds, minutes, &save)
        }
        Command::Replay { what, look } if is_recording(&what) => replay_member(&what, &look),
        Command::Replay { what: plan, look } if look == ReplayOptions::default() => replay(&plan),
        Command::Replay { .. } => {
            Err(String::from("--until-*, --key and --trace are only for recordings"))
        }
        Command::Trace { plan, html } => {
            let page = html.flatten().unwrap_or_else(|| plan.with_extension("html"));
            trace(&plan, &page)
        }
        Command::Mutants { only, seeds, fast } => test_mutants(&only, seeds, fast),
        Command::Shrink { plan } => shrink_plan(&plan),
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

fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn plan(path: &Path) -> Result<Plan, String> {
    let (plan, _) =
        Plan::parse(&read(path)?).map_err(|unclear| format!("{}: {unclear}", path.display()))?;
    Ok(plan)
}

fn run(files: &[PathBuf]) -> Result<bool, String> {
    let mut well = true;
    for path in files {
        let outcome = scenario::run_scenario(&read(path)?)
            .map_err(|why| format!("{}: {why}", path.display()))?;
        match outcome.failure_reason {
            None => println!("ok      {}", path.display()),
            Some(wrong) => {
                well = false;
                println!("FAILED  {}: {wrong}", path.display());
            }
        }
    }
    Ok(well)
}

fn explore_all(
    level: Level,
    (from, to): (u64, u64),
    minutes: Option<u64>,
    save: &Path,
) -> Result<bool, String> {
    // A panic is reported as a failed seed; its own output would break the progress bar.
    std::panic::set_hook(Box::new(|_| {}));
    let bar = ProgressBar::new(to - from);
    let style = ProgressStyle::with_template("{bar:30} {pos}/{len} seeds, {per_sec}, {msg}");
    bar.set_style(style.map_err(|error| error.to_string())?);
    let (begun, worked) = (Instant::now(), computed());
    let limit = minutes.map(|minutes| Duration::from_secs(minutes * 60));
    let (mut simulated, mut failed, mut ran) = (Duration::ZERO, 0, 0);
    let mut places = Coverage::default();
    for seed in from..to {
        if limit.is_some_and(|limit| begun.elapsed() > limit) {
            break;
        }
        let outcome = explore(level, seed);
        simulated += outcome.simulated_time;
        places.add(&outcome.reached_points);
        ran += 1;
        if let Some(why) = &outcome.failed {
            failed += 1;
            let path = save.join(format!("seed-{seed}.plan"));
            fs::write(&path, failing_plan(level, &outcome).to_string())
                .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
            bar.suspend(|| println!("seed {seed}: {why}; saved as {}", path.display()));
        }
        bar.set_message(format!("{failed} failed"));
        bar.inc(1);
    }
    bar.finish_and_clear();
    let took = begun.elapsed().as_secs_f64();
    let worked = (computed() - worked).as_secs_f64();
    let simulated = simulated.as_secs_f64();
    println!("{ran} seeds in {took:.1} s, {failed} failed");
    println!(
        "{simulated:.0} simulated seconds in {worked:.1} s of CPU time: {:.0} times real time",
        simulated / worked
    );
    let seen = CoveragePoint::ALL.map(|place| format!("{place} {}", places.times(place)));
    println!("reached: {}", seen.join(", "));
    Ok(failed == 0)
}

/// CPU time of this process, which is independent of other load on the machine.
fn computed() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::try_from(time).expect("a process's time begins at zero")
}

fn replay(path: &Path) -> Result<bool, String> {
    let verdict = keel_sim::run(&plan(path)?);
    for line in &verdict.event_log {
        println!("{line}");
    }
    println!("{} events, trace {:016x}", verdict.events, verdict.trace);
    let again = keel_sim::run(&plan(path)?).trace;
    if again != verdict.trace {
        println!("a second run differs: trace {again:016x}");
    }
    Ok(verdict.violation.is_none() && again == verdict.trace)
}

fn trace(path: &Path, page: &Path) -> Result<bool, String> {
    let plan = plan(path)?;
    let (verdict, timeline) = run_filmed(&plan);
    fs::write(page, picture::html(&plan, &verdict, &timeline))
        .map_err(|error| format!("cannot write {}: {error}", page.display()))?;
    let ending = verdict.event_log.last().map_or("", String::as_str);
    println!("{ending}; open {} in a browser", page.display());
    Ok(true)
}

fn test_mutants(only: &[String], seeds: u64, fast: bool) -> Result<bool, String> {
    std::panic::set_hook(Box::new(|_| {}));
    let (chosen, stories) = (mutants::choose(only, fast)?, mutants::guarding_scenarios()?);
    let (mut caught, mut sound) = (0, 0);
    for mutant in &chosen {
        if let Some(why) = mutants::equivalent(*mutant) {
            println!("{:22} is harmless: {why}", format!("{mutant:?}"));
            sound += 1;
            continue;
        }
        let begun = Instant::now();
        let hunt = match stories.iter().find(|(_, scenario)| scenario.guards == Some(*mutant)) {
            Some((name, scenario)) => mutants::check_scenario(*mutant, name, scenario),
            None => mutants::hunt(*mutant, 1..=seeds),
        };
        caught += usize::from(hunt.caught.is_some());
        println!("{hunt} {:7.1} s", begun.elapsed().as_secs_f64());
    }
    let wanted = chosen.len() - sound;
    println!("{caught} of {wanted} caught, {sound} are harmless");
    Ok(caught == wanted)
}

fn is_recording(path: &Path) -> bool {
    path.is_dir() || path.extension().is_some_and(|kind| kind == "state")
}

fn replay_member(path: &Path, look: &ReplayOptions) -> Result<bool, String> {
    let recording = Recording::open(path)?;
    let until = Until {
        index: look.until_index,
        revision: look.until_revision,
        time: look.until_time.as_deref().map(|text| recording.moment(text)).transpose()?,
    };
    let mut printer = ReplayPrinter::default();
    let life = if look.trace {
        recording::replay_recording(&recording, until, &mut printer)?
    } else {
        recording::replay_recording(&recording, until, &mut ())?
    };
    print!("{}", recording::result_text(&life));
    if let Some(replay) = &life.replay {
        print!("{}", recording::stand(&life, replay));
        for key in &look.key {
            println!("{}", recording::key(replay, key));
        }
    }
    Ok(life.is_true())
}

fn shrink_plan(path: &Path) -> Result<bool, String> {
    std::panic::set_hook(Box::new(|_| {}));
    let mut tries = 0;
    let small = shrink::shrink(&plan(path)?, |_| tries += 1)?;
    eprintln!("{} actions are left after {tries} tries", small.actions.len());
    print!("{small}");
    Ok(true)
}
