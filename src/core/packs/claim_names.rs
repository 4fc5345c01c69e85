//! The names of claims, `claims/OWNER-TIME-KIND-RANDOM`, and what they tell of a bucket's owners.

use std::collections::{BTreeMap, BTreeSet};

/// An owner that has written a claim within this time may still run.
pub const ALIVE_MS: i64 = 3_600_000;

/// Who has written a claim, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimKind {
    /// A running cluster. It holds all that the cluster may still add.
    Cluster,
    /// A backup that a command is making.
    Begun,
    /// A backup that the cluster is making.
    Attempt,
    /// A backup that a command has made.
    Backup,
    /// A backup that the cluster has made.
    Automatic,
    /// Its owner has taken over the one that stands in the place of RANDOM.
    Adoption,
    /// Two clusters have its owner. Neither deletes anything, until one adopts itself.
    Split,
    /// A later release has written it. It holds its objects, and never expires.
    Unknown,
}

const WORDS: [(ClaimKind, &str); 7] = [
    (ClaimKind::Cluster, "cluster"),
    (ClaimKind::Begun, "begun"),
    (ClaimKind::Attempt, "attempt"),
    (ClaimKind::Backup, "backup"),
    (ClaimKind::Automatic, "automatic"),
    (ClaimKind::Adoption, "adoption"),
    (ClaimKind::Split, "split"),
];

/// A claim as the bucket lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimName {
    /// Without the folder.
    pub text: String,
    pub owner: u64,
    /// When it was made by its writer's clock, and stored by the bucket's.
    pub made_at_ms: i64,
    pub stored_at_ms: i64,
    pub kind: ClaimKind,
    pub random: u64,
}

fn text_of(owner: u64, made_at_ms: i64, kind: &str, random: u64) -> String {
    format!("{owner:016x}-{made_at_ms}-{kind}-{random:016x}")
}

impl ClaimName {
    /// The name with these parts.
    pub fn of(owner: u64, made_at_ms: i64, kind: ClaimKind, random: u64) -> ClaimName {
        let word =
            WORDS.iter().find(|(known, _)| *known == kind).map_or("unknown", |(_, word)| word);
        let text = text_of(owner, made_at_ms, word, random);
        ClaimName { text, owner, made_at_ms, stored_at_ms: made_at_ms, kind, random }
    }

    /// Reads the name of an object, if it is exactly that of a claim.
    pub fn parse(object: &str, stored_at_ms: i64) -> Option<ClaimName> {
        let listed = object.strip_prefix("claims/")?;
        let [owner, time, word, random] = Vec::from_iter(listed.split('-'))[..] else {
            return None;
        };
        let hex = |digits| u64::from_str_radix(digits, 16).ok();
        let (owner, made_at_ms, random) = (hex(owner)?, time.parse().ok()?, hex(random)?);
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

    /// When it was made. Its writer's clock may have been ahead, and a copy of a bucket has late
    /// dates, so this is the earlier of both times.
    pub fn time_ms(&self) -> i64 {
        self.made_at_ms.min(self.stored_at_ms)
    }

    pub fn object(&self) -> String {
        format!("claims/{}", self.text)
    }

    pub fn is_backup(&self) -> bool {
        matches!(self.kind, ClaimKind::Backup | ClaimKind::Automatic)
    }

    /// Whether it shows that this is the bucket of its owner, and no other place for its backups.
    pub fn is_home(&self) -> bool {
        self.kind == ClaimKind::Cluster || self.adopts(self.owner)
    }

    fn adopts(&self, owner: u64) -> bool {
        self.kind == ClaimKind::Adoption && self.random == owner
    }

    /// Where the parts of a begun backup go.
    pub fn folder(&self) -> String {
        format!("{:016x}/files/{:016x}/", self.owner, self.random)
    }
}

/// An owner and all that it has taken over.
pub fn family(all: &[ClaimName], owner: u64) -> BTreeSet<u64> {
    let mut family = BTreeSet::from([owner]);
    while let Some(name) = all.iter().find(|it| {
        it.kind == ClaimKind::Adoption && family.contains(&it.owner) && !family.contains(&it.random)
    }) {
        family.insert(name.random);
    }
    family
}

/// The claims of an owner since an operator last said that only one cluster has it.
pub fn since_adoption(all: &[ClaimName], owner: u64) -> impl Iterator<Item = &ClaimName> {
    let own = all.iter().filter(move |it| it.owner == owner);
    let since = own.clone().filter(|it| it.adopts(owner)).map(|it| it.stored_at_ms).max();
    own.filter(move |it| Some(it.stored_at_ms) > since)
}

/// Whether two clusters are known to share this owner, and no operator has resolved that since.
pub fn is_split(all: &[ClaimName], owner: u64) -> bool {
    since_adoption(all, owner).any(|name| name.kind == ClaimKind::Split)
}

/// The other owners that have stopped writing claims, and that nobody has taken over.
pub fn silent_owners(all: &[ClaimName], owner: u64) -> Vec<u64> {
    let mut last = BTreeMap::<u64, i64>::new();
    for name in all {
        let at = last.entry(name.owner).or_default();
        *at = name.stored_at_ms.max(*at);
    }
    let own = last.get(&owner).copied().unwrap_or_default();
    let is_adopted = |other| all.iter().any(|it| it.adopts(other) && it.owner != other);
    last.retain(|other, at| own - *at >= ALIVE_MS && !is_adopted(*other));
    last.into_keys().collect()
}
