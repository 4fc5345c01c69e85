//! Writes the offsets of a share group to the audit log, before they are altered or deleted.
//!
//! Only the leaders of the partitions know them. They are asked before the change is proposed, and
//! the change doesn't wait for their answers. So the offsets get a line of their own.

use std::collections::BTreeMap;

use super::{Finding, LossesPurpose, Questions, Subject};
use crate::metadata::{Command, ShareChange};
use crate::shard::api::admin::Admin;
use crate::shard::boundary::output::Output;
use crate::shard::clients::access::audit::listed_offsets;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::security::audit::AuditEvent;

/// The line for the audit log that waits for the offsets of a share group.
#[derive(Debug)]
pub(in crate::shard::api::admin) struct OldStarts {
    event: AuditEvent,
    /// The topic, the number and the start offset of each partition. Until the leader answers, the
    /// offset is the one that an earlier change has set, if any, since the queue begins there when
    /// it is next used.
    starts: BTreeMap<PartitionKey, (String, i32, Option<i64>)>,
}

impl Admin<'_> {
    /// Asks for the offsets that a command would replace or delete, if changes are audited.
    pub(crate) fn note_queue_starts(&mut self, command: &Command) {
        let (Some(author), catalog) = (&self.control.changes.author, &self.control.catalog) else {
            return;
        };
        let Command::ChangeShareGroup { id, change } = command else { return };
        let Some(group) = catalog.share_groups().get(id) else { return };
        let topics = match change {
            ShareChange::Subscribe(_) => return,
            ShareChange::Delete => group.subscriptions.keys().copied().collect(),
            change => change.topics(),
        };
        let mut questions = Questions::new();
        let mut starts = BTreeMap::new();
        for topic in topics.iter().filter_map(|topic| catalog.topic_by_id(topic)) {
            let Some(own) = group.subscriptions.get(&topic.id) else { continue };
            for (number, placement) in (0..).zip(&topic.partitions) {
                let altered = own.starts.get(&number);
                let since = altered.map_or(own.key, |altered| altered.number);
                let subject =
                    Subject::QueueStart { subscription: own.key, since, until: catalog.version };
                questions.entry((0, placement.group, subject)).or_default().push(placement.key);
                let offset = altered.map(|altered| altered.offset);
                starts.insert(placement.key, (topic.name.to_string(), number, offset));
            }
        }
        if !starts.is_empty() {
            let action = format!("note the offsets of share group {id} before a change");
            let event = AuditEvent { action, ..author.clone() };
            self.inquire(questions, LossesPurpose::QueueStarts(OldStarts { event, starts }));
        }
    }

    pub(super) fn audit_starts(&mut self, old: OldStarts, findings: Vec<Finding>) {
        let OldStarts { mut event, mut starts } = old;
        let unknown = findings.iter().filter(|finding| finding.figure.is_none()).count();
        for Finding { key, figure, .. } in findings {
            starts.entry(key).and_modify(|(.., offset)| *offset = figure.map(|it| it.value));
        }
        if unknown > 0 {
            event.action += &format!(", except in {unknown} partitions whose leaders don't answer");
        }
        let known =
            starts.values().filter_map(|(topic, at, offset)| Some((&**topic, *at, (*offset)?)));
        event.action += &listed_offsets("old offsets", known.collect());
        self.outputs.push_back(Output::Audit(Box::new(event)));
    }
}
