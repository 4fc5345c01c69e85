//! Decides about a schema that a client sends: whether a subject has it, whether it is compatible,
//! and which id and version it gets.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use md5::{Digest as _, Md5};

use super::changes::{Lineage, RegistryChange};
use super::content::{Content, Document, Guid, Metadata, Stored};
use super::equal::{Digest, are_alike, digest_of};
use super::limits::{
    REGISTRY_DECISION_TIMEOUT, REGISTRY_DIFFERENCES_MAX, REGISTRY_SUBJECT_VERSIONS_MAX,
};
use super::parsed::Sources;
use super::queries::{Deleted, Which};
use super::records::RecordToAppend;
use super::refusal::{Code, Refusal};
use super::settings::{Config, Level, Mode, name_of};
use super::state::{State, Version};
use super::{Registry, subject};
use crate::limits::{SCHEMA_BYTES_MAX, SCHEMA_REFERENCES_MAX};
use crate::schema::Schema;
use crate::terms::{Difference, Invalid};

/// A schema that a client has sent for a subject. It remembers what was parsed and compared, so a
/// decision that has lost the race for the end of the log is soon made again.
pub struct Proposal {
    subject: String,
    content: Content,
    id: Option<u32>,
    version: Option<i32>,
    normalize: bool,
    /// It is set when the first decision begins.
    deadline: OnceCell<Instant>,
    parsed: Option<Arc<Candidate>>,
    /// The differences to each stored schema, by its serial number, whether the proposal is the
    /// reader, and whether the policy is lenient.
    compared: HashMap<(u64, bool, bool), Vec<Difference>>,
    has_extended_index: bool,
}

/// The parsed form of a proposal.
struct Candidate {
    /// The serial numbers of the references, and whether it was normalized.
    made_of: (Vec<u64>, bool),
    schema: Schema,
    stored_text: String,
    digest: Digest,
    normal_digest: Digest,
}

/// What a decision needs of the state, as it was at one moment.
struct View {
    end: i64,
    mode: Mode,
    config: Config,
    normalize: bool,
    versions: Vec<Version>,
    /// The proposal's content, with a number for each reference to a latest version.
    content: Content,
    sources: Result<Sources, Invalid>,
}

/// The property with which Confluent's clients number versions. It isn't inherited.
const VERSION_PROPERTY: &str = "confluent:version";

impl Proposal {
    /// Checks the sizes of what a client has sent.
    pub fn new(subject: &str, document: Document, normalize: bool) -> Result<Proposal, Refusal> {
        // Clients write 0 or -1 for a number that they leave to the registry.
        let id = document.id.filter(|id| *id > 0).map(i32::cast_unsigned);
        let version = document.version.filter(|version| *version > 0);
        let content = document.into_content().filter(|content| !content.text.trim().is_empty());
        let content = content.ok_or_else(|| {
            Refusal::invalid_schema("it is empty: send its text as a string in the field schema")
        })?;
        if content.references.len() > SCHEMA_REFERENCES_MAX {
            return Err(Refusal::invalid_schema(format_args!(
                "it has more than {SCHEMA_REFERENCES_MAX} references: join some of them"
            )));
        }
        if content.bytes() > SCHEMA_BYTES_MAX {
            return Err(Code::TooLarge.because(format!(
                "The schema has more than {SCHEMA_BYTES_MAX} bytes: send a smaller one."
            )));
        }
        Ok(Proposal {
            subject: subject.into(),
            content,
            id,
            version,
            normalize,
            deadline: OnceCell::new(),
            parsed: None,
            compared: HashMap::new(),
            has_extended_index: false,
        })
    }

    /// Whether the client has chosen the id, as in an import.
    pub fn has_id(&self) -> bool {
        self.id.is_some()
    }

    /// The subject of each direct reference, with the version if it exists.
    pub fn referred(&self, state: &State) -> Vec<(String, Option<Version>)> {
        let (context, _) = subject::split(&self.subject);
        let referred = self.content.references.iter().map(|to| {
            let subject = subject::resolve(context, &to.subject).into_owned();
            let version = match to.version {
                -1 => state.version(&subject, Which::Latest, Deleted::Hidden).ok(),
                number => state.at(&subject, number),
            };
            (subject, version.cloned())
        });
        referred.collect()
    }

    fn view(&self, state: &State) -> View {
        self.deadline.get_or_init(|| Instant::now() + REGISTRY_DECISION_TIMEOUT);
        let (context, _) = subject::split(&self.subject);
        let mut content = self.content.clone();
        for (to, (_, version)) in content.references.iter_mut().zip(self.referred(state)) {
            to.version = version.map_or(to.version, |version| version.number);
        }
        let config = state.config(&self.subject);
        let normalize = self.normalize || config.normalize == Some(true);
        if normalize {
            content.references.sort_by(|one, other| one.name.cmp(&other.name));
        }
        View {
            end: state.end,
            mode: state.mode(&self.subject),
            config,
            normalize,
            versions: state.all_versions(&self.subject).to_vec(),
            sources: Sources::find(state, context, &content),
            content,
        }
    }

    fn candidate(&mut self, view: &View) -> Result<Arc<Candidate>, Refusal> {
        let sources = view.sources.as_ref().map_err(|why| Refusal::invalid_schema(&why.0))?;
        let made_of = (sources.serials(), view.normalize);
        if let Some(known) = self.parsed.as_ref().filter(|known| known.made_of == made_of) {
            return Ok(known.clone());
        }
        let schema = sources.parse(&view.content).map_err(|why| Refusal::invalid_schema(why.0))?;
        let stored_text = schema.stored_text(view.normalize);
        let [digest, normal_digest] = [view.normalize, true].map(|form| digest_of(&schema, form));
        self.compared.clear();
        let candidate = Candidate { made_of, schema, stored_text, digest, normal_digest };
        Ok(self.parsed.insert(Arc::new(candidate)).clone())
    }

    fn check_time(&self) -> Result<(), Refusal> {
        if self.deadline.get().is_none_or(|deadline| Instant::now() < *deadline) {
            return Ok(());
        }
        Err(Code::Timeout.because(format!(
            "Comparing the schema with the versions of '{}' takes more than {} seconds: delete old \
             versions, or choose a level that isn't transitive.",
            self.subject,
            REGISTRY_DECISION_TIMEOUT.as_secs()
        )))
    }
}

impl Registry {
    /// The newest version of the subject that equals the proposal.
    pub fn look_up(&self, proposal: &mut Proposal, deleted: Deleted) -> Result<Version, Refusal> {
        let view = proposal.view(&self.state());
        if !view.versions.iter().any(|version| deleted.takes(version.is_deleted)) {
            return Err(Refusal::no_subject(&proposal.subject));
        }
        self.find(proposal, &view, deleted)?.ok_or_else(|| {
            Code::NoSchema.because(format!("Schema not found in '{}'.", proposal.subject))
        })
    }

    /// Why the proposal isn't compatible with one version, or else with those that the subject's
    /// level asks for. It is compatible if the list is empty.
    pub fn differences(
        &self,
        proposal: &mut Proposal,
        with: Option<Which>,
    ) -> Result<Vec<String>, Refusal> {
        let state = self.state();
        let mut view = proposal.view(&state);
        let named =
            with.map(|which| state.version(&proposal.subject, which, Deleted::Hidden).cloned());
        drop(state);
        match named {
            Some(Ok(version)) => view.versions = vec![version],
            Some(Err(refusal)) if with != Some(Which::Latest) => {
                return Err(Code::NoVersion.because(refusal.why));
            }
            // A registration would return the version that is there.
            None if self.find(proposal, &view, Deleted::Hidden)?.is_some() => return Ok(Vec::new()),
            _ => {}
        }
        inherit(&mut view);
        self.compare(proposal, &view)
    }

    /// Gives the proposal a version, unless the subject has it already.
    pub fn register(
        &self,
        proposal: &mut Proposal,
        lineage: &Lineage,
    ) -> Result<RegistryChange<Version>, Refusal> {
        loop {
            let mut view = proposal.view(&self.state());
            if let Some(version) = self.registered(proposal, &view)? {
                return Ok(RegistryChange { end: view.end, records: Vec::new(), outcome: version });
            }
            let equal = self.prepare(proposal, &mut view)?;
            let state = self.state();
            if state.end == view.end {
                return new_version(&state, proposal, view, equal, lineage);
            }
            drop(state);
            proposal.check_time()?;
        }
    }

    /// The version that makes a registration needless.
    fn registered(&self, proposal: &mut Proposal, view: &View) -> Result<Option<Version>, Refusal> {
        let Some(found) = self.find(proposal, view, Deleted::Hidden)? else { return Ok(None) };
        let has_id = proposal.id.is_none_or(|id| id == found.stored.id);
        if !has_id && view.mode != Mode::Import {
            return Err(Code::OtherId.because(format!(
                "The schema is registered with the id {}: leave the id out.",
                found.stored.id
            )));
        }
        Ok(Some(found)
            .filter(|found| has_id && proposal.version.is_none_or(|at| at == found.number)))
    }

    /// Does the slow part of a registration, and leaves the content to store in `view`. Returns the
    /// stored schema that equals it.
    fn prepare(
        &self,
        proposal: &mut Proposal,
        view: &mut View,
    ) -> Result<Option<Arc<Stored>>, Refusal> {
        self.state().check_writable(&proposal.subject)?;
        check_mode(proposal, view)?;
        let candidate = proposal.candidate(view)?;
        if let Some(id) = proposal.id {
            // An import keeps the text, and with it the GUID. Only a descriptor has no text yet.
            if view
                .content
                .text
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
            {
                view.content.text = candidate.stored_text.as_str().into();
            }
            return self.imported(proposal, view, &candidate, id);
        }
        inherit(view);
        let differences = self.compare(proposal, view)?;
        if !differences.is_empty() {
            return Err(Code::Incompatible.because(format!(
                "Schema being registered is incompatible with an earlier schema for subject '{}', \
                 whose level is {}. {}",
                proposal.subject,
                name_of(view.config.compatibility_level),
                differences.join(" ")
            )));
        }
        view.content.text = candidate.stored_text.as_str().into();
        if view.content.text.len() > SCHEMA_BYTES_MAX {
            return Err(Code::TooLarge.because(format!(
                "The schema would be stored with more than {SCHEMA_BYTES_MAX} bytes: send a \
                 smaller one."
            )));
        }
        let was_deleted = self.find(proposal, view, Deleted::Only)?.map(|version| version.stored);
        let (context, _) = subject::split(&proposal.subject);
        let equal = || self.equal(context, &view.content, candidate.digest);
        let known = was_deleted.filter(|old| are_alike(&old.content, &view.content)).or_else(equal);
        if known.is_some() || std::mem::replace(&mut proposal.has_extended_index, true) {
            return Ok(known);
        }
        self.extend_index();
        Ok(equal())
    }

    /// The schema that an imported id already has. An import never changes it.
    fn imported(
        &self,
        proposal: &Proposal,
        view: &View,
        candidate: &Candidate,
        id: u32,
    ) -> Result<Option<Arc<Stored>>, Refusal> {
        let context = subject::join(subject::split(&proposal.subject).0, "");
        let Some(known) = self.state().by_id(id, &context).cloned() else { return Ok(None) };
        let has_same_text = known.content.text == view.content.text
            || self.digest(&known, view.normalize) == candidate.digest;
        match has_same_text && are_alike(&known.content, &view.content) {
            true => Ok(Some(known)),
            false => Err(Code::NotPermitted.because(format!(
                "The id {id} names another schema, and an import never changes one: import into \
                 another context."
            ))),
        }
    }

    /// The newest equal version. Serializers send no metadata and no rules, so these only count if
    /// the proposal has some.
    fn find(
        &self,
        proposal: &mut Proposal,
        view: &View,
        deleted: Deleted,
    ) -> Result<Option<Version>, Refusal> {
        let new = &view.content;
        let may_be_equal = |version: &&Version| {
            let old = &version.stored.content;
            let has_references = old.references.len() == new.references.len()
                && new.references.iter().all(|reference| old.references.contains(reference));
            deleted.takes(version.is_deleted)
                && old.format == new.format
                && has_references
                && (new.metadata.is_none() || new.metadata == old.metadata)
                && (new.rules.is_none() || new.rules == old.rules)
        };
        let versions = Vec::from_iter(view.versions.iter().rev().filter(may_be_equal));
        let with_text = |text: &str| versions.iter().find(|old| *old.stored.content.text == *text);
        // This also finds a migrated schema that can't be parsed here.
        if let Some(version) = with_text(&new.text) {
            return Ok(Some((*version).clone()));
        }
        let candidate = proposal.candidate(view)?;
        if let Some(version) = with_text(&candidate.stored_text) {
            return Ok(Some((*version).clone()));
        }
        // Karapace stores each schema with sorted keys, and its clients go on sending their own
        // order. So a version in the normal form also stands for the other spellings.
        for digest in [candidate.digest, candidate.normal_digest] {
            for version in &versions {
                proposal.check_time()?;
                if self.digest(&version.stored, view.normalize) == digest {
                    return Ok(Some((*version).clone()));
                }
            }
        }
        Ok(None)
    }

    /// The differences to the newest version that has any, as sentences.
    fn compare(&self, proposal: &mut Proposal, view: &View) -> Result<Vec<String>, Refusal> {
        let candidate = proposal.candidate(view)?;
        candidate.schema.validate().map_err(|why| Refusal::invalid_schema(why.0))?;
        let level = view.config.compatibility_level.unwrap_or_default();
        let group = view.config.compatibility_group.as_deref().unwrap_or_default();
        let counts = |version: &&Version| {
            let is_in_group =
                version.stored.content.property(group) == view.content.property(group);
            level != Level::None && !version.is_deleted && is_in_group
        };
        let count = if level.is_transitive() { usize::MAX } else { 1 };
        for version in view.versions.iter().rev().filter(counts).take(count) {
            proposal.check_time()?;
            let mut sentences = self.compare_with(proposal, &candidate, version, view);
            if sentences.len() > REGISTRY_DIFFERENCES_MAX {
                let more = sentences.split_off(REGISTRY_DIFFERENCES_MAX).len();
                sentences.push(format!("There are {more} more differences."));
            }
            if !sentences.is_empty() {
                return Ok(sentences);
            }
        }
        Ok(Vec::new())
    }

    fn compare_with(
        &self,
        proposal: &mut Proposal,
        candidate: &Candidate,
        version: &Version,
        view: &View,
    ) -> Vec<String> {
        let number = version.number;
        let old = &version.stored;
        let cure = "use another subject, or set the level NONE for this one change";
        if old.content.format != view.content.format {
            let old = old.content.format_name();
            let new = view.content.format_name();
            return vec![format!(
                "Version {number} is {old}, and the new schema is {new}: {cure}."
            )];
        }
        let level = view.config.compatibility_level.unwrap_or_default();
        let policy = view.config.policy();
        let mut sentences = Vec::new();
        let directions = [(true, level.is_backward()), (false, level.is_forward())];
        for (is_reader, _) in directions.into_iter().filter(|(_, is_asked)| *is_asked) {
            let key = (old.serial, is_reader, policy.is_lenient);
            let differences = match proposal.compared.remove(&key) {
                Some(differences) => differences,
                None => match self.parsed(old) {
                    Ok(old) if is_reader => candidate.schema.can_read(&old, policy),
                    Ok(old) => old.can_read(&candidate.schema, policy),
                    Err(Invalid(why)) => {
                        return vec![format!("Version {number} can't be parsed ({why}): {cure}.")];
                    }
                },
            };
            let lead = match is_reader {
                true => {
                    format!("The new schema, as the reader, can't read what version {number} wrote")
                }
                false => format!(
                    "Version {number}, as the reader, can't read what the new schema writes"
                ),
            };
            sentences.extend(differences.iter().map(|Difference { path, rule, words }| {
                let at = if path.is_empty() { String::new() } else { format!(", at {path}") };
                format!("{lead}{at} ({rule}): {}.", words.trim_end_matches('.'))
            }));
            proposal.compared.insert(key, differences);
        }
        sentences
    }
}

/// Refuses what a new version can't have in the subject's mode.
fn check_mode(proposal: &Proposal, view: &View) -> Result<(), Refusal> {
    let subject = &proposal.subject;
    subject::check(subject)?;
    if subject::topic_of(subject).is_none() {
        return Err(Code::InvalidSubject.because("The subject's name is empty: choose one."));
    }
    let why = match (view.mode == Mode::Import, proposal.id, view.config.not_applied()) {
        (true, Some(_), _) => return Ok(()),
        (true, None, _) => "is in import mode: send an id, or set READWRITE first".to_owned(),
        (false, Some(_), _) => "is not in import mode: leave the id out, or set IMPORT".to_owned(),
        (false, None, Some(name)) => format!(
            "has the migrated setting {name}, which this registry can't apply to a new version: \
             delete the settings that have it, and set the others again"
        ),
        (false, None, None) => {
            let latest = view.versions.iter().rfind(|version| !version.is_deleted);
            let inherited = latest.and_then(|latest| latest.stored.content.rules.as_ref());
            return match &view.content.rules {
                Some(rules) if Some(rules) != inherited => Err(Code::InvalidRules
                    .because("This registry takes no new rules: leave the ruleSet out.")),
                _ => Ok(()),
            };
        }
    };
    Err(Code::NotPermitted.because(format!("Subject '{subject}' {why}.")))
}

/// Gives a new version the metadata and the rules of the latest one, unless it has its own. Clients
/// would otherwise stop encrypting a field as soon as a serializer registers a schema.
fn inherit(view: &mut View) {
    let Some(latest) = view.versions.iter().rfind(|version| !version.is_deleted) else { return };
    let new = &mut view.content;
    let old = &latest.stored.content;
    if let (None, Some(mut metadata)) = (&new.metadata, old.metadata.clone()) {
        metadata.properties.remove(VERSION_PROPERTY);
        new.metadata = Some(metadata).filter(|metadata| **metadata != Metadata::default());
    }
    if new.rules.is_none() {
        new.rules.clone_from(&old.rules);
    }
}

/// Chooses the id and the number of a new version, and writes its record.
fn new_version(
    state: &State,
    proposal: &Proposal,
    view: View,
    equal: Option<Arc<Stored>>,
    lineage: &Lineage,
) -> Result<RegistryChange<Version>, Refusal> {
    let subject = proposal.subject.as_str();
    let is_import = proposal.id.is_some();
    let mut referred = proposal.referred(state).into_iter().filter_map(|(_, version)| version);
    if let Some(hidden) = referred.find(|to| to.is_deleted && !is_import) {
        return Err(Refusal::invalid_schema(format_args!(
            "it refers to version {} of the subject '{}', which is deleted: register that again",
            hidden.number, hidden.subject
        )));
    }
    let number = number_for(state, proposal, &view)?;
    state.check_room(subject.len() + if equal.is_some() { 0 } else { view.content.bytes() })?;
    let stored = match equal {
        Some(stored) => stored,
        None => {
            let id = proposal.id.map_or_else(|| next_id(state, subject, lineage), Ok)?;
            Arc::new(Stored::new(id, free_guid(state, &view.content), view.content))
        }
    };
    let records = vec![RecordToAppend::schema(subject, number, &stored, false)];
    let version = Version { subject: subject.into(), number, stored, is_deleted: false };
    state.change(records, version, 0, lineage)
}

fn number_for(state: &State, proposal: &Proposal, view: &View) -> Result<i32, Refusal> {
    let subject = &proposal.subject;
    let next = view.versions.last().map_or(Some(1), |last| last.number.max(0).checked_add(1));
    let next =
        next.filter(|_| view.versions.len() < REGISTRY_SUBJECT_VERSIONS_MAX).ok_or_else(|| {
            Code::TooLarge.because(format!(
                "Subject '{subject}' has no room beyond {REGISTRY_SUBJECT_VERSIONS_MAX} versions: \
             delete old ones with permanent=true."
            ))
        })?;
    let number = proposal.version.unwrap_or(next);
    match (proposal.id, state.at(subject, number)) {
        (None, _) if number != next => Err(Refusal::invalid_schema(format_args!(
            "the next version is {next}, and not {number}: leave the version out"
        ))),
        (Some(id), Some(taken)) if taken.stored.id != id => {
            Err(Code::NotPermitted.because(format!(
                "Version {number} of '{subject}' has the id {}, and an import never changes that: \
             delete it with permanent=true first.",
                taken.stored.id
            )))
        }
        _ => Ok(number),
    }
}

fn next_id(state: &State, subject: &str, lineage: &Lineage) -> Result<u32, Refusal> {
    let context = state.contexts.get(subject::split(subject).0);
    let highest = context.map_or(0, |context| context.highest_id);
    let highest = highest.max(state.floor_in(lineage).highest_id);
    // Clients read an id as a signed number.
    match highest < i32::MAX.cast_unsigned() {
        true => Ok(highest + 1),
        false => Err(Code::Store.because(
            "All ids are used up, since the highest one was imported: import further schemas with \
             free ids.",
        )),
    }
}

/// The usual GUID leaves the format out, and MD5 has known collisions. So it may be taken.
fn free_guid(state: &State, content: &Content) -> Guid {
    let mut guid = content.guid();
    while state.by_guid(guid).any(|other| other.content != *content) {
        guid = Md5::digest(guid).into();
    }
    guid
}
