//! What happened between two samples.

use super::layout::{ReportList, ReportText, UNKNOWN};
use super::sample::Sample;
use crate::cluster_state::MemberState;
use crate::cluster_state::metrics::{RECEIVED, SENT, SYNC_SECONDS, SYNCS, Safeguards, WATCHES};
use crate::fields::plain;
use keel_tools::formats::human;
use keel_tools::listing::{JsonBytes, shown, shown_up_to};
use keel_wire::messages::pb::keelpb;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Calls and bytes by name.
pub(super) type Tallies<K> = BTreeMap<K, (u64, u64)>;
/// Address, user and the name in the certificate.
type ClientName = [String; 3];

/// Names of Kubernetes' objects are longer than what other reports show.
const LONGEST_NAME: usize = 256;

/// The load of the members, and what causes it, the heaviest first.
pub(super) struct LoadReport {
    seconds: f64,
    leases: Option<usize>,
    safeguards: Safeguards,
    /// What is wrong with the cluster, and its sick members.
    warnings: Vec<String>,
    members: Vec<MemberLoad>,
    /// Whether the bytes of methods are known.
    has_bytes: bool,
    methods: Vec<(String, (u64, u64))>,
    prefixes: Vec<(Vec<u8>, (u64, u64))>,
    clients: Vec<(ClientName, (u64, u64))>,
    slowest: Vec<keelpb::SlowCall>,
    /// The clients that had to wait or were refused within the last minute.
    held_back: Vec<keelpb::HeldBack>,
}

/// The state of a member, and its load.
struct MemberLoad {
    endpoint: String,
    id: u64,
    role: &'static str,
    /// Committed entries that it has not applied.
    lag: u64,
    size: [i64; 3],
    watches: Option<u64>,
    /// The mean duration of a sync, in milliseconds.
    sync: Option<f64>,
    /// Bytes per second from clients and to them.
    traffic: [Option<f64>; 2],
    errors: Vec<String>,
}

impl LoadReport {
    /// Compares two samples; `written` is what a watch has told in between.
    pub(super) fn between(
        before: &Sample,
        now: &Sample,
        written: Tallies<Vec<u8>>,
        most: usize,
    ) -> LoadReport {
        let (mut methods, mut prefixes, mut clients) = (Tallies::new(), written, Tallies::new());
        let (mut slowest, mut held_back) = (Vec::new(), Vec::new());
        for member in now.state.members() {
            let earlier = before.same_as(member);
            match now.counts_of(member) {
                Some(counts) => {
                    let earlier = before.counts_of(member);
                    let earlier = earlier.filter(|one| one.counted_ms <= counts.counted_ms);
                    let path = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
                    let of = |counts: &keelpb::TopResponse| by_name(&counts.methods, path);
                    add_growth(&mut methods, of(counts), earlier.map(of));
                    let of =
                        |counts: &keelpb::TopResponse| by_name(&counts.prefixes, <[u8]>::to_vec);
                    add_growth(&mut prefixes, of(counts), earlier.map(of));
                    add_growth(&mut clients, by_client(counts), earlier.map(by_client));
                    slowest.extend(counts.slowest.iter().cloned());
                    held_back.extend(counts.held_back.iter().cloned());
                }
                None => {
                    let calls = |one: &MemberState| {
                        let calls = one.metrics.calls.iter();
                        calls.map(|(method, calls)| (method.clone(), (*calls, 0))).collect()
                    };
                    // Metrics count from the member's start on, so one sample tells no rate.
                    let earlier = earlier.filter(|one| !one.metrics.calls.is_empty());
                    add_growth(&mut methods, calls(member), Some(calls(earlier.unwrap_or(member))));
                }
            }
        }
        slowest.sort_by_key(|call| Reverse(call.microseconds));
        slowest.truncate(most);
        held_back.sort_by_key(|client| Reverse((client.refused, client.waited)));
        held_back.truncate(most);
        let seconds = now.at.duration_since(before.at).as_secs_f64();
        let members = now.state.members().map(|it| MemberLoad::of(it, now, before, seconds));
        LoadReport {
            seconds,
            leases: now.leases,
            safeguards: now.state.safeguards(),
            warnings: warnings(now),
            members: members.collect(),
            has_bytes: now.has_counts(),
            methods: heaviest(methods, most),
            prefixes: heaviest(prefixes, most),
            clients: heaviest(clients, most),
            slowest,
            held_back,
        }
    }

    /// The report for people.
    pub(super) fn text(&self) -> ReportText {
        let watches: Option<u64> =
            self.members.iter().filter_map(|member| member.watches).reduce(u64::saturating_add);
        let [leases, watches] = [self.leases.map(|leases| leases as u64), watches];
        let mut notes = vec![format!("leases {}, watches {}", known(leases), known(watches))];
        notes.extend(self.safeguards.phrases());
        let mut lists = Vec::new();
        let mut add = |heads: &[&str], rows| lists.push(ReportList::new(heads, rows));
        let heads = [
            "ENDPOINT",
            "ID",
            "ROLE",
            "LAG",
            "DB SIZE",
            "IN USE",
            "OF QUOTA",
            "SYNC",
            "RECEIVED/S",
            "SENT/S",
            "ERRORS",
        ];
        let members = ReportList::new(&heads, self.members.iter().map(MemberLoad::row).collect());
        let calls = |count: u64| format!("{:.1}", self.rate(count));
        let bytes = |count: u64| size(self.rate(count));
        let rows = self.methods.iter().map(|(method, tally)| {
            let bytes = if self.has_bytes { bytes(tally.1) } else { UNKNOWN.to_owned() };
            vec![calls(tally.0), bytes, plain(method.as_bytes())]
        });
        add(&["CALLS/S", "BYTES/S", "METHOD"], rows.collect());
        let rows = self.prefixes.iter().map(|(prefix, tally)| {
            let prefix = match &prefix[..] {
                [] => String::from("(across prefixes)"),
                prefix => shown_up_to(LONGEST_NAME, prefix),
            };
            vec![calls(tally.0), bytes(tally.1), prefix]
        });
        let heading = if self.has_bytes { "PREFIX" } else { "PREFIX (WRITES)" };
        add(&["KEYS/S", "BYTES/S", heading], rows.collect());
        let rows = self.clients.iter().map(|([address, user, certificate], tally)| {
            let [address, user, certificate] = [address, user, certificate].map(|text| name(text));
            vec![calls(tally.0), bytes(tally.1), address, user, certificate]
        });
        add(&["CALLS/S", "BYTES/S", "CLIENT", "USER", "CERTIFICATE"], rows.collect());
        let rows = self.held_back.iter().map(|client| {
            let [address, user, resource] =
                [&client.address, &client.user, &client.resource].map(|text| name(text));
            vec![client.waited.to_string(), client.refused.to_string(), resource, address, user]
        });
        add(&["THROTTLED", "REFUSED", "RESOURCE", "CLIENT", "USER"], rows.collect());
        let rows = self.slowest.iter().map(|call| {
            let took = format!("{:.1}ms", call.microseconds as f64 / 1000.0);
            let key = shown(&call.key);
            vec![took, plain(call.method.as_bytes()), name(&call.address), name(&call.user), key]
        });
        add(&["SLOWEST", "METHOD", "CLIENT", "USER", "KEY"], rows.collect());
        lists.retain(|list| !list.is_empty());
        ReportText { notes, warnings: self.warnings.clone(), members, lists }
    }

    /// The same for programs.
    pub(super) fn json(&self, bytes: JsonBytes) -> Value {
        let rates = |mut object: Value, tally: &(u64, u64), has_bytes: bool| {
            object["callsPerSecond"] = rounded(self.rate(tally.0)).into();
            if has_bytes {
                object["bytesPerSecond"] = rounded(self.rate(tally.1)).into();
            }
            object
        };
        let methods = self.methods.iter();
        let methods =
            methods.map(|(name, tally)| rates(json!({"method": name}), tally, self.has_bytes));
        let prefixes = self.prefixes.iter().map(|(prefix, tally)| {
            let (field, prefix) = bytes.field("prefix", prefix);
            rates(json!({ (field): prefix }), tally, true)
        });
        let clients = self.clients.iter().map(|([address, user, certificate], tally)| {
            let client = json!({"address": address, "user": user, "certificate": certificate});
            rates(client, tally, true)
        });
        let slowest = self.slowest.iter().map(|call| {
            let (field, key) = bytes.field("key", &call.key);
            json!({
                "method": call.method, (field): key, "address": call.address, "user": call.user,
                "milliseconds": call.microseconds as f64 / 1000.0,
            })
        });
        let held_back = self.held_back.iter().map(|client| {
            let keelpb::HeldBack { address, user, resource, waited, refused } = client;
            json!({"address": address, "user": user, "resource": resource, "waited": waited, "refused": refused})
        });
        let mut report = json!({
            "seconds": rounded(self.seconds),
            "leases": self.leases,
            "members": self.members.iter().map(MemberLoad::json).collect::<Vec<_>>(),
            "methods": methods.collect::<Vec<_>>(),
            "prefixes": prefixes.collect::<Vec<_>>(),
            "clients": clients.collect::<Vec<_>>(),
            "slowest": slowest.collect::<Vec<_>>(),
            "heldBack": held_back.collect::<Vec<_>>(),
        });
        self.safeguards.add_to(&mut report);
        if !self.warnings.is_empty() {
            report["warnings"] = self.warnings.clone().into();
        }
        report
    }

    fn rate(&self, count: u64) -> f64 {
        count as f64 / self.seconds.max(0.001)
    }
}

impl MemberLoad {
    fn of(now: &MemberState, sample: &Sample, before: &Sample, seconds: f64) -> MemberLoad {
        let value = |name| now.metrics.values.get(name).copied();
        let growth = |name| {
            let before = before.same_as(now)?.metrics.values.get(name)?;
            value(name).map(|now| (now - before).max(0.0))
        };
        let status = now.status().cloned().unwrap_or_default();
        let mut errors = now.errors();
        let refused = sample.counts.get(&now.endpoint).and_then(|counts| counts.as_ref().err());
        errors.extend(refused.map(|why| format!("does not report client activity: {why}")));
        let syncs = growth(SYNCS).filter(|syncs| *syncs > 0.0);
        let rate = |name| growth(name).map(|bytes| bytes / seconds.max(0.001));
        MemberLoad {
            endpoint: now.endpoint.clone(),
            id: now.id().unwrap_or_default(),
            role: now.role(),
            lag: sample.state.lag(&status),
            size: [status.db_size, status.db_size_in_use, status.db_size_quota],
            watches: value(WATCHES).map(|watches| watches as u64),
            sync: growth(SYNC_SECONDS).zip(syncs).map(|(took, syncs)| 1000.0 * took / syncs),
            traffic: [rate(RECEIVED), rate(SENT)],
            errors,
        }
    }

    fn row(&self) -> Vec<String> {
        let endpoint = plain(self.endpoint.as_bytes());
        let errors = plain(self.errors.join(", ").as_bytes());
        if self.id == 0 {
            let unknown = vec![UNKNOWN.to_owned(); 8];
            return [vec![endpoint, UNKNOWN.to_owned()], unknown, vec![errors]].concat();
        }
        let [total, used, quota] = self.size;
        let share = match quota {
            1.. => format!("{:.1}%", 100.0 * used as f64 / quota as f64),
            // Members before etcd 3.6 do not tell it.
            _ => UNKNOWN.to_owned(),
        };
        let sync = self.sync.map(|millis| format!("{millis:.1}ms"));
        let [received, sent] = self.traffic.map(|rate| known(rate.map(size)));
        vec![
            endpoint,
            format!("{:x}", self.id),
            self.role.to_owned(),
            self.lag.to_string(),
            human(total),
            human(used),
            share,
            known(sync),
            received,
            sent,
            errors,
        ]
    }

    fn json(&self) -> Value {
        let [total, used, quota] = self.size;
        json!({
            "endpoint": self.endpoint,
            "id": self.id,
            "role": self.role,
            "lag": self.lag,
            "dbSize": total,
            "dbSizeInUse": used,
            "dbSizeQuota": quota,
            "watches": self.watches,
            "syncMilliseconds": self.sync.map(rounded),
            "receivedBytesPerSecond": self.traffic[0].map(rounded),
            "sentBytesPerSecond": self.traffic[1].map(rounded),
            "errors": self.errors,
        })
    }
}

fn warnings(sample: &Sample) -> Vec<String> {
    let alarms = sample.state.alarms().into_iter().map(|(alarm, members)| {
        alarm.meaning(&Vec::from_iter(members.iter().map(|id| format!("{id:x}"))))
    });
    let unlisted = sample
        .unlisted
        .as_ref()
        .map(|why| format!("Only the given endpoints are shown: {}", plain(why.as_bytes())));
    sample.state.warnings().into_iter().chain(alarms).chain(unlisted).collect()
}

fn by_name<K: Ord>(tallies: &[keelpb::Tally], name: impl Fn(&[u8]) -> K) -> Tallies<K> {
    tallies.iter().map(|tally| (name(&tally.name), (tally.calls, tally.bytes))).collect()
}

fn by_client(counts: &keelpb::TopResponse) -> Tallies<ClientName> {
    let client = |tally: &keelpb::ClientTally| {
        let name = [&tally.address, &tally.user, &tally.certificate].map(String::clone);
        (name, (tally.calls, tally.bytes))
    };
    counts.clients.iter().map(client).collect()
}

/// Adds what has grown since the earlier counts. A name that was not counted then, or is counted
/// anew, began at zero.
fn add_growth<K: Ord>(sum: &mut Tallies<K>, now: Tallies<K>, before: Option<Tallies<K>>) {
    for (name, (calls, bytes)) in now {
        let earlier = before.as_ref().and_then(|before| before.get(&name)).copied();
        let earlier = earlier.filter(|earlier| earlier.0 <= calls && earlier.1 <= bytes);
        let (earlier_calls, earlier_bytes) = earlier.unwrap_or_default();
        let sum = sum.entry(name).or_default();
        *sum = (sum.0 + calls - earlier_calls, sum.1 + bytes - earlier_bytes);
    }
}

/// Those with any calls or bytes, by bytes and calls. A call weighs as much as a kilobyte.
fn heaviest<K>(tallies: Tallies<K>, most: usize) -> Vec<(K, (u64, u64))> {
    let mut all: Vec<_> = tallies.into_iter().filter(|(_, tally)| *tally != (0, 0)).collect();
    all.sort_by_key(|(_, (calls, bytes))| {
        Reverse(calls.saturating_mul(1024).saturating_add(*bytes))
    });
    all.truncate(most);
    all
}

fn known(value: Option<impl ToString>) -> String {
    value.map_or(UNKNOWN.to_owned(), |value| value.to_string())
}

/// A name that clients have chosen, or a stroke where there is none.
fn name(text: &str) -> String {
    if text.is_empty() { UNKNOWN.to_owned() } else { plain(text.as_bytes()) }
}

fn size(bytes: f64) -> String {
    human(bytes as i64)
}

/// With one decimal.
fn rounded(value: f64) -> f64 {
    (10.0 * value).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::super::layout::ListStyle;
    use super::*;
    use crate::cluster_state::ClusterState;
    use crate::cluster_state::metrics::MetricsPage;
    use keel_wire::messages::pb::etcdserverpb as pb;
    use std::time::{Duration, Instant};

    fn sample(at: Instant, calls: u64, counts: bool) -> Sample {
        let tally =
            |name: &str| keelpb::Tally { name: name.to_owned().into(), calls, bytes: 100 * calls };
        let address = String::from("10.0.0.7");
        let client = keelpb::ClientTally {
            user: String::from("a\x1b[2Jnn"),
            calls,
            address,
            ..Default::default()
        };
        let counts = counts.then(|| keelpb::TopResponse {
            counted_ms: calls,
            methods: vec![tally("/etcdserverpb.KV/Put")],
            prefixes: vec![tally("/registry/pods/"), tally("\u{9b}2J")],
            clients: vec![client],
            slowest: Vec::new(),
            held_back: Vec::new(),
        });
        let status = pb::StatusResponse {
            leader: 0x1f,
            raft_index: 9,
            raft_applied_index: 7,
            db_size_in_use: 25,
            db_size_quota: 100,
            ..Default::default()
        };
        let mut metrics = MetricsPage::default();
        metrics.values.extend([(SYNCS, calls as f64), (SYNC_SECONDS, calls as f64 / 500.0)]);
        metrics.calls.insert(String::from("/etcdserverpb.KV/Range"), calls);
        let member = MemberState { metrics, ..MemberState::answering("a:1", 0x1f, status) };
        let counts = counts.map(|counts| (member.endpoint.clone(), Ok(counts)));
        let (state, counts) =
            (ClusterState { endpoints: vec![member] }, counts.into_iter().collect());
        Sample { at, state, counts, leases: Some(3), unlisted: None }
    }

    #[test]
    fn a_report_has_rates_and_text_stays_text() {
        let at = Instant::now();
        let (before, now) = (sample(at, 10, true), sample(at + Duration::from_secs(2), 50, true));
        let report = LoadReport::between(&before, &now, Tallies::new(), 10);
        let text = report.text().whole(ListStyle::Columns);
        assert!(!text.replace('\n', "").contains(char::is_control), "{text:?}");
        for line in [
            "leases 3, watches -",
            "a:1       1f  leader  2    0 B      25 B    25.0%     2.0ms  -           -",
            "20.0     2.0 kB   /etcdserverpb.KV/Put",
            "20.0    2.0 kB   \"/registry/pods/\"",
            "20.0     0 B      10.0.0.7  \"a\\x1b[2Jnn\"  -",
        ] {
            assert!(text.lines().any(|one| one == line), "{line:?} is not in\n{text}");
        }
        let json = report.json(JsonBytes::Text);
        assert_eq!(json["prefixes"][0]["prefix"], "/registry/pods/");
        assert_eq!(json["clients"][0]["callsPerSecond"], 20.0);
        assert_eq!(
            (&json["members"][0]["lag"], &json["members"][0]["role"]),
            (&2.into(), &"leader".into())
        );
    }

    #[test]
    fn an_etcd_tells_what_its_metrics_and_a_watch_tell() {
        let at = Instant::now();
        let (before, now) = (sample(at, 10, false), sample(at + Duration::from_secs(1), 11, false));
        let written = Tallies::from([(b"a/".to_vec(), (3, 30))]);
        let json = LoadReport::between(&before, &now, written, 1).json(JsonBytes::Text);
        let range = json!({"method": "/etcdserverpb.KV/Range", "callsPerSecond": 1.0});
        assert_eq!(json["methods"], json!([range]));
        let prefix = json!({"prefix": "a/", "callsPerSecond": 3.0, "bytesPerSecond": 30.0});
        assert_eq!((&json["prefixes"], &json["clients"]), (&json!([prefix]), &json!([])));
    }
}
