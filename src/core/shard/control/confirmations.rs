//! A quorum read of group 0. It confirms that this node's catalog has every change that
//! was committed before some moment. The read barrier for deletions needs that
//! (`log/read_barrier`).
//!
//! A *round* asks the voters of group 0 where their journals end. Each committed entry is in the
//! journal of at least one node of every majority. So the catalog is confirmed once this node has
//! applied every entry that may be committed in the journals of a majority. That includes any entry
//! that changes the voters.
//!
//! Unlike Raft's read index, a round needs no leader. It needs no disk space either.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::shard::log::clocks::Clocks;
use hutong_protocol::model::ids::{NodeId, ShardId};
use hutong_protocol::model::position::Chain;
use hutong_protocol::model::time::{Now, Time};

/// How often a voter is asked while it hasn't answered.
const ASK_INTERVAL: Duration = Duration::from_millis(300);

/// The state of asking the voters of group 0 to confirm that the catalog is current: the round of
/// questions that is under way, and the shards that wait for the next one.
#[derive(Debug, Default)]
pub(crate) struct Confirmations {
    /// The shards that wait for the next round of confirmation. They can't join a running round,
    /// since its answers may be older than their requests.
    waiting: BTreeSet<ShardId>,
    round: Option<Round>,
    /// The number of the latest round.
    number: u64,
}

#[derive(Debug)]
struct Round {
    shards: BTreeSet<ShardId>,
    began: Now,
    /// The last entry in the journal of group 0, for each voter that has reported it.
    last_entries: BTreeMap<NodeId, Chain>,
    next_question: Time,
}

/// The result of a round in which a majority has confirmed the catalog.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Confirmed {
    /// The shards that have asked for the confirmation.
    pub shards: BTreeSet<ShardId>,
    pub began: Time,
    /// The time of day at which the round began, if a majority's clocks agree with this node's.
    pub agreed: Option<Now>,
}

impl Confirmations {
    /// A shard of this node wants a confirmation.
    pub fn want(&mut self, shard: ShardId) {
        self.waiting.insert(shard);
    }

    /// Whether any shard waits for a confirmation of the catalog.
    #[inline(always)]
    pub fn is_wanted(&self) -> bool {
        self.round.is_some() || !self.waiting.is_empty()
    }

    /// Begins a round if none runs. Returns its number, and the voters that must be asked now.
    pub fn questions(&mut self, voters: &[NodeId], now: Now) -> (u64, Vec<NodeId>) {
        let round = self.round.get_or_insert_with(|| {
            self.number += 1;
            let shards = std::mem::take(&mut self.waiting);
            Round { shards, began: now, last_entries: BTreeMap::new(), next_question: now.time }
        });
        if now.time < round.next_question {
            return (self.number, Vec::new());
        }
        round.next_question = now.time + ASK_INTERVAL;
        let silent = voters.iter().filter(|node| !round.last_entries.contains_key(node));
        (self.number, silent.copied().collect())
    }

    /// Notes a voter's `last` entry in group 0, which it reports to confirm the catalog. The answer
    /// is ignored unless `number` is that of the current round of questions.
    pub fn on_answer(&mut self, number: u64, from: NodeId, last: Chain) {
        if number == self.number
            && let Some(round) = &mut self.round
        {
            round.last_entries.entry(from).or_insert(last);
        }
    }

    /// Ends the round if this node (`own`) has applied every entry that may be committed in the
    /// journals of a majority of the voters.
    pub fn finish(
        &mut self,
        own: NodeId,
        voters: &[NodeId],
        applied: Chain,
        clocks: &Clocks,
    ) -> Option<Confirmed> {
        let is_majority = |holds: &dyn Fn(NodeId) -> bool| {
            2 * voters.iter().filter(|node| holds(**node)).count() > voters.len()
        };
        // If a voter's last entry has an earlier term than the entry applied here, its entries with
        // higher indexes can never be committed, so they need not be waited for.
        let is_applied = |last: &Chain| last.index <= applied.index || last.term < applied.term;
        let Round { shards, began, .. } = self.round.take_if(|round| {
            is_majority(&|node| round.last_entries.get(&node).is_some_and(is_applied))
        })?;
        let agree = is_majority(&|node| node == own || clocks.agrees(node, began));
        Some(Confirmed { shards, began: began.time, agreed: agree.then_some(began) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::model::position::{LogIndex, Term};

    const VOTERS: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

    fn entry(term: u64, index: u64) -> Chain {
        Chain { term: Term(term), index: LogIndex(index), ..Chain::default() }
    }

    fn begin(all: &mut Confirmations) -> u64 {
        all.want(ShardId(0));
        let (number, _) = all.questions(&VOTERS, Now::default());
        all.on_answer(number, NodeId(0), entry(1, 5));
        number
    }

    fn finish(all: &mut Confirmations, applied: Chain) -> Option<Confirmed> {
        all.finish(NodeId(0), &VOTERS, applied, &Clocks::default())
    }

    #[test]
    fn all_that_a_majority_may_have_committed_must_be_applied() {
        for enough in [entry(1, 9), entry(2, 6)] {
            let mut all = Confirmations::default();
            let number = begin(&mut all);
            all.on_answer(number, NodeId(7), entry(1, 5));
            assert_eq!(finish(&mut all, enough), None, "only one voter has answered");
            all.on_answer(number, NodeId(1), entry(1, 9));
            assert_eq!(finish(&mut all, entry(1, 8)), None);
            assert_eq!(finish(&mut all, enough).unwrap().agreed, None, "no clock was heard");
        }
    }

    #[test]
    fn an_answer_only_counts_for_shards_that_asked_before_its_question() {
        let mut all = Confirmations::default();
        let first = begin(&mut all);
        all.want(ShardId(1));
        all.on_answer(first, NodeId(1), entry(1, 5));
        assert_eq!(finish(&mut all, entry(1, 5)).unwrap().shards, [ShardId(0)].into());
        begin(&mut all);
        all.on_answer(first, NodeId(2), entry(1, 5));
        assert_eq!(finish(&mut all, entry(1, 5)), None);
    }
}
