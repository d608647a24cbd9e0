//! The generators. Whatever else they get wrong, each input leads only to the test's own
//! addresses: its endpoints come first, and nothing asks for a lookup in DNS.

use super::typist::Kind::{Id, Login, Number, OneOf, Switch, Text, Timeout};
use super::typist::{Kind, Typist, Word};
use keel_tools::formats::quoted;
use std::fmt;

/// Stands for the recorder's address.
pub(super) const SERVER: &str = "$SERVER";
/// Stands for an address at which the test accepts no connection.
pub(super) const DOWN: &str = "$DOWN";
/// The revision of the watch that ends an interactive input.
pub(super) const LAST_WATCH: &str = "424242";

/// All that a run of etcdctl is given.
#[derive(Clone, Default)]
pub(super) struct Input {
    pub(super) variables: Vec<(String, Word)>,
    pub(super) words: Vec<Word>,
    pub(super) stdin: Word,
    /// Whether standard input stays open until the [`LAST_WATCH`] has arrived.
    pub(super) stays_open: bool,
}

impl Input {
    /// The input from a line of variables and words, with a space between them.
    pub(super) fn of(line: &str, stdin: &[u8]) -> Input {
        let (variables, words): (Vec<_>, Vec<_>) =
            line.split(' ').partition(|it| it.starts_with("ETCDCTL_"));
        let variables = variables.iter().filter_map(|it| it.split_once('='));
        Input {
            variables: variables.map(|(name, value)| (name.into(), value.into())).collect(),
            words: after_endpoints(&words.join(" ")),
            stdin: stdin.to_vec(),
            stays_open: line.contains("watch -i"),
        }
    }
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.variables
            .iter()
            .try_for_each(|(name, value)| write!(f, "{name}={} ", quoted(value)))?;
        let words: Vec<_> = self.words.iter().map(|word| quoted(word)).collect();
        write!(f, "etcdctl {} < {}", words.join(" "), quoted(&self.stdin))
    }
}

type Flag = (&'static str, Kind);

/// A command's name, its arguments, and its flags.
type Command = (&'static str, &'static [Kind], &'static [Flag]);

const PREFIX: Flag = ("prefix", Switch);
const FROM_KEY: Flag = ("from-key", Switch);
const PREV_KV: Flag = ("prev-kv", Switch);
const REV: Flag = ("rev", Number);
const CLUSTER: Flag = ("cluster", Switch);
const CONSISTENCY: Flag = ("consistency", OneOf(&["l", "s"]));
/// These are only sent to the recorder, and never dialled.
const PEER_URLS: Flag = (
    "peer-urls",
    OneOf(&[
        "http://a:2380",
        "https://B:1,http://[::1]:2",
        "http://a:1, HTTP://b:2",
        "unix://a:1",
        "http://a:1/",
        "http://a:1,",
        "http://a",
        "http://a:",
        "a:1",
    ]),
);

const GET_FLAGS: &[Flag] = &[
    PREFIX,
    FROM_KEY,
    REV,
    CONSISTENCY,
    ("order", OneOf(&["ASCEND", "DESCEND", "ascend", "Descend"])),
    ("sort-by", OneOf(&["CREATE", "KEY", "MODIFY", "VALUE", "VERSION", "key", "Modify"])),
    ("limit", Number),
    ("keys-only", Switch),
    ("count-only", Switch),
    ("print-value-only", Switch),
    ("stream", Switch),
    ("min-create-rev", Number),
    ("max-create-rev", Number),
    ("min-mod-rev", Number),
    ("max-mod-rev", Number),
];
const PUT_FLAGS: &[Flag] =
    &[("lease", Id), PREV_KV, ("ignore-value", Switch), ("ignore-lease", Switch)];
const WATCH_FLAGS: &[Flag] = &[PREFIX, REV, PREV_KV, ("progress-notify", Switch)];

/// The commands that a transaction may have.
const REQUESTS: &[Command] = &[
    ("put", &[Text, Text], PUT_FLAGS),
    ("put", &[Text, Text], &[]),
    ("get", &[Text], GET_FLAGS),
    ("get", &[Text, Text], GET_FLAGS),
    ("del", &[Text], &[PREFIX, FROM_KEY, PREV_KV]),
    // The flag saves two seconds.
    ("del --range", &[Text, Text], &[PREV_KV]),
];

const WATCHES: &[Command] =
    &[("watch", &[Text], WATCH_FLAGS), ("watch", &[Text, Text], WATCH_FLAGS)];

const ENDPOINT_COMMANDS: &[Command] = &[
    ("endpoint health", &[], &[CLUSTER]),
    ("endpoint status", &[], &[CLUSTER]),
    ("endpoint hashkv", &[], &[CLUSTER, REV]),
    ("defrag", &[], &[CLUSTER]),
];

const PERMISSION: Kind = OneOf(&["read", "write", "readwrite", "READ", "ReadWrite", "rw"]);
const OTHER_COMMANDS: &[Command] = &[
    ("compaction", &[Number], &[("physical", Switch)]),
    ("lease grant", &[Number], &[]),
    ("lease revoke", &[Id], &[]),
    ("lease timetolive", &[Id], &[("keys", Switch)]),
    ("lease keep-alive", &[Id], &[("once", Switch)]),
    ("lease list", &[], &[]),
    ("member add", &[Text], &[PEER_URLS, PEER_URLS, ("learner", Switch)]),
    ("member update", &[Id], &[PEER_URLS]),
    ("member remove", &[Id], &[]),
    ("member promote", &[Id], &[]),
    ("member list", &[], &[CONSISTENCY]),
    ("move-leader", &[Id], &[]),
    ("downgrade validate", &[OneOf(&["3.6", "3.6.0", "v3.6"])], &[]),
    ("alarm list", &[], &[]),
    ("auth status", &[], &[]),
    ("user add", &[Login], &[("new-user-password", Text), ("no-password", Switch)]),
    ("user get", &[Text], &[("detail", Switch)]),
    ("user delete", &[Text], &[]),
    ("user grant-role", &[Text, Text], &[]),
    ("user revoke-role", &[Text, Text], &[]),
    ("role add", &[Text], &[]),
    ("role grant-permission", &[Text, PERMISSION, Text], &[PREFIX, FROM_KEY]),
    ("role grant-permission", &[Text, PERMISSION, Text, Text], &[]),
    ("role revoke-permission", &[Text, Text], &[PREFIX, FROM_KEY]),
    ("lock", &[Text], &[("ttl", Number)]),
    ("elect", &[Text, Text], &[]),
    ("version", &[], &[]),
];

const GLOBAL_FLAGS: &[Flag] = &[
    ("write-out", OneOf(&["simple", "json", "fields", "protobuf", "table"])),
    ("hex", Switch),
    ("user", Login),
    ("user", Login),
    ("password", Text),
    ("auth-jwt-token", OneOf(&["ey.J9-_.x"])),
    ("dial-timeout", Timeout),
    ("command-timeout", Timeout),
    ("keepalive-time", Timeout),
    ("keepalive-timeout", Timeout),
    ("max-request-bytes", OneOf(&["0", "-1", "4194304", "0x400000", "4_000_000", "4MB"])),
    ("max-recv-bytes", OneOf(&["0", "-1", "1048576", "8388608", "8M"])),
    ("insecure-transport", Switch),
    ("insecure-skip-tls-verify", Switch),
    ("insecure-discovery", Switch),
    ("cacert", OneOf(&["", "/nonexistent/ca.pem"])),
];

/// Any command, with flags of its own and global ones.
pub(super) fn command_line(typist: &mut Typist) -> Input {
    let command = any_command(typist);
    let globals = (0..typist.random.below(3)).map(|_| *typist.random.pick(GLOBAL_FLAGS)).collect();
    let mut words = vec![[b"--endpoints=".to_vec(), endpoints(typist, command)].concat()];
    words.extend(spelled(typist, command, globals));
    if typist.slips() {
        words.push(typist.any(&["--help", "-h", "-help", "-hex", "--", "-", "--bogus", "---hex"]));
    }
    if command.0 == "watch" && typist.one_in(3) {
        words.extend(exec_words(typist));
    }
    Input { words, ..Input::default() }
}

/// Any command, with its global flags in variables.
pub(super) fn variables(typist: &mut Typist) -> Input {
    let command = any_command(typist);
    let mut variables = vec![(String::from("ETCDCTL_ENDPOINTS"), endpoints(typist, command))];
    let mut shadowing = Vec::new();
    for _ in 0..typist.random.between(1, 3) {
        // Only some flags of a command have variables.
        let is_own = !command.2.is_empty() && typist.one_in(3);
        let (flag, kind) = *typist.random.pick(if is_own { command.2 } else { GLOBAL_FLAGS });
        let name = format!("ETCDCTL_{}", flag.to_uppercase().replace('-', "_"));
        variables
            .push((if typist.slips() { name.to_lowercase() } else { name }, typist.value(kind)));
        shadowing.extend(typist.slips().then_some((flag, kind)));
    }
    let mut command = command;
    if command.0 == "watch" && !typist.one_in(3) {
        variables.extend(watch_variables(typist));
        command.1 = if typist.slips() { command.1 } else { &[] };
    }
    Input { variables, words: spelled(typist, command, shadowing), ..Input::default() }
}

/// `txn`, with comparisons and two lists of requests.
pub(super) fn transaction(typist: &mut Typist) -> Input {
    let mut words = after_endpoints(typist.random.pick::<&str>(&["txn", "txn", "txn -i"]));
    let mut lines = Vec::new();
    if typist.one_in(8) {
        words.push(b"--user=root".to_vec());
        lines.push(typist.line(b"secret".to_vec()));
    }
    for part in [comparison, request, request] {
        for _ in 0..typist.random.below(3) {
            let text = part(typist);
            lines.push(typist.line(text));
        }
        lines.push(typist.line(Word::new()));
    }
    let mut stdin = typist.file(&lines);
    if typist.slips() {
        stdin.pop();
    }
    Input { words, stdin, ..Input::default() }
}

fn comparison(typist: &mut Typist) -> Word {
    let numeric = ["ver", "version", "c", "create", "m", "mod"];
    let (target, operand) = match typist.one_in(2) {
        true => (typist.any(&["val", "value"]), typist.text()),
        false => (typist.either(&numeric, &["lease", "MOD", "mod "]), typist.value(Number)),
    };
    let key = typist.text();
    let [key, operand] = [key, operand].map(|word| match typist.random.below(6) {
        0 => [b"`", &word[..], b"`"].concat(),
        1 if typist.slips() => typist.quoted(&word),
        _ => typist.in_double_quotes(&word),
    });
    let (open, close) = (typist.any(&["(", "(", "(", "( "]), typist.either(&[")"], &[" )", ""]));
    let relation = typist.either(&["=", "!=", "<", ">"], &["==", ">=", "<>"]);
    let rest = typist.either(&[""], &[" # why", ";", r#" && mod("b") = "1""#, " and c(`b`) = `1`"]);
    [target, open, key, close, typist.gap(), relation, typist.gap(), operand, rest].concat()
}

fn request(typist: &mut Typist) -> Word {
    let command = *typist.random.pick(REQUESTS);
    let words = spelled(typist, command, Vec::new());
    joined(typist, &words)
}

/// `watch -i`, with a few lines.
pub(super) fn interactive_watch(typist: &mut Typist) -> Input {
    let words =
        after_endpoints(typist.random.pick::<&str>(&["watch -i", "watch --interactive --rev=3"]));
    let variables = if typist.one_in(6) { watch_variables(typist) } else { Vec::new() };
    let has_key = variables.first().is_some_and(|(_, key)| !key.is_empty());
    let mut lines = Vec::new();
    for _ in 0..typist.random.between(1, 4) {
        let mut command = *typist.random.pick(WATCHES);
        command.1 = if has_key && !typist.slips() { &[] } else { command.1 };
        let words = match typist.random.below(8) {
            0 => vec![typist.either(&["progress", ""], &["Progress", "# note", "get a"])],
            1 => [spelled(typist, command, Vec::new()), exec_words(typist)].concat(),
            _ => spelled(typist, command, Vec::new()),
        };
        let text = joined(typist, &words);
        lines.push(typist.line(text));
    }
    lines.push(format!("watch --rev={LAST_WATCH} {}\n", if has_key { "" } else { "last" }).into());
    Input { variables, words, stdin: typist.file(&lines), stays_open: true }
}

/// A command that reads passwords or a value from standard input.
pub(super) fn password_or_value(typist: &mut Typist) -> Input {
    let (line, prompts) = *typist.random.pick(&[
        ("put key", 0),
        ("put key --user=root", 0),
        ("user add ann", 2),
        ("user passwd ann", 2),
        ("user add ann --interactive=false", 1),
        ("user passwd ann --interactive=false", 1),
        ("user passwd ann --user=root", 3),
        ("user add ann --interactive=false --user=root", 2),
        ("get key --user=root", 1),
        ("endpoint health --user=root", 1),
        ("watch key --user=root", 1),
        ("make-mirror $SERVER --rev=2 --user=root --dest-user=ann", 2),
    ]);
    let mut password = typist.text();
    let mut lines = Vec::new();
    for _ in 0..if prompts == 0 { typist.random.below(3) } else { prompts } {
        lines.push(typist.line(password.clone()));
        // Only a new password is typed twice.
        if typist.slips() || lines.len() == 2 || line.contains("--dest-user") {
            password = typist.text();
        }
    }
    let mut stdin = typist.file(&lines);
    if typist.one_in(4) {
        stdin.pop();
    }
    if prompts == 0 && typist.one_in(4) {
        stdin.extend(typist.random.number().to_le_bytes().into_iter().chain([0]));
    }
    Input::of(line, &stdin)
}

fn any_command(typist: &mut Typist) -> Command {
    let group = [REQUESTS, REQUESTS, WATCHES, ENDPOINT_COMMANDS, OTHER_COMMANDS, OTHER_COMMANDS];
    let group = *typist.random.pick(&group);
    *typist.random.pick(group)
}

fn after_endpoints(line: &str) -> Vec<Word> {
    format!("--endpoints={SERVER} {line}").split(' ').map(Word::from).collect()
}

/// A valid list, since etcd's tool would replace an invalid variable by its default address.
fn endpoints(typist: &mut Typist, (name, ..): Command) -> Word {
    let plain =
        ["@", "http://@", "HTTP://@", "http://@/", "\"@\"", "\"http://@\"", "@\r\n", "@\n@"];
    let untidy = [" @", "@\r", "@\u{a0}", "@,", "@, http://@", "@,\n@", "\"@\",\"@\""];
    let second = ["$DOWN,@", "https://$DOWN,@"];
    // These commands ask each endpoint, and etcd's tool would look up an untrimmed one in DNS.
    let asks_each = name == "move-leader" || ENDPOINT_COMMANDS.iter().any(|it| it.0 == name);
    let forms: &[&str] = match typist.random.below(10) {
        0 if !asks_each => &second,
        1..5 if !asks_each => &untidy,
        _ => &plain,
    };
    typist.random.pick(forms).replace('@', SERVER).into()
}

fn watch_variables(typist: &mut Typist) -> Vec<(String, Word)> {
    let names =
        &["ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"][..1 + usize::from(typist.one_in(3))];
    names.iter().map(|name| (String::from(*name), typist.text())).collect()
}

/// The command of a watch. It never runs, since the recorder sends no events.
fn exec_words(typist: &mut Typist) -> Vec<Word> {
    let line = typist.either(&["-- true", "-- echo --rev 1 -- b"], &["--", "-- echo echo"]);
    line.split(|byte| *byte == b' ').map(Word::from).collect()
}

/// The words of a command with some of its flags, in any of the orders that people use.
fn spelled(
    typist: &mut Typist,
    (name, arguments, own): Command,
    mut flags: Vec<Flag>,
) -> Vec<Word> {
    let mut groups: Vec<Vec<Word>> = name.split(' ').map(|it| vec![named(typist, it)]).collect();
    let names = groups.len();
    groups.extend(arguments.iter().map(|kind| vec![typist.value(*kind)]));
    if typist.slips() && groups.len() > names {
        groups.pop();
    } else if typist.slips() {
        groups.push(vec![typist.text()]);
    }
    if groups.len() > names && typist.one_in(15) {
        groups.insert(groups.len() - 1, vec![b"--".to_vec()]);
    }
    if !own.is_empty() {
        flags.extend((0..typist.random.below(4)).map(|_| *typist.random.pick(own)));
    }
    for flag in flags {
        let first = if typist.one_in(6) { 0 } else { names };
        let at = typist.random.between(first as u64, groups.len() as u64);
        groups.insert(usize::try_from(at).expect("it is an index"), flag_words(typist, flag));
    }
    groups.concat()
}

/// The name of a command, which may be abbreviated.
fn named(typist: &mut Typist, name: &str) -> Word {
    match name.len() {
        _ if name.starts_with('-') => name.into(),
        length if typist.one_in(12) => name[..length - 1].into(),
        _ if typist.one_in(3) => typist.blemished(name.into()),
        _ => name.into(),
    }
}

fn flag_words(typist: &mut Typist, (name, kind): Flag) -> Vec<Word> {
    // After a single dash, a `d` would begin the domain for a lookup in DNS.
    let odd: &[&str] = if name.starts_with('d') { &["\u{2013}"] } else { &["-", "\u{2013}"] };
    let (flag, signs): (Word, &[&str]) = match name {
        "write-out" if typist.one_in(2) => ("-w".into(), &["=", ""]),
        _ if typist.one_in(4) => ([typist.either(&["--"], odd), name.into()].concat(), &["="]),
        _ => (format!("--{name}").into(), &["="]),
    };
    let value = typist.value(kind);
    match kind {
        Switch if !typist.one_in(3) => vec![flag],
        Switch if typist.slips() => vec![flag, value],
        Switch => vec![[flag, b"=".to_vec(), value].concat()],
        _ if typist.one_in(2) => vec![flag, value],
        _ => vec![[flag, typist.any(signs), value].concat()],
    }
}

/// Words as one line of standard input.
fn joined(typist: &mut Typist, words: &[Word]) -> Word {
    let mut line = Word::new();
    for word in words {
        if !line.is_empty() {
            line.extend(typist.gap());
        }
        line.extend(typist.quoted(word));
    }
    line
}
