//! Sessions: command lines and their output, as readable text.
//!
//! ```text
//! # a comment
//! $ put key 'a value'      a command line, with the server's endpoint if it names none
//! % version                a command line as it is; words like A=b in front are its environment
//! * get key                a command line in every output format, with `--hex` and without
//! ^ elect name me          the same, interrupted each time after its first output
//! < text                   its standard input; `< "x"*100` is a line of a hundred
//! + $ lease grant 100      a line that runs before it each time; with - one that runs after it
//! output                   its standard output; standard error begins with `!`
//! [json, table]            the formats of the following output
//! \~ text                  output that begins like one of these lines
//! = 1                      its exit code, unless it is zero
//! & lock lock name         starts a command line in the background, under a name
//! > lock text              types a line into it
//! ~ lock text              waits until it has printed this line
//! . lock int               interrupts it and shows its output; `eof` ends its input, `end`
//!                          waits for its own end
//! @ restart                kills the server and starts it again; `join` starts the member that was
//!                          added, and after `another` another one will join;
//!                          `settle` waits until the cluster has the server's version
//! ```
//!
//! In a command line `ENDPOINT` is the server, `OTHER` one of another cluster, `JOINER` and
//! `JOINERPEER` the addresses of the member that joins, `MEMBER` its id, `FOLLOWER` the id of the
//! member that does not lead, `DIR` a directory, and `LEASE` the lease that was granted last.
//! `# flags: --name=value` starts the server with that flag.

pub mod coverage;
pub mod formats;
mod job;
mod log;
mod masks;
mod protobuf;
mod servers;
mod text;

use crate::tool::UNHURRIED;
use formats::{Format, LinesAround};
use job::{Job, JobOutput};
use masks::Masks;
use servers::Servers;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use text::{BELONGS, Line, VERBS};

pub use text::differences;

/// Runs sessions with a tool, and with what it works on.
pub struct Runner {
    tool: PathBuf,
    target: Target,
    dir: TempDir,
    jobs: BTreeMap<String, Job>,
    /// The lease that was granted last.
    lease: String,
}

enum Target {
    /// Servers, which run for as long as the session. What differs from run to run is masked.
    Servers(Box<Servers>),
    /// Files, which each command finds in their original state. They are the same in each run.
    Files(fn(&Path)),
}

impl Runner {
    /// A client and new servers, with the flags that a session sets.
    pub fn with_servers(etcd: &Path, ctl: &Path, session: &str) -> Runner {
        Runner::new(ctl, Target::Servers(Box::new(Servers::start(etcd, session))))
    }

    /// A tool for files, and the function that creates them.
    pub fn on_files(utl: &Path, make: fn(&Path)) -> Runner {
        Runner::new(utl, Target::Files(make))
    }

    fn new(tool: &Path, target: Target) -> Runner {
        Runner {
            tool: tool.to_path_buf(),
            target,
            dir: TempDir::new().expect("a temporary directory can be made"),
            jobs: BTreeMap::new(),
            lease: String::new(),
        }
    }

    /// Runs a session; returns it with the current output.
    pub fn run(&mut self, text: &str) -> String {
        let mut output = String::new();
        let mut lines = text.lines().peekable();
        while let Some(line) = lines.next() {
            let Some((verb, rest)) = line.split_at_checked(2) else { continue };
            if !VERBS.contains(&verb) {
                continue;
            }
            // Shows the current line, in case the session ends in a panic.
            eprintln!("{line}");
            output.push_str(line);
            output.push('\n');
            let mut around = LinesAround::default();
            let belongs = |line: &&str| BELONGS.iter().any(|begin| line.starts_with(begin));
            while let Some(more) = lines.next_if(belongs) {
                output.push_str(more);
                output.push('\n');
                around.add(more);
            }
            output.push_str(&self.run_line(verb.trim_end(), rest, &around));
        }
        assert!(self.jobs.is_empty(), "still running: {:?}", self.jobs.keys());
        output
    }

    fn run_line(&mut self, verb: &str, rest: &str, around: &LinesAround) -> String {
        let (name, what) = rest.split_once(' ').unwrap_or((rest, ""));
        match verb {
            "$" => {
                let mut job = self.start(rest, &[]);
                around.input.iter().for_each(|line| job.write_line(line));
                job.close();
                self.finish(job)
            }
            "%" => {
                let mut job = self.start_unchanged(rest);
                around.input.iter().for_each(|line| job.write_line(line));
                job.close();
                self.finish(job)
            }
            "*" => self.in_every_format(rest, around, false),
            "^" => self.in_every_format(rest, around, true),
            "&" => {
                let mut job = self.start(what, &[]);
                around.input.iter().for_each(|line| job.write_line(line));
                assert!(self.jobs.insert(name.to_owned(), job).is_none(), "two are {name}");
                String::new()
            }
            ">" => {
                self.jobs.get_mut(name).expect("a job of this name").write_line(what);
                String::new()
            }
            "~" => {
                let masks = self.masks();
                let job = self.jobs.get_mut(name).expect("a job of this name");
                job.wait_for(|line| masks.line(line) == what, what);
                String::new()
            }
            "." => {
                let mut job = self.jobs.remove(name).expect("a job of this name");
                match what {
                    "int" => job.interrupt(),
                    "eof" => job.close(),
                    "end" => {}
                    other => panic!("'{other}' is no way to end a job"),
                }
                self.finish(job)
            }
            "@" => {
                match (&mut self.target, name) {
                    (Target::Servers(servers), "restart") => servers.restart(),
                    (Target::Servers(servers), "settle") => servers.settle(),
                    (Target::Servers(servers), "another") => servers.another(),
                    (Target::Servers(servers), "join") => servers.join(&self.tool),
                    _ => panic!("'{name}' is not an event"),
                }
                String::new()
            }
            _ => String::new(),
        }
    }

    /// Starts a command line with flags in front, and with the endpoint if it names none.
    fn start(&self, line: &str, flags: &[String]) -> Job {
        let line = Line::of(line);
        let mut words = Vec::new();
        if let Target::Servers(servers) = &self.target
            && !line.words.iter().any(|word| word == "--endpoints")
        {
            words.extend(["--endpoints".to_owned(), servers.endpoint().to_owned()]);
            // The line's own flags follow, and override these.
            words.extend(UNHURRIED.map(String::from));
        }
        words.extend_from_slice(flags);
        self.start_job(words, &line)
    }

    fn start_unchanged(&self, line: &str) -> Job {
        self.start_job(Vec::new(), &Line::of(line))
    }

    fn start_job(&self, mut words: Vec<String>, line: &Line) -> Job {
        if let Target::Files(make) = &self.target {
            make(self.dir.path());
        }
        words.extend(line.words.iter().map(|word| self.expand(word)));
        let environment: Vec<(String, String)> = line
            .environment
            .iter()
            .map(|(name, value)| (name.clone(), self.expand(value)))
            .collect();
        Job::start(&self.tool, &words, &environment, self.dir.path())
    }

    /// A word with its names replaced by their values.
    fn expand(&self, word: &str) -> String {
        let Target::Servers(servers) = &self.target else { return word.to_owned() };
        let mut word = word.to_owned();
        for (value, name) in servers.names() {
            word = word.replace(name, value);
        }
        if word.contains("MEMBER") {
            word = word.replace("MEMBER", &servers.member(&self.tool));
        }
        if word.contains("FOLLOWER") {
            word = word.replace("FOLLOWER", &servers.follower(&self.tool));
        }
        word.replace("LEASE", &self.lease).replace("DIR", &self.dir.path().to_string_lossy())
    }

    fn masks(&self) -> Masks {
        match &self.target {
            Target::Servers(servers) => Masks::of(servers.names(), self.dir.path()),
            Target::Files(_) => Masks::none(),
        }
    }

    /// Removes what earlier commands did to the files.
    fn reset_files(&mut self) {
        if let Target::Files(_) = &self.target {
            self.dir = TempDir::new().expect("a temporary directory can be made");
        }
    }

    /// All formats.
    fn formats(&self) -> Vec<Format> {
        match &self.target {
            Target::Servers(_) => formats::WITH_HEX.to_vec(),
            Target::Files(_) => formats::WITHOUT_HEX.to_vec(),
        }
    }

    fn finish(&mut self, job: Job) -> String {
        let masks = self.masks();
        let protobuf = job.has_words("protobuf");
        let any_order = job.has_words("--cluster");
        let output = job.wait();
        let granted = String::from_utf8_lossy(&output.stdout);
        let granted = granted.strip_prefix("lease ").and_then(|rest| rest.split_once(" granted"));
        if let Some((lease, _)) = granted {
            lease.clone_into(&mut self.lease);
        }
        let stdout = match protobuf && !output.stdout.is_empty() {
            true => protobuf::shown(&output.stdout),
            false => String::from_utf8_lossy(&output.stdout).into_owned(),
        };
        let mut shown = String::new();
        for line in masks::folded(&stdout).lines() {
            shown.push_str(&text::printed(&masks.line(line)));
            shown.push('\n');
        }
        if any_order {
            shown = masks::endpoints_in_order(&shown);
        }
        shown + &self.errors(&output, &masks) + &exit_code(output.code)
    }

    /// The lines of standard error.
    fn errors(&self, output: &JobOutput, masks: &Masks) -> String {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let lines = match &self.target {
            // etcd's client library logs its retries as JSON before the error itself, etcdctl draws
            // progress bars into pipes, and `stty`, with which it hides passwords, finds no
            // terminal. Commands that only keel has are proposed for wrong ones, too.
            Target::Servers(_) => masks::folded(&stderr)
                .lines()
                .filter(|line| !line.starts_with('{') && !line.ends_with(" p/s"))
                .filter(|line| !line.starts_with("stty: "))
                // A busy machine makes members slow.
                .filter(|line| !line.contains(" is degraded: "))
                .filter(|line| !masks::OWN.contains(&line.trim()))
                .map(|line| masks.line(line))
                .collect(),
            Target::Files(_) => log::compared(&stderr),
        };
        lines.iter().map(|line| format!("! {line}\n")).collect()
    }
}

/// The line for a process's exit code.
fn exit_code(code: Option<i32>) -> String {
    match code {
        Some(0) => String::new(),
        Some(code) => format!("= {code}\n"),
        None => String::from("= killed\n"),
    }
}
