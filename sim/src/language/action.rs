//! The actions of a scenario. One table gives the type, the parser, the printer and the reference.

use super::platform::{
    AUTOPILOT, CORE, Drivers, EVERYWHERE, LEVELS, PRIMITIVE, REAL, SIMULATED, TURMOIL, WORLD,
};
use super::value::{Hosts, Rights, Share, Size, Target, Value, unknown};
use super::{Knobs, Tuning};
use std::fmt;
use std::time::Duration;

/// How one kind of action is written.
pub(super) struct ActionSyntax {
    /// The words, with `_` for each argument.
    pub(super) spelling: &'static str,
    placeholders: &'static [&'static str],
    pub(super) drivers: Drivers,
    pub(super) description: &'static str,
    build: fn(&[&str]) -> Result<Action, String>,
}

macro_rules! actions {
    ($(
        $(#[doc = $doc:literal])+
        $name:ident $(($($argument:ident: $type:ty),+))? = $spelling:literal, on $on:expr;
    )+) => {
        /// A fault, its end, or a command of an operator.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Action {
            $($(#[doc = $doc])+ $name $(($($type),+))?,)+
        }

        pub(super) const ACTIONS: &[ActionSyntax] = &[$(ActionSyntax {
            spelling: $spelling,
            placeholders: &[$($(<$type>::PLACEHOLDER),+)?],
            drivers: $on,
            description: concat!($($doc),+),
            build: |words| match words {
                [$($($argument),+)?] => Ok(Action::$name $(($(Value::parse($argument)?),+))?),
                _ => unreachable!("a spelling has all arguments"),
            },
        }),+];

        impl Action {
            pub(crate) fn spelling(&self) -> &'static str {
                match self { $(Action::$name { .. } => $spelling,)+ }
            }

            pub(super) fn drivers(&self) -> Drivers {
                match self { $(Action::$name { .. } => $on,)+ }
            }

            /// The members that it names, in the order of its arguments.
            pub(crate) fn targets(&self) -> impl Iterator<Item = Target> + use<> {
                let arguments = match self {
                    $(Action::$name $(($($argument),+))? => vec![$($($argument.target()),+)?],)+
                };
                arguments.into_iter().flatten()
            }
        }

        impl fmt::Display for Action {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let arguments = match self {
                    $(Action::$name $(($($argument),+))? => vec![$($($argument.text()),+)?],)+
                };
                f.write_str(&fill_in(self.spelling(), arguments.iter().map(String::as_str)))
            }
        }
    };
}

actions! {
    /// Kill the process. The page cache survives.
    Kill(these: Target) = "kill _", on EVERYWHERE;
    /// Stop the process gracefully. A `start` before its end kills it.
    Stop(these: Target) = "stop _", on WORLD | AUTOPILOT | REAL;
    /// Cut the power. Data that was not synced may be lost or damaged.
    PowerOff(these: Target) = "power-off _", on SIMULATED;
    /// Start the process, unless it runs.
    Start(these: Target) = "start _", on EVERYWHERE;
    /// Do `stop`, and `start` as soon as the process has ended.
    Restart(these: Target) = "restart _", on WORLD | REAL;
    /// Do `restart`. These flags override the members' others from now on.
    RestartWith(these: Target, flags: Tuning) = "restart _ with _", on WORLD | REAL;
    /// Suspend the process for this time.
    Pause(these: Target, time: Duration) = "pause _ _", on LEVELS | REAL;
    /// Let the process run only for the first duration of each period, as a CPU limit does.
    ThrottleCpu(these: Target, runs: Duration, period: Duration) =
        "throttle-cpu _ _ of _", on LEVELS | REAL;
    /// End `throttle-cpu`.
    UnthrottleCpu(these: Target) = "unthrottle-cpu _", on LEVELS | REAL;
    /// Kill the next leader, this long after its election.
    KillNextLeader(after: Duration) = "kill-next-leader _", on CORE | WORLD;
    /// Drop all packets between these members, in both directions.
    Cut(these: Target, those: Target) = "cut _ from _", on LEVELS | TURMOIL | REAL;
    /// Drop the packets from the first members to the second.
    CutOneWay(these: Target, those: Target) =
        "cut-one-way _ to _", on LEVELS | TURMOIL | REAL;
    /// Lose this share of the packets between these members.
    LosePackets(these: Target, those: Target, share: Share) =
        "lose-packets _ and _ _", on LEVELS | REAL;
    /// Lose packets of more than 1,400 bytes between these members, as with a wrong MTU.
    LoseLargePackets(these: Target, those: Target) = "lose-large-packets _ and _", on LEVELS | REAL;
    /// Limit each link between these members to this many bytes a second in each direction.
    LimitBandwidth(these: Target, those: Target, per_second: Size) =
        "limit-bandwidth _ and _ _", on LEVELS | REAL;
    /// Delay the packets between these members by this time in each direction.
    Delay(these: Target, those: Target, time: Duration) = "delay _ and _ _", on LEVELS | REAL;
    /// Multiply the delay of all links of these members by this factor.
    SlowLinks(these: Target, factor: u64) = "slow-links _ _", on CORE | WORLD;
    /// Hold back the packets between these members until `release` or `heal`.
    Hold(these: Target, those: Target) = "hold _ from _", on LEVELS | TURMOIL | REAL;
    /// Deliver all packets that were held back.
    Release = "release", on CORE | WORLD | TURMOIL | REAL;
    /// Make these members unreachable for clients.
    BlockClients(these: Target) = "block-clients _", on CORE | WORLD | TURMOIL | REAL;
    /// Drop all packets from the next leader, this long after its election.
    IsolateNextLeader(after: Duration) = "isolate-next-leader _", on CORE | WORLD;
    /// Disconnect these members from peers and clients. Neither `heal` nor the end of the run
    /// undoes it.
    IsolateForever(these: Target) =
        "isolate-forever _", on CORE | WORLD | TURMOIL | REAL;
    /// End the cuts, loss, limits and delays between these members.
    Reconnect(these: Target, those: Target) =
        "reconnect _ and _", on CORE | WORLD | TURMOIL | REAL;
    /// End all faults of the network.
    Heal = "heal", on EVERYWHERE;
    /// Add this time to each sync.
    SlowDisk(these: Target, time: Duration) = "slow-disk _ _", on LEVELS | REAL;
    /// Let no sync end until `fix-disk`.
    HangDisk(these: Target) = "hang-disk _", on LEVELS | REAL;
    /// Freeze the file system until `fix-disk`, as a backup does: every write waits.
    FreezeDisk(these: Target) = "freeze-disk _", on REAL;
    /// End `hang-disk`, `freeze-disk` and `slow-disk`. A slow sync in progress may still take its time.
    FixDisk(these: Target) = "fix-disk _", on LEVELS | REAL;
    /// Give the disk this size.
    LimitDisk(these: Target, size: Size) = "limit-disk _ _", on CORE | WORLD | REAL;
    /// Take all free space of the disk.
    FillDisk(these: Target) = "fill-disk _", on CORE | WORLD | REAL;
    /// End `fill-disk` and `limit-disk`. A member that has exited meanwhile needs a `start`.
    FreeDisk(these: Target) = "free-disk _", on CORE | WORLD | REAL;
    /// Let all syncs fail until the member's next start.
    FailDisk(these: Target) = "fail-disk _", on CORE | WORLD | REAL;
    /// Let the next write fail after its first half.
    TearWrite(these: Target) = "tear-write _", on CORE | WORLD;
    /// Cut the power during the n-th disk operation from now.
    PowerOffAt(these: Target, operation: u64) =
        "power-off _ at-disk-operation _", on LEVELS;
    /// Let syncs report success without writing anything.
    IgnoreSyncs(these: Target) = "ignore-syncs _", on CORE | WORLD;
    /// Flip a bit on the disk before the next start. The member then repairs itself from the others.
    Corrupt(these: Target) = "corrupt _", on CORE | WORLD;
    /// Flip a bit on the disk at once.
    CorruptNow(these: Target) = "corrupt-now _", on CORE | WORLD;
    /// Flip a bit in each state file on the device, while the page cache keeps the intact data.
    CorruptStateFiles(these: Target) = "corrupt-state-files _", on WORLD;
    /// Flip a bit in the next full chunk of keys that the member stores, also in the page cache.
    CorruptChunk(these: Target) = "corrupt-chunk _", on WORLD;
    /// Kill the process and empty its disk.
    WipeDisk(these: Target) = "wipe-disk _", on LEVELS | PRIMITIVE | REAL;
    /// Copy the disk, for `revert-disk`.
    CopyDisk(these: Target) = "copy-disk _", on LEVELS | PRIMITIVE;
    /// Kill the process and replace its disk with its last `copy-disk`.
    RevertDisk(these: Target) = "revert-disk _", on LEVELS | PRIMITIVE;
    /// Do `revert-disk` and `start`, once the cluster is at rest and has another voter.
    RevertDiskAtRest(this: Target) = "revert-disk-at-rest _", on AUTOPILOT;
    /// Let the clock run at this many thousandths of the normal speed: 500 to 1500.
    ClockSpeed(these: Target, per_mille: u64) = "clock-speed _ _", on CORE | WORLD;
    /// Set the date back. The monotonic clock does not change.
    SetDateBack(these: Target, time: Duration) = "set-date-back _ _", on WORLD;
    /// Set the date ahead.
    SetDateAhead(these: Target, time: Duration) = "set-date-ahead _ _", on WORLD;
    /// Ask the leader to hand over to this member.
    MoveLeader(to: Target) = "move-leader _", on CORE | WORLD | PRIMITIVE | REAL;
    /// Compact at the newest revision.
    Compact = "compact", on CORE | WORLD | REAL;
    /// Defragment these members.
    Defragment(these: Target) = "defragment _", on CORE | WORLD | REAL;
    /// Clear all alarms, as `etcdctl alarm disarm` does.
    Disarm = "disarm", on WORLD | REAL;
    /// Add this spare member as a voter, and start it.
    Add(this: Target) = "add _", on CORE | WORLD | REAL;
    /// Add this spare member as a learner, and start it.
    AddLearner(this: Target) = "add-learner _", on CORE | WORLD | REAL;
    /// Promote this learner.
    Promote(this: Target) = "promote _", on CORE | WORLD | PRIMITIVE | REAL;
    /// Remove this member.
    Remove(this: Target) = "remove _", on CORE | WORLD | PRIMITIVE | REAL;
    /// Enable authentication, and give clients these permissions.
    Permit(rights: Rights) = "permit _", on CORE;
    /// Give the user of the `naive` clients the same password again, and revoke and grant its role. A scenario
    /// with this action has authentication from its start, so it needs `clients 0`.
    Playbook = "run-playbook", on WORLD;
    /// Change a knob during the run.
    Set(knob: String, value: String) = "set _ _", on CORE;
    /// Begin a rollout to this number of members. It replaces one that is under way.
    Resize(members: u64) = "resize _", on AUTOPILOT;
    /// Go back to the size before the last `resize` or `roll-back`, as Helm does: the machines beyond it
    /// stop at once, whatever the quorum needs.
    RollBack = "roll-back", on AUTOPILOT;
    /// Save the cluster's newest state, for `restore-snapshot` or `restore-disk`.
    SaveSnapshot = "save-snapshot", on AUTOPILOT | PRIMITIVE;
    /// If there is a snapshot, wipe all disks, and name it as the source to restore in all later starts.
    RestoreSnapshot = "restore-snapshot", on AUTOPILOT;
    /// Recover the cluster from the best survivor, if a status endpoint names one.
    Recover = "recover", on AUTOPILOT;
    /// Cut the power, and give the machine another address. DNS keeps the old one until `heal`.
    ChangeAddress(these: Target) = "change-address _", on AUTOPILOT;
    /// Point the names of these members to an address that nobody has.
    BreakDns(these: Target) = "break-dns _", on AUTOPILOT;
    /// Point the names of the first members to the address of the second.
    RedirectDns(these: Target, that: Target) =
        "redirect-dns _ to _", on AUTOPILOT | PRIMITIVE;
    /// Start a neighbour in place of the last one: another deployment of one member, with a key of its own,
    /// that shares the network and the archive's bucket.
    StartNeighbour = "start-neighbour", on AUTOPILOT;
    /// Start a neighbour that restores the cluster's newest state.
    StartRestoredCopy = "start-restored-copy", on AUTOPILOT;
    /// Start a neighbour on a copy of this member's disk.
    StartClone(of: Target) = "start-clone _", on AUTOPILOT;
    /// Start an empty neighbour with this member's URLs. Only the deployment's name differs.
    StartTwin(of: Target) = "start-twin _", on AUTOPILOT;
    /// Start a neighbour that answers "410 Gone" at the peer port.
    StartWebServer = "start-web-server", on AUTOPILOT;
    /// Start an empty neighbour with the deployment's own name and `--autopilot-restore`, as a move to new hosts
    /// begins. It must not serve, so the archive has to be recent.
    StartNewHost = "start-new-host", on AUTOPILOT;
    /// Do `change-address`, and restart the neighbour at this member's old address.
    ReuseAddress(of: Target) = "reuse-address _", on AUTOPILOT;
    /// Do `start-new-host` with a date so late that the archive seems silent. The neighbour restores the archive,
    /// or starts empty.
    StartSecondCluster = "start-second-cluster", on AUTOPILOT;
    /// If the cluster of `start-second-cluster` serves, restart all members with its URL as their only peer. That
    /// second cluster must then stop serving.
    MoveToNeighbour = "move-to-neighbour", on AUTOPILOT;
    /// Stop the cluster of `start-second-cluster`, and restart the members with their own URLs.
    RevertMove = "revert-move", on AUTOPILOT;
    /// Kill these members, give their hosts new names, and roll the names out. A second `rename` brings the old
    /// names back.
    Rename(these: Target) = "rename _", on AUTOPILOT;
    /// Run `member update` with the URL that the next `rename` gives to this member.
    UpdateMember(this: Target) = "update-member _", on AUTOPILOT;
    /// Restart these members without the autopilot, or with it again.
    ToggleAutopilot(these: Target) = "toggle-autopilot _", on AUTOPILOT | PRIMITIVE;
    /// Start a neighbour on this member's last `copy-disk`, with the flags of a move, until `heal`. The clone must
    /// not start as a member.
    StartStaleClone(of: Target) = "start-stale-clone _", on AUTOPILOT;
    /// Kill the process of the second machine, and give it a copy of the first one's disk.
    CloneDisk(of: Target, to: Target) = "clone-disk _ to _", on PRIMITIVE;
    /// Give these machines the host name that the other one had at first, from their next start on. DNS stays.
    NameHost(these: Target, like: Target) = "name-host _ as _", on PRIMITIVE;
    /// Exchange the addresses of two machines. DNS keeps the old ones until `heal`.
    SwapAddresses(this: Target, that: Target) = "swap-addresses _ and _", on PRIMITIVE;
    /// Let the first machines open no connection to the second, until `heal`. They still take calls.
    Firewall(these: Target, those: Target) = "firewall _ to _", on PRIMITIVE;
    /// Set `--autopilot-peers`, and restart those of these machines that run.
    SetPeers(these: Target, peers: Hosts) = "set-peers _ _", on PRIMITIVE;
    /// Give these machines to another deployment, which has an `--autopilot-name`.
    MakeNeighbour(these: Target) = "make-neighbour _", on PRIMITIVE;
    /// Give these machines to another deployment, which has no name.
    MakeUnnamedNeighbour(these: Target) = "make-unnamed-neighbour _", on PRIMITIVE;
    /// Take these machines back from the other deployment, with the disks that they have.
    Reclaim(these: Target) = "reclaim _", on PRIMITIVE;
    /// Cut the power for good: the machine and its disk are gone.
    Destroy(these: Target) = "destroy _", on PRIMITIVE;
    /// Kill the processes of two machines, and exchange their disks.
    SwapDisks(this: Target, that: Target) = "swap-disks _ and _", on PRIMITIVE;
    /// Give these machines etcd's flags, without the autopilot and `--self-repair`, and restart those that run.
    UsePlainFlags(these: Target) = "use-plain-flags _", on PRIMITIVE;
    /// Do `use-plain-flags`, and start the process once with `--force-new-cluster`.
    ForceNewCluster(these: Target) = "force-new-cluster _", on PRIMITIVE;
    /// Kill the process, and restore the last `save-snapshot` on its disk, as `etcdutl` does with these hosts in
    /// `--initial-cluster`. Each snapshot has a token of its own.
    RestoreDisk(these: Target, members: Hosts) = "restore-disk _ with _", on PRIMITIVE;
    /// Run `member add` with this machine's URL, and start nothing.
    MemberAdd(this: Target) = "member-add _", on PRIMITIVE;
    /// Run `member add --learner` with this machine's URL, and start nothing.
    MemberAddLearner(this: Target) = "member-add-learner _", on PRIMITIVE;
    /// Run `member update`, so that the member at the first machine's URL gets that of the second.
    MemberUpdate(this: Target, to: Target) = "member-update _ to _", on PRIMITIVE;
    /// Do the first thing that a status advises, and that applies.
    FollowAdvice = "follow-advice", on PRIMITIVE;
}

/// The knobs that are read throughout a run, and so can be changed during it.
pub(super) const CHANGEABLE_KNOBS: [&str; 11] = [
    "delay",
    "drop",
    "duplicate",
    "straggle",
    "queue",
    "sync",
    "write-back",
    "think",
    "store-faults",
    "store-losses",
    "store-refuses",
];

impl Action {
    pub(super) fn parse(words: &[&str]) -> Result<Action, String> {
        let given = words.first().ok_or("an action must follow the time, as in `at 3s kill n1`")?;
        let mut usages = Vec::new();
        for syntax in ACTIONS.iter().filter(|syntax| verb(syntax.spelling) == *given) {
            match arguments(syntax.spelling, words) {
                Some(arguments) => return (syntax.build)(&arguments)?.checked(),
                None => usages.push(format!("`{}`", syntax.usage())),
            }
        }
        if usages.is_empty() {
            return Err(unknown("an action", given, Action::verbs()));
        }
        Err(format!("write {}", usages.join(" or ")))
    }

    pub(super) fn verbs() -> impl Iterator<Item = &'static str> {
        ACTIONS.iter().map(|syntax| verb(syntax.spelling))
    }

    /// Its first word.
    pub(crate) fn verb(&self) -> &'static str {
        verb(self.spelling())
    }

    /// Whether it names a set where only one member has a meaning.
    fn names_too_many(&self) -> bool {
        use Action as A;
        let is_set = |target: &Target| matches!(target, Target::All | Target::Others);
        match self {
            A::MoveLeader(one)
            | A::Add(one)
            | A::AddLearner(one)
            | A::Promote(one)
            | A::Remove(one)
            | A::RevertDiskAtRest(one)
            | A::StartClone(one)
            | A::StartStaleClone(one)
            | A::StartTwin(one)
            | A::ReuseAddress(one)
            | A::RedirectDns(_, one)
            | A::NameHost(_, one)
            | A::MemberAdd(one)
            | A::MemberAddLearner(one)
            | A::CloneDisk(one, _) => is_set(one),
            A::SwapAddresses(one, other)
            | A::SwapDisks(one, other)
            | A::MemberUpdate(one, other) => is_set(one) || is_set(other),
            _ => false,
        }
    }

    fn checked(self) -> Result<Action, String> {
        match &self {
            _ if self.names_too_many() => Err(format!(
                "`{}` takes one member here: name `leader`, `follower` or one such as n2",
                self.verb()
            )),
            Action::SlowLinks(_, 0)
            | Action::PowerOffAt(_, 0)
            | Action::Resize(0)
            | Action::LimitBandwidth(_, _, Size(0)) => {
                Err(format!("`{}` needs a number above zero", self.verb()))
            }
            // Real clocks are never further off.
            Action::ClockSpeed(_, speed) if !(500..=1500).contains(speed) => {
                Err(format!("a clock's speed is 500 to 1500, not {speed}"))
            }
            Action::ThrottleCpu(_, runs, period)
                if *runs < Duration::from_millis(1) || runs >= period =>
            {
                Err(String::from("the process must run for at least 1ms, and less than the period"))
            }
            Action::Set(knob, _) if !CHANGEABLE_KNOBS.contains(&knob.as_str()) => {
                Err(format!("{knob:?} cannot be changed, only {}", CHANGEABLE_KNOBS.join(", ")))
            }
            Action::Set(knob, value) => Knobs::default().set(knob, value).map(|()| self),
            _ => Ok(self),
        }
    }
}

impl ActionSyntax {
    /// The spelling with placeholders such as `MEMBERS`.
    pub(super) fn usage(&self) -> String {
        fill_in(self.spelling, self.placeholders.iter().copied())
    }
}

fn verb(spelling: &str) -> &str {
    spelling.split(' ').next().unwrap_or_default()
}

/// The words that stand for the arguments, if all others are those of the spelling.
fn arguments<'a>(spelling: &str, words: &[&'a str]) -> Option<Vec<&'a str>> {
    let pairs = || spelling.split(' ').zip(words.iter().copied());
    let fits = spelling.split(' ').count() == words.len()
        && pairs().all(|(wanted, word)| wanted == "_" || wanted == word);
    fits.then(|| pairs().filter(|(wanted, _)| *wanted == "_").map(|(_, word)| word).collect())
}

fn fill_in<'a>(spelling: &'a str, mut arguments: impl Iterator<Item = &'a str>) -> String {
    let fill = |word| if word == "_" { arguments.next().unwrap_or(word) } else { word };
    spelling.split(' ').map(fill).collect::<Vec<_>>().join(" ")
}
