//! The guide to a hardened etcd image, step by step, with keel's image.
//!
//! ```text
//!   [network namespace]  dockerd ── images (Dockerfile, local bases) ── guide, compose, refusals
//! ```
//!
//! It needs root, Debian's packages and some minutes for a release build, so it runs only on
//! request: `KEEL_IMAGES=1 cargo test --test images`. Missing
//! packages are installed. With
//! `KEEL_IMAGES=twice` it also builds the programs a second time, from scratch, and compares them.

mod bases;
mod beside;
mod compose;
mod engine;
mod figures;
mod guide;
mod refusals;
mod twice;

use engine::Engine;
use keel_testing::cannot_run;

/// The name of a step, and its function.
type Step = (&'static str, fn(&Engine));

#[test]
fn an_operator_gets_through_the_first_day() {
    let engine = Engine::start();
    if let Err(why) = bases::make(&engine) {
        cannot_run(format!("no base image can be made: {why}"));
    }
    for (target, image) in [("runtime", engine::RUNTIME), ("dev", engine::DEV)] {
        engine.build_ours(target, image, &[]);
    }
    let steps: [Step; 18] = [
        ("the image says what it is", guide::the_image_says_what_it_is),
        ("a server is one command away", guide::a_server_is_one_command_away),
        ("the tools reach a server", guide::the_tools_reach_a_server),
        ("a snapshot becomes a volume", guide::a_snapshot_becomes_a_volume),
        ("etcd's own tools say the same", beside::etcds_own_tools_say_the_same),
        ("a volume outlives its container", guide::a_volume_outlives_its_container),
        ("a read-only root is enough", guide::a_read_only_root_is_enough),
        ("its check finds a server elsewhere", guide::its_check_finds_a_server_elsewhere),
        ("others build on it", guide::others_build_on_it),
        ("the simulator runs an outage", guide::the_simulator_runs_an_outage),
        ("a debugger looks in", guide::a_debugger_looks_in),
        ("three members by compose", compose::three_members_live_and_come_back),
        ("no shell", refusals::there_is_no_shell_and_no_package_manager),
        ("no write elsewhere", refusals::nothing_is_written_outside_the_volume),
        ("a wrong flag is a failure", refusals::a_wrong_flag_is_a_failure),
        ("an unhealthy server is seen", refusals::an_unhealthy_server_is_seen),
        ("ours beside etcd", figures::print_size_and_time_to_ready),
        ("the same from a second build", twice::a_second_build_gives_the_same_programs),
    ];
    for (name, step) in steps {
        eprintln!("{name}");
        step(&engine);
        engine.sweep();
    }
}
