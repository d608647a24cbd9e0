//! The values in a scenario's text: durations, sizes, shares, numbers and members.

use std::fmt;
use std::time::Duration;

/// Sums of a few such durations fit the simulator's clock, which counts nanoseconds in 64 bits.
const DURATION_MAX: Duration = Duration::from_secs(50 * 365 * 86_400);

/// A word of a scenario.
pub(super) trait Value: Sized {
    /// What stands for it in the reference.
    const PLACEHOLDER: &'static str;

    /// Parses a word in lower case.
    fn parse(word: &str) -> Result<Self, String>;

    fn text(&self) -> String;

    fn target(&self) -> Option<Target> {
        None
    }
}

/// The error for a word that is none of the `known` ones: it names similar ones, or else all.
pub(super) fn unknown<'a>(what: &str, word: &str, known: impl Iterator<Item = &'a str>) -> String {
    let mut known: Vec<&str> = known.collect();
    known.sort_unstable();
    known.dedup();
    let is_similar = |name: &&str| {
        strsim::jaro_winkler(word, name) > 0.85
            || name.split('-').any(|part| word.split('-').any(|given| given == part))
    };
    match &known.iter().copied().filter(is_similar).collect::<Vec<_>>()[..] {
        [] => format!("{word:?} is not {what}: use one of {}", known.join(", ")),
        similar => format!("{word:?} is not {what}: did you mean {}?", similar.join(" or ")),
    }
}

impl Value for u64 {
    const PLACEHOLDER: &'static str = "NUMBER";

    fn parse(word: &str) -> Result<u64, String> {
        word.parse().map_err(|_| format!("{word:?} is not a whole number"))
    }

    fn text(&self) -> String {
        self.to_string()
    }
}

impl Value for String {
    const PLACEHOLDER: &'static str = "WORD";

    fn parse(word: &str) -> Result<String, String> {
        Ok(word.to_owned())
    }

    fn text(&self) -> String {
        self.clone()
    }
}

impl Value for Duration {
    const PLACEHOLDER: &'static str = "DURATION";

    fn parse(word: &str) -> Result<Duration, String> {
        let time = keel_host::settings::duration::parse_with_days(word)
            .ok_or_else(|| format!("{word:?} is not a duration such as 20ms, 2.5s or 1m30s"))?;
        // Scenarios are printed in whole microseconds.
        match u64::try_from((time.as_nanos() + 500) / 1000) {
            Ok(micros) if time <= DURATION_MAX => Ok(Duration::from_micros(micros)),
            _ => Err(format!("{word} is longer than 50 years")),
        }
    }

    fn text(&self) -> String {
        Span(*self).to_string()
    }
}

/// A duration as scenarios print it: in the largest unit that gives a whole number.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span(pub(crate) Duration);

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let micros = self.0.as_micros();
        match micros {
            0 => write!(f, "0s"),
            _ if micros.is_multiple_of(1_000_000) => write!(f, "{}s", micros / 1_000_000),
            _ if micros.is_multiple_of(1000) => write!(f, "{}ms", micros / 1000),
            _ => write!(f, "{micros}us"),
        }
    }
}

/// A number of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size(pub u64);

const SIZE_UNITS: [(&str, u64); 7] = [
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1000),
    ("B", 1),
];

impl Value for Size {
    const PLACEHOLDER: &'static str = "SIZE";

    fn parse(word: &str) -> Result<Size, String> {
        let size = word.strip_suffix("/s").unwrap_or(word);
        let (number, unit) = size.split_at(size.find(char::is_alphabetic).unwrap_or(size.len()));
        // Kubernetes leaves out the B.
        let unit = format!("{}b", unit.strip_suffix(['b', 'B']).unwrap_or(unit));
        let unit = SIZE_UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(&unit));
        let bytes = unit.and_then(|(_, bytes)| scaled(number, *bytes));
        bytes.map(Size).ok_or_else(|| format!("{word:?} is not a size such as 512, 64KiB or 1.5GB"))
    }

    fn text(&self) -> String {
        let fits = |(_, bytes): &&(&str, u64)| self.0 >= *bytes && self.0.is_multiple_of(*bytes);
        let (unit, bytes) = SIZE_UNITS.iter().find(fits).unwrap_or(&("B", 1));
        format!("{}{unit}", self.0 / bytes)
    }
}

/// A share in thousandths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Share(pub u64);

impl Value for Share {
    const PLACEHOLDER: &'static str = "PERCENT";

    fn parse(word: &str) -> Result<Share, String> {
        let percent = word.strip_suffix('%');
        // Finer shares would silently become other ones.
        let is_exact = |number: &&str| scaled(number, 100_000).is_some_and(|it| it % 10_000 == 0);
        match percent.filter(is_exact).and_then(|number| scaled(number, 10)) {
            Some(per_mille @ 0..=1000) => Ok(Share(per_mille)),
            _ => Err(format!("{word:?} is not a share from 0% to 100%, in steps of 0.1%")),
        }
    }

    fn text(&self) -> String {
        self.to_string()
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0 / 10, self.0 % 10) {
            (percent, 0) => write!(f, "{percent}%"),
            (percent, tenths) => write!(f, "{percent}.{tenths}%"),
        }
    }
}

/// The share in a knob, which may also be a plain number of thousandths.
pub(super) struct PerMille(u64);

impl Value for PerMille {
    const PLACEHOLDER: &'static str = Share::PLACEHOLDER;

    fn parse(word: &str) -> Result<PerMille, String> {
        let per_mille = word.parse().or_else(|_| Share::parse(word).map(|share| share.0))?;
        Ok(PerMille(per_mille.min(1000)))
    }

    fn text(&self) -> String {
        Share(self.0).text()
    }
}

macro_rules! stored_as_number {
    ($($type:ident),+) => {$(
        impl From<u64> for $type {
            fn from(number: u64) -> $type {
                $type(number)
            }
        }

        impl From<$type> for u64 {
            fn from(value: $type) -> u64 {
                value.0
            }
        }
    )+};
}

stored_as_number!(Size, PerMille);

/// A decimal number times `unit`, rounded down.
fn scaled(number: &str, unit: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    u64::try_from(digits.checked_mul(unit.into())? / divisor).ok()
}

/// Permissions of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rights {
    /// Read and write all keys.
    All,
    /// Only read.
    Reading,
}

/// A set of host names. A machine's first host name is its own, such as `n1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hosts(u64);

impl Hosts {
    /// Hosts are counted from zero.
    pub(crate) fn of(hosts: impl IntoIterator<Item = usize>) -> Hosts {
        Hosts(hosts.into_iter().fold(0, |set, host| set | 1 << host))
    }

    pub(crate) fn contains(self, host: usize) -> bool {
        self.0 >> host & 1 == 1
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = usize> {
        (0..u64::BITS as usize).filter(move |host| self.contains(*host))
    }
}

impl fmt::Display for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            &Vec::from_iter(self.iter().map(|host| Target::Member(host + 1).to_string())).join(","),
        )
    }
}

impl Value for Hosts {
    const PLACEHOLDER: &'static str = "HOSTS";

    fn parse(word: &str) -> Result<Hosts, String> {
        let hosts = word.split(',').map(|name| match Target::parse(name) {
            Ok(Target::Member(number @ ..=64)) => Ok(number - 1),
            _ => Err(format!("{word:?} is not a list of hosts such as n1,n2,n4")),
        });
        hosts.collect::<Result<Vec<_>, _>>().map(Hosts::of)
    }

    fn text(&self) -> String {
        self.to_string()
    }
}

/// The target of an action, resolved when the action is carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The leader of the highest term, if there is one.
    Leader,
    /// The first running member that is not the leader.
    Follower,
    /// All members except the leader.
    Others,
    /// All members.
    All,
    /// The member with this number, counted from one.
    Member(usize),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Leader => write!(f, "leader"),
            Target::Follower => write!(f, "follower"),
            Target::Others => write!(f, "others"),
            Target::All => write!(f, "all"),
            Target::Member(number) => write!(f, "n{number}"),
        }
    }
}

impl Target {
    /// The members that it means, counted from zero.
    pub(crate) fn resolve(
        self,
        machines: usize,
        leader: Option<usize>,
        runs: impl Fn(usize) -> bool,
    ) -> Vec<usize> {
        let mut others = (0..machines).filter(|at| Some(*at) != leader);
        match self {
            Target::Leader => leader.into_iter().collect(),
            Target::Follower => others.find(|at| runs(*at)).into_iter().collect(),
            Target::Others => others.collect(),
            Target::All => (0..machines).collect(),
            Target::Member(number) => (0..machines).filter(|at| at + 1 == number).collect(),
        }
    }
}

impl Value for Target {
    const PLACEHOLDER: &'static str = "MEMBERS";

    fn parse(word: &str) -> Result<Target, String> {
        let member = || word.strip_prefix('n')?.parse().ok().filter(|number| *number > 0);
        match word {
            "leader" => Ok(Target::Leader),
            "follower" => Ok(Target::Follower),
            "others" | "followers" => Ok(Target::Others),
            "all" => Ok(Target::All),
            _ => member().map(Target::Member).ok_or_else(|| {
                format!("{word:?} is not a member: use leader, follower, others, all, n1, n2, ...")
            }),
        }
    }

    fn text(&self) -> String {
        self.to_string()
    }

    fn target(&self) -> Option<Target> {
        Some(*self)
    }
}

impl Value for Rights {
    const PLACEHOLDER: &'static str = "RIGHTS";

    fn parse(word: &str) -> Result<Rights, String> {
        match word {
            "all" => Ok(Rights::All),
            "reading" => Ok(Rights::Reading),
            _ => Err(format!("{word:?} is not a permission: use all or reading")),
        }
    }

    fn text(&self) -> String {
        String::from(match self {
            Rights::All => "all",
            Rights::Reading => "reading",
        })
    }
}
