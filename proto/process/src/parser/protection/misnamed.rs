//! Refuses a key or a variable that sets nothing, and was meant to protect.
//!
//! Files and environments hold many names that are not for etcd, so only these count: a name that is one small slip
//! away from that of a protecting setting, and any key within a section for TLS.

use super::{decides_admission, is_missed};
use crate::parser::file::IdleKey;
use crate::parser::flags::{CLIENT_NAMES, CLIENTS, FILE_ONLY, Flag, Kind, Options, PEERS, flags};
use crate::parser::values::{is_blank, switch};
use keel_host::settings::SettingError;

/// The sections of a file that hold nothing but TLS.
const TLS_SECTIONS: [&str; 4] = [CLIENTS, PEERS, "ClientTLSInfo", "PeerTLSInfo"];

/// Names that no flag has, and that people expect from those of the peers' flags, or from Kubernetes.
const EXPECTED_NAMES: [(&str, &str); 2] =
    [("client-cert-allowed-cn", CLIENT_NAMES), ("client-ca-file", flag!("trusted-ca-file"))];

/// How the names of keel's own protections begin. Nothing else shows that one of them is off.
const OWN_FEATURES: [&str; 4] = ["autopilot-", "shadow-", "archive-recipients", "archive-identity"];

/// The value of a name that lacks its `file` is likely the password itself, so renaming it would not do.
const SAVE_PASSWORD: &str = "keep the password in a file, and name that in";

/// How a name differs from the right one, the likeliest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Slip {
    /// In the case of its letters, in what stands between them, or only in its place.
    Form,
    OneLetter,
    /// It has one word more or fewer, not counting one such as `file` at its end.
    OneWord,
    TwoLetters,
}

pub(super) fn refuse(options: &Options) -> Result<(), SettingError> {
    let settings = &options.written;
    for key in settings.idle_keys() {
        if let Some(why) = fault_of_key(options, key)? {
            return Err(SettingError::new(format!("{} {why}", settings.place_of_key(&key.place))));
        }
    }
    for (name, value) in settings.idle_variables() {
        let Some(flag) = meant_by_variable(name) else { continue };
        let value = value.to_string_lossy();
        // A client's ETCD_CLIENT_CERT, which has a path, is no attempt at ETCD_CLIENT_CERT_AUTH.
        let fits = flag.kind != Kind::Switch || switch(&value).is_some();
        let has_its_file = flag.name == flag!("config-file") && settings.has_file();
        if fits && !has_its_file && asks_for_change(flag, &value) && is_missed(options, flag)? {
            let remedy = match flag.name {
                _ if settings.has_file() => {
                    format!("set {} in the configuration file", settings.spelling(flag.name))
                }
                _ if names_password_file(flag) => format!("{SAVE_PASSWORD} {}", flag.variable()),
                CLIENT_NAMES => format!("write it as {CLIENT_NAMES} in a configuration file"),
                _ => format!("rename it to {}", flag.variable()),
            };
            let line = format!("the variable {name:?} would be ignored: {remedy}, or unset it");
            return Err(SettingError::new(line));
        }
    }
    Ok(())
}

/// What is wrong with a key, and what to do.
fn fault_of_key(options: &Options, key: &IdleKey) -> Result<Option<String>, SettingError> {
    let keys = &key.place.keys;
    let is_of_tls =
        |section: &String| TLS_SECTIONS.iter().any(|tls| letters(section, tls).is_some());
    let is_in_tls_section = keys.len() > 1 && is_of_tls(&keys[0]);
    if key.is_in_template && !is_in_tls_section {
        return Ok(None);
    }
    let text = key.text.as_deref();
    let meant = meant_by_key(keys);
    if meant.is_empty() {
        // Programs that write all of etcd's structure leave many fields at zero.
        let is_zero = text.is_some_and(|text| switch(text) == Some(false));
        let why = "would be ignored, and may be meant to protect a port: correct it, or remove it";
        return Ok((is_in_tls_section && !is_zero).then(|| why.into()));
    }
    let Some(flag) = first_missed(options, &meant, text)? else { return Ok(None) };
    Ok(Some(match (key.is_known, flag.name) {
        (true, _) => {
            "would be ignored: write each key and section once, in the first document".into()
        }
        (_, "config-file") => "would be ignored: a file cannot name another one".into(),
        (_, name) if names_password_file(flag) => {
            format!("would be ignored: {SAVE_PASSWORD} {name}, or remove it")
        }
        _ => format!("would be ignored: write it as {}, or remove it", flag.keys().join(".")),
    }))
}

/// A key that has lost its indentation may be of either port. It is surely not of one that has no certificate.
fn first_missed(
    options: &Options,
    meant: &[&'static Flag],
    text: Option<&str>,
) -> Result<Option<&'static Flag>, SettingError> {
    let has_certificate = |flag: &Flag| match flag.keys()[0] {
        CLIENTS => options.cert_file.is_some(),
        PEERS => options.peer_cert_file.is_some(),
        _ => false,
    };
    let others = meant.iter().skip(1).filter(|flag| has_certificate(flag));
    for flag in meant.first().into_iter().chain(others) {
        if text.is_none_or(|text| asks_for_change(flag, text)) && is_missed(options, flag)? {
            return Ok(Some(flag));
        }
    }
    Ok(None)
}

fn names_password_file(flag: &Flag) -> bool {
    flag.name.ends_with("password-file")
}

fn asks_for_change(flag: &Flag, text: &str) -> bool {
    let text = match (flag.kind, switch(text)) {
        (Kind::Switch, Some(is_on)) => &is_on.to_string(),
        _ => text,
    };
    !is_blank(text) && text != flag.default
}

fn meant_by_variable(name: &str) -> Option<&'static Flag> {
    let words = words(name);
    let (prefix, words) = words.split_first()?;
    // Other prefixes, such as ETCDCTL, are those of other programs. Kubernetes adds variables for each Service.
    if prefix != "etcd" || words.iter().any(|word| word == "port" || word == "service") {
        return None;
    }
    let name = words.join("-");
    let slips =
        flags().chain(FILE_ONLY).filter_map(|flag| Some((slip_of_flag(&name, flag)?, flag)));
    slips.min_by_key(|(slip, _)| *slip).map(|(_, flag)| flag)
}

/// A key may be written by its flag's name, by its own in another section, or with dots for its sections. Returns all
/// flags that it is equally near, the likeliest first.
fn meant_by_key(keys: &[String]) -> Vec<&'static Flag> {
    let Some((key, sections)) = keys.split_last() else { return Vec::new() };
    let section = sections.first().map(|section| squeezed(section)).unwrap_or_default();
    let is_of_other_port = |flag: &Flag| match flag.name.starts_with("peer-") {
        true => section.starts_with("client"),
        false => {
            let is_of_clients = flag.keys()[0] == CLIENTS || flag.name.starts_with("client-");
            section.starts_with("peer") && is_of_clients
        }
    };
    let rank = |flag: &Flag| {
        let right = flag.keys();
        let whole = (squeezed(&keys.concat()) == squeezed(&right.concat())).then_some(Slip::Form);
        let slips = [whole, slip_of_flag(key, flag), slip(key, right.last()?, flag)];
        slips.into_iter().zip(0..).filter_map(|(slip, order)| Some((slip?, order))).min()
    };
    let candidates = flags().chain(FILE_ONLY).filter(|flag| !is_of_other_port(flag));
    let mut ranked = Vec::from_iter(candidates.filter_map(|flag| Some((rank(flag)?, flag))));
    ranked.sort_by_key(|(rank, _)| *rank);
    let nearest = ranked.chunk_by(|((one, _), _), ((other, _), _)| one == other).next();
    nearest.into_iter().flatten().map(|(_, flag)| *flag).collect()
}

/// How a name differs from that of a flag, or from one that people expect for it.
fn slip_of_flag(written: &str, flag: &Flag) -> Option<Slip> {
    let by_name = slip(written, flag.name, flag);
    let expected = EXPECTED_NAMES.iter().find(|(_, meant)| *meant == flag.name);
    by_name.into_iter().chain(expected.and_then(|(name, _)| slip(written, name, flag))).min()
}

/// How a name differs from one that is right for a flag, if it is near enough to be meant as that.
fn slip(written: &str, right: &str, flag: &Flag) -> Option<Slip> {
    let by_word = is_near_in_words(&words(written), &words(right), flag);
    [letters(written, right), by_word.then_some(Slip::OneWord)].into_iter().flatten().min()
}

/// The names of the flags that decide who gets in, and of keel's own, are long and hard to remember. One of keel's own
/// needs its first word: Bitnami's image has a variable `ETCD_ROOT_PASSWORD`.
fn is_near_in_words(written: &[String], right: &[String], flag: &Flag) -> bool {
    let is_own = OWN_FEATURES.iter().any(|start| flag.name.starts_with(start));
    if !(decides_admission(flag) || is_own && written.first() == right.first()) {
        return false;
    }
    let (written_stem, right_stem) = (stem(written), stem(right));
    written_stem == right_stem
        || is_one_word_off(&written_stem, &right_stem)
        || is_one_word_off(written, right)
}

/// The words of a name in the singular, without a last one that only says that the value is a path.
fn stem(words: &[String]) -> Vec<String> {
    let singular = |word: &String| word.strip_suffix('s').unwrap_or(word).to_owned();
    let mut stem = Vec::from_iter(words.iter().map(singular));
    stem.pop_if(|last| ["file", "path"].contains(&last.as_str()));
    stem
}

/// The shorter a name, the more others are near it by chance.
fn letters(written: &str, right: &str) -> Option<Slip> {
    let right = squeezed(right);
    match (strsim::osa_distance(&squeezed(written), &right), right.len()) {
        (0, _) => Some(Slip::Form),
        (1, 6..) => Some(Slip::OneLetter),
        (2, 13..) => Some(Slip::TwoLetters),
        _ => None,
    }
}

fn is_one_word_off(one: &[String], other: &[String]) -> bool {
    let (short, long) = if one.len() < other.len() { (one, other) } else { (other, one) };
    let without = |at: usize| long[..at].iter().chain(&long[at + 1..]);
    short.len() >= 2 && (0..long.len()).any(|at| without(at).eq(short))
}

/// The runs of letters and digits in a name, in lower case.
fn words(name: &str) -> Vec<String> {
    let words = name.split(|letter: char| !letter.is_alphanumeric());
    words.filter(|word| !word.is_empty()).map(str::to_lowercase).collect()
}

fn squeezed(name: &str) -> String {
    words(name).concat()
}
