//! A run or an incident as a web page: members and their terms, messages, faults and client requests
//! over time.
//!
//! ```text
//!   run_with_timeline  ─► Report, Timeline ─► facts (JSON) ─┐
//!   recordings ─► incident ───────────────► facts (JSON) ─┤
//!                                   page.html, style.css, page.js ─► one file, self-contained
//! ```

mod facts;
mod faults;
mod incident;
mod words;

#[doc(hidden)]
pub use incident::{Incident, IncidentOptions};

use crate::language::Scenario;
use crate::run::{Report, Timeline};

const PAGE: &str = include_str!("page.html");
const STYLE: &str = include_str!("style.css");
const SCRIPT: &str = include_str!("page.js");

/// Builds the page.
#[must_use]
pub fn page(scenario: &Scenario, report: &Report, timeline: &Timeline) -> String {
    fill_page(&facts::facts(scenario, report, timeline))
}

fn fill_page(facts: &serde_json::Value) -> String {
    // A "<" could end the script element that contains the data.
    let facts = facts.to_string().replace('<', "\\u003c");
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
