//! The `hutong quota` command: sets, lists and removes quotas over the Kafka protocol.

use std::net::IpAddr;

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use serde_json::json;

use super::output::{human_bytes, plural, print, print_json, table};
use super::user::bare;
use hutong_client::access::{self, Entity, shown};
use hutong_client::cluster::{Cluster, ConnectArgs};
use hutong_node::config::ByteSize;
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Limit the rates of users, client ids and addresses",
    long_about = "Limit the rates of users, client ids and addresses, here or in any Kafka \
                  cluster. A quota counts for each node.\n\n\
                  --for-user names whom a quota is for, and --user who logs in. With ACLs, reading \
                  quotas needs DESCRIBE_CONFIGS on the cluster, and changing them needs \
                  ALTER_CONFIGS.\n\n\
                  Examples:\n\n  \
                  hutong quota set --for-user alice --producer-byte-rate 10MiB\n  \
                  hutong quota list\n  \
                  hutong quota remove --for-user alice"
)]
pub struct QuotaArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: QuotaCommand,
}

#[derive(Debug, Subcommand)]
enum QuotaCommand {
    Set(SetArgs),
    List(QuotaListArgs),
    Remove(RemoveArgs),
}

#[derive(Debug, Args)]
struct Whom {
    /// The clients of this user
    #[arg(long, value_name = "NAME", conflicts_with = "default_user")]
    for_user: Option<String>,
    /// Each user that has no quota of its own
    #[arg(long)]
    default_user: bool,
    /// The clients with this client id
    #[arg(long, value_name = "ID", conflicts_with = "default_client_id")]
    client_id: Option<String>,
    /// Each client id that has no quota of its own
    #[arg(long)]
    default_client_id: bool,
    /// The connections from this IP address
    #[arg(long, value_name = "ADDRESS", conflicts_with = "default_ip")]
    ip: Option<IpAddr>,
    /// Each address that has no quota of its own
    #[arg(long)]
    default_ip: bool,
}

#[derive(Debug, Args)]
#[group(required = true)]
struct Rates {
    /// Bytes produced in a second, such as 10MiB
    #[arg(long, value_name = "SIZE", value_parser = bytes)]
    producer_byte_rate: Option<f64>,
    /// Bytes fetched in a second
    #[arg(long, value_name = "SIZE", value_parser = bytes)]
    consumer_byte_rate: Option<f64>,
    /// Partitions created or deleted in a second
    #[arg(long, value_name = "N", value_parser = count)]
    controller_mutation_rate: Option<f64>,
    /// New connections in a second; only for addresses
    #[arg(long, value_name = "N", value_parser = count)]
    connection_creation_rate: Option<f64>,
}

#[derive(Debug, Args)]
#[command(
    mut_group("Whom", |group| group.required(true)),
    about = "Set quotas",
    long_about = "Set quotas for a user, a client id, a pair of both, or an address. Rates that \
                  are not named stay as they are.\n\n\
                  Examples:\n\n  \
                  hutong quota set --for-user alice --client-id etl --consumer-byte-rate 50MiB\n  \
                  hutong quota set --default-user --producer-byte-rate 1MiB\n  \
                  hutong quota set --default-ip --connection-creation-rate 100"
)]
struct SetArgs {
    #[command(flatten)]
    whom: Whom,
    #[command(flatten)]
    rates: Rates,
}

#[derive(Debug, Args)]
#[command(
    about = "List quotas",
    long_about = "List all quotas, or those that name a user, a client id or an address.\n\n\
                  Examples:\n\n  hutong quota list\n  hutong quota list --for-user alice --json"
)]
struct QuotaListArgs {
    #[command(flatten)]
    whom: Whom,
    /// Print JSON: an array of entities with their quotas; the name of a default is null
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(
    mut_group("Whom", |group| group.required(true)),
    about = "Remove quotas",
    long_about = "Remove quotas. Name whom they are for as when they were set.\n\n\
                  Examples:\n\n  \
                  hutong quota remove --for-user alice\n  \
                  hutong quota remove --default-user producer_byte_rate"
)]
struct RemoveArgs {
    #[command(flatten)]
    whom: Whom,
    /// Only these quotas, such as producer_byte_rate [default: all]
    #[arg(value_name = "QUOTA", value_delimiter = ',')]
    keys: Vec<String>,
    /// Succeed also if there is no such quota
    #[arg(long)]
    if_exists: bool,
}

/// Runs one of the quota commands.
pub fn run(args: &QuotaArgs) -> Result<()> {
    let leaves_catalog = matches!(args.command, QuotaCommand::List(_));
    let cluster = &mut args.connect.connect_for(!leaves_catalog)?;
    match &args.command {
        QuotaCommand::Set(args) => set(cluster, args),
        QuotaCommand::List(args) => list(cluster, args),
        QuotaCommand::Remove(args) => remove(cluster, args),
    }
}

fn set(cluster: &mut Cluster, SetArgs { whom, rates }: &SetArgs) -> Result<()> {
    let rates = [
        ("producer_byte_rate", rates.producer_byte_rate),
        ("consumer_byte_rate", rates.consumer_byte_rate),
        ("controller_mutation_rate", rates.controller_mutation_rate),
        ("connection_creation_rate", rates.connection_creation_rate),
    ];
    alter(
        cluster,
        &whom.entity(),
        rates.into_iter().filter(|(_, rate)| rate.is_some()).collect(),
        "set",
    )
}

fn list(cluster: &mut Cluster, args: &QuotaListArgs) -> Result<()> {
    let mut all = access::quotas(cluster)?;
    let asked = args.whom.entity();
    all.retain(|entity, _| asked.iter().all(|(kind, name)| entity.get(kind) == Some(name)));
    if args.json {
        let items = all.iter().map(|(entity, quotas)| json!({"entity": entity, "quotas": quotas}));
        return print_json(&items.collect());
    }
    if all.is_empty() {
        return print("no quota was found\n");
    }
    let mut rows = Vec::new();
    for (entity, quotas) in &all {
        for (key, rate) in quotas {
            let is_size = key.ends_with("byte_rate");
            let rate = if is_size { human_bytes(*rate as u64) } else { rate.to_string() };
            rows.push([shown(entity), printable(key), rate]);
        }
    }
    print(&table(0, &["FOR", "QUOTA", "PER SECOND"], rows))
}

fn remove(cluster: &mut Cluster, args: &RemoveArgs) -> Result<()> {
    let entity = args.whom.entity();
    let mut quotas = access::quotas(cluster)?.remove(&entity).unwrap_or_default();
    let keys: Vec<_> = args.keys.iter().map(|key| key.replace('-', "_").to_lowercase()).collect();
    quotas.retain(|key, _| keys.is_empty() || keys.contains(key));
    let has_all = !quotas.is_empty() && keys.iter().all(|key| quotas.contains_key(key));
    let missing = format!("{} has no such quota", shown(&entity));
    ensure!(has_all || args.if_exists, "{missing}: 'hutong quota list' shows all");
    if quotas.is_empty() {
        return print(&format!("{missing}\n"));
    }
    let removals = quotas.keys().map(|key| (key.as_str(), None));
    alter(cluster, &entity, removals.collect(), "removed")
}

fn alter(
    cluster: &mut Cluster,
    entity: &Entity,
    changes: Vec<(&str, Option<f64>)>,
    done: &str,
) -> Result<()> {
    let count = plural(changes.len(), "quota");
    let whom = shown(entity);
    access::alter_quotas(cluster, entity, &changes, false)
        .with_context(|| format!("can't change the quotas of {whom}"))?;
    print(&format!("{whom}: {count} {done}\n"))
}

impl Whom {
    fn entity(&self) -> Entity {
        let parts = [
            ("user", self.for_user.as_deref().map(|user| bare(user).to_owned()), self.default_user),
            ("client-id", self.client_id.clone(), self.default_client_id),
            ("ip", self.ip.map(|ip| ip.to_string()), self.default_ip),
        ];
        let given = parts.into_iter().filter(|(_, name, is_default)| name.is_some() || *is_default);
        given.map(|(kind, name, _)| (kind.to_owned(), name)).collect()
    }
}

/// Reads a quota in bytes per second, such as `10MiB` or `10MiB/s`.
pub fn bytes(text: &str) -> Result<f64, String> {
    positive(text.trim_end_matches("/s").parse::<ByteSize>()?.0 as f64)
}

/// Reads a quota that is a plain number, such as connections per second.
pub fn count(text: &str) -> Result<f64, String> {
    positive(text.parse().map_err(|_| "write a number, such as 100 or 0.5")?)
}

fn positive(rate: f64) -> Result<f64, String> {
    match rate > 0.0 && rate.is_finite() {
        true => Ok(rate),
        false => Err("a rate is a number above 0; 'hutong quota remove' ends a limit".into()),
    }
}
