//! Reads and writes *claims*: the objects `claims/OWNER-TIME-KIND-RANDOM`, which list the objects
//! that a cluster or a backup needs. A claim has a line with a checksum, followed by JSON. A claim
//! is never changed after it has been written.

use std::collections::BTreeMap;
use std::fmt;
use std::time::SystemTime;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::data_dir::random;
use hutong_bucket::{Bucket, Failure};
use hutong_core::journal::format::checksum;
use hutong_core::packs::claim_names::{ClaimKind, ClaimName};
use hutong_core::packs::claims::{ClaimReading, Claims, Halt, LastEntries, LiveObjects, Objects};
use hutong_core::packs::collector::owner_of;
use hutong_core::packs::{Name, Span};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::{Chain, LogIndex, Position, Term};

/// The JSON contents of a claim. Unknown fields are refused: a later release may list further
/// objects in them, so this release must not collect garbage then.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Claim {
    /// The packs and indexes that the cluster or the backup needs.
    spans: Vec<GroupSpan>,
    /// The number that each Raft group gives to its next object. Only the claim of a running
    /// cluster has these numbers.
    pub next: Option<BTreeMap<u32, u32>>,
    /// The files of a backup, by their paths within it.
    pub files: BTreeMap<String, StoredFile>,
    /// The description of a complete backup, as a backup in a directory has it in `backup.json`.
    pub contents: Option<serde_json::Value>,
    /// Whether a restore of the backup keeps every offset commit that the backup's journals have.
    #[serde(default)]
    pub has_all_progress: bool,
}

/// A range of consecutively numbered packs and indexes of one Raft group, as a claim lists it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(from = "SpanArray", into = "SpanArray")]
struct GroupSpan {
    group: RaftGroupId,
    span: Span,
}

/// The JSON array in which a claim stores a range of packs and indexes. It has the Raft group, the
/// owner and the token from their names, and their first and last number.
type SpanArray = (u32, u64, u64, u32, u32);

impl From<SpanArray> for GroupSpan {
    fn from((group, owner, token, first, last): SpanArray) -> GroupSpan {
        GroupSpan { group: RaftGroupId(group), span: Span { owner, token, first, last } }
    }
}

impl From<GroupSpan> for SpanArray {
    fn from(GroupSpan { group, span }: GroupSpan) -> SpanArray {
        (group.0, span.owner, span.token, span.first, span.last)
    }
}

/// A file of a backup, which the bucket stores as several objects, its *parts*. Bytes of the file
/// that no part covers are zeros.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StoredFile {
    pub bytes: u64,
    /// Identifies the node's dense file from which this file was copied, so that the next backup
    /// needn't upload the file again.
    pub origin: Option<String>,
    pub parts: Vec<FilePart>,
}

/// An object in the bucket that has a piece of a backup's file, from the byte `at` on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FilePart {
    pub at: u64,
    pub bytes: u64,
    pub name: String,
    pub sha256: String,
}

/// Gives the garbage collector in `core/packs` access to the claims in a real bucket.
pub struct ClaimsIn<'a>(pub &'a Bucket);

/// The time in milliseconds since 1970.
pub fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

/// Lists the claims of all clusters in a bucket, oldest first.
pub fn list(bucket: &Bucket) -> Result<Vec<ClaimName>> {
    let listed = bucket.list("claims")?.into_iter();
    let mut all = Vec::from_iter(
        listed.filter_map(|object| ClaimName::parse(&object.name, object.modified_ms)),
    );
    all.sort_by_key(|name| (name.time_ms(), name.made_at_ms));
    Ok(all)
}

/// Lists the packs, indexes and parts of backups in a bucket. Other objects are left out, so the
/// garbage collector never deletes them.
pub fn objects(bucket: &Bucket) -> Result<Objects> {
    let all = bucket.list("")?.into_iter().filter(|object| owner_of(&object.name).is_some());
    Ok(all.map(|object| (object.name, object.bytes)).collect())
}

/// Makes a unique name for a new claim, from the current time and a random number.
pub fn new_name(owner: u64, kind: ClaimKind) -> Result<ClaimName> {
    Ok(ClaimName::of(owner, now_ms(), kind, u64::from_ne_bytes(random()?)))
}

impl Claim {
    pub fn write(&self, bucket: &Bucket, name: &ClaimName) -> Result<()> {
        let json = serde_json::to_string(self)?;
        let text = format!("{:08x}\n{json}", checksum(json.as_bytes()));
        Ok(bucket.put(&name.object(), text.into())?)
    }

    pub fn read(bucket: &Bucket, name: &ClaimName) -> Result<Claim> {
        let name = name.object();
        let bytes = bucket.get(&name, None)?;
        // The first line has the checksum of the rest, as eight hex digits.
        let intact = bytes
            .split_at_checked(9)
            .filter(|(sum, json)| *sum == format!("{:08x}\n", checksum(json)).as_bytes());
        let (_, json) = intact
            .with_context(|| format!("{name} in {bucket} is damaged: put it back, or delete it"))?;
        serde_json::from_slice(json)
            .with_context(|| format!("{name} in {bucket} is of a later release"))
    }

    /// Adds packs and indexes of a Raft group to the claim, which protects them from deletion.
    pub fn hold(&mut self, group: RaftGroupId, spans: impl IntoIterator<Item = Span>) {
        self.spans.extend(spans.into_iter().map(|span| GroupSpan { group, span }));
    }

    /// Whether this claim holds any pack or index.
    pub fn has_packs(&self) -> bool {
        !self.spans.is_empty()
    }

    /// The names of the packs and indexes that this claim holds.
    pub fn packs(&self) -> impl Iterator<Item = Name> {
        self.spans.iter().flat_map(|held| held.span.names(held.group))
    }

    /// The packs and indexes of this claim that are absent from a listing of a bucket.
    pub fn missing_packs(&self, objects: &Objects) -> impl Iterator<Item = Name> {
        self.packs().filter(|name| !objects.contains_key(&name.to_string()))
    }

    /// The last journal entry of each group, if this is the claim of a complete backup.
    pub fn last_entries(&self) -> LastEntries {
        let groups = self.contents.iter().filter_map(|contents| contents["groups"].as_object());
        let last_entries = groups.flatten().filter_map(|(group, held)| {
            let field = |name: &str| held["last"][name].as_u64();
            let last = Chain {
                index: LogIndex(field("index")?),
                term: Term(field("term")?),
                crc: field("crc")?.try_into().ok()?,
                end: Position(field("end")?),
            };
            Some((RaftGroupId(group.parse().ok()?), last))
        });
        last_entries.collect()
    }

    /// Keeps only the contents by which `core/packs` decides which objects may be deleted.
    pub fn into_live_objects(self) -> LiveObjects {
        let spans = self.spans.iter().map(|held| (held.group, held.span)).collect();
        let last_entries = self.last_entries();
        let by_group = |(group, next)| (RaftGroupId(group), next);
        let parts = self.files.into_values().flat_map(|file| file.parts);
        LiveObjects {
            spans,
            next: self.next.map(|next| next.into_iter().map(by_group).collect()),
            parts: parts.map(|part| (part.name, part.bytes)).collect(),
            last_entries,
        }
    }

    /// The parts of all files of the backup that this claim describes.
    pub fn parts(&self) -> impl Iterator<Item = &FilePart> {
        self.files.values().flat_map(|file| &file.parts)
    }
}

pub(crate) fn halt(error: impl fmt::Display) -> Halt {
    Halt(format!("{error:#}"))
}

impl Claims for ClaimsIn<'_> {
    fn list(&mut self) -> Result<Vec<ClaimName>, Halt> {
        list(self.0).map_err(halt)
    }

    fn try_read(&mut self, name: &ClaimName) -> Result<ClaimReading, Halt> {
        let error = match Claim::read(self.0, name) {
            Ok(claim) => return Ok(ClaimReading::Held(claim.into_live_objects())),
            Err(error) => error,
        };
        match error.downcast_ref() {
            Some(Failure::Missing(_)) => Ok(ClaimReading::Gone),
            Some(Failure::Away(_) | Failure::Busy(_)) => Err(halt(error)),
            Some(Failure::Refused(_)) | None => Ok(ClaimReading::Unreadable(format!("{error:#}"))),
        }
    }

    fn note_split(&mut self, owner: u64) -> Result<(), Halt> {
        let name = new_name(owner, ClaimKind::Split).map_err(halt)?;
        Claim::default().write(self.0, &name).map_err(halt)
    }

    fn delete(&mut self, object: &str) -> Result<(), Halt> {
        self.0.delete(object).map_err(halt)
    }
}

impl fmt::Display for ClaimsIn<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
