//! Each scenario, seed and mutant as a test of its own: `cargo test --test runs -- --include-ignored NAME`.
//!
//! Without that flag only a sample runs. `.ci/suites` runs the others.
//! `REWRITE=1` updates the events in the scenarios of the core; read the difference before you commit it.

use keel_core::mutant::Mutant;
use keel_sim::Scenario;
use keel_sim::internal::explore::explore;
use keel_sim::internal::mutants::{FAST, guards, why_harmless};
use keel_sim::internal::picture::ScenarioPage;
use keel_sim::internal::{turmoil_net, turmoil_scenario};
use keel_sim::scenario::{CoveragePoint, Expect, Level, Platform, ScenarioFile};
use libtest_mimic::{Arguments, Failed, Trial};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

type Verdict = Result<(), Failed>;
type ScenarioCheck = fn(&Path) -> Verdict;
type SeedCheck = fn(u64) -> Verdict;

/// The name of a group, its folder, of how many of its scenarios one is in the sample, and what each must pass.
const SCENARIOS: [(&str, &str, u64, ScenarioCheck); 6] = [
    ("core", "", 6, ends_as_expected),
    ("world", "world", 24, ends_as_expected_at_any_size),
    ("autopilot", "autopilot", 12, ends_as_expected),
    ("outages", "outages", 16, outage_is_as_in_the_manual),
    ("sick_of_3", "sick", 8, |path| sick_member_is_as_in_the_manual(path, 3)),
    ("sick_of_5", "sick", 24, |path| sick_member_is_as_in_the_manual(path, 5)),
];

/// The name of a group, its number of seeds, how many of them are in the sample, and what each must pass.
const SEEDS: [(&str, u64, u64, SeedCheck); 8] = [
    ("core", 100, 6, |seed| is_clean(Level::Core, seed)),
    ("world", 6, 1, |seed| is_clean(Level::World, seed)),
    ("twins", 24, 1, |nth| is_clean(Level::World, 8 * nth - 1)),
    ("holders", 12, 1, |nth| is_clean(Level::World, 16 * nth - 2)),
    ("turmoil", 12, 1, |seed| passes_on_turmoil(&turmoil_scenario(seed))),
    ("autopilot", 40, 1, |seed| is_clean(Level::Autopilot, seed)),
    ("archive", 20, 2, archive_holds_what_the_cluster_had),
    ("shadow", 5, 1, members_may_join_as_shadows),
];

/// The searches of all sequences of primitive steps.
const CHECKS: [(&str, &[&str]); 9] = [
    ("serving", &["--depth=2"]),
    ("serving_unnamed", &["--depth=1", "--unnamed"]),
    ("empty", &["--depth=1", "--empty"]),
    ("empty_unnamed", &["--depth=2", "--empty", "--unnamed"]),
    ("manual_adopted", &["--depth=1", "--manual=adopted"]),
    ("manual_plain", &["--depth=1", "--manual=plain", "--unnamed"]),
    ("manual_mixed", &["--depth=1", "--manual=mixed"]),
    ("manual_single", &["--depth=1", "--manual=single"]),
    ("manual_plain_single", &["--depth=1", "--manual=plain-single"]),
];

/// Of how many scenarios on turmoil's network one is in the sample.
const TURMOIL_SAMPLE: u64 = 24;

/// Of how many mutants that few seeds find one is in the sample.
const MUTANT_SAMPLE: u64 = 8;

/// Mutants that no scenario guards against, and that only a long search finds. CI leaves them out.
const RARE: &[Mutant] = &[
    Mutant::SpeaksInUndurableTerm,
    Mutant::RemovedVote,
    Mutant::FoundsWithoutAnswers,
    Mutant::ReadsBeforeFirstCommit,
    Mutant::JoinsReadRound,
    Mutant::InstallsAtPoll,
    Mutant::ReplayRaisesNoSpace,
    Mutant::CheckpointUndoesRenewal,
    Mutant::PageCacheTrusted,
    Mutant::OneSlot,
    Mutant::EtcdLogUnsynced,
    Mutant::CheckTrustsCheckpoint,
    Mutant::SweepDeletesStrangers,
    Mutant::RelayAnswersReads,
];

fn main() -> ExitCode {
    let mut trials = vec![
        Trial::test("scenarios_reach_each_coverage_point", reach_each_point),
        Trial::test("no_guarded_mutant_counts_as_rare", no_guard_is_rare),
    ];
    for (group, folder, sample, check) in SCENARIOS {
        trials.extend(scenarios(folder).into_iter().map(|path| {
            let name = format!("scenario::{group}::{}", name_of(&path));
            Trial::test(&name, move || check(&path)).with_ignored_flag(!is_drawn(&name, sample))
        }));
    }
    trials.extend(turmoil_trials());
    for (group, count, sample, check) in SEEDS {
        trials.extend((1..=count).map(|seed| {
            let trial = Trial::test(format!("seed::{group}::{seed}"), move || check(seed));
            trial.with_ignored_flag(seed > sample)
        }));
    }
    for (name, flags) in CHECKS {
        let trial = Trial::test(format!("check::{name}"), move || sequences_pass(flags));
        trials.push(trial.with_ignored_flag(true));
    }
    let harmful = Mutant::ALL.iter().filter(|it| why_harmless(**it).is_none());
    trials.extend(harmful.map(|&mutant| {
        let group = if RARE.contains(&mutant) { "rare_mutant" } else { "mutant" };
        let name = format!("{group}::{mutant:?}");
        // Release builds contain no mutants.
        let is_sampled =
            cfg!(debug_assertions) && is_fast(mutant) && is_drawn(&name, MUTANT_SAMPLE);
        Trial::test(name, move || is_caught(mutant)).with_ignored_flag(!is_sampled)
    }));
    let arguments = Arguments::from_args();
    // Hundreds of ignored tests would hide the few that this machine cannot run.
    if !(arguments.list || arguments.ignored || arguments.include_ignored) {
        trials.retain(|trial| !trial.has_ignored_flag() || arguments.filter.is_some());
    }
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// All scenarios whose only faults are crashes and partitions.
fn turmoil_trials() -> Vec<Trial> {
    let mut trials = Vec::new();
    for (group, folder) in [("core", ""), ("world", "world"), ("outages", "outages")] {
        for path in scenarios(folder) {
            // Whole servers lack some of the core's knobs and actions.
            let Ok(file) = ScenarioFile::read(&path, Some(Platform::Simulator(Level::World)))
            else {
                continue;
            };
            let mut scenario = file.scenario;
            // turmoil's cuts are of one kind.
            scenario.knobs.refuse = scenario.clone().restricted_to(Platform::Turmoil).knobs.refuse;
            // No figure is judged there, so none is missed.
            if let Expect::Broken(name) = &scenario.expect
                && scenario.objectives.iter().any(|it| it.to_string().starts_with(name))
            {
                scenario.expect = Expect::Ok;
            }
            if turmoil_net::supports(&scenario) && !scenario.actions.is_empty() {
                let name = format!("turmoil::{group}::{}", name_of(&path));
                let trial = Trial::test(&name, move || passes_on_turmoil(&scenario));
                trials.push(trial.with_ignored_flag(!is_drawn(&name, TURMOIL_SAMPLE)));
            }
        }
    }
    assert!(trials.len() >= 30, "only {} scenarios run on turmoil's network", trials.len());
    trials
}

fn passes_on_turmoil(scenario: &Scenario) -> Verdict {
    let failure = scenario.expect.failure(turmoil_net::run(scenario).err().as_ref());
    let Some(why) = failure else { return Ok(()) };
    let (report, timeline) = turmoil_net::run_with_timeline(scenario);
    let mut page = ScenarioPage::new("", scenario, true);
    page.add_turmoil(&report, &timeline);
    let file =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("turmoil-{:x}.html", report.trace));
    fs::write(&file, page.html())?;
    Err(format!("{why}\n{scenario}\nopen {} in a browser", file.display()).into())
}

/// By the hash of its name, so that nobody picks the easy ones, and a new test displaces no other.
fn is_drawn(name: &str, one_of: u64) -> bool {
    u64::from(crc32fast::hash(name.as_bytes())).is_multiple_of(one_of)
}

fn scenarios(folder: &str) -> Vec<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios").join(folder);
    let entries = fs::read_dir(dir).expect("the scenarios are there");
    let mut paths: Vec<_> =
        entries.map(|entry| entry.expect("an entry can be read").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|ending| ending == "txt"));
    assert!(paths.len() >= 12, "{folder:?} has only {} scenarios", paths.len());
    paths.sort();
    paths
}

fn name_of(path: &Path) -> &str {
    path.file_stem().and_then(|name| name.to_str()).expect("its name is text")
}

fn ends_as_expected(path: &Path) -> Verdict {
    let file = ScenarioFile::read(path, None)?;
    assert!(!file.scenario.why.is_empty(), "it does not begin with its reason");
    if file.scenario.level == Level::Core && std::env::var_os("REWRITE").is_some() {
        return Ok(fs::write(path, file.rewritten(&file.scenario.run()))?);
    }
    run(&file)
}

/// A scenario with production's sizes passes as a miniature, too, where it also meets checkpoints and snapshots.
fn ends_as_expected_at_any_size(path: &Path) -> Verdict {
    ends_as_expected(path)?;
    let mut file = ScenarioFile::read(path, None)?;
    if file.scenario.knobs.miniature > 0 {
        return Ok(());
    }
    file.scenario = Scenario::parse(&format!("miniature 1\n{}", fs::read_to_string(path)?))?;
    run(&file)
}

fn run(file: &ScenarioFile) -> Verdict {
    let report = file.scenario.run();
    file.failure(&report)
        .map_or(Ok(()), |why| Err(format!("{why}\n{}", report.availability).into()))
}

fn outage_is_as_in_the_manual(path: &Path) -> Verdict {
    let (mut file, manual) =
        (ScenarioFile::read(path, None)?, include_str!("../../docs/reference/outages.md"));
    let source = file.scenario.why.iter().find_map(|line| line.strip_prefix("Source: "));
    assert!(manual.contains(name_of(path)) && manual.contains(source.ok_or("it has no source")?));
    assert!(!file.scenario.objectives.is_empty(), "it expects nothing");
    Scenario::parse_for(&file.scenario.to_string(), Platform::Real)?;
    // A large store is slow in a debug build.
    file.scenario.knobs.store_size = file.scenario.knobs.store_size.min(16 << 20);
    run(&file)
}

/// With fewer clients than the file has, since whole servers are slow in a debug build.
fn sick_member_is_as_in_the_manual(path: &Path, members: u64) -> Verdict {
    assert!(include_str!("../../docs/reference/outages.md").contains(name_of(path)));
    let mut file = ScenarioFile::read(path, None)?;
    (file.scenario.knobs.members, file.scenario.knobs.clients) = (members, 5);
    run(&file)
}

/// A scenario fails if it misses a point that it names, so a point that none names may go untested.
fn reach_each_point() -> Verdict {
    let mut unnamed = CoveragePoint::ALL.to_vec();
    for path in ["", "autopilot"].into_iter().flat_map(scenarios) {
        let named = ScenarioFile::read(&path, None)?.scenario.reach;
        unnamed.retain(|point| !named.contains(point));
    }
    assert_eq!(unnamed, [], "no scenario has a `reach` line for these");
    Ok(())
}

fn is_clean(level: Level, seed: u64) -> Verdict {
    let outcome = explore(level, seed);
    assert_eq!(outcome.failed, None);
    assert!(!outcome.simulated_time.is_zero());
    Ok(())
}

/// Each state that an archive can restore is one that the cluster had, whatever happens to the members
/// and to the store meanwhile.
fn archive_holds_what_the_cluster_had(seed: u64) -> Verdict {
    let mut scenario = Scenario::draft(Level::Core, seed);
    scenario.knobs.archive = Duration::from_millis(200);
    scenario.knobs.store_faults = 100;
    keeps_the_invariants(scenario)
}

/// Shadows affect nobody under any fault, catch up, and serve once they are promoted.
fn members_may_join_as_shadows(nth: u64) -> Verdict {
    let drawn = (1..).map(|seed| Scenario::draft(Level::Core, seed));
    let mut joining = drawn.filter(|it| it.to_string().contains("add-learner"));
    let mut scenario = joining.nth(usize::try_from(nth - 1)?).expect("seeds do not end");
    scenario.knobs.shadow = 1;
    keeps_the_invariants(scenario)
}

fn keeps_the_invariants(draft: Scenario) -> Verdict {
    let (scenario, report) = draft.rehearse();
    let report = report.map_err(|_| format!("an assertion fails in\n{scenario}"))?;
    report.violation.map_or(Ok(()), |why| Err(format!("{why}\n{scenario}").into()))
}

/// In a process of its own, because the search forks.
fn sequences_pass(flags: &[&str]) -> Verdict {
    let failures = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("check{}", flags.concat()));
    let mut simulator = Command::new(env!("CARGO_BIN_EXE_keel-sim"));
    let output = simulator.arg("check").args(flags).arg("--save").arg(failures).output()?;
    let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
    if output.status.success() { Ok(()) } else { Err(printed.into()) }
}

fn no_guard_is_rare() -> Verdict {
    let rare = guards()?.into_iter().find(|guard| RARE.contains(&guard.mutant));
    rare.map_or(Ok(()), |guard| Err(format!("CI would not check {}", guard.name).into()))
}

fn is_fast(mutant: Mutant) -> bool {
    FAST.contains(&mutant)
}

/// In a process of its own, because a mutant is active on all threads.
fn is_caught(mutant: Mutant) -> Verdict {
    let mut simulator = Command::new(env!("CARGO_BIN_EXE_keel-sim"));
    simulator.args(["mutants", &format!("--only={mutant:?}")]);
    let output = simulator.args(is_fast(mutant).then_some("--seeds=99")).output()?;
    let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
    if output.status.success() && printed.contains("1 of 1 caught") {
        Ok(())
    } else {
        Err(printed.into())
    }
}
