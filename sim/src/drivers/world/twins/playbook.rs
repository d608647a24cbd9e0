//! Routine administration of users, which changes nothing in the end.

use crate::clients::grpc::{Connection, origin};
use crate::drivers::world::World;
use crate::drivers::world::net::WorldNet;
use crate::judge::availability::effects::Cue;
use keel_core::store::auth::ROOT;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::auth_client::AuthClient;
use std::time::Duration;
use tonic::Status;

/// The user of the watches.
pub(super) const USER: &str = "app";
const PASSWORD: &str = "secret";
/// Its hash in base64. The members of a simulation would always choose another salt.
const HASHED_PASSWORD: &str =
    "JDJhJDA0JGFiY2RlZmdoaWprbG1ub3BxcnN0dXUycjlPZkpuZkNzZG5lQVhBR0huUzRVcEZGUDhXSXJX";
/// The time that a playbook needs from one task to the next.
const TASK_TIME: Duration = Duration::from_secs(1);

pub(super) async fn enable_auth(net: &WorldNet) -> Result<(), Status> {
    let mut auth = AuthClient::with_origin(Connection::open(net, 0).await?, origin());
    for user in [ROOT, USER] {
        let (name, hashed_password) = (user.into(), HASHED_PASSWORD.into());
        auth.user_add(pb::AuthUserAddRequest { name, hashed_password, ..Default::default() })
            .await?;
        auth.user_grant_role(grant(user)).await?;
    }
    auth.auth_enable(pb::AuthEnableRequest {}).await.map(drop)
}

pub(super) async fn log_in(connection: Connection, user: &str) -> Result<Connection, Status> {
    let token = token_of(connection.clone(), user).await?;
    Ok(connection.with_token(&token))
}

pub(super) async fn token_of(connection: Connection, user: &str) -> Result<String, Status> {
    let login = pb::AuthenticateRequest { name: user.into(), password: PASSWORD.into() };
    let response = AuthClient::with_origin(connection, origin()).authenticate(login).await?;
    Ok(response.into_inner().token)
}

impl World {
    pub(in crate::drivers::world) fn run_playbook(&self) {
        let (net, member) = (WorldNet::of_clients(&self.context), self.leader().unwrap_or(0));
        self.scheduler.spawn_client(async move {
            let end = set_user_again(&net, member).await;
            if end.is_ok() {
                net.context.on_cue(Cue::Playbook, member);
            }
            net.context.log_event(end.map_or("the playbook fails", |()| "the playbook is done"));
        });
    }
}

async fn set_user_again(net: &WorldNet, member: usize) -> Result<(), Status> {
    let connection = log_in(Connection::open(net, member).await?, ROOT).await?;
    let mut auth = AuthClient::with_origin(connection, origin());
    let (name, password) = (USER.into(), PASSWORD.into());
    auth.user_change_password(pb::AuthUserChangePasswordRequest {
        name,
        password,
        ..Default::default()
    })
    .await?;
    auth.user_revoke_role(pb::AuthUserRevokeRoleRequest { name: USER.into(), role: ROOT.into() })
        .await?;
    tokio::time::sleep(TASK_TIME).await;
    auth.user_grant_role(grant(USER)).await.map(drop)
}

fn grant(user: &str) -> pb::AuthUserGrantRoleRequest {
    pb::AuthUserGrantRoleRequest { user: user.into(), role: ROOT.into() }
}
