//! What a server is started with: a command line, variables and a file.

use crate::choices::{Setting, Values, early, in_other_case, misspelled, one_of};
use crate::yaml;
use keel_sim::internal::random::Random;
use keel_testing::files;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fmt;
use std::path::Path;

/// Stands for the file's path in arguments and variables.
const FILE: &str = "{file}";

/// All that somebody has typed.
#[derive(Default)]
pub(crate) struct Input {
    args: Vec<String>,
    variables: BTreeMap<String, String>,
    file: Option<yaml::File>,
    /// The flags that were set in some way.
    flags: BTreeSet<&'static str>,
    /// Whether a flag or a variable is there in vain.
    pub(crate) has_overruled: bool,
}

impl Input {
    /// A configuration file, and perhaps flags and variables that it overrules.
    pub(crate) fn with_file(random: &mut Random, settings: &[Setting]) -> Input {
        let mut input = Input::default();
        if random.happens(150) {
            settings.iter().take(2).for_each(|setting| input.add(random, setting));
            input.has_overruled = true;
        }
        let (args, variable): (&[&str], _) = match random.below(12) {
            0 | 1 => (&[], Some(FILE)),
            2 => (&["--config-file="], Some(FILE)),
            3 => (&["--config-file", FILE], Some("none.yaml")),
            4 => (&["--config-file=none.yaml", "-config-file", FILE], Some("")),
            _ => (&["--config-file={file}"], None),
        };
        input.args.extend(args.iter().map(|arg| String::from(*arg)));
        input.variables.extend(variable.map(|path| ("ETCD_CONFIG_FILE".into(), path.into())));
        Input { file: Some(yaml::file(random, settings)), ..input }
    }

    /// Flags and variables.
    pub(crate) fn without_file(random: &mut Random, settings: &[Setting]) -> Input {
        let mut input = Input::default();
        settings.iter().for_each(|setting| input.add(random, setting));
        if random.happens(100) {
            let last =
                ["--", "--config-file=", "--peer-election-timeout=5", "-", "", "-=", "---name"];
            input.args.push(early(random, &last).into());
        }
        if random.happens(100) {
            let others = ["ETCD_VERSION", "ETCD_DEBUG", "ETCD_", "ETCDCTL_API", "ETCD_FORCE"];
            input.variables.insert(one_of(random, &others), "3".into());
        }
        input
    }

    /// Exactly these arguments and variables.
    pub(crate) fn of_line(args: Vec<String>, variables: BTreeMap<String, String>) -> Input {
        Input { args, variables, ..Input::default() }
    }

    /// A configuration file with exactly this text.
    pub(crate) fn of_file(text: String) -> Input {
        let file = yaml::File { text, encoding: yaml::Encoding::Utf8, unknown: Vec::new() };
        Input { args: vec![format!("--config-file={FILE}")], file: Some(file), ..Input::default() }
    }

    /// Sets something once or twice, in any place.
    fn add(&mut self, random: &mut Random, setting: &Setting) {
        if setting.flag.is_empty() || !self.flags.insert(setting.flag) {
            return;
        }
        // Of two lists of URLs, etcd keeps the first if it contains the second.
        let may_repeat = !setting.flag.ends_with("-urls") && setting.flag != "cors";
        let (flags, has_variable) = match random.below(100) {
            0 => (1, true),
            1..12 if may_repeat => (2, false),
            12..50 => (0, true),
            _ => (1, false),
        };
        self.has_overruled |= flags + usize::from(has_variable) > 1;
        (0..flags).for_each(|_| self.add_flag(random, setting));
        if has_variable {
            let name = format!("ETCD_{}", setting.flag.to_uppercase().replace('-', "_"));
            let name = match random.below(30) {
                0 => name.to_lowercase(),
                1 => format!("ETCD_{}", misspelled(random, setting.flag)),
                2 => name + " ",
                _ => name,
            };
            self.variables.insert(name, setting.word(random));
        }
    }

    fn add_flag(&mut self, random: &mut Random, setting: &Setting) {
        let flag = match random.below(300) {
            0 => format!("--{}", in_other_case(random, setting.flag)),
            1 => format!("--{}", misspelled(random, setting.flag)),
            2 => format!("\u{2014}{}", setting.flag),
            3..60 => format!("-{}", setting.flag),
            _ => format!("--{}", setting.flag),
        };
        let (word, is_switch) = (setting.word(random), matches!(setting.values, Values::Switch));
        match (is_switch, random.below(200)) {
            (true, 0..60) | (false, 0) => self.args.push(flag),
            (true, 60..64) | (false, 1..70) => self.args.extend([flag, word]),
            (false, 70) => self.args.push(format!("{flag} {word}")),
            _ => self.args.push(format!("{flag}={word}")),
        }
    }

    /// Writes the file into a directory, and returns the arguments and the variables.
    pub(crate) fn in_dir(&self, dir: &Path) -> (Vec<String>, Vec<(OsString, OsString)>) {
        let path = dir.join("etcd.yaml");
        self.file.iter().for_each(|file| files::write(&path, file.bytes()));
        let placed = |text: &String| text.replace(FILE, &path.display().to_string());
        let variables =
            self.variables.iter().map(|(name, value)| (name.into(), placed(value).into()));
        (self.args.iter().map(placed).collect(), variables.collect())
    }

    /// Keys of the file that are none of etcd's.
    pub(crate) fn unknown_keys(&self) -> &[String] {
        self.file.as_ref().map_or(&[], |file| &file.unknown)
    }
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  {:?} {:?}", self.args, self.variables)?;
        self.file.iter().try_for_each(|file| writeln!(f, "  {:?} {:?}", file.encoding, file.text))
    }
}
