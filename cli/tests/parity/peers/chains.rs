//! Chains of certificates: a real etcd decides which are taken. `KEEL_SEED=N` begins the random ones
//! at another seed.

use crate::with_peers;
use keel_testing::chains::{Chain, Ports, Role, random_text, rows, tool_trusts};
use keel_testing::{ours, program};

fn chains(texts: impl Iterator<Item = impl AsRef<str>>, role: Role) -> Vec<Chain> {
    texts.enumerate().map(|(number, text)| Chain::new(text.as_ref(), number, role)).collect()
}

fn random_texts(count: usize) -> impl Iterator<Item = String> {
    let first =
        std::env::var("KEEL_SEED").map_or(0, |seed| seed.parse().expect("KEEL_SEED is a number"));
    (first..).take(count).map(random_text)
}

/// Asserts that the verdicts of keel and etcd are equal, and that both kinds occur.
fn assert_alike(chains: &[Chain], verdicts: impl Fn(&Chain) -> [bool; 2]) {
    let verdicts: Vec<_> = chains.iter().map(|chain| (verdicts(chain), &chain.text)).collect();
    let different: Vec<_> = verdicts.iter().filter(|([ours, theirs], _)| ours != theirs).collect();
    assert!(different.is_empty(), "whether keel and etcd take them: {different:#?}");
    let taken = verdicts.iter().filter(|([ours, _], _)| *ours).count();
    assert!((chains.len() / 10..chains.len() * 9 / 10).contains(&taken), "{taken} are taken");
}

#[test]
fn the_table_has_etcds_verdicts() {
    with_peers(async |peers| {
        let table = rows(&["takes", "refuses", "stricter"]);
        let all = chains(table.iter().map(|row| row.text), Role::Client);
        let ports = Ports::start(&peers.etcd, &all);
        let wrong = table.iter().zip(&all);
        let wrong = wrong
            .filter(|(row, chain)| ports.takes(&ports.client, chain) == (row.verdict == "refuses"));
        assert_eq!(wrong.map(|(row, _)| row.text).collect::<Vec<_>>(), [""; 0]);
        for chain in chains(rows(&["malformed"]).iter().map(|row| row.text), Role::Server) {
            assert!(!tool_trusts(&peers.etcdctl, &chain), "{}", chain.text);
        }
    });
}

#[test]
fn servers_of_both_kinds_take_the_same_random_chains() {
    with_peers(async |peers| {
        let all = chains(random_texts(200), Role::Client);
        let servers = [&ours(), &peers.etcd].map(|binary| Ports::start(binary, &all));
        assert_alike(&all, |chain| {
            servers.each_ref().map(|ports| ports.takes(&ports.client, chain))
        });
    });
}

#[test]
fn tools_of_both_kinds_trust_the_same_random_chains() {
    with_peers(async |peers| {
        let tools = [&program("etcdctl"), &peers.etcdctl];
        let all = chains(random_texts(40), Role::Server);
        assert_alike(&all, |chain| tools.map(|tool| tool_trusts(tool, chain)));
    });
}
