//! Mutants: deliberate bugs, used to check that the simulator detects each of them.
//!
//! ```text
//!   if mutant!(VotesTwice) || self.vote == NodeId::NONE { .. }      a mutation site
//!   keel-sim mutants ─► activate(VotesTwice) ─► seeds, until an invariant or an assertion fails
//! ```
//!
//! Release builds contain no mutants: without `cfg(debug_assertions)`, `mutant!` expands to
//! `false`. A cargo feature would be less safe: cargo unifies the features of all workspace
//! members, so `cargo build --release` would build the server with the mutants that the simulator
//! requires. A `--cfg` in `RUSTFLAGS` would be as safe, but would build every dependency twice. So
//! tests and the simulator share one build with all mutants, of which at most one is active, and
//! only the simulator activates one. cli/tests/tidy.rs enforces this.

#[cfg(debug_assertions)]
use core::sync::atomic::{AtomicU8, Ordering::Relaxed};

/// Whether a mutant is active; always `false` in release builds.
#[cfg(debug_assertions)]
macro_rules! mutant {
    ($name:ident) => {
        $crate::mutant::is_active($crate::mutant::Mutant::$name)
    };
}

#[cfg(not(debug_assertions))]
macro_rules! mutant {
    ($name:ident) => {
        false
    };
}

/// The active mutant's discriminant plus one; zero if none is active.
#[cfg(debug_assertions)]
static ACTIVE: AtomicU8 = AtomicU8::new(0);

/// Whether a mutant is active. It is public because `proto` and the simulator's driver have
/// mutants, too.
#[must_use]
pub fn is_active(mutant: Mutant) -> bool {
    #[cfg(debug_assertions)]
    return ACTIVE.load(Relaxed) == mutant as u8 + 1;
    #[cfg(not(debug_assertions))]
    {
        let _ = mutant;
        false
    }
}

/// Activates a mutant in the whole process, or none. Returns whether this build contains mutants.
pub fn activate(mutant: Option<Mutant>) -> bool {
    #[cfg(debug_assertions)]
    ACTIVE.store(mutant.map_or(0, |mutant| mutant as u8 + 1), Relaxed);
    #[cfg(not(debug_assertions))]
    let _ = mutant;
    cfg!(debug_assertions)
}

macro_rules! mutants {
    ($($name:ident: $what:literal,)*) => {
        /// A mutant, named after the bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(u8)]
        pub enum Mutant {
            $(#[doc = $what] $name,)*
        }

        impl Mutant {
            /// All mutants.
            pub const ALL: &'static [Mutant] = &[$(Mutant::$name),*];

            /// A sentence that describes the bug.
            #[must_use]
            pub fn what(self) -> &'static str {
                match self {
                    $(Mutant::$name => $what,)*
                }
            }
        }
    };
}

mutants! {
    Canary: "Every response is sent twice. If the first seed misses that, the checks do not run.",

    // Raft: terms and votes.
    VotesTwice: "A member votes for a second candidate in the same term.",
    VotesForShorterLog: "A member votes for a candidate whose log lacks entries.",
    VoteForgotten: "The vote is not saved.",
    VotesBeforeDurable: "A vote is sent before it is durable.",
    AsksBeforeDurable: "A candidate requests votes before its term is durable.",
    SpeaksInUndurableTerm: "Messages of a new term are sent before the term is durable.",
    ElectedByHalf: "Half of the voters elect a leader.",
    OldVotesCount: "Votes of an older term count in the current one.",
    PreVotesElect: "A majority of pre-votes makes the candidate leader.",
    VoteOutlivesTerm: "The vote of the old term is kept in a new one.",
    LeaderIgnoresTerms: "A leader does not step down when it receives a newer term.",
    PreVoteRaisesTerms: "A pre-vote request raises the receiver's term.",
    LeaderWithoutQuorum: "A leader without contact to a quorum does not step down.",
    NoFirstEntry: "A new leader appends no empty entry.",

    // Raft: membership.
    LearnersVote: "Learners vote and count for the quorum.",
    RemovedVote: "A removed voter still votes and counts for the quorum.",
    ImportsRefusedChanges: "An import counts the membership changes that etcd has refused.",
    KeepsInventedVoter: "A voter that an earlier release's import has invented stays.",
    FoundsWithoutAnswers: "A member that has lost its directory bootstraps the cluster again.",
    NewHalfDecides: "In a joint configuration a quorum of the new voters alone commits.",

    // Raft: the log.
    CommitsOldTerms: "A leader commits an entry of an older term by counting its replicas.",
    CommitsByHalf: "Half of the voters commit an entry.",
    CountsUndurable: "A leader counts and applies entries that are not durable on its own disk.",
    KeepsConflicts: "A follower keeps entries that conflict with the leader's.",
    AppendsAnywhere: "A follower does not check the term of the entry before an append.",
    AcksWholeLog: "A follower acknowledges its whole log, not only what the leader sent.",
    AcksBeforeDurable: "An append is acknowledged before it is durable.",
    DuplicateOvertakes: "A duplicate append is acknowledged before the first one is durable.",
    AcksDroppedEntries: "Entries are acknowledged after a snapshot or a conflict has removed them.",
    OldAcksCount: "Acknowledgements of an older term count in the current one.",
    CommitsAheadOfAppend: "A follower commits entries that it has not compared with the leader's.",
    CommitsAheadOfMatch: "A heartbeat's commit index exceeds what the follower is known to hold.",
    TransfersBlindly: "Leadership is transferred to a member that lacks entries.",
    AppliesUncommitted: "Durable entries are applied before they are committed.",
    RefusalsIgnored: "A leader ignores rejected appends and does not probe further back.",
    LogKept: "Compacted entries stay in memory.",
    OutrunsCheckpoints: "Entries are applied however many changes wait for a checkpoint.",
    ProbesOnce: "A lost probe is not sent again.",
    StateSentOnce: "A lost snapshot is not sent again.",
    ForwardsTwice: "A follower forwards each proposal twice.",
    AppendsInAnyTerm: "A leader appends proposals that were forwarded to it in an earlier term.",
    RetriesAfterSnapshot: "A proposal that a received snapshot may contain is proposed again.",
    RetriesBesideOthers: "Proposals are retried although some members do not check their term.",
    RetriesTooEarly: "Proposals are retried before an entry of the new term is applied.",

    // Reads.
    ReadsUnconfirmed: "A leader serves reads without confirming its leadership.",
    ReadsBeforeFirstCommit: "A leader serves reads before it has committed an entry of its term.",
    JoinsReadRound: "A read joins a heartbeat round that began before it.",
    ReadsBeforeApplied: "A read is served before its read index is applied.",
    ReadsAskedOnce: "A heartbeat round for reads is not repeated when its messages are lost.",

    // The node.
    CheckpointBehind: "A checkpoint's index is one too low.",
    CheckpointAhead: "A checkpoint's index is one too high.",
    AcksStateAtOnce: "A received snapshot is acknowledged before it is durable.",
    AdoptsOldChunks: "Chunks of the replaced store are adopted into the received snapshot.",
    InstallsAtPoll: "Inputs that follow a snapshot in the same turn meet the state before it.",
    LearnerLimitOfToday: "A membership change is checked against the flags of the member that applies it.",
    WritesAtOnce: "A write of any number of keys is applied in one step.",
    TicketsNeverExpire: "Pending requests never time out.",

    // Alarms and the quota.
    AlarmsUnsorted: "Alarms stay in the order of the snapshot that they came with.",
    AlarmOutlivesMember: "The alarm of a removed member is not disarmed.",
    ReplayRaisesNoSpace: "A member that catches up raises NOSPACE for a state that is gone.",

    // Leases.
    DeposedLeaderRenews: "A leader that is cut off renews leases until it steps down.",
    PromotesAgain: "Each empty entry starts the timers of all leases again.",
    CheckpointUndoesRenewal: "A lease is renewed while its checkpoint is on the way into the log.",
    FollowerRenews: "A follower renews leases.",
    DoubtfulLeaderRenews: "A leader renews leases although no quorum has answered it for long.",
    OldLeaderExpires: "A deposed leader still expires and revokes leases.",
    PromotionGivesNoTime: "A new leader gives leases only an election timeout, not their TTL.",
    RenewsInName: "A renewal is acknowledged but does not extend the lease.",
    NeverExpires: "Leases never expire.",
    RevokeKeepsKeys: "A revoked lease's keys are not deleted.",
    RevokesInSilence: "Watchers get no events for keys that a revoked lease deletes.",
    RestoreForgetsKeys: "After a restart keys are not attached to their leases.",
    CheckpointLosesLeases: "Checkpoints contain no leases.",
    AttachForgotten: "A put does not attach its key to the lease.",
    DetachForgotten: "A put without a lease does not detach the key from its old one.",

    // Users and roles.
    ReplayIssuesTokens: "A restart makes the tokens in the log valid again.",
    AdmitsLongNames: "A name that no snapshot can hold is accepted.",
    RightsNotRestored: "Permissions are not rebuilt from a checkpoint or a snapshot.",

    // The store.
    CompactionTakesTombstone: "A compaction also removes the tombstone at its own revision.",
    CompactionTakesLiving: "A compaction removes a key's current version.",
    DefragmentationTakesLiving: "A defragmentation removes a version that is not compacted.",
    RestoreLosesRevision: "A restored store's revision is that of its last record.",
    DeadLiveAgain: "A restored store contains versions that were compacted.",
    VersionsStandStill: "A put does not increase the key's version.",
    ReadsUnchecked: "A transaction writes before its reads are validated.",
    TxnAlwaysSucceeds: "A transaction's compares are ignored.",
    HashesPlaces: "The hash depends on where the member stores a record.",
    CreationHasPrevious: "An event that creates a key names a version before it.",
    EventsTwice: "The last event is sent again with the next.",

    // Watches.
    WatchSkipsFirst: "A watch from a past revision starts one revision late.",
    WatchForgetsPast: "A watch from a past revision gets only new events.",
    FutureWatchHearsPast: "A watch from a future revision gets earlier events.",
    WatchStarves: "Events are lost when a stream has no credit.",
    LargeRevisionLosesStart: "A watch gets only the last block of a large revision.",
    GapUnnoticed: "A batch is accepted although the one before it is missing.",
    CompactedWatchGoesOn: "A watch from a compacted revision is continued, not canceled.",
    WatchOutlivesUser: "A watch goes on after its user has lost the permission.",
    ProgressAhead: "A progress notification is sent before the events that it covers.",

    // The log on disk.
    LogUnsynced: "Batches are not synced.",
    TermUnsynced: "A batch that holds only a term or a vote is not synced.",
    HeaderUnsynced: "A segment's header is not synced before its first batch.",
    LastBatchUnsynced: "A segment's last batch is not synced before the next segment begins.",
    CutUnwritten: "A truncation of the log is not written.",
    BadRecordsCount: "Records are read without a check of their checksums.",
    ChecksumsAgree: "All checksums are equal, so damage is not detected.",
    MiddleIsEnd: "A damaged batch is taken for the torn end of the log, whatever follows it.",
    FailedSyncForgotten: "A failed sync is taken for a successful one.",
    ShortWriteForgotten: "A partial write is taken for a complete one.",
    PageCacheTrusted: "A restart does not sync what it has read from the page cache.",
    ReleasesTooMuch: "Segments are deleted that no checkpoint covers.",
    StateKeepsOldLog: "The log keeps its other entries when a snapshot is received.",
    ForeignPastStays: "The log keeps entries that conflict with a received snapshot.",

    // The state files.
    NeverSealed: "An idle log gets no seal.",
    SealProvesNothing: "A seal does not say that the batch before it was synced.",
    CheckpointsSharePage: "A checkpoint ends within a page, which the next one writes again.",
    StateUnsynced: "A manifest is written before the files that it names are synced.",
    ReceivedUnsynced: "The files of a received state are not synced before a manifest names them.",
    OneSlot: "Each manifest overwrites the previous one.",
    ThinnedChunkStays: "The state files keep the old version of a rewritten chunk.",
    OldLineageStays: "The state files keep chunks of a replaced store.",
    HalfDeadIsDead: "A state file is deleted when half of its content is dead.",

    // The autopilot.
    SilenceMeansNew: "A cluster is bootstrapped without the members that do not answer.",
    OverruledSizeCounts: "A size that was overruled counts again, although no flag has changed.",
    DeclarationNeverLapses: "A growth that was taken back stays in force.",

    // The way back to etcd.
    EtcdLogTooShort: "The file of etcd's log in which a new database ends is removed.",
    EtcdLogUnsynced: "Appends to etcd's log are not synced.",

    // The archive.
    LineBeginsBeforeGap: "A new line of the archive begins before a gap of the log that ended the last one.",
    CheckTrustsCheckpoint: "The archive's writer does not notice that its checkpoint is lost.",
    CheckTrustsRuns: "The archive's writer does not notice that a run is lost, or was never stored.",
    CheckTrustsSizes: "The archive's writer does not notice that a run is truncated.",
    CheckTrustsOthersRuns: "The archive's writer takes the runs of a copy of its cluster for its own.",
    SweepTrustsNames: "A checkpoint that is truncated makes the older ones of the archive needless.",
    LateLineIgnored: "No member completes a line that the store did not show when the next one began.",
    HeartbeatBeforeRuns: "A heartbeat names a time whose entries are not in the archive yet.",
    ListingTakenForSorted: "Gaps between runs are looked for in the order of the listing.",
    SoundWithoutCheckpoint: "A timeline that has lost all of its checkpoints is called intact.",
    SweepDeletesStrangers: "The archive's writer deletes old lines of another cluster with the same id.",
    HoleBetweenLines: "No member archives the entries that a new leader lacks.",
    SurvivorArchivesNothing: "Without a leader, no member archives what is committed.",
    FullFollowerIsSilent: "A follower that ignores appends does not repeat a lost acknowledgement.",
    OldTermFillsFollower: "A follower that is full of an older term's uncommitted entries ignores the entry that would commit them.",

    // Checksums.
    CopiesUnverified: "A chunk is copied without a look at its checksum, and gets a new one.",
    ScrubIgnoresDamage: "The scrub does not report a damaged state file.",

    // The disk budget.
    DeferredRecordsLive: "A thinned chunk stays in its file, and what it has lost is not listed as dead.",
    GarbageStays: "A file that is mostly live is not rewritten, however short the disk is.",
    ReplacedCheckpointUncounted: "The changes of a checkpoint count as written when another one replaces it.",

    // Large writes.
    OmittedEventsLost: "Watches do not read the events that a batch omits.",

    // Progress notifications.
    PolledProgressAhead: "A watch that polls for progress is notified although it is behind.",

    // Restores.
    RestoresAnyDeployment: "Empty members take any cluster of a shared archive for their own.",
    RestoresSourceAgain: "A named source is restored again, although the own archive is newer.",

    // Rollback.
    BarsBeforeDurable: "etcd's files are given up before the member's own have every acknowledged write.",
    AcksWhileResuming: "A write is acknowledged from etcd's log while etcd is still barred.",
    ResumesWithoutLog: "Resumed files of etcd lack the entries that were not applied yet.",
    NoFinalDatabase: "A clean stop leaves etcd's database as it is.",

    // Desired settings.
    ServesBeforeAuth: "Clients are served although requested authentication is off.",

    // Neighbours and the quarantine.
    StrangerCounts: "The report of another deployment's member counts.",
    PrunesUnproven: "A quarantined copy is deleted without proof that it is redundant.",

    // Sick members.
    StalledDiskIsHealthy: "A write that never ends does not show in the member's health.",
    FullQuorumIsHealthy: "A member is healthy although it refuses writes for its peers' full disks.",
    NewLinkLacksRoom: "A peer's disk counts as full until its first report.",
    UnseenPeerHasRoom: "A peer that has been down since the member's start counts as one with room.",
    SlowDisksHideSlowLinks: "A leader with slow links stays because all disks are slow, too.",
    SlowLeaderStays: "A leader stays although a peer is shown to be better.",
    HandsOverToAnyone: "A slow leader hands over to a peer that is just as slow.",
    NeverRelays: "A member that its leader does not serve asks no peer to relay.",
    RelaysUncommitted: "A relay passes on entries that are not committed.",
    RelayAnswersReads: "A relay answers reads from its own commit index.",
    NeverRedirects: "A member that is cut off keeps its clients.",
    RedirectsWithoutQuorum: "A member redirects its clients although no other can serve them.",
    SilenceEndsStreams: "A member takes its peers' silence for proof that they serve.",
    PauseExpiresLeases: "The time for which the leader was suspended counts against leases.",
    HandoverEndsLeases: "A handover leaves leases no time.",
    HandoverRenewsLeases: "A handover gives each lease its whole time to live again.",
    NoSpaceStays: "NOSPACE stays although every member has room again.",
    DisarmsManualAlarm: "The leader disarms a NOSPACE alarm that an operator has raised.",

    // Moves to new hosts.
    RestoresLiveArchive: "New hosts restore an archive that their deployment is still writing.",
    BackupEvictsSource: "A restored cluster counts the members of its backup as removed.",
    CopyPassesForMove: "A member runs at a new peer URL that no operator has confirmed.",
    KeepsLostId: "A member that has lost its files comes back under its old id.",
    LastCallerWins: "A peer URL belongs to whichever machine has called last.",
    IgnoresCallers: "Empty hosts bootstrap while a member that they cannot call back calls them.",
    IgnoresLateTwin: "A member starts although a process with its id has called during its survey.",
    ClonePassesForMove: "Copies in another deployment keep the cluster's id.",
    LeftoverPassesForRename: "The files of a drill run when their host joins the cluster that they were copied from.",
    LeavesBeforeSuccessor: "A voter that restarts during a move is removed before a new host has its place.",
    MoveNeedsNewestLog: "A moved member that has missed a write cannot complete a quorum.",

    // Long steps.
    CompactionStallsHub: "A hub goes through all its watches after a compaction without a pause.",
    SearchesAtOnce: "A checkpoint looks for its changes among all chunks in one step.",

    // Rollback mode.
    EtcdLogKeepsLogins: "A login reaches etcd's log as it is, so a replay issues its token again.",
}
