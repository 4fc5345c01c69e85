//! The commands `hutong user list` and `describe`.

use anyhow::{Result, bail};
use clap::Args;
use serde_json::{Value, json};

use super::name;
use crate::access_settings::AccessSettings;
use crate::output::{print, print_json, table};
use hutong_client::access::{self, Mechanisms};
use hutong_client::cluster::Cluster;
use hutong_protocol::model::text::printable;
use hutong_protocol::security::names::{Mechanism, principal_of};

#[derive(Debug, Args)]
#[command(
    about = "List the users that have a password",
    long_about = "List the users that have a password. SUPER is ? if the cluster doesn't tell.\n\n\
                  Examples:\n\n  \
                  hutong user list\n  \
                  hutong user list --json | jq -r '.[].name'"
)]
pub struct UserListArgs {
    /// Print JSON: an array with an object for each user
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(
    about = "Show a user's mechanisms, and whether it is a super user",
    long_about = "Show a user's mechanisms, and whether it is a super user. 'hutong acl list \
                  --principal NAME' shows its rights.\n\n\
                  Example:\n\n  hutong user describe alice"
)]
pub struct UserDescribeArgs {
    /// The user's name
    #[arg(value_parser = name)]
    name: String,
    /// Print JSON: one object
    #[arg(long)]
    json: bool,
}

struct User {
    name: String,
    is_super: Option<bool>,
    mechanisms: Mechanisms,
}

/// Lists the users by name.
pub fn list(cluster: &mut Cluster, args: &UserListArgs) -> Result<()> {
    match &users(cluster, None)?[..] {
        users if args.json => print_json(&users.iter().map(to_json).collect()),
        [] => print("there are no users\n"),
        users => print(&to_text(users)),
    }
}

/// Shows one user.
pub fn describe(cluster: &mut Cluster, args: &UserDescribeArgs) -> Result<()> {
    match &users(cluster, Some(&args.name))?[..] {
        [] => bail!("there is no user {}: 'hutong user list' shows all", args.name),
        [user, ..] if args.json => print_json(&to_json(user)),
        users => print(&to_text(users)),
    }
}

fn users(cluster: &mut Cluster, name: Option<&str>) -> Result<Vec<User>> {
    let found = access::users(cluster, name)?;
    // Reading the settings needs another right than listing users does. Without that right, super
    // users are shown as unknown.
    let settings = AccessSettings::read(cluster).unwrap_or_default();
    let users = found.into_iter().map(|(name, mechanisms)| {
        let is_super = settings.are_known().then(|| settings.is_super(&principal_of(&name)));
        User { name, is_super, mechanisms }
    });
    Ok(users.collect())
}

fn to_text(users: &[User]) -> String {
    let rows = users.iter().map(|user| {
        let is_super = user.is_super.map_or("?", |is_super| if is_super { "yes" } else { "no" });
        let shown =
            |(hash, count): (&_, _)| format!("{} ({count})", Mechanism::Scram(*hash).name());
        let mechanisms: Vec<String> = user.mechanisms.iter().map(shown).collect();
        [printable(&user.name), is_super.to_owned(), mechanisms.join(", ")]
    });
    table(0, &["USER", "SUPER", "MECHANISMS (ITERATIONS)"], rows)
}

fn to_json(user: &User) -> Value {
    let credentials = user.mechanisms.iter().map(|(hash, iterations)| {
        json!({ "mechanism": Mechanism::Scram(*hash).name(), "iterations": iterations })
    });
    let credentials: Vec<Value> = credentials.collect();
    json!({ "name": user.name, "super": user.is_super, "credentials": credentials })
}
