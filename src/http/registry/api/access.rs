//! Which right an answer needs. A subject counts as the topic of its name, without `-key` or
//! `-value`. Whoever may read a subject may also read the versions that it refers to.

use std::sync::Arc;

use super::{Api, BlockingWork, Host, Problem};
use hutong_protocol::security::acl::Operation;
use hutong_schema::registry::subject::topic_of;
use hutong_schema::registry::{Code, Registry, Stored, Version};

/// How many subjects of an id are tried before all of them are collected on a job's thread.
const FIRST_SUBJECTS_MAX: usize = 16;

impl<H: Host> Api<'_, H> {
    /// Whether the caller may do this on a subject. A context counts as the cluster.
    pub(super) async fn may(&self, operation: Operation, subject: &str) -> Result<bool, Problem> {
        match topic_of(subject) {
            Some(topic) => self.rights.on_any(self.host, operation, &[topic]).await,
            None => self.rights.on_cluster(self.host, operation).await,
        }
    }

    /// Refuses a caller who may not do this on a subject.
    pub(super) async fn need(&self, operation: Operation, subject: &str) -> Result<(), Problem> {
        if self.may(operation, subject).await? { Ok(()) } else { Err(denial(operation, subject)) }
    }

    /// Whether the caller may read the subject of one of these versions, or one that refers to it.
    pub(super) async fn may_reach(
        &self,
        registry: &Arc<Registry>,
        versions: impl FnOnce(&Registry) -> Vec<Version> + Send + 'static,
    ) -> Result<bool, Problem> {
        let registry = registry.clone();
        let subjects = self.host.run(BlockingWork::Read, move || {
            let versions = versions(&registry);
            Ok(registry.state().subjects_reaching(&versions))
        });
        self.may_read_any(&subjects.await?).await
    }

    /// Whether the caller may read this schema. `hint` is the subject that it has named.
    pub(super) async fn may_read(
        &self,
        registry: &Arc<Registry>,
        stored: &Arc<Stored>,
        hint: &str,
    ) -> Result<bool, Problem> {
        if self.rights.are_unlimited(self.host).await? {
            return Ok(true);
        }
        let first = {
            let state = registry.state();
            let uses = state.uses_in(stored, hint).take(1).chain(state.uses(stored));
            Vec::from_iter(uses.take(FIRST_SUBJECTS_MAX).map(|version| version.subject.clone()))
        };
        let stored = stored.clone();
        let all = move |registry: &Registry| registry.state().uses(&stored).cloned().collect();
        Ok(self.may_read_any(&first).await? || Box::pin(self.may_reach(registry, all)).await?)
    }

    /// Leaves out the items whose subjects the caller may not read.
    pub(super) async fn readable<T>(
        &self,
        mut items: Vec<T>,
        subject: impl Fn(&T) -> &str,
    ) -> Result<Vec<T>, Problem> {
        if !self.rights.are_unlimited(self.host).await? {
            let names = items.iter().map(|item| topic_of(subject(item)).unwrap_or_default());
            let may =
                self.rights.on_each(self.host, Operation::Describe, &Vec::from_iter(names)).await?;
            let mut may = may.into_iter();
            items.retain(|_| may.next() == Some(true));
        }
        Ok(items)
    }

    async fn may_read_any<'a>(
        &self,
        subjects: impl IntoIterator<Item = &'a Arc<str>>,
    ) -> Result<bool, Problem> {
        let names = Vec::from_iter(subjects.into_iter().filter_map(|subject| topic_of(subject)));
        self.rights.on_any(self.host, Operation::Describe, &names).await
    }
}

/// The refusal of a caller who lacks a right.
pub fn denial(operation: Operation, subject: &str) -> Problem {
    let word = operation.name().to_lowercase().replace('_', "-");
    let why = match topic_of(subject) {
        Some(topic) => format!(
            "The user lacks the right {operation} for the subject '{subject}', which an \
             administrator gives with 'hutong acl allow USER {word} --topic {topic}'."
        ),
        None => format!(
            "The user lacks the right {operation} on the cluster, which an administrator gives \
             with 'hutong acl allow USER {word} --cluster'."
        ),
    };
    Code::Denied.because(why).into()
}
