//! Carries out what the autopilot in `keel_core::membership::autopilot` decides.
//!
//! ```text
//!   peer port ─► Exchange ◄─ Pilot ─► survey ─► the others' peer ports
//!                              ├─ start      before the driver runs: reports for the start-up
//!                              ├─ running    beside the driver: the leader changes the membership
//!                              ├─ quarantine the files that were given up
//!                              └─ page       what operators see
//! ```

mod addresses;
mod client_gate;
mod exchange;
mod page;
mod process_mark;
mod quarantine;
mod report;
mod running;
mod start;
mod survey;

pub(super) use addresses::PeerHost;
pub(super) use client_gate::ClientGate;
pub(super) use exchange::Exchange;
pub(super) use quarantine::{label_files, label_of, outcome};
pub(super) use running::PilotEnd;

use super::config::{AutopilotConfig, Config};
use keel_core::NodeId;
use keel_core::basics::Rng;
use keel_core::members::{Cluster, DesiredMembership};
use keel_core::membership::autopilot::{Autopilot, FenceWatch, Peers, RecoveryWatch, Survey};
use keel_core::membership::startup::draw_id;
use keel_host::{Host, Logger, Time};
use std::rc::Rc;
use std::time::Duration;
use survey::Surveyor;

/// A member's autopilot.
pub(super) struct Pilot {
    host: PeerHost,
    settings: AutopilotConfig,
    pub(super) exchange: Rc<Exchange>,
    surveyor: Surveyor,
    autopilot: Autopilot,
    recovery: RecoveryWatch,
    fence: FenceWatch,
    /// That of the running member in its first survey.
    first_revision: Option<i64>,
    gate: ClientGate,
    /// The pause between two surveys.
    interval: Duration,
    /// The id that the member takes if it gives up its files.
    next_id: NodeId,
    /// That of the start.
    last_survey: Option<Survey>,
    /// What the page shows in place of "at rest".
    notice: &'static str,
    logger: Logger,
}

impl Pilot {
    /// The autopilot of a member, if it has one.
    pub(super) fn new(config: &Config, host: PeerHost, seed: u64, logger: &Logger) -> Option<Self> {
        let (settings, election) = (config.autopilot.clone()?, config.node.election);
        let url = config.advertise_peer_urls.first().expect("a member advertises a peer URL");
        // The node draws from the seed itself, and the start from its complement.
        let mut random = Rng::new((!seed).wrapping_add(1));
        let next_id = draw_id(&mut random);
        let exchange =
            Rc::new(Exchange::new(host.clone(), url, &settings, election, random.next_u64()));
        Some(Pilot {
            host,
            surveyor: Surveyor::default(),
            exchange,
            autopilot: Autopilot::new(election),
            gate: ClientGate::default(),
            interval: election / 2,
            next_id,
            last_survey: None,
            first_revision: None,
            notice: "",
            recovery: RecoveryWatch::default(),
            fence: FenceWatch::default(),
            logger: logger.clone(),
            settings,
        })
    }

    /// What answers the autopilot's requests at the peer ports.
    pub(super) fn exchange(&self) -> Rc<Exchange> {
        Rc::clone(&self.exchange)
    }

    /// A member whose flags could not be resolved declares what its state has, and so changes nothing.
    fn follow_state(&self, cluster: &Cluster, committed: Option<&DesiredMembership>) {
        if self.settings.peers.is_empty() {
            let listed = || DesiredMembership::of_members(cluster, &Peers::new());
            self.exchange.declared.replace(committed.cloned().unwrap_or_else(listed).peers);
        }
    }

    /// Asks all other members once.
    async fn survey(&mut self, committed: Option<&DesiredMembership>) -> Survey {
        let mut survey = self.surveyor.ask_all(&self.exchange, committed).await;
        let now = self.host.time().now();
        self.exchange.moved.take().into_iter().for_each(|url| self.autopilot.on_moved(now, url));
        self.autopilot.complete(&mut survey);
        self.exchange.routes.observe(&survey);
        self.autopilot.observe(now, &survey, &self.surveyor.signs);
        let size = committed.map_or(0, |it| it.peers.len()).max(survey.own().declared.len());
        self.review_copies(&survey, size);
        survey
    }

    pub(super) async fn pause(&self) {
        self.host.time().sleep(self.interval).await;
    }
}
