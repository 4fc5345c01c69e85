//! The calls that wait for the records of a queue. The oldest is served first.
//!
//! A line is *stirred* when its queue may have something to give: new records, a free lock, or a
//! record whose time has come.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::spot::Named;
use crate::replicated::Caller;
use hutong_protocol::model::time::Time;

/// A partition, and the id of a share group.
pub(super) type LineId = (Named, Rc<str>);

#[derive(Debug, Default)]
pub(super) struct Line {
    /// How many sessions have the partition. The line exists as long as one does.
    pub sessions: usize,
    pub waiting: BTreeSet<Caller>,
    /// When it is stirred next.
    timer: Option<Time>,
}

/// All lines of a shard.
#[derive(Debug, Default)]
pub(super) struct Lines {
    all: BTreeMap<Named, BTreeMap<Rc<str>, Line>>,
    /// How many partitions all sessions have together.
    places: usize,
    stirred: BTreeSet<LineId>,
    timers: BTreeSet<(Time, LineId)>,
}

impl Lines {
    pub fn places(&self) -> usize {
        self.places
    }

    pub fn get_mut(&mut self, named: Named, group: &str) -> Option<&mut Line> {
        self.all.get_mut(&named)?.get_mut(group)
    }

    /// A session has got a partition.
    pub fn enter(&mut self, named: Named, group: &Rc<str>) {
        self.all.entry(named).or_default().entry(group.clone()).or_default().sessions += 1;
        self.places += 1;
    }

    /// A session has lost a partition.
    pub fn leave(&mut self, named: Named, group: &Rc<str>) {
        let lines = self.all.get_mut(&named).expect("a session has it");
        let line = lines.get_mut(group).expect("a session has it");
        (line.sessions, self.places) = (line.sessions - 1, self.places - 1);
        if line.sessions == 0 {
            line.timer.map(|at| self.timers.remove(&(at, (named, group.clone()))));
            lines.remove(group);
        }
        if lines.is_empty() {
            self.all.remove(&named);
        }
    }

    /// Stirs a line, if a call waits in it.
    pub fn stir(&mut self, named: Named, group: &str) {
        let found = self.all.get(&named).and_then(|lines| lines.get_key_value(group));
        let found = found.filter(|(_, line)| !line.waiting.is_empty());
        self.stirred.extend(found.map(|(group, _)| (named, group.clone())));
    }

    /// Stirs the lines of all share groups at a partition.
    pub fn stir_all(&mut self, named: Named) {
        let lines = self.all.get(&named).into_iter().flatten();
        let lines = lines.filter(|(_, line)| !line.waiting.is_empty());
        self.stirred.extend(lines.map(|(group, _)| (named, group.clone())));
    }

    /// Stirs a line at this time, unless that happens earlier anyway.
    pub fn stir_at(&mut self, named: Named, group: &Rc<str>, at: Time) {
        let Some(line) = self.get_mut(named, group) else { return };
        if line.timer.is_none_or(|timer| timer > at) {
            line.timer.replace(at).map(|old| self.timers.remove(&(old, (named, group.clone()))));
            self.timers.insert((at, (named, group.clone())));
        }
    }

    /// Stirs the lines whose time has come.
    pub fn stir_due(&mut self, now: Time) {
        while self.next_deadline().is_some_and(|at| at <= now) {
            let (_, (named, group)) = self.timers.pop_first().expect("it was just seen");
            self.get_mut(named, &group).expect("its timer goes with it").timer = None;
            self.stir(named, &group);
        }
    }

    pub fn is_stirred(&self) -> bool {
        !self.stirred.is_empty()
    }

    pub fn take_stirred(&mut self) -> BTreeSet<LineId> {
        std::mem::take(&mut self.stirred)
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.timers.first().map(|(at, _)| *at)
    }
}
