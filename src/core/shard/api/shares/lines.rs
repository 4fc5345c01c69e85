//! The ShareFetch requests that wait for the records of a queue form its *line*, a FIFO wait list.
//!
//! A line is *woken* when its queue may have records to deliver: new ones have arrived, a lock was
//! released, or a delayed record is due.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::spot::NamedPartition;
use crate::replicated::Caller;
use hutong_protocol::model::time::Time;

/// A partition, and the id of a share group.
pub(super) type LineId = (NamedPartition, Rc<str>);

#[derive(Debug, Default)]
pub(super) struct WaitingLine {
    /// How many share sessions read this queue. The wait list exists as long as one does.
    pub sessions: usize,
    pub waiting: BTreeSet<Caller>,
    /// When the waiting requests are woken next.
    timer: Option<Time>,
}

/// The wait lists of ShareFetch requests on a shard, one for each queue that a session reads.
#[derive(Debug, Default)]
pub(super) struct Lines {
    all: BTreeMap<NamedPartition, BTreeMap<Rc<str>, WaitingLine>>,
    /// How many partitions all sessions have together.
    places: usize,
    woken: BTreeSet<LineId>,
    timers: BTreeSet<(Time, LineId)>,
}

impl Lines {
    pub fn places(&self) -> usize {
        self.places
    }

    pub fn get_mut(&mut self, named: NamedPartition, group: &str) -> Option<&mut WaitingLine> {
        self.all.get_mut(&named)?.get_mut(group)
    }

    /// Notes that a share session has added a partition.
    pub fn enter(&mut self, named: NamedPartition, group: &Rc<str>) {
        self.all.entry(named).or_default().entry(group.clone()).or_default().sessions += 1;
        self.places += 1;
    }

    /// Notes that a share session has dropped a partition.
    pub fn leave(&mut self, named: NamedPartition, group: &Rc<str>) {
        let lines = self.all.get_mut(&named).expect("a session has it");
        let line = lines.get_mut(group).expect("a session has it");
        line.sessions -= 1;
        self.places -= 1;
        if line.sessions == 0 {
            if let Some(at) = line.timer {
                self.timers.remove(&(at, (named, group.clone())));
            }
            lines.remove(group);
        }
        if lines.is_empty() {
            self.all.remove(&named);
        }
    }

    /// Wakes the requests that wait at a queue, if there are any.
    pub fn wake(&mut self, named: NamedPartition, group: &str) {
        let found = self.all.get(&named).and_then(|lines| lines.get_key_value(group));
        let found = found.filter(|(_, line)| !line.waiting.is_empty());
        self.woken.extend(found.map(|(group, _)| (named, group.clone())));
    }

    /// Wakes the ShareFetch requests of all share groups that wait at a partition.
    pub fn wake_all(&mut self, named: NamedPartition) {
        let lines = self.all.get(&named).into_iter().flatten();
        let lines = lines.filter(|(_, line)| !line.waiting.is_empty());
        self.woken.extend(lines.map(|(group, _)| (named, group.clone())));
    }

    /// Wakes the requests that wait at a queue at this time, unless that happens earlier anyway.
    pub fn wake_at(&mut self, named: NamedPartition, group: &Rc<str>, at: Time) {
        let Some(line) = self.get_mut(named, group) else { return };
        if line.timer.is_none_or(|timer| timer > at) {
            if let Some(old) = line.timer.replace(at) {
                self.timers.remove(&(old, (named, group.clone())));
            }
            self.timers.insert((at, (named, group.clone())));
        }
    }

    /// Wakes the requests that wait at the queues whose timers have run out.
    pub fn wake_due(&mut self, now: Time) {
        while self.next_deadline().is_some_and(|at| at <= now) {
            let (_, (named, group)) = self.timers.pop_first().expect("it was just seen");
            self.get_mut(named, &group).expect("its timer goes with it").timer = None;
            self.wake(named, &group);
        }
    }

    pub fn is_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    pub fn take_woken(&mut self) -> BTreeSet<LineId> {
        std::mem::take(&mut self.woken)
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.timers.first().map(|(at, _)| *at)
    }
}
