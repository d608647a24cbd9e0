//! The manual against the product: its commands, its links, the alerts' runbooks and the dashboard.

use keel_testing::cannot_run;
use keel_testing::files::{self, temp_dir};
use keel_testing::prometheus::promtool;
use keel_testing::tool::ToolOutput;
use keel_testing::yaml;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a workspace above")
}

fn read(path: impl AsRef<Path>) -> String {
    files::read_to_string(root().join(path))
}

fn pages(path: PathBuf) -> Vec<PathBuf> {
    match fs::read_dir(&path) {
        Ok(entries) => entries.flat_map(|entry| pages(entry.expect("an entry").path())).collect(),
        Err(_) if path.extension().is_some_and(|ending| ending == "md") => vec![path],
        Err(_) => Vec::new(),
    }
}

/// By GitHub's rule for the anchors of headings.
fn has_anchor(page: &str, anchor: &str) -> bool {
    page.lines().filter(|line| line.starts_with('#')).any(|heading| {
        let mut name = heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
        name.retain(|c| c.is_alphanumeric() || "-_".contains(c));
        name == anchor
    })
}

/// `stories.sh` has the faults. The run also compares the dashboard with what its members export.
#[test]
fn the_tutorial_and_the_runbooks_work_as_printed() {
    let probe = "type curl jq nsenter openssl && ip link add type bridge && ip link add type veth";
    let mut unshare = keel_testing::command("unshare");
    unshare.args(["--map-root-user", "--net", "--mount-proc", "--pid", "--fork", "bash", "-c"]);
    unshare.arg(format!("PATH=$PATH:/usr/sbin; {probe}"));
    if !unshare.output().is_ok_and(|output| output.status.success()) {
        cannot_run("the manual's commands need user namespaces, iproute2, curl, jq and openssl");
    }
    let programs = Path::new(env!("CARGO_BIN_EXE_etcd")).parent().expect("a folder");
    ToolOutput::of(
        keel_testing::command(root().join("cli/tests/deploy/manual/run.sh")).arg(programs),
    )
    .ok();
}

#[test]
fn each_link_to_a_section_finds_its_heading() {
    for path in ["README.md", "docs"].into_iter().flat_map(|path| pages(root().join(path))) {
        let page = read(&path);
        let links = page.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let Some((file, anchor)) = link.split_once('#') else { continue };
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            assert!(has_anchor(&read(target), anchor), "{}: {link}", path.display());
        }
    }
}

/// Without an address, Docker publishes a port on all interfaces.
#[test]
fn containers_publish_their_ports_only_on_loopback() {
    let compose = yaml::parse(&read("compose.yaml"));
    let services = compose["services"].as_object().expect("services by name").values();
    let ports = services.filter_map(|service| service["ports"].as_array()).flatten();
    let mut published: Vec<_> = ports.map(|port| port.as_str().expect("text").to_owned()).collect();
    for path in ["README.md", "docs"].into_iter().flat_map(|path| pages(root().join(path))) {
        let page = read(&path).replace("\\\n", " ");
        for command in page.lines().filter(|line| line.starts_with("docker run")) {
            let words: Vec<_> = command.split([' ', '=']).collect();
            let flags = words.windows(2).filter(|pair| ["-p", "--publish"].contains(&pair[0]));
            published.extend(flags.map(|pair| pair[1].to_owned()));
        }
    }
    assert!(published.len() > 1, "the file and the manual publish a port each");
    assert!(published.iter().all(|port| port.starts_with("127.0.0.1:")), "{published:?}");
}

#[test]
fn each_alert_links_to_a_runbook_that_names_it() {
    let rules: Vec<Value> = serde_json::from_value(yaml::parse(&read("deploy/keel/alerts.yaml")))
        .expect("a list of rules");
    assert!(!rules.is_empty());
    for rule in rules {
        let name = rule["alert"].as_str().expect("a name");
        let link = rule["annotations"]["runbook_url"].as_str().expect(name);
        let (file, anchor) = link.split_once('#').unwrap_or((link, "symptom"));
        let runbook = read(file.replace("RUNBOOKS", "docs/runbooks"));
        assert!(runbook.contains(&format!("`{name}`")) && has_anchor(&runbook, anchor), "{name}");
    }
}

#[test]
fn prometheus_accepts_the_dashboards_queries_and_the_guides_rules() {
    let promtool = promtool();
    let dir = temp_dir();

    let dashboard = read("deploy/grafana/keel.json").replace("$__rate_interval", "5m");
    let dashboard: Value = serde_json::from_str(&dashboard).expect("the text is JSON");
    let panels = dashboard["panels"].as_array().expect("a list");
    let queries = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let rules: Vec<_> = queries.map(|it| json!({"record": "query", "expr": it["expr"]})).collect();
    let groups = json!({"groups": [{"name": "dashboard", "rules": rules}]});
    files::write(dir.path().join("dashboard.yml"), groups.to_string());

    let guide = read("docs/guides/monitoring.md");
    let commands = guide.split("```").find_map(|block| block.strip_prefix("sh\n"));
    ToolOutput::of(
        keel_testing::command("cp").arg("-R").arg(root().join("deploy")).arg(dir.path()),
    )
    .ok();
    ToolOutput::of(
        keel_testing::command("sh").args(["-ec", commands.expect("a block")]).current_dir(&dir),
    )
    .ok();

    let check = ["check", "rules", "--lint=none", "dashboard.yml", "keel.rules.yml"];
    ToolOutput::of(keel_testing::command(promtool).args(check).current_dir(&dir)).ok();
}
