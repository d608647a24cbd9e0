//! What the autopilot shows: its page and its metrics. Both are there before the member has a state.

use keel_wire::messages::autopilot::{DetailedPage, StatusPage};
use prometheus::{IntGaugeVec, Opts, Registry, TextEncoder};
use std::sync::{Arc, Mutex, PoisonError};

/// The newest page of a member; clones share it.
#[derive(Clone, Debug)]
pub struct AutopilotStatus(Arc<Mutex<DetailedPage>>);

impl Default for AutopilotStatus {
    fn default() -> AutopilotStatus {
        let page = StatusPage { activity: String::from("starting"), ..StatusPage::default() };
        AutopilotStatus(Arc::new(Mutex::new(DetailedPage { page, ..DetailedPage::default() })))
    }
}

impl AutopilotStatus {
    /// The page.
    #[must_use]
    pub fn page(&self) -> StatusPage {
        self.details().page
    }

    /// The page with all its fields.
    #[must_use]
    pub fn details(&self) -> DetailedPage {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set(&self, page: DetailedPage) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = page;
    }

    pub(crate) fn json(&self) -> String {
        serde_json::to_string(&self.details()).expect("strings and numbers always become JSON")
            + "\n"
    }

    /// The metrics, as text that follows the member's other ones.
    pub(crate) fn exposition(&self) -> String {
        const VALID: &str = "the names are valid and differ";
        let DetailedPage { page, strangers, quarantine, .. } = self.details();
        let registry = Registry::new();
        let gauge = |name: &str, help: &str, label: Option<(&str, &str)>, value: i64| {
            let (key, text) = label.unzip();
            let gauge =
                IntGaugeVec::new(Opts::new(format!("keel_autopilot_{name}"), help), key.as_slice());
            let gauge = gauge.expect(VALID);
            gauge.with_label_values(text.as_slice()).set(value);
            registry.register(Box::new(gauge)).expect(VALID);
        };
        let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        gauge("declared_members", "The desired number of members.", None, count(page.size));
        gauge("voters", "The number of voters.", None, count(page.voters));
        let help = "The voters that answer, have caught up and can help to commit.";
        gauge("healthy_voters", help, None, count(page.healthy_voters));
        let help = "How many more voters may fail; -1 without a healthy quorum.";
        gauge("failure_tolerance", help, None, page.failure_tolerance.map_or(-1, count));
        let help = "Whether the cluster has its desired membership.";
        gauge("at_rest", help, None, i64::from(page.is_at_rest()));
        let help = "The members' URLs at which another deployment answers.";
        gauge("strangers", help, None, count(strangers.len()));
        let copies = || quarantine.iter().filter(|copy| copy.url == page.url);
        gauge(
            "quarantined_copies",
            "This member's quarantined copies.",
            None,
            count(copies().count()),
        );
        let bytes = copies().map(|copy| copy.bytes.cast_signed()).sum();
        gauge("quarantined_bytes", "The size of this member's quarantined copies.", None, bytes);
        let help = "This member's quarantined copies that may hold writes which the cluster lacks.";
        let unique = copies().filter(|copy| copy.may_be_unique).count();
        gauge("quarantined_unique_copies", help, None, count(unique));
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
