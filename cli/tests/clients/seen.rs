//! The output of a client, line by line, and the checks on it.

use std::collections::{BTreeMap, BTreeSet};

/// One turn of a holder.
struct Turn {
    /// The lock or the office.
    what: String,
    who: String,
    /// The value with which the holder of the office campaigned.
    value: String,
}

/// Everything that a client has reported.
#[derive(Default)]
pub(crate) struct Seen {
    /// The keys in the events of its watch.
    pub(crate) events: Vec<String>,
    /// Its holders' leases.
    pub(crate) leases: BTreeMap<String, i64>,
    turns: Vec<Turn>,
    /// The current holders of the lock and the office.
    inside: BTreeMap<String, String>,
    /// The leaders that it observed, by their values.
    leaders: Vec<String>,
    lost: Vec<String>,
    /// What the program had to repeat, why, and how often: some clients leave that to the program.
    pub(crate) again: BTreeMap<String, usize>,
}

impl Seen {
    pub(crate) fn on_line(&mut self, line: &str) {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            [key] if key.starts_with("w/") => self.events.push(key.to_owned()),
            ["lease", who, id] => {
                self.leases.insert(who.to_owned(), id.parse().expect("a lease's id is a number"));
            }
            ["enter", what, who, ref value @ ..] => self.enter(what, who, &value.concat()),
            ["leave", what, _] => drop(self.inside.remove(what)),
            ["leader", value] => self.leaders.push(value.to_owned()),
            ["again:", ..] => *self.again.entry(line.to_owned()).or_default() += 1,
            ["lost", ..] => self.lost.push(line.to_owned()),
            // `etcdctl` prints more of each event than its key.
            _ => {}
        }
    }

    fn enter(&mut self, what: &str, who: &str, value: &str) {
        if let Some(other) = self.inside.insert(what.to_owned(), who.to_owned()) {
            self.lost.push(format!("{other} and {who} hold the {what} at the same time"));
        }
        let [what, who, value] = [what, who, value].map(str::to_owned);
        self.turns.push(Turn { what, who, value });
    }

    /// Number of turns so far.
    pub(crate) fn turns(&self) -> usize {
        self.turns.len()
    }

    /// What is missing after the first `since` turns: both holders should have had a turn at each
    /// of `at`, and a holder of the office should have been observed.
    pub(crate) fn lacks(&self, since: usize, at: &[&str]) -> Option<String> {
        let later = &self.turns[since..];
        for (what, who) in at.iter().flat_map(|what| [(what, "a"), (what, "b")]) {
            if !later.iter().any(|turn| turn.what == *what && turn.who == who) {
                return Some(format!("{who} has no turn at the {what} any more"));
            }
        }
        let seen = |turn: &Turn| self.leaders.contains(&turn.value);
        let blind = at.contains(&"office") && !later.iter().any(seen);
        blind.then(|| String::from("nobody is seen in the office any more"))
    }

    /// What it lost, given the keys that were written.
    pub(crate) fn lost(&self, written: &[String]) -> Vec<String> {
        let mut lost = self.lost.clone();
        lost.extend(self.wrong_event(written));
        lost.extend(self.wrong_leader());
        lost
    }

    /// The first event that is missing or out of order.
    fn wrong_event(&self, written: &[String]) -> Option<String> {
        let at = (0..written.len().max(self.events.len()))
            .find(|at| written.get(*at) != self.events.get(*at))?;
        let (before, total) = (BTreeSet::from_iter(&self.events[..at]), written.len());
        Some(match (written.get(at), self.events.get(at)) {
            (_, Some(event)) if before.contains(event) => format!("{event} came twice"),
            (Some(event), None) => {
                format!("{event} never came, nor what is behind it: {at} of {total} came")
            }
            (expected, event) => format!("{event:?} came where {expected:?} should have come"),
        })
    }

    /// The first leader that was observed after one of its successors.
    fn wrong_leader(&self) -> Option<String> {
        let office = self.turns.iter().filter(|turn| turn.what == "office");
        let order: BTreeMap<&str, usize> =
            office.enumerate().map(|(at, turn)| (turn.value.as_str(), at)).collect();
        let mut latest = 0;
        // The last ones may have been observed before they reported their own turn.
        let known =
            self.leaders.iter().filter_map(|leader| Some((leader, *order.get(leader.as_str())?)));
        for (leader, at) in known {
            if at < latest {
                return Some(format!("{leader} is seen in the office behind a later one"));
            }
            latest = at;
        }
        None
    }
}

#[test]
fn what_is_wrong_is_noticed() {
    let written = ["w/1", "w/2", "w/3"].map(String::from);
    let lost = |lines: &[&str]| {
        let mut seen = Seen::default();
        lines.iter().for_each(|line| seen.on_line(line));
        seen.lost(&written).join(", ")
    };
    let events = |more: &[&'static str]| [&["w/1", "w/2", "w/3"], more].concat();
    assert_eq!(lost(&events(&["PUT", "again: watch: the member has gone"])), "");
    assert_eq!(lost(&["w/1", "w/3"]), r#"Some("w/3") came where Some("w/2") should have come"#);
    assert_eq!(lost(&["w/1", "w/1", "w/2", "w/3"]), "w/1 came twice");
    assert_eq!(lost(&["w/1"]), "w/2 never came, nor what is behind it: 1 of 3 came");
    assert_eq!(lost(&events(&["lost the lease of a"])), "lost the lease of a");
    let turns = ["enter lock a", "leave lock a", "enter lock b", "enter office a a1", "leader a1"];
    assert_eq!(lost(&events(&turns)), "");
    assert_eq!(
        lost(&events(&["enter lock a", "enter lock b"])),
        "a and b hold the lock at the same time"
    );
    let offices =
        ["enter office a a1", "leave office a", "enter office b b1", "leader b1", "leader a1"];
    assert_eq!(lost(&events(&offices)), "a1 is seen in the office behind a later one");
}
