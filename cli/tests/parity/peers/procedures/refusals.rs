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
    /// The beginning of the command that the message names.
    command: String,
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

    /// The arguments of the etcdctl command that a message names, if it is this refusal.
    pub(super) fn advice<'a>(&self, message: &'a str) -> Option<&'a str> {
        let command = code_in(message).find(|it| it.starts_with(&self.command))?;
        command.strip_prefix("etcdctl ").filter(|_| message.contains(&self.says))
    }
}

/// The parts of a text that stand between backticks.
fn code_in(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}
