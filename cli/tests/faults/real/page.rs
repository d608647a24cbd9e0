//! The page of a run on real processes, whose roles come from the members' logs.

use crate::sandbox::Sandbox;
use keel_testing::{assert_contains, files};
use serde_json::Value;

#[test]
fn keel_and_etcd_share_a_page_with_the_reasons_of_their_elections() {
    let scenario = "run 6s\nclients 2\nthink 200ms\nleases 0\nat 1s kill leader\n";
    let sandbox = Sandbox::new(scenario).with_etcd();
    let mut real = sandbox.unprivileged("real");
    real.args(["--server", "keel", "--server", "./upstream", "--html", "logs/page.html"]);
    assert_contains(&sandbox.run(&mut real, 0), "open logs/page.html in a browser");
    let page = files::read_to_string(sandbox.path("logs/page.html"));
    let facts =
        page.lines().find_map(|line| line.strip_prefix("const facts = ")?.strip_suffix(';'));
    let facts: Value = serde_json::from_str(facts.expect("it has facts")).expect("they are JSON");
    for (run, reason) in
        [(0, " closed its connections"), (1, " was not heard for an election timeout")]
    {
        let run = &facts["runs"][run];
        let events = run["events"].to_string();
        for event in [" is down: `kill leader`", " leads in term ", " follows n", reason] {
            assert_contains(&events, event);
        }
        assert!(run["calls"].as_array().is_some_and(|calls| calls.len() > 20), "{run}");
    }
}
