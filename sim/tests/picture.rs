//! The page that `keel-sim trace` writes: it contains all events, and needs no other file.

use keel_sim::plan::Plan;
use keel_sim::scenario::Scenario;
use keel_sim::walk::{Delivery, Role, Timeline};
use keel_sim::{Verdict, picture, walk, walk_filmed};
use std::fs;
use std::process::Command;

const CUT: &str = include_str!("../scenarios/leader_cut_off.txt");

fn filmed(text: &str) -> (Plan, Verdict, Timeline) {
    let (plan, _) = Plan::parse(text).expect("it is a plan");
    let (verdict, timeline) = walk_filmed(&plan);
    (plan, verdict, timeline)
}

fn facts(page: &str) -> serde_json::Value {
    let begin = page.find("const facts = ").expect("there are facts") + "const facts = ".len();
    let end = begin + page[begin..].find(";\n").expect("they end");
    serde_json::from_str(&page[begin..end]).expect("they are JSON")
}

#[test]
fn who_is_filmed_behaves_as_who_is_not() {
    let (plan, verdict, _) = filmed(CUT);
    let plain = walk(&plan);
    assert_eq!((verdict.trace, verdict.events), (plain.trace, plain.events));
    assert_eq!(verdict.event_log, plain.event_log);
}

#[test]
fn a_film_shows_terms_messages_and_what_was_asked() {
    let (plan, _, timeline) = filmed(CUT);
    let leads = timeline.member_states.iter().filter(|stand| stand.role == Role::Leads);
    let terms: std::collections::BTreeSet<u64> = leads.map(|stand| stand.term).collect();
    assert!(terms.len() >= 2, "the leader that was cut off, and the one behind it: {terms:?}");
    let stands = |at: u64| {
        let mut roles = vec![Role::Down; usize::try_from(plan.knobs.members).expect("it is small")];
        for stand in timeline.member_states.iter().filter(|stand| stand.at.0 <= at * 1_000_000_000)
        {
            roles[stand.member] = stand.role;
        }
        roles
    };
    assert_eq!(stands(5).iter().filter(|role| **role == Role::Leads).count(), 1);
    let fates = |wanted: fn(&Delivery) -> bool| {
        timeline.sent_messages.iter().filter(|sent| wanted(&sent.fate)).count()
    };
    assert!(fates(|fate| *fate == Delivery::Cut) > 0);
    assert!(fates(|fate| matches!(fate, Delivery::Arrives(_))) > 1000);
    let answered = timeline.operations.iter().filter(|one| one.end.is_some()).count();
    assert!(answered > 100 && timeline.reached.len() >= answered);
}

#[test]
fn a_page_is_one_file_with_all_the_facts_in_it() {
    let why = "# Why: </script> would end it.\n";
    let (plan, verdict, timeline) = filmed(&format!("{why}{CUT}"));
    let page = picture::html(&plan, &verdict, &timeline);
    for reference in ["src=", "href=", "@import", "url("] {
        assert!(!page.contains(reference), "{reference} reaches outside");
    }
    assert_eq!(page.matches("</script>").count(), 1);
    let facts = facts(&page);
    let count = |name: &str| facts[name].as_array().map_or(0, Vec::len);
    assert_eq!(count("parcels"), timeline.sent_messages.len());
    assert_eq!(count("operations"), timeline.operations.len());
    assert_eq!(count("stands"), timeline.member_states.len());
    assert_eq!(count("story"), verdict.event_log.len());
    assert!(facts["why"].as_str().is_some_and(|why| why.contains("</script>")));
}

#[test]
fn the_program_writes_the_page_where_it_is_told() {
    let dir = std::env::temp_dir().join(format!("keel-sim-picture-{}", std::process::id()));
    fs::create_dir_all(&dir).expect("a folder can be made");
    let plan = dir.join("story.plan");
    fs::write(&plan, "level core\nat 2s forget n1\nat 2s start n1\n").expect("it can be written");
    let mut program = Command::new(env!("CARGO_BIN_EXE_keel-sim"));
    let output = program.arg("trace").arg(&plan).arg("--html").output().expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let page = fs::read_to_string(dir.join("story.html")).expect("it is named as the plan");
    assert!(page.starts_with("<!doctype html>") && page.contains("\"broken\":\""));
    fs::remove_dir_all(&dir).expect("it can be removed");
}

#[test]
fn a_fault_lasts_until_the_action_that_ends_it_on_its_members() {
    let text = "at 1s hang-disk n1\nat 1s delay n1 and n2 5ms\nat 2s fix-disk n2\nat 3s heal\n\
                at 4s fix-disk n1\nat 5s pause n1 500ms\nat 6s slow-disk n1 1ms\n";
    let scenario = Scenario::parse(text).expect("it is a scenario");
    let (report, timeline) = scenario.run_with_timeline();
    let facts = facts(&picture::page(&scenario, &report, &timeline));
    let faults = facts["faults"].as_array().expect("a list");
    let ends: Vec<f64> = faults.iter().filter_map(|fault| fault[1].as_f64()).collect();
    // The slow disk lasts until the last call of the run has ended.
    let quiet = report.event_log.iter().find_map(|line| line.strip_suffix(" -- quiet"));
    let quiet = (quiet.expect("the faults end").parse::<f64>().expect("seconds") * 1000.0).round();
    assert!((10_000.0..11_000.0).contains(&quiet), "{quiet}");
    assert_eq!(ends, [4000.0, 3000.0, 2000.0, 3000.0, 4000.0, 5500.0, quiet, quiet]);
    assert_eq!(facts["availability"], report.availability.to_string());
}
