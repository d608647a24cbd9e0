//! The members on turmoil's network, as a scenario's clients see them.

use crate::clients::black_box::{BlackBox, POLL_INTERVAL};
use crate::clients::grpc::HASTY_KEEPALIVE;
use crate::clients::grpc::{Testbed, Workload};
use crate::judge::availability::Monitor;
use crate::language::{Knobs, Scenario};
use crate::machine::member::name;
use crate::run::Violation;
use crate::run::history::History;
use keel_core::Instant;
use std::cell::{Cell, OnceCell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::Duration;
use turmoil::net::TcpStream;

pub(super) struct TurmoilAccess {
    pub(super) knobs: Knobs,
    pub(super) now: Cell<Instant>,
    pub(super) is_quiescent: Cell<bool>,
    pub(super) monitor: RefCell<Monitor>,
    pub(super) history: RefCell<History>,
    pub(super) violation: OnceCell<Violation>,
    workload: Workload,
}

impl TurmoilAccess {
    pub(super) fn new(scenario: &Scenario) -> TurmoilAccess {
        TurmoilAccess {
            knobs: scenario.knobs.clone(),
            now: Cell::new(Instant(0)),
            is_quiescent: Cell::new(false),
            monitor: RefCell::new(Monitor::new(scenario)),
            history: RefCell::default(),
            violation: OnceCell::new(),
            workload: Workload::default(),
        }
    }

    pub(super) fn runs(&self, member: usize) -> bool {
        !self.monitor.borrow().faults().member(member).may_be_down
    }
}

impl Testbed for Rc<TurmoilAccess> {
    type Stream = TcpStream;

    /// turmoil never resends a lost packet, so only a ping ends a connection after a partition.
    fn keepalive(&self) -> Option<Duration> {
        Some(HASTY_KEEPALIVE)
    }

    async fn dial(&self, member: usize) -> io::Result<TcpStream> {
        TcpStream::connect((name(member), 2379)).await
    }

    fn endpoints(&self) -> Vec<usize> {
        let is_reachable = |at: &usize| !self.monitor.borrow().faults().member(*at).is_isolated;
        let all = 0..self.knobs.machines();
        let reachable = Vec::from_iter(all.clone().filter(is_reachable));
        if reachable.is_empty() { all.collect() } else { reachable }
    }

    fn now(&self) -> Instant {
        self.now.get()
    }

    fn is_quiescent(&self) -> bool {
        self.is_quiescent.get()
    }

    fn knobs(&self) -> &Knobs {
        &self.knobs
    }

    fn monitor(&self) -> &RefCell<Monitor> {
        &self.monitor
    }

    fn history(&self) -> &RefCell<History> {
        &self.history
    }

    fn workload(&self) -> &Workload {
        &self.workload
    }
}

impl BlackBox for Rc<TurmoilAccess> {
    fn report(&self, violation: Violation) {
        self.violation.get_or_init(|| violation);
    }

    async fn until_running(&self, member: usize) {
        while !self.runs(member) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
