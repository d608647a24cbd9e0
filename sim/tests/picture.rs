//! What the page of a run says. `cli/tests/console/runs.rs` looks at it in a browser.

use keel_sim::internal::picture::{self, ScenarioPage};
use keel_sim::internal::{Delivery, Role, Timeline, turmoil_net};
use keel_sim::{Report, Scenario};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

const CUT: &str = include_str!("../scenarios/leader_cut_off.txt");

fn filmed(text: &str) -> (Scenario, Report, Timeline) {
    let scenario = Scenario::parse(text).expect("it is a scenario");
    let (report, timeline) = scenario.run_with_timeline();
    (scenario, report, timeline)
}

fn facts(page: &str) -> Value {
    let begin = page.find("const facts = ").expect("there are facts") + "const facts = ".len();
    let end = begin + page[begin..].find(";\n").expect("they end");
    serde_json::from_str(&page[begin..end]).expect("they are JSON")
}

fn simulated(text: &str) -> Value {
    let (scenario, report, timeline) = filmed(text);
    facts(&picture::page(&scenario, &report, &timeline))
}

/// A list among the facts of the first run.
fn list<'a>(facts: &'a Value, name: &str) -> &'a [Value] {
    facts["runs"][0][name].as_array().expect("it is a list")
}

/// Checks that the run has each of these events. The names of members are written as `n_`.
#[track_caller]
fn assert_events(facts: &Value, expected: &[&str]) {
    let text = |event: &Value| event[2].as_str().expect("it is text").to_owned();
    let anonymous =
        |text| ["n1", "n2", "n3"].iter().fold(text, |it: String, name| it.replace(name, "n_"));
    let events = Vec::from_iter(list(facts, "events").iter().map(text).map(anonymous));
    for expected in expected {
        assert!(events.iter().any(|it| it.contains(expected)), "no {expected:?} in {events:#?}");
    }
}

/// The page that the program writes for a scenario.
fn traced(text: &str, more: &[&str]) -> String {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::write(dir.path().join("night.txt"), text).expect("it can be written");
    let mut program = Command::new(env!("CARGO_BIN_EXE_keel-sim"));
    program.args(["trace", "night.txt", "--html"]).args(more).current_dir(&dir);
    let output = program.output().expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    fs::read_to_string(dir.path().join("night.html")).expect("it is named like the scenario")
}

#[test]
fn who_is_filmed_behaves_as_who_is_not() {
    let (scenario, report, _) = filmed(CUT);
    let plain = scenario.run();
    assert_eq!((report.trace, report.events), (plain.trace, plain.events));
    assert_eq!(report.event_log, plain.event_log);
}

#[test]
fn a_film_shows_terms_messages_and_what_was_asked() {
    let (scenario, _, timeline) = filmed(CUT);
    let leads = timeline.member_states.iter().filter(|stand| stand.role == Role::Leads);
    let terms: std::collections::BTreeSet<u64> = leads.map(|stand| stand.term).collect();
    assert!(terms.len() >= 2, "the leader that was cut off, and the one behind it: {terms:?}");
    let stands = |at: u64| {
        let mut roles =
            vec![Role::Down; usize::try_from(scenario.knobs.members).expect("it is small")];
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
fn a_page_is_one_file_with_every_call_and_message_of_a_short_run() {
    let why = "# Why: </script> would end it.\n#\n";
    let (scenario, report, timeline) = filmed(&format!("{why}{CUT}"));
    let page = picture::page(&scenario, &report, &timeline);
    for reference in ["src=", "href=", "@import", "url("] {
        assert!(!page.contains(reference), "{reference} reaches outside");
    }
    assert_eq!(page.matches("</script>").count(), page.matches("<script>").count());
    let facts = facts(&page);
    assert_eq!(facts["title"], "Why: </script> would end it");
    assert_eq!(list(&facts, "messages").len(), timeline.sent_messages.len());
    let answered = timeline.operations.iter().filter(|it| it.end.is_some()).count();
    assert!(list(&facts, "calls").len() >= answered && list(&facts, "groups").is_empty());
}

#[test]
fn each_change_of_a_role_has_its_reason_at_both_levels() {
    let cases: [(&str, &[&str]); 5] = [
        (
            "kill leader",
            &["n_ is down: `kill leader`", "leads in term 3: n_ closed its connections"],
        ),
        (
            "cut leader from others",
            &[
                "n_ ceases to lead: it stepped down",
                "has no leader: n_ was not heard for an election timeout",
            ],
        ),
        (
            "hang-disk leader",
            &["leads in term 3: n_ handed over because its disk was slow or full"],
        ),
        (
            "move-leader follower",
            &[
                "leads in term 3: n_ handed over on request",
                "n_ follows n_: it learned who leads in term 3",
            ],
        ),
        ("pause follower 300ms", &["n_ stands still: `pause follower 300ms`", "n_ runs again"]),
    ];
    for level in ["core", "world"] {
        for (action, events) in cases {
            let text = format!("level {level}\nrun 7s\nclients 2\nthink 300ms\nat 3s {action}\n");
            assert_events(&simulated(&text), events);
        }
    }
}

#[test]
fn the_logs_of_members_on_turmoil_tell_their_roles() {
    let scenario = Scenario::parse("run 7s\nclients 2\nthink 300ms\nat 3s kill leader\n");
    let scenario = scenario.expect("it is a scenario");
    let (report, timeline) = turmoil_net::run_with_timeline(&scenario);
    let mut page = ScenarioPage::new("", &scenario, false);
    page.add_turmoil(&report, &timeline);
    let facts = facts(&page.html());
    assert_events(
        &facts,
        &["n_ leads in term 2", "n_ is down: `kill leader`", "n_ leads in term 3: "],
    );
    assert!(list(&facts, "calls").len() as u64 >= report.availability.calls);
}

#[test]
fn a_users_simulation_on_turmoil_has_a_page() {
    let mut sim = turmoil::Builder::new().rng_seed(1).build();
    let cluster = keel_turmoil::Cluster::builder(["n1", "n2", "n3"]).add_to(&mut sim);
    let wait = |sim: &mut turmoil::Sim, client: &str| {
        let cluster = cluster.clone();
        sim.client(client, async move {
            cluster.ready().await;
            Ok(())
        });
        sim.run().expect("the members elect a leader");
    };
    wait(&mut sim, "before");
    sim.crash(cluster.leader().expect("one leads"));
    wait(&mut sim, "after");
    let facts = facts(&picture::turmoil_page(&cluster));
    assert_events(&facts, &["crash n_", "n_ is down", "n_ leads in term 3: "]);
    assert!(facts["headline"].to_string().contains("a new leader was elected once"));
}

#[test]
fn the_failed_calls_are_those_of_the_figures() {
    let scenario =
        Scenario::parse("level core\nrun 8s\nat 3s cut all from all\nexpect gap <= 1s\n");
    let scenario = scenario.expect("it is a scenario");
    let (report, timeline) = scenario.run_with_timeline();
    let facts = facts(&picture::page(&scenario, &report, &timeline));
    assert_eq!(
        facts["headline"],
        "The run failed: writes stopped for longer than the scenario allows."
    );
    let is_in_outage =
        |call: &&Value| (2000.0..8000.0).contains(&call[0].as_f64().expect("a time"));
    let failed = list(&facts, "calls").iter().filter(is_in_outage).filter(|call| call[2] == true);
    assert_eq!(failed.count() as u64, report.availability.calls - report.availability.served);
    let time = &facts["runs"][0]["finding"]["time"];
    let marked = time[1].as_f64().zip(time[0].as_f64()).map(|(to, from)| to - from).expect("times");
    assert!(
        (marked - report.availability.longest_gap.as_secs_f64() * 1000.0).abs() < 0.01,
        "{time}"
    );
}

#[test]
fn a_stale_read_is_marked_and_explained_and_values_are_shown_only_on_request() {
    let text = include_str!("../scenarios/stale_read_after_pause.txt");
    let page = traced(text, &["--mutant", "ReadsUnconfirmed"]);
    let facts = facts(&page);
    assert_eq!(facts["headline"], "The run failed: a read returned stale data.");
    let marked = |number: u64| {
        let mut marked = list(&facts, "calls").iter().filter(|call| call[6] == number);
        marked.next().filter(|_| marked.next().is_none()).expect("one call has the number")
    };
    let time = |call: &Value, field: usize| call[field].as_f64().expect("a time");
    let revision = |call: &Value| -> i64 {
        call[5].as_str().and_then(|it| it.rsplit(' ').next()?.parse().ok()).expect("it is last")
    };
    let (earlier, stale) = (marked(1), marked(2));
    assert!(
        time(earlier, 0) + time(earlier, 1) < time(stale, 0) && revision(stale) < revision(earlier)
    );
    // Each value that a scenario's clients write is a "v" and a number.
    let has_values = |page: &str| {
        let facts = self::facts(page).to_string();
        let mut parts = facts.split([' ', '"']).filter_map(|word| word.strip_prefix('v'));
        parts.any(|rest| rest.starts_with(|it: char| it.is_ascii_digit()))
    };
    assert!(!has_values(&page));
    assert!(has_values(&traced(text, &["--mutant", "ReadsUnconfirmed", "--show-values"])));
}

#[test]
fn a_fault_lasts_until_the_action_that_ends_it_on_its_members() {
    let facts = simulated(
        "at 1s hang-disk n1\nat 1s delay n1 and n2 5ms\nat 2s fix-disk n2\nat 3s heal\n\
         at 4s fix-disk n1\nat 5s pause n1 500ms\nat 6s slow-disk n1 1ms\n",
    );
    let ends = Value::from_iter(list(&facts, "faults").iter().map(|fault| fault[0][1].clone()));
    // The slow disk lasts until the last call of the run has ended.
    let quiet = facts["runs"][0]["quiet"].as_f64().expect("the faults end");
    assert!((10_000.0..11_000.0).contains(&quiet), "{quiet}");
    assert_eq!(ends, json!([4000.0, 3000.0, 2000.0, 3000.0, 4000.0, 5500.0, quiet]));
}

#[test]
fn a_long_run_keeps_the_messages_around_its_fault() {
    let facts = simulated("level core\nrun 1200s\nclients 1\nthink 1s\nat 900s pause leader 3s\n");
    let has_messages = |at: f64| {
        let contains = |it: &Value| it[0].as_f64() <= Some(at) && Some(at) < it[1].as_f64();
        list(&facts, "messageTimes").iter().any(contains)
    };
    assert_eq!([890e3, 900e3, 910e3, 450e3].map(has_messages), [true, true, true, false]);
    assert!((39_000..=40_000).contains(&list(&facts, "messages").len()));
    assert_eq!(list(&facts, "callTimes").len(), 1);
}
