//! A member's report as it travels between members.

use keel_core::members::Cluster;
use keel_core::membership::autopilot::{
    Contest, Deployment, Descent, MemberSettings, MemberStage, Peers, Report, Running,
};
use keel_core::{Index, NodeId, Term};
use keel_wire::messages::autopilot::CopyStatus;
use keel_wire::messages::members;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The path at which a member gives its report.
pub(super) const REPORT_PATH: &str = "/autopilot/report";

/// A report, with what else its sender says.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ReportJson {
    /// The peer URL of the member: an old address may lead to another one.
    url: String,
    declared: Peers,
    stage: StageJson,
    #[serde(flatten)]
    remarks: Remarks,
}

/// What a member says besides its report. Earlier releases send only some of it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Remarks {
    pub(super) activity: String,
    /// The name of the cause for which it cannot help to commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sickness: Option<String>,
    pub(super) settings: Option<SettingsJson>,
    pub(super) deployment: Option<DeploymentJson>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) quarantine: Vec<CopyStatus>,
    /// The members that call it, and that it cannot call back.
    #[serde(skip_serializing_if = "Peers::is_empty")]
    pub(super) unreached: Peers,
    /// Set if it knows another machine under the URL of the one that asks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) contest: Option<ContestJson>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ContestJson {
    url: String,
    holder: u64,
    addresses: [Option<IpAddr>; 2],
    is_proven: bool,
}

impl From<Contest> for ContestJson {
    fn from(Contest { url, holder, addresses, is_proven }: Contest) -> ContestJson {
        ContestJson { url, holder: holder.0, addresses, is_proven }
    }
}

impl From<ContestJson> for Contest {
    fn from(ContestJson { url, holder, addresses, is_proven }: ContestJson) -> Contest {
        Contest { url, holder: NodeId(holder), addresses, is_proven }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct DeploymentJson {
    pub(super) name: String,
    pub(super) is_named: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct SettingsJson {
    pub(super) requests_auth: bool,
    pub(super) rollback: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
enum StageJson {
    Empty { id: u64, has_served: bool, is_fetching: bool },
    Damaged,
    Recovering,
    Running(RunningJson),
}

#[derive(Debug, Serialize, Deserialize)]
struct RunningJson {
    id: u64,
    cluster: u64,
    /// In etcd's form.
    members: String,
    /// The ids of the member that asks and of its cluster, if they were removed, and the marks of a descent from them.
    removed: Vec<u64>,
    leader: u64,
    commit: u64,
    applied: u64,
    last: (u64, u64),
    revision: i64,
    is_drained: bool,
}

impl Remarks {
    pub(super) fn deployment(&self) -> Option<Deployment> {
        let DeploymentJson { name, is_named } = self.deployment.as_ref()?;
        Some(if *is_named { Deployment::named(name) } else { Deployment::unnamed(name) })
    }

    pub(super) fn settings(&self) -> Option<MemberSettings> {
        let SettingsJson { requests_auth, rollback } = self.settings?;
        Some(MemberSettings { requests_auth, rollback })
    }
}

impl ReportJson {
    /// A report for a member with these ids: its own, and its cluster's.
    pub(super) fn new(url: String, report: Report, remarks: Remarks, asker: [NodeId; 2]) -> Self {
        let marks =
            asker.into_iter().flat_map(|id| Descent::ALL.map(|by| by.mark(id))).chain(asker);
        let stage = match report.stage {
            MemberStage::Empty { id, has_served, is_fetching } => {
                StageJson::Empty { id: id.0, has_served, is_fetching }
            }
            MemberStage::Damaged => StageJson::Damaged,
            MemberStage::Recovering => StageJson::Recovering,
            MemberStage::Running(it) => StageJson::Running(RunningJson {
                id: it.id.0,
                cluster: it.cluster.id,
                members: members::list(&it.cluster),
                removed: marks
                    .filter(|id| it.cluster.removed.contains(id))
                    .map(|id| id.0)
                    .collect(),
                leader: it.leader.0,
                commit: it.commit.0,
                applied: it.applied.0,
                last: (it.last.0.0, it.last.1.0),
                revision: it.revision,
                is_drained: it.is_drained,
            }),
        };
        ReportJson { url, declared: report.declared, stage, remarks }
    }

    /// `None` unless the body is a valid report of the member at this URL.
    pub(super) fn parse(body: &[u8], url: &str) -> Option<(Report, Remarks)> {
        let mut json =
            serde_json::from_slice::<ReportJson>(body).ok().filter(|it| it.url == url)?;
        json.remarks.quarantine.retain(|copy| copy.url == url);
        let stage = match json.stage {
            StageJson::Empty { id, has_served, is_fetching } => {
                MemberStage::Empty { id: NodeId(id), has_served, is_fetching }
            }
            StageJson::Damaged => MemberStage::Damaged,
            StageJson::Recovering => MemberStage::Recovering,
            StageJson::Running(it) => MemberStage::Running(Running {
                id: NodeId(it.id),
                cluster: Cluster {
                    id: it.cluster,
                    members: members::parse_list(it.members.as_bytes())?,
                    removed: it.removed.into_iter().map(NodeId).collect(),
                    ..Cluster::default()
                },
                leader: NodeId(it.leader),
                commit: Index(it.commit),
                applied: Index(it.applied),
                last: (Term(it.last.0), Index(it.last.1)),
                revision: it.revision,
                is_drained: it.is_drained,
            }),
        };
        Some((Report { declared: json.declared, stage }, json.remarks))
    }
}
