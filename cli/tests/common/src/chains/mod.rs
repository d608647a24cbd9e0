//! Chains of certificates from a short text, with defects that no library would write, and the verdicts
//! of servers and tools on them. `table.txt` shows the language.

mod draft;
mod verdicts;

pub use verdicts::{Ports, tool_trusts};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use draft::Draft;
use keel_sim::internal::random::Random;
use rcgen::KeyPair;

/// A line of the table.
#[derive(Clone, Copy)]
pub struct Row {
    /// `takes`, `refuses`, `malformed` or `stricter`.
    pub verdict: &'static str,
    /// The chain.
    pub text: &'static str,
}

/// The rows that have one of these verdicts.
pub fn rows(verdicts: &[&str]) -> Vec<Row> {
    let lines = include_str!("table.txt").lines().filter_map(|line| line.split_once(' '));
    let rows = lines.map(|(verdict, text)| Row { verdict, text: text.trim() });
    rows.filter(|row| verdicts.contains(&row.verdict)).collect()
}

/// The text of a chain with the words of several rows, most of which are taken by themselves.
pub fn random_text(seed: u64) -> String {
    let mut random = Random::stream(seed, "chain");
    let mut below = |bound: usize| random.below(bound as u64) as usize;
    let mut pools = [rows(&["takes"]), rows(&["takes", "refuses"])];
    // Go 1.27 refuses every IPv4-mapped address. Without a constraint keel takes it, as etcd's releases do.
    pools[1].retain(|row| !row.text.contains("::ffff:"));
    let mut levels = vec![String::from("."); 2 + below(4)];
    let last = levels.len() - 1;
    for pool in [&pools[0], &pools[0], &pools[1]].into_iter().skip(below(2)) {
        let words: Vec<&str> = pool[below(pool.len())].text.split('|').collect();
        let [leaf, intermediates @ .., root] = &words[..] else { continue };
        levels[0] += &format!(" {leaf}");
        levels[last] += root;
        let first = below(last);
        for (level, words) in levels[1..last].iter_mut().skip(first / 2).zip(intermediates) {
            *level += words;
        }
    }
    levels.join(" | ")
}

/// The side of the handshake that shows a chain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It connects.
    Client,
    /// It listens.
    Server,
}

/// A chain with its key.
pub struct Chain {
    /// What it was made from.
    pub text: String,
    /// What is shown in a handshake, the leaf first.
    sent: Vec<Vec<u8>>,
    key: KeyPair,
    /// What the other side trusts, in PEM.
    roots: String,
}

impl Chain {
    /// Makes a chain. The number keeps its names apart from those of others in one trusted file.
    pub fn new(text: &str, number: usize, role: Role) -> Chain {
        let levels: Vec<&str> = text.split('|').collect();
        let mut drafts: Vec<Draft> = Vec::new();
        for (height, words) in levels.iter().enumerate().rev() {
            let mut draft = Draft::usual(&format!("{number}.{height}"), height > 0, drafts.last());
            words.split_whitespace().for_each(|word| draft.change(word, role));
            drafts.push(draft);
        }
        let roots = drafts[0].certificates(&drafts[0]);
        let below = drafts.windows(2).rev().flat_map(|pair| pair[1].certificates(&pair[0]));
        let sent = if drafts.len() == 1 { roots.clone() } else { below.collect() };
        let key = drafts.pop().expect("a leaf").key;
        Chain {
            text: text.to_owned(),
            sent,
            key,
            roots: roots.iter().map(|root| pem(root)).collect(),
        }
    }
}

fn pem(certificate: &[u8]) -> String {
    let text = STANDARD.encode(certificate);
    format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
}
