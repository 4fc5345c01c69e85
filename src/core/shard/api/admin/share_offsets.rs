//! The requests AlterShareGroupOffsets and DeleteShareGroupOffsets. Each is one command, which the
//! group's coordinator proposes if the group has no members. A group with members may still get the
//! start offsets of topics that it doesn't read yet.

use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, delete_share_group_offsets_response as deleted,
};
use uuid::Uuid;

use crate::metadata::{Command, ShareChange, StartOffset, Topic};
use crate::shard::api::admin::{Admin, EntryRefusal, Response, split};
use crate::shard::api::fetch::place;
use crate::shard::api::shares::check_empty;
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror_fields::MIRROR_TAG;
use hutong_protocol::kafka::share_offsets::UNLESS_SET_TAG;

impl Admin<'_> {
    /// Handles an AlterShareGroupOffsets request. It creates a group that doesn't exist.
    pub(crate) fn alter_share_offsets(
        &mut self,
        request_context: RequestContext,
        request: &AlterShareGroupOffsetsRequest,
    ) {
        let mut response = AlterShareGroupOffsetsResponse::default();
        let mut starts = Vec::new();
        let checked = match self.check_empty(&request.group_id) {
            Err((ErrorCode::NON_EMPTY_GROUP, _)) if self.names_only_new_topics(request) => Ok(true),
            checked => checked,
        };
        for asked in request.topics.iter().filter(|_| checked.is_ok()) {
            let topic = self.readable(&asked.topic_name);
            let partitions = asked.partitions.iter().map(|partition| {
                let number = partition.partition_index;
                let offset = partition.start_offset;
                let code = match topic {
                    Err(code) => code,
                    Ok(topic) if place(topic, number).is_none() => {
                        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                    }
                    Ok(_) if offset < 0 => ErrorCode::INVALID_REQUEST,
                    Ok(topic) => {
                        starts.push(StartOffset { topic: topic.id, partition: number, offset });
                        ErrorCode::NONE
                    }
                };
                let partition = AlterShareGroupOffsetsResponsePartition::default();
                partition.with_partition_index(number).with_error_code(code.code())
            });
            response.responses.push(
                AlterShareGroupOffsetsResponseTopic::default()
                    .with_topic_name(asked.topic_name.clone())
                    .with_topic_id(uuid_of(topic))
                    .with_partitions(partitions.collect()),
            );
        }
        let config = self.control.catalog.group_configs().of_share(&request.group_id);
        if config.reset.is_some() && request.unknown_tagged_fields.contains_key(&UNLESS_SET_TAG) {
            starts.clear();
        }
        let mut change = (!starts.is_empty()).then_some(ShareChange::AlterOffsets(starts));
        if request.unknown_tagged_fields.contains_key(&MIRROR_TAG) {
            // A mirror's request only subscribes the share group to the topics, and the queues'
            // state follows later. An altered offset would be taken for an operator's reset.
            change = change.map(|change| ShareChange::Subscribe(change.topics()));
        }
        let (command, code, message) =
            split(checked.map(|_| command_of(&request.group_id, change)));
        let response = response.with_error_code(code.code()).with_error_message(message);
        command.iter().for_each(|command| self.note_queue_starts(command));
        let response = Response::AlterShareOffsets(response);
        self.run(request_context, self.config_deadline(), response, vec![command], false);
    }

    /// Handles a DeleteShareGroupOffsets request.
    pub(crate) fn delete_share_offsets(
        &mut self,
        request_context: RequestContext,
        request: &DeleteShareGroupOffsetsRequest,
    ) {
        let mut response = DeleteShareGroupOffsetsResponse::default();
        let mut topics = Vec::new();
        let checked = self.check_empty(&request.group_id).and_then(|exists| match exists {
            true => Ok(()),
            false => Err((ErrorCode::GROUP_ID_NOT_FOUND, "There is no such share group.".into())),
        });
        for asked in request.topics.iter().filter(|_| checked.is_ok()) {
            let topic = self.readable(&asked.topic_name);
            topics.extend(topic.map(|topic| topic.id));
            response.responses.push(
                deleted::DeleteShareGroupOffsetsResponseTopic::default()
                    .with_topic_name(asked.topic_name.clone())
                    .with_topic_id(uuid_of(topic))
                    .with_error_code(topic.err().unwrap_or_default().code()),
            );
        }
        let change = (!topics.is_empty()).then_some(ShareChange::DeleteOffsets(topics));
        let (command, code, message) =
            split(checked.map(|()| command_of(&request.group_id, change)));
        let response = response.with_error_code(code.code()).with_error_message(message);
        command.iter().for_each(|command| self.note_queue_starts(command));
        let response = Response::DeleteShareOffsets(response);
        self.run(request_context, self.config_deadline(), response, vec![command], false);
    }

    /// Whether the request only sets start offsets in topics to which the share group hasn't
    /// subscribed yet. No member can be reading those, so it is allowed while the group has
    /// members.
    fn names_only_new_topics(&self, request: &AlterShareGroupOffsetsRequest) -> bool {
        let groups = self.control.catalog.share_groups();
        let is_new = |topic: &Topic| groups.subscription(&request.group_id, topic.id).is_none();
        !request.unknown_tagged_fields.contains_key(&MIRROR_TAG)
            && !request.topics.is_empty()
            && request.topics.iter().all(|asked| self.readable(&asked.topic_name).is_ok_and(is_new))
    }

    /// Checks that this shard coordinates a share group, and that the group has no members. Returns
    /// whether the group exists.
    fn check_empty(&self, id: &str) -> Result<bool, EntryRefusal> {
        let checked =
            check_empty(&self.control.catalog, self.groups, (self.rights(), self.now.time), id);
        checked.map_err(|(code, why)| (code, why.to_owned()))
    }

    fn readable(&self, name: &str) -> Result<&Topic, ErrorCode> {
        self.rights().topic(name)?;
        self.control.catalog.topic(name.as_bytes()).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    }
}

fn uuid_of(topic: Result<&Topic, ErrorCode>) -> Uuid {
    topic.map_or(Uuid::nil(), |topic| Uuid::from_bytes(topic.id.0))
}

fn command_of(id: &str, change: Option<ShareChange>) -> Option<Command> {
    change.map(|change| Command::ChangeShareGroup { id: id.to_owned(), change })
}
