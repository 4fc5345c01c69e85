//! What the records of `_schemas` add up to.
//!
//! Compaction may have removed any record that a later one replaces, and other registries may have
//! written them. So no record is expected to follow another, and no schema is parsed here.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use serde_json::Value;

use super::content::{Content, Described, Guid, Stored};
use super::records::{Floor, Key, LogRecord, Payload, RecordToAppend, Skipped};
use super::settings::{Config, Mode};
use super::subject;

/// A version of a subject.
#[derive(Clone, Debug)]
pub struct Version {
    pub subject: Arc<str>,
    pub number: i32,
    pub stored: Arc<Stored>,
    /// A deleted version is hidden, but its id still resolves.
    pub is_deleted: bool,
}

impl Version {
    /// The fields of a response.
    pub fn described(&self) -> Described<'_> {
        let mut described = self.stored.described();
        (described.subject, described.version) = (Some(&*self.subject), Some(self.number));
        described.deleted = self.is_deleted.then_some(true);
        described
    }

    fn place(&self) -> SubjectVersion {
        (self.subject.clone(), self.number)
    }

    /// The versions that this one refers to.
    fn referred(&self) -> impl Iterator<Item = SubjectVersion> {
        let (context, _) = subject::split(&self.subject);
        let references = self.stored.content.references.iter();
        references.map(move |to| (subject::resolve(context, &to.subject).into(), to.version))
    }
}

/// A subject and the number of a version.
pub(super) type SubjectVersion = (Arc<str>, i32);

/// The ids of one context.
#[derive(Default)]
pub(super) struct ContextIds {
    pub schemas: HashMap<u32, Arc<Stored>>,
    /// The versions of each id.
    pub uses: BTreeSet<(u32, SubjectVersion)>,
    /// The highest id that was read, also if it was deleted later.
    pub highest_id: u32,
}

/// The subjects, schemas and settings.
#[derive(Default)]
pub struct State {
    /// The offset up to which the topic has been read.
    pub(super) end: i64,
    /// The versions of each subject, in order. No list is empty.
    pub(super) subjects: BTreeMap<Arc<str>, Vec<Version>>,
    pub(super) contexts: BTreeMap<Arc<str>, ContextIds>,
    /// The context and the schema for each serial number.
    pub(super) by_serial: BTreeMap<u64, (Arc<str>, Arc<Stored>)>,
    /// The serial numbers for each GUID.
    pub(super) guids: BTreeSet<(Guid, u64)>,
    /// Each version that is referred to, with a version that does so.
    pub(super) referrers: BTreeSet<(SubjectVersion, SubjectVersion)>,
    pub(super) configs: BTreeMap<String, Config>,
    pub(super) modes: BTreeMap<String, Mode>,
    pub(super) associations: BTreeMap<Vec<u8>, Value>,
    pub(super) floor: Floor,
    /// The keys that other registries have written with other bytes. Compaction goes by the bytes,
    /// so each spelling needs a tombstone of its own.
    spellings: BTreeSet<(Key, Vec<u8>)>,
    pub(super) memory: super::RegistryMemory,
    /// The bytes and the number of versions, as they count against the limits.
    pub(super) bytes: usize,
    pub(super) versions: usize,
}

impl State {
    pub(super) fn apply(&mut self, entry: LogRecord) -> Result<(), Skipped> {
        let LogRecord { offset, key, spelling, payload } = entry;
        if let Some(spelling) = spelling {
            match payload {
                Payload::Tombstone => self.spellings.remove(&(key.clone(), spelling)),
                _ => self.spellings.insert((key.clone(), spelling)),
            };
        }
        match (key, payload) {
            (Key::Schema(subject, number), Payload::Schema { id, guid, content, is_deleted }) => {
                self.remove(&subject, number);
                let (stored, is_as_written) = self.store(&subject, id, guid, content);
                self.insert(Version { subject: subject.into(), number, stored, is_deleted });
                if !is_as_written {
                    let why = format!("gives the id {id} a second text, and the first one stays");
                    return Err(Skipped { offset, why });
                }
            }
            (Key::Schema(subject, number), _) => self.remove(&subject, number),
            (Key::Config(subject), Payload::Config(config)) => {
                self.configs.insert(subject, config);
            }
            (Key::Config(subject), _) => drop(self.configs.remove(&subject)),
            (Key::Mode(subject), Payload::Mode(mode)) => _ = self.modes.insert(subject, mode),
            (Key::Mode(subject), _) => _ = self.modes.remove(&subject),
            (Key::DeleteSubject(subject), Payload::DeleteUpTo(last)) => {
                for version in self.subjects.get_mut(subject.as_str()).into_iter().flatten() {
                    version.is_deleted |= version.number <= last;
                }
            }
            (Key::ClearSubject(scope), Payload::Empty) => self.clear_deleted(&scope),
            (Key::Association(key), Payload::Association(value)) => {
                self.associations.insert(key, value);
            }
            (Key::Association(key), _) => drop(self.associations.remove(&key)),
            (Key::Floor, Payload::Floor(floor)) => self.floor = floor,
            _ => {}
        }
        Ok(())
    }

    /// The records that delete a key in all its spellings.
    pub(super) fn tombstones(&self, key: Key) -> Vec<RecordToAppend> {
        let others = self.spellings.range((key.clone(), Vec::new())..);
        let others = others.take_while(|(of, _)| *of == key).map(|(_, bytes)| bytes.clone());
        others.chain([key.bytes()]).map(|key| RecordToAppend { key, value: None }).collect()
    }

    /// The schema with this id, which is new unless the id has one. Also returns whether it has the
    /// text of `content`.
    fn store(
        &mut self,
        subject: &str,
        id: u32,
        guid: Guid,
        content: Content,
    ) -> (Arc<Stored>, bool) {
        let (name, _) = subject::split(subject);
        let name =
            self.contexts.get_key_value(name).map_or_else(|| name.into(), |(name, _)| name.clone());
        let context = self.contexts.entry(Arc::clone(&name)).or_default();
        if let Some(known) = context.schemas.get(&id) {
            return (known.clone(), known.content.text == content.text);
        }
        let stored = Arc::new(Stored::new(id, guid, content));
        context.highest_id = context.highest_id.max(id);
        context.schemas.insert(id, stored.clone());
        self.by_serial.insert(stored.serial, (name, stored.clone()));
        self.guids.insert((guid, stored.serial));
        self.bytes += stored.content.bytes();
        (stored, true)
    }

    fn insert(&mut self, version: Version) {
        if let Some(context) = self.contexts.get_mut(subject::split(&version.subject).0) {
            context.uses.insert((version.stored.id, version.place()));
        }
        self.referrers.extend(version.referred().map(|to| (to, version.place())));
        self.bytes += version.subject.len();
        self.versions += 1;
        // Most subjects keep a single version.
        let all = self.subjects.entry(version.subject.clone());
        let all = all.or_insert_with(|| Vec::with_capacity(1));
        all.insert(all.partition_point(|earlier| earlier.number < version.number), version);
    }

    fn remove(&mut self, subject: &str, number: i32) {
        let Some(all) = self.subjects.get_mut(subject) else { return };
        let Ok(at) = all.binary_search_by_key(&number, |version| version.number) else { return };
        let version = all.remove(at);
        if all.is_empty() {
            self.subjects.remove(subject);
        }
        self.bytes -= subject.len();
        self.versions -= 1;
        for to in version.referred() {
            self.referrers.remove(&(to, version.place()));
        }
        let Some(context) = self.contexts.get_mut(subject::split(subject).0) else { return };
        let stored = &version.stored;
        context.uses.remove(&(stored.id, version.place()));
        if context.places(stored.id).next().is_none() {
            context.schemas.remove(&stored.id);
            self.by_serial.remove(&stored.serial);
            self.guids.remove(&(stored.guid, stored.serial));
            self.bytes -= stored.content.bytes();
        }
    }

    /// Confluent's registry removes deleted versions before an import, with a single record.
    fn clear_deleted(&mut self, scope: &str) {
        let deleted = self.within(scope).filter(|version| version.is_deleted);
        for (subject, number) in Vec::from_iter(deleted.map(Version::place)) {
            self.remove(&subject, number);
        }
    }

    /// The versions of a subject, or of all subjects of a context if only that is named.
    pub(super) fn within<'a>(&'a self, scope: &'a str) -> impl Iterator<Item = &'a Version> {
        let (context, name) = subject::split(scope);
        let is_within = move |subject: &str| match name {
            "" => scope == subject::ALL_CONTEXTS || subject::split(subject).0 == context,
            _ => subject == scope,
        };
        let from = if scope == subject::ALL_CONTEXTS { "" } else { scope };
        let subjects = self.starting_with(from).filter(move |all| is_within(&all[0].subject));
        subjects.flatten()
    }

    /// The versions of each subject whose name begins with `prefix`.
    pub(super) fn starting_with<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a [Version]> {
        let later = self.subjects.range(Arc::<str>::from(prefix)..);
        later.take_while(move |(name, _)| name.starts_with(prefix)).map(|(_, all)| &all[..])
    }
}

impl ContextIds {
    /// The versions with this id.
    pub fn places(&self, id: u32) -> impl Iterator<Item = &SubjectVersion> {
        let later = self.uses.range((id, (Arc::default(), i32::MIN))..);
        later.take_while(move |(of, _)| *of == id).map(|(_, place)| place)
    }
}
