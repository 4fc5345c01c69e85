//! The schema registry that the web UI reads: the built-in one, or that of
//! `--page-schema-registry`.

use std::cell::{OnceCell, RefCell};
use std::time::Instant;

use super::limits::WEB_UI_REGISTRY_TIMEOUT;
use super::problem::Result;
use crate::registry::Local;
use hutong_client::cluster::Cluster;
use hutong_client::records::Record;
use hutong_client::registry::{Cache, Decoded, Http, Registry, RegistrySource, Subjects, named_in};
use hutong_node::config::SchemaRegistry;
use hutong_node::metrics::NodeFacts;
use hutong_node::registry::Ownership;
use hutong_schema::wire::Part;

/// The status and the body of a registry's answer, or why there is none.
type RegistryResponse = std::result::Result<(u16, Vec<u8>), String>;

/// Where the schemas of all visitors come from.
pub enum SchemaOrigin {
    /// It answers each visitor by that visitor's rights, so visitors can share no cache.
    BuiltIn { local: Local, node: hutong_node::registry::Schemas },
    /// All visitors share its login.
    External { http: Box<Http>, cache: Cache },
}

impl SchemaOrigin {
    /// No registry is contacted or started before it is needed.
    pub fn new(external: Option<&SchemaRegistry>, facts: &NodeFacts) -> SchemaOrigin {
        match external {
            Some(SchemaRegistry { url, login, is_loopback }) => SchemaOrigin::External {
                http: Box::new(Http::new(url, login.as_ref(), *is_loopback)),
                cache: Cache::default(),
            },
            None => SchemaOrigin::BuiltIn { local: Local::new(facts), node: facts.schemas.clone() },
        }
    }
}

/// The registry as one visitor reaches it, during one request.
pub struct Schemas<'a> {
    origin: &'a SchemaOrigin,
    own_cache: Cache,
    connect: &'a dyn Fn() -> Result<Cluster>,
    /// The connections on which the built-in registry asks for the visitor's rights. The request's
    /// other connections are busy while their records are decoded.
    cluster: RefCell<Option<Cluster>>,
    /// The answer with which the built-in registry has failed. A failure may take seconds, so it
    /// stands for the rest of the request.
    outage: OnceCell<RegistryResponse>,
    exists: OnceCell<bool>,
}

impl<'a> Schemas<'a> {
    /// `connect` returns connections with the visitor's login.
    pub fn new(origin: &'a SchemaOrigin, connect: &'a dyn Fn() -> Result<Cluster>) -> Schemas<'a> {
        let (own_cache, cluster, outage, exists) = Default::default();
        Schemas { origin, own_cache, connect, cluster, outage, exists }
    }

    /// The URL of the registry, unless it is the built-in one.
    pub fn url(&self) -> Option<&str> {
        match self.origin {
            SchemaOrigin::BuiltIn { .. } => None,
            SchemaOrigin::External { http, .. } => Some(http.url()),
        }
    }

    /// Returns `None` in a cluster that has never had a schema.
    pub fn registry(&self) -> Option<Registry<'_>> {
        self.exists().then(|| Registry::new(self, WEB_UI_REGISTRY_TIMEOUT))
    }

    /// Whether there is a registry, or may be one. Finding that out starts no thread.
    fn exists(&self) -> bool {
        let SchemaOrigin::BuiltIn { node, .. } = self.origin else { return true };
        let lacks_topic = |topic| matches!(topic, Ownership::Missing | Ownership::Unknown);
        *self.exists.get_or_init(|| {
            !lacks_topic(node.view().topic)
                || node.sync().map(|view| !lacks_topic(view.topic)).unwrap_or_else(|failure| {
                    self.outage.get_or_init(|| Err(failure.to_string()));
                    true
                })
        })
    }

    /// The decoder for the records of this request, which are of topics with these subjects.
    pub fn decoder(&self, subjects: Vec<Subjects>) -> Decoder<'_> {
        let cache = match self.origin {
            SchemaOrigin::BuiltIn { .. } => &self.own_cache,
            SchemaOrigin::External { cache, .. } => cache,
        };
        let inner = hutong_client::registry::Decoder::new(
            Registry::new(self, WEB_UI_REGISTRY_TIMEOUT),
            cache,
        );
        Decoder { schemas: self, subjects, inner }
    }

    /// The connections that were made, for the visitor's next request.
    pub fn take_cluster(&self) -> Option<Cluster> {
        self.cluster.take()
    }
}

impl RegistrySource for Schemas<'_> {
    fn get(&self, path: &str, until: Instant) -> RegistryResponse {
        let local = match self.origin {
            SchemaOrigin::BuiltIn { local, .. } => local,
            SchemaOrigin::External { http, .. } => return http.get(path, until),
        };
        if let Some(answer) = self.outage.get() {
            return answer.clone();
        }
        if Instant::now() >= until {
            return Err("the registry takes too long: try again".into());
        }
        let mut cluster = self.cluster.borrow_mut();
        let cluster = match &mut *cluster {
            Some(cluster) => cluster,
            none => none.insert((self.connect)().map_err(|problem| problem.told().1.to_owned())?),
        };
        match local.get(path, cluster) {
            answer @ (500.., _) => self.outage.get_or_init(|| Ok(answer)).clone(),
            answer => Ok(answer),
        }
    }
}

/// Decodes records, if there is a registry. That is only asked once a record names a schema, so
/// other records can be read while the registry is unavailable.
pub struct Decoder<'a> {
    schemas: &'a Schemas<'a>,
    subjects: Vec<Subjects>,
    inner: hutong_client::registry::Decoder<'a>,
}

impl Decoder<'_> {
    /// Returns `None` for a field that names no schema.
    pub fn decode(&self, part: Part, record: &Record<'_>) -> Option<Decoded> {
        named_in(record, part).filter(|_| self.schemas.exists())?;
        let mut contexts = self.subjects.iter().map(|of_topic| of_topic.context(part));
        // Among topics of several contexts, an id could mean several schemas.
        let context = contexts.next().filter(|first| contexts.all(|other| other == *first))?;
        self.inner.decode(context, part, record)
    }
}
