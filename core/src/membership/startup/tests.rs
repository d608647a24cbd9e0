//! Whole starts as tables: the flags, what the driver finds in turn, and what the start does.

use super::evidence::Past;
use super::*;
use crate::basics::{Index, NodeId, Rng, Term};
use crate::command::Member;
use crate::membership::autopilot::{
    Fence, MemberStage, QuarantineReason, Report, Running, Signs, Survey,
};
use crate::storage::disk::REPAIR_ADVICE;
use crate::storage::wal::LogOwner;
use crate::store::Cluster;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};
use core::fmt::Debug;
use core::pin::pin;
use core::task::{Context, Waker};

const CLUSTER: u64 = 7;
const ME: NodeId = NodeId(1);
const SEED: u64 = 1;
const DRAWN: Vacancy =
    Vacancy { id: NodeId(99), has_served: false, has_void_files: false, place: None };

const PLACE: Place = Place { cluster: CLUSTER, is_learner: false, is_advertised: true };
const REJOIN: Vacancy = Vacancy { has_served: true, place: Some(PLACE), ..DRAWN };
const CONTRADICTED: StartStage =
    StartStage::Contradicted { by: NodeId(2), reason: QuarantineReason::Outdated };

fn fenced(has_forked: bool) -> StartStage {
    StartStage::Fenced(Fence { by: NodeId(3), has_forked })
}

fn has(words: &str, word: &str) -> bool {
    words.split([' ', '+']).any(|one| one == word)
}

fn url(id: u64) -> String {
    format!("http://m{id}")
}

/// The members from 1 to `size`, as a peer with these properties lists them.
fn cluster(words: &str, size: u64) -> Cluster {
    let is = |what: &str, id: u64| has(words, &format!("{what}{id}"));
    let members = (1..=size).filter(|id| !is("without", *id) && !is("removed", *id)).map(|id| {
        let client_urls = Vec::from_iter(is("served", id).then(|| url(id)));
        let is_unnamed = is("added", id) || is("founding", id);
        let name = if is_unnamed { String::new() } else { format!("m{id}") };
        let (peer_urls, learner) = (vec![url(id)], is("learner", id));
        let id = match id {
            _ if is("drawn", id) => DRAWN.id,
            _ if is("new", id) => draw_id(&mut Rng::new(SEED)),
            _ if is("founding", id) => draw_id(&mut Rng::new(77)),
            _ if is("successor", id) => NodeId(50),
            _ => NodeId(id),
        };
        (id, Member { name, peer_urls, client_urls, learner })
    });
    let removed = (is("removed", 1) || is("successor", 1)).then_some(ME).into_iter().collect();
    let id = CLUSTER + u64::from(has(words, "foreign"));
    Cluster { id, members: members.collect(), removed, ..Cluster::default() }
}

fn initial(words: &str, size: u64) -> InitialFlags {
    let mode = match words {
        _ if has(words, "existing") => InitialMode::Existing,
        _ if has(words, "force") => InitialMode::Forced,
        _ => InitialMode::New,
    };
    InitialFlags { mode, cluster: cluster("", size), me: ME, advertised: vec![url(1)] }
}

/// The answers of the members from 2 on, in etcd's protocol. After a `/` comes the answer at this member's own URL.
fn reports(answers: &str) -> Vec<AskedPeer> {
    let (peers, own) = answers.split_once(" / ").unzip();
    let peers = peers.unwrap_or(answers);
    let size = peers.split(' ').count() as u64 + 1;
    let report = |words| match words {
        "silent" => None,
        "empty" => Some(ListReport { log: Some(LogState::Empty), list: None }),
        "repairing" => Some(ListReport { log: Some(LogState::Repairing), list: None }),
        _ => {
            let log = (!has(words, "etcd")).then_some(LogState::Running {
                term: Term(if has(words, "campaigned") { 4 } else { 1 }),
                commit: Index(size + u64::from(has(words, "committed"))),
                was_led: has(words, "led"),
            });
            Some(ListReport { log, list: Some(cluster(words, size)) })
        }
    };
    let listed = cluster("", size).members;
    let members = listed.values().cloned().cycle().skip(1);
    members.zip(peers.split(' ').chain(own).map(report)).collect()
}

/// The reports of three or more members, this one's first.
pub(super) fn survey(members: &str) -> Survey {
    let size = members.split(' ').count().max(3) as u64;
    let reports = members.split(' ').zip(1..).filter_map(|(words, nth)| {
        let (id, leader) = (NodeId(nth), if has(words, "led") { NodeId(2) } else { NodeId::NONE });
        let stage = match words {
            "silent" => return None,
            "damaged" => MemberStage::Damaged,
            "empty" | "emptied" => {
                MemberStage::Empty { id, has_served: words == "emptied", is_fetching: false }
            }
            _ => MemberStage::Running(Running {
                id,
                leader,
                cluster: cluster(words, size),
                last: (Term(2), Index(4)),
                applied: Index(if has(words, "ahead") { 5 } else { 0 }),
                ..Running::default()
            }),
        };
        let declared = (1..=3).map(url).filter(|_| !has(words, "etcd")).collect();
        Some((url(nth), Report { declared, stage }))
    });
    Survey { me: url(1), reports: reports.collect() }
}

fn directory(words: &str) -> (StartStage, DirContents, u64) {
    let has_void_files = has(words, "void");
    let stage = match words {
        _ if has(words, "repairing") => StartStage::Repairing,
        _ if has(words, "rejoining") => StartStage::Vacant(Vacancy { has_void_files, ..REJOIN }),
        _ if has(words, "contradicted") => CONTRADICTED,
        _ if has(words, "fenced") => fenced(has(words, "forked")),
        _ if has(words, "vacant") => StartStage::Vacant(Vacancy { has_void_files, ..DRAWN }),
        _ if has(words, "consent") => {
            StartStage::Consent { at: 100, copy: has(words, "copy").then_some(2) }
        }
        _ if has(words, "returning") => StartStage::Unquarantining { copy: 2 },
        _ if has(words, "recovering") => StartStage::Recovering { has_void_files },
        _ => StartStage::Settled,
    };
    let contents = match words {
        _ if has(words, "member") => DirContents::Member,
        _ if has(words, "etcd's") => DirContents::EtcdFiles,
        _ if has(words, "remnants") => DirContents::Remnants,
        _ => DirContents::Empty,
    };
    (stage, contents, if has(words, "late") { 111 } else { 110 })
}

/// Expects the calls of a line in a table, and answers with what that says.
struct ScriptedDriver<'a> {
    line: &'a str,
    steps: VecDeque<(&'a str, &'a str)>,
    /// Whether the member has listened, at each announcement of its files.
    listens: Vec<bool>,
}

/// The line has no further step.
struct EndOfLine;

impl<'a> ScriptedDriver<'a> {
    /// Returns what the call finds.
    fn call(&mut self, name: &str) -> Result<&'a str, EndOfLine> {
        let (expected, words) = self.steps.pop_front().ok_or(EndOfLine)?;
        assert_eq!(name, expected, "{} steps before the end of {}", self.steps.len(), self.line);
        Ok(words)
    }

    /// The table has a part of the call's argument, or says that it fails.
    fn call_with(&mut self, name: &str, argument: impl Debug) -> Result<(), EndOfLine> {
        let (words, text) = (self.call(name)?, format!("{argument:?}"));
        assert!(words == "fails" || text.contains(words), "{text}: {}", self.line);
        assert!(!text.contains(REPAIR_ADVICE), "{text}: {}", self.line);
        if words == "fails" { Err(EndOfLine) } else { Ok(()) }
    }
}

impl StartDriver for &mut ScriptedDriver<'_> {
    type Failure = EndOfLine;
    type Files = ();
    type Member = ();

    async fn inspect(&mut self) -> StartResult<Self, (StartStage, DirContents, u64)> {
        self.call("inspect").map(directory)
    }

    async fn read(&mut self) -> StartResult<Self, Result<FoundMember, FileDamage>> {
        Ok(match self.call("read")? {
            "damaged" => Err(FileDamage {
                cause: "a bad sector".into(),
                advises_repair: true,
                owner: Some(LogOwner { cluster: CLUSTER, id: ME, commit: Index(4) }),
            }),
            words => Ok(FoundMember {
                cluster: CLUSTER,
                id: ME,
                is_corrupt: words == "corrupt",
                is_removed: words == "removed",
                is_sole_voter: words == "sole",
                has_empty_log: words == "blank",
                has_foreign_files: false,
            }),
        })
    }

    fn record(&mut self, stage: StartStage) -> StartResult<Self> {
        self.call_with(if stage == StartStage::Settled { "settle" } else { "record" }, stage)
    }

    async fn quarantine(&mut self, reason: Option<QuarantineReason>) -> StartResult<Self> {
        self.call_with("quarantine", reason)
    }

    fn unquarantine(&mut self, copy: Option<u32>) -> StartResult<Self> {
        self.call_with("unquarantine", copy)
    }

    fn discard(&mut self) -> StartResult<Self> {
        self.call_with("discard", ())
    }

    async fn make_room(&mut self, _: &[&Cluster]) {}

    async fn fetch(&mut self, source: StateSource) -> Result<(), String> {
        let name = match source {
            StateSource::Bootstrap { backup: None, .. } => "bootstrap",
            StateSource::Bootstrap { .. } => "restore",
            StateSource::Join { .. } => "join",
        };
        self.call_with(name, source).map_err(|_| String::new())
    }

    async fn recover(&mut self, _: NodeId, _: u64) -> StartResult<Self> {
        self.call_with("recover", ())
    }

    async fn install(&mut self, (): ()) -> StartResult<Self> {
        self.call_with("install", ())
    }

    async fn enroll(&mut self) -> StartResult<Self, (NodeId, Option<Member>)> {
        Ok((ME, cluster(self.call("enroll")?, 3).members.remove(&ME)))
    }

    async fn ask_members(&mut self, _: bool) -> StartResult<Self, Vec<AskedPeer>> {
        Some(self.call("ask")?).filter(|it| !it.is_empty()).map(reports).ok_or(EndOfLine)
    }

    async fn survey(&mut self, _: &mut OperatorRequests) -> StartResult<Self, Surveyed> {
        let survey =
            Some(self.call("ask")?).filter(|it| !it.is_empty()).map(survey).ok_or(EndOfLine)?;
        Ok(Surveyed { survey, has_listened: true, elections: 0, signs: Signs::default() })
    }

    async fn list_backups(&mut self) -> Result<BackupListing, RestoreWait> {
        let own = match self.call("check-archive") {
            Ok("data") => vec![ArchivedCluster {
                span: Some(ArchivedSpan::default()),
                ..ArchivedCluster::default()
            }],
            Ok("none") => Vec::new(),
            _ => return Err(RestoreWait::Unreadable(BackupPlace::Own, String::new())),
        };
        Ok(BackupListing { own, source: Ok(None), time: core::time::Duration::MAX })
    }

    async fn propose(&mut self, proposal: RejoinProposal) -> Result<(), String> {
        self.call_with("propose", proposal).map_err(|_| String::new())
    }

    async fn announce(&mut self, _: Option<MemberStage>) {}

    async fn announce_member(&mut self, listens: bool) {
        self.listens.push(listens);
    }

    fn withdraw(&mut self, _: bool) {}

    fn warn(&mut self, text: &'static str, field: Option<(&'static str, &str)>) {
        assert!(!format!("{text} {field:?}").contains(REPAIR_ADVICE), "{}", self.line);
    }

    async fn wait(&mut self, reason: String) {
        let _ = self.call_with("wait", reason);
    }

    async fn wait_for_all(&mut self, missing: String) {
        self.wait(missing).await;
    }

    fn run(self, voted_until: Term) -> StartResult<Self> {
        self.call_with("run", voted_until)
    }

    fn refuse(self, why: StartRefusal) -> EndOfLine {
        let _ = self.call_with("refuse", why);
        EndOfLine
    }
}

/// Checks a line of the form `FLAGS | CALL(WHAT IT FINDS), ...`, which leaves out warnings and announcements.
fn play(line: &str) -> ScriptedDriver<'_> {
    let (flags, steps) = line.split_once('|').expect("two columns");
    let flags = StartFlags {
        initial: initial(flags, 3),
        has_autopilot: has(flags, "autopilot"),
        has_peers: !has(flags, "lone"),
        may_repair: has(flags, "repair"),
        may_bootstrap_alone: false,
        restore: RestorePolicy { may_restore: has(flags, "restore"), ..RestorePolicy::default() },
    };
    let steps = steps.split(',').map(|step| step.trim().trim_end_matches(')'));
    let steps = steps.map(|step| step.split_once('(').unwrap_or((step, ""))).collect();
    let mut driver = ScriptedDriver { line, steps, listens: Vec::new() };
    let context = &mut Context::from_waker(Waker::noop());
    assert!(pin!(start(&mut driver, flags, SEED)).poll(context).is_ready());
    assert_eq!(driver.steps, [], "{line}");
    driver
}

fn check(table: &str) {
    table.trim().replace(",\n", ",").lines().for_each(|line| drop(play(line)));
}

#[test]
fn with_etcds_flags_a_member_starts_as_etcd_does() {
    check(
        "
        new      | inspect(member), read(intact), run
        new      | inspect(member), read(corrupt), run
        new      | inspect(member), read(damaged), refuse(Damaged)
        new      | inspect(member), read(damaged), refuse(a bad sector)
        new      | inspect(member), read(damaged), refuse(advises_repair: true)
        new      | inspect(member repairing), refuse(RepairUnfinished)
        new      | inspect(empty), enroll(without1), read(intact), run
        existing | inspect(empty), enroll(served2), read(intact), run
        existing | inspect(empty), enroll(served1), refuse(Wiped)
        force    | inspect(member), read(intact), run
        force    | inspect(member), read(removed), refuse(Removed)
        force    | inspect(member), read(blank), refuse(NothingToForce)
        force    | inspect(empty), refuse(NothingToForce)
        ",
    );
}

#[test]
fn only_an_ordinary_start_listens_before_its_first_survey() {
    for (inspections, listens) in [
        ("member", true),
        ("member+consent+late), settle, inspect(member", true),
        ("member+consent), settle, inspect(member", false),
        ("member+consent+copy), settle, inspect(member", false),
        ("member+contradicted", false),
    ] {
        let line = format!("autopilot | inspect({inspections}), read(intact), ask");
        assert_eq!(play(&line).listens, [listens], "{inspections}");
    }
}

#[test]
fn a_cluster_knows_damaged_files_only_if_their_member_has_served_in_it() {
    let (begin, end) = ("inspect(member), read(damaged)", "record, quarantine, record");
    let removes = format!("{begin}, ask(served1 served1), {end}, propose");
    let (known, unknown) = ("join(heir_of: Some)", "join(heir_of: None)");
    let (added, surveyed) = ("ask(new1 new1)", "ask(empty new1 new1)");
    check(&format!(
        "
        repair    | {removes}, {added}, {known}
        repair    | {removes}, ask(removed1 removed1), propose, {added}, {known}
        repair    | {removes}, ask(led led), propose, wait, {added}, {unknown}
        repair    | {removes}, ask(served1 silent), wait, ask(removed1 removed1), propose, {added}, {unknown}
        repair    | {removes}, ask(removed1+without3 silent), wait, {added}, {unknown}
        repair    | {begin}, ask(led led), {end}, propose, {added}, {unknown}
        repair    | {begin}, ask(led+served1 silent), wait, ask(led led), {end}, propose, {added}, {unknown}
        repair    | {begin}, ask(led+served1 led), {end}, propose, {added}, {unknown}
        repair    | {begin}, ask(drawn1+served1 drawn1+served1), {end}, propose, {added}, {unknown}
        repair    | inspect(member), read(corrupt), ask(led+served1 led+served1), {end}, propose, {added}, {unknown}
        autopilot | {begin}, ask(damaged led+served1 led+served1), {end}, {surveyed}, {known}
        autopilot | {begin}, ask(damaged led led), {end}, {surveyed}, {unknown}
        autopilot | {begin}, ask(damaged led+removed1 led+removed1), {end}, {surveyed}, {unknown}
        autopilot | {begin}, ask(damaged led+served1+foreign led+served1+foreign), {end},
                    ask(empty new1+foreign new1+foreign), {unknown}
        "
    ));
}

#[test]
fn a_repair_replaces_files_once_and_only_when_the_others_are_a_quorum() {
    let joins = "inspect(rejoining void member), record, quarantine, record, ask(drawn1 led), join";
    check(&format!("
        repair      | inspect(empty), ask(empty silent), wait, ask(empty campaigned), enroll(listed),
                      read(intact), run(4)
        repair      | inspect(empty), ask(led silent), ask(led led), record, propose(Remove)
        repair      | inspect(remnants), ask(empty empty), wait
        repair      | inspect(member), read(damaged), ask(led silent), wait, ask(led led), record, quarantine(Damaged)
        repair      | inspect(member), read(corrupt), ask(led led), record, quarantine
        repair      | {joins}(fails), wait, ask(drawn1 led), join, record, install, settle, read(damaged), refuse(Damaged)
        repair      | {joins}, record, install, settle, read(corrupt), run
        repair      | inspect(member), read(damaged), ask(etcd etcd), record, quarantine
        repair      | inspect(repairing), ask(without1 silent), wait, ask(without1 without1), refuse(NotListed)
        repair lone | inspect(member), read(damaged), refuse(NoPeers)
        new         | inspect(rejoining void member), refuse(RepairUnfinished)
        "));
}

#[test]
fn a_lost_member_has_its_id_replaced_in_its_role_also_after_a_kill() {
    let (plain, resumes) = ("inspect(empty), record, ask", "inspect(rejoining), record, ask");
    check(&format!("
        repair    | {resumes}(led led), propose(Remove), ask(led led), propose(Remove), wait, ask(without1 silent), wait,
                    ask(without1 without1), propose(AddVoter), ask(without1 drawn1), join
        repair    | inspect(remnants), ask(learner1 learner1), record, quarantine, record,
                    propose(Remove), ask(without1 without1), propose(AddLearner)
        repair    | {resumes}(drawn1+served1 drawn1), record, propose(Remove)
        repair    | {resumes}(foreign+without1 foreign+without1), refuse(NotListed)
        autopilot | {plain}(empty etcd etcd), record(Place), propose(Remove), ask
        autopilot | {plain}(empty etcd+learner1 etcd+learner1), record(is_learner: true), propose(Remove)
        autopilot | {plain}(empty etcd+without1 etcd+without1), wait
        autopilot | {resumes}(empty etcd+without1 etcd+without1), propose(AddVoter), ask(empty etcd+drawn1 etcd), join
        autopilot | {resumes}(empty led+without1 led+without1), wait
        autopilot | {resumes}(empty etcd+without1 silent), wait(start the other members)
        autopilot | {resumes}(empty etcd+without1+without3 silent), wait(member add)
        "));
}

#[test]
fn a_repair_waits_for_another_member_at_its_url_until_that_leads_to_itself() {
    check("
        repair | inspect(remnants), ask(led led / led), wait(give up), ask(led led), wait(give up),
                 ask(led led / repairing), record, quarantine, record, propose, ask(led led / led), wait(give up),
                 ask(led led / repairing), propose
        ");
}

#[test]
fn the_autopilot_takes_an_id_that_an_operator_has_added_unless_it_may_have_run() {
    let (begin, takes) = ("inspect(vacant), record", "record(id: NodeId(1)");
    let added = "ask(empty etcd+added1+without3 silent)";
    check(&format!("
        autopilot | {begin}, {added}, {takes}, {added}, join, record, install, settle, read(blank), run
        autopilot | {begin}, ask(empty led+added1+learner1 led+without1), {takes}
        autopilot | {begin}, ask(empty successor1+served1 added1+without2), {takes}
        autopilot | {begin}, ask(empty added1+without4 silent etcd+added1+successor1+without2+without3),
                    record(id: NodeId(50)
        autopilot | {begin}, ask(empty led+added1 silent), wait
        autopilot | {begin}, ask(empty led+added1 led+served1), wait
        autopilot | {begin}, ask(empty led+founding1 led+founding1), wait
        autopilot | inspect(contradicted member), read(intact), ask(runs led led), record, quarantine, record,
                    ask(empty led+added1 led+added1), wait
        "));
}

#[test]
fn a_member_with_an_empty_log_keeps_its_id_while_its_cluster_may_want_it() {
    let begin = "autopilot | inspect(member), read(blank";
    check(&format!("
        {begin}), ask(empty silent empty), wait(m2 to answer), ask(empty runs silent), run
        {begin}), ask(empty without1 silent), wait
        {begin}), ask(empty empty empty), record(has_served: true), quarantine(Removed), record, ask
        {begin}), ask(empty served1 silent), record, quarantine
        autopilot | inspect(contradicted member), read(blank), ask(empty led led), record, quarantine
        {begin}), ask(empty removed1 silent), record, quarantine
        {begin}), ask(empty led+without1 led+without1), record, quarantine
        {begin}), ask(empty led+foreign led+foreign), record, quarantine
        "));
}

#[test]
fn a_record_does_not_outlast_the_files_that_it_is_about() {
    check(
        "
        new       | inspect(contradicted member), settle, inspect(member), read(intact), run
        new       | inspect(vacant void member), settle, inspect(member), read(intact), run
        existing  | inspect(vacant), settle, inspect(empty), enroll
        new       | inspect(rejoining member), read(intact), settle, run
        autopilot | inspect(contradicted etcd's), settle, inspect(etcd's), read(intact), ask
        autopilot | inspect(vacant void etcd's), settle, inspect(etcd's), read(intact), ask
        ",
    );
}

#[test]
fn a_replaced_member_keeps_its_files_while_its_successor_may_return() {
    let (begin, replaced) = ("inspect(member), read(intact)", "led+successor1+served1");
    check(&format!("
        autopilot | {begin}, ask(runs {replaced} {replaced}), wait(member remove 32), ask(runs silent silent), wait,
                    ask(runs led+removed1 led+removed1), record, quarantine(Evicted)
        autopilot | {begin}, ask(runs led+successor1 led+successor1), record, quarantine(Evicted)
        "));
}

#[test]
fn the_autopilot_fills_an_empty_directory() {
    check("
        autopilot         | inspect(empty), record, ask(empty empty silent), wait, ask(empty empty empty),
                            check-archive(none), bootstrap, record, install, settle, read(intact), run
        autopilot         | inspect(empty), record, ask(empty empty emptied), check-archive(none), wait
        autopilot         | inspect(empty), record, ask(empty empty empty), check-archive(fails), wait
        autopilot         | inspect(empty), record, ask(empty empty empty), check-archive(data), wait
        autopilot restore | inspect(empty), record, ask(empty empty empty), check-archive(data), restore
        autopilot         | inspect(vacant), record, ask(empty drawn1 silent), join(fails), wait
        autopilot         | inspect(vacant), record, ask(empty led silent), wait, ask(empty led led), wait
        autopilot         | inspect(vacant void member), record, quarantine, record, ask
        autopilot         | inspect(repairing member), record, quarantine, record, ask
        ");
}

#[test]
fn attempts_that_keep_failing_back_off_until_the_peers_change() {
    for (peers, attempt) in
        [("empty empty empty", "check-archive(data)"), ("empty drawn1 silent", "join(fails)")]
    {
        let (tries, skips) =
            (format!("ask({peers}), {attempt}, wait,"), format!("ask({peers}), wait,"));
        let steps =
            [0, 0, 1, 2, 4, 8, 16, 32, 32, 1].map(|it| tries.clone() + &skips.repeat(it)).concat();
        check(&format!(
            "autopilot | inspect(vacant), record, {steps} ask(empty silent silent), wait, {tries} ask"
        ));
    }
}

#[test]
fn the_autopilot_keeps_files_until_a_quorum_knows_better() {
    check("
        autopilot      | inspect(member), read(intact), ask(runs silent silent), run
        autopilot      | inspect(vacant member), read(intact), ask(runs led led), settle, run
        autopilot      | inspect(member), read(intact), ask(runs led+removed1 silent), wait, ask(runs silent runs),
                         wait, ask(runs led+removed1 led+removed1), record, quarantine(Evicted)
        autopilot      | inspect(member), read(removed), ask(runs led+removed1 led+removed1), record, quarantine(Removed)
        autopilot      | inspect(member), read(intact), ask(runs removed1 silent), wait, ask(runs empty runs), run
        autopilot      | inspect(member), read(sole), ask(runs ahead silent), ask(damaged led silent), wait
        autopilot      | inspect(member), read(corrupt), ask(runs led led), ask(damaged led led), record, quarantine
        autopilot      | inspect(member), read(damaged), ask(damaged runs silent), wait
        autopilot      | inspect(contradicted member), read(intact), ask(runs silent runs), wait, ask(runs led led),
                         record, quarantine(Outdated)
        autopilot      | inspect(contradicted member), read(intact), ask(runs runs runs), settle, run
        autopilot lone | inspect(member), read(damaged), refuse(Damaged)
        ");
}

#[test]
fn a_member_that_a_voter_calls_removed_starts_only_after_its_retraction() {
    let (begin, evicted) = ("read(intact)", "ask(runs led+removed1 led+removed1)");
    check(&format!("
        autopilot | inspect(member), {begin}, ask(runs led removed1), wait, ask(runs led led), run
        autopilot | inspect(member), {begin}, ask(runs led removed1), wait, ask(runs led removed1), record, wait,
                    ask(runs led removed1), wait, ask(runs led silent), wait, ask(runs led led), settle, run
        autopilot | inspect(fenced member), {begin}, ask(runs led silent), wait, ask(runs led empty), wait
        autopilot | inspect(fenced forked member), {begin}, ask(runs runs runs), settle, run
        autopilot | inspect(fenced member), {begin}, {evicted}, record, quarantine(Evicted)
        autopilot | inspect(fenced forked member), {begin}, {evicted}, wait
        autopilot | inspect(fenced member), read(removed), ask(runs led silent), record, quarantine(Removed)
        autopilot | inspect(fenced), record, ask(empty led led), wait
        "));
}

#[test]
fn a_recovery_needs_fresh_consent_and_is_undone_after_a_kill() {
    check("
        autopilot | inspect(consent member), settle, inspect(member), read(intact), ask(runs silent silent),
                    recover, record, quarantine, record, install, settle, read(intact), run
        autopilot | inspect(consent member), settle, inspect(member), read(intact), ask(runs led led), run
        autopilot | inspect(consent late member), settle, inspect(member), read(intact), ask(runs silent silent), run
        autopilot | inspect(recovering), unquarantine, settle, inspect
        autopilot | inspect(recovering void member), discard, record, unquarantine, settle, inspect(member),
                    read(intact), ask(runs silent silent), run
        ");
}

#[test]
fn a_quarantined_copy_comes_back_only_as_a_new_cluster() {
    let begin = "autopilot | inspect(consent copy member), settle, inspect(member), read(intact)";
    let returned =
        "ask(runs silent silent), record, quarantine, record, ask(emptied silent silent),
                    record, unquarantine";
    check(&format!("
        {begin}, ask(runs led led), run
        {begin}, {returned}, inspect(returning member), read(intact), recover, record, quarantine, install, settle
        {begin}, {returned}, inspect(returning member), read(damaged), record, quarantine, record, ask
        {begin}, {returned}, inspect(returning), unquarantine, record, inspect(vacant void), record, ask
        autopilot | inspect(returning member), unquarantine, record, inspect(vacant void member), record, quarantine
        "));
}

#[test]
fn an_empty_member_is_new_only_if_no_entry_can_depend_on_it() {
    let silent = "m3 at http://m3 does not answer";
    let foreign = "m2 at http://m2 has another --initial-cluster or --initial-cluster-token";
    for (mode, peers, expected) in [
        ("new", "empty empty", "new after term 0"),
        ("new", "runs empty", "new after term 1"),
        ("new", "campaigned", "new after term 4"),
        ("new", "etcd etcd", "new after term 0"),
        ("new", "runs silent", silent),
        ("new", "empty silent", silent),
        ("new", "foreign empty", foreign),
        ("new", "runs led", "wiped"),
        ("new", "silent committed", "wiped"),
        ("new", "repairing empty", "wiped"),
        ("new", "etcd+served2 silent", "wiped"),
        ("new", "foreign+led+served1 silent", "wiped"),
        ("existing", "led", "new after term 1"),
        ("existing", "led+learner1 led+learner1", "new after term 1"),
        ("existing", "led+learner3 silent", "new after term 1"),
        ("existing", "led+without3 silent", "new after term 1"),
        ("existing", "led+without1+without3 silent", silent),
        ("existing", "led+learner1 silent", silent),
        ("existing", "led+learner1 led", "wiped"),
        ("existing", "led led", "wiped"),
        ("existing", "led+added1 led+added1", "new after term 1"),
        ("existing", "led+founding1 led+founding1", "wiped"),
        ("existing", "led+served1 silent", "wiped"),
    ] {
        let reports = reports(peers);
        let flags = initial(mode, reports.len() as u64 + 1);
        let found = match flags.past(&reports) {
            Past::New(term) => format!("new after term {}", term.0),
            Past::Wiped => String::from("wiped"),
            Past::Unknown(missing) => missing.join(", "),
        };
        assert_eq!(found, expected, "{mode}: {peers}");
    }
}

#[test]
fn a_record_has_its_released_text_and_a_part_of_one_is_refused() {
    for (stage, text) in [
        (StartStage::Vacant(DRAWN), "id 63\nserved false\nvoid-files false\n"),
        (
            StartStage::Vacant(REJOIN),
            "id 63\nserved true\nvoid-files false\nrejoin 7\nlearner false\nadvertised true\n",
        ),
        (CONTRADICTED, "2 calls it outdated\n"),
        (fenced(false), "3 calls it evicted\n"),
        (fenced(true), "3 calls it replaced\n"),
        (StartStage::Yielded, "recover at 0 s\n"),
        (StartStage::Consent { at: 17, copy: None }, "recover at 17 s\n"),
        (StartStage::Consent { at: 17, copy: Some(2) }, "recover copy 2 at 17 s\n"),
        (StartStage::Unquarantining { copy: 12 }, "copy 12 returns\n"),
        (StartStage::Recovering { has_void_files: true }, "recovering\nvoid-files true\n"),
    ] {
        assert_eq!(stage.encode().as_deref(), Some(text));
        assert_eq!(StartStage::decode(Some(text), true), Some(stage));
        assert_eq!(StartStage::decode(Some(&text[..text.len() - 2]), true), None);
    }
    assert_eq!(StartStage::decode(None, true), Some(StartStage::Repairing));
    let released =
        StartStage::decode(Some("rejoin 7 as 63\nlearner false\nadvertised true\n"), false);
    assert_eq!(released, Some(StartStage::Vacant(Vacancy { has_void_files: true, ..REJOIN })));
}
