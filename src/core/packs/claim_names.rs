//! The names of claims, `claims/OWNER-TIME-KIND-RANDOM`, and what they tell about a bucket's
//! owners.
//!
//! A *claim* is an object that lists the objects that a cluster or a backup needs. An *owner* is
//! the random number that identifies a cluster. An owner *adopts* another one when an operator lets
//! it take over the other's objects. An owner's *family* is itself and all that it has adopted.

use std::collections::{BTreeMap, BTreeSet};

/// A cluster whose last claim in the bucket is younger than this many milliseconds may still be
/// running.
pub const ALIVE_MS: i64 = 3_600_000;

/// The purpose of a claim, which decides how long the garbage collector keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimKind {
    /// The claim of a running cluster. It holds the cluster's live objects, and all objects that
    /// the cluster may still upload.
    Cluster,
    /// A manual backup that is still in progress.
    Begun,
    /// An automatic backup that is still in progress.
    Attempt,
    /// A complete manual backup, made by `hutong cluster backup`.
    Backup,
    /// A complete automatic backup, made by the cluster itself.
    Automatic,
    /// Records that the claim's owner has taken over the objects of another owner. The last part of
    /// the claim's name is that other owner, instead of a random number.
    Adoption,
    /// Records that two clusters use the same owner, because one runs on a copy of the other's data
    /// directories. Neither deletes anything until an operator lets that owner adopt itself.
    Split,
    /// A kind of claim that only a later release knows. Such a claim never expires, and its objects
    /// are kept.
    Unknown,
}

/// The word that stands for each kind in the name of a claim.
const WORDS: [(ClaimKind, &str); 7] = [
    (ClaimKind::Cluster, "cluster"),
    (ClaimKind::Begun, "begun"),
    (ClaimKind::Attempt, "attempt"),
    (ClaimKind::Backup, "backup"),
    (ClaimKind::Automatic, "automatic"),
    (ClaimKind::Adoption, "adoption"),
    (ClaimKind::Split, "split"),
];

/// The facts about a claim that a listing of the bucket shows, without reading the claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimName {
    /// The name of the claim's object, without the folder `claims/`.
    pub text: String,
    pub owner: u64,
    /// When the claim was made, in milliseconds since 1970 by the clock of its writer.
    pub made_at_ms: i64,
    /// When the claim was stored, in milliseconds since 1970 by the clock of the bucket.
    pub stored_at_ms: i64,
    pub kind: ClaimKind,
    /// A random number that makes the name unique. In an adoption, this is the adopted owner.
    pub random: u64,
}

fn text_of(owner: u64, made_at_ms: i64, kind: &str, random: u64) -> String {
    format!("{owner:016x}-{made_at_ms}-{kind}-{random:016x}")
}

impl ClaimName {
    /// Builds the name of a claim that is about to be written.
    pub fn of(owner: u64, made_at_ms: i64, kind: ClaimKind, random: u64) -> ClaimName {
        let word =
            WORDS.iter().find(|(known, _)| *known == kind).map_or("unknown", |(_, word)| word);
        let text = text_of(owner, made_at_ms, word, random);
        ClaimName { text, owner, made_at_ms, stored_at_ms: made_at_ms, kind, random }
    }

    /// Parses the name of an object. Returns `None` unless it is exactly the name of a claim.
    pub fn parse(object: &str, stored_at_ms: i64) -> Option<ClaimName> {
        let listed = object.strip_prefix("claims/")?;
        let [owner, time, word, random] = Vec::from_iter(listed.split('-'))[..] else {
            return None;
        };
        let hex = |digits| u64::from_str_radix(digits, 16).ok();
        let owner = hex(owner)?;
        let made_at_ms = time.parse().ok()?;
        let random = hex(random)?;
        let kind = WORDS
            .iter()
            .find(|(_, known)| *known == word)
            .map_or(ClaimKind::Unknown, |(kind, _)| *kind);
        let text = text_of(owner, made_at_ms, word, random);
        (text == listed).then_some(ClaimName {
            text,
            owner,
            made_at_ms,
            stored_at_ms,
            kind,
            random,
        })
    }

    /// The date of the claim: the earlier of the writer's time and the bucket's time. The writer's
    /// clock may have been ahead, and a copy of a bucket gives its objects later dates.
    pub fn time_ms(&self) -> i64 {
        self.made_at_ms.min(self.stored_at_ms)
    }

    /// The full name of the claim's object in the bucket.
    pub fn object(&self) -> String {
        format!("claims/{}", self.text)
    }

    /// Whether the claim stands for a complete backup, manual or automatic.
    pub fn is_backup(&self) -> bool {
        matches!(self.kind, ClaimKind::Backup | ClaimKind::Automatic)
    }

    /// Whether the claim shows that its owner uses this bucket for tiered storage. Other buckets
    /// only get the owner's manual backups.
    pub fn is_home(&self) -> bool {
        self.kind == ClaimKind::Cluster || self.adopts(self.owner)
    }

    fn adopts(&self, owner: u64) -> bool {
        self.kind == ClaimKind::Adoption && self.random == owner
    }

    /// The folder into which the backup with this claim uploads the parts of its files.
    pub fn folder(&self) -> String {
        format!("{:016x}/files/{:016x}/", self.owner, self.random)
    }
}

/// An owner together with all owners that it has adopted, directly or through other adoptions.
pub fn family(all: &[ClaimName], owner: u64) -> BTreeSet<u64> {
    let mut family = BTreeSet::from([owner]);
    let adoptions = all.iter().filter(|name| name.kind == ClaimKind::Adoption);
    while let Some(adoption) = adoptions
        .clone()
        .find(|adoption| family.contains(&adoption.owner) && !family.contains(&adoption.random))
    {
        family.insert(adoption.random);
    }
    family
}

/// The claims that an owner has written since it last adopted itself. By that adoption, an operator
/// says that only one cluster uses the owner from then on.
pub fn since_adoption(all: &[ClaimName], owner: u64) -> impl Iterator<Item = &ClaimName> {
    let own = all.iter().filter(move |name| name.owner == owner);
    let since = own.clone().filter(|name| name.adopts(owner)).map(|name| name.stored_at_ms).max();
    own.filter(move |name| Some(name.stored_at_ms) > since)
}

/// Whether two clusters are known to share this owner, and no operator has resolved that since.
pub fn is_split(all: &[ClaimName], owner: u64) -> bool {
    since_adoption(all, owner).any(|name| name.kind == ClaimKind::Split)
}

/// The other owners whose last claim is at least an hour older than this owner's, and that no owner
/// has adopted.
pub fn silent_owners(all: &[ClaimName], owner: u64) -> Vec<u64> {
    let mut last_claim_ms = BTreeMap::<u64, i64>::new();
    for name in all {
        let last_ms = last_claim_ms.entry(name.owner).or_default();
        *last_ms = name.stored_at_ms.max(*last_ms);
    }
    let own_ms = last_claim_ms.get(&owner).copied().unwrap_or_default();
    let is_adopted = |other| all.iter().any(|name| name.adopts(other) && name.owner != other);
    last_claim_ms.retain(|other, last_ms| own_ms - *last_ms >= ALIVE_MS && !is_adopted(*other));
    last_claim_ms.into_keys().collect()
}
