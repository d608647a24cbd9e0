//! What a process says about itself in its calls and answers, so that peers can tell two machines with one URL apart.

use http::{HeaderMap, HeaderValue};
use keel_core::NodeId;
use keel_core::membership::autopilot::{Claim, ClaimStage};
use std::net::IpAddr;

const HEADER: &str = "x-keel-process";
const STAGES: [(ClaimStage, &str); 3] = [
    (ClaimStage::Withdrawn, "withdrawn"),
    (ClaimStage::Starting, "starting"),
    (ClaimStage::Running, "running"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ProcessMark {
    /// A random number of each start.
    pub(super) process: u64,
    pub(super) stage: ClaimStage,
    /// The stamp of its deployment; zero without a name.
    pub(super) deployment: u64,
}

impl ProcessMark {
    pub(super) fn write(self, headers: &mut HeaderMap) {
        let (_, stage) = STAGES.iter().find(|(it, _)| *it == self.stage).expect("each has a name");
        let text = format!("{:x} {stage} {:x}", self.process, self.deployment);
        headers.insert(HEADER, HeaderValue::try_from(text).expect("letters and digits"));
    }

    /// `None` from etcd and from earlier releases.
    pub(super) fn read(headers: &HeaderMap) -> Option<ProcessMark> {
        let mut words = headers.get(HEADER)?.to_str().ok()?.split(' ');
        let (process, stage, deployment) = (words.next()?, words.next()?, words.next()?);
        Some(ProcessMark {
            process: u64::from_str_radix(process, 16).ok()?,
            stage: STAGES.iter().find(|(_, name)| *name == stage)?.0,
            deployment: u64::from_str_radix(deployment, 16).ok()?,
        })
    }
}

/// The claim of a process with this mark.
pub(super) fn claim(
    mark: Option<ProcessMark>,
    url: String,
    member: NodeId,
    address: Option<IpAddr>,
) -> Claim {
    let (process, stage) =
        (mark.map(|it| it.process), mark.map_or(ClaimStage::Running, |it| it.stage));
    Claim { url, address, process, member, stage }
}
