//! The load of runs with transactions. `checkers/transactions` has their rules.
//!
//! `producer` decides what to ask, and `calls` gets each request through to its answer. `requests`
//! and `replies` know the protocol. `strays` disturbs the groups' messages, and `bugs` plants bugs.

pub(crate) mod bugs;
mod calls;
pub mod counts;
pub mod producer;
pub mod replies;
pub mod requests;
mod strays;

use crate::checkers::liveness;
use crate::clients::Kind;
use crate::clients::consumer::Consumer;
use crate::clients::keyed::Reader;
use crate::clients::member::Member;
use crate::connection::What;
use crate::plan::MS;
use crate::random::Random;
use crate::transactions::producer::{Job, Transactor};
use crate::world::World;

/// The circumstances of transactions in a run.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The number of transactional ids.
    pub ids: u32,
    /// A transactional id gets another producer id at this epoch.
    pub epoch_max: i16,
    /// The mean length of a producer's pause between two transactions.
    pub think: u64,
    /// The percentage of requests that are held up on their way, and sent again meanwhile.
    pub late_percent: u64,
    /// The percentage of messages between shards that are delayed or repeated.
    pub stray_percent: u64,
    /// After how many of 1,000 requests a node crashes.
    pub crash_permille: u64,
    /// Whether the producers are members of a consumer group.
    pub has_members: bool,
    /// Most of a long run's cost is the heartbeats of idle nodes. Only compaction needs that time.
    pub is_brief: bool,
}

impl Load {
    /// Random circumstances.
    pub fn new(random: &mut Random) -> Load {
        Load {
            ids: random.between(2, 4) as u32,
            epoch_max: random.pick(&[4, 10, 10, hutong_protocol::limits::PRODUCER_EPOCH_MAX]),
            think: random.pick(&[100, 200, 500]) * MS,
            late_percent: random.pick(&[0, 3, 15]),
            stray_percent: random.pick(&[0, 5, 20]),
            crash_permille: random.pick(&[0, 0, 3, 10]),
            has_members: random.chance(50),
            is_brief: random.chance(92),
        }
    }
}

impl World {
    /// Adds the clients of a run with transactions.
    pub(crate) fn begin_transactions(&mut self) {
        let Some(load) = self.plan.transactions else { return };
        let is_modern = self.random.chance(50);
        // Two producers with the same id fence each other.
        let rival = self.random.chance(60).then_some(0);
        for (number, id) in (0..).zip((0..load.ids).chain(rival)) {
            let member = load.has_members.then(|| {
                let member = Member::transforming(number, is_modern, &mut self.random);
                self.add_client(Kind::Member(member))
            });
            self.add_transactor(id, Job::Load { member });
        }
        let consumer = Consumer::committed(&mut self.random);
        self.add_client(Kind::Consumer(consumer));
        self.add_client(Kind::Reader(Reader::committed()));
    }

    /// The faults have stopped. Each transactional id must be able to commit again.
    pub(crate) fn probe_transactions(&mut self) {
        for id in 0..self.plan.transactions.map_or(0, |load| load.ids) {
            self.add_transactor(id, Job::Probe);
        }
    }

    /// Adds clients that read all committed records and offsets.
    pub(crate) fn audit_transactions(&mut self) {
        if self.plan.transactions.is_some() {
            self.add_client(Kind::Reader(Reader::committed().auditing(self)));
            self.add_transactor(0, Job::Audit);
        }
    }

    /// All transactional producers.
    pub(crate) fn transactors(&self) -> impl Iterator<Item = &Transactor> {
        self.clients.iter().flatten().filter_map(|client| match &client.kind {
            Kind::Transactor(transactor) => Some(&**transactor),
            _ => None,
        })
    }

    /// The faults of a brief run have stopped. Returns whether its audit can begin.
    pub(crate) fn is_brief_run_at_rest(&self) -> bool {
        let mut asked = self.connections.values().flat_map(|connection| &connection.awaiting);
        !asked.any(|it| it.sent_at <= self.healed_at && !matches!(it.what, What::Join { .. }))
            && liveness::serving(&self.hosts, |node| self.belongs(node)).is_ok()
            && (!self.plan.has_changes() || self.members_at_rest().is_ok())
            && self.replicas_have_caught_up()
            && self.transactions_at_rest().is_ok()
    }

    /// What the probes haven't achieved yet.
    pub(crate) fn probes_unfinished(&self) -> Option<String> {
        match self.transactors().find(|transactor| !transactor.is_done()) {
            Some(transactor) => Some(format!("no commit by {transactor:?}")),
            None => self.transactions_at_rest().err(),
        }
    }

    fn add_transactor(&mut self, id: u32, job: Job) {
        let transactor = Transactor::new(self, id, job);
        self.add_client(Kind::Transactor(Box::new(transactor)));
    }
}
