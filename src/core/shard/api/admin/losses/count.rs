//! Counts how many records a change of settings would delete at once, so that `hutong`'s commands
//! can warn of it.
//!
//! The changes are applied to a copy of the catalog. So all resources of a request count together,
//! and so do the topics for dead letters whose settings follow those of their sources.

use kafka_protocol::messages::IncrementalAlterConfigsResponse;

use super::{Finding, LossesPurpose, Questions, Subject};
use crate::metadata::{Catalog, Command, Compaction, Topic};
use crate::shard::api::admin::{Admin, Response};
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::admin_fields::{Cause, Certainty, Loss};

/// An IncrementalAlterConfigs request with `validate_only` that waits for the count of the records
/// that it would delete.
#[derive(Debug)]
pub(in crate::shard::api::admin) struct LossCount {
    request_context: RequestContext,
    response: IncrementalAlterConfigsResponse,
    commands: Vec<Option<Command>>,
    /// The topics that may lose records. `Finding::part` is an index into this list.
    losses: Vec<Loss>,
}

impl Admin<'_> {
    /// Validates the commands of a request, and adds the records that they would delete to its
    /// response.
    pub(in crate::shard::api::admin) fn count_losses(
        &mut self,
        request_context: RequestContext,
        response: IncrementalAlterConfigsResponse,
        commands: Vec<Option<Command>>,
    ) {
        let mut questions = Questions::new();
        let mut losses = Vec::new();
        let before = &self.control.catalog;
        let after = &before.after(&Vec::from_iter(commands.iter().flatten()));
        for topic in after.stored_topics() {
            let Some((old, _)) = before.stored_partition(topic.partitions[0].key) else { continue };
            let threat = match (self.purges(before, old), self.purges(after, topic)) {
                (false, true) => Some((Cause::InTrash, Subject::AllRecords)),
                (false, false) => threat((before, old), (after, topic)),
                (true, _) => None,
            };
            let Some((cause, subject)) = threat else { continue };
            for placement in &topic.partitions {
                let question = (losses.len(), placement.group, subject);
                questions.entry(question).or_default().push(placement.key);
            }
            // Compaction leaves offsets without records, and so may the source of a mirror.
            let has_gaps = old.config.compaction.is_some() || old.config.is_mirror;
            let is_exact = cause != Cause::Compaction && !has_gaps;
            losses.push(Loss {
                topic: self.rights().sees_topic(&topic.name).then(|| topic.name.to_string()),
                cause: if before.topic_by_id(&topic.id).is_some() { cause } else { Cause::InTrash },
                records: 0,
                certainty: if is_exact { Certainty::Exact } else { Certainty::AtMost },
            });
        }
        self.connections.hold(request_context.id);
        self.inquire(
            questions,
            LossesPurpose::Count(LossCount { request_context, response, commands, losses }),
        );
    }

    pub(super) fn tell_count(&mut self, count: LossCount, findings: Vec<Finding>) {
        let LossCount { request_context, mut response, commands, mut losses } = count;
        for Finding { part, figure, .. } in findings {
            let loss = &mut losses[part];
            loss.records += figure.map_or(0, |figure| figure.value as u64);
            loss.certainty = loss.certainty.max(match figure {
                Some(figure) if figure.is_bound => Certainty::AtMost,
                Some(_) => Certainty::Exact,
                None => Certainty::Unknown,
            });
        }
        losses.retain(|loss| loss.records > 0 || loss.certainty == Certainty::Unknown);
        Loss::tag_all(&losses, &mut response);
        let response = Response::IncrementalAlterConfigs(response);
        self.run(request_context, self.config_deadline(), response, commands, true);
    }
}

/// The cause for which a topic could lose records after a change, and the figure to ask its Raft
/// groups for. `None` if it can't lose any.
fn threat(before: (&Catalog, &Topic), after: (&Catalog, &Topic)) -> Option<(Cause, Subject)> {
    let (catalog, topic) = after;
    let old = before.1.config.compaction;
    let rules = [before.0.retention_rules(before.1), catalog.retention_rules(topic)];
    // Compaction only counts as the cause if it can remove a record before retention deletes it
    // anyway.
    let is_ahead = |new: &Compaction| rules[1].limit.ms.is_none_or(|ms| new.min_lag_ms < ms);
    if topic.config.compaction.filter(is_ahead).is_some_and(|new| new.may_keep_less_than(old)) {
        return Some((Cause::Compaction, Subject::AllRecords));
    }
    let [old, new] = rules;
    before.0.may_keep_less(topic, old, new).then_some((Cause::Retention, Subject::Expiring(rules)))
}
