//! Remembers who asked for each change of the catalog, until the audit log can be told its result.

use std::collections::{BTreeMap, VecDeque};

use crate::metadata::CatalogError;
use crate::shard::boundary::output::Output;
use hutong_protocol::security::audit::AuditEvent;

/// The changes that are audited.
#[derive(Debug, Default)]
pub struct Changes {
    /// The client whose request the shard is handling at this moment. `None` if nothing is audited.
    pub author: Option<AuditEvent>,
    proposed: BTreeMap<u64, AuditEvent>,
    done: Vec<AuditEvent>,
}

impl Changes {
    /// Notes a change that is proposed under this number.
    pub(crate) fn proposed(&mut self, request: u64, action: impl FnOnce() -> String) {
        self.proposed.extend(self.event(action).map(|event| (request, event)));
    }

    /// Notes the result of a proposal.
    pub fn finished(&mut self, request: u64, error: Option<&CatalogError>) {
        if let Some(event) = self.proposed.remove(&request) {
            self.done.push(AuditEvent { failure: error.map(CatalogError::to_string), ..event });
        }
    }

    /// Notes an action that has no proposal of its own, so that it is audited without a result.
    pub fn note(&mut self, action: impl FnOnce() -> String) {
        self.done.extend(self.event(action));
    }

    /// Whether finished changes wait for the audit log.
    #[inline]
    pub(crate) fn has_done(&self) -> bool {
        !self.done.is_empty()
    }

    /// Sends the finished changes to the audit log.
    pub(crate) fn give_out(&mut self, outputs: &mut VecDeque<Output>) {
        outputs.extend(self.done.drain(..).map(|event| Output::Audit(Box::new(event))));
    }

    fn event(&self, action: impl FnOnce() -> String) -> Option<AuditEvent> {
        self.author.clone().map(|author| AuditEvent { action: action(), ..author })
    }
}
