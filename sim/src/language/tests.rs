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
        ("\u{feff}Members\t5 \r\nAT 1S Kill N5  # the last\r\n", "members 5; at 1s kill n5"),
        ("members 5\rclients 1", "members 5; clients 1"),
        ("patience 8s; at 1s slow all 1s", "timeout 8s; at 1s slow-disk all 1s"),
        ("drop 5; memory 256Mi; quota 1.5gb", "drop 0.5%; quota 1500MB; memory 256MiB"),
        ("at 1s limit-bandwidth n1 and all 1mb/s", "at 1s limit-bandwidth n1 and all 1MB"),
        ("expect served>=99.5%", "expect served >= 99.5%"),
    ] {
        let expected = printed.replace("; ", "\n") + "\nexpect ok\n";
        assert_eq!(parse(typed).expect(typed).to_string(), expected);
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
        ("delay 0s; think 0s; sync 0s", 2, "no time would pass"),
        ("level sky", 1, "core, world or autopilot"),
        ("drop 5; level world", 1, "`drop` is not supported on the level world, only on: core"),
        ("level world; at 1s recover", 2, "only on: autopilot"),
        ("level autopilot; at 1s resize 4", 2, "only 3 machines"),
        ("level autopilot; at 1s follow-advice", 2, "needs the line `primitive 1`"),
        ("level autopilot; primitive 1; at 1s recover", 3, "not a primitive step"),
        ("level autopilot; primitive 1; at 1s set-peers all n1,n4", 3, "only 3 machines"),
        ("level autopilot; primitive 1; at 1s set-peers all n1,n65", 3, "such as n1,n2,n4"),
        ("at 1s set members 5", 1, "cannot be changed"),
    ] {
        let error = parse(text).expect_err(text);
        assert!(error.line == line && error.why.contains(says), "{text}: {error}");
    }
    let error = Scenario::parse_for("at 1s tear-write n1", Platform::Real).expect_err("it cannot");
    assert!(error.why.contains("`tear-write n1` is not supported on real processes"), "{error}");
}

#[test]
fn an_empty_file_is_refused() {
    let error = ScenarioFile::read("/dev/null".as_ref(), None).expect_err("it tests nothing");
    assert!(error.contains("it is empty"), "{error}");
}

#[test]
fn every_spelling_of_an_action_is_printed_as_the_first() {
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
            ("WORD WORD", "drop 5"),
        ];
        samples.iter().fold(usage, |text, (placeholder, sample)| text.replace(placeholder, sample))
    };
    for syntax in ACTIONS {
        for spelling in syntax.spellings {
            let text = example(syntax.usage(spelling));
            let action = Action::parse(&text.split(' ').collect::<Vec<_>>()).expect(&text);
            assert_eq!(action.to_string(), example(syntax.usage(syntax.spellings[0])));
        }
    }
}

/// `REWRITE=1` updates the page.
#[test]
fn the_manual_has_the_generated_reference() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/scenarios.md");
    if std::env::var_os("REWRITE").is_some() {
        std::fs::write(page, reference()).expect("the page can be written");
    }
    assert!(std::fs::read_to_string(page).expect("it exists") == reference(), "run with REWRITE=1");
}
