//! Finds the consumer groups and the clients that are reading topics.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::{Result, bail};

use crate::clients::connected_clients;
use crate::cluster::Cluster;
use crate::connection::without_code;
use crate::group::list::{Filter, groups_of_all};
use crate::group::standing::{has_members, standings};
use crate::login::WEB_UI_CLIENT_ID;
use crate::queue::describe::SHARE;
use hutong_protocol::model::text::printable;

/// How many groups, and how many clients, a message names.
const NAMED_MAX: usize = 10;

/// The state of a group in which all members have their assignments.
const STABLE: &str = "Stable";

/// Who reads a topic. Its text is a clause that follows the topic's name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicReaders {
    /// The consumer groups whose members are assigned to the topic.
    groups: BTreeSet<String>,
    /// The clients that have fetched from it on a connection that is still open.
    clients: BTreeSet<String>,
    /// Why there may be more readers than these.
    doubt: Option<String>,
}

/// The readers of those among these topics that have some, or may have some. The web UI is no
/// reader, since it keeps no position.
pub(super) fn readers(cluster: &mut Cluster, names: &[&str]) -> BTreeMap<String, TopicReaders> {
    let mut all =
        BTreeMap::from_iter(names.iter().map(|name| (name.to_string(), TopicReaders::default())));
    if all.is_empty() {
        return all;
    }
    let asked = add_groups(cluster, &mut all).and(add_clients(cluster, &mut all));
    let doubt = asked.err().map(|why| without_code(&why));
    all.values_mut().for_each(|readers| readers.doubt.clone_from(&doubt));
    all.retain(|_, readers| *readers != TopicReaders::default());
    all
}

fn add_groups(cluster: &mut Cluster, all: &mut BTreeMap<String, TopicReaders>) -> Result<()> {
    let mut listed = groups_of_all(cluster, Filter::default())?;
    listed.retain(|(_, group)| has_members(&group.group_state) && *group.group_type != *SHARE);
    for group in standings(cluster, listed, |_| true) {
        // A group that is rebalancing may show no assignments. Its offsets tell what it reads.
        let with_offsets = group.places.keys().filter(|_| group.state != STABLE);
        for (topic, _) in group.assigned.iter().chain(with_offsets) {
            if let Some(readers) = all.get_mut(topic.as_str()) {
                readers.groups.insert(printable(&group.id));
            }
        }
    }
    Ok(())
}

fn add_clients(cluster: &mut Cluster, all: &mut BTreeMap<String, TopicReaders>) -> Result<()> {
    let only = all.keys().next().filter(|_| all.len() == 1);
    let found = connected_clients(cluster, only.map(String::as_str))?;
    let others = || found.all.iter().filter(|client| client.identity.client_id != WEB_UI_CLIENT_ID);
    for client in others() {
        let identity = &client.identity;
        let name = printable(format!("{} at {}", identity.client_id, identity.address).trim());
        for read in client.reads.iter().filter(|read| !read.is_deleted) {
            if let Some(readers) = all.get_mut(&read.topic) {
                readers.clients.insert(name.clone());
            }
        }
    }
    if let Some(problem) = found.problem().filter(|_| found.lacks_running_node) {
        bail!(problem);
    }
    if let Some(client) = others().find(|client| client.has_more_topics) {
        bail!("client {} uses more topics than are counted", printable(&client.identity.client_id));
    }
    Ok(())
}

impl fmt::Display for TopicReaders {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = [listed("consumer group", &self.groups), listed("client", &self.clients)];
        let named = Vec::from_iter(kinds.into_iter().flatten()).join(" and by ");
        match (&self.doubt, named.is_empty()) {
            (None, _) => write!(out, "is being read by {named}"),
            (Some(why), false) => write!(out, "is being read by {named}, and maybe others ({why})"),
            (Some(why), true) => write!(out, "may have readers ({why})"),
        }
    }
}

fn listed(kind: &str, names: &BTreeSet<String>) -> Option<String> {
    let first = Vec::from_iter(names.iter().take(NAMED_MAX).map(String::as_str)).join(", ");
    match names.len() {
        0 => None,
        1 => Some(format!("the {kind} {first}")),
        2..=NAMED_MAX => Some(format!("the {kind}s {first}")),
        count => Some(format!("the {kind}s {first} and {} more", count - NAMED_MAX)),
    }
}
