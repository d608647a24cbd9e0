//! Reads `cargo metadata` and describes one package and everything it is built from: as a CycloneDX
//! bill of materials, or with `--licenses` as the licence texts that the sources carry. The same
//! sources give the same bytes: no date, no serial number, no path of the machine.
//!
//! `cargo metadata --locked --format-version 1 | keel-sbom [--licenses] keel-cli`

use keel_tools::exit::{ExitError, exit_code};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{fs, io};

fn main() -> ExitCode {
    exit_code("keel-sbom: ", run())
}

fn run() -> Result<(), ExitError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (name, wants_licenses) = match arguments.as_slice() {
        [name] if !name.starts_with('-') => (name, false),
        [flag, name] if flag == "--licenses" => (name, true),
        _ => return Err(ExitError::new("expected [--licenses] and a package of this workspace")),
    };
    let metadata = serde_json::from_reader(io::stdin().lock()).map_err(|error| {
        ExitError::new(format!("standard input is not the output of `cargo metadata`: {error}"))
    })?;
    let (package, parts) = with_dependencies(&metadata, name)
        .ok_or_else(|| ExitError::new(format!("{name} is not a package of this workspace")))?;
    if wants_licenses {
        print!("{}", licenses(&parts)?);
    } else {
        println!("{:#}", bill(package, &parts));
    }
    Ok(())
}

/// The package called `name`, and those that it is built from.
fn with_dependencies<'a>(metadata: &'a Value, name: &str) -> Option<(&'a Value, Vec<&'a Value>)> {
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
    Some((*package, parts.copied().collect()))
}

fn bill(package: &Value, parts: &[&Value]) -> Value {
    json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": { "component": component(package, "application") },
        "components": parts.iter().map(|one| component(one, "library")).collect::<Vec<_>>(),
    })
}

/// A list of the packages of others, then each of their licence texts once, below the names of the
/// files that contain it. A package without such a file is only in the list.
fn licenses(parts: &[&Value]) -> Result<String, ExitError> {
    let mut page = String::from("The programs are built from these packages:\n\n");
    let mut files_by_text: BTreeMap<String, String> = BTreeMap::new();
    for package in parts.iter().filter(|package| !package["source"].is_null()) {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        let name = format!("{} {}", field("name"), field("version"));
        page += &format!("{name}: {}\n", field("license"));
        for author in list(&package["authors"]).filter_map(Value::as_str) {
            page += &format!("    by {author}\n");
        }
        let unreadable = |error| ExitError::new(format!("cannot read {name}: {error}"));
        let root = Path::new(field("manifest_path")).with_file_name("");
        for file in license_files(&root).map_err(unreadable)? {
            let text = String::from_utf8_lossy(&fs::read(&file).map_err(unreadable)?).into_owned();
            let file = file.strip_prefix(&root).unwrap_or(&file).display();
            *files_by_text.entry(text).or_default() += &format!("{name}: {file}\n");
        }
    }
    for (text, files) in files_by_text {
        page += &format!("\n{}\n{files}\n{}\n", "=".repeat(80), text.trim_end());
    }
    Ok(page)
}

/// The licences and notices at any depth, since C libraries inside a package have their own.
fn license_files(dir: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        let starts = ["LICENSE", "LICENCE", "UNLICENSE", "COPYING", "COPYRIGHT", "NOTICE"];
        if entry.file_type()?.is_dir() {
            found.append(&mut license_files(&entry.path())?);
        } else if starts.iter().any(|start| name.starts_with(start)) {
            found.insert(entry.path());
        }
    }
    Ok(found)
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
