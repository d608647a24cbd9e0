//! `keel-sim check`: every sequence of an operator's primitive steps.

use keel_sim::internal::site::{FirstCluster, Opening, Search, SearchTotals};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::{fs, thread};

#[derive(clap::Args)]
pub(crate) struct CheckOptions {
    /// Number of steps in a sequence.
    #[arg(long, default_value_t = 2)]
    depth: u32,
    /// Begin with empty members instead of a serving cluster.
    #[arg(long)]
    empty: bool,
    /// Take the steps of etcd's manual instead of those on machines, and begin with this cluster.
    #[arg(long, value_name = "CLUSTER", conflicts_with = "empty")]
    manual: Option<FirstCluster>,
    /// Give the deployment no --autopilot-name.
    #[arg(long)]
    unnamed: bool,
    /// Directory in which failing sequences are saved as scenarios.
    #[arg(long, default_value = ".")]
    save: PathBuf,
}

pub(crate) fn check_all(options: &CheckOptions) -> Result<bool, String> {
    fs::create_dir_all(&options.save)
        .map_err(|error| format!("cannot create {}: {error}", options.save.display()))?;
    let jobs = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let on_machines = if options.empty { Opening::Empty } else { Opening::Serving };
    let opening = options.manual.map_or(on_machines, Opening::Manual);
    let (mut search, mut failed) = (Search::new(opening, !options.unnamed, jobs), 0);
    for depth in 1..=options.depth {
        while search.depth() < depth {
            // SAFETY: `main` has started no thread before this command, and each call ends its own.
            for scenario in unsafe { search.advance() }.map_err(|error| error.to_string())? {
                failed += 1;
                let path = options.save.join(format!("sequence-{failed}.plan"));
                fs::write(&path, scenario.to_string())
                    .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
                outln!("{}; saved as {}", scenario.why.concat(), path.display());
            }
        }
        let SearchTotals { steps, states, excused } = search.totals;
        outln!(
            "depth {depth}: {steps} steps to {states} states, {excused} excused, {failed} failed"
        );
    }
    Ok(failed == 0)
}
