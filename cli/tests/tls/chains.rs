//! The verdicts on the chains in `common/src/chains/table.txt`. `peers/chains.rs` asks a real etcd
//! for them.

use keel_testing::chains::{Chain, Ports, Role, Row, rows, tool_trusts};
use keel_testing::{ours, program};

#[test]
fn the_ports_for_clients_and_peers_take_the_chains_that_the_table_says() {
    let rows = rows(&["takes", "refuses", "stricter"]);
    let chain = |(number, row): (usize, &Row)| Chain::new(row.text, number, Role::Client);
    let chains: Vec<Chain> = rows.iter().enumerate().map(chain).collect();
    let ports = Ports::start(&ours(), &chains);
    for port in [&ports.client, &ports.peer] {
        let all = rows.iter().zip(&chains);
        let wrong = all.filter(|(row, chain)| ports.takes(port, chain) != (row.verdict == "takes"));
        assert_eq!(wrong.map(|(row, _)| row.text).collect::<Vec<_>>(), [""; 0]);
    }
}

#[test]
fn a_tool_holds_servers_to_the_same_rules() {
    let malformed = rows(&["malformed"]).into_iter().map(|row| (row.text, false));
    let others = [
        ("purposes=this | . | .", true),
        ("purposes=opposite | .", false),
        (". | usage=0780 | .", false),
        // It names no host.
        ("version=1 | .", false),
    ];
    for (text, is_trusted) in malformed.chain(others) {
        let chain = Chain::new(text, 0, Role::Server);
        assert_eq!(tool_trusts(&program("etcdctl"), &chain), is_trusted, "{text}");
    }
}
