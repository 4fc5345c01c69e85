//! AlterConfigs resets all settings that it doesn't name to their defaults. This module refuses
//! such a request if the resets would delete stored records at once, would end compaction, or would
//! allow a topic's deletion. `metadata/settings/resets` finds the topics that are at risk.
//!
//! The request waits while the Raft groups of these topics are asked (`losses`). It is also refused
//! if a group doesn't answer.
//!
//! Refusing every reset that shortens a retention would break Terraform, which removes a setting by
//! leaving it out.

use kafka_protocol::messages::AlterConfigsResponse;

use crate::metadata::settings::resets::Risk;
use crate::metadata::{Command, Topic};
use crate::shard::api::admin::losses::{Finding, LossesPurpose, Questions, Subject};
use crate::shard::api::admin::{Admin, Response, text};
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::security::audit::AuditEvent;

/// An AlterConfigs request, with a command for each resource that isn't refused.
#[derive(Debug)]
pub(super) struct Replacement {
    request_context: RequestContext,
    response: AlterConfigsResponse,
    commands: Vec<Option<Command>>,
    validate_only: bool,
    /// The client, for the audit log.
    author: Option<AuditEvent>,
}

impl Admin<'_> {
    /// Carries out the commands of an AlterConfigs request, except those that do harm by resetting
    /// the settings that they don't name.
    pub(super) fn run_if_harmless(
        &mut self,
        request_context: RequestContext,
        response: AlterConfigsResponse,
        commands: Vec<Option<Command>>,
        validate_only: bool,
    ) {
        let author = self.control.changes.author.clone();
        let mut waiting =
            Replacement { request_context, response, commands, validate_only, author };
        let mut questions = Questions::new();
        for part in 0..waiting.commands.len() {
            let Some(command) = &waiting.commands[part] else { continue };
            let risks = self.control.catalog.risks(command);
            let certain = risks.iter().find_map(|(topic, risk)| match risk {
                Risk::EndsCompaction => Some((*topic, "end the compaction")),
                Risk::AllowsDeletion => Some((*topic, "allow the deletion")),
                Risk::AnyRecord | Risk::Retention(_) => None,
            });
            if let Some((topic, harm)) = certain {
                let harm = format!("that would {harm} of topic {}", topic.name);
                self.refuse_resets(&mut waiting, part, topic, &harm);
                continue;
            }
            for (topic, risk) in risks {
                let subject = match risk {
                    Risk::Retention(rules) => Subject::Expiring(rules),
                    _ => Subject::AllRecords,
                };
                for placement in &topic.partitions {
                    let question = (part, placement.group, subject);
                    questions.entry(question).or_default().push(placement.key);
                }
            }
        }
        self.connections.hold(request_context.id);
        self.inquire(questions, LossesPurpose::Resets(waiting));
    }

    /// Refuses each resource that may lose records, and carries out the commands of the others.
    pub(super) fn run_unless_found(&mut self, mut waiting: Replacement, findings: Vec<Finding>) {
        for Finding { part, key, figure } in findings {
            let harm = match figure {
                Some(_) => "that would delete stored records",
                None => "no replica tells whether that would delete records",
            };
            match self.control.catalog.stored_partition(key) {
                Some((topic, _)) => {
                    let harm = format!("{harm} of topic {}", topic.name);
                    self.refuse_resets(&mut waiting, part, topic, &harm);
                }
                // The partition has just moved or was deleted. The result stays REQUEST_TIMED_OUT,
                // so that the client tries again.
                None => waiting.commands[part] = None,
            }
        }
        let Replacement { request_context, response, commands, validate_only, author } = waiting;
        let other = std::mem::replace(&mut self.control.changes.author, author);
        let response = Response::AlterConfigs(response);
        self.run(request_context, self.config_deadline(), response, commands, validate_only);
        self.control.changes.author = other;
    }

    /// Refuses a resource of a request, unless it is refused already.
    fn refuse_resets(&self, waiting: &mut Replacement, part: usize, topic: &Topic, harm: &str) {
        let Some(command) = waiting.commands[part].take() else { return };
        let resets = self.control.catalog.risky_resets(&command, topic).join(" and ");
        let result = &mut waiting.response.responses[part];
        result.error_code = ErrorCode::INVALID_CONFIG.code();
        result.error_message = Some(text(&format!(
            "AlterConfigs resets {resets}, which the request doesn't name, and {harm}: add the \
             value that you want to the request, or use IncrementalAlterConfigs"
        )));
    }
}
