//! When a member with the autopilot serves clients: once requested authentication is on, and until it is drained.

use super::Pilot;
use crate::Services;
use crate::api::ServiceContext;
use crate::member::config::RootPassword;
use keel_core::membership::autopilot::{AuthSetupStep, MemberSettings, Survey};
use keel_core::store::auth::ROOT;
use keel_host::{Host, Logger, Stop, Time};
use keel_wire::messages::wire::etcdserverpb::{self as pb, AuthService};
use std::time::Duration;
use tonic::{Request, Status};

/// The pause before a member checks again whether authentication is enabled.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Tells the shards when to serve. They accept no connection before, so no route can miss the check.
#[derive(Clone, Default)]
pub(in crate::member) struct ClientGate {
    opened: Stop,
    closed: Stop,
}

impl ClientGate {
    pub(in crate::member) async fn opened(&self) {
        self.opened.triggered().await;
    }

    pub(super) fn close(&self) {
        self.closed.trigger();
    }

    /// What stops the shard on this thread: the server's stop, or the closing of the gate.
    pub(in crate::member) fn shard_stop(&self, host: &impl Host, server: Stop) -> Stop {
        let (shard, closed) = (Stop::new(), self.closed.clone());
        let either = shard.clone();
        host.spawn(async move {
            tokio::select! {
                biased;
                () = server.triggered() => {}
                () = closed.triggered() => {}
            }
            either.trigger();
        });
        shard
    }
}

impl Pilot {
    /// Opens the gate: at once, or in the background when authentication is on.
    pub(in crate::member) fn admit_clients(&self, services: &Services, stop: Stop) -> ClientGate {
        let (exchange, opened) = (self.exchange(), self.gate.opened.clone());
        let own = services.view().cluster;
        // A member that has joined has no list of its own yet.
        let informed = self.last_survey.as_ref().and_then(Survey::best_informed);
        let cluster = informed.filter(|_| own.members.is_empty()).map_or(&*own, |it| &it.cluster);
        if !self.surveyor.settings().requires_auth(exchange.settings.get(), cluster) {
            opened.trigger();
            return self.gate.clone();
        }
        let (context, logger) = (services.context(), self.logger.clone());
        let password = self.settings.root_password.clone();
        if let Some(password) = &password {
            password.warn_of_invisible_end(&logger);
        }
        self.host.spawn(async move {
            tokio::select! {
                biased;
                () = stop.triggered() => return,
                () = enable_auth(&context, password.as_ref(), exchange.host.time(), &logger) => {}
            }
            exchange.settings.update(|it| MemberSettings { requests_auth: false, ..it });
            opened.trigger();
        });
        self.gate.clone()
    }
}

/// Returns when authentication is enabled. Without a password that is up to another member.
async fn enable_auth(
    context: &ServiceContext,
    password: Option<&RootPassword>,
    time: &impl Time,
    logger: &Logger,
) {
    let mut logged = String::new();
    loop {
        // The member's own state may be from before an `auth disable`.
        if let Ok(view) = context.handle.read().await {
            let Some(step) = AuthSetupStep::next(&view.auth) else { return };
            let reason = match password {
                None => String::from("another member has --autopilot-root-password-file"),
                Some(password) => match propose(context, step, password).await {
                    Ok(()) => continue,
                    // Another member was faster.
                    Err(_) if AuthSetupStep::next(&context.handle.latest().auth) != Some(step) => {
                        continue;
                    }
                    Err(status) => status.message().to_owned(),
                },
            };
            if reason != logged {
                let fields = [("reason", reason.as_str().into())];
                logger.warn("clients wait until authentication is enabled", &fields);
                logged = reason;
            }
        }
        time.sleep(RETRY_PAUSE).await;
    }
}

async fn propose(
    context: &ServiceContext,
    step: AuthSetupStep,
    password: &RootPassword,
) -> Result<(), Status> {
    match step {
        AuthSetupStep::AddRoot => {
            let (name, password) = (ROOT.into(), password.expose().into());
            let request = pb::AuthUserAddRequest { name, password, ..Default::default() };
            context.user_add(Request::new(request)).await.map(drop)
        }
        AuthSetupStep::GrantRoot => {
            let request = pb::AuthUserGrantRoleRequest { user: ROOT.into(), role: ROOT.into() };
            context.user_grant_role(Request::new(request)).await.map(drop)
        }
        AuthSetupStep::Enable => {
            context.auth_enable(Request::new(pb::AuthEnableRequest {})).await.map(drop)
        }
    }
}
