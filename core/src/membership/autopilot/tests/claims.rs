//! Which of several machines holds the URL of member 3.

use super::*;
use core::net::IpAddr;

/// Each process is `SECONDS ADDRESS MEMBER STAGE`, and calls once a second. Returns what the last one is last told.
fn verdict(processes: &[&str]) -> &'static str {
    let (mut claims, mut told) =
        (Claims::new(Duration::from_secs(3), Duration::from_secs(1)), None);
    claims.observe(&survey("leader voter voter", 1, 3));
    for second in 0..100 {
        for (process, line) in (1..).zip(processes) {
            let numbers =
                Vec::from_iter(line.split([' ', '-']).filter_map(|it| it.parse::<u8>().ok()));
            let [from, until, address, member] = numbers[..] else {
                panic!("four numbers: {line}")
            };
            let stage = match line.rsplit(' ').next() {
                Some("runs") => ClaimStage::Running,
                Some("starts") => ClaimStage::Starting,
                _ => ClaimStage::Withdrawn,
            };
            if (from..=until).contains(&second) {
                let (address, member) =
                    (Some(IpAddr::from([10, 0, 0, address])), NodeId(member.into()));
                let claim = Claim { url: url(3), address, process: Some(process), member, stage };
                told = claims.hear(Instant(0).after(Duration::from_secs(second.into())), claim);
            }
        }
    }
    told.map_or("holds", |it| if it.is_proven { "has lost" } else { "waits" })
}

#[test]
fn two_machines_with_one_url_do_not_take_turns() {
    for (what, processes, expected) in [
        ("a restart", &["0-9 1 3 runs", "10-10 1 3 starts"][..], "holds"),
        ("a new address", &["0-9 1 3 runs", "10-11 2 3 starts"], "waits"),
        ("the same, later", &["0-9 1 3 runs", "10-12 2 3 starts"], "holds"),
        ("one late call", &["20-20 1 3 runs", "10-20 2 3 starts"], "waits"),
        ("one instant", &["0-0 1 3 starts", "0-0 2 3 starts"], "waits"),
        ("a copy", &["0-20 1 3 runs", "10-20 2 3 starts"], "has lost"),
        ("a copy behind one proxy", &["0-20 1 3 runs", "10-20 1 3 runs"], "has lost"),
        ("the original restarts", &["10-30 2 3 withdrew", "30-30 1 3 starts"], "holds"),
        ("the listed member", &["0-20 2 9 runs", "20-20 1 3 starts"], "holds"),
        ("a new host", &["0-20 1 3 runs", "10-20 2 9 starts"], "has lost"),
    ] {
        assert_eq!(verdict(processes), expected, "{what}");
    }
}

#[test]
fn a_restart_at_a_new_address_does_not_wait_for_a_process_that_has_hung_up() {
    let claim = |process, address: Option<u8>, stage| {
        let address = address.map(|it| IpAddr::from([10, 0, 0, it]));
        Claim { url: url(3), address, process: Some(process), member: NodeId(3), stage }
    };
    // A process also closes its connections when it begins to run.
    for (answered_as, calls_again, waits) in [
        (ClaimStage::Running, false, false),
        (ClaimStage::Running, true, true),
        (ClaimStage::Starting, false, true),
    ] {
        let mut claims = Claims::new(Duration::from_secs(3), Duration::from_secs(1));
        let call = claim(1, Some(1), ClaimStage::Running);
        claims.hear(Instant(0), claim(1, None, answered_as));
        claims.hear(Instant(1), call.clone());
        claims.on_hang_up(&url(3));
        if calls_again {
            claims.hear(Instant(2), call);
        }
        let contest = claims.hear(Instant(3), claim(2, Some(2), ClaimStage::Starting));
        assert_eq!(contest.is_some(), waits, "{answered_as:?}, {calls_again}");
    }
}

#[test]
fn the_list_of_its_peers_vouches_to_an_empty_member_for_a_plain_one_of_their_cluster() {
    for (places, is_vouched_for) in [
        ("lost leader voter=0", true),
        ("lost leader voter+foreign=0", false),
        ("lost leader unlisted=0", false),
        ("lost leader voter", false),
        ("voter leader voter=0", false),
    ] {
        let (mut claims, mut survey) =
            (Claims::new(Duration::from_secs(3), Duration::from_secs(1)), survey(places, 1, 2));
        let third = survey.reports.remove(&url(3)).expect("it answers");
        claims.observe(&survey);
        assert_eq!(claims.vouches_for(survey.own(), &url(3), &third), is_vouched_for, "{places}");
    }
}
