//! The steps that keel may refuse, as the manual lists them.

use keel_testing::files;
use std::path::Path;

const PAGE: &str = "../docs/reference/compatibility.md";
const HEADING: &str = "\n## etcd's procedures\n";

/// A row of the manual's table.
#[derive(Debug)]
pub(super) struct Refusal {
    /// A part of keel's message.
    pub(super) says: String,
    /// The flag or the step that the message names, or the beginning of its command.
    command: String,
}

/// What a message tells the operator to do.
#[derive(Clone, Copy, Debug)]
pub(super) enum Advice<'a> {
    /// Run etcdctl with these arguments.
    Etcdctl(&'a str),
    /// Restart the host with `--self-repair`.
    SelfRepair,
    /// Restart another host with `--force-new-cluster`, and add this one to it.
    ForceSurvivor,
    /// Restart the host on an empty data directory.
    Empty,
    /// Restart the hosts that the alarms name with `--self-repair`.
    RepairAlarmed,
}

impl Refusal {
    pub(super) fn listed() -> Vec<Refusal> {
        let page = files::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE));
        let (_, section) = page.split_once(HEADING).expect("the manual has the section");
        let lines = section.lines().take_while(|line| !line.starts_with("## "));
        lines.filter(|line| line.starts_with('|')).skip(2).map(Refusal::parse).collect()
    }

    fn parse(row: &str) -> Refusal {
        let cell = |nth| {
            let code = row.split('|').nth(nth).and_then(|cell| code_in(cell).next());
            code.unwrap_or_else(|| panic!("expected code in cell {nth} of {row:?}")).to_owned()
        };
        Refusal { says: cell(2), command: cell(3) }
    }

    /// What a message tells the operator to do, if it is this refusal.
    pub(super) fn advice<'a>(&self, message: &'a str) -> Option<Advice<'a>> {
        if !message.contains(&self.says) || !message.contains(&self.command) {
            return None;
        }
        match self.command.as_str() {
            "--self-repair" => Some(Advice::SelfRepair),
            "--force-new-cluster" => Some(Advice::ForceSurvivor),
            "move their files away" | "empty this one" => Some(Advice::Empty),
            "etcdctl alarm list" => Some(Advice::RepairAlarmed),
            _ => {
                let command = code_in(message).find(|it| it.starts_with(&self.command))?;
                command.strip_prefix("etcdctl ").map(Advice::Etcdctl)
            }
        }
    }
}

/// The parts of a text that stand between backticks.
fn code_in(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}
