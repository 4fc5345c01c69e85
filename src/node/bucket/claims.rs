//! Claims: the objects `claims/OWNER-TIME-KIND-RANDOM`, which say what a cluster or a backup needs.
//! Each is a line with a checksum, and JSON. None is ever changed.

use std::collections::BTreeMap;
use std::fmt;
use std::time::SystemTime;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::data_dir::random;
use hutong_bucket::{Bucket, Failure};
use hutong_core::journal::format::checksum;
use hutong_core::packs::claim_names::{ClaimKind, ClaimName};
use hutong_core::packs::claims::{Claims, Halt, Holdings, LastEntries, Objects, Reading};
use hutong_core::packs::collector::owner_of;
use hutong_core::packs::{Name, Span};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::{Chain, LogIndex, Position, Term};

/// The objects of a claim. A later release may add fields, and this one then deletes nothing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Claim {
    /// The packs and indexes: group, owner, token, first number and last.
    spans: Vec<(u32, u64, u64, u32, u32)>,
    /// For a cluster that runs, the next number of each group.
    pub next: Option<BTreeMap<u32, u32>>,
    /// The files of a backup, by their paths within it.
    pub files: BTreeMap<String, StoredFile>,
    /// Its `backup.json`.
    pub contents: Option<serde_json::Value>,
    /// Whether a backup has all commits of consumers up to the ends of its journals.
    #[serde(default)]
    pub has_all_progress: bool,
}

/// A file of a backup. It has zeros where it has no part.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StoredFile {
    pub bytes: u64,
    /// Identifies the dense file that it was made from.
    pub origin: Option<String>,
    pub parts: Vec<Part>,
}

/// An object with the bytes of a file from `at` on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Part {
    pub at: u64,
    pub bytes: u64,
    pub name: String,
    pub sha256: String,
}

/// The claims in a real bucket, for the decisions of `core/packs`.
pub struct ClaimsIn<'a>(pub &'a Bucket);

/// The time in milliseconds since 1970.
pub fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

/// The claims of all owners, oldest first.
pub fn list(bucket: &Bucket) -> Result<Vec<ClaimName>> {
    let listed = bucket.list("claims")?.into_iter();
    let mut all =
        Vec::from_iter(listed.filter_map(|it| ClaimName::parse(&it.name, it.modified_ms)));
    all.sort_by_key(|name| (name.time_ms(), name.made_at_ms));
    Ok(all)
}

/// Lists the packs, indexes and parts. Whatever else lies in the bucket is left alone.
pub fn objects(bucket: &Bucket) -> Result<Objects> {
    let all = bucket.list("")?.into_iter().filter(|it| owner_of(&it.name).is_some());
    Ok(all.map(|it| (it.name, it.bytes)).collect())
}

/// A name that was never used.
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
        let (name, bytes) = (name.object(), bucket.get(&name.object(), None)?);
        let parts = bytes
            .split_at_checked(9)
            .filter(|(sum, json)| *sum == format!("{:08x}\n", checksum(json)).as_bytes());
        let (_, json) = parts
            .with_context(|| format!("{name} in {bucket} is damaged: put it back, or delete it"))?;
        serde_json::from_slice(json)
            .with_context(|| format!("{name} in {bucket} is of a later release"))
    }

    /// Holds these objects of a group.
    pub fn hold(&mut self, group: RaftGroupId, spans: impl IntoIterator<Item = Span>) {
        self.spans
            .extend(spans.into_iter().map(|it| (group.0, it.owner, it.token, it.first, it.last)));
    }

    /// The spans of packs and indexes that this claim holds, each with its Raft group.
    fn spans(&self) -> impl Iterator<Item = (RaftGroupId, Span)> {
        self.spans.iter().map(|&(group, owner, token, first, last)| {
            (RaftGroupId(group), Span { owner, token, first, last })
        })
    }

    /// Whether this claim holds any pack or index.
    pub fn has_packs(&self) -> bool {
        !self.spans.is_empty()
    }

    /// The names of the packs and indexes that this claim holds.
    pub fn packs(&self) -> impl Iterator<Item = Name> {
        self.spans().flat_map(|(group, span)| span.names(group))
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
    pub fn into_holdings(self) -> Holdings {
        let spans = self.spans().collect();
        let last_entries = self.last_entries();
        let by_group = |(group, next)| (RaftGroupId(group), next);
        let parts = self.files.into_values().flat_map(|file| file.parts);
        Holdings {
            spans,
            next: self.next.map(|next| next.into_iter().map(by_group).collect()),
            parts: parts.map(|part| (part.name, part.bytes)).collect(),
            last_entries,
        }
    }

    /// The parts of its files.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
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

    fn look_at(&mut self, name: &ClaimName) -> Result<Reading, Halt> {
        Claim::read(self.0, name).map(|claim| Reading::Held(claim.into_holdings())).or_else(
            |error| match error.downcast_ref() {
                Some(Failure::Missing(_)) => Ok(Reading::Gone),
                Some(Failure::Away(_) | Failure::Busy(_)) => Err(halt(error)),
                Some(Failure::Refused(_)) | None => Ok(Reading::Unreadable(format!("{error:#}"))),
            },
        )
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
