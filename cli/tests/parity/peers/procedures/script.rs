//! The procedures of `table.txt`, and the slips that vary them.

use std::collections::BTreeSet;
use std::fmt;

/// A host's letter.
pub(super) type HostName = char;

/// What a step does. The head of the table explains each, except for `Boot`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Die,
    Lose,
    Add,
    Learn,
    Promote,
    Remove,
    Update,
    Join,
    List,
    Start,
    Roll,
    Force,
    Plain,
    Stop,
    Erase,
    Move,
    Copy,
    Save,
    Restore,
    /// An old host returns, with the flags that it had.
    Boot,
}

const VERBS: [(&str, Verb); 20] = [
    ("die", Verb::Die),
    ("lose", Verb::Lose),
    ("add", Verb::Add),
    ("learn", Verb::Learn),
    ("promote", Verb::Promote),
    ("remove", Verb::Remove),
    ("update", Verb::Update),
    ("join", Verb::Join),
    ("list", Verb::List),
    ("start", Verb::Start),
    ("roll", Verb::Roll),
    ("force", Verb::Force),
    ("plain", Verb::Plain),
    ("stop", Verb::Stop),
    ("erase", Verb::Erase),
    ("move", Verb::Move),
    ("copy", Verb::Copy),
    ("save", Verb::Save),
    ("restore", Verb::Restore),
    ("boot", Verb::Boot),
];

impl Verb {
    fn is_event(self) -> bool {
        matches!(self, Verb::Die | Verb::Lose)
    }

    /// Whether no member notices the step.
    pub(super) fn only_prepares(self) -> bool {
        matches!(self, Verb::List | Verb::Plain | Verb::Save)
    }

    fn has_destination(self) -> bool {
        matches!(self, Verb::Update | Verb::Move | Verb::Copy)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) verb: Verb,
    /// For `c>d`, the source and then the destination.
    pub(super) hosts: Vec<HostName>,
}

impl Step {
    fn parse(text: &str) -> Step {
        let (word, hosts) = text.trim().split_once(' ').expect("a step names hosts");
        let verb = VERBS.iter().find(|(known, _)| *known == word);
        Step {
            verb: verb.unwrap_or_else(|| panic!("{word:?} is no verb")).1,
            hosts: letters(hosts),
        }
    }

    /// What is left if the step is skipped. An operator who has several hosts to visit forgets the last one.
    fn skipped(&self) -> Option<Step> {
        let is_per_host = self.verb != Verb::List && !self.verb.has_destination();
        let hosts = self.hosts[..self.hosts.len() - 1].to_vec();
        (is_per_host && !hosts.is_empty()).then_some(Step { verb: self.verb, hosts })
    }

    /// Follows which hosts have run and are down.
    fn track(&self, down: &mut BTreeSet<HostName>) {
        match self.verb {
            Verb::Die | Verb::Lose | Verb::Stop | Verb::Erase => down.extend(&self.hosts),
            Verb::Move | Verb::Copy => down.extend(self.hosts.first()),
            Verb::Join | Verb::Start | Verb::Roll | Verb::Force => {
                down.retain(|host| !self.hosts.contains(host));
            }
            _ => {}
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (word, _) = VERBS.iter().find(|(_, verb)| *verb == self.verb).expect("it has a word");
        let hosts: Vec<_> = self.hosts.iter().map(char::to_string).collect();
        write!(f, "{word} {}", hosts.join(if self.verb.has_destination() { ">" } else { " " }))
    }
}

/// A procedure as it is written, or with one slip.
#[derive(Clone, Debug)]
pub(super) struct Script {
    /// Such as `grow/exact` or `grow/skip-2`. Steps count from 1.
    pub(super) name: String,
    /// The members of the first cluster.
    pub(super) first: Vec<HostName>,
    /// The hosts with the autopilot in a cluster that is half adopted.
    pub(super) adopted: Vec<HostName>,
    pub(super) steps: Vec<Step>,
}

impl Script {
    /// Each procedure, followed by its slips.
    pub(super) fn all() -> Vec<Script> {
        let lines = include_str!("table.txt").lines();
        let rows = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        rows.map(Script::parse).flat_map(|procedure| procedure.variants()).collect()
    }

    pub(super) fn is_exact(&self) -> bool {
        self.name.ends_with("/exact")
    }

    /// Whether most hosts of the first cluster fail.
    pub(super) fn loses_majority(&self) -> bool {
        let events = self.steps.iter().filter(|step| step.verb.is_event());
        events.flat_map(|step| &step.hosts).count() * 2 > self.first.len()
    }

    /// All hosts that take part.
    pub(super) fn hosts(&self) -> BTreeSet<HostName> {
        self.steps.iter().flat_map(|step| &step.hosts).chain(&self.first).copied().collect()
    }

    fn parse(row: &str) -> Script {
        let [name, first, adopted, steps] = row.split('|').collect::<Vec<_>>()[..] else {
            panic!("expected four columns in {row:?}");
        };
        let steps = steps.split(';').map(Step::parse).collect();
        Script { name: name.trim().into(), first: letters(first), adopted: letters(adopted), steps }
    }

    fn variants(&self) -> Vec<Script> {
        let mut variants = vec![self.variant("exact", |_| {})];
        let mut down = BTreeSet::new();
        for (at, step) in self.steps.iter().enumerate() {
            let number = at + 1;
            if !step.verb.is_event() {
                let skip = |steps: &mut Vec<Step>| drop(steps.splice(at..number, step.skipped()));
                variants.push(self.variant(&format!("skip-{number}"), skip));
            }
            if !step.verb.is_event() && !step.verb.only_prepares() {
                // At once, most steps would change nothing. So the operator has done the next one in between.
                let later = self.steps.len().min(number + 1);
                let repeat = |steps: &mut Vec<Step>| steps.insert(later, step.clone());
                variants.push(self.variant(&format!("repeat-{number}"), repeat));
            }
            let before = down.clone();
            step.track(&mut down);
            let is_last = number == self.steps.len();
            let hosts =
                Vec::from_iter(down.iter().copied().filter(|it| is_last || before.contains(it)));
            if !hosts.is_empty() && !step.verb.only_prepares() {
                let boot = Step { verb: Verb::Boot, hosts };
                variants
                    .push(self.variant(&format!("return-{number}"), |it| it.insert(number, boot)));
            }
        }
        variants
    }

    fn variant(&self, slip: &str, change: impl FnOnce(&mut Vec<Step>)) -> Script {
        let mut variant = Script { name: format!("{}/{slip}", self.name), ..self.clone() };
        change(&mut variant.steps);
        variant
    }
}

fn letters(text: &str) -> Vec<HostName> {
    text.chars().filter(char::is_ascii_lowercase).collect()
}
