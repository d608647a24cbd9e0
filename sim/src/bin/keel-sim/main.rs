//! `keel-sim`: runs scenarios, explores seeds, and replays and shrinks failures.

#[macro_use]
mod output;

mod calibrate;
mod check;
mod explore;
mod mutants;
mod pages;
mod real;
mod recordings;
mod scenarios;

use clap::{Parser, Subcommand};
use explore::ExploreOptions;
use keel_sim::internal::{internal_reference, reference};
use recordings::{ReplayOptions, TraceOptions, is_recording};
use scenarios::Overrides;
use std::path::PathBuf;
use std::process::ExitCode;

/// Every message and log entry is a separate allocation, which jemalloc handles faster.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Simulates whole clusters in one process, with random faults, and checks their invariants.
#[derive(Parser)]
#[command(name = "keel-sim", version)]
struct CommandLine {
    /// Run with this deliberate bug (mutant), to find, shrink or trace a scenario that reveals it.
    #[arg(long, global = true, value_name = "NAME")]
    mutant: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run scenario files in the simulator, and check what they expect.
    Run {
        /// Scenario files to run.
        #[arg(required = true)]
        files: Vec<PathBuf>,
        #[command(flatten)]
        overrides: Overrides,
    },
    /// Run scenario files on real processes of keel or etcd, and print the servers side by side.
    Real(real::RealOptions),
    /// Run a program against a real cluster that suffers a scenario's faults, and exit with its code.
    Exec(real::ExecOptions),
    /// Run scenario files in the simulator and on real processes of keel, and check that the verdicts are equal and
    /// that the shares of served calls are within 5 points.
    Calibrate {
        /// Scenario files. Those that only one of the two can run are skipped.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Run random scenarios, one for each seed, and save the scenarios that fail.
    Explore(ExploreOptions),
    /// Try every sequence of an operator's primitive steps on servers with the autopilot, and save those that fail.
    Check(check::CheckOptions),
    /// Run a scenario and print its events; or replay a member's flight recording and print the
    /// member's final state.
    Replay {
        /// Scenario file, recorder directory, or one of its state files to start from.
        what: PathBuf,
        #[command(flatten)]
        look: ReplayOptions,
        #[command(flatten)]
        overrides: Overrides,
    },
    /// Draw the run of a scenario, or the flight recordings of a cluster's members, as a web page with
    /// latency, failed calls, faults, roles and messages.
    Trace {
        /// Scenario file, or the recorder directory of each member.
        #[arg(required = true)]
        what: Vec<PathBuf>,
        #[command(flatten)]
        shown: TraceOptions,
        #[command(flatten)]
        overrides: Overrides,
        /// Write a web page to this file; by default it is named like the scenario, or incident.html.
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
    /// Reduce a failing scenario to a smaller one that fails in the same way, and print it.
    Shrink {
        /// Scenario file.
        scenario: PathBuf,
        #[command(flatten)]
        overrides: Overrides,
    },
    /// Print the actions, knobs and expectations of scenarios.
    Reference {
        /// Print those for work on keel itself: the levels, the autopilot's actions, the simulator's knobs, aliases.
        #[arg(long)]
        internals: bool,
    },
}

fn main() -> ExitCode {
    let CommandLine { mutant, command } = CommandLine::parse();
    let activate = |name: String| match command {
        Command::Real(_) | Command::Exec(_) | Command::Calibrate { .. } => {
            Err(String::from("--mutant is only for simulations"))
        }
        _ => mutants::activate(&name),
    };
    match mutant.map_or(Ok(()), activate).and_then(|()| execute_command(command)) {
        Ok(code) => code,
        Err(why) => {
            eprintln!("keel-sim: {why}");
            ExitCode::from(2)
        }
    }
}

fn execute_command(command: Command) -> Result<ExitCode, String> {
    let has_passed = match command {
        Command::Real(options) => return real::compare(&options),
        Command::Exec(options) => return real::exec(options),
        Command::Calibrate { files } => return calibrate::calibrate(&files),
        Command::Run { files, overrides } => scenarios::run(&files, &overrides),
        Command::Check(options) => check::check_all(&options),
        Command::Explore(options) => explore::explore_all(&options),
        Command::Replay { what, look, overrides } if is_recording(&what) => {
            if overrides != Overrides::default() {
                return Err(String::from("--level and --seed are only for scenarios"));
            }
            recordings::replay_member(&what, &look)
        }
        Command::Replay { what, look, overrides } => {
            if look != ReplayOptions::default() {
                return Err(String::from("--until-*, --key and --trace are only for recordings"));
            }
            scenarios::replay(&what, &overrides)
        }
        Command::Trace { what, shown, html, overrides } => match what.as_slice() {
            [scenario] if !is_recording(scenario) => {
                if shown.has_window() {
                    return Err(String::from("--*-time is only for recordings"));
                }
                let page = pages::file_for(scenario, html.flatten())?;
                scenarios::trace(scenario, &overrides, shown.show_values, &page)
            }
            _ if overrides != Overrides::default() => {
                Err(String::from("--level and --seed are only for scenarios"))
            }
            dirs => {
                let page = html.flatten().unwrap_or_else(|| PathBuf::from("incident.html"));
                recordings::trace(dirs, &shown, &page)
            }
        },
        Command::Mutants { only, seeds, fast } => mutants::hunt_all(&only, seeds, fast),
        Command::Shrink { scenario, overrides } => scenarios::shrink(&scenario, &overrides),
        Command::Reference { internals } => {
            out!("{}", if internals { internal_reference() } else { reference() });
            Ok(true)
        }
    };
    has_passed.map(exit_code)
}

fn exit_code(has_passed: bool) -> ExitCode {
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
