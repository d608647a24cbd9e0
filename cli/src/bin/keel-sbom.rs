//! Reads `cargo metadata` and prints a CycloneDX bill of materials: one package and everything it
//! is built from. The same sources give the same bytes: no date, no serial number.
//!
//! `cargo metadata --locked --format-version 1 | keel-sbom keel-cli`

use keel_tools::exit::{ExitError, exit_code};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

fn main() -> ExitCode {
    exit_code("keel-sbom: ", print_bill())
}

fn print_bill() -> Result<(), ExitError> {
    let name = std::env::args().nth(1);
    let name =
        name.ok_or_else(|| ExitError::new("expected the name of a package of this workspace"))?;
    let metadata = serde_json::from_reader(std::io::stdin().lock()).map_err(|error| {
        ExitError::new(format!("standard input is not the output of `cargo metadata`: {error}"))
    })?;
    let bill = bill(&metadata, &name)
        .ok_or_else(|| ExitError::new(format!("{name} is not a package of this workspace")))?;
    println!("{bill:#}");
    Ok(())
}

/// The bill of materials of the package called `name`.
fn bill(metadata: &Value, name: &str) -> Option<Value> {
    let packages: BTreeMap<&str, &Value> =
        list(&metadata["packages"]).filter_map(|one| Some((one["id"].as_str()?, one))).collect();
    let nodes: BTreeMap<&str, &Value> = list(&metadata["resolve"]["nodes"])
        .filter_map(|one| Some((one["id"].as_str()?, one)))
        .collect();
    let (root, package) = packages.iter().find(|(_, one)| one["name"] == name)?;
    let mut reached = BTreeSet::new();
    let mut ahead = vec![*root];
    while let Some(id) = ahead.pop() {
        if reached.insert(id) {
            ahead.extend(nodes.get(id).into_iter().flat_map(|node| shipped(node)));
        }
    }
    let parts = reached.iter().filter(|id| *id != root).filter_map(|id| packages.get(id));
    Some(json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": { "component": component(package, "application") },
        "components": parts.map(|one| component(one, "library")).collect::<Vec<_>>(),
    }))
}

/// The dependencies that end up in the binary: all but those of tests.
fn shipped(node: &Value) -> impl Iterator<Item = &str> {
    let ships = |one: &&Value| list(&one["dep_kinds"]).any(|kind| kind["kind"] != "dev");
    list(&node["deps"]).filter(ships).filter_map(|one| one["pkg"].as_str())
}

fn component(package: &Value, kind: &str) -> Value {
    let (name, version) = (&package["name"], &package["version"]);
    let url = format!(
        "pkg:cargo/{}@{}",
        name.as_str().unwrap_or_default(),
        version.as_str().unwrap_or_default()
    );
    let mut component = json!({ "type": kind, "name": name, "version": version, "purl": url });
    if let Some(license) = package["license"].as_str() {
        component["licenses"] = json!([{ "expression": license.replace('/', " OR ") }]);
    }
    component
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
