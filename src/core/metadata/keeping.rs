//! Compares two values of a broker setting by how much they keep.
//!
//! The catalog applies commands by these rules, so they can only change with a new level.

use std::collections::BTreeSet;

use super::setting::list_items;
use super::topic_settings::COMPACT;

/// Which values of a setting keep more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keeping {
    /// A higher limit keeps more. A negative number is no limit.
    Limit,
    /// A deadline for erasing. Nothing may delay it, so the earlier one takes the place of the
    /// value that keeps more.
    Deadline,
    /// `true` keeps more.
    Switch,
    /// A cleanup policy. Each of its items deletes records that the other item keeps.
    Policy,
}

impl Keeping {
    /// `None` if the setting doesn't decide about deletions.
    pub(super) fn of(name: &str) -> Option<Keeping> {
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
    pub(super) fn covers(self, one: &str, other: &str) -> bool {
        let number = |text: &str| text.parse::<u64>().unwrap_or(u64::MAX);
        let is_on = |text: &str| text.eq_ignore_ascii_case("true");
        match self {
            Keeping::Limit => number(one) >= number(other),
            Keeping::Deadline => number(one) <= number(other),
            Keeping::Switch => is_on(one) >= is_on(other),
            Keeping::Policy => items(one).is_subset(&items(other)),
        }
    }

    /// Whether `new` is safe in the place of a value that somebody may have chosen. It must keep
    /// as much, and must not end compaction, which erases values by a deadline.
    pub(super) fn may_replace(self, new: &str, old: &str) -> bool {
        let compacts = |policy| self == Keeping::Policy && items(policy).contains(COMPACT);
        self.covers(new, old) && compacts(new) == compacts(old)
    }

    /// The value that keeps all that either value keeps.
    pub(super) fn more(self, one: &str, other: &str) -> String {
        match (self.covers(one, other), self.covers(other, one)) {
            (true, _) => one.to_owned(),
            (_, true) => other.to_owned(),
            // These are the policies `compact` and `delete`. The empty policy deletes nothing.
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
