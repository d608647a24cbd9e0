//! All that keel's etcdctl does with an input on purpose, and etcd's does not. The manual has the
//! same list.

use super::inputs::{Input, LAST_WATCH};
use super::recorder::HANDSHAKE;
use super::typist::BYTE_ORDER_MARK;
use super::{Outcome, run};
use keel_testing::{block_on, files, program, releases};
use std::fmt;
use std::path::Path;

/// An intended difference.
pub(super) struct Difference {
    /// How its item in the manual begins.
    pub(super) sentence: &'static str,
    /// Variables and a command line, and standard input.
    example: (&'static str, &'static [u8]),
    explains: fn(&Trial) -> bool,
}

const DIFFERENCES: &[Difference] = &[
    // keel refuses what etcd takes.
    Difference {
        sentence: "An unknown subcommand exits with 1",
        example: ("lease bogus", b""),
        explains: |it| it.etcd.has_only_shown_help() && it.keel.refuses(1, "unknown command"),
    },
    Difference {
        sentence: "A line of `txn` with two compares is refused",
        example: ("txn", b"mod(\"a\") = \"0\" && mod(\"b\") = \"9\"\n\ndel a\n\n\n"),
        explains: |it| it.keel.refuses(3, "on a line of its own") && it.has_input(&["&&", "and"]),
    },
    Difference {
        sentence: "Names, passwords and paths must be UTF-8",
        example: ("user add ann --interactive=false", b"caf\xe9\n"),
        explains: |it| {
            let says = it.keel.says(&["invalid UTF-8", "is not UTF-8"]) && it.keel.fails();
            let has_escape = it.has_input(&[r"\xff", r"\xE9"]);
            says && (has_escape || it.texts().any(|text| str::from_utf8(text).is_err()))
        },
    },
    Difference {
        sentence: "In `txn` and `watch -i`, a byte that is not UTF-8",
        example: ("watch -i", b"watch \"caf\xe9\"\nwatch b --rev=424242\n"),
        explains: |trial| {
            trial.keel.says(&["write it as an escape"])
                && str::from_utf8(&trial.input.stdin).is_err()
        },
    },
    Difference {
        sentence: "A protecting variable that is nearly right",
        example: ("ETCDCTL_PASSWD=secret get a", b""),
        explains: |trial| trial.keel.refuses(1, "has no effect: rename it"),
    },
    Difference {
        sentence: "An endpoint takes no user and no password",
        example: ("get a --endpoints=http://ann:secret@$SERVER", b""),
        explains: |trial| trial.keel.refuses(1, "before its @") && trial.has_word("@"),
    },
    Difference {
        sentence: "A peer URL needs a port",
        example: ("member add b --peer-urls=http://a:", b""),
        explains: |it| it.keel.refuses(1, "host:port") && it.has_word("http://a:"),
    },
    // keel corrects a bug.
    Difference {
        sentence: "With `--interactive=false`, a password is the whole line",
        example: ("user add ann --interactive=false", b"two words\n"),
        explains: |it| {
            let stdin = String::from_utf8_lossy(&it.input.stdin);
            let line = stdin.lines().next().unwrap_or_default().trim();
            let is_sent = it.keel.has_sent(&line.as_bytes().escape_ascii().to_string());
            it.has_word("--interactive=false") && line.contains(char::is_whitespace) && is_sent
        },
    },
    Difference {
        sentence: "No line crashes or hangs `txn`",
        example: ("txn", b"lease(\"a\") = \"1f\"\n\n\n\n"),
        explains: |it| {
            let has_crashed = it.etcd.refuses(2, "panic: ") && it.has_word("txn");
            let hangs = it.etcd.has_only_shown_help() && it.etcd.code.is_none();
            has_crashed && (it.keel.has_sent("Some(Lease(") || it.keel.fails())
                || hangs && it.keel.refuses(3, "invalid txn request")
        },
    },
    Difference {
        sentence: "An invalid line does not end `watch -i`",
        example: ("watch -i", b"watch a --bogus\nwatch b --rev=424242\n"),
        explains: |it| {
            let has_given_up = !it.etcd.says(&["EOF"]) && matches!(it.etcd.code, Some(3 | 128));
            let goes_on = it.keel.says(&["Invalid command"]) && it.keel.has_sent(LAST_WATCH);
            has_given_up && goes_on && it.keel.calls.starts_with(&it.etcd.calls)
        },
    },
    Difference {
        sentence: "The command of a `watch` never changes its keys",
        example: ("watch a -- echo echo", b""),
        explains: Trial::has_a_misleading_command,
    },
    Difference {
        sentence: "`ETCDCTL_COMMAND_TIMEOUT` counts for every command",
        example: ("ETCDCTL_COMMAND_TIMEOUT=0s get a", b""),
        explains: |it| {
            let has_no_time = |side: &Outcome| side.says(&["context deadline exceeded"]);
            it.has_variable("ETCDCTL_COMMAND_TIMEOUT")
                && has_no_time(&it.etcd) != has_no_time(&it.keel)
        },
    },
    // etcd refuses too, or alone.
    Difference {
        sentence: "Mistakes are found in another order",
        example: ("get -w bogus", b""),
        explains: |it| {
            let errors = [
                "conflicting env",
                "unsupported output format",
                "empty string is passed",
                "no such file",
            ];
            let has_user = it.has_word("user") || it.has_variable("ETCDCTL_USER");
            let logs_in_first = has_user && it.etcd.has_sent(HANDSHAKE);
            it.etcd.fails() && it.keel.fails() && it.keel.says(&errors)
                || logs_in_first && it.keel.refuses(128, "")
        },
    },
    Difference {
        sentence: "Some harmless forms are accepted",
        example: ("txn", b"mod(\"a\")= \"1\"\n\n\n\n"),
        explains: |it| {
            let is_only_etcds = |error| it.etcd.says(&[error]) && !it.keel.says(&[error]);
            let errors = [
                ")  \"\"",
                "URL must not contain a path: http://a:1/",
                "strconv.ParseUint: parsing \"+",
                "must be greater than send limit",
            ];
            let is_blind =
                it.has_word("skip-tls") || it.has_variable("ETCDCTL_INSECURE_SKIP_TLS_VERIFY");
            let needs_no_ca = is_blind && is_only_etcds("no such file");
            it.etcd.fails() && (errors.into_iter().any(is_only_etcds) || needs_no_ca)
        },
    },
];

/// The difference that explains two outcomes which are not alike.
pub(super) fn explaining(trial: &Trial) -> Option<&'static Difference> {
    DIFFERENCES.iter().find(|known| (known.explains)(trial))
}

/// An input without the harmless forms that would keep etcd from judging the rest of it: a
/// byte-order mark before lines, and blanks after a password that it reads without a prompt.
fn for_etcd(input: &Input) -> Input {
    let has = |word: &[u8]| input.words.iter().any(|it| it == word);
    let first = input.stdin.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
    let stdin = if has(b"txn") || input.stays_open {
        let password = if has(b"--user=root") { first } else { b"" };
        let lines = &input.stdin[password.len()..];
        [password, lines.strip_prefix(BYTE_ORDER_MARK).unwrap_or(lines)].concat()
    } else if let (true, Ok(password)) = (has(b"--interactive=false"), str::from_utf8(first)) {
        [password.trim_end().as_bytes(), b"\n", &input.stdin[first.len()..]].concat()
    } else {
        input.stdin.clone()
    };
    Input { stdin, ..input.clone() }
}

/// An input, and what each tool has done with it.
pub(super) struct Trial {
    pub(super) input: Input,
    pub(super) etcd: Outcome,
    pub(super) keel: Outcome,
}

impl Trial {
    pub(super) fn of(input: Input) -> Trial {
        let etcd = block_on(run(&releases::newest().etcdctl, &for_etcd(&input)));
        Trial { etcd, keel: block_on(run(&program("etcdctl"), &input)), input }
    }

    /// The output of a read counts too, since it alone shows the flags for formats.
    pub(super) fn is_alike(&self) -> bool {
        let Trial { etcd, keel, .. } = self;
        let is_read = matches!(&etcd.calls[..], [call] if call.starts_with("KV/Range"));
        let prints_alike = !is_read || etcd.stdout == keel.stdout;
        etcd.calls == keel.calls && etcd.code == keel.code && prints_alike
    }

    /// etcd looks for the start of a watch's command by its first word, and for the start of the
    /// arguments by the word `watch`. With a key in a variable, a command also hides a second key.
    fn has_a_misleading_command(&self) -> bool {
        let typed = String::from_utf8_lossy(&self.input.words.join(&b' ')).into_owned();
        let stdin = String::from_utf8_lossy(&self.input.stdin);
        let mut lines = stdin.lines().chain([&*typed]).filter(|line| line.contains("watc"));
        lines.any(|line| {
            let words = line.split_ascii_whitespace().map(|word| word.trim_matches(['"', '\'']));
            let command: Vec<_> = words.skip_while(|word| *word != "--").skip(1).collect();
            let [program, arguments @ ..] = &command[..] else { return false };
            let has_two_keys =
                self.input.stays_open && self.keel.says(&["conflicting environment key"]);
            arguments.contains(program) || command.contains(&"watch") || has_two_keys
        })
    }

    fn has_variable(&self, name: &str) -> bool {
        self.input.variables.iter().any(|(it, _)| it == name)
    }

    fn texts(&self) -> impl Iterator<Item = &Vec<u8>> {
        let Input { variables, words, stdin, .. } = &self.input;
        variables.iter().map(|(_, value)| value).chain(words).chain([stdin])
    }

    fn has_word(&self, part: &str) -> bool {
        self.input.words.iter().any(|word| String::from_utf8_lossy(word).contains(part))
    }

    fn has_input(&self, parts: &[&str]) -> bool {
        parts.iter().any(|part| String::from_utf8_lossy(&self.input.stdin).contains(part))
    }
}

impl Outcome {
    fn fails(&self) -> bool {
        self.calls.is_empty() && self.code.is_some_and(|code| code != 0)
    }

    fn refuses(&self, code: i32, part: &str) -> bool {
        self.fails() && self.code == Some(code) && self.says(&[part])
    }

    fn says(&self, parts: &[&str]) -> bool {
        parts.iter().any(|part| self.stderr.contains(part))
    }

    fn has_sent(&self, part: &str) -> bool {
        self.calls.iter().any(|call| call.contains(part))
    }

    fn has_only_shown_help(&self) -> bool {
        let is_help = String::from_utf8_lossy(&self.stdout).contains("Usage");
        self.calls.is_empty() && !self.fails() && is_help
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  {}", self.input)?;
        for (name, Outcome { calls, code, stdout, stderr }) in
            [("etcd", &self.etcd), ("keel", &self.keel)]
        {
            let errors = stderr.lines().filter(|line| !line.contains(r#""level":"warn""#));
            let errors: Vec<_> = errors.take(2).collect();
            let stdout = stdout[..stdout.len().min(80)].escape_ascii();
            writeln!(f, "  {name}: code {code:?}, output \"{stdout}\", errors {errors:?}")?;
            calls.iter().try_for_each(|call| writeln!(f, "        {call}"))?;
        }
        Ok(())
    }
}

#[test]
fn each_difference_exists_and_is_in_the_manual() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/compatibility.md");
    let page = files::read_to_string(page);
    for Difference { sentence, example: (line, stdin), .. } in DIFFERENCES {
        assert!(page.contains(&format!("\n- {sentence}")), "the manual lacks: {sentence}");
        let trial = Trial::of(Input::of(line, stdin));
        let explanation = explaining(&trial).filter(|_| !trial.is_alike());
        assert_eq!(explanation.map(|known| known.sentence), Some(*sentence), "\n{trial}");
    }
}
