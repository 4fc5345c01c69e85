//! The log lines for an operator when an older cluster's feature level has been raised to
//! `FeatureLevel::FLOOR`.

use super::{LEVEL_2, LEVEL_3, LEVEL_4, LEVEL_5, LEVEL_6};
use crate::metadata::settings::topic_settings::{RETENTION_BYTES, RETENTION_MS};
use crate::metadata::{Catalog, Topic};
use hutong_protocol::model::release::FeatureLevel;

/// How many topics a line names at most.
const NAMES_MAX: usize = 20;

/// The log lines about the defaults that level 6 changes in every cluster.
const SAFE_DEFAULTS: [&str; 5] = [
    "a deleted topic now keeps its records and its disk space in the trash, by default for a day: \
     hutong.trash.ms=0 makes deletions final",
    "a record's age now counts from its arrival, if that is later than its timestamp",
    "consumer groups now keep their offsets unless offsets.retention.minutes is set, and begin an \
     added partition at its first record",
    "a new queue now begins at the first record, and a job that is given up gets a dead letter, \
     by default in dlq.GROUP",
    "a changed or removed setting in the nodes' options now counts after a restart: give all \
     nodes the same",
];

/// The log lines for an upgrade from the level `from`: the work that it starts, and what the
/// operator should do.
pub fn notes_of_rise(catalog: &Catalog, from: FeatureLevel) -> Vec<String> {
    let config = catalog.broker_config();
    let is_cluster = catalog.layout().nodes.len() > 1;
    let mut notes = Vec::new();
    if from < LEVEL_2 {
        notes.push(
            "records beyond --journal-bytes now leave the journals, so they are read and written \
             once"
                .to_owned(),
        );
        notes.extend(names(catalog, keeps_for_ever).map(|names| {
            format!(
                "these topics have retention.ms=-1 and retention.bytes=-1, which may stand for an \
                 empty cleanup.policy: {names}. Set that policy again before you change either"
            )
        }));
    }
    if from < LEVEL_3 && is_cluster {
        notes.push(
            "run 'hutong cluster balance' once, to spread the Raft groups over all shards and racks"
                .to_owned(),
        );
    }
    if from < LEVEL_4 {
        notes.extend(names(catalog, |topic| topic.config.tiering.packs()).map(|names| {
            format!(
                "these topics have remote.storage.enable=true, so nodes with --bucket move their \
                 old records there: {names}. remote.log.copy.disable=true stops that"
            )
        }));
    }
    if from < LEVEL_5 && is_cluster && config.has_exact_factors.is_none() {
        notes.push(
            "a new topic with replication factor 2 still gets two replicas: 'hutong cluster config \
             set hutong.replication.factor.exact=false' gives it three, as in a new cluster"
                .to_owned(),
        );
    }
    if from < LEVEL_5 && is_cluster && config.balance.mode.is_none() {
        notes.push(
            "leaders don't follow the load: 'hutong cluster config set hutong.balance=leaders' \
             lets them, as in a new cluster"
                .to_owned(),
        );
    }
    if from < LEVEL_6 {
        notes.extend(SAFE_DEFAULTS.map(str::to_owned));
        let waits = |topic: &Topic| {
            topic.config.age_waits_for_queues()
                && catalog.share_groups().readers(topic.id).next().is_some()
        };
        notes.extend(names(catalog, waits).map(|names| {
            format!(
                "retention now waits for the queues of these topics: {names}. Delete the share \
                 groups that nobody uses, or the disks fill up"
            )
        }));
    }
    notes
}

/// Whether a topic has the settings that level 1 stored in place of an empty `cleanup.policy`.
fn keeps_for_ever(topic: &Topic) -> bool {
    let is_off = |name| topic.config.raw.get(name).is_some_and(|value| value == "-1");
    is_off(RETENTION_MS) && is_off(RETENTION_BYTES)
}

/// The names of the chosen topics, or `None` if there are none.
fn names(catalog: &Catalog, is_chosen: impl Fn(&Topic) -> bool) -> Option<String> {
    let chosen = catalog.live_topics().filter(|topic| is_chosen(topic));
    let all = Vec::from_iter(chosen.map(|topic| &*topic.name));
    match all.len() {
        0 => None,
        count if count <= NAMES_MAX => Some(all.join(", ")),
        count => Some(format!("{}, and {} more", all[..NAMES_MAX].join(", "), count - NAMES_MAX)),
    }
}
