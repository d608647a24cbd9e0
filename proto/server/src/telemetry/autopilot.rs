//! What the autopilot shows: its page and its metrics. Both are there before the member has a state.

use keel_wire::messages::autopilot::StatusPage;
use prometheus::{IntGaugeVec, Opts, Registry, TextEncoder};
use std::sync::{Arc, Mutex, PoisonError};

/// The newest page of a member; clones share it.
#[derive(Clone, Debug)]
pub struct AutopilotStatus(Arc<Mutex<StatusPage>>);

impl Default for AutopilotStatus {
    fn default() -> AutopilotStatus {
        let page = StatusPage { activity: String::from("starting"), ..StatusPage::default() };
        AutopilotStatus(Arc::new(Mutex::new(page)))
    }
}

impl AutopilotStatus {
    /// The page.
    #[must_use]
    pub fn page(&self) -> StatusPage {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set(&self, page: StatusPage) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = page;
    }

    pub(crate) fn json(&self) -> String {
        serde_json::to_string(&self.page()).expect("strings and numbers always become JSON") + "\n"
    }

    /// The metrics, as text that follows the member's other ones.
    pub(crate) fn exposition(&self) -> String {
        const VALID: &str = "the names are valid and differ";
        let (page, registry) = (self.page(), Registry::new());
        let gauge = |name: &str, help: &str, label: Option<(&str, &str)>, value: i64| {
            let (key, text) = label.unzip();
            let gauge =
                IntGaugeVec::new(Opts::new(format!("keel_autopilot_{name}"), help), key.as_slice());
            let gauge = gauge.expect(VALID);
            gauge.with_label_values(text.as_slice()).set(value);
            registry.register(Box::new(gauge)).expect(VALID);
        };
        let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        gauge("declared_members", "The size that is in force.", None, count(page.size));
        gauge("voters", "The number of voters.", None, count(page.voters));
        let help = "The voters that answer, have caught up and can help to commit.";
        gauge("healthy_voters", help, None, count(page.healthy_voters));
        let help = "How many more voters may fail; -1 without a healthy quorum.";
        gauge("failure_tolerance", help, None, page.failure_tolerance.map_or(-1, count));
        let help = "Whether the cluster is as declared.";
        gauge("at_rest", help, None, i64::from(page.is_at_rest()));
        // What follows a colon is advice, or an error whose words may vary without end.
        let activity = page.activity.split(": ").next().unwrap_or_default();
        gauge(
            "activity",
            "What the cluster is doing or waiting for.",
            Some(("activity", activity)),
            1,
        );
        TextEncoder::new().encode_to_string(&registry.gather()).expect(VALID)
    }
}
