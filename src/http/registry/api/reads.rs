//! The answers to GET. Those that aren't about a known id first wait until the node has all changes
//! that were acknowledged.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::access::denial;
use super::answers::{ApiAnswer, Problem, ok};
use super::routes::{Action, RoutedRequest, Shape};
use super::{Api, BlockingWork, Host};
use crate::registry::limits::REGISTRY_LIST_BYTES_MAX;
use hutong_client::cluster::metadata_request;
use hutong_protocol::security::acl::Operation::Describe;
use hutong_schema::Format;
use hutong_schema::registry::subject::{self, topic_of};
use hutong_schema::registry::{Code, Deleted, Refusal, Registry, State, Version, Which};

impl<H: Host> Api<'_, H> {
    /// Answers a GET.
    pub async fn read(&self, asked: RoutedRequest) -> ApiAnswer {
        match asked.action {
            Action::ById(shape) => self.schema(&asked, shape).await,
            Action::ByGuid => self.schema(&asked, Shape::Described).await,
            // The box keeps the future small for the look-ups above.
            _ => Box::pin(self.read_other(asked)).await,
        }
    }

    /// The registry with all changes that were acknowledged before this call.
    pub(super) async fn current(&self) -> Result<Arc<Registry>, Problem> {
        let schemas = self.schemas.clone();
        self.host.run(BlockingWork::Wait, move || Ok(schemas.sync()?.registry)).await
    }

    async fn read_other(&self, asked: RoutedRequest) -> ApiAnswer {
        match asked.action {
            Action::IdsOfGuid => self.ids_of_guid(&asked).await,
            Action::SubjectsOfId | Action::VersionsOfId => self.uses(asked).await,
            Action::Version(shape) => self.version(&asked, shape).await,
            Action::WithMetadata => self.version(&asked, Shape::Described).await,
            Action::Versions => {
                self.need(Describe, &asked.subject).await?;
                let versions =
                    self.current().await?.state().versions(&asked.subject, asked.deleted())?;
                ok(&asked.page(versions.iter().map(|version| version.number))?)
            }
            Action::ReferencedBy => self.referenced_by(asked).await,
            Action::Subjects | Action::Schemas | Action::Contexts => self.list(asked).await,
            Action::Config | Action::Mode => self.setting(&asked).await,
            Action::Associations => self.associations(&asked).await,
            Action::Formats => ok(&Format::ALL.map(|format| format.name())),
            Action::Cluster => {
                let id = self.host.metadata(&metadata_request(Some(&[]), false)).await?.cluster_id;
                let clusters = json!({
                    "kafka-cluster": id.as_deref(),
                    "schema-registry-cluster": "schema-registry",
                });
                ok(&json!({ "scope": { "path": [], "clusters": clusters } }))
            }
            _ => ok(&json!({})),
        }
    }

    async fn version(&self, asked: &RoutedRequest, shape: Shape) -> ApiAnswer {
        let registry = self.current().await?;
        let found = named_version(&registry.state(), asked);
        let version = self.if_readable(&registry, &asked.subject, found).await?;
        self.show(&registry, &version.stored, Some(&version), asked, shape).await
    }

    /// Passes on the outcome of a search in a subject, if the caller may know it.
    pub(super) async fn if_readable(
        &self,
        registry: &Arc<Registry>,
        subject: &str,
        found: Result<Version, Refusal>,
    ) -> Result<Version, Problem> {
        let version = Vec::from_iter(found.as_ref().ok().cloned());
        match self.may(Describe, subject).await? || self.may_reach(registry, |_| version).await? {
            true => Ok(found?),
            false => Err(denial(Describe, subject)),
        }
    }

    async fn referenced_by(&self, asked: RoutedRequest) -> ApiAnswer {
        let registry = self.current().await?;
        let which = asked.version.unwrap_or(Which::Latest);
        let found = registry.state().version(&asked.subject, which, Deleted::Included).cloned();
        let version = self.if_readable(&registry, &asked.subject, found).await?;
        let users = self.host.run(BlockingWork::Read, move || {
            let state = registry.state();
            Ok(Vec::from_iter(state.referrers(&version).filter(|user| !user.is_deleted).cloned()))
        });
        let users = self.readable(users.await?, |user| &user.subject).await?;
        let ids = BTreeSet::from_iter(users.iter().map(|user| user.stored.id));
        ok(&asked.page(ids)?)
    }

    async fn list(&self, asked: RoutedRequest) -> ApiAnswer {
        let schemas = self.schemas.clone();
        let question = asked.clone();
        let all = self.host.run(BlockingWork::Wait, move || {
            Ok(listed(&schemas.sync()?.registry.state(), &question))
        });
        let all = self.readable(all.await?, |version| &version.subject).await?;
        self.host.run(BlockingWork::Read, move || list_of(&all, &asked)).await
    }

    async fn setting(&self, asked: &RoutedRequest) -> ApiAnswer {
        let scope = &asked.subject;
        let is_subject = topic_of(&asked.subject).is_some();
        if is_subject {
            self.need(Describe, scope).await?;
        }
        let registry = self.current().await?;
        let state = registry.state();
        match (asked.action, is_subject && !asked.has("defaultToGlobal")) {
            (Action::Config, true) => ok(state.own_config(scope)?),
            (Action::Config, false) => ok(&state.config(scope)),
            (_, true) => ok(&json!({ "mode": state.own_mode(scope)? })),
            (_, false) => ok(&json!({ "mode": state.mode(scope) })),
        }
    }

    /// Serializers ask this before their first record, and stop at any error. So a caller without a
    /// right gets an empty list.
    async fn associations(&self, asked: &RoutedRequest) -> ApiAnswer {
        let may_read = self.rights.on_any(self.host, Describe, &[&asked.id]).await?;
        let registry = self.current().await?;
        let has = |association: &Value, field: &str| {
            asked.text(field).is_none() || asked.all(field).any(|value| association[field] == value)
        };
        let is_asked = |association: &&Value| {
            may_read
                && association["resourceName"] == asked.id.as_str()
                && (asked.namespace == "-"
                    || association["resourceNamespace"] == asked.namespace.as_str())
                && ["resourceType", "associationType", "lifecycle"]
                    .iter()
                    .all(|field| has(association, field))
        };
        let state = registry.state();
        ok(&asked.page(state.associations().filter(is_asked))?)
    }
}

/// The version in a request's path, or else the latest one with the metadata in its query.
fn named_version(state: &State, asked: &RoutedRequest) -> Result<Version, Refusal> {
    let subject = &asked.subject;
    let deleted = asked.deleted();
    if let Some(which) = asked.version {
        return state.version(subject, which, deleted).cloned();
    }
    let has_all = |version: &Version| {
        let mut wanted = asked.all("key").zip(asked.all("value"));
        wanted.all(|(key, value)| version.stored.content.property(key) == Some(value))
    };
    state.versions(subject, deleted)?.into_iter().rfind(has_all).ok_or_else(|| {
        Code::NoSchema.because(format!("Schema with this metadata not found in '{subject}'."))
    })
}

/// The versions that a list is about. A list of names gets one for each subject.
fn listed(state: &State, asked: &RoutedRequest) -> Vec<Version> {
    let prefix = asked.prefix();
    let deleted = asked.deleted();
    let is_taken = |version: &&Version| deleted.takes(version.is_deleted);
    let subjects = state.subjects(&prefix);
    match asked.action {
        Action::Schemas if !asked.has("latestOnly") => {
            subjects.flatten().filter(is_taken).cloned().collect()
        }
        // A subject is deleted if all its versions are.
        Action::Subjects if deleted == Deleted::Only => {
            let gone = subjects.filter(|all| all.iter().all(|version| version.is_deleted));
            gone.map(|all| all[0].clone()).collect()
        }
        Action::Contexts => subjects.map(|all| all[0].clone()).collect(),
        _ => subjects.filter_map(|all| all.iter().rfind(is_taken)).cloned().collect(),
    }
}

fn list_of(versions: &[Version], asked: &RoutedRequest) -> ApiAnswer {
    let subjects = versions.iter().map(|version| &*version.subject);
    match asked.action {
        Action::Subjects => ok(&asked.page(subjects)?),
        Action::Contexts => {
            let used =
                subjects.map(|name| subject::split(name).0).chain([subject::DEFAULT_CONTEXT]);
            ok(&asked.page(BTreeSet::from_iter(used))?)
        }
        _ => {
            let page = asked.page(versions)?;
            let bytes = page.iter().map(|version| version.stored.content.bytes()).sum::<usize>();
            if bytes > REGISTRY_LIST_BYTES_MAX {
                return Err(Problem::from(Code::TooLarge.because(format!(
                    "These schemas have more than {} MiB: ask for a part with offset and limit.",
                    REGISTRY_LIST_BYTES_MAX >> 20
                ))));
            }
            ok(&Vec::from_iter(page.into_iter().map(Version::described)))
        }
    }
}
