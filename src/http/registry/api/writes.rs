//! The answers to POST, PUT and DELETE.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::access::denial;
use super::answers::{ApiAnswer, Problem, ok};
use super::routes::{Action, RoutedRequest, Shape};
use super::store::commit;
use super::{Api, BlockingWork, Host};
use crate::registry::audit::Author;
use hutong_node::registry::Schemas;
use hutong_protocol::security::acl::Operation::{AlterConfigs, Delete, Describe, Write};
use hutong_schema::registry::{
    Config, Deleted, Deletion, Lineage, Mode, Proposal, Registry, Version, Which,
};

impl<H: Host> Api<'_, H> {
    /// Answers a request that isn't a GET.
    pub async fn write(&self, asked: RoutedRequest, body: Vec<u8>, author: Author) -> ApiAnswer {
        let schemas = self.schemas.clone();
        match asked.action {
            Action::LookUp => {
                let (registry, version) = self.look_up(&asked, body, asked.deleted()).await?;
                self.show(&registry, &version.stored, Some(&version), &asked, Shape::Described)
                    .await
            }
            Action::Register => self.register(asked, body, author).await,
            Action::Compare => {
                self.need(Describe, &asked.subject).await?;
                let (registry, mut proposal) = self.proposal(&asked, body).await?;
                let compare = move || {
                    let messages = registry.differences(&mut proposal, asked.version)?;
                    ok(&match asked.has("verbose") {
                        true => {
                            json!({ "is_compatible": messages.is_empty(), "messages": messages })
                        }
                        false => json!({ "is_compatible": messages.is_empty() }),
                    })
                };
                self.host.run(BlockingWork::Decide, compare).await
            }
            Action::DeleteSubject | Action::DeleteVersion => {
                self.need(Delete, &asked.subject).await?;
                self.host.run(BlockingWork::Decide, move || delete(&schemas, &asked, &author)).await
            }
            Action::SetMode => {
                self.need(AlterConfigs, &asked.subject).await?;
                let mode = self.host.run(BlockingWork::Decide, move || {
                    Ok(Mode::parse(&parsed::<Value>(&body)?["mode"])?)
                });
                let mode = mode.await?;
                if mode == Mode::Import {
                    self.need(AlterConfigs, "").await?;
                }
                self.host
                    .run(BlockingWork::Decide, move || set_mode(&schemas, &asked, mode, &author))
                    .await
            }
            _ => {
                self.need(AlterConfigs, &asked.subject).await?;
                self.host
                    .run(BlockingWork::Decide, move || configure(&schemas, &asked, &body, &author))
                    .await
            }
        }
    }

    async fn register(&self, asked: RoutedRequest, body: Vec<u8>, author: Author) -> ApiAnswer {
        let subject = asked.subject.clone();
        let (registry, version) = if self.may(Write, &subject).await? {
            let (registry, mut proposal) = self.proposal(&asked, body).await?;
            if proposal.has_id() {
                self.need(AlterConfigs, "").await?;
            }
            let schemas = self.schemas.clone();
            let register = move || {
                let decide = |registry: &Registry, lineage: &Lineage| {
                    registry.register(&mut proposal, lineage)
                };
                commit(&schemas, &author, decide, |new| {
                    format!(
                        "register version {} of subject {subject}, with id {}",
                        new.number, new.stored.id
                    )
                })
            };
            (registry, self.host.run(BlockingWork::Decide, register).await?)
        } else {
            // Serializers register each schema that theirs imports, also if it is there already.
            let found = self.look_up(&asked, body, Deleted::Hidden).await;
            found.map_err(
                |problem| if problem.status < 500 { denial(Write, &subject) } else { problem },
            )?
        };
        self.show(&registry, &version.stored, Some(&version), &asked, Shape::Described).await
    }

    async fn look_up(
        &self,
        asked: &RoutedRequest,
        body: Vec<u8>,
        deleted: Deleted,
    ) -> Result<(Arc<Registry>, Version), Problem> {
        let subject = asked.subject.clone();
        // Nothing is parsed for a caller who may read no version of the subject.
        let all = move |registry: &Registry| registry.state().all_versions(&subject).to_vec();
        if !self.may(Describe, &asked.subject).await?
            && !self.may_reach(&self.current().await?, all).await?
        {
            return Err(denial(Describe, &asked.subject));
        }
        let (registry, mut proposal) = self.proposal(asked, body).await?;
        let searched = registry.clone();
        let found = self
            .host
            .run(BlockingWork::Decide, move || Ok(searched.look_up(&mut proposal, deleted)));
        let version = self.if_readable(&registry, &asked.subject, found.await?).await?;
        Ok((registry, version))
    }

    /// Reads the schema in a body, and returns it with the current registry. The caller must be
    /// allowed to read its references, or it could get at any schema by referring to it.
    async fn proposal(
        &self,
        asked: &RoutedRequest,
        body: Vec<u8>,
    ) -> Result<(Arc<Registry>, Proposal), Problem> {
        let schemas = self.schemas.clone();
        let subject = asked.subject.clone();
        let normalize = asked.has("normalize");
        let read = self.host.run(BlockingWork::Wait, move || {
            let proposal = Proposal::new(&subject, parsed(&body)?, normalize)?;
            Ok((schemas.sync()?.registry, proposal))
        });
        let (registry, proposal) = read.await?;
        let referred = proposal.referred(&registry.state());
        for (subject, version) in referred {
            let version = |_: &Registry| Vec::from_iter(version);
            if !self.may(Describe, &subject).await? && !self.may_reach(&registry, version).await? {
                return Err(denial(Describe, &subject));
            }
        }
        Ok((registry, proposal))
    }
}

fn delete(schemas: &Schemas, asked: &RoutedRequest, author: &Author) -> ApiAnswer {
    let subject = &asked.subject;
    let deletion = asked.deletion();
    let how = if deletion == Deletion::Permanent { ", permanently" } else { "" };
    if asked.action == Action::DeleteSubject {
        let decide = |registry: &Registry, lineage: &Lineage| {
            registry.state().delete_subject(subject, deletion, lineage)
        };
        let words =
            |versions: &Vec<i32>| format!("delete subject {subject}{how}; versions: {versions:?}");
        return ok(&commit(schemas, author, decide, words)?);
    }
    // If an append is made again, `latest` must not move on to the version before it.
    let mut which = asked.version.unwrap_or(Which::Latest);
    let decide = |registry: &Registry, lineage: &Lineage| {
        let change = registry.state().delete_version(subject, which, deletion, lineage)?;
        which = Which::Number(change.outcome);
        Ok(change)
    };
    let words = |number: &i32| format!("delete version {number} of subject {subject}{how}");
    ok(&commit(schemas, author, decide, words)?)
}

fn set_mode(schemas: &Schemas, asked: &RoutedRequest, mode: Mode, author: &Author) -> ApiAnswer {
    let scope = &asked.subject;
    let new = json!({ "mode": mode });
    let decide = |registry: &Registry, lineage: &Lineage| {
        registry.state().set_mode(scope, mode, asked.has("force"), lineage)
    };
    commit(schemas, author, decide, |old| alteration(scope, &new, &json!({ "mode": old })))?;
    ok(&new)
}

/// Changes or removes the settings about compatibility, or removes a mode.
fn configure(schemas: &Schemas, asked: &RoutedRequest, body: &[u8], author: &Author) -> ApiAnswer {
    let scope = &asked.subject;
    match asked.action {
        Action::SetConfig => {
            let config = Config::parse(&parsed::<Map<String, Value>>(body)?)?;
            let mut new = json!(config);
            let decide = |registry: &Registry, lineage: &Lineage| {
                registry.state().set_config(scope, config.clone(), lineage)
            };
            commit(schemas, author, decide, |old| alteration(scope, &new, &json!(old)))?;
            // The level has another name here than in the answer to a GET.
            if let Some(level) =
                new.as_object_mut().and_then(|new| new.remove("compatibilityLevel"))
            {
                new["compatibility"] = level;
            }
            ok(&new)
        }
        Action::DeleteConfig => {
            let decide = |registry: &Registry, lineage: &Lineage| {
                registry.state().delete_config(scope, lineage)
            };
            ok(&commit(schemas, author, decide, |old| alteration(scope, &json!({}), &json!(old)))?)
        }
        _ => {
            let decide = |registry: &Registry, lineage: &Lineage| {
                registry.state().delete_mode(scope, lineage)
            };
            let words =
                |old: &Mode| alteration(scope, &json!({ "mode": null }), &json!({ "mode": old }));
            ok(&json!({ "mode": commit(schemas, author, decide, words)? }))
        }
    }
}

/// A change of settings, for the audit log.
fn alteration(scope: &str, new: &Value, old: &Value) -> String {
    let what = if scope.is_empty() { "the registry".into() } else { format!("subject {scope}") };
    format!("alter {what}, set {new}; before: {old}")
}

fn parsed<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    hutong_protocol::model::json::from_slice(body).map_err(|error| {
        let status = if error.is_data() { 422 } else { 400 };
        let error = error.to_string();
        let why = format!(
            "The body can't be read ({error:.200}): send a JSON object, in which a schema is a \
             string."
        );
        Problem::new(status, why)
    })
}
