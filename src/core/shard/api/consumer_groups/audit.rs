//! Writes deleted groups, and offsets that were reset or deleted, to the audit log. Each line has
//! the old offsets, so that the change can be undone.
//!
//! A reset is a commit by a client that is no member of the group. But consumers that assign their
//! partitions themselves commit in the same way, every few seconds. So such a commit gets no line
//! if it only moves offsets forward that its own connection has committed.

use std::collections::BTreeMap;

use kafka_protocol::messages::OffsetCommitRequest;

use super::{Coordination, group_of};
use crate::coordinator::CommittedOffset;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::clients::access::audit::listed_offsets;
use hutong_protocol::kafka::admin_fields::RESET_TAG;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror_fields::MIRROR_TAG;
use hutong_protocol::model::ids::{ConnectionId, FirstKey, RaftGroupId};
use hutong_protocol::security::audit::AuditEvent;

/// The most entries in `Audited::committers`. When it is full, it is cleared, which only causes one
/// extra audit line for each of its clients.
const COMMITTERS_MAX: usize = 10_000;

/// The state for auditing changes of consumer groups. It is empty if nothing is audited.
#[derive(Debug, Default)]
pub(super) struct Audited {
    /// The audit events of the requests that wait for their coordinators, by connection and
    /// sequence number.
    waiting: BTreeMap<(ConnectionId, u64), Vec<AuditEvent>>,
    /// When each connection has last committed for a group of which it is no member.
    committers: BTreeMap<(ConnectionId, String), i64>,
}

impl Audited {
    /// Takes the audit events of a request that is answered now. `failure` is why it was refused.
    #[inline]
    pub fn take(
        &mut self,
        request_context: RequestContext,
        failure: Option<ErrorCode>,
    ) -> impl Iterator<Item = Output> + use<> {
        let events =
            self.waiting.remove(&(request_context.connection(), request_context.id.sequence));
        events.into_iter().flatten().map(move |event| {
            let failure = failure.map(|code| match code {
                ErrorCode::NOT_COORDINATOR => {
                    "the coordinator has changed, so the result is unknown".to_owned()
                }
                code => format!("it was refused with Kafka's error {}", code.code()),
            });
            Output::Audit(Box::new(AuditEvent { failure, ..event }))
        })
    }
}

impl Coordination<'_> {
    /// Prepares an audit event for a commit that is about to be recorded, if it may be a reset of
    /// offsets.
    pub(super) fn audit_commit(
        &mut self,
        (request_context, raft_group): (RequestContext, RaftGroupId),
        request: &OffsetCommitRequest,
        new: &[(FirstKey, CommittedOffset)],
    ) {
        let has_tag = |tag| request.unknown_tagged_fields.contains_key(&tag);
        if self.author.is_none()
            || request.generation_id_or_member_epoch >= 0
            || has_tag(MIRROR_TAG)
        {
            return;
        }
        let id = request.group_id.as_str();
        let committers = &mut self.state.audited.committers;
        if committers.len() >= COMMITTERS_MAX {
            committers.clear();
        }
        let last =
            committers.insert((request_context.connection(), id.to_owned()), self.now.wallclock.0);
        let stored = group_of(self.groups, raft_group).log.stores.consumer_groups.group(id);
        let pairs = new.iter().filter_map(|(key, new)| Some((stored?.offsets.get(key)?, new)));
        let mut changed = pairs.filter(|(old, new)| old.offset != new.offset);
        let goes_back = changed.clone().any(|(old, new)| new.offset < old.offset);
        let takes_over = changed.any(|(old, _)| last < Some(old.committed_at));
        let verb = match has_tag(RESET_TAG) || goes_back {
            true => "reset",
            false if takes_over => "set",
            false => return,
        };
        let keys = Vec::from_iter(new.iter().map(|(key, _)| *key));
        let new =
            self.listed_offsets("new offsets", new.iter().map(|(key, new)| (*key, new.offset)));
        let action = format!("{verb} the offsets of group {id}{new}");
        self.audit_change((request_context, raft_group), action, id, Some(&keys));
    }

    /// Prepares the audit event for a change of a consumer group, which is logged when the request
    /// is answered. It lists the group's present offsets in the partitions with these `keys`, or in
    /// all.
    pub(super) fn audit_change(
        &mut self,
        (request_context, raft_group): (RequestContext, RaftGroupId),
        action: String,
        id: &str,
        keys: Option<&[FirstKey]>,
    ) {
        let Some(author) = self.author else { return };
        let stored = group_of(self.groups, raft_group).log.stores.consumer_groups.group(id);
        let all = || stored.into_iter().flat_map(|group| group.offsets.keys().copied()).collect();
        let old = keys.map_or_else(all, <[_]>::to_vec).into_iter();
        let old = old.filter_map(|key| Some((key, stored?.offsets.get(&key)?.offset)));
        let action = action + &self.listed_offsets("old offsets", old);
        let key = (request_context.connection(), request_context.id.sequence);
        let waiting = self.state.audited.waiting.entry(key);
        waiting.or_default().push(AuditEvent { action, ..author.clone() });
    }

    /// Formats offsets for an audit line. Those of deleted topics in the trash get a list of their
    /// own, since other topics may have the same names.
    fn listed_offsets(
        &self,
        title: &str,
        offsets: impl Iterator<Item = (FirstKey, i64)>,
    ) -> String {
        let mut live = Vec::new();
        let mut deleted = Vec::new();
        for (key, offset) in offsets {
            let key = self.catalog.present_key(key);
            let Some((topic, number)) = self.catalog.stored_partition(key) else { continue };
            let is_live = self.catalog.live_partition(key).is_some();
            if is_live { &mut live } else { &mut deleted }.push((&*topic.name, number, offset));
        }
        let of_trash = (!deleted.is_empty()).then(|| listed_offsets("in the trash", deleted));
        of_trash.unwrap_or_default() + &listed_offsets(title, live)
    }
}
