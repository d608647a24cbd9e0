//! The page of a run of `keel-sim`, in a real browser.

use crate::browser::{self, Page};
use keel_sim::Scenario;
use keel_sim::internal::picture::ScenarioPage;
use keel_testing::files::{self, temp_dir};
use keel_testing::{block_on, cannot_run};

const MARKUP: &str = "<b id=injected>bold</b></script>";
const SCENARIO: &str = "level core\nrun 8s\nat 3s cut all from all\nat 7s heal\nexpect gap <= 1s\n";

/// The point of the first run's picture at a time in milliseconds, and at a height that an expression gives.
async fn point(page: &mut Page, time: &str, height: &str) -> (f64, f64) {
    let corner = "runs[0].canvas.scrollIntoView({ block: 'center' }), runs[0].canvas.getBoundingClientRect()";
    let point =
        page.value(&format!("[({corner}).left + x({time}), ({corner}).top + {height}]")).await;
    point[0].as_f64().zip(point[1].as_f64()).expect("the run is drawn")
}

#[test]
fn a_person_reads_the_verdict_points_and_zooms_in() {
    let Some(program) = browser::installed() else {
        cannot_run("there is no Chromium that starts here");
    };
    let scenario = Scenario::parse(&format!("# {MARKUP}\n{SCENARIO}")).expect("it is a scenario");
    let (report, timeline) = scenario.run_with_timeline();
    let (mut twice, dir) = (ScenarioPage::new("", &scenario, false), temp_dir());
    twice.add_simulated(&report, &timeline);
    twice.add_simulated(&report, &timeline);
    let file = dir.path().join("page.html");
    files::write(&file, twice.html());
    block_on(async {
        let mut page = Page::open(&program, &format!("file://{}", file.display())).await;
        let has = |id: &str, text: &str| {
            format!("document.getElementById('{id}').innerText.includes('{text}')")
        };
        page.until(&has("hint", "Drag to zoom in and see the messages"), true).await;
        page.until(&has("verdict", "failed, because writes stopped"), true).await;
        page.until(&has("origin", MARKUP), true).await;
        page.until("document.getElementById('injected') === null", true).await;
        page.until("document.querySelectorAll('.run canvas').length", 2).await;
        page.until(&has("events", "was not heard for an election timeout"), true).await;

        // In the outage, the bars of failed calls are red.
        let pixel = "[...runs[0].canvas.getContext('2d').getImageData(0, runs[0].rows.failed + FAILED - 1, 9999, 1).data]";
        let is_red =
            format!("{pixel}.some((red, n, all) => n % 4 === 0 && red > 200 && all[n + 1] < 120)");
        page.until(&is_red, true).await;
        let bar = point(&mut page, "3500", "runs[0].rows.failed + 10").await;
        page.drag(bar, 0.0).await;
        page.until(&has("tip", "calls failed"), true).await;

        let before_fault = point(&mut page, "2800", "runs[0].rows.latency + 10").await;
        page.drag(before_fault, 10.0).await;
        page.until(&has("hint", "messages in view"), true).await;
        page.until("/^#2\\.[78]\\d*-[23]/.test(location.hash)", true).await;
        page.click("Whole run").await;
        page.until(&has("hint", "Drag to zoom in"), true).await;
        page.click("Zoom in").await;
        page.until("view.from > 0 && view.from < 3000 && view.to > 5000", true).await;
        page.until("performance.getEntriesByType('resource').length", 0).await;
    });
}
