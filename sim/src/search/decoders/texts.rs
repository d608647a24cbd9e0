//! Texts: member lists and hashes from peers, URLs, file names, and scenarios of the simulator.

use super::Decoder;
use super::state::cluster;
use crate::language::{Level, Scenario};
use bytes::Bytes;
use keel_core::members::Cluster;
use keel_core::storage::disk::File;
use keel_server::peer::corruption;
use keel_wire::files::wal;
use keel_wire::messages::{members, urls};

pub(super) const TEXTS: Decoder = Decoder {
    name: "texts",
    what: "HTTP pages of peers, URLs, file names, scenarios of the simulator",
    seeds,
    read,
};

fn seeds() -> Vec<Vec<u8>> {
    let cluster = cluster();
    let (id, member) = cluster.members.first_key_value().expect("there is one");
    let hashes = r#"{"header":{"revision":4},"hash":7,"compact_revision":-1,"hash_revision":4}"#;
    [
        members::list(&cluster),
        members::member_json(*id, member),
        String::from(hashes),
        String::from("http://127.0.0.1:2379/"),
        File::Segment(0xa1).name(),
        wal::name(3, 0xabc),
        Scenario::draft(Level::Core, 3).to_string(),
        Scenario::draft(Level::World, 5).to_string(),
    ]
    .iter()
    .zip(0..)
    .map(|(text, which)| [&[which], text.as_bytes()].concat())
    .collect()
}

fn read(input: &[u8]) {
    let Some((which, bytes)) = input.split_first() else { return };
    match which % 8 {
        0 => {
            if let Some(members) = members::parse_list(bytes) {
                let cluster = Cluster { members, ..Cluster::default() };
                let again = members::parse_list(members::list(&cluster).as_bytes());
                assert_eq!(again, Some(cluster.members));
            }
        }
        1 => {
            if let Some((id, member, false)) = members::parse(bytes) {
                let again = members::parse(members::member_json(id, &member).as_bytes());
                assert_eq!(again, Some((id, member, false)));
            }
        }
        2 => drop(corruption::read(&Bytes::copy_from_slice(bytes))),
        _ => text(*which % 8, &String::from_utf8_lossy(bytes)),
    }
}

fn text(which: u8, text: &str) {
    match which {
        3 => {
            if let Ok(url) = urls::normalize_url(text) {
                assert_eq!(urls::normalize_url(&url).as_ref(), Ok(&url));
            }
        }
        4 => {
            if let Some(file) = File::parse(text) {
                assert_eq!(file.name(), text);
            }
        }
        5 => {
            if let Some((sequence, index)) = wal::parse_name(text) {
                assert!(wal::name(sequence, index).eq_ignore_ascii_case(text));
            }
        }
        _ => {
            if let Ok(scenario) = Scenario::parse(text) {
                assert_eq!(Scenario::parse(&scenario.to_string()), Ok(scenario));
            }
        }
    }
}
