//! The `hutong client` command, and the producers that `hutong topic describe` shows.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::output::{human_age, human_bytes, or_dash, print, print_json_array, table};
use hutong_client::clients::{clients, library};
use hutong_client::cluster::{Cluster, ConnectArgs};
use hutong_client::connection::check;
use hutong_protocol::kafka::client_fields::{ClientIdentity, DescribedClient, TopicUse};
use hutong_protocol::model::text::printable;
use hutong_protocol::security::names::USER_PREFIX;

const OF_CLIENT: [&str; 5] = ["CLIENT ID", "USER", "ADDRESS", "LIBRARY", "CONNECTIONS"];
const OF_TOPIC: [&str; 3] = ["RATE", "TOTAL", "LAST RECORD"];

#[derive(Debug, Args)]
#[command(
    about = "Show who is connected, and which topics each client writes and reads",
    long_about = "Show who is connected, and which topics each client writes and reads.\n\n\
                  Examples:\n\n  \
                  hutong client list\n  \
                  hutong client list --topic orders"
)]
pub struct ClientArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: ClientCommand,
}

#[derive(Debug, Subcommand)]
enum ClientCommand {
    List(ClientListArgs),
}

#[derive(Debug, Args)]
#[command(
    about = "List the clients of all nodes, with their topics and rates",
    long_about = "List the clients of all nodes, with a line for each topic that they write or \
                  read. It needs the right DESCRIBE on the cluster.\n\n\
                  RATE is the average of the last 5 to 10 seconds. A client that has used a topic \
                  stays in the list for up to a day after it has disconnected, with 0 \
                  CONNECTIONS. If a node doesn't answer, the command lists the clients of the \
                  others, names that node, and fails.\n\n\
                  Examples:\n\n  \
                  hutong client list\n  \
                  hutong client list --topic orders\n  \
                  hutong client list --for-user alice --json"
)]
struct ClientListArgs {
    /// Only the clients that write or read this topic
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Only the clients of this user
    #[arg(long, value_name = "NAME")]
    for_user: Option<String>,
    /// Print JSON: an array with an object for each client
    #[arg(long)]
    json: bool,
}

/// Runs one of the client commands.
pub fn run(args: &ClientArgs) -> Result<()> {
    let ClientCommand::List(list_args) = &args.command;
    list(&mut args.connect.connect()?, list_args)
}

fn list(cluster: &mut Cluster, args: &ClientListArgs) -> Result<()> {
    let user = args.for_user.as_deref().map(|user| user.strip_prefix(USER_PREFIX).unwrap_or(user));
    let found = clients(cluster, args.topic.as_deref(), user)?;
    let problem = found.problem();
    // A misspelt topic must not look as if nobody used the real one.
    if let (Some(name), [], None) = (&args.topic, found.all.as_slice(), &problem) {
        for topic in cluster.metadata(Some(std::slice::from_ref(name)))?.topics {
            check(topic.error_code, None)
                .with_context(|| format!("can't list the clients of topic {name}"))?;
        }
    }
    if args.json {
        print_json_array(found.all.iter().map(to_json))?;
    } else if !found.all.is_empty() {
        let headings = [&OF_CLIENT[..], &["DOES", "TOPIC"], &OF_TOPIC].concat();
        print(&table(0, &headings, found.all.iter().flat_map(rows)))?;
    } else if problem.is_none() {
        print("there are no such clients\n")?;
    }
    if let Some(problem) = problem {
        bail!("{problem}");
    }
    Ok(())
}

/// A row for each topic of a client, or one without a topic.
fn rows(client: &DescribedClient) -> Vec<Vec<String>> {
    let row = |more: &[String]| [&client_cells(client)[..], more].concat();
    let writes = client.writes.iter().map(|used| ("writes", used));
    let uses = writes.chain(client.reads.iter().map(|used| ("reads", used)));
    let mut rows = Vec::from_iter(uses.map(|(does, used)| {
        let topic = printable(&used.topic) + if used.is_deleted { " (deleted)" } else { "" };
        row(&[&[does.to_owned(), topic][..], &topic_cells(used)].concat())
    }));
    if client.has_more_topics {
        rows.push(row(&["uses".to_owned(), "(more topics than are counted)".to_owned()]));
    }
    if rows.is_empty() {
        rows.push(row(&[]));
    }
    rows
}

fn client_cells(DescribedClient { identity, connections, .. }: &DescribedClient) -> [String; 5] {
    let cell = |text: &str| or_dash(Some(printable(text)).filter(|text| !text.is_empty()));
    let ClientIdentity { client_id, user, address, .. } = identity;
    [cell(client_id), cell(user), cell(address), cell(&library(identity)), connections.to_string()]
}

fn topic_cells(used: &TopicUse) -> [String; 3] {
    let last = used.idle_ms.map(|ms| format!("{} ago", human_age(Duration::from_millis(ms))));
    [format!("{}/s", human_bytes(used.bytes_per_second)), human_bytes(used.bytes), or_dash(last)]
}

fn to_json(client: &DescribedClient) -> Value {
    let of_topic = |used: &TopicUse| {
        with_counts(json!({ "topic": used.topic, "deleted": used.is_deleted }), used)
    };
    let mut json = client_json(client);
    json["writes"] = client.writes.iter().map(of_topic).collect();
    json["reads"] = client.reads.iter().map(of_topic).collect();
    json["more_topics"] = client.has_more_topics.into();
    json
}

fn client_json(DescribedClient { identity, connections, .. }: &DescribedClient) -> Value {
    let is_named = !identity.library.is_empty();
    json!({
        "client_id": identity.client_id,
        "user": identity.user,
        "address": identity.address,
        "library": is_named.then_some(&identity.library),
        "version": is_named.then_some(&identity.version),
        "connections": connections,
    })
}

fn with_counts(mut json: Value, used: &TopicUse) -> Value {
    json["bytes_per_second"] = used.bytes_per_second.into();
    json["bytes"] = used.bytes.into();
    json["idle_ms"] = used.idle_ms.into();
    json
}

/// A client, and what it has written to one topic.
pub type ProducingClient<'a> = (&'a DescribedClient, &'a TopicUse);

/// The producers of a topic as a table, if there are any.
pub fn producers_to_text(producers: &[ProducingClient<'_>]) -> String {
    if producers.is_empty() {
        return String::new();
    }
    let rows = producers
        .iter()
        .map(|(client, used)| client_cells(client).into_iter().chain(topic_cells(used)));
    table(2, &[&["PRODUCER"][..], &OF_CLIENT[1..], &OF_TOPIC[..]].concat(), rows)
}

/// The producers of a topic as an array.
pub fn producers_to_json(producers: &[ProducingClient<'_>]) -> Value {
    producers.iter().map(|(client, used)| with_counts(client_json(client), used)).collect()
}
