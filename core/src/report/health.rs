//! A member's health: one state for probes, tools, metrics and the redirection of clients.

use core::fmt;

/// The health of a member, as [`Node::health`](crate::Node::health) computes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberHealth {
    /// The worst thing that is wrong with it; `None` if it is healthy.
    pub cause: Option<HealthCause>,
    /// Whether its clients are better off at another member, as far as it can tell.
    pub redirects: bool,
    pub(crate) grounds: RedirectGrounds,
}

code!(struct MemberHealth { cause, redirects, grounds });

/// What a redirection rests on. A member that hears nobody may be the only one, or all may be cut apart. On that
/// silence alone, it may do only what is harmless in both cases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RedirectGrounds {
    /// Whether a voter reports that it serves.
    pub(crate) is_peer_serving: bool,
    /// Whether the disk is full, and memory takes no more entries in its place.
    pub(crate) is_out_of_room: bool,
    pub(crate) outage: OutageAge,
}

code!(struct RedirectGrounds { is_peer_serving, is_out_of_room, outage });

/// For how long a member has redirected because it cannot serve at all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum OutageAge {
    #[default]
    None,
    /// Up to one election timeout.
    New,
    /// Up to two.
    Short,
    Lasting,
    /// So long that clients are better off with an error, even if no other member serves.
    Long,
}

code!(enum OutageAge { 0 None, 1 New, 2 Short, 3 Lasting, 4 Long });

/// What is wrong with a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HealthCause {
    /// Its disk is full.
    DiskFull,
    /// A write to its disk does not end.
    DiskStalled,
    /// It knows no leader, or it leads and no quorum answers.
    NoLeader,
    /// The leader cannot replicate to it.
    LeaderUnreachable,
    /// The alarm CORRUPT is raised.
    Corrupt,
    /// The alarm NOSPACE is raised.
    NoSpace,
    /// It is seconds behind its peers.
    Lagging,
    /// Its process runs only now and then.
    CpuStarved,
    /// Its syncs take about an election timeout, or more.
    SlowDisk,
    /// Its link to the leader, or a leader's links to a quorum, have become slow or lose packets.
    SlowNetwork,
    /// Keys in its own store do not match their checksum.
    DataDamaged,
    /// Its own disk has room, but a commit needs a peer whose disk is full.
    QuorumDiskFull,
}

code!(enum HealthCause {
    1 DiskFull,
    2 DiskStalled,
    3 NoLeader,
    4 LeaderUnreachable,
    5 Corrupt,
    6 NoSpace,
    7 Lagging,
    8 CpuStarved,
    9 SlowDisk,
    10 SlowNetwork,
    11 DataDamaged,
    12 QuorumDiskFull,
});

impl MemberHealth {
    /// Whether the member serves its clients, if only slowly or through a peer. A member that has a leader
    /// stops serving only if others can take its clients.
    #[must_use]
    pub fn is_serving(self) -> bool {
        match self.cause {
            Some(HealthCause::NoLeader) => false,
            Some(HealthCause::SlowNetwork | HealthCause::CpuStarved) => true,
            _ => !self.redirects,
        }
    }

    /// Whether watches and keep-alives should continue at another member, too. They need no room on the disk.
    #[must_use]
    pub fn ends_streams(self) -> bool {
        self.redirects && !self.is_serving() && self.cause != Some(HealthCause::DiskFull)
    }

    /// Whether it redirects, and has proof that another member serves.
    #[doc(hidden)]
    #[must_use]
    pub fn is_peer_serving(self) -> bool {
        self.grounds.is_peer_serving
    }

    /// Whether its outage is too new for a balancer to have dropped all members.
    #[doc(hidden)]
    #[must_use]
    pub fn is_outage_new(self) -> bool {
        self.grounds.outage == OutageAge::New
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_outage_long(self) -> bool {
        self.grounds.outage == OutageAge::Long
    }

    /// Whether it also sends those clients away that may not survive that.
    #[doc(hidden)]
    #[must_use]
    pub fn redirects_all(self) -> bool {
        self.is_outage_long() || self.is_peer_serving() && self.grounds.outage == OutageAge::Lasting
    }

    /// Whether it is of no more use than an etcd that has exited at its full disk, while a peer serves.
    #[doc(hidden)]
    #[must_use]
    pub fn is_out_of_room(self) -> bool {
        self.is_peer_serving() && self.grounds.is_out_of_room
    }

    /// Whether the member refuses its data to every client, because some of it is damaged.
    #[must_use]
    pub fn is_damaged(self) -> bool {
        self.cause == Some(HealthCause::DataDamaged)
    }

    /// Whether the member can help to commit a write.
    #[must_use]
    pub fn counts_for_quorum(self) -> bool {
        self.cause.is_none_or(HealthCause::counts_for_quorum)
    }

    /// `healthy`, `degraded` or `unavailable`.
    #[must_use]
    pub fn state(self) -> &'static str {
        match self.cause {
            None => "healthy",
            Some(_) if self.is_serving() => "degraded",
            Some(_) => "unavailable",
        }
    }
}

impl HealthCause {
    /// All causes, the worst first.
    pub const ALL: &'static [HealthCause] = &[
        HealthCause::DataDamaged,
        HealthCause::DiskFull,
        HealthCause::DiskStalled,
        HealthCause::NoLeader,
        HealthCause::LeaderUnreachable,
        HealthCause::Corrupt,
        HealthCause::NoSpace,
        HealthCause::QuorumDiskFull,
        HealthCause::Lagging,
        HealthCause::CpuStarved,
        HealthCause::SlowDisk,
        HealthCause::SlowNetwork,
    ];

    /// Whether a member with this cause can help to commit a write.
    #[must_use]
    pub fn counts_for_quorum(self) -> bool {
        use HealthCause::{DataDamaged, DiskFull, DiskStalled, LeaderUnreachable, NoLeader};
        !matches!(self, DataDamaged | DiskFull | DiskStalled | NoLeader | LeaderUnreachable)
    }

    /// Its name in metrics and logs, such as `disk_stalled`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.texts().0
    }

    fn texts(self) -> (&'static str, &'static str) {
        match self {
            HealthCause::DataDamaged => ("data_damaged", "its stored data is damaged"),
            HealthCause::DiskFull => ("disk_full", "the disk is full"),
            HealthCause::DiskStalled => ("disk_stalled", "a write to the disk does not finish"),
            HealthCause::NoLeader => ("no_leader", "there is no leader with a quorum"),
            HealthCause::LeaderUnreachable => {
                ("leader_unreachable", "the link to the leader does not work")
            }
            HealthCause::Corrupt => ("corrupt", "the alarm CORRUPT is raised"),
            HealthCause::NoSpace => ("no_space", "the alarm NOSPACE is raised"),
            HealthCause::QuorumDiskFull => {
                ("quorum_disk_full", "the quorum needs a peer whose disk is full")
            }
            HealthCause::Lagging => ("lagging", "the member lags behind its peers"),
            HealthCause::CpuStarved => ("cpu_starved", "the process gets too little CPU time"),
            HealthCause::SlowDisk => ("slow_disk", "the disk is slow"),
            HealthCause::SlowNetwork => {
                ("slow_network", "the network to peers is slow or loses packets")
            }
        }
    }
}

impl fmt::Display for HealthCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.texts().1)
    }
}
