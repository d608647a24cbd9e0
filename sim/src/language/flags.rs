//! The members' flags in a scenario, and what they mean for its checks.

use super::value::Value;
use super::{Action, Knobs, Scenario};
use keel_core::limits::QUOTA_DEFAULT;
pub(crate) use keel_process::parser::tuning::Tuning;
use std::time::Duration;

impl Value for Tuning {
    const PLACEHOLDER: &'static str = "FLAGS";

    fn parse(word: &str) -> Result<Tuning, String> {
        Tuning::read(&[word])
    }

    fn text(&self) -> String {
        self.to_string()
    }
}

impl Scenario {
    /// The flags of the first start, and those that each restart adds.
    pub(crate) fn all_flags(&self) -> impl Iterator<Item = &Tuning> {
        let later = self.actions.iter().filter_map(|(_, action)| action.new_flags());
        [&self.flags].into_iter().chain(later)
    }

    /// Checks that flags fit each other and the knobs, on top of those of the first start or of all others.
    pub(super) fn check_flags(&self, flags: &Tuning) -> Result<(), String> {
        let intervals = Tuning::read(&[
            format!("--heartbeat-interval={}", self.knobs.tick.as_millis()),
            format!("--election-timeout={}", self.knobs.election_timeout().as_millis()),
        ])?;
        let first = intervals.then(&self.flags);
        first.then(flags).check().or_else(|why| {
            let all = self.all_flags().fold(first, |all, later| all.then(later));
            if *flags == self.flags { Err(why) } else { all.then(flags).check() }
        })
    }

    /// The knobs by which a run is judged. Where its members have other flags, or these change, each knob has the
    /// value under which they owe the least.
    pub(crate) fn judged_knobs(&self) -> Knobs {
        let values = |name| self.all_flags().filter_map(move |flags| flags.value(name));
        let numbers = |name| values(name).filter_map(|value| value.parse::<u64>().ok());
        let mut knobs = Knobs { store_size: self.store_bytes(), ..self.knobs.clone() };
        if self.flags.value("election-timeout").is_some() {
            knobs.tick = Duration::ZERO;
        }
        let ticks = numbers("election-timeout").map(|millis| Duration::from_millis(millis) / 10);
        knobs.tick = ticks.fold(knobs.tick, Duration::max);
        knobs.catch_up = numbers("snapshot-catchup-entries").fold(knobs.catch_up, u64::min);
        let is_small = |quota: &u64| (1..QUOTA_DEFAULT.cast_unsigned()).contains(quota);
        knobs.quota = numbers("quota-backend-bytes").find(is_small).unwrap_or(knobs.quota);
        let limits = numbers("memory-limit-bytes").map(|limit| limit / 4);
        let budgets = numbers("client-memory-bytes").chain(limits).filter(|budget| *budget > 0);
        knobs.memory = budgets.min().unwrap_or(knobs.memory);
        if values("pre-vote").any(|is_on| is_on == "false") {
            knobs.pre_vote = 0;
        }
        knobs
    }

    /// Whether its members may compact by themselves.
    pub(crate) fn has_auto_compaction(&self) -> bool {
        let compacts = |flags: &Tuning| {
            flags.value("auto-compaction-retention").is_some_and(|kept| kept != "0")
                || flags.value("compact-at-quota") == Some("true")
        };
        !self.knobs.retention.is_zero() || self.all_flags().any(compacts)
    }
}

impl Action {
    pub(crate) fn new_flags(&self) -> Option<&Tuning> {
        match self {
            Action::RestartWith(_, flags) => Some(flags),
            _ => None,
        }
    }
}
