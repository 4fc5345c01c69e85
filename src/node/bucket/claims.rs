//! Claims: the objects `claims/OWNER-TIME-KIND-RANDOM`, which say what a cluster or a backup needs.
//! Each is a line with a checksum, and JSON. None is ever changed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::data_dir::random;
use hutong_bucket::Bucket;
use hutong_core::journal::format::checksum;
use hutong_core::packs::claims::Held;
use hutong_core::packs::{Name, Span};
use hutong_protocol::model::ids::RaftGroupId;

/// The kinds of claims. That of a running cluster holds all that it may still add.
pub const CLUSTER: &str = "cluster";
/// A backup that a command is making, and one that the cluster is.
pub const BEGUN: &str = "begun";
pub const ATTEMPT: &str = "attempt";
/// A backup that a command has made, and one that the cluster has.
pub const BACKUP: &str = "backup";
pub const AUTOMATIC: &str = "automatic";
/// Its owner has taken over the one that stands in the place of RANDOM.
pub const ADOPTION: &str = "adoption";
/// Two clusters were found to have its owner. Neither deletes anything, until one adopts itself.
pub const SPLIT: &str = "split";

/// An owner that has written a claim within this time may still run.
pub const ALIVE_MS: i64 = 3_600_000;

/// The packs, indexes and parts in a bucket, with their sizes.
pub type Objects = BTreeMap<String, u64>;

/// A claim as the bucket lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimName {
    /// Without the folder.
    pub text: String,
    pub owner: u64,
    /// When it was made by its writer's clock, and stored by the bucket's.
    pub made_at_ms: i64,
    pub stored_at_ms: i64,
    pub kind: String,
    pub random: u64,
}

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

/// The sum of some claims.
#[derive(Debug, Default)]
pub struct Needs {
    packs: Held,
    parts: BTreeSet<String>,
    /// The folders of the backups that are being made.
    folders: Vec<String>,
}

/// The time in milliseconds since 1970.
pub fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

/// The claims of all owners, oldest first.
pub fn list(bucket: &Bucket) -> Result<Vec<ClaimName>> {
    let listed = bucket.list("claims")?.into_iter();
    let mut all = Vec::from_iter(listed.filter_map(|it| {
        let text = it.name.strip_prefix("claims/")?;
        let [owner, time, kind, random] = Vec::from_iter(text.split('-'))[..] else { return None };
        let hex = |digits| u64::from_str_radix(digits, 16).ok();
        let name = ClaimName::of(hex(owner)?, time.parse().ok()?, kind, hex(random)?);
        (name.text == text).then_some(ClaimName { stored_at_ms: it.modified_ms, ..name })
    }));
    all.sort_by_key(|name| name.made_at_ms);
    Ok(all)
}

/// An owner and all that it has taken over.
pub fn family(all: &[ClaimName], owner: u64) -> BTreeSet<u64> {
    let mut family = BTreeSet::from([owner]);
    while let Some(name) = all.iter().find(|it| {
        it.kind == ADOPTION && family.contains(&it.owner) && !family.contains(&it.random)
    }) {
        family.insert(name.random);
    }
    family
}

/// The claims of an owner since an operator last said that only one cluster has it.
pub(crate) fn since_adoption(all: &[ClaimName], owner: u64) -> impl Iterator<Item = &ClaimName> {
    let own = all.iter().filter(move |it| it.owner == owner);
    let adoptions = own.clone().filter(|it| it.kind == ADOPTION && it.random == owner);
    let since = adoptions.map(|it| it.stored_at_ms).max();
    own.filter(move |it| Some(it.stored_at_ms) > since)
}

/// The other owners that have stopped writing claims, and that nobody has taken over.
pub(crate) fn silent_owners(all: &[ClaimName], owner: u64) -> Vec<u64> {
    let mut last = BTreeMap::<u64, i64>::new();
    for name in all {
        let at = last.entry(name.owner).or_default();
        *at = name.stored_at_ms.max(*at);
    }
    let own = last.get(&owner).copied().unwrap_or_default();
    let is_adopted = |other| all.iter().any(|it| it.kind == ADOPTION && it.random == other);
    last.retain(|other, at| own - *at >= ALIVE_MS && !is_adopted(*other));
    last.into_keys().collect()
}

impl ClaimName {
    /// The name with these parts.
    pub fn of(owner: u64, made_at_ms: i64, kind: &str, random: u64) -> ClaimName {
        let (text, kind) = (format!("{owner:016x}-{made_at_ms}-{kind}-{random:016x}"), kind.into());
        ClaimName { text, owner, made_at_ms, stored_at_ms: 0, kind, random }
    }

    /// A name that was never used.
    pub fn new(owner: u64, kind: &str) -> Result<ClaimName> {
        Ok(ClaimName::of(owner, now_ms(), kind, u64::from_ne_bytes(random()?)))
    }

    pub fn object(&self) -> String {
        format!("claims/{}", self.text)
    }

    pub fn is_backup(&self) -> bool {
        self.kind == BACKUP || self.kind == AUTOMATIC
    }

    /// Whether it shows that this is the bucket of its owner, and no other place for its backups.
    pub fn is_home(&self) -> bool {
        self.kind == CLUSTER || (self.kind == ADOPTION && self.random == self.owner)
    }

    /// Where the parts of a begun backup go.
    pub fn folder(&self) -> String {
        format!("{:016x}/files/{:016x}/", self.owner, self.random)
    }

    pub fn write(&self, bucket: &Bucket, claim: &Claim) -> Result<()> {
        let json = serde_json::to_string(claim)?;
        Ok(bucket
            .put(&self.object(), format!("{:08x}\n{json}", checksum(json.as_bytes())).into())?)
    }

    pub fn read(&self, bucket: &Bucket) -> Result<Claim> {
        let (name, bytes) = (self.object(), bucket.get(&self.object(), None)?);
        let parts = bytes
            .split_at_checked(9)
            .filter(|(sum, json)| *sum == format!("{:08x}\n", checksum(json)).as_bytes());
        let (_, json) = parts
            .with_context(|| format!("{name} in {bucket} is damaged: put it back, or delete it"))?;
        serde_json::from_slice(json)
            .with_context(|| format!("{name} in {bucket} is of a later release"))
    }
}

impl Claim {
    /// Holds these objects of a group.
    pub fn hold(&mut self, group: RaftGroupId, spans: impl IntoIterator<Item = Span>) {
        self.spans
            .extend(spans.into_iter().map(|it| (group.0, it.owner, it.token, it.first, it.last)));
    }

    fn spans(&self) -> impl Iterator<Item = (RaftGroupId, Span)> {
        self.spans.iter().map(|&(group, owner, token, first, last)| {
            (RaftGroupId(group), Span { owner, token, first, last })
        })
    }

    /// Whether both have another object under the same number, which no single history does.
    pub(crate) fn contradicts(&self, other: &Claim) -> bool {
        let ends = BTreeMap::from_iter(other.spans().map(|(group, it)| ((group, it.last), it)));
        self.spans().any(|(group, own)| {
            let later = ends.range((group, own.first)..=(group, u32::MAX)).map(|(_, it)| it);
            let mut same_numbers = later.take_while(|it| it.first <= own.last);
            same_numbers.any(|it| (it.owner, it.token) != (own.owner, own.token))
        })
    }

    /// Whether its cluster has numbered more objects in some group than the other one.
    pub(crate) fn is_ahead_of(&self, other: &Claim) -> bool {
        let known = |group| other.next.as_ref().and_then(|it| it.get(group)).copied();
        self.next.iter().flatten().any(|(group, next)| *next > known(group).unwrap_or(0))
    }

    /// Its packs and indexes.
    pub fn packs(&self) -> impl Iterator<Item = Name> {
        self.spans().flat_map(|(group, span)| span.names(group))
    }

    /// Those that a bucket lacks.
    pub fn missing_packs<'a>(&'a self, objects: &'a Objects) -> impl Iterator<Item = Name> + 'a {
        self.packs().filter(|name| !objects.contains_key(&name.to_string()))
    }

    /// The parts of its files.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        self.files.values().flat_map(|file| &file.parts)
    }
}

impl Needs {
    pub fn add(&mut self, name: &ClaimName, claim: &Claim) {
        claim.spans().for_each(|(group, span)| self.packs.add(group, span));
        if let Some(next) = &claim.next {
            self.packs.add_future(
                name.owner,
                &next.iter().map(|(it, next)| (RaftGroupId(*it), *next)).collect(),
            );
        }
        self.parts.extend(claim.parts().map(|part| part.name.clone()));
        self.folders.extend(matches!(&*name.kind, BEGUN | ATTEMPT).then(|| name.folder()));
    }

    /// Whether an object must stay.
    pub fn has(&self, object: &str) -> bool {
        match Name::parse(object) {
            Some(name) => self.packs.has(name),
            None => {
                self.parts.contains(object) || self.folders.iter().any(|it| object.starts_with(it))
            }
        }
    }
}
