//! `watch`: prints events as they come, and can run a command for each.

use super::client::CtlClient;
use super::exec;
use super::input_lines::InputLines;
use super::keys::span;
use super::output::Output;
use super::split_line::split;
use super::watcher::{WatchUpdate, Watcher};
use clap::error::ErrorKind;
use clap::{Args as ClapArgs, CommandFactory, FromArgMatches, Parser};
use keel_tools::command_line;
use keel_tools::exit::ExitError;
use keel_tools::formats::quoted;
use keel_tools::stdout::print;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::borrow::Cow;
use std::ffi::OsString;
use tokio::sync::mpsc;

/// Arguments of `watch`.
#[derive(Debug, ClapArgs)]
pub(crate) struct Watch {
    /// Key, optionally the end of the range, and after `--` a command to run for each event
    words: Vec<OsString>,
    /// Revision to start watching from; 0 means the current one
    #[arg(long, default_value_t = 0)]
    rev: i64,
    /// Watch keys with a matching prefix
    #[arg(long)]
    prefix: bool,
    /// Return the previous key-value pair with each event
    #[arg(long)]
    prev_kv: bool,
    /// Request periodic progress notifications from the server
    #[arg(long)]
    progress_notify: bool,
    /// Read requests from standard input: `watch <key> ...`, or `progress`
    #[arg(short, long)]
    interactive: bool,
    /// Print keys and values that are UTF-8 as text; needs the output format json
    #[arg(long)]
    text: bool,
    /// Print Kubernetes' objects as YAML
    #[arg(long)]
    decode: bool,
    /// Command to run for each event
    #[arg(last = true)]
    exec: Vec<OsString>,
}

/// etcd's error for a watch that starts at a compacted revision.
pub(super) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

const BAD_NUMBER: &str = "bad number of arguments";

pub(super) async fn run(client: &CtlClient, output: Output, watch: Watch) -> Result<(), ExitError> {
    let env = Environment::read()?;
    if watch.interactive {
        let output = output.with_text(watch.text)?.with_decode(watch.decode)?;
        client.log_in().await?;
        return WatchSession::new(client, env, output).interact().await;
    }
    let separator = std::env::args_os().any(|word| word == "--");
    let watch = env.completed(watch, separator)?;
    client.log_in().await?;
    let mut session = WatchSession::new(client, env, output);
    session.create(watch)?;
    loop {
        let update = session.watcher.next().await;
        if session.on_update(update).await? == WatchProgress::End {
            return Err(ExitError::new("watch is canceled by the server").with_code(5));
        }
    }
}

/// The variables for the key and the range end.
pub(super) const WATCH_KEYS: [&str; 2] = ["ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"];

/// The key and the range end from the environment.
struct Environment {
    key: Option<OsString>,
    range_end: Option<OsString>,
}

impl Environment {
    fn read() -> Result<Environment, ExitError> {
        let [key, range_end] =
            WATCH_KEYS.map(|name| std::env::var_os(name).filter(|value| !value.is_empty()));
        match (&key, &range_end) {
            (None, Some(end)) => Err(ExitError::arguments(format!(
                "ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={}",
                quoted(end.as_encoded_bytes())
            ))),
            _ => Ok(Environment { key, range_end }),
        }
    }

    /// Takes the key from the environment if the command line has none.
    fn completed(&self, mut watch: Watch, separator: bool) -> Result<Watch, ExitError> {
        if separator && watch.exec.is_empty() {
            let why = format!("{BAD_NUMBER} (found separator --, but no commands)");
            return Err(ExitError::arguments(why));
        }
        match &self.key {
            Some(_) if !watch.words.is_empty() => {
                let why = format!("{BAD_NUMBER} (found conflicting environment key)");
                return Err(ExitError::arguments(why));
            }
            Some(key) => {
                watch.words =
                    [Some(key.clone()), self.range_end.clone()].into_iter().flatten().collect();
            }
            None if watch.words.is_empty() => return Err(ExitError::arguments(BAD_NUMBER)),
            None => {}
        }
        Ok(watch)
    }
}

/// Whether a watch goes on after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WatchProgress {
    GoesOn,
    End,
}

/// What happens with the events of a watch.
struct EventActions {
    output: Output,
    /// The command to run for each.
    exec: Vec<OsString>,
    wants_progress: bool,
}

/// Several watches, and what happens with the events of each.
struct WatchSession {
    watcher: Watcher,
    env: Environment,
    output: Output,
    /// In the order of the requests; `None` for a watch that has ended.
    actions: Vec<Option<EventActions>>,
}

impl WatchSession {
    fn new(client: &CtlClient, env: Environment, output: Output) -> WatchSession {
        WatchSession { watcher: Watcher::open(client), env, output, actions: Vec::new() }
    }

    fn create(&mut self, watch: Watch) -> Result<(), ExitError> {
        let output = self.output.with_text(watch.text)?.with_decode(watch.decode)?;
        let request = create_request(&watch)?;
        self.watcher.create(request);
        self.actions.push(Some(EventActions {
            output,
            exec: watch.exec,
            wants_progress: watch.progress_notify,
        }));
        Ok(())
    }

    /// Prints a response and runs the command for its events.
    async fn on_update(
        &mut self,
        update: Result<WatchUpdate, ExitError>,
    ) -> Result<WatchProgress, ExitError> {
        let WatchUpdate { watch, answer } = match update {
            Ok(update) => update,
            Err(failed) => {
                // The stream has ended, and all watches with it.
                eprintln!("watch was canceled ({})", failed.line);
                return Ok(WatchProgress::End);
            }
        };
        if answer.canceled {
            eprintln!("watch was canceled ({})", reason(&answer));
        } else if answer.created {
            return Ok(WatchProgress::GoesOn);
        }
        // A requested progress notification is for every watch.
        let watches = match watch {
            Some(number) => number..number + 1,
            None => 0..self.actions.len(),
        };
        for number in watches {
            let Some(actions) = &self.actions[number] else { continue };
            if answer.events.is_empty() && !answer.canceled {
                if watch.is_some() && !actions.wants_progress {
                    continue; // A sick member sends one before it ends the stream.
                }
                let revision = answer.header.unwrap_or_default().revision;
                print(format!("progress notify: {revision}\n").as_bytes())?;
            }
            actions.output.watch(&answer)?;
            execute(&actions.exec, &answer).await?;
        }
        if let (true, Some(number)) = (answer.canceled, watch) {
            self.actions[number] = None;
            return Ok(WatchProgress::End);
        }
        Ok(WatchProgress::GoesOn)
    }

    /// Follows requests from standard input until it ends, which is an error, as in etcd. The end
    /// of one watch does not end the others.
    async fn interact(mut self) -> Result<(), ExitError> {
        let (sender, mut lines) = mpsc::unbounded_channel();
        // A thread of its own, because reads from standard input block.
        std::thread::spawn(move || {
            let mut input = InputLines::default();
            loop {
                let line = input.read();
                let is_last = line.is_err();
                if sender.send(line).is_err() || is_last {
                    return;
                }
            }
        });
        loop {
            tokio::select! {
                biased;
                update = self.watcher.next() => {
                    self.on_update(update).await?;
                }
                Some(line) = lines.recv() => {
                    let unread = |failed: ExitError| failed.behind("error reading watch request line");
                    self.follow(&line.map_err(unread)?);
                }
            }
        }
    }

    /// Follows one line. An invalid one is reported and skipped: the other watches go on, which in
    /// etcd some mistakes end.
    fn follow(&mut self, line: &[u8]) {
        if let Err(failed) = self.obey(line) {
            eprintln!("Invalid command {} ({})", shown(line), failed.line);
        }
    }

    fn obey(&mut self, line: &[u8]) -> Result<(), ExitError> {
        let words = split(line)?;
        match words.first().map(|word| word.as_encoded_bytes()) {
            Some(b"watch") if words.len() < 2 && self.env.key.is_none() => {
                return Err(ExitError::arguments("command type or key is not provided"));
            }
            Some(b"watch") => {
                let separator = words.iter().any(|word| word == "--");
                let watch = self.env.completed(read(&words)?, separator)?;
                self.create(watch)?;
            }
            Some(b"progress") => self.watcher.progress(),
            Some(_) => return Err(ExitError::arguments("only support watch")),
            None => eprintln!("Invalid command: {} (watch and progress supported)", shown(line)),
        }
        Ok(())
    }
}

/// A line for a message. After a carriage return, the rest of the message would overwrite it.
fn shown(line: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(line.strip_suffix(b"\r").unwrap_or(line))
}

/// A watch request from standard input.
#[derive(Debug, Parser)]
struct WatchLine {
    #[command(flatten)]
    watch: Watch,
}

fn read(words: &[OsString]) -> Result<Watch, ExitError> {
    let command = command_line::shaped(WatchLine::command());
    let matches = command.clone().try_get_matches_from(words);
    let line = matches.and_then(|matches| WatchLine::from_arg_matches(&matches));
    line.map(|line| line.watch).map_err(|error| match error.kind() {
        ErrorKind::DisplayHelp => ExitError::arguments("pflag: help requested"),
        _ => ExitError::arguments(command_line::mistake(&command, &command, &error)),
    })
}

/// Two arguments are a range; of more, etcd takes the first as the key and ignores the rest.
fn create_request(watch: &Watch) -> Result<pb::WatchCreateRequest, ExitError> {
    if watch.words.len() == 2 && watch.prefix {
        return Err(ExitError::arguments("`range_end` and `--prefix` are mutually exclusive"));
    }
    let words = if watch.words.len() == 2 { &watch.words } else { &watch.words[..1] };
    let (key, range_end) = span(words, watch.prefix, false);
    Ok(pb::WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision: watch.rev,
        prev_kv: watch.prev_kv,
        progress_notify: watch.progress_notify,
        ..Default::default()
    })
}

/// Why the server cancelled a watch.
pub(super) fn reason(answer: &pb::WatchResponse) -> &str {
    match answer.compact_revision {
        0 => &answer.cancel_reason,
        _ => COMPACTED,
    }
}

/// Runs the command once for each event, which it finds in its environment.
async fn execute(words: &[OsString], answer: &pb::WatchResponse) -> Result<(), ExitError> {
    let revision = answer.header.unwrap_or_default().revision;
    for event in &answer.events {
        let kv = event.kv.clone().unwrap_or_default();
        let environment = vec![
            ("ETCD_WATCH_REVISION", revision.to_string()),
            ("ETCD_WATCH_EVENT_TYPE", quoted(event.r#type().as_str_name().as_bytes())),
            ("ETCD_WATCH_KEY", quoted(&kv.key)),
            ("ETCD_WATCH_VALUE", quoted(&kv.value)),
        ];
        if let Err(failed) = exec::run(words, environment).await {
            let words: Vec<String> =
                words.iter().map(|word| quoted(word.as_encoded_bytes())).collect();
            eprintln!("command [{}] error ({})", words.join(" "), failed.line);
            return Err(ExitError::silent());
        }
    }
    Ok(())
}
