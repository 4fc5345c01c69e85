//! Finds out what a request asks for. Unknown parameters are ignored, since clients send those of
//! newer registries.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use super::answers::Problem;
use crate::shared::matches;
use hutong_schema::registry::subject::{self, DEFAULT_CONTEXT};
use hutong_schema::registry::{Deleted, Deletion, Which};

/// What a request asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Action {
    ById(Shape),
    ByGuid,
    IdsOfGuid,
    SubjectsOfId,
    VersionsOfId,
    Version(Shape),
    WithMetadata,
    Versions,
    ReferencedBy,
    Subjects,
    Schemas,
    Contexts,
    Associations,
    Config,
    Mode,
    Formats,
    Cluster,
    Root,
    LookUp,
    Compare,
    Register,
    DeleteSubject,
    DeleteVersion,
    SetConfig,
    DeleteConfig,
    SetMode,
    DeleteMode,
}

/// Whether a response describes a schema, or is its bare text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Described,
    Text,
}

const ROUTES: [(&str, &str, Action); 36] = [
    ("GET", "/schemas/ids/{id}", Action::ById(Shape::Described)),
    ("GET", "/schemas/guids/{id}", Action::ByGuid),
    ("GET", "/schemas/ids/{id}/schema", Action::ById(Shape::Text)),
    ("GET", "/schemas/ids/{id}/subjects", Action::SubjectsOfId),
    ("GET", "/schemas/ids/{id}/versions", Action::VersionsOfId),
    ("GET", "/schemas/guids/{id}/ids", Action::IdsOfGuid),
    ("GET", "/schemas/types", Action::Formats),
    ("GET", "/schemas", Action::Schemas),
    ("GET", "/subjects", Action::Subjects),
    ("POST", "/subjects/{subject}", Action::LookUp),
    ("DELETE", "/subjects/{subject}", Action::DeleteSubject),
    ("GET", "/subjects/{subject}/metadata", Action::WithMetadata),
    ("GET", "/subjects/{subject}/versions", Action::Versions),
    ("POST", "/subjects/{subject}/versions", Action::Register),
    ("GET", "/subjects/{subject}/versions/{version}", Action::Version(Shape::Described)),
    ("DELETE", "/subjects/{subject}/versions/{version}", Action::DeleteVersion),
    ("GET", "/subjects/{subject}/versions/{version}/schema", Action::Version(Shape::Text)),
    ("GET", "/subjects/{subject}/versions/{version}/referencedby", Action::ReferencedBy),
    ("POST", "/compatibility/subjects/{subject}/versions", Action::Compare),
    ("POST", "/compatibility/subjects/{subject}/versions/{version}", Action::Compare),
    ("GET", "/config", Action::Config),
    ("PUT", "/config", Action::SetConfig),
    ("DELETE", "/config", Action::DeleteConfig),
    ("GET", "/config/{subject}", Action::Config),
    ("PUT", "/config/{subject}", Action::SetConfig),
    ("DELETE", "/config/{subject}", Action::DeleteConfig),
    ("GET", "/mode", Action::Mode),
    ("PUT", "/mode", Action::SetMode),
    ("DELETE", "/mode", Action::DeleteMode),
    ("GET", "/mode/{subject}", Action::Mode),
    ("PUT", "/mode/{subject}", Action::SetMode),
    ("DELETE", "/mode/{subject}", Action::DeleteMode),
    ("GET", "/contexts", Action::Contexts),
    ("GET", "/associations/resources/{namespace}/{id}", Action::Associations),
    ("GET", "/v1/metadata/id", Action::Cluster),
    ("GET", "", Action::Root),
];

/// A request, with the variable steps of its path.
#[derive(Clone)]
pub struct RoutedRequest {
    pub action: Action,
    /// The subject of the path, or else that of the query, as it is stored. Without either, it
    /// names the request's context.
    pub subject: String,
    /// An id, a GUID, or the name of a topic.
    pub id: String,
    pub namespace: String,
    pub version: Option<Which>,
    context: Cow<'static, str>,
    parameters: Vec<(String, String)>,
}

impl RoutedRequest {
    /// Reads a request's head. `/contexts/NAME` may stand before each path.
    pub fn new(method: &str, path: &str, query: &str) -> Result<RoutedRequest, Problem> {
        let in_context =
            path.strip_prefix("/contexts/").and_then(|rest| Some(rest.split_at(rest.find('/')?)));
        let (context, path) = match in_context {
            Some((name, path)) => (
                format!(".{}", decoded(name)?.trim_matches(':').trim_start_matches('.')).into(),
                path,
            ),
            None => (Cow::Borrowed(DEFAULT_CONTEXT), path),
        };
        let route =
            ROUTES.iter().find(|(own, pattern, _)| *own == method && matches(pattern, path));
        let &(_, pattern, action) = route.ok_or_else(|| no_route(path))?;
        let parameters = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let (subject, id, namespace) = Default::default();
        let mut asked =
            RoutedRequest { action, subject, id, namespace, version: None, context, parameters };
        for (name, step) in pattern.split('/').zip(path.split('/')) {
            match name {
                "{subject}" => asked.subject = decoded(step)?.into(),
                "{id}" => asked.id = decoded(step)?.into(),
                "{namespace}" => asked.namespace = decoded(step)?.into(),
                "{version}" => asked.version = Some(Which::parse(&decoded(step)?)?),
                _ => {}
            }
        }
        let of_query = asked.text("subject").filter(|_| !asked.id.is_empty());
        asked.subject = subject::resolve(&asked.context, of_query.unwrap_or(&asked.subject)).into();
        Ok(asked)
    }

    /// Whether the request may change the registry.
    pub fn is_change(&self) -> bool {
        use Action::{
            DeleteConfig, DeleteMode, DeleteSubject, DeleteVersion, Register, SetConfig, SetMode,
        };
        matches!(
            self.action,
            Register
                | DeleteSubject
                | DeleteVersion
                | SetConfig
                | DeleteConfig
                | SetMode
                | DeleteMode
        )
    }

    /// All values of a parameter.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.parameters.iter().filter(move |(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// The first value of a parameter.
    pub fn text<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.all(name).next()
    }

    /// Whether a parameter is true. Python writes `True`.
    pub fn has(&self, name: &str) -> bool {
        self.text(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub fn deleted(&self) -> Deleted {
        match (self.has("deletedOnly") || self.has("deleted_only"), self.has("deleted")) {
            (true, _) => Deleted::Only,
            (false, true) => Deleted::Included,
            (false, false) => Deleted::Hidden,
        }
    }

    pub fn deletion(&self) -> Deletion {
        if self.has("permanent") { Deletion::Permanent } else { Deletion::Soft }
    }

    /// What the subjects of a list begin with.
    pub fn prefix(&self) -> Cow<'_, str> {
        let prefix = self.text("subjectPrefix").unwrap_or_default();
        match &*self.context {
            DEFAULT_CONTEXT => prefix.into(),
            context => subject::resolve(context, prefix),
        }
    }

    /// The part of a list that `offset` and `limit` ask for. A negative limit is none.
    pub fn page<T>(&self, all: impl IntoIterator<Item = T>) -> Result<Vec<T>, Problem> {
        let number = |name| {
            let number = self.text(name).map(str::parse::<i64>).transpose();
            let number =
                number.map_err(|_| Problem::new(400, format!("{name} is no number: give one.")))?;
            Ok::<_, Problem>(number.and_then(|number| usize::try_from(number).ok()))
        };
        let offset = number("offset")?.unwrap_or(0);
        let limit = number("limit")?.unwrap_or(usize::MAX);
        Ok(all.into_iter().skip(offset).take(limit).collect())
    }
}

fn decoded(step: &str) -> Result<Cow<'_, str>, Problem> {
    let why = "The path isn't UTF-8: percent-encode each name's bytes in that encoding.";
    percent_decode_str(step).decode_utf8().map_err(|_| Problem::new(400, why))
}

fn no_route(path: &str) -> Problem {
    let methods = ROUTES.iter().filter(|(_, pattern, _)| matches(pattern, path));
    match Vec::from_iter(methods.map(|(method, ..)| *method)).join(", ") {
        none if none.is_empty() => Problem::new(
            404,
            "There is no such path: this registry has /subjects, /schemas, /compatibility, \
             /config, /mode and /contexts.",
        ),
        methods => Problem::new(405, format!("This path takes only {methods}.")),
    }
}
