//! What can be asked of the state. Names of subjects are given as they are stored.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde_json::Value;

use super::content::{Guid, Stored};
use super::refusal::{Code, Refusal};
use super::settings::{Config, Mode};
use super::state::{State, Version};
use super::subject::{self, ALL_CONTEXTS, DEFAULT_CONTEXT};
use crate::wire::Name;

/// Whether a question is about deleted versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deleted {
    Hidden,
    Included,
    Only,
}

impl Deleted {
    /// Whether a version or a subject belongs into the answer.
    pub fn takes(self, is_deleted: bool) -> bool {
        self == Deleted::Included || is_deleted == (self == Deleted::Only)
    }
}

/// A version, as a request names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Which {
    Latest,
    Number(i32),
}

impl fmt::Display for Which {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Which::Latest => f.write_str("latest"),
            Which::Number(number) => write!(f, "{number}"),
        }
    }
}

impl Which {
    /// Reads a step of a path.
    pub fn parse(text: &str) -> Result<Which, Refusal> {
        match text.trim().parse::<i32>() {
            _ if text.eq_ignore_ascii_case("latest") => Ok(Which::Latest),
            Ok(-1) => Ok(Which::Latest),
            Ok(number @ 1..) => Ok(Which::Number(number)),
            _ => Err(Code::InvalidVersion.because(format!(
                "The specified version '{text:.40}' is not a valid version id: write a number from \
                 1 on, or latest."
            ))),
        }
    }
}

/// Why the schema of a record is no live version of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    UnknownSchema,
    OtherSubject,
    Deleted,
}

impl State {
    /// All versions of a subject in order, with the deleted ones.
    pub fn all_versions(&self, subject: &str) -> &[Version] {
        self.subjects.get(subject).map_or(&[], Vec::as_slice)
    }

    /// The versions of a subject in order. A subject without any isn't found.
    pub fn versions(&self, subject: &str, deleted: Deleted) -> Result<Vec<Version>, Refusal> {
        let all = self.existing(subject, deleted)?.iter();
        Ok(all.filter(|version| deleted.takes(version.is_deleted)).cloned().collect())
    }

    /// One version of a subject.
    pub fn version(
        &self,
        subject: &str,
        which: Which,
        deleted: Deleted,
    ) -> Result<&Version, Refusal> {
        let all = self.existing(subject, deleted)?;
        let is_taken = |version: &&Version| deleted.takes(version.is_deleted);
        match which {
            Which::Latest => all.iter().rfind(is_taken).ok_or_else(|| Refusal::no_subject(subject)),
            Which::Number(number) => self.at(subject, number).filter(is_taken).ok_or_else(|| {
                Code::NoVersion.because(format!("Version {number} not found in '{subject}'."))
            }),
        }
    }

    /// The versions of each subject whose name begins with `prefix`, in the prefix's context. An
    /// empty prefix, or one that begins with `:*:`, is for all contexts.
    pub fn subjects<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a [Version]> {
        let anywhere = prefix.strip_prefix(":*:").or(prefix.is_empty().then_some(""));
        let (context, name) = subject::split(anywhere.unwrap_or(prefix));
        let from = match (anywhere, context) {
            (Some(_), _) => "",
            (None, DEFAULT_CONTEXT) => name,
            (None, _) => prefix,
        };
        self.starting_with(from).filter(move |all| {
            let (own_context, own_name) = subject::split(&all[0].subject);
            (anywhere.is_some() || own_context == context) && own_name.starts_with(name)
        })
    }

    /// The schema with an id, in the context of `subject`. Clients that know nothing of contexts
    /// name a subject without one, so such a subject is also looked for in the others.
    pub fn by_id(&self, id: u32, subject: &str) -> Option<&Arc<Stored>> {
        let (own, name) = subject::split(subject);
        let in_own = self.contexts.get(own).and_then(|context| context.schemas.get(&id));
        if in_own.is_some() || own != DEFAULT_CONTEXT || name.is_empty() {
            return in_own;
        }
        self.contexts.iter().find_map(|(other, context)| {
            let stored = context.schemas.get(&id)?;
            self.uses_in(stored, &subject::join(other, name)).next().map(|_| stored)
        })
    }

    /// The schemas with a GUID. They are equal, but for their ids and contexts.
    pub fn by_guid(&self, guid: Guid) -> impl Iterator<Item = &Arc<Stored>> {
        let serials = self.guids.range((guid, 0)..=(guid, u64::MAX));
        serials.filter_map(|(_, serial)| Some(&self.by_serial.get(serial)?.1))
    }

    /// The versions that have this schema, in the order of their subjects.
    pub fn uses<'a>(&'a self, stored: &Stored) -> impl Iterator<Item = &'a Version> + use<'a> {
        let id = stored.id;
        let context = self.context_of(stored);
        let context = context.and_then(|name| self.contexts.get(name));
        let places = context.into_iter().flat_map(move |context| context.places(id));
        places.filter_map(|(subject, number)| self.at(subject, *number))
    }

    /// The versions of one subject that have this schema.
    pub fn uses_in<'a>(
        &'a self,
        stored: &Stored,
        subject: &str,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        let serial = stored.serial;
        self.all_versions(subject).iter().rev().filter(move |own| own.stored.serial == serial)
    }

    /// The versions that refer to this one, with the deleted ones.
    pub fn referrers<'a>(&'a self, to: &Version) -> impl Iterator<Item = &'a Version> + use<'a> {
        let place = (to.subject.clone(), to.number);
        let later = self.referrers.range((place.clone(), (Arc::default(), i32::MIN))..);
        let own = later.take_while(move |(to, _)| *to == place);
        own.filter_map(|(_, (subject, number))| self.at(subject, *number))
    }

    /// The subjects of these versions, and of all that refer to them directly or through others.
    pub fn subjects_reaching<'a>(
        &'a self,
        versions: impl IntoIterator<Item = &'a Version>,
    ) -> BTreeSet<Arc<str>> {
        let mut open = Vec::from_iter(versions);
        let mut seen = BTreeSet::new();
        while let Some(version) = open.pop() {
            if seen.insert((&version.subject, version.number)) {
                open.extend(self.referrers(version));
            }
        }
        seen.into_iter().map(|(subject, _)| subject.clone()).collect()
    }

    /// The settings that were made for a subject or a context itself.
    pub fn own_config(&self, scope: &str) -> Result<&Config, Refusal> {
        self.configs.get(scope).ok_or_else(|| {
            Code::NoConfig
                .because(format!("Subject '{scope}' has no compatibility settings of its own."))
        })
    }

    /// The settings that count for a subject or a context. They always have a level.
    pub fn config(&self, scope: &str) -> Config {
        let layers = layers(scope).into_iter().filter_map(|layer| self.configs.get(&layer));
        let mut config = layers.fold(Config::default(), Config::over);
        config.compatibility_level.get_or_insert_default();
        config
    }

    /// The mode that was set for a subject or a context itself.
    pub fn own_mode(&self, scope: &str) -> Result<Mode, Refusal> {
        let none = || Code::NoMode.because(format!("Subject '{scope}' has no mode of its own."));
        self.modes.get(scope).copied().ok_or_else(none)
    }

    /// The mode that counts for a subject or a context.
    pub fn mode(&self, scope: &str) -> Mode {
        let modes = layers(scope).map(|layer| self.modes.get(&layer).copied());
        match modes.contains(&Some(Mode::ReadOnlyOverride)) {
            true => Mode::ReadOnlyOverride,
            false => modes.into_iter().flatten().next().unwrap_or_default(),
        }
    }

    /// The migrated records that say which subjects a topic uses.
    pub fn associations(&self) -> impl Iterator<Item = &Value> {
        self.associations.values()
    }

    pub(super) fn live_version(&self, subject: &str, name: Name) -> Result<Arc<Stored>, Absence> {
        let named = match name {
            Name::Id(id) => {
                let context = self.contexts.get(subject::split(subject).0);
                Vec::from_iter(context.and_then(|context| context.schemas.get(&id)))
            }
            Name::Guid(guid) => self.by_guid(guid).collect(),
        };
        let mut absence =
            if named.is_empty() { Absence::UnknownSchema } else { Absence::OtherSubject };
        for version in named.into_iter().flat_map(|stored| self.uses_in(stored, subject)) {
            match version.is_deleted {
                true => absence = Absence::Deleted,
                false => return Ok(version.stored.clone()),
            }
        }
        Err(absence)
    }

    /// The context of a schema, unless it has been deleted for good.
    pub fn context_of(&self, stored: &Stored) -> Option<&str> {
        self.by_serial.get(&stored.serial).map(|(context, _)| &**context)
    }

    pub(super) fn at(&self, subject: &str, number: i32) -> Option<&Version> {
        let all = self.all_versions(subject);
        all.get(all.binary_search_by_key(&number, |version| version.number).ok()?)
    }

    fn existing(&self, subject: &str, deleted: Deleted) -> Result<&[Version], Refusal> {
        let all = self.all_versions(subject);
        match all.iter().rev().any(|version| deleted != Deleted::Hidden || !version.is_deleted) {
            true => Ok(all),
            false => Err(Refusal::no_subject(subject)),
        }
    }
}

/// The names whose settings count for a scope, the nearest first.
fn layers(scope: &str) -> [String; 3] {
    [scope.into(), subject::join(subject::split(scope).0, "").into(), ALL_CONTEXTS.into()]
}
