//! Compares two values of a broker setting by how much data they keep from deletion.
//!
//! The catalog applies commands by these rules, so they can only change with a new feature level.

use std::collections::BTreeSet;

use super::setting::list_items;
use super::topic_settings::COMPACT;

/// The kind of a setting that decides about deletions. It says which of two values keeps more data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keeping {
    /// A higher limit keeps more. A negative number is no limit.
    Limit,
    /// A deadline for erasing data. Nothing may delay it, so here the shorter deadline wins a
    /// comparison.
    Deadline,
    /// `true` keeps more.
    Switch,
    /// A cleanup policy. `compact` and `delete` each remove records that the other keeps, so a
    /// policy with fewer items keeps more.
    Policy,
}

impl Keeping {
    /// The kind of the setting with this name. `None` if it doesn't decide about deletions.
    pub(crate) fn of(name: &str) -> Option<Keeping> {
        Some(match name {
            "log.retention.ms"
            | "log.retention.bytes"
            | "log.local.retention.ms"
            | "log.local.retention.bytes"
            | "log.cleaner.delete.retention.ms"
            | "log.cleaner.min.compaction.lag.ms"
            | "offsets.retention.minutes"
            | "producer.id.expiration.ms"
            | "transactional.id.expiration.ms"
            | "hutong.trash.ms"
            | "hutong.bucket.grace.ms" => Keeping::Limit,
            "log.cleaner.max.compaction.lag.ms" | "hutong.bucket.erase.ms" => Keeping::Deadline,
            "hutong.retention.hold" | "hutong.remote.storage.enable" | "hutong.backup.enable" => {
                Keeping::Switch
            }
            "log.cleanup.policy" => Keeping::Policy,
            _ => return None,
        })
    }

    /// Whether the value `one` keeps all that the value `other` keeps. Both must be valid.
    pub(crate) fn covers(self, one: &str, other: &str) -> bool {
        let number = |text: &str| text.parse::<u64>().unwrap_or(u64::MAX);
        let is_on = |text: &str| text.eq_ignore_ascii_case("true");
        match self {
            Keeping::Limit => number(one) >= number(other),
            Keeping::Deadline => number(one) <= number(other),
            Keeping::Switch => is_on(one) >= is_on(other),
            Keeping::Policy => items(one).is_subset(&items(other)),
        }
    }

    /// Whether `new` may safely replace `old`, which a user may have chosen on purpose. `new` must
    /// keep at least as much data, and must not end compaction, which erases values by a deadline.
    pub(crate) fn may_replace(self, new: &str, old: &str) -> bool {
        let compacts = |policy| self == Keeping::Policy && items(policy).contains(COMPACT);
        self.covers(new, old) && compacts(new) == compacts(old)
    }

    /// The value that keeps all that either value keeps.
    pub(crate) fn more(self, one: &str, other: &str) -> String {
        match (self.covers(one, other), self.covers(other, one)) {
            (true, _) => one.to_owned(),
            (_, true) => other.to_owned(),
            // Neither value covers the other, so they are the policies `compact` and `delete`. The
            // empty policy deletes nothing.
            _ => String::new(),
        }
    }
}

fn items(list: &str) -> BTreeSet<&str> {
    list_items(list).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_that_keeps_more_is_found_in_either_order() {
        for (name, one, other, more) in [
            ("log.retention.ms", "5000", "30000", "30000"),
            ("log.retention.ms", "-1", "9223372036854775807", "-1"),
            ("log.local.retention.bytes", "0", "-2", "-2"),
            ("log.cleaner.max.compaction.lag.ms", "10", "9", "9"),
            ("hutong.retention.hold", "false", "True", "True"),
            ("log.cleanup.policy", "compact,delete", "compact", "compact"),
            ("log.cleanup.policy", "delete", "compact", ""),
        ] {
            let keeping = Keeping::of(name).unwrap();
            assert_eq!([keeping.more(one, other), keeping.more(other, one)], [more; 2], "{name}");
        }
        assert!(Keeping::Policy.may_replace("compact", "compact,delete"));
        assert!(!Keeping::Policy.may_replace("delete", "compact,delete"));
    }
}
