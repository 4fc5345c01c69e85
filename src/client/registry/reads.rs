//! Reads subjects, versions and settings, and parses a schema with its references.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::documents::{Compatibility, Document, Reference, Version, Which, name_in_words};
use super::limits::REGISTRY_PAGE_VERSIONS;
use super::source::{Failure, RegistrySource, in_path, read_answer};
use hutong_protocol::model::text::printable;
use hutong_schema::limits::{SCHEMA_BYTES_MAX, SCHEMA_REFERENCES_MAX};
use hutong_schema::registry::subject;
use hutong_schema::wire::Name;
use hutong_schema::{Format, Invalid, Policy, Referenced, Schema};

type RegistryResult<T> = std::result::Result<T, Failure>;

/// A registry to read from. Each method fails with the first request that fails.
#[derive(Clone, Copy)]
pub struct Registry<'a> {
    source: &'a dyn RegistrySource,
    timeout: Duration,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    compatibility_level: Option<String>,
    compatibility_policy: Option<String>,
}

#[derive(Deserialize)]
struct SubjectVersion {
    subject: String,
    version: i32,
}

impl<'a> Registry<'a> {
    /// `timeout` is the time for one request, or for one schema with all its references.
    pub fn new(source: &'a dyn RegistrySource, timeout: Duration) -> Registry<'a> {
        Registry { source, timeout }
    }

    /// The answer to any GET request.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> RegistryResult<T> {
        self.get_until(path, self.deadline())
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }

    fn get_until<T: DeserializeOwned>(&self, path: &str, until: Instant) -> RegistryResult<T> {
        read_answer(self.source.get(path, until))
    }

    /// The names of all subjects, in order.
    pub fn subjects(&self, with_deleted: bool) -> RegistryResult<Vec<String>> {
        let mut subjects: Vec<String> = self.get(&format!("/subjects{}", deleted(with_deleted)))?;
        subjects.sort_unstable();
        Ok(subjects)
    }

    /// The numbers of a subject's versions, in order.
    pub fn versions(&self, subject: &str, with_deleted: bool) -> RegistryResult<Vec<i32>> {
        let path = format!("/subjects/{}/versions{}", in_path(subject), deleted(with_deleted));
        let mut numbers: Vec<i32> = self.get(&path)?;
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// A version that isn't deleted.
    pub fn version(&self, subject: &str, which: Which) -> RegistryResult<Version> {
        self.get(&path_of_version(subject, which, false)).map(Version::with_contexts)
    }

    /// A version, even if it is deleted softly.
    pub fn version_even_if_deleted(&self, subject: &str, number: i32) -> RegistryResult<Version> {
        self.get(&path_of_version(subject, Which::Number(number), true)).map(Version::with_contexts)
    }

    /// The latest version of each subject, in the order of the subjects.
    pub fn latest_versions(&self) -> RegistryResult<Vec<Version>> {
        let subjects = self.subjects(false)?;
        let mut listed = self.listed_versions(subjects.len());
        let latest = subjects.iter().filter_map(|subject| {
            match listed.remove(subject).map_or_else(|| self.version(subject, Which::Latest), Ok) {
                // The subject was deleted meanwhile.
                Err(failure) if failure.is_not_found() => None,
                version => Some(version),
            }
        });
        latest.collect()
    }

    /// The latest versions that the registry lists in bulk. That only saves requests, and not every
    /// registry can do it, so a failure just ends the list.
    fn listed_versions(&self, subject_count: usize) -> BTreeMap<String, Version> {
        let mut listed = BTreeMap::new();
        for offset in (0..subject_count).step_by(REGISTRY_PAGE_VERSIONS) {
            let limit = REGISTRY_PAGE_VERSIONS;
            let path = format!("/schemas?latestOnly=true&offset={offset}&limit={limit}");
            let Ok(page) = self.get::<Vec<Version>>(&path) else { break };
            let count_before = listed.len();
            listed.extend(page.into_iter().map(|one| (one.subject.clone(), one.with_contexts())));
            if listed.len() == count_before {
                break;
            }
        }
        listed
    }

    /// The schema that an id or a GUID names.
    pub fn by_name(&self, name: Name) -> RegistryResult<Document> {
        self.get(&path_of(name))
    }

    /// The subjects and versions that have the schema of this id.
    pub fn users(&self, id: u32) -> RegistryResult<Vec<(String, i32)>> {
        let places: Vec<SubjectVersion> = self.get(&format!("/schemas/ids/{id}/versions"))?;
        Ok(places.into_iter().map(|place| (place.subject, place.version)).collect())
    }

    /// The ids of the schemas that refer to a version.
    pub fn referenced_by(&self, subject: &str, number: i32) -> RegistryResult<Vec<u32>> {
        self.get(&format!("/subjects/{}/versions/{number}/referencedby", in_path(subject)))
    }

    /// The compatibility that holds for a subject, or else the registry's default.
    pub fn compatibility(&self, subject: Option<&str>) -> RegistryResult<Compatibility> {
        let own = subject.map(|subject| self.get(&format!("/config/{}", in_path(subject))));
        let own: Option<Config> = match own.transpose() {
            Err(failure) if failure.is_not_found() => None,
            own => own?,
        };
        let is_own = own.as_ref().is_some_and(|own| own.compatibility_level.is_some());
        // A login with rights on a subject may have none on the registry's own settings.
        let path = subject.map(|name| format!("/config/{}?defaultToGlobal=true", in_path(name)));
        let config: Config = match path.map(|path| self.get(&path)) {
            Some(Err(failure)) if failure.is_not_found() => self.get("/config")?,
            Some(config) => config?,
            None => self.get("/config")?,
        };
        let level = match config.compatibility_level {
            Some(level) => level,
            None => self.get::<Config>("/config")?.compatibility_level.ok_or_else(|| {
                Failure::Unusable("the registry names no compatibility level: check its URL".into())
            })?,
        };
        let is_lenient = config.compatibility_policy.is_some_and(|policy| policy == "LENIENT");
        Ok(Compatibility { level: printable(&level), policy: Policy { is_lenient }, is_own })
    }

    /// Fetches the references of a schema, and parses it.
    pub fn parse(&self, document: &Document) -> RegistryResult<Schema> {
        self.parse_until(document, self.deadline())
    }

    /// The schema with which to decode the records that name this id or GUID.
    pub(super) fn schema(&self, context: &str, name: Name) -> RegistryResult<Schema> {
        let until = self.deadline();
        let query = match subject::join(context, "") {
            prefix if prefix.is_empty() => String::new(),
            prefix => format!("?subject={}", in_path(&prefix)),
        };
        let document: Document = self.get_until(&(path_of(name) + &query), until)?;
        let mut document = document.in_context(context);
        // Such a record is JSON already. So it is decoded even if our parser refuses its schema.
        if document.format == Format::Json {
            (document.text, document.references) = ("{}".into(), Vec::new());
        }
        self.parse_until(&document, until)
    }

    fn parse_until(&self, document: &Document, until: Instant) -> RegistryResult<Schema> {
        let bytes = document.text.len();
        let seen = Vec::new();
        let mut walk = ReferenceWalk { registry: *self, until, bytes, seen, fetched: Vec::new() };
        walk.fetch(&document.references)?;
        let referenced = walk.fetched.iter().map(|(name, text)| Referenced { name, text });
        Schema::parse(document.format, &document.text, &Vec::from_iter(referenced))
            .map_err(|Invalid(why)| Failure::Unusable(printable(&why)))
    }
}

/// Collects the direct and indirect references of one schema.
struct ReferenceWalk<'a> {
    registry: Registry<'a>,
    until: Instant,
    /// The size of the schema and of the references that are fetched.
    bytes: usize,
    /// The names that were met. This ends circles, and its limit bounds the depth.
    seen: Vec<String>,
    /// The name and the text of each reference, after those that it uses.
    fetched: Vec<(String, String)>,
}

impl ReferenceWalk<'_> {
    fn fetch(&mut self, references: &[Reference]) -> RegistryResult<()> {
        for Reference { name, subject, version } in references {
            if self.seen.contains(name) {
                continue;
            }
            self.seen.push(name.clone());
            if self.seen.len() > SCHEMA_REFERENCES_MAX || self.bytes > SCHEMA_BYTES_MAX {
                return Err(Failure::Unusable(format!(
                    "the schema has more than {SCHEMA_REFERENCES_MAX} references, or more than \
                     {} MiB with them: make it smaller",
                    SCHEMA_BYTES_MAX >> 20
                )));
            }
            let which = if *version == -1 { Which::Latest } else { Which::Number(*version) };
            // A schema may refer to one that was deleted since.
            let with_deleted = which != Which::Latest;
            let path = path_of_version(subject, which, with_deleted);
            let used: Document = self.registry.get_until(&path, self.until)?;
            let used = used.in_context(subject::split(subject).0);
            self.bytes += used.text.len();
            self.fetch(&used.references)?;
            self.fetched.push((name.clone(), used.text));
        }
        Ok(())
    }
}

fn path_of(name: Name) -> String {
    let kind = if matches!(name, Name::Id(_)) { "ids" } else { "guids" };
    format!("/schemas/{kind}/{}", name_in_words(name))
}

fn path_of_version(subject: &str, which: Which, with_deleted: bool) -> String {
    format!("/subjects/{}/versions/{which}{}", in_path(subject), deleted(with_deleted))
}

fn deleted(with_deleted: bool) -> &'static str {
    if with_deleted { "?deleted=true" } else { "" }
}
