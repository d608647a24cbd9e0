//! Words and lines as people type, paste and save them: mostly right, and now and then a little off.

use keel_sim::internal::random::Random;

/// Bytes, since not all that people save is UTF-8.
pub(super) type Word = Vec<u8>;

/// What a value means to its command.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// A key, a value, a name or a password.
    Text,
    /// `name`, or `name:password`.
    Login,
    Number,
    /// Of a lease or a member, in hexadecimal.
    Id,
    Switch,
    /// A timeout that is over at once, or outlasts the run.
    Timeout,
    OneOf(&'static [&'static str]),
}

const PLAIN: &[&str] = &["a", "b", "key", "/app/", "Z9", "x=y", "true", "put", "watch", "1"];
const PUNCTUATION: &[&str] = &[
    " ",
    "  ",
    "\t",
    "\"",
    "'",
    "`",
    "\\",
    "\\n",
    ":",
    ",",
    "#",
    "$",
    "%s",
    "(",
    ")",
    "{\"a\": 1}",
    "*",
];
/// Blanks to Unicode, and what only looks like one or like nothing.
const INVISIBLE: &[&str] = &[
    "\u{a0}", "\u{3000}", "\u{2003}", "\u{202f}", "\u{85}", "\u{2028}", "\u{b}", "\u{c}", "\r",
    "\u{200b}", "\u{feff}",
];
const LETTERS: &[&str] = &["é", "e\u{301}", "ß", "鍵", "🔑", "\u{201c}", "\u{2013}", "\u{fffd}"];
/// Latin-1, a character that is cut short, and a surrogate.
const NOT_UTF8: &[&[u8]] = &[b"\xe9", b"\xff", b"\xa0", b"\xe2\x82", b"\xed\xa0\x80"];

const NUMBERS: &[&str] = &["0", "1", "2", "7", "10", "300", "-1", "+3", "9223372036854775807"];
const ODD_NUMBERS: &[&str] = &[
    "010",
    "08",
    "00",
    "-0",
    "0x1F",
    "0X1f",
    "0b11",
    "0o17",
    "1_000",
    "0x_f",
    "1__0",
    "1,000",
    "1.0",
    "1e3",
    "10k",
    "5s",
    "0x",
    "9223372036854775808",
    "-9223372036854775808",
    "\u{ff11}",
    "\u{2212}1",
];
const IDS: &[&str] =
    &["0", "1", "694d77aa9e38260f", "694D77AA9E38260F", "00ff", "8e9e05c52164694d"];
const ODD_IDS: &[&str] = &["0x1f", "-1", "+1f", "1_f", "7587869753155676431", "g"];
const SWITCHES: &[&str] = &["true", "false", "1", "0", "t", "F", "True", "FALSE"];
const ODD_SWITCHES: &[&str] = &["yes", "no", "on", "off", "tRUE", "2"];
const TIMEOUTS: &[&str] = &[
    "1m",
    "90s",
    "1.5h",
    "+30s",
    "1h30m",
    ".5m",
    "1.m",
    "60000ms",
    "60000000us",
    "60000000\u{b5}s",
    "60000000\u{3bc}s",
];
const ODD_TIMEOUTS: &[&str] =
    &["0", "+0", "0s", "-1s", "-0", "30", "1d", "1 m", "1,5m", "1e2s", "m"];

const ESCAPES: &[&str] = &[
    r"\n",
    r"\t",
    r"\\",
    r#"\""#,
    r"\x00",
    r"\xff",
    r"\xE9",
    r"\101",
    r"\u00e9",
    r"\U0001F511",
    r"\a",
];
const ODD_ESCAPES: &[&str] =
    &[r"\'", r"\q", r"\x4", r"\400", r"\ud800", r"\0", r"\ ", r"\e", r"\/"];

pub(super) const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The author of one input.
pub(super) struct Typist {
    pub(super) random: Random,
    /// How often a choice is odd, per mille. With the same rate for all, hardly a long input would be accepted.
    oddity: u64,
    line_end: &'static str,
}

impl Typist {
    pub(super) fn new(seed: u64, generator: &str) -> Typist {
        let mut random = Random::stream(seed, generator);
        let oddity = *random.pick(&[5, 15, 50, 150]);
        let line_end = *random.pick(&["\n", "\n", "\r\n"]);
        Typist { random, oddity, line_end }
    }

    pub(super) fn slips(&mut self) -> bool {
        self.random.happens(self.oddity)
    }

    pub(super) fn one_in(&mut self, times: u64) -> bool {
        self.random.below(times) == 0
    }

    pub(super) fn any(&mut self, words: &[&str]) -> Word {
        self.random.pick(words).as_bytes().to_vec()
    }

    /// One of the usual words, or an odd one after a slip.
    pub(super) fn either(&mut self, usual: &[&str], odd: &[&str]) -> Word {
        let words = if self.slips() { odd } else { usual };
        self.any(words)
    }

    pub(super) fn value(&mut self, kind: Kind) -> Word {
        let (usual, odd) = match kind {
            Kind::Text => return self.text(),
            Kind::Login if self.one_in(3) => return self.text(),
            Kind::Login => return [self.text(), self.text()].join(&b':'),
            Kind::Number => (NUMBERS, ODD_NUMBERS),
            Kind::Id => (IDS, ODD_IDS),
            Kind::Switch => (SWITCHES, ODD_SWITCHES),
            Kind::Timeout => (TIMEOUTS, ODD_TIMEOUTS),
            Kind::OneOf(words) => (words, words),
        };
        let words = if self.random.happens(3 * self.oddity) { odd } else { usual };
        let word = self.any(words);
        self.blemished(word)
    }

    /// Any text of up to three pieces.
    pub(super) fn text(&mut self) -> Word {
        let pieces = *self.random.pick(&[0, 1, 1, 1, 1, 2, 2, 2, 3, 3, 3, 3]);
        (0..pieces).flat_map(|_| self.piece()).collect()
    }

    fn piece(&mut self) -> Word {
        match self.random.below(24) {
            0..3 => self.any(PUNCTUATION),
            3..6 => self.any(INVISIBLE),
            6..8 => self.any(LETTERS),
            8 => self.random.pick(NOT_UTF8).to_vec(),
            _ => self.any(PLAIN),
        }
    }

    /// The word, or after a slip what keyboards, clipboards and files of variables make of it.
    pub(super) fn blemished(&mut self, word: Word) -> Word {
        if !self.slips() {
            return word;
        }
        match self.random.below(9) {
            0 => word.to_ascii_uppercase(),
            1 => word.to_ascii_lowercase(),
            // The lower case of a Turkish system.
            2 => String::from_utf8_lossy(&word).replace('I', "\u{131}").to_lowercase().into(),
            3 => [word, self.any(&[" ", "\r", "\n"])].concat(),
            4 => [word, self.any(INVISIBLE)].concat(),
            5 => [self.any(&[" ", "\u{a0}", "\u{feff}"]), word].concat(),
            6 => [b"\"", &word[..], b"\""].concat(),
            7 => [&word, *self.random.pick(NOT_UTF8)].concat(),
            _ => Word::new(),
        }
    }

    /// What stands between two words of a line.
    pub(super) fn gap(&mut self) -> Word {
        let odd = if self.one_in(2) { INVISIBLE } else { &[""] };
        self.either(&[" ", " ", " ", " ", "  ", "\t"], odd)
    }

    /// A word in a line of standard input, where no shell has taken care of its quotes.
    pub(super) fn quoted(&mut self, word: &[u8]) -> Word {
        let needs_quotes = word.is_empty() || word.iter().any(u8::is_ascii_whitespace);
        match self.random.below(8) {
            0..2 => self.in_double_quotes(word),
            2 => [b"'", word, b"'"].concat(),
            3 if self.slips() => [&self.any(&["\"", "'", "`"]), word].concat(),
            _ if needs_quotes && !self.slips() => self.in_double_quotes(word),
            _ => word.to_vec(),
        }
    }

    pub(super) fn in_double_quotes(&mut self, word: &[u8]) -> Word {
        let mut string = vec![b'"'];
        for byte in word {
            if matches!(byte, b'"' | b'\\') && !self.slips() {
                string.push(b'\\');
            }
            string.push(*byte);
        }
        if self.one_in(8) {
            string.extend(self.either(ESCAPES, ODD_ESCAPES));
        }
        string.push(b'"');
        string
    }

    /// A line with its end, which may be indented or have blanks left over.
    pub(super) fn line(&mut self, mut text: Word) -> Word {
        text.retain(|byte| *byte != b'\n');
        let mut margin = || match self.random.below(12) {
            0 => self.any(&[" ", "    ", "\t"]),
            1 => self.any(INVISIBLE),
            _ => Word::new(),
        };
        [margin(), text, margin(), self.line_end.into()].concat()
    }

    /// Lines as an editor saves them.
    pub(super) fn file(&mut self, lines: &[Word]) -> Word {
        let mark = if self.one_in(12) { BYTE_ORDER_MARK } else { b"" };
        [mark, &lines.concat()].concat()
    }
}
