//! An administrator: creates and deletes topics, deletes records, and finds the leaders of
//! partitions for all other clients.

use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteTopicsRequest, MetadataRequest};

use crate::base::MS;
use crate::base::lie;
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{BROKER, GROUP, alter, create_topic, topic_of};
use crate::kafka::{Policies, Policy, What, text};
use crate::world::World;
use hutong_protocol::kafka::trash_fields::Deletion;
use hutong_protocol::model::schemas::VALUE_CHECK;

/// The default of `retention.ms`, one week. It applies to the topics for which only
/// `retention.bytes` is set.
const DEFAULT_RETENTION_MS: i64 = 7 * 86_400_000;

/// The administrator.
#[derive(Debug, Default)]
pub struct Admin {
    made: u32,
}

impl Admin {
    fn metadata(&mut self, world: &mut World, id: u64) {
        world.topics.stale = false;
        let request = MetadataRequest::default().with_topics(None);
        world.ask(id, 12, What::Metadata, Some(0), &request);
    }

    /// Sets the session timeout of consumer groups. A second group of the new protocol gets
    /// heartbeats of its own.
    /// The intervals of tiered storage and the expiry of producer ids are shortened too, if the
    /// run's plan says so.
    fn configure(&mut self, world: &mut World, id: u64) {
        let session = world.plan.modern_session / MS;
        let mut settings = vec![
            ("group.consumer.session.timeout.ms", session.to_string()),
            ("group.consumer.heartbeat.interval.ms", (session / 3).to_string()),
        ];
        if let Some(tiers) = world.plan.bucket {
            settings.push(("hutong.bucket.pack.ms", tiers.pack_ms.to_string()));
            settings.push(("hutong.bucket.erase.ms", tiers.erase_ms.to_string()));
        }
        if let Some(expiry) = world.plan.applications.expiry {
            settings.push(("producer.id.expiration.ms", (expiry / MS).to_string()));
        }
        let settings = Vec::from_iter(settings.iter().map(|(name, value)| (*name, value.as_str())));
        let mut request = alter(BROKER, "", &settings);
        if world.plan.modern_groups > 1 {
            let own = [("consumer.heartbeat.interval.ms", &*(session / 4).to_string())];
            request.resources.extend(alter(GROUP, "modern-1", &own).resources);
        }
        world.ask(id, 1, What::Configure, None, &request);
    }

    fn create(&mut self, world: &mut World, id: u64) {
        self.made += 1;
        let name = format!("topic-{}", self.made);
        let partitions = world.random.between(1, 4) as i32;
        let retained = world.random.chance(world.plan.retained_percent);
        let by_age = retained && world.random.chance(50);
        let longest = if world.plan.settling.dwells { 60_000 } else { 20_000 };
        let retention_ms = by_age.then(|| world.random.between(1000, longest) as i64);
        let most = 2 * world.plan.segment_bytes;
        let retention_bytes = (retained && !by_age).then(|| world.random.between(1000, most));
        let mut settings = vec![match retention_bytes {
            Some(bytes) => ("retention.bytes", lie::retained(world.lie, bytes).to_string()),
            None => ("retention.ms", retention_ms.unwrap_or(-1).to_string()),
        }];
        if world.random.chance(20) {
            settings.push(("message.timestamp.type", "LogAppendTime".into()));
        }
        let is_tiered = world.plan.bucket.is_some() && world.random.chance(90);
        if is_tiered {
            let bound = world.random.pick(&["local.retention.ms", "local.retention.bytes"]);
            settings.push((bound, world.random.pick(&[0, 1, 1000, 1000, -2]).to_string()));
            settings.push(("remote.storage.enable", "true".into()));
        }
        let is_checked = world.checks.schemas.is_on && world.random.chance(70);
        if is_checked {
            settings.push((VALUE_CHECK, "id".into()));
        }
        let timeout_ms = world.random.pick(&[1, 50, 5000]);
        let topic = create_topic(world, id, &name, partitions, &settings, timeout_ms);
        topic.retained = retained;
        topic.is_tiered = is_tiered;
        topic.is_checked = is_checked;
        let retention_ms = retention_ms.or(retention_bytes.map(|_| DEFAULT_RETENTION_MS));
        topic.policies = Policies::new(Policy { retention_ms, retention_bytes, compacts: false });
    }

    fn delete(&mut self, world: &mut World, id: u64) {
        let names: Vec<String> = world.topics.live().map(|topic| topic.name.clone()).collect();
        if names.is_empty() {
            return;
        }
        let name = names[world.random.below(names.len() as u64) as usize].clone();
        let topic = world.topics.named(&name);
        topic.doomed = true;
        world.checks.forget(&topic.id.unwrap_or_default());
        let state = DeleteTopicState::default().with_name(Some(text(&name).into()));
        let timeout_ms = world.random.pick(&[1, 5000]);
        let request =
            DeleteTopicsRequest::default().with_topics(vec![state]).with_timeout_ms(timeout_ms);
        let request = Deletion::Final.tag(request);
        let what = What::DeleteTopic { name };
        world.ask(id, 6, what, Some(timeout_ms as u64 * MS), &request);
    }

    fn delete_records(&mut self, world: &mut World, id: u64) {
        let all = world.topics.led_by(world.connections[&id].place);
        if all.is_empty() {
            return;
        }
        let partition = world.random.pick(&all);
        let end = world.checks.visibility.end(&partition);
        let offset =
            if world.random.chance(30) { end } else { world.random.below(end as u64 + 1) as i64 };
        // With a bucket, mostly the oldest records are deleted, because those are the ones in the
        // bucket.
        let offset = if world.plan.bucket.is_some() && world.random.chance(85) {
            offset / 3
        } else {
            offset
        };
        world.checks.visibility.deletes(partition, offset);
        let wanted =
            DeleteRecordsPartition::default().with_partition_index(partition.1).with_offset(offset);
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_of(world, &partition))
            .with_partitions(vec![wanted]);
        let timeout_ms = world.random.pick(&[1, 50, 5000]);
        let request =
            DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms);
        let what = What::DeleteRecords { partition, offset };
        // The leader of a partition without other replicas may take as long as it needs.
        let timeout_ms = timeout_ms.max(5000);
        world.ask(id, 2, what, Some(timeout_ms as u64 * MS), &request);
    }
}

impl Behaviour for Admin {
    /// It continues after the faults have stopped, because the audits need to know the leaders.
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        let is_busy = world.is_loaded() || world.plan.is_brief() && world.topics.stale;
        let again = Ok(Some(world.random.around(if is_busy { 60 * MS } else { 500 * MS })));
        if link.is_waiting(world) {
            return again;
        }
        let Some(id) = link.roam(world, 5) else { return again };
        let live = world.topics.live().count() as u32;
        let percent = if world.plan.is_brief() { 30 } else { 10 };
        let is_modern = world.plan.modern_groups + world.plan.mixed_groups > 0
            || world.plan.transactions.is_some_and(|load| load.has_members);
        let has_settings =
            is_modern || world.plan.bucket.is_some() || world.plan.applications.expiry.is_some();
        if has_settings && !world.configured {
            self.configure(world, id);
        } else if world.topics.stale || !world.is_loaded() {
            self.metadata(world, id);
        } else if live < world.plan.topics {
            self.create(world, id);
        } else if !world.plan.settling.dwells || world.random.chance(percent) {
            // Records that are deleted soon are never settled.
            match world.random.below(100) {
                // With a bucket, records are deleted more often, because an object is only
                // rewritten after some of its records were deleted.
                80.. if world.plan.bucket.is_some() => self.delete_records(world, id),
                0..2 => self.delete(world, id),
                2..6 => self.delete_records(world, id),
                6..12 => self.metadata(world, id),
                12..13 => self.create(world, id),
                // Topics are created while links are down, to catch a leader that misses a new
                // topic and so refuses its records.
                13..18 if world.has_links_down() && live < 8 => self.create(world, id),
                _ => {}
            }
        }
        again
    }
}
