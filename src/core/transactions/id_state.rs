//! The state of one transactional id, and Kafka's rules for the requests that name it.

use super::words::{Fault, Outcome, Producer, Protocol};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Wallclock;

/// The state of a transactional id at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdState {
    pub producer: Producer,
    /// The producer id and epoch before the last epoch bump, and the bump's cause, if the client
    /// may not know of the bump. It is forgotten when the next transaction begins.
    pub former: Option<(Producer, Rise)>,
    pub timeout_ms: u32,
    /// The number of the open transaction, or of the last one.
    pub number: u64,
    pub phase: Phase,
    /// When the phase began.
    pub since: Wallclock,
    /// Whether a new leader has extended the open transaction's time-out. That happens only once.
    pub is_extended: bool,
    /// The participants of the open transaction.
    pub groups: Vec<RaftGroupId>,
    /// The outcomes that a participant hasn't confirmed yet, oldest first.
    pub unconfirmed: Vec<(RaftGroupId, Outcome)>,
}

/// The phase of an id's transaction. Clients see a transaction as complete once it is decided, so
/// Kafka's "Prepare" states don't exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Empty = 0,
    Ongoing = 1,
    Committed = 2,
    Aborted = 3,
}

/// Why the epoch rose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rise {
    /// The producer asked for a new epoch with InitProducerId.
    Init = 0,
    /// The producer ended a transaction.
    End = 1,
    /// The time-out or an operator aborted a transaction.
    Forced = 2,
}

/// Whether an accepted request changes anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Novelty {
    New,
    /// The request was carried out before, and gets the same answer.
    Repeated,
}

impl IdState {
    pub(super) fn new(producer_id: i64, timeout_ms: u32, now: Wallclock) -> IdState {
        IdState {
            producer: Producer { id: producer_id, epoch: 0 },
            former: None,
            timeout_ms,
            number: 0,
            phase: Phase::Empty,
            since: now,
            is_extended: false,
            groups: Vec::new(),
            unconfirmed: Vec::new(),
        }
    }

    fn rise_from(&self, named: Producer) -> Option<Rise> {
        self.former.filter(|(former, _)| *former == named).map(|(_, rise)| rise)
    }

    /// Checks that a request comes from the present producer.
    pub(super) fn check(&self, named: Producer) -> Result<(), Fault> {
        let was_ours = self.former.is_some_and(|(former, _)| former.id == named.id);
        match named == self.producer {
            true => Ok(()),
            false if named.id == self.producer.id || was_ours => Err(Fault::Fenced),
            false => Err(Fault::UnknownProducer),
        }
    }

    /// Checks InitProducerId, and tells a new request from a retry. The epoch is compared in every
    /// phase, so that a fenced instance can't abort the transaction of its successor.
    pub(super) fn judge_init(&self, named: Option<Producer>) -> Result<Novelty, Fault> {
        match named {
            Some(named) if self.rise_from(named).is_some() => Ok(Novelty::Repeated),
            Some(named) if named != self.producer => Err(Fault::Fenced),
            _ => Ok(Novelty::New),
        }
    }

    /// Checks EndTxn, and tells a new request from a retry.
    pub(super) fn judge_end(
        &self,
        named: Producer,
        commit: bool,
        protocol: Protocol,
    ) -> Result<Novelty, Fault> {
        let ended_so = self.phase == if commit { Phase::Committed } else { Phase::Aborted };
        let repeated = if ended_so { Ok(Novelty::Repeated) } else { Err(Fault::WrongState) };
        match (self.rise_from(named), protocol) {
            // Flink repeats a commit from another process, which may use the other protocol.
            (Some(Rise::End), _) => return repeated,
            (Some(Rise::Forced), Protocol::V2) if !commit => return repeated,
            _ => self.check(named)?,
        }
        match protocol {
            _ if self.phase == Phase::Ongoing => Ok(Novelty::New),
            Protocol::V1 => repeated,
            Protocol::V2 if commit => Err(Fault::WrongState),
            // An abort is valid even without an open transaction, since the client can't know
            // whether one of its batches is still on the way. The new epoch fences that batch.
            Protocol::V2 => Ok(Novelty::New),
        }
    }

    /// Whether the last thing that happened is a commit of version 1, which keeps the epoch.
    pub(super) fn has_committed_in_epoch(&self) -> bool {
        self.phase == Phase::Committed && self.former.is_none()
    }

    /// The outcomes that a group hasn't confirmed.
    pub(super) fn owed_to(&self, group: RaftGroupId) -> impl Iterator<Item = Outcome> {
        self.unconfirmed.iter().filter(move |(to, _)| *to == group).map(|(_, outcome)| *outcome)
    }
}
