//! Checks that nodes act on the passwords, rights and quotas that were set, and on no others.
//!
//! - A value that was never set is never seen.
//! - A process that has acknowledged a change never shows the value before it, on any shard.
//! - During the audits, that holds for all nodes, and they all show the same value. Until then,
//!   another node's catalog may be behind.
//!
//! Changes are made one after the other. One that wasn't acknowledged may take effect at any time
//! before the audits, even after a later one.

use std::collections::BTreeMap;

/// Something in the catalog that has a number as its value. 0 means that it isn't there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fact {
    /// 1 if ACLs are on.
    Authorizer,
    /// The password of this user.
    Password(&'static str),
    /// 1 if this user may describe the guarded topic.
    Right(&'static str),
    /// The quota of this user.
    Quota(&'static str),
}

/// A node, and the number of one of its processes.
pub type Process = (usize, u64);

/// Who shows a value.
#[derive(Clone, Copy, Debug)]
pub enum Witness {
    /// A process in a cluster. It only has to know what it has acknowledged itself.
    Member(Process),
    /// The only node.
    Alone,
    /// Any node during an audit.
    Audited,
}

#[derive(Debug)]
struct Change {
    value: u64,
    acknowledged_by: Option<Process>,
}

/// All changes so far.
#[derive(Debug, Default)]
pub struct Access {
    changes: BTreeMap<Fact, Vec<Change>>,
    audited: BTreeMap<Fact, u64>,
}

impl Access {
    /// A change is sent.
    pub fn sent(&mut self, fact: Fact, value: u64) {
        self.changes.entry(fact).or_default().push(Change { value, acknowledged_by: None });
    }

    /// The last change of a fact is acknowledged.
    pub fn acknowledged(&mut self, fact: Fact, by: Process) {
        let last = self.changes.get_mut(&fact).and_then(|changes| changes.last_mut());
        last.expect("the change was sent").acknowledged_by = Some(by);
    }

    /// The last change of a fact was refused in a way that rules out any effect.
    pub fn refused(&mut self, fact: Fact) {
        self.changes.entry(fact).or_default().pop();
    }

    /// All values that were ever sent for a fact.
    pub fn history(&self, fact: Fact) -> Vec<u64> {
        self.changes.get(&fact).into_iter().flatten().map(|change| change.value).collect()
    }

    /// The values that a witness may show now.
    pub fn possible(&self, fact: Fact, witness: Witness) -> Vec<u64> {
        if let Some(value) = self.audited.get(&fact) {
            return vec![*value];
        }
        let changes = self.changes.get(&fact).map_or(&[][..], Vec::as_slice);
        let known = changes.iter().rposition(|change| match witness {
            Witness::Member(process) => change.acknowledged_by == Some(process),
            Witness::Alone | Witness::Audited => change.acknowledged_by.is_some(),
        });
        let (earlier, later) = changes.split_at(known.unwrap_or(0));
        let open = earlier.iter().filter(|change| change.acknowledged_by.is_none());
        open.chain(later).map(|change| change.value).chain(known.is_none().then_some(0)).collect()
    }

    /// A witness shows a value.
    ///
    /// # Errors
    /// If it can't be the value.
    pub fn seen(&mut self, fact: Fact, value: u64, witness: Witness) -> Result<(), String> {
        let possible = self.possible(fact, witness);
        if !possible.contains(&value) {
            return Err(format!(
                "{fact:?} is {value} for {witness:?}, and must be in {possible:?}"
            ));
        }
        if matches!(witness, Witness::Audited) {
            self.audited.insert(fact, value);
        }
        Ok(())
    }
}
