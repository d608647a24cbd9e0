//! The simulator's own suite: determinism, and a power failure at each disk operation.

use keel_sim::Scenario;
use keel_sim::internal::explore::explore;
use keel_sim::internal::mutants;
use keel_sim::scenario::Level;
use std::fs;
use std::process::Command;

/// Runs the same plan in two processes: if the traces differ, no other result is reliable.
#[test]
fn equal_plans_give_equal_traces_in_two_processes() {
    let dir = std::env::temp_dir().join(format!("keel-sim-{}", std::process::id()));
    fs::create_dir_all(&dir).expect("a folder can be made");
    for seed in [3, 14, 15] {
        let path = dir.join(format!("{seed}.plan"));
        fs::write(&path, Scenario::random(Level::Core, seed).to_string())
            .expect("a file can be written");
        let run = || {
            let output = Command::new(env!("CARGO_BIN_EXE_keel-sim"))
                .arg("replay")
                .arg(&path)
                .output()
                .expect("the simulator can be started");
            String::from_utf8(output.stdout).expect("it prints text")
        };
        let first = run();
        assert!(first.contains("trace "), "{first}");
        assert_eq!(first, run(), "seed {seed}");
    }
    fs::remove_dir_all(dir).expect("the folder can be removed");
}

/// The result of a seed does not depend on the seeds that ran before it.
#[test]
fn a_seed_does_not_feel_the_seeds_before_it() {
    let alone = explore(Level::Core, 5).trace;
    for seed in 1..5 {
        assert_eq!(explore(Level::Core, seed).failed, None);
    }
    assert_eq!(explore(Level::Core, 5).trace, alone);
}

/// Bugs of etcd that once caused wrong results: for each there is a scenario whose result changes
/// if a similar bug is activated.
#[test]
fn each_of_etcds_bugs_has_a_story_that_guards_against_it() {
    let stories = mutants::guards().expect("the scenarios are there");
    for issue in [
        13766, 14370, 14571, 14685, 15220, 15271, 17247, 17529, 17780, 18055, 18089, 18667, 19179,
        20221, 20271, 20418,
    ] {
        let tells = |plan: &Scenario| plan.why.join(" ").contains(&format!("#{issue}"));
        assert!(
            stories.iter().any(|guard| tells(&guard.scenario)),
            "no story guards against #{issue}"
        );
    }
}

/// The power of a single member fails at the n-th disk operation from a given time, and again while
/// it starts. In the end it must start with everything that it has acknowledged.
#[test]
fn the_power_may_fail_at_any_operation_of_a_disk() {
    for (first, again) in (1..40).flat_map(|first| [1, 2, 3, 5].map(|again| (first, again))) {
        let plan = format!(
            "level core\nminiature 1\nseed {first}\nmembers 1\nclients 2\nthink 2ms\nkeys 5\nleases 0\ntick 10ms\n\
             checkpoint 4\nsegment 16384\nrun 500ms\n\
             at 100ms power-off n1 at-disk-operation {first}\n\
             at 300ms power-off n1 at-disk-operation {again}\nat 300ms start n1\n\
             at 400ms start n1\n"
        );
        let plan = Scenario::parse(&plan).expect("it is clear");
        assert_eq!(plan.run().violation, None, "{plan}");
    }
}
