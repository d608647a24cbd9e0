//! The chart's alerts: under promtool with the series of `alerts.yaml`, and in a Prometheus that scrapes real members.

use crate::object;
use keel_testing::autopilot::{Places, Writer};
use keel_testing::block_on;
use keel_testing::calls::ask;
use keel_testing::disks::{DiskLayer, freezable_disk};
use keel_testing::files::{self, temp_dir};
use keel_testing::helm::Helm;
use keel_testing::prometheus::{Prometheus, promtool};
use keel_testing::tool::Tool;
use keel_testing::yaml::parse;
use keel_wire::messages::pb::etcdserverpb as pb;
use serde_json::{Value, json};
use std::path::Path;

const VALUES: &str = "
metrics: {serviceMonitor: {enabled: true}, prometheusRule: {enabled: true}}
archive: {url: 's3://backups/etcd', interval: 1m}";
const JOB: &str = "shop-etcd-headless";

fn rules(helm: &Helm) -> Vec<Value> {
    let rules = object(helm, VALUES, "PrometheusRule")["spec"]["groups"][0]["rules"].clone();
    serde_json::from_value(rules).expect("a list")
}

fn write(dir: &Path, name: &str, content: &Value) {
    files::write(dir.join(name), content.to_string());
}

fn write_rules(dir: &Path, rules: &[Value]) {
    write(dir, "rules.yml", &json!({"groups": [{"name": "keel", "rules": rules}]}));
}

/// A case of `alerts.yaml` in promtool's format.
fn unit_test(name: &str, case: &Value) -> Value {
    let labels = format!("{{namespace='prod',job='{JOB}',");
    let mut series = case["series"].as_object().expect("values by series").clone();
    series.entry("up{}").or_insert(json!("1+0x40"));
    let series = series
        .iter()
        .map(|(name, values)| json!({"series": name.replace('{', &labels), "values": values}));
    let alerts = case["firing"].as_array().expect("a list").iter();
    let alerts = alerts.map(|name| json!({"labels": format!("{{alertname={name}}}"), "value": 1}));
    json!({
        "name": name,
        "interval": "1m",
        "input_series": series.collect::<Vec<_>>(),
        "promql_expr_test": [{
            "expr": "count by (alertname) (ALERTS{alertstate='firing'})",
            "eval_time": "40m",
            "exp_samples": alerts.collect::<Vec<_>>(),
        }],
    })
}

#[test]
fn each_rule_passes_its_unit_tests() {
    let (helm, promtool) = (Helm::find(), promtool());
    let (rules, dir) = (rules(&helm), temp_dir());
    let table = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/deploy/chart/alerts.yaml");
    let table = files::read_to_string(table);
    for name in rules.iter().map(|rule| rule["alert"].as_str().expect("a name")) {
        assert!(table.contains(name), "no case fires {name}");
    }
    let cases = parse(&table);
    let cases = cases.as_object().expect("cases by name");
    let tests: Vec<_> = cases.iter().map(|(name, case)| unit_test(name, case)).collect();
    write_rules(dir.path(), &rules);
    write(dir.path(), "tests.yml", &json!({"rule_files": ["rules.yml"], "tests": tests}));
    Tool::new(promtool).in_dir(dir.path()).ok("test rules tests.yml");
}

/// Scrapes the members with the labels of the ServiceMonitor. Rules wait a second for each of their minutes.
fn monitor(helm: &Helm, places: &Places) -> Prometheus {
    let mut rules = rules(helm);
    for rule in &mut rules {
        rule["for"] = rule["for"].as_str().expect("minutes").replace('m', "s").into();
    }
    let target = |nth: usize| {
        let labels = json!({"namespace": "prod", "pod": format!("etcd-{nth}")});
        json!({"targets": [places.addr(nth)], "labels": labels})
    };
    let targets = [0, 1, 2].map(target);
    let config = json!({
        "global": {"scrape_interval": "1s", "evaluation_interval": "500ms"},
        "rule_files": ["rules.yml"],
        "scrape_configs": [{"job_name": JOB, "static_configs": targets}],
    });
    write_rules(places.dir.path(), &rules);
    write(places.dir.path(), "prometheus.yml", &config);
    Prometheus::start(places.dir.path())
}

#[test]
fn a_hung_disk_an_alarm_and_a_lost_quorum_fire_in_prometheus() {
    let helm = Helm::find();
    let pod = &object(&helm, "{}", "StatefulSet")["spec"]["template"]["spec"];
    let probe = pod["containers"][0]["readinessProbe"]["httpGet"]["path"].as_str().expect("a path");
    // Dropped after the disk: a process cannot end while it waits for that.
    let mut places = Places::new(3, 3);
    let mut disk = freezable_disk();
    places.launches[2].dir = disk.path().join("member");
    let prometheus = monitor(&helm, &places);
    let fires = |name: &str, label: &str, value: &str| {
        prometheus.firing()?.into_iter().find(|it| it["alertname"] == name && it[label] == value)
    };
    let is_calm =
        || prometheus.firing()?.iter().all(|it| it["severity"] != "critical").then_some(());
    block_on(async {
        places.start_all().await;
        let _writer = Writer::begin(&places);

        disk.freeze(DiskLayer::FileSystem).expect("the disk is mounted");
        // The disruption budget must not count it, although it serves.
        let is_discounted = || !places.answers(2, probe) && places.answers(2, "/readyz");
        places.until("its pod is not ready", is_discounted).await;
        places.until("a hung disk fires", || fires("EtcdMemberUnhealthy", "pod", "etcd-2")).await;
        disk.thaw().expect("the disk is mounted");
        places.until("its pod is ready", || places.answers(2, probe)).await;
        places.until("the alerts end", is_calm).await;

        let no_space = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate.into(),
            alarm: pb::AlarmType::Nospace.into(),
            member_id: 1,
        };
        ask(places.addr(0), &no_space).await;
        places.until("an alarm fires", || fires("EtcdAlarm", "alarm_type", "NOSPACE")).await;
        places.until("pods stay ready", || places.answers(0, probe)).await;

        places.kill(1);
        places.kill(2);
        places.until("a lost quorum fires", || fires("EtcdNoQuorum", "job", JOB)).await;
    });
}
