//! The world as its gRPC clients see it.

use super::net::{NEIGHBOUR, NEIGHBOUR_CLIENTS, Wire, WorldNet};
use crate::clients::grpc::{Testbed, Workload};
use crate::judge::availability::Monitor;
use crate::language::Knobs;
use crate::machine::member::name;
use crate::run::history::{History, Outcome};
use keel_core::Instant;
use keel_machine::net::Net;
use std::cell::RefCell;
use std::io;

impl Testbed for WorldNet {
    type Stream = Wire;

    async fn dial(&self, member: usize) -> io::Result<Wire> {
        if member == self.context.neighbour_host() {
            return self.connect(&format!("{NEIGHBOUR}:{NEIGHBOUR_CLIENTS}")).await;
        }
        if self.context.knobs.primitive > 0 {
            // Machines may share a name, and each has clients.
            let address = self.context.addresses.borrow().of(member);
            return self.connect(&format!("{address}:2379")).await;
        }
        self.connect(&format!("{}:2379", name(member))).await
    }

    fn endpoints(&self) -> Vec<usize> {
        self.context.serving.borrow().clone()
    }

    fn now(&self) -> Instant {
        self.context.now.get()
    }

    fn is_quiescent(&self) -> bool {
        self.context.quiet.get()
    }

    fn knobs(&self) -> &Knobs {
        &self.context.knobs
    }

    fn monitor(&self) -> &RefCell<Monitor> {
        &self.context.monitor
    }

    fn history(&self) -> &RefCell<History> {
        &self.context.history
    }

    fn workload(&self) -> &Workload {
        &self.context.workload
    }

    fn on_send(&self, operation: usize, member: usize) {
        self.context.reaches(operation, member);
    }

    fn on_outcome(&self, operation: usize, outcome: Outcome) {
        self.context.end(operation, outcome);
    }
}
