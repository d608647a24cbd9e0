//! The rules for this code base, as tests.

use keel_process::parser::{flags, gates};
use keel_testing::tool::Tool;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A source file, with its test code separate.
struct Source {
    /// Relative to the workspace's root, with `/`.
    path: String,
    /// The whole text.
    text: String,
    /// The same without its tests.
    shipped: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a workspace above").to_path_buf()
}

fn sources() -> Vec<Source> {
    let mut found = Vec::new();
    for room in ["core", "proto", "runtime-tokio", "runtime-glommio", "sim", "cli"] {
        walk(&root().join(room), "rs", &mut found);
    }
    found.sort();
    assert!(found.len() > 20, "the walk must find the house");
    found.into_iter().map(read).collect()
}

fn walk(dir: &Path, extension: &str, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("a readable directory") {
        let path = entry.expect("a directory entry").path();
        if path.is_dir() {
            walk(&path, extension, found);
        } else if path.extension().is_some_and(|ending| ending == extension) {
            found.push(path);
        }
    }
}

fn read(path: PathBuf) -> Source {
    let text = fs::read_to_string(&path).expect("a text file");
    let relative = path.strip_prefix(root()).expect("below the root");
    let path = relative.to_string_lossy().replace('\\', "/");
    let in_tests = path.contains("/tests/") || path.contains("/benches/");
    let is_test = in_tests || path.ends_with("/tests.rs");
    let shipped = if is_test { String::new() } else { without_tests(&text) };
    Source { path, text, shipped }
}

/// A text in which the lines of each `#[cfg(test)] mod … { … }` are empty.
fn without_tests(text: &str) -> String {
    let (mut previous, mut in_tests) = ("", false);
    let mut shipped = String::new();
    for line in text.lines() {
        in_tests |= previous == "#[cfg(test)]" && line.starts_with("mod ") && line.ends_with('{');
        shipped.extend([if in_tests { "" } else { line }, "\n"]);
        in_tests &= line != "}";
        previous = line;
    }
    shipped
}

#[test]
fn the_rules_see_the_code_after_a_module_of_tests() {
    for tests in ["mod tests;", "mod tests {\n    fn hidden() {\n    }\n}"] {
        let shipped = without_tests(&format!("#[cfg(test)]\n{tests}\nfn seen() {{}}\n"));
        let functions: Vec<_> = lines_with(&shipped, "fn ").collect();
        assert_eq!(functions, [(tests.lines().count() + 2, "fn seen() {}")], "after {tests}");
    }
}

/// The lines of code that contain `what`; comments do not count.
fn lines_with<'a>(text: &'a str, what: &'a str) -> impl Iterator<Item = (usize, &'a str)> {
    text.lines()
        .enumerate()
        .filter(|(_, line)| !line.trim_start().starts_with("//"))
        .filter(move |(_, line)| line.contains(what))
        .map(|(at, line)| (at + 1, line))
}

fn refuse(complaints: &[String]) {
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
}

#[test]
#[ignore = "needs a git checkout"]
fn the_top_level_is_the_one_that_was_drawn() {
    let allowed = [
        "Cargo.toml",
        "Cargo.lock",
        "LICENSE",
        "README.md",
        "Dockerfile",
        "compose.yaml",
        "core",
        "proto",
        "runtime-tokio",
        "runtime-glommio",
        "sim",
        "cli",
        "deploy",
        "docs",
    ];
    // Only tracked files count: users and the manual's commands leave others.
    let tracked = Tool::new("git").in_dir(&root()).ok("ls-files");
    for name in tracked.lines().filter_map(|path| path.split('/').next()) {
        assert!(name.starts_with('.') || allowed.contains(&name), "{name} has no room");
    }
}

#[test]
fn every_file_says_what_it_is_and_fits_a_sitting() {
    let mut complaints = Vec::new();
    for source in sources() {
        if !source.text.starts_with("//!") {
            complaints.push(format!("{}: the first line is not `//!`", source.path));
        }
        let lines = source.text.lines().count();
        if lines > 800 {
            complaints.push(format!("{}: {lines} lines are more than one sitting", source.path));
        }
    }
    refuse(&complaints);
}

#[test]
fn nothing_is_left_for_later() {
    let mut complaints = Vec::new();
    for source in sources() {
        if source.path == "cli/tests/tidy.rs" {
            continue;
        }
        // An item that is kept only for old programs goes at once.
        for word in [
            "todo!(",
            "unimplemented!(",
            "dbg!(",
            "FIXME",
            "#[ignore]",
            "#[deprecated",
            ".unwrap()",
        ] {
            let text = if word == ".unwrap()" { &source.shipped } else { &source.text };
            for (at, line) in lines_with(text, word) {
                complaints.push(format!("{}:{at}: {}", source.path, line.trim()));
            }
        }
    }
    refuse(&complaints);
}

/// A property without a seed fails for one user in thousands. `PROPTEST_RNG_SEED` draws other cases.
#[test]
fn each_property_has_a_seed() {
    let lacks_seed = |it: &Source| it.text.contains("proptest! {") && !it.text.contains("rng_seed");
    refuse(&Vec::from_iter(sources().into_iter().filter(lacks_seed).map(|source| source.path)));
}

/// A file that several programs include is compiled for each: helpers of tests are in packages.
#[test]
fn a_file_belongs_to_one_program() {
    let mut complaints = Vec::new();
    for source in sources() {
        // The benchmark measures the hub with the store of its tests.
        if ["core/benches/watch.rs", "cli/tests/tidy.rs"].contains(&source.path.as_str()) {
            continue;
        }
        for (at, line) in lines_with(&source.text, "#[path") {
            complaints.push(format!("{}:{at}: {}", source.path, line.trim()));
        }
    }
    refuse(&complaints);
}

/// A glob makes items public without anybody deciding so.
#[test]
fn a_re_export_names_its_items() {
    let mut complaints = Vec::new();
    for source in sources() {
        for rest in source.shipped.split("pub use ").skip(1) {
            let items = rest.split(';').next().unwrap_or_default();
            if items.contains('*') {
                complaints.push(format!("{}: list the items of `pub use {items}`", source.path));
            }
        }
    }
    refuse(&complaints);
}

/// Each of these has been found to break replay.
#[test]
fn nothing_breaks_replay() {
    let banned = [
        "HashMap",
        "HashSet",
        "sync::watch",
        "sync::Notify",
        "thread_rng",
        " rand::",
        "getrandom",
        "SystemTime",
        "std::time::Instant",
        "RandomState",
    ];
    // The files that read the machine's clock and entropy, output that only a terminal shows,
    // and a bug that the simulator plants.
    let exempt = [
        "proto/machine/src/clock.rs",
        "proto/host/src/net/dns.rs",
        "proto/process/src/clock.rs",
        "proto/storage/src/entropy.rs",
        "proto/process/src/entropy.rs",
        "sim/src/bin/keel-sim/explore.rs",
        "sim/src/bin/keel-sim/mutants.rs",
        "sim/src/drivers/world/leaks.rs",
    ];
    let mut complaints = Vec::new();
    for source in sources() {
        let bound = ["core/", "proto/", "runtime-tokio/", "sim/"];
        // The simulator has no TLS.
        let is_tls = source.path.starts_with("proto/host/src/tls/");
        // Runs on real processes are not replayed.
        let is_real = source.path.starts_with("sim/src/drivers/real/");
        // Neither is the example of a runtime.
        let is_example = source.path.starts_with("proto/examples/threads/");
        if is_tls
            || is_real
            || is_example
            || !bound.iter().any(|room| source.path.starts_with(room))
        {
            continue;
        }
        if exempt.contains(&source.path.as_str()) {
            continue;
        }
        for word in banned {
            for (at, line) in lines_with(&source.shipped, word) {
                complaints.push(format!("{}:{at}: {}", source.path, line.trim()));
            }
        }
        for (at, _) in
            lines_with(&source.shipped, "select! {").filter(|(_, it)| !it.contains("cfg_select!"))
        {
            let next = source.shipped.lines().nth(at).unwrap_or_default();
            if !next.trim_start().starts_with("biased;") {
                complaints.push(format!("{}:{at}: a select that is not biased", source.path));
            }
        }
    }
    refuse(&complaints);
}

/// Cargo keeps every other layer, since it allows no circle.
#[test]
fn the_core_has_few_dependencies_and_no_runtime_needs_the_other() {
    let read = |path: &str| fs::read_to_string(root().join(path)).expect("it is there");
    let core = read("core/Cargo.toml");
    let (_, rest) = core.split_once("[dependencies]\n").expect("dependencies");
    let lines = rest.lines().take_while(|line| !line.is_empty());
    let names: Vec<_> =
        lines.filter_map(|line| line.split(['.', ' ']).next()).filter(|it| *it != "#").collect();
    assert_eq!(names, ["bytes", "crc", "crc-fast", "crc32fast"]);
    let entry = read("core/src/lib.rs");
    assert!(entry.contains("#![no_std]") && entry.contains("#![forbid(unsafe_code)]"));
    assert!(!read("runtime-tokio/Cargo.toml").contains("glommio"));
    assert!(!read("runtime-glommio/Cargo.toml").contains("runtime-tokio"));
}

/// Cargo compiles a dependency again, and all that needs it, if the tests add a feature to it. Such a feature
/// belongs in `cli/tests/common/Cargo.toml`, which counts for the README's first command too.
#[test]
fn the_tests_and_the_programs_share_their_dependencies() {
    let dependencies = |edges| -> BTreeSet<String> {
        let mut tree = Command::new(env!("CARGO"));
        tree.args(["tree", "--workspace", "--frozen", "--prefix=none", "--format={p} {f}", edges]);
        let tree = tree.arg("--color=never").current_dir(root()).output().expect("cargo runs");
        assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
        let lines = String::from_utf8_lossy(&tree.stdout);
        lines.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    };
    let (programs, tests) =
        (dependencies("--edges=no-dev"), dependencies("--edges=normal,build,dev"));
    let changed = programs.difference(&tests).map(|it| format!("the tests add features to {it}"));
    refuse(&changed.collect::<Vec<_>>());
}

/// The proxies compile while the server does, and not again after a change to it.
#[test]
fn the_proxies_do_not_depend_on_the_server() {
    let read = |path: PathBuf| fs::read_to_string(path.join("Cargo.toml")).expect("it is there");
    let workspace = read(root());
    let mut chains = vec![vec![String::from("keel-proxy")]];
    while let Some(chain) = chains.pop() {
        let name = &chain[chain.len() - 1];
        assert_ne!(name, "keel-server", "{}", chain.join(" needs "));
        let (_, rest) = workspace.split_once(&format!("\n{name} = {{ path = \"")).expect("a crate");
        let manifest = read(root().join(rest.split('"').next().unwrap_or_default()));
        let is_for_tests = |table: &&str| table.lines().take(1).any(|head| head.contains("dev-"));
        let lines = manifest.split("\n[").filter(|table| !is_for_tests(table)).flat_map(str::lines);
        let names = lines.filter_map(|line| line.split(['.', ' ']).next());
        for needed in names.filter(|name| name.starts_with("keel-")) {
            chains.push([&chain[..], &[needed.to_owned()]].concat());
        }
    }
}

#[test]
fn unsafe_stands_only_where_the_log_is_mapped_and_around_the_ring() {
    let allowed = [
        "cli/src/bin/etcd.rs",
        "cli/tools/src/name_service.rs",
        "proto/process/src/freeze_guard.rs",
        "proto/storage/src/mapped.rs",
        "proto/storage/src/data_dir/lock_file.rs",
        "proto/storage/src/disk/map.rs",
        "proto/storage/src/disk/fault.rs",
        "proto/storage/src/tuning/linux.rs",
        "runtime-glommio/src/disk.rs",
        "runtime-glommio/src/net.rs",
        "runtime-glommio/src/probe.rs",
        "runtime-glommio/src/reactor/rings.rs",
        "sim/src/drivers/real/host/network.rs",
        "sim/src/drivers/real/host/process.rs",
        "sim/src/drivers/real/host/syncs.rs",
        "sim/src/drivers/world/site/fork.rs",
        "sim/src/drivers/world/site/search.rs",
        "sim/src/bin/keel-sim/check.rs",
    ];
    let mut complaints = Vec::new();
    for source in sources() {
        if allowed.contains(&source.path.as_str()) || source.path == "cli/tests/tidy.rs" {
            continue;
        }
        for (at, line) in lines_with(&source.text, "unsafe {") {
            complaints.push(format!("{}:{at}: {}", source.path, line.trim()));
        }
    }
    refuse(&complaints);
}

/// Planted bugs are only compiled with debug assertions, and only activated by the simulator: no
/// released binary contains one.
#[test]
fn nothing_that_is_planted_ships() {
    let workspace = fs::read_to_string(root().join("Cargo.toml")).expect("the workspace's file");
    let release = workspace.split("[profile.release]").nth(1).expect("a release profile");
    let release = release.split("\n[").next().unwrap_or_default();
    assert!(!release.contains("debug-assertions"), "a release would hold planted mistakes");
    let mut complaints = Vec::new();
    for source in sources() {
        let may = [
            "core/src/mutant.rs",
            "sim/src/search/decoders/mod.rs",
            "sim/src/search/mutants.rs",
            "sim/src/bin/keel-sim/mutants.rs",
            "cli/tests/tidy.rs",
        ];
        if may.contains(&source.path.as_str()) {
            continue;
        }
        // Naming a mutant is harmless, and so is asking for one: in a release the answer is no.
        let is_harmless = |name| ["Mutant", "is_active"].contains(&name);
        let uses = lines_with(&source.shipped, "mutant::");
        for (at, line) in uses.filter(|(_, line)| !names_after(line, "mutant::").all(is_harmless)) {
            complaints.push(format!("{}:{at}: {}", source.path, line.trim()));
        }
    }
    refuse(&complaints);
}

/// The rooms of the core, each of which uses only those before it.
const CORE_ROOMS: [&str; 12] = [
    "mutant",
    "basics",
    "command",
    "report",
    "raft",
    "store",
    "storage",
    "node",
    "watch",
    "rollback",
    "archive",
    "membership",
];

/// Each import names a room, and no re-export, which could hide where an item stands.
#[test]
fn the_rooms_of_the_core_import_one_way() {
    let mut complaints = Vec::new();
    for source in sources() {
        let path = source.path.strip_prefix("core/src/");
        let Some(path) = path.filter(|path| *path != "lib.rs") else { continue };
        let modules: Vec<_> =
            path.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
        let place = CORE_ROOMS.iter().position(|room| *room == modules[0]);
        let allowed = &CORE_ROOMS[..=place.expect("each room has its place in the order")];
        let code: String = lines_with(&source.shipped, "").map(|(_, line)| line).collect();
        let library = "super::".repeat(modules.len());
        let rooms = names_after(&code, "crate::").chain(names_after(&code, &library));
        let upwards = rooms.filter(|name| !allowed.contains(name));
        complaints.extend(upwards.map(|name| format!("{} imports {name}", source.path)));
    }
    refuse(&complaints);
}

/// They show what a stranger can write.
#[test]
fn the_examples_of_a_runtime_use_no_hidden_room() {
    let library = fs::read_to_string(root().join("core/src/lib.rs")).expect("it is there");
    let hidden = Vec::from_iter(names_after(&library, "#[doc(hidden)]\npub mod "));
    assert!(hidden.contains(&"raft"), "{hidden:?}");
    let mut complaints = Vec::new();
    for source in sources().iter().filter(|source| source.path.starts_with("proto/examples/")) {
        let used = names_after(&source.shipped, "keel_core::").filter(|name| hidden.contains(name));
        complaints.extend(used.map(|name| format!("{} imports {name}", source.path)));
    }
    refuse(&complaints);
}

/// The modules of the server, each of which uses only those before it.
const MODULES: [&str; 6] = ["telemetry", "node", "identity", "api", "peer", "member"];

#[test]
fn the_modules_of_the_server_import_one_way() {
    let mut complaints = Vec::new();
    for source in sources() {
        let Some(path) = source.path.strip_prefix("proto/server/src/") else { continue };
        let name = path.split(['/', '.']).next();
        let Some(module) = MODULES.iter().position(|module| name == Some(module)) else {
            assert_eq!(path, "lib.rs", "a module of the server has its place in the order");
            continue;
        };
        for later in &MODULES[module + 1..] {
            for (at, line) in lines_with(&source.shipped, &format!("crate::{later}")) {
                complaints.push(format!("{}:{at}: {}", source.path, line.trim()));
            }
        }
    }
    refuse(&complaints);
}

/// The modules of `member`, in the same way.
const MEMBER_MODULES: [&str; 12] = [
    "archive",
    "config",
    "runtime",
    "service",
    "storage",
    "links",
    "rollback",
    "autopilot",
    "monitor",
    "listen",
    "driver",
    "startup",
];

/// Each import names a module that comes before, and no re-export, which could hide where an item stands.
#[test]
fn the_modules_of_a_member_import_one_way() {
    let library = fs::read_to_string(root().join("proto/server/src/lib.rs")).expect("it is there");
    let re_exports =
        library.split("pub use member::").skip(1).filter_map(|rest| rest.split(';').next());
    let indirect: Vec<_> =
        re_exports.flat_map(|list| list.split(ends_name)).chain(["member", "*"]).collect();
    let mut complaints = Vec::new();
    for source in sources() {
        let path = source.path.strip_prefix("proto/server/src/member/");
        let Some(path) = path.filter(|path| *path != "mod.rs") else { continue };
        let modules: Vec<_> =
            path.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
        let place = MEMBER_MODULES.iter().position(|module| *module == modules[0]);
        let allowed = &MEMBER_MODULES[..=place.expect("each module has its place in the order")];
        let code: String = lines_with(&source.shipped, "").map(|(_, line)| line).collect();
        let member = "super::".repeat(modules.len());
        let rest = code.replace("crate::member::", "").replace("in crate::member", "");
        let hidden = names_after(&rest, "crate::").filter(|name| indirect.contains(name));
        let named = names_after(&code, "crate::member::").chain(names_after(&code, &member));
        let upwards = named.filter(|name| !allowed.contains(name)).chain(hidden);
        complaints.extend(upwards.map(|name| format!("{} imports {name}", source.path)));
    }
    refuse(&complaints);
}

/// The rooms of the simulator, in the same way.
const ROOMS: [&str; 9] =
    ["language", "machine", "run", "judge", "clients", "drivers", "search", "page", "internal"];

/// Each import names a room, and no re-export. A driver imports no other driver.
#[test]
fn the_rooms_of_the_simulator_import_one_way() {
    let mut complaints = Vec::new();
    for source in sources() {
        let Some(path) = source.path.strip_prefix("sim/src/") else { continue };
        if ["lib.rs", "fuzzer.rs"].contains(&path) || path.starts_with("bin/") {
            continue;
        }
        let modules: Vec<_> =
            path.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
        let place = ROOMS.iter().position(|room| *room == modules[0]);
        let allowed = &ROOMS[..=place.expect("each room has its place in the order")];
        let code: String = lines_with(&source.shipped, "").map(|(_, line)| line).collect();
        let (library, room) =
            ("super::".repeat(modules.len()), "super::".repeat(modules.len() - 1));
        let rooms = names_after(&code, "crate::").chain(names_after(&code, &library));
        let mut upwards: Vec<_> = rooms.filter(|name| !allowed.contains(name)).collect();
        if let ["drivers", driver, ..] = modules[..] {
            let drivers = names_after(&code, "drivers::").chain(names_after(&code, &room));
            upwards.extend(drivers.filter(|name| *name != driver));
        }
        complaints.extend(upwards.iter().map(|name| format!("{} imports {name}", source.path)));
    }
    refuse(&complaints);
}

/// The name that follows each `prefix` of a path, or the names in the braces there.
fn names_after<'a>(code: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    code.split(prefix).skip(1).flat_map(|rest| {
        let (mut depth, mut paths) = (0, vec![rest]);
        for (at, c) in rest.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (..=0, _) => break,
                (1, '{' | ',') => paths.push(rest[at + 1..].trim_start()),
                _ => {}
            }
        }
        paths
            .into_iter()
            .filter_map(|path| path.split(ends_name).next())
            .filter(|it| !it.is_empty())
    })
}

fn ends_name(c: char) -> bool {
    !c.is_alphanumeric() && !"_*".contains(c)
}

#[test]
fn each_form_of_an_import_is_read() {
    let code = "use crate::a::B; use crate::{c::{D, E}, F as G, *}; crate::h(I, J)";
    assert_eq!(names_after(code, "crate::").collect::<Vec<_>>(), ["a", "c", "F", "*", "h"]);
}

#[test]
fn a_type_name_stands_once_in_a_crate() {
    let mut seen: BTreeMap<(String, String), String> = BTreeMap::new();
    let mut complaints = Vec::new();
    for source in sources().iter().filter(|source| source.path.contains("/src/")) {
        let (room, _) = source.path.rsplit_once("/src/").expect("a crate's folder");
        for line in source.text.lines() {
            let line = line.trim_start();
            let public = line.strip_prefix("pub ");
            let within = line.strip_prefix("pub(").and_then(|rest| Some(rest.split_once(") ")?.1));
            let mut words = public.or(within).unwrap_or(line).split_ascii_whitespace();
            let (Some("struct" | "enum" | "trait"), Some(name)) = (words.next(), words.next())
            else {
                continue;
            };
            let name = name.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
            if name.is_empty() {
                continue; // A macro's parameter.
            }
            let known = seen.insert((room.into(), name.into()), source.path.clone());
            complaints.extend(known.map(|known| format!("{name}: {known} and {}", source.path)));
        }
    }
    refuse(&complaints);
}

/// Comments and pages cite the literature, and files of this repository that exist.
#[test]
fn what_is_cited_exists() {
    let mut pages = vec![root().join("README.md")];
    walk(&root().join("docs"), "md", &mut pages);
    let files = sources().into_iter().chain(pages.into_iter().map(read));
    let texts: Vec<_> = files.map(|source| (source.path, source.text)).collect();
    let mut complaints = Vec::new();
    for (path, text) in texts.iter().filter(|(path, _)| path != "cli/tests/tidy.rs") {
        for (at, line) in text.lines().enumerate() {
            let is_comment = line.trim_start().starts_with("//") || path.ends_with(".md");
            let cites = |source: &&str| line.contains(*source);
            if line.contains('\u{a7}') && !["Raft", "raft", "thesis", "RFC"].iter().any(cites) {
                complaints.push(format!("{path}:{}: {}", at + 1, line.trim()));
            }
            for cited in line.split('`').skip(1).step_by(2).filter(|_| is_comment) {
                let crates = ["core/", "proto/", "runtime-", "sim/", "cli/", "docs/"];
                let is_path = cited.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c))
                    && !cited.contains("NAME")
                    && crates.iter().any(|start| cited.starts_with(start));
                if is_path && !root().join(cited).exists() {
                    complaints.push(format!("{path}:{}: there is no {cited}", at + 1));
                }
            }
        }
        if path.ends_with(".md") {
            let folder = root().join(path).parent().expect("a folder").to_path_buf();
            for link in text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next()) {
                if !link.is_empty() && !link.contains("://") && !folder.join(link).exists() {
                    complaints.push(format!("{path}: a link leads to {link}"));
                }
            }
        }
    }
    refuse(&complaints);
}

/// `REWRITE=1` updates the page.
#[test]
fn the_page_of_settings_is_what_the_flag_table_says() {
    let path = root().join("docs/reference/configuration.md");
    let page = fs::read_to_string(&path).expect("there is a page");
    let end = page.find("-->\n").expect("the mark behind which the tables stand") + 4;
    let written = format!("{}{}{}", &page[..end], flags::reference(), gates::reference());
    if std::env::var_os("REWRITE").is_some() {
        fs::write(&path, &written).expect("the page can be written");
    }
    assert!(
        page == written || std::env::var_os("REWRITE").is_some(),
        "docs/reference/configuration.md is behind"
    );
}
