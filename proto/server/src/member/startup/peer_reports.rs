//! Asks the other members what they know of one that starts without a log.

use crate::member::config::{Config, InitialMembership};
use crate::member::links::member_list::ask_at;
use keel_core::members::Member;
use keel_core::startup::{AskedPeer, InitialFlags, InitialMode, ListReport, StartPhase};
use keel_host::Host;
use std::collections::VecDeque;
use std::time::Duration;

pub(super) fn initial_flags(config: &Config) -> InitialFlags {
    let mode = match config.initial {
        InitialMembership::New => InitialMode::New,
        InitialMembership::Existing => InitialMode::Existing,
        InitialMembership::Alone => InitialMode::Forced,
    };
    let (cluster, advertised) = (config.cluster.clone(), config.advertise_peer_urls.clone());
    InitialFlags { mode, cluster, me: config.node.id, advertised }
}

/// Asks every other member that the flags name, and every one that those list beside this member. During a repair
/// the lists lack it for a while.
pub(super) async fn ask_all<H: Host>(
    host: &H,
    config: &Config,
    phase: StartPhase,
) -> Vec<AskedPeer> {
    let (flags, is_repair) = (initial_flags(config), phase != StartPhase::Probing);
    let at = |url: &String| Member { peer_urls: vec![url.clone()], ..Member::default() };
    let named = config.cluster.members.values().cloned().chain(config.repair_from.iter().map(at));
    let (mut unasked, mut asked) = (VecDeque::from_iter(named), Vec::<AskedPeer>::new());
    while let Some(member) = unasked.pop_front() {
        let shares_url = |urls: &[String]| urls.iter().any(|url| member.peer_urls.contains(url));
        let is_asked = asked.iter().any(|(other, _)| shares_url(&other.peer_urls));
        if is_asked || flags.is_me(&member) || shares_url(&flags.advertised) {
            continue;
        }
        let report = ask(host, config, &member).await;
        let list = report.as_ref().and_then(|report| report.list.as_ref());
        let with_me =
            list.filter(|list| is_repair || list.members.values().any(|it| flags.is_me(it)));
        unasked.extend(with_me.into_iter().flat_map(|list| list.members.values().cloned()));
        asked.push((member, report));
    }
    if is_repair {
        // Its own URL may lead to another machine, which still runs as this member.
        let me = Member { peer_urls: flags.advertised, ..Member::default() };
        asked.extend(ask(host, config, &me).await.map(|report| (me, Some(report))));
    }
    asked
}

/// Asks a member at each of its peer URLs until it responds.
async fn ask<H: Host>(host: &H, config: &Config, member: &Member) -> Option<ListReport> {
    let timeout = config.node.election + Duration::from_secs(1);
    for url in &member.peer_urls {
        // One that has not replayed its log yet has nothing to report.
        if let Some(report) = ask_at(host, url, timeout).await
            && (report.log.is_some() || report.list.iter().any(|it| !it.members.is_empty()))
        {
            return Some(report);
        }
    }
    None
}
