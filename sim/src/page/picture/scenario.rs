//! The page of a scenario, with one run for each server.

use super::model::{Micros, PageModel, RunModel, SECOND, micros};
use super::{timeline, verdict, words};
use crate::drivers::real::RealReport;
use crate::language::{Level, Scenario};
use crate::machine::member::name;
use crate::run::{Availability, Report, Timeline, Violation};

/// Collects the runs of one scenario.
#[derive(Debug)]
pub struct ScenarioPage {
    scenario: Scenario,
    show_values: bool,
    model: PageModel,
    /// What each run has measured.
    figures: Vec<Availability>,
}

impl ScenarioPage {
    /// Begins a page. Its title is the first sentence of the scenario's comments, or else `name`.
    #[must_use]
    pub fn new(name: &str, scenario: &Scenario, show_values: bool) -> ScenarioPage {
        let title = title(&scenario.why).unwrap_or_else(|| name.to_owned());
        let (remarks, text) = (scenario.notes(), Some(scenario.to_string()));
        let model = PageModel { title, remarks, scenario: text, ..PageModel::default() };
        ScenarioPage { scenario: scenario.clone(), show_values, model, figures: Vec::new() }
    }

    /// Adds a run of the simulator.
    pub fn add_simulated(&mut self, report: &Report, timeline: &Timeline) {
        self.model.platform = match self.scenario.level {
            Level::Core => "simulated, on the bare cores",
            Level::World => "simulated",
            Level::Autopilot => "simulated, with the autopilot",
        };
        let told = report.event_log.iter().filter_map(|line| timed(line)).collect();
        self.add("keel", report.violation.as_ref(), &report.availability, timeline, told);
    }

    /// Adds a run on turmoil's network.
    pub fn add_turmoil(&mut self, report: &Report, timeline: &Timeline) {
        self.add_simulated(report, timeline);
        self.model.platform = "on turmoil";
        let remark =
            "turmoil never resends a lost packet, so more calls fail than on a real network.";
        self.model.remarks.push(remark.to_owned());
    }

    /// Adds a run on real processes.
    pub fn add_real(&mut self, server: &str, report: &RealReport) {
        self.model.platform = "on real processes";
        let RealReport { violation, availability, timeline, .. } = report;
        let told = timeline.events.iter().map(|(at, text)| (micros(*at), text.as_str())).collect();
        let figures =
            &mut self.add(server, violation.as_ref(), availability, timeline, told).figures;
        let mebibytes = |bytes: u64| format!("{} MiB", bytes.div_ceil(1 << 20));
        figures.extend((report.exits > 0).then(|| ("member exits", report.exits.to_string())));
        figures.push(("peak memory", mebibytes(report.peak_memory)));
        figures.push(("peak disk", mebibytes(report.peak_disk)));
    }

    /// The page, as one file.
    #[must_use]
    pub fn html(mut self) -> String {
        self.model.headline =
            verdict::headline(&self.scenario.expect, &self.model.runs, &self.figures);
        super::html(self.model)
    }

    fn add(
        &mut self,
        server: &str,
        violation: Option<&Violation>,
        seen: &Availability,
        timeline: &Timeline,
        told: Vec<(Micros, &str)>,
    ) -> &mut RunModel {
        let names = (0..self.scenario.knobs.machines()).map(name).collect();
        let mut run = timeline::run_model(timeline, names, told, self.show_values);
        run.server = server.to_owned();
        run.has_passed = Some(self.scenario.expect.failure(violation).is_none());
        run.figures = figures(seen);
        run.finding =
            violation.map(|it| verdict::finding(it, timeline, &mut run, self.show_values));
        let missed = seen.missed_action_lines.iter();
        self.model.remarks.extend(missed.map(|line| format!("{server}: {line}.")));
        self.figures.push(seen.clone());
        self.model.runs.push(run);
        self.model.runs.last_mut().expect("it was just added")
    }
}

/// The first sentence. A line that begins with a capital letter begins a new one.
fn title(comments: &[String]) -> Option<String> {
    let mut lines = comments.iter().map(|line| line.trim());
    let first = lines.find(|line| !line.is_empty())?;
    let rest = lines.take_while(|line| line.starts_with(char::is_lowercase));
    let text = rest.fold(first.to_owned(), |text, line| text + " " + line);
    text.split(". ").next().map(|sentence| sentence.trim_end_matches('.').to_owned())
}

/// The time and the text of a line of [`Report::event_log`].
fn timed(line: &str) -> Option<(Micros, &str)> {
    let (seconds, text) = line.split_once(' ')?;
    let (seconds, millis) = seconds.split_once('.')?;
    Some((seconds.parse::<Micros>().ok()? * SECOND + millis.parse::<Micros>().ok()? * 1000, text))
}

fn figures(seen: &Availability) -> Vec<(&'static str, String)> {
    let mut figures = Vec::new();
    if seen.calls > 0 {
        figures.push(("served", seen.share_served().to_string()));
        figures.push(("calls", words::count(seen.calls)));
        figures.push(("longest gap", words::duration(seen.longest_gap)));
    }
    figures.push(("elections", seen.elections.to_string()));
    if seen.sessions > 0 {
        figures.push(("leases lost", format!("{} of {}", seen.leases_lost, seen.sessions)));
        figures.push(("silent watches", format!("{} of {}", seen.silent_watches, seen.sessions)));
    }
    figures
}
