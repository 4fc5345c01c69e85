//! Notices that this node's catalog stays behind that of another node.
//!
//! Such a node would accept records for deleted topics, and let deleted users log in. So it stops
//! serving clients, as a fenced broker does in Kafka. Only gossip about a newer catalog has that
//! effect, and never silence, so produce and fetch keep working while group 0 is unavailable.

use std::time::Duration;

use crate::shard::boundary::gossip::{CatalogMark, Staleness};
use hutong_protocol::model::time::Time;

/// How long a node may lack a change of the catalog of which it has heard, before it stops serving
/// clients. If it lacks two changes, the wait for the second only begins when the first has
/// arrived. So a node may serve with an old catalog for twice this time, which must be well below
/// ten seconds.
const LAG_MAX: Duration = Duration::from_secs(4);
/// After this node has lacked a change of the catalog for this long, it asks a majority whether the
/// change exists. The node that has reported the change may have kept entries that the cluster has
/// lost. One such node must not make all the others stop serving.
const DOUBT_AFTER: Duration = Duration::from_secs(1);

/// The changes that this node's catalog lacks.
#[derive(Debug, Default)]
pub(crate) struct CatalogLag {
    lacking: Option<Lacking>,
}

#[derive(Debug)]
struct Lacking {
    /// The first catalog version that this node lacks. `since` is when it heard of that version.
    version: u64,
    since: Time,
    /// The newest catalog of which this node has heard, and when it first heard of it.
    newest: CatalogMark,
    newest_since: Time,
}

impl CatalogLag {
    /// Notes the version of another node's catalog that is newer than this node's.
    pub fn hear(&mut self, mark: CatalogMark, now: Time) {
        let first = Lacking { version: mark.version, since: now, newest: mark, newest_since: now };
        let lacking = self.lacking.get_or_insert(first);
        if mark.version > lacking.newest.version {
            lacking.newest = mark;
            lacking.newest_since = now;
        }
    }

    /// Handles a majority's confirmation that this node has all that was committed before `as_of`.
    /// Earlier reports of a newer catalog are then dismissed.
    pub fn on_confirmed(&mut self, as_of: Time) {
        self.lacking.take_if(|lacking| lacking.newest_since < as_of);
    }

    /// Whether this node has lacked a change for so long that a majority should be asked whether
    /// the change exists.
    pub fn has_doubt(&self, now: Time) -> bool {
        self.lacking.as_ref().is_some_and(|lacking| now.since(lacking.since) >= DOUBT_AFTER)
    }

    /// Judges whether this node's catalog, which has the versions `own`, is out of date. A node
    /// that is starting passes `None`.
    pub fn judge(&mut self, own: Option<CatalogMark>, now: Time) -> Staleness {
        let has = |version| own.is_some_and(|own| own.version >= version);
        self.lacking.take_if(|lacking| has(lacking.newest.version));
        let Some(lacking) = &mut self.lacking else { return Staleness::Current };
        // A node that is out of date only becomes current again when it has every change of which
        // it has heard.
        if now.since(lacking.since) < LAG_MAX {
            if has(lacking.version) {
                lacking.version = lacking.newest.version;
                lacking.since = lacking.newest_since;
            }
            Staleness::Current
        } else if own.is_some_and(|own| own.access_version != lacking.newest.access_version) {
            Staleness::RightsOutOfDate
        } else {
            Staleness::OutOfDate
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(version: u64) -> CatalogMark {
        CatalogMark { version, access_version: 0 }
    }

    fn at(second: u64) -> Time {
        Time(0) + Duration::from_secs(second)
    }

    #[test]
    fn under_steady_changes_only_a_long_lag_counts() {
        for (seconds, expected) in [(2, Staleness::Current), (6, Staleness::OutOfDate)] {
            let mut lag = CatalogLag::default();
            for second in 10..40 {
                lag.hear(mark(second), at(second));
                let found = lag.judge(Some(mark(second - seconds)), at(second));
                assert!(second < 14 || found == expected, "{found:?} at {second}");
            }
            assert_eq!(lag.judge(Some(mark(39)), at(40)), Staleness::Current);
        }
    }

    #[test]
    fn only_a_later_confirmation_overrules_another_node() {
        let mut lag = CatalogLag::default();
        lag.hear(mark(9), at(1));
        lag.on_confirmed(at(0));
        assert_eq!(lag.judge(Some(mark(5)), at(60)), Staleness::OutOfDate);
        lag.on_confirmed(at(2));
        assert_eq!(lag.judge(Some(mark(5)), at(60)), Staleness::Current);
    }
}
