//! `user`: users, their passwords and their roles.

use super::client::CtlClient;
use super::json::names;
use super::output::Output;
use super::{password, role};
use clap::{Args as ClapArgs, Subcommand};
use keel_tools::exit::ExitError;
use keel_tools::stdout::print;
use keel_wire::messages::pb::authpb::UserAddOptions;
use keel_wire::messages::pb::etcdserverpb as pb;
use secrecy::{ExposeSecret, SecretString};

const USER_EXISTS: &str = "etcdserver: user name already exists";

/// Subcommands of `user`.
#[derive(Debug, Subcommand)]
pub(crate) enum User {
    /// Adds a user
    Add(Add),
    /// Deletes a user
    Delete {
        /// Name of the user
        words: Vec<String>,
    },
    /// Shows a user's roles
    Get {
        /// Name of the user
        words: Vec<String>,
        /// Show the permissions of each role, too
        #[arg(long)]
        detail: bool,
    },
    /// Lists all users
    List {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Changes a user's password
    Passwd {
        /// Name of the user
        words: Vec<String>,
        /// Prompt for the password; if false, it is read from standard input
        #[arg(long, default_value = "true")]
        interactive: bool,
    },
    /// Grants a role to a user
    GrantRole {
        /// Name of the user and name of the role
        words: Vec<String>,
    },
    /// Revokes a role from a user
    RevokeRole {
        /// Name of the user and name of the role
        words: Vec<String>,
    },
}

/// Arguments of `user add`.
#[derive(Debug, ClapArgs)]
pub(crate) struct Add {
    /// Name of the user, or name:password
    words: Vec<SecretString>,
    /// Prompt for the password; if false, it is read from standard input
    #[arg(long, default_value = "true")]
    interactive: bool,
    /// Password of the new user; the name may then contain colons
    #[arg(long, default_value = "")]
    new_user_password: SecretString,
    /// Create a user without a password, who authenticates with a certificate only
    #[arg(long)]
    no_password: bool,
    /// Succeed if the user exists, and leave it as it is
    #[arg(long)]
    if_missing: bool,
}

pub(super) async fn run(
    client: &CtlClient,
    output: Output,
    command: User,
) -> Result<(), ExitError> {
    match command {
        User::Add(user) => add(client, output, &user).await,
        User::Delete { words } => delete(client, output, &words).await,
        User::Get { words, detail } => get(client, output, &words, detail).await,
        User::List { words } => list(client, output, &words).await,
        User::Passwd { words, interactive } => passwd(client, output, &words, interactive).await,
        User::GrantRole { words } => grant(client, output, &words).await,
        User::RevokeRole { words } => revoke(client, output, &words).await,
    }
}

/// The only argument, a user's name.
fn name_of<'a, T>(words: &'a [T], command: &str) -> Result<&'a T, ExitError> {
    let [name] = words else {
        let line = format!("user {command} command requires user name as its argument");
        return Err(ExitError::arguments(line));
    };
    Ok(name)
}

async fn add(client: &CtlClient, output: Output, user: &Add) -> Result<(), ExitError> {
    let (name, password) = name_and_password(name_of(&user.words, "add")?.expose_secret(), user)?;
    let request = pb::AuthUserAddRequest {
        name: name.clone(),
        password: password.expose_secret().into(),
        options: Some(UserAddOptions { no_password: user.no_password }),
        hashed_password: String::new(),
    };
    let added = match client.auth().await?.user_add(request).await {
        Err(status) if user.if_missing && status.message() == USER_EXISTS => return Ok(()),
        added => added?.into_inner(),
    };
    output.done(&added, added.header.as_ref(), &format!("User {name} created"))?;
    Ok(())
}

fn name_and_password(word: &str, user: &Add) -> Result<(String, SecretString), ExitError> {
    let whole = |password| Ok((word.to_owned(), password));
    if user.no_password {
        return whole(SecretString::default());
    }
    if !user.new_user_password.expose_secret().is_empty() {
        return whole(user.new_user_password.clone());
    }
    match word.split_once(':') {
        Some(("", _)) => Err(ExitError::arguments("empty user name is not allowed")),
        Some((name, password)) => Ok((name.to_owned(), password.into())),
        None => whole(new_password(word, user.interactive)?),
    }
}

fn new_password(name: &str, interactive: bool) -> Result<SecretString, ExitError> {
    if interactive { password::ask_for_new(name) } else { password::read() }
}

async fn delete(client: &CtlClient, output: Output, words: &[String]) -> Result<(), ExitError> {
    let name = name_of(words, "delete")?;
    let request = pb::AuthUserDeleteRequest { name: name.clone() };
    let deleted = client.auth().await?.user_delete(request).await?.into_inner();
    output.done(&deleted, deleted.header.as_ref(), &format!("User {name} deleted"))?;
    Ok(())
}

async fn get(
    client: &CtlClient,
    output: Output,
    words: &[String],
    detail: bool,
) -> Result<(), ExitError> {
    let name = name_of(words, "get")?;
    let request = pb::AuthUserGetRequest { name: name.clone() };
    let user = client.auth().await?.user_get(request).await?.into_inner();
    if detail {
        // In every format, as in etcd.
        print(format!("User: {name}\n").as_bytes())?;
        for name in &user.roles {
            print(b"\n")?;
            role::show(client, output, name).await?;
        }
        return Ok(());
    }
    output.without_fields(
        &user,
        || names(user.header.as_ref(), "roles", &user.roles),
        || {
            let roles: String = user.roles.iter().map(|role| format!(" {role}")).collect();
            format!("User: {name}\nRoles:{roles}\n")
        },
    )?;
    Ok(())
}

async fn list(client: &CtlClient, output: Output, words: &[String]) -> Result<(), ExitError> {
    if !words.is_empty() {
        return Err(ExitError::arguments("user list command requires no arguments"));
    }
    let list = client.auth().await?.user_list(pb::AuthUserListRequest {}).await?.into_inner();
    output.without_fields(
        &list,
        || names(list.header.as_ref(), "users", &list.users),
        || list.users.iter().map(|name| format!("{name}\n")).collect(),
    )?;
    Ok(())
}

async fn passwd(
    client: &CtlClient,
    output: Output,
    words: &[String],
    interactive: bool,
) -> Result<(), ExitError> {
    let name = name_of(words, "passwd")?.clone();
    let password = new_password(&name, interactive)?.expose_secret().into();
    let request =
        pb::AuthUserChangePasswordRequest { name, password, hashed_password: String::new() };
    let changed = client.auth().await?.user_change_password(request).await?.into_inner();
    output.done(&changed, changed.header.as_ref(), "Password updated")?;
    Ok(())
}

async fn grant(client: &CtlClient, output: Output, words: &[String]) -> Result<(), ExitError> {
    let [user, role] = words else {
        return Err(ExitError::arguments(
            "user grant command requires user name and role name as its argument",
        ));
    };
    let request = pb::AuthUserGrantRoleRequest { user: user.clone(), role: role.clone() };
    let granted = client.auth().await?.user_grant_role(request).await?.into_inner();
    let line = format!("Role {role} is granted to user {user}");
    output.done(&granted, granted.header.as_ref(), &line)?;
    Ok(())
}

async fn revoke(client: &CtlClient, output: Output, words: &[String]) -> Result<(), ExitError> {
    let [user, role] = words else {
        return Err(ExitError::arguments(
            "user revoke-role requires user name and role name as its argument",
        ));
    };
    let request = pb::AuthUserRevokeRoleRequest { name: user.clone(), role: role.clone() };
    let revoked = client.auth().await?.user_revoke_role(request).await?.into_inner();
    let line = format!("Role {role} is revoked from user {user}");
    output.done(&revoked, revoked.header.as_ref(), &line)?;
    Ok(())
}
