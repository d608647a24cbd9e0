//! A client that sends every kind of request to any member, beside those of the client model. What
//! its writes do is compared with the reference, and so is what it reads.

use super::serve::Requester;
use super::{Walk, WalkEvent, first_id, member_name};
use crate::clients::any_request::AnyRequest;
use crate::machine::member::url;
use crate::run::Violation;
use keel_core::limits::TXN_OPS_MAX;
use keel_core::members::Member;
use keel_core::raft::ChangeStep;
use keel_core::store::auth::{ROOT, Use};
use keel_core::{Input, LeaseId, NodeId, Order, View};
use keel_wire::messages::convert::{change, request};
use keel_wire::messages::members;
use keel_wire::messages::pb::membershippb;
use keel_wire::messages::wire::etcdserverpb as pb;

/// The id of no member.
const STRANGER: NodeId = NodeId(u64::MAX);

impl Walk {
    /// Sends the next request.
    pub(super) fn send_any_request(&mut self) -> Result<(), Violation> {
        if self.env.is_quiet() {
            return Ok(());
        }
        let pause = self.variety.span(self.env.knobs().variety);
        self.env.schedule_after(pause, WalkEvent::AnyRequest);
        let awake = self.members.awake_members(&self.env);
        if awake.is_empty() {
            return Ok(());
        }
        let at = *self.variety.pick(&awake);
        match self.variety.below(100) {
            0..50 => self.send_write(at),
            50..70 => {
                let request = self.any().auth();
                self.propose_as(at, ROOT, request).map(drop)
            }
            70..80 => {
                let ticket = self.env.ticket();
                self.submit_request(at, ticket, Requester::AnyRead, Input::Read { ticket })
            }
            80..90 => self.send_order(at),
            90..94 => self.send_member_change(at),
            94..96 => self.send_alarm(at),
            96..99 => self.make_room(at, true),
            _ => self.send_downgrade(at),
        }
    }

    fn any(&mut self) -> AnyRequest<'_> {
        let (revision, large) =
            (self.oracle.committed_history().last_revision(), self.env.knobs().large);
        AnyRequest { random: &mut self.variety, revision, large }
    }

    /// Sends a write with the newest token or as root, and sometimes cancels it.
    fn send_write(&mut self, at: usize) -> Result<(), Violation> {
        let (bulk, size) = (self.env.knobs().bulk, self.env.knobs().bulk_size);
        let is_bulk = bulk > 0 && self.variety.happens(bulk);
        let write = if is_bulk { self.any().bulk_write(size) } else { self.any().write() };
        if write.txn.clone().is_some_and(|txn| request::txn(txn, TXN_OPS_MAX).is_err()) {
            return Ok(());
        }
        let user =
            self.members.user_of_newest_token(at, &self.env).filter(|_| self.variety.happens(500));
        let ticket = self.propose_as(at, user.as_deref().unwrap_or(ROOT), write)?;
        match ticket.filter(|_| self.variety.happens(50)) {
            Some(ticket) => self.cancel_request(at, ticket),
            None => Ok(()),
        }
    }

    /// Reads from the view of a linearizable read, and from the reference at the same entry.
    pub(super) fn read_anything(&mut self, at: usize, view: &View) -> Result<(), Violation> {
        let range = request::range(self.any().range()).expect("it has a key");
        let txn = request::txn_unchecked(self.any().read_only_txn()).expect("it has keys");
        self.oracle.reference().check_reads(&member_name(at), view, &range, &txn)
    }

    fn send_order(&mut self, at: usize) -> Result<(), Violation> {
        let (ticket, lease) = (self.env.ticket(), LeaseId(self.any().lease()));
        let order = match self.variety.below(20) {
            0..3 => Order::TimeToLive { lease, keys: true },
            3 => Order::Leases,
            4 => Order::Checkpoint,
            5 => Order::HandOver,
            6 => Order::Room { bytes: 1 },
            7..12 => {
                let user = self.members.user_of_newest_token(at, &self.env);
                let by = user.and_then(|user| self.members.identity(at, &user));
                let what = *self.variety.pick(&[Use::Renew(lease), Use::Keys(lease), Use::List]);
                Order::Permit { by, what }
            }
            _ => {
                return self.submit_request(
                    at,
                    ticket,
                    Requester::Plan,
                    Input::Renew { ticket, lease },
                );
            }
        };
        self.submit_request(at, ticket, Requester::Plan, Input::Admin { ticket, order })
    }

    /// Sends a membership change that leaves the voters as they are: nearly all are refused.
    fn send_member_change(&mut self, at: usize) -> Result<(), Violation> {
        // The initial ids are members or removed ones for ever.
        let any =
            usize::try_from(self.variety.below(self.env.knobs().members)).expect("it is small");
        let (id, first) = (first_id(any), url(0, 2380));
        let with =
            |id, peer_urls| members::member_json(id, &Member { peer_urls, ..Member::default() });
        let (step, context) = match self.variety.below(6) {
            0 => (ChangeStep::AddVoter(id), with(id, vec![url(any, 2381)])),
            1 => (ChangeStep::AddVoter(id), members::promotion(id)),
            // Without spare members, one of these URLs is always in use.
            2 if self.env.knobs().spare == 0 => {
                let urls = (0..self.env.first_members()).map(|member| url(member, 2380)).collect();
                (ChangeStep::AddVoter(STRANGER), with(STRANGER, urls))
            }
            3 => (ChangeStep::Update(id), with(id, vec![url(any, 2380), url(0, 2381)])),
            4 => (ChangeStep::Update(STRANGER), with(STRANGER, vec![first])),
            _ => (ChangeStep::Remove(STRANGER), String::new()),
        };
        let ticket = self.env.ticket();
        let (bytes, change) = change(ticket, step, &context);
        self.submit_request(
            at,
            ticket,
            Requester::Plan,
            Input::Reconfigure { ticket, bytes, change },
        )
    }

    /// Raises an alarm for all members, or for some.
    fn send_alarm(&mut self, at: usize) -> Result<(), Violation> {
        let kind = *self.variety.pick(&[pb::AlarmType::Nospace, pb::AlarmType::Corrupt]);
        for member in 0..self.env.first_members() {
            if self.variety.happens(600) {
                self.propose_alarm(
                    at,
                    pb::alarm_request::AlarmAction::Activate,
                    self.members[member].id,
                    kind,
                )?;
            }
        }
        Ok(())
    }

    /// Begins a downgrade, or cancels it.
    fn send_downgrade(&mut self, at: usize) -> Result<(), Violation> {
        let enabled = self.variety.happens(700);
        let ver = String::from(if enabled { "3.6.0" } else { "" });
        let downgrade = membershippb::DowngradeInfoSetRequest { enabled, ver };
        let request =
            pb::InternalRaftRequest { downgrade_info_set: Some(downgrade), ..Default::default() };
        self.propose_as(at, ROOT, request).map(drop)
    }
}
