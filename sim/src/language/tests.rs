//! What the parser accepts, and what it says about the rest.

use super::action::ACTIONS;
use super::*;

fn parse(text: &str) -> Result<Scenario, ScenarioError> {
    Scenario::parse(&text.replace("; ", "\n"))
}

#[test]
fn usual_spellings_mean_the_same() {
    for (typed, printed) in [
        ("run 6m; at 2.5s kill n1", "run 360s; at 2500ms kill n1"),
        ("run 1m30s", "run 90s"),
        ("Members\t5 \r\nAT 1S Kill N5  # the last\r\n", "members 5; at 1s kill n5"),
        ("members 5\rclients 1", "members 5; clients 1"),
        ("drop 5; memory 256Mi; quota 1.5gb", "drop 0.5%; quota 1500MB; memory 256MiB"),
        ("at 1s limit-bandwidth n1 and all 1mb/s", "at 1s limit-bandwidth n1 and all 1MB"),
        ("expect served>=99.5%", "expect served >= 99.5%"),
        ("flags 30%", "varied-flags 30%"),
        ("every 4s heal; run 12s", "run 12s; at 4s heal; at 8s heal"),
        (
            "at 3s kill n1; Every 2s FROM 1s to 3s start n1; at 1s kill n2",
            "at 1s start n1; at 1s kill n2; at 3s kill n1; at 3s start n1",
        ),
        (
            "FLAGS --max-wals 1 -pre-vote --name='a #b' # --max-snapshots=1; flags --max-wals=0x2",
            "flags --max-wals=2 --pre-vote=true",
        ),
        (
            "AT 1s Restart N1 With --feature-gates \"LeaseCheckpoint=true, AllBeta=false\"",
            "at 1s restart n1 with --feature-gates=LeaseCheckpoint=true,AllBeta=false",
        ),
    ] {
        let expected = printed.replace("; ", "\n") + "\nexpect ok\n";
        let text = parse(typed).expect(typed).to_string();
        assert_eq!(text.split_once('\n').expect("it has a level").1, expected);
    }
}

#[test]
fn an_error_names_its_line_and_the_alternatives() {
    for (text, line, says) in [
        ("members 3; at 60s kill leader; at 90s start all", 2, "set `run 100s`"),
        ("at 2s kill n7; members 3", 1, "n1 to n3"),
        ("at 2s cut n1 from n4", 1, "there is no n4"),
        ("at 2s kil n1", 1, "did you mean kill"),
        ("at 2s dance n1", 1, "use one of add, add-learner"),
        ("at 2s cut n1 n2", 1, "write `cut MEMBERS from MEMBERS`"),
        ("at 1s kill n0", 1, "leader, follower"),
        ("kill n1", 1, "write `at 3s kill n1`"),
        ("memebrs 3", 1, "did you mean members"),
        ("members", 1, "as in `members 3`"),
        ("; members 0", 2, "1 to 32"),
        ("members three", 1, "not a whole number"),
        ("delay 7", 1, "such as 20ms"),
        ("run 100d", 1, "0s to 86400s"),
        ("at 1s lose-packets n1 and n2 25", 1, "0% to 100%"),
        ("expect served >= 99.99%", 1, "steps of 0.1%"),
        ("expect gap 3s", 1, "`expect gap <= DURATION`"),
        ("expect leases-lost <= 0", 1, "sessions 6"),
        ("reach nowhere", 1, "not a coverage point"),
        ("guards nothing", 1, "unknown mutant"),
        ("level world; ---; at 1s heal", 3, "move this line"),
        ("level world; ---;  Members 5", 3, "move this line"),
        ("drop 5; sessions 1", 2, "`sessions` is not supported on the level core"),
        ("at 1s remove others", 1, "takes one member"),
        ("run 5s; measure-from 5s", 2, "nothing would be measured"),
        ("clients 10000; run 1h", 1, "at most 5000000"),
        ("level sky", 1, "core, world or autopilot"),
        ("drop 5; level world", 1, "`drop` is not supported on the level world, only on: core"),
        ("level world; at 1s recover", 2, "only on: autopilot"),
        ("level autopilot; at 1s resize 4", 2, "only 3 machines"),
        ("level autopilot; at 1s follow-advice", 2, "without `primitive 1`, only on: primitive"),
        (
            "level autopilot; primitive 1; at 1s recover",
            3,
            "with `primitive 1`, only on: autopilot",
        ),
        ("level autopilot; primitive 1; at 1s set-peers all n1,n4", 3, "only 3 machines"),
        ("level autopilot; primitive 1; at 1s set-peers all n1,n65", 3, "such as n1,n2,n4"),
        ("at 1s set members 5", 1, "cannot be changed"),
        ("every 0s heal", 1, "above zero"),
        ("every 10s heal", 1, "would begin at 10s, and must end by 10s"),
        ("every 1s to 30s heal", 1, "set `run 40s`"),
        ("every 100us heal", 1, "at most 10000"),
        ("every 1s kill n4", 1, "there is no n4"),
        ("run 5s; flags --quota=1", 2, "flag provided but not defined: -quota"),
        ("flags --name='a", 1, "is not closed"),
        ("--max-wals=1", 1, "begins with `flags`"),
        ("tick 1s; flags --election-timeout=2000", 2, "at least as 5 times"),
        ("at 1s restart n1 with --heartbeat-interval=500", 1, "at least as 5 times"),
        ("at 1s restart n1 with --data-dir=/data", 1, "none of these flags passes"),
        ("at 1s restart n1 with", 1, "`restart MEMBERS with FLAGS`"),
        ("level core; flags --max-wals=1", 2, "only on: world, real"),
        ("snapshot /nowhere/Backup.db", 1, "cannot read /nowhere/Backup.db"),
        ("snapshot src", 1, "is not a file"),
        ("snapshot Cargo.toml", 1, "no snapshot"),
        ("snapshot Cargo.toml; store-size 1MB", 1, "keep one of them"),
        ("store-size 2GB", 1, "run it with `keel-sim real`"),
        ("store-size 300MB; members 5", 1, "204 MiB for each of 5 members"),
    ] {
        let error = parse(text).expect_err(text);
        assert!(error.line == line && error.why.contains(says), "{text}: {error}");
    }
    let error = Scenario::parse_for("at 1s tear-write n1", Platform::Real).expect_err("it cannot");
    assert!(error.why.contains("`tear-write n1` is not supported on real processes"), "{error}");
}

#[test]
fn a_scenario_runs_on_whole_servers_unless_a_line_needs_another_level() {
    for (text, level) in [
        ("at 1s kill leader", Level::World),
        ("drop 0%", Level::World),
        ("drop 1%", Level::Core),
        ("at 1s permit all", Level::Core),
        ("archive 1s", Level::Core),
        ("archive 1s; at 5s resize 1", Level::Autopilot),
        ("primitive 1; at 5s follow-advice", Level::Autopilot),
        ("level core", Level::Core),
    ] {
        let scenario = parse(text).expect(text);
        assert_eq!(scenario.level, level, "{text}");
        assert_eq!(Scenario::parse(&scenario.to_string()), Ok(scenario));
    }
    let started = "level autopilot; members 2; at 0s start n1; at 0s start n2; at 5s resize 1";
    assert_eq!(parse("members 2; at 5s resize 1"), parse(started));
}

#[test]
fn sizes_are_those_of_production_unless_the_file_says_otherwise() {
    for (text, sizes) in [
        ("run 5s", (10_000, 5000, 64 << 20)),
        ("level core", (10_000, 5000, 64 << 20)),
        ("miniature 1", (200, 50, 64 << 10)),
        ("checkpoint 10000; miniature 1", (10_000, 50, 64 << 10)),
    ] {
        let scenario = parse(text).expect(text);
        let Knobs { checkpoint, catch_up, segment, .. } = scenario.knobs;
        assert_eq!((checkpoint, catch_up, segment), sizes, "{text}");
        assert_eq!(Scenario::parse(&scenario.to_string()), Ok(scenario));
    }
}

#[test]
fn a_run_is_judged_by_the_flags_under_which_its_members_owe_the_least() {
    for (text, judged) in [
        ("flags --election-timeout=5000 --quota-backend-bytes=8000000000", "tick 500ms"),
        ("flags --election-timeout=500", "tick 50ms"),
        ("at 1s restart n1 with --election-timeout=500", "tick 100ms"),
        (
            "at 1s restart n1 with --pre-vote=false --quota-backend-bytes=1000",
            "pre-vote 0; quota 1kB",
        ),
        (
            "flags --memory-limit-bytes=1Gi --snapshot-catchup-entries=7",
            "memory 256MiB; catch-up 7",
        ),
    ] {
        assert_eq!(parse(text).expect(text).judged_knobs(), parse(judged).expect(judged).knobs);
    }
}

#[test]
fn an_empty_file_is_refused() {
    let error = ScenarioFile::read("/dev/null".as_ref(), None).expect_err("it tests nothing");
    assert!(error.contains("it is empty"), "{error}");
}

#[test]
fn every_action_is_printed_as_it_is_written() {
    let example = |usage: String| {
        let samples = [
            ("DURATION of", "1s of"),
            ("DURATION", "2s"),
            ("MEMBERS", "n1"),
            ("HOSTS", "n1,n3"),
            ("NUMBER", "900"),
            ("PERCENT", "5%"),
            ("SIZE", "1MiB"),
            ("RIGHTS", "all"),
            ("FLAGS", "--max-wals=1"),
            ("WORD WORD", "drop 5"),
        ];
        samples.iter().fold(usage, |text, (placeholder, sample)| text.replace(placeholder, sample))
    };
    for syntax in ACTIONS {
        let text = example(syntax.usage());
        let action = Action::parse(&text.split(' ').collect::<Vec<_>>()).expect(&text);
        assert_eq!(action.to_string(), text);
    }
}

/// `REWRITE=1` updates the pages.
#[test]
fn the_manual_has_the_generated_reference() {
    for (page, text) in [("scenarios", reference()), ("internals/scenarios", internal_reference())]
    {
        let page = format!("{}/../docs/reference/{page}.md", env!("CARGO_MANIFEST_DIR"));
        if std::env::var_os("REWRITE").is_some() {
            std::fs::write(&page, &text).expect("the page can be written");
        }
        assert!(std::fs::read_to_string(page).expect("it exists") == text, "run with REWRITE=1");
    }
}
