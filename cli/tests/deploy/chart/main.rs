//! The chart `deploy/keel` as helm renders it, without a cluster. `values.txt` says what values lead to, and
//! `suite.sh` runs the chart on Kubernetes.

mod alerts;

use keel_testing::helm::Helm;
use keel_testing::yaml::parse;
use keel_testing::{assert_contains, files};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

fn chart() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/keel")
}

/// The objects of the release `shop` in the namespace `prod`, or the refusal.
fn render(helm: &Helm, values: &str, flags: &[&str]) -> Result<String, String> {
    let args = ["template", "shop", "--namespace=prod", "--values=-"];
    helm.run(&chart(), &[&args, flags].concat(), values)
}

/// The object of a kind among those that the values lead to.
fn object(helm: &Helm, values: &str, kind: &str) -> Value {
    let objects = render(helm, values, &[]).expect("helm renders the chart");
    objects.split("\n---\n").map(parse).find(|it| it["kind"] == kind).expect("there is one")
}

#[test]
fn helm_finds_no_fault() {
    let helm = Helm::find();
    helm.run(&chart(), &["lint", "--strict"], "").expect("it passes");
}

#[test]
fn values_lead_to_what_the_table_says() {
    let helm = Helm::find();
    let mut complaints = Vec::new();
    for case in include_str!("values.txt").split("\n\n").skip(1) {
        let is_expectation = |line: &&str| ["+ ", "~ ", "! "].iter().any(|it| line.starts_with(it));
        let (expectations, values): (Vec<_>, Vec<_>) = case.lines().partition(is_expectation);
        let values = values.join("\n");
        assert!(!expectations.is_empty(), "nothing is expected of\n{values}");
        let rendered = render(&helm, &values, &[]);
        let unmet = expectations.iter().filter(|line| match (line.split_at(2), &rendered) {
            (("+ ", text), Ok(output)) | (("! ", text), Err(output)) => !output.contains(text),
            (("~ ", text), Ok(output)) => output.contains(text),
            _ => true,
        });
        let refusal = rendered.as_ref().err().map_or("", String::as_str);
        complaints.extend(unmet.map(|line| format!("{values}\n{line}\n{refusal}")));
    }
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
}

/// Helm 4 applies objects on the server, which refuses a list with a repeated key.
#[test]
fn an_entry_that_repeats_another_replaces_it() {
    let helm = Helm::find();
    let values = "
        auth: {rbac: {create: true}, peer: {secureTransport: false}}
        persistence: {enabled: false}
        global: {imagePullSecrets: [one]}
        image: {pullSecrets: [{name: one}, two]}
        hostAliases: [{ip: 192.0.2.1, hostnames: [a]}, {ip: 192.0.2.1, hostnames: [b]}]
        extraVolumes: [{name: data, emptyDir: {medium: Memory}}, {name: own, csi: {driver: a}}]
        extraVolumeMounts: [{name: own, mountPath: /token}]
        extraEnvVars:
        - {name: HOST, value: first}
        - {name: LIST, value: a}
        - {name: ETCDCTL_ENDPOINTS, value: '$(HOST):2379'}
        - {name: LIST, value: '$(LIST),b'}
        - {name: HOST, value: '{{ .Release.Name }}'}
        - {name: MY_POD_NAME, value: mine}";
    let pod = |kind| object(&helm, values, kind)["spec"]["template"]["spec"].clone();
    let (member, preflight) = (pod("StatefulSet"), pod("Job"));
    let consent = "{configMapKeyRef: {name: shop-etcd-consent, key: found-alone, optional: true}}";
    let variables = format!(
        "[{{name: MY_POD_NAME, value: mine}}, {{name: ETCD_AUTOPILOT_FOUND_ALONE, valueFrom: {consent}}},
          {{name: HOST, value: shop}}, {{name: ETCDCTL_ENDPOINTS, value: '$(HOST):2379'}},
          {{name: LIST, value: 'a,b'}}]"
    );
    for (found, expected) in [
        (&member["containers"][0]["env"], variables.as_str()),
        (
            &preflight["containers"][0]["env"],
            "[{name: MY_POD_NAME, value: mine}, {name: HOST, value: shop}, {name: LIST, value: 'a,b'}]",
        ),
        (
            &member["containers"][0]["volumeMounts"],
            "[{name: data, mountPath: /etcd-data}, {name: keel-tmp, mountPath: /tmp},
              {name: root-password, mountPath: /root-password, readOnly: true},
              {name: own, mountPath: /token}]",
        ),
        (&member["volumes"][3], "{name: data, emptyDir: {medium: Memory}}"),
        (&member["volumes"][4], "{name: own, csi: {driver: a}}"),
        (&member["imagePullSecrets"], "[{name: one}, {name: two}]"),
        (&member["hostAliases"], "[{ip: 192.0.2.1, hostnames: [a, b]}]"),
    ] {
        assert_eq!(*found, parse(expected));
    }
}

#[test]
fn each_unsupported_value_is_named_with_its_reason() {
    let helm = Helm::find();
    let table = parse(&files::read_to_string(chart().join("unsupported.yaml")));
    for kind in ["refused", "ignored"] {
        let reasons = table[kind].as_object().expect("reasons by value");
        let set: Vec<_> = reasons.keys().map(|path| format!("{path}=true")).collect();
        // Only an install prints the notes.
        let args = ["install", "shop", "--dry-run=client", "--set", &set.join(",")];
        let printed = helm.run(&chart(), &args, "");
        assert_eq!(printed.is_err(), kind == "refused", "{printed:?}");
        let (Ok(printed) | Err(printed)) = printed;
        for (path, reason) in reasons {
            let line = format!("{path}: {}", reason.as_str().expect("text"));
            assert!(printed.contains(&line), "no {line} in\n{printed}");
        }
    }
}

#[test]
fn an_upgrade_takes_the_consent_away_and_restarts_no_lone_member() {
    let helm = Helm::find();
    let pods = |values, flag| {
        let flags = ["--show-only=templates/statefulset.yaml", flag];
        let set = render(&helm, values, &flags).expect("helm renders the chart");
        parse(&set)["spec"]["template"].clone()
    };
    let installed = pods("replicaCount: 1", "--is-upgrade=false");
    assert!(installed.is_object());
    assert_eq!(pods("replicaCount: 1", "--is-upgrade"), installed);
    // The first step of shrinking, which the second one must not change.
    assert_eq!(pods("{replicaCount: 3, shrinkTo: 1}", "--is-upgrade"), installed);
    let upgraded =
        render(&helm, "replicaCount: 1", &["--is-upgrade"]).expect("helm renders the chart");
    assert!(!upgraded.contains("kind: ConfigMap"), "{upgraded}");
    for reason in ["foundAlone: true", "persistence: {enabled: false}"] {
        let values = format!("replicaCount: 1\n{reason}");
        let upgraded = render(&helm, &values, &["--is-upgrade"]).expect("helm renders the chart");
        assert_contains(&upgraded, "kind: ConfigMap");
    }
}

#[test]
fn the_notes_warn_of_an_open_peer_port_also_with_a_password() {
    let helm = Helm::find();
    for (peer, is_open) in [
        ("{secureTransport: false}", true),
        ("{secureTransport: true}", false),
        ("{secureTransport: true, useAutoTLS: true}", true),
        ("{secureTransport: true, existingSecret: peers}", false),
    ] {
        let values = format!("auth: {{rbac: {{create: true}}, peer: {peer}}}");
        let args = ["install", "shop", "--dry-run=client", "--values=-"];
        let printed = helm.run(&chart(), &args, &values).expect("helm renders the chart");
        assert_eq!(printed.contains("can join and read all keys"), is_open, "{peer}");
    }
}

#[test]
fn the_preflight_needs_no_secret_and_names_a_bad_value() {
    let helm = Helm::find();
    let text = |value: &Value| value.as_str().expect("text").replace("$(MY_POD_NAME)", "etcd-0");
    let list = |value: &Value| value.as_array().expect("a list").clone();
    let long_beat = "{name: ETCD_HEARTBEAT_INTERVAL, value: '500'}";
    let hidden_timeout =
        "{name: ETCD_ELECTION_TIMEOUT, valueFrom: {secretKeyRef: {name: a, key: b}}}";
    for (variables, complaint) in [
        ("{name: ETCD_QUOTA_BACKEND_BYTES, value: '4096'}", None),
        ("{name: ETCD_QUOTA_BACKEND_BYTES, value: much}", Some("much")),
        (long_beat, Some("heartbeat-interval")),
        (&format!("{long_beat}, {hidden_timeout}"), None),
    ] {
        let values = format!(
            "auth: {{rbac: {{create: true}}, peer: {{secureTransport: true}}}}\n\
             startFromSnapshot: {{enabled: true, existingClaim: a, snapshotFilename: b}}\n\
             extraEnvVars: [{variables}]"
        );
        let job = object(&helm, &values, "Job");
        let container = &job["spec"]["template"]["spec"]["containers"][0];
        let output = Command::new(keel_testing::ours())
            .args(list(&container["command"]).iter().skip(1).map(text))
            .args(list(&container["args"]).iter().map(text))
            .env_clear()
            .envs(list(&container["env"]).iter().map(|it| (text(&it["name"]), text(&it["value"]))))
            .output()
            .expect("the program can be started");
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), complaint.is_none(), "{error}");
        assert!(complaint.is_none_or(|it| error.contains(it)), "{error}");
    }
}
