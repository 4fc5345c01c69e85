//! Refuses a restore that would fail, or that would lose or expose records.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};

use super::super::positions::{AllEnds, bounds};
use super::RestoreArgs;
use crate::complain;
use crate::output::human_count;
use hutong_client::access::are_acls_on;
use hutong_client::cluster::Cluster;
use hutong_client::mirror::expiry::{Queued, holds_retention, kept_from};
use hutong_client::mirror::groups::{self, Groups};
use hutong_client::mirror::survey::{Descent, Pair};
use hutong_client::queue::describe::SHARE;
use hutong_client::records::leaders::Leaders;
use hutong_client::rights::on_topics;
use hutong_node::backup::extract::Chosen;
use hutong_node::backup::restore::Expired;
use hutong_node::backup::stored::Backup;
use hutong_node::backup::topics::StoredTopic;
use hutong_protocol::model::schemas::{REGISTRY_MARK, SCHEMAS_TOPIC};
use hutong_protocol::model::text::printable;
use hutong_protocol::security::acl::Operation;

/// The advice for a group that can't be restored.
pub const LEAVE_OUT: &str = "or leave it out with --exclude-groups";

/// The error for a name that another topic has in the cluster.
pub fn taken(name: &str) -> anyhow::Error {
    if name == SCHEMAS_TOPIC {
        return anyhow::anyhow!(
            "the cluster has a topic {name}, and the ids of two registries can't be merged: set \
             {REGISTRY_MARK}=false on it and delete it, if you can give up its schemas"
        );
    }
    anyhow::anyhow!(
        "the cluster has a topic {name}: restore under another name with --as NAME, or stop its \
         producers and delete it"
    )
}

/// Fails if the cluster has a topic of one of these names, unless it has come from this backup.
pub fn names(
    topics: &[Chosen],
    present: &BTreeMap<String, Descent>,
    source_name: &str,
) -> Result<()> {
    for Chosen { stored, name } in topics {
        let own = format!("{source_name}/{}", stored.id);
        match present.get(name) {
            None => {}
            Some(Descent::Copy(origin) | Descent::Promoted(origin)) if *origin == own => {}
            Some(Descent::Copy(origin)) if origin.starts_with(super::BACKUP) => bail!(
                "topic {name} is an unfinished restore of another backup or topic: repeat that \
                 command, or delete the topic"
            ),
            Some(_) => return Err(taken(name)),
        }
    }
    Ok(())
}

/// Fails if the cluster would show everybody the records that ACLs have guarded.
pub fn acls(stored: &Backup, target: &mut Cluster, args: &RestoreArgs) -> Result<()> {
    ensure!(
        args.no_acls || !stored.has_acls()? || are_acls_on(target.controller()?)?,
        "the backup has ACLs on and the cluster has them off, so every client could read the \
         topics: run 'hutong acl enable', or accept that with --no-acls"
    );
    Ok(())
}

/// Fails if a group of these topics can't get its offsets. Its members would also begin to read a
/// topic as soon as it exists, at the wrong offsets.
pub fn groups<'a>(
    target: &mut Cluster,
    topics: impl Iterator<Item = &'a Chosen>,
    args: &RestoreArgs,
) -> Result<()> {
    let mut is_share = BTreeMap::new();
    for Chosen { stored, .. } in topics {
        is_share.extend(stored.consumer_groups.iter().map(|id| (id.as_str(), false)));
        is_share.extend(stored.share_groups.iter().map(|id| (id.as_str(), true)));
    }
    is_share.retain(|id, _| args.has_group(id));
    if is_share.is_empty() {
        return Ok(());
    }
    let live = args.wait.until(|| groups::read(target, &|id| is_share.contains_key(id)));
    for (id, group) in live.context("can't read the consumer groups of the cluster")? {
        let shown = printable(&id);
        ensure!(
            !group.has_members,
            "consumer group {shown} has members, so it can't get its offsets back: stop them, \
             {LEAVE_OUT}"
        );
        ensure!(
            (group.kind == SHARE) == is_share[id.as_str()],
            "the cluster has another type of consumer group {shown} than the backup: delete it, \
             {LEAVE_OUT}"
        );
    }
    Ok(())
}

/// Fails if the user lacks a right that the mirror needs on these topics, which must exist. A
/// mirror would wait for it.
pub fn rights(target: &mut Cluster, names: &[String]) -> Result<()> {
    for operation in [Operation::Read, Operation::Write, Operation::Alter, Operation::AlterConfigs]
    {
        for (name, allowed) in on_topics(target, names, operation)? {
            allowed.with_context(|| {
                format!("a restore needs READ, WRITE, ALTER and ALTER_CONFIGS on topic {name}")
            })?;
        }
    }
    Ok(())
}

/// Fails if retention would delete records of these topics as soon as they are restored. `ends` has
/// their partitions, and `groups` are those of the backup.
pub fn retention(
    pair: &mut Pair,
    topics: &[&Chosen],
    expired: &Expired,
    (ends, groups): (&AllEnds, &Groups),
) -> Result<()> {
    if holds_retention(&mut pair.target)? {
        return Ok(());
    }
    let mut counts = BTreeMap::new();
    counts.extend(expired.topics.iter().map(|(name, records)| (name.clone(), records.expired)));
    // The backup's files don't tell the age of the records in a bucket, so those are searched.
    let tiered = topics.iter().filter(|topic| topic.stored.has_packs);
    let tiered = Vec::from_iter(tiered.map(|topic| topic.name.clone()));
    let mut queued = Queued::new();
    for (key, position) in
        groups.values().filter(|it| it.kind == SHARE).flat_map(|it| &it.positions)
    {
        let first = queued.entry(key.clone()).or_insert(position.start);
        *first = position.start.min(*first);
    }
    counts.retain(|name, _| !tiered.contains(name));
    for (key, first) in kept_from(&mut pair.source, &tiered, &bounds(ends), &queued)? {
        let (topic, _) = &key;
        *counts.entry(topic.to_string()).or_default() += (first - ends[&key].source_start).max(0);
    }
    for Chosen { stored, name } in topics {
        let count = counts.get(name).copied().unwrap_or(0);
        ensure!(
            count <= 0,
            "the oldest {} of the {} records of topic {name} have passed its retention, and would \
             be deleted at once: keep them with a longer one, such as --config retention.ms=-1, \
             or let them go with --drop-expired",
            human_count(count as u64),
            human_count(stored.records)
        );
    }
    Ok(())
}

/// Warns if the records may name schemas by ids that mean others in this cluster. `all` are
/// the backup's topics.
pub fn registry(all: &[StoredTopic], target: &mut Cluster, topics: &[Chosen]) {
    let Some(theirs) = all.iter().find(|topic| topic.name == SCHEMAS_TOPIC) else { return };
    // A login that may not see the topic can't compare, and is warned too.
    let ours = Leaders::find(target, SCHEMAS_TOPIC, false).ok().flatten().and_then(|own| own.id);
    let is_same = ours.is_some_and(|id| id.0 == theirs.id.into_bytes());
    if !is_same && topics.iter().all(|topic| topic.name != SCHEMAS_TOPIC) {
        complain(&format!(
            "the backup has another topic {SCHEMAS_TOPIC} than the cluster: records with a schema \
             id are only decoded rightly with the backup's registry, or a copy of it"
        ));
    }
}
