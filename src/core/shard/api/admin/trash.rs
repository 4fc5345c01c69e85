//! Lists, restores and purges the topics in the trash, by tagged fields of Metadata, CreateTopics
//! and DeleteTopics.
//!
//! ACLs go by name, so a client must not gain a right by restoring a topic under another name. It
//! must neither read records that it couldn't read before, nor get its own records into a topic to
//! which it may not write.

use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{ApiKey, DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use uuid::Uuid;

use crate::metadata::{CatalogError, Command, DecodeError, Restoration, TrashChange, Trashed};
use crate::shard::api::admin::{
    Admin, EntryRefusal, Response, each_once, error_code, named_twice, split, text,
};
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::trash_fields::{DeletedTopic, Restore, TopicFate, Trash};
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::security::acl::ResourceKind;

impl Admin<'_> {
    /// The topics in the trash that the client may know of.
    pub(super) fn list_trash(&self) -> Trash {
        let all = self.control.catalog.trash().iter();
        let visible = all.filter(|trashed| self.rights().sees_topic(&trashed.topic.name));
        let topics = visible.map(|trashed| self.describe_trashed(trashed)).collect();
        Trash { is_on: true, topics }
    }

    fn describe_trashed(&self, trashed: &Trashed) -> DeletedTopic {
        let topic = &trashed.topic;
        let config = self.control.catalog.broker_config();
        let mut told = DeletedTopic {
            id: topic.id,
            name: topic.name.to_string(),
            deleted_at: trashed.at.0,
            expires_at: (!config.holds_retention).then(|| trashed.expires_at()),
            partitions: topic.partitions.len() as i32,
            led: 0,
            records: 0,
            bytes: 0,
        };
        for placement in &topic.partitions {
            if let Some(log) = self.groups.get(placement.group).map(|group| &group.log)
                && log.is_serving()
                && let Some(partition) = log.partitions.by_key(placement.key)
            {
                told.led += 1;
                told.records += (partition.high_watermark().0 - partition.log_start().0) as u64;
                told.bytes += log.kept(partition).bytes;
            }
        }
        told
    }

    /// The command for an entry of a CreateTopics request that restores a topic from the trash
    /// under `name`.
    pub(super) fn restore_command(
        &self,
        name: &str,
        asked: Result<Restore, DecodeError>,
    ) -> Result<Command, EntryRefusal> {
        let unreadable = |why| (ErrorCode::INVALID_REQUEST, format!("it names no topic: {why}"));
        let asked = asked.map_err(unreadable)?;
        self.may_name(name)?;
        let old = &self.trashed(&asked.id)?.topic.name;
        if **old != *name {
            self.may_rename(old, name)?;
        }
        if let Some(replaced) = &asked.replaces {
            self.needs(ApiKey::DeleteTopics, name)?;
            self.may_name(&replaced.new_name)?;
            self.may_rename(name, &replaced.new_name)?;
        }
        let restoration = Restoration { asked, name: name.to_owned(), terms: self.cluster.terms() };
        Ok(Command::Trash(TrashChange::Restore(Box::new(restoration))))
    }

    /// Describes a topic as it is once it has been restored.
    pub(super) fn describe_restored(&self, result: &mut CreatableTopicResult, asked: &Restoration) {
        let Some(topic) = self.control.catalog.stored_topic(&asked.asked.id) else { return };
        let id = if *topic.name == *asked.name { topic.id } else { topic.id.renamed(&asked.name) };
        result.topic_id = Uuid::from_bytes(id.0);
        result.num_partitions = topic.partitions.len() as i32;
        result.replication_factor = topic.replication_factor;
    }

    /// Handles a DeleteTopics request that names topics in the trash.
    pub(super) fn purge_topics(
        &mut self,
        request_context: RequestContext,
        request: &DeleteTopicsRequest,
    ) {
        let mut results = Vec::new();
        let mut commands = Vec::new();
        for (asked, again) in each_once(&request.topics, |asked| asked.topic_id) {
            let id = TopicId(*asked.topic_id.as_bytes());
            let trashed = if again { Err(named_twice()) } else { self.trashed(&id) };
            let name = trashed.as_ref().ok().map(|trashed| TopicName(text(&trashed.topic.name)));
            let purge = |trashed: &Trashed| TrashChange::Purge { id, since: trashed.since };
            let (command, code, message) = split(trashed.map(purge).map(Command::Trash).map(Some));
            let mut result = DeletableTopicResult::default()
                .with_name(name)
                .with_topic_id(asked.topic_id)
                .with_error_code(code.code())
                .with_error_message(message);
            TopicFate::Gone.tag(&mut result);
            results.push(result);
            commands.push(command);
        }
        let response = DeleteTopicsResponse::default().with_responses(results);
        let deadline = self.deadline_after(request.timeout_ms);
        self.run(request_context, deadline, Response::DeleteTopics(response), commands, false);
    }

    /// A topic in the trash, if the client may restore or purge it.
    fn trashed(&self, id: &TopicId) -> Result<&Trashed, EntryRefusal> {
        let Some(trashed) = self.control.catalog.trash().get(id) else {
            let error = CatalogError::NotInTrash;
            return Err((error_code(&error), error.to_string()));
        };
        self.needs(ApiKey::DeleteTopics, &trashed.topic.name).map(|()| trashed)
    }

    fn may_rename(&self, old: &str, new: &str) -> Result<(), EntryRefusal> {
        self.needs(ApiKey::Fetch, old)?;
        match self.rights().for_api(ApiKey::Produce).has(ResourceKind::Topic, old) {
            true => self.needs(ApiKey::Produce, new),
            false => Ok(()),
        }
    }

    /// Checks the right that another API needs on a topic. A restore concerns up to three names,
    /// so the refusal says which one it is about, if the client may know it.
    fn needs(&self, api: ApiKey, name: &str) -> Result<(), EntryRefusal> {
        let rights = self.rights().for_api(api);
        rights.topic(name).map_err(|code| {
            let message = rights.message(code);
            match rights.sees_topic(name) {
                true => (code, format!("{} {name}.", message.trim_end_matches('.'))),
                false => (code, message),
            }
        })
    }
}
