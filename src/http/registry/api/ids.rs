//! The answers about an id or a GUID. Consumers depend on them, so a known one needs no other node.

use std::sync::Arc;

use serde_json::json;
use uuid::Uuid;

use super::answers::{ApiAnswer, Problem, ok, text};
use super::routes::{Action, RoutedRequest, Shape};
use super::{Api, BlockingWork, Host};
use hutong_schema::Format;
use hutong_schema::registry::{Code, Described, Registry, Stored, Version};

/// A schema that the caller may read, and the registry that has it.
type ReadableSchema = (Arc<Registry>, Arc<Stored>);

impl<H: Host> Api<'_, H> {
    pub(super) async fn schema(&self, asked: &RoutedRequest, shape: Shape) -> ApiAnswer {
        let memory = self.schemas.view().registry;
        let (registry, stored) = match self.find(memory, asked).await {
            Ok(found) => found,
            Err(_) => Box::pin(self.find_current(asked)).await?,
        };
        self.show(&registry, &stored, None, asked, shape).await
    }

    /// The subjects, or the versions, that have an id.
    pub(super) async fn uses(&self, asked: RoutedRequest) -> ApiAnswer {
        let (registry, stored) = self.find_current(&asked).await?;
        let deleted = asked.deleted();
        let uses = self.host.run(BlockingWork::Read, move || {
            let state = registry.state();
            Ok(Vec::from_iter(
                state.uses(&stored).filter(|own| deleted.takes(own.is_deleted)).cloned(),
            ))
        });
        let mut uses = self.readable(uses.await?, |version| &version.subject).await?;
        let list = self.host.run(BlockingWork::Read, move || {
            if asked.action == Action::SubjectsOfId {
                uses.dedup_by(|one, other| one.subject == other.subject);
                return ok(&asked.page(uses.iter().map(|version| &*version.subject))?);
            }
            let place = |own: &Version| json!({ "subject": &*own.subject, "version": own.number });
            ok(&asked.page(uses.iter().map(place))?)
        });
        list.await
    }

    /// The id that a GUID has in each context.
    pub(super) async fn ids_of_guid(&self, asked: &RoutedRequest) -> ApiAnswer {
        let (registry, found) = self.find_current(asked).await?;
        let all = Vec::from_iter(registry.state().by_guid(found.guid).cloned());
        let mut ids = Vec::new();
        for stored in all {
            if self.may_read(&registry, &stored, "").await? {
                ids.push(
                    json!({ "context": registry.state().context_of(&stored), "id": stored.id }),
                );
            }
        }
        ok(&ids)
    }

    /// The response with a schema, in the format that the request asks for.
    pub(super) async fn show(
        &self,
        registry: &Arc<Registry>,
        stored: &Arc<Stored>,
        version: Option<&Version>,
        asked: &RoutedRequest,
        shape: Shape,
    ) -> ApiAnswer {
        let content = &stored.content;
        let serialized = match (asked.text("format"), &content.format) {
            (Some("serialized"), Ok(Format::Protobuf)) => {
                let registry = registry.clone();
                let stored = stored.clone();
                Box::pin(self.host.run(BlockingWork::Read, move || serialize(&registry, &stored)))
                    .await?
            }
            (Some("resolved"), Ok(Format::Avro)) if !content.references.is_empty() => {
                let why = "This registry has no format=resolved: read each reference by itself.";
                return Err(Code::NotPermitted.because(why).into());
            }
            _ => None,
        };
        let mut described: Described<'_> =
            version.map_or_else(|| stored.described(), Version::described);
        described.schema = serialized.as_deref().unwrap_or(described.schema);
        if shape == Shape::Text { text(described.schema) } else { ok(&described) }
    }

    async fn find_current(&self, asked: &RoutedRequest) -> Result<ReadableSchema, Problem> {
        self.find(self.current().await?, asked).await
    }

    async fn find(
        &self,
        registry: Arc<Registry>,
        asked: &RoutedRequest,
    ) -> Result<ReadableSchema, Problem> {
        let named = {
            let state = registry.state();
            if matches!(asked.action, Action::ByGuid | Action::IdsOfGuid) {
                let guid = Uuid::try_parse(&asked.id).ok().map(Uuid::into_bytes);
                Vec::from_iter(guid.into_iter().flat_map(|guid| state.by_guid(guid)).cloned())
            } else {
                let id = asked.id.parse().ok();
                Vec::from_iter(id.and_then(|id| state.by_id(id, &asked.subject)).cloned())
            }
        };
        for stored in &named {
            if self.may_read(&registry, stored, &asked.subject).await? {
                return Ok((registry, stored.clone()));
            }
        }
        Err(Problem::from(match named.is_empty() {
            true => Code::NoSchema.because(format!("Schema {:.40} not found.", asked.id)),
            false => Code::Denied.because(format!(
                "The user may read no subject of the schema {}: that needs the right DESCRIBE on a \
                 topic of the subject's name, without -key or -value.",
                asked.id
            )),
        }))
    }
}

fn serialize(registry: &Registry, stored: &Stored) -> Result<Option<String>, Problem> {
    let schema = registry.parsed(stored).map_err(|invalid| {
        Code::InvalidSchema.because(format!(
            "The stored schema {} can't be parsed, so ask for it without a format: {}",
            stored.id, invalid.0
        ))
    })?;
    Ok(schema.serialized())
}
