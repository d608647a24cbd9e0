//! One web page for every kind of run. `docs/guides/replay.md` says how to read it.
//!
//! ```text
//!   Timeline: simulated, real or on turmoil ─► scenario ─┐
//!   recordings ─► replay ────────────────────► incident ─┴─► model ─► reasons, focus ─► facts (JSON) ─┐
//!                                                                     page.html, style.css, script/ ─┴─► one file
//! ```

mod facts;
mod faults;
mod focus;
mod incident;
mod logs;
mod model;
mod reasons;
mod scenario;
mod summary;
mod timeline;
mod verdict;
mod words;

pub use incident::{Incident, IncidentOptions};
pub use scenario::ScenarioPage;

use crate::language::Scenario;
use crate::run::{Report, Timeline};
use model::PageModel;

const PAGE: &str = include_str!("page.html");
const STYLE: &str = include_str!("style.css");
const SCRIPT: &str = concat!(
    include_str!("script/data.js"),
    include_str!("script/draw.js"),
    include_str!("script/text.js"),
    include_str!("script/view.js"),
);

/// The page of a simulated run.
#[must_use]
pub fn page(scenario: &Scenario, report: &Report, timeline: &Timeline) -> String {
    let mut page = ScenarioPage::new("", scenario, false);
    page.add_simulated(report, timeline);
    page.html()
}

/// The page of the members in your own turmoil simulation: their roles, their faults and their events so far. It has
/// no calls, since only your clients know how those have ended.
#[must_use]
pub fn turmoil_page(cluster: &keel_turmoil::Cluster) -> String {
    let mut recorded = Timeline::default();
    recorded.add_logs_of(cluster);
    recorded.end = recorded.log_lines.iter().map(|(at, ..)| *at).max().unwrap_or_default();
    let mut run = timeline::run_model(&recorded, cluster.names(), Vec::new(), false);
    run.server = String::from("keel");
    let headline = verdict::describe(&run);
    // The last change needs some room to be seen.
    run.time.end += run.time.end / 10;
    html(PageModel { platform: "on turmoil", headline, runs: vec![run], ..PageModel::default() })
}

fn html(page: PageModel) -> String {
    // A "<" could end the script element that contains the data.
    let facts = facts::facts(page).to_string().replace('<', "\\u003c");
    let parts = [("/*STYLE*/", STYLE), ("/*FACTS*/null", &facts), ("/*SCRIPT*/", SCRIPT)];
    let (mut page, mut rest) = (String::new(), PAGE);
    for (place, part) in parts {
        let (before, behind) = rest.split_once(place).expect("the page has a place for each part");
        page.push_str(before);
        page.push_str(part);
        rest = behind;
    }
    page + rest
}
