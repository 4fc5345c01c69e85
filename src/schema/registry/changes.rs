//! Turns decisions into batches, and decides on deletions and on changes of settings.

use super::limits::REGISTRY_BATCH_BYTES_MAX;
use super::queries::{Deleted, Which};
use super::records::{Floor, Key, RecordToAppend};
use super::refusal::{Code, Refusal};
use super::settings::{Config, Mode};
use super::state::{State, Version};
use super::subject;

/// A decision. It only holds if its records are appended at `end`, as one batch.
#[derive(Debug)]
pub struct RegistryChange<T> {
    pub end: i64,
    /// Empty if all is already as it was asked for.
    pub records: Vec<RecordToAppend>,
    pub outcome: T,
}

/// Whether a deletion only hides a version, or removes one that is already hidden.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    Soft,
    Permanent,
}

/// The history of the topic. A copy may lack the newest ids of its original, which producers still
/// use. So the first change in a new lineage leaves ids out.
#[derive(Clone, Debug, Default)]
pub struct Lineage {
    /// It changes when the topic is restored, or taken over from another cluster.
    pub name: String,
    pub ids_to_skip: u32,
}

/// About the bytes of a record in a batch, beside its key and its value.
const RECORD_OVERHEAD_BYTES: usize = 16;

impl State {
    /// Deletes one version, and returns its number.
    pub fn delete_version(
        &self,
        subject: &str,
        which: Which,
        deletion: Deletion,
        lineage: &Lineage,
    ) -> Result<RegistryChange<i32>, Refusal> {
        let is_latest_live = which == Which::Latest && deletion == Deletion::Soft;
        let deleted = if is_latest_live { Deleted::Hidden } else { Deleted::Included };
        let version = self.version(subject, which, deleted)?;
        let name = format!("Version {} of '{subject}'", version.number);
        match (deletion, version.is_deleted) {
            (Deletion::Soft, true) => Err(Code::VersionIsDeleted
                .because(format!("{name} was soft deleted: set permanent=true to remove it."))),
            (Deletion::Permanent, false) => Err(Code::VersionIsLive
                .because(format!("{name} isn't deleted: delete it without permanent=true first."))),
            _ => self.delete(std::slice::from_ref(version), deletion, version.number, lineage),
        }
    }

    /// Deletes all versions of a subject, and returns their numbers.
    pub fn delete_subject(
        &self,
        subject: &str,
        deletion: Deletion,
        lineage: &Lineage,
    ) -> Result<RegistryChange<Vec<i32>>, Refusal> {
        let all = self.versions(subject, Deleted::Included)?;
        let live = Vec::from_iter(all.iter().filter(|version| !version.is_deleted).cloned());
        let versions = match (deletion, live.is_empty()) {
            (Deletion::Soft, false) => live,
            (Deletion::Permanent, true) => all,
            (Deletion::Soft, true) => {
                return Err(Code::SubjectIsDeleted.because(format!(
                    "Subject '{subject}' was soft deleted: set permanent=true to remove it."
                )));
            }
            (Deletion::Permanent, false) => {
                return Err(Code::SubjectIsLive.because(format!(
                    "Subject '{subject}' isn't deleted: delete it without permanent=true first."
                )));
            }
        };
        let numbers = versions.iter().map(|version| version.number).collect();
        self.delete(&versions, deletion, numbers, lineage)
    }

    /// Changes those settings that `config` has, and returns the earlier ones.
    pub fn set_config(
        &self,
        scope: &str,
        config: Config,
        lineage: &Lineage,
    ) -> Result<RegistryChange<Config>, Refusal> {
        self.check_writable(scope)?;
        let old = self.configs.get(scope);
        if old.is_none() {
            subject::check(scope).and_then(|()| self.check_room(0))?;
        }
        let before = old.cloned().unwrap_or_default();
        let new = config.over(&before);
        let record = (old != Some(&new)).then(|| RecordToAppend::config(scope, &new));
        self.change(Vec::from_iter(record), before, 0, lineage)
    }

    /// Removes the settings of a scope, and returns them.
    pub fn delete_config(
        &self,
        scope: &str,
        lineage: &Lineage,
    ) -> Result<RegistryChange<Config>, Refusal> {
        self.check_writable(scope)?;
        match self.configs.get(scope) {
            Some(old) => {
                self.change(self.tombstones(Key::Config(scope.into())), old.clone(), 0, lineage)
            }
            None if subject::topic_of(scope).is_some() => Err(Refusal::no_subject(scope)),
            None => self.change(Vec::new(), self.config(scope), 0, lineage),
        }
    }

    /// Sets the mode of a scope, and returns its earlier one. IMPORT needs `force` if the scope has
    /// versions.
    pub fn set_mode(
        &self,
        scope: &str,
        mode: Mode,
        force: bool,
        lineage: &Lineage,
    ) -> Result<RegistryChange<Option<Mode>>, Refusal> {
        let old = self.modes.get(scope).copied();
        if old.is_none() {
            subject::check(scope).and_then(|()| self.check_room(0))?;
        }
        let begins_import = mode == Mode::Import && self.mode(scope) != Mode::Import;
        if begins_import && !force && self.within(scope).any(|version| !version.is_deleted) {
            return Err(Code::NotPermitted.because(
                "Cannot import, since there are subjects already: set force=true if that is meant.",
            ));
        }
        let record = (old != Some(mode)).then(|| RecordToAppend::mode(scope, mode));
        self.change(Vec::from_iter(record), old, 0, lineage)
    }

    /// Removes the mode of a scope, and returns it.
    pub fn delete_mode(
        &self,
        scope: &str,
        lineage: &Lineage,
    ) -> Result<RegistryChange<Mode>, Refusal> {
        match self.modes.get(scope) {
            Some(old) => self.change(self.tombstones(Key::Mode(scope.into())), *old, 0, lineage),
            None if subject::topic_of(scope).is_some() => Err(Refusal::no_subject(scope)),
            None => self.change(Vec::new(), self.mode(scope), 0, lineage),
        }
    }

    /// Deletes versions of one subject: a single one, or all that the deletion can take.
    fn delete<T>(
        &self,
        versions: &[Version],
        deletion: Deletion,
        outcome: T,
        lineage: &Lineage,
    ) -> Result<RegistryChange<T>, Refusal> {
        let subject = &*versions[0].subject;
        self.check_writable(subject)?;
        self.check_unreferenced(versions, deletion)?;
        let all = self.all_versions(subject);
        let left = all.iter().filter(|other| deletion == Deletion::Permanent || !other.is_deleted);
        let is_whole = left.count() == versions.len();
        let mut records = Vec::new();
        let mut highest_id = 0_u32;
        match (deletion, versions) {
            (Deletion::Soft, [one]) => {
                records.push(RecordToAppend::schema(subject, one.number, &one.stored, true))
            }
            (Deletion::Soft, _) => {
                // This replaces an earlier record of its kind, so it covers those versions, too.
                records.push(RecordToAppend::delete_subject(subject, all[all.len() - 1].number));
            }
            (Deletion::Permanent, _) => {
                for version in versions {
                    records.extend(self.tombstones(Key::Schema(subject.into(), version.number)));
                    highest_id = highest_id.max(version.stored.id);
                }
                if is_whole {
                    records.extend(self.tombstones(Key::DeleteSubject(subject.into())));
                }
            }
        }
        if is_whole && self.configs.contains_key(subject) {
            records.extend(self.tombstones(Key::Config(subject.into())));
        }
        if is_whole && self.modes.contains_key(subject) {
            records.extend(self.tombstones(Key::Mode(subject.into())));
        }
        self.change(records, outcome, highest_id, lineage)
    }

    /// The id of a hidden version still resolves, so that version needs its references.
    fn check_unreferenced(&self, versions: &[Version], deletion: Deletion) -> Result<(), Refusal> {
        let goes_too = |user: &Version| {
            user.subject == versions[0].subject
                && versions.binary_search_by_key(&user.number, |version| version.number).is_ok()
        };
        let stays = |user: &&Version| {
            !goes_too(user) && (deletion == Deletion::Permanent || !user.is_deleted)
        };
        let user = |version| Some((version, self.referrers(version).find(stays)?));
        let Some((version, user)) = versions.iter().find_map(user) else { return Ok(()) };
        Err(Code::IsReferenced.because(format!(
            "Version {} of '{}' is referenced by the schema with the id {}: delete that first{}.",
            version.number,
            version.subject,
            user.stored.id,
            if user.is_deleted { ", with permanent=true" } else { "" }
        )))
    }

    pub(super) fn check_writable(&self, scope: &str) -> Result<(), Refusal> {
        if !matches!(self.mode(scope), Mode::ReadOnly | Mode::ReadOnlyOverride) {
            return Ok(());
        }
        let name =
            if scope.is_empty() { "The registry".into() } else { format!("Subject '{scope}'") };
        Err(Code::NotPermitted
            .because(format!("{name} is in read-only mode: set READWRITE first.")))
    }

    /// The floor of ids in this lineage.
    pub(super) fn floor_in(&self, lineage: &Lineage) -> Floor {
        let mut highest_id = self.floor.highest_id;
        if self.floor.lineage != lineage.name && lineage.ids_to_skip > 0 {
            let known = self.contexts.values().map(|context| context.highest_id);
            highest_id = known.fold(highest_id, u32::max).saturating_add(lineage.ids_to_skip);
        }
        Floor { highest_id, lineage: lineage.name.clone() }
    }

    /// Completes a batch. `removed_id` is the highest id that its tombstones may take away.
    pub(super) fn change<T>(
        &self,
        mut records: Vec<RecordToAppend>,
        outcome: T,
        removed_id: u32,
        lineage: &Lineage,
    ) -> Result<RegistryChange<T>, Refusal> {
        let mut floor = self.floor_in(lineage);
        floor.highest_id = floor.highest_id.max(removed_id);
        if !records.is_empty() && floor != self.floor {
            records.push(RecordToAppend::floor(&floor));
        }
        let bytes = |record: &RecordToAppend| {
            record.key.len() + record.value.as_ref().map_or(0, Vec::len) + RECORD_OVERHEAD_BYTES
        };
        if records.iter().map(bytes).sum::<usize>() > REGISTRY_BATCH_BYTES_MAX {
            return Err(Code::TooLarge.because(format!(
                "The change takes more than {REGISTRY_BATCH_BYTES_MAX} bytes: send a smaller \
                 schema, or delete the versions one by one."
            )));
        }
        Ok(RegistryChange { end: self.end, records, outcome })
    }
}
