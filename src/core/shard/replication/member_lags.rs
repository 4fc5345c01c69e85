//! Measures on the leader how many bytes each member lacks, and acts on what `catch_up_rates`
//! decides.

use std::time::Duration;

use crate::shard::boundary::output::LogLevel;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::catch_up::CatchUpWork;
use crate::shard::replication::catch_up_rates::{CatchUpRate, Help, LagSample};
use hutong_protocol::kafka::replica_lag::ReplicaLag;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Time;

/// How long a lagging member may be sent nothing before its catch-up rate is reset. Short pauses
/// are normal, since the member is asked again now and then where its journal ends.
const UNSERVED_MAX: Duration = Duration::from_secs(5);

impl RaftGroup {
    /// How far a member is behind, if this node leads and knows that.
    pub fn replica_lag(&self, node: NodeId) -> Option<ReplicaLag> {
        let rate =
            self.catch_up_rates.members.get(&node).filter(|_| self.log.replica.is_leader())?;
        Some(ReplicaLag { bytes: rate.lag_bytes?, catch_up_per_second: rate.bytes_per_second })
    }

    /// Where a member's journal was last known to end, if this node leads and has heard that.
    pub(crate) fn member_end(&self, node: NodeId) -> Option<Position> {
        self.catch_up_rates.members.get(&node)?.end
    }

    /// Samples the lag of each member, with each tick. Returns lines for the log.
    pub(crate) fn watch_catch_up_rates(&mut self, now: Time) -> Vec<CatchUpWork> {
        let replica = &self.log.replica;
        let mut catch_up_rates = std::mem::take(&mut self.catch_up_rates);
        let leads_on =
            std::mem::replace(&mut catch_up_rates.term, replica.term()) == replica.term();
        let members = replica.group_members();
        catch_up_rates
            .members
            .retain(|node, _| leads_on && replica.is_leader() && members.has(*node));
        let mut notes = Vec::new();
        let all = members.voters.iter().chain(&members.learners).copied();
        for node in all.filter(|node| replica.is_leader() && *node != replica.node()) {
            let rate = catch_up_rates.members.entry(node).or_default();
            let before = rate.help();
            self.sample(node, rate, now);
            let cure = match rate.help() {
                Help::ReadsFirst if before < Help::ReadsFirst => {
                    "its reads now come before all other work"
                }
                Help::SlowProducers if before < Help::SlowProducers => {
                    "producers are slowed until it gains"
                }
                _ => continue,
            };
            let line = format!(
                "node {node} is {} MB behind and doesn't gain, since this node's disk is busy: \
                 {cure}. More memory for the journal cache, or a faster disk, would avoid that",
                rate.lag_bytes.unwrap_or(0).div_ceil(1_000_000)
            );
            notes.push(CatchUpWork::Note(LogLevel::Warn, line));
        }
        self.log.settled.write_throttle.set_for_members(catch_up_rates.producers_rate());
        self.catch_up_rates = catch_up_rates;
        notes
    }

    fn sample(&self, node: NodeId, rate: &mut CatchUpRate, now: Time) {
        let append = self.log.journal.append_position();
        let fed = self.catch_ups.feeding(node);
        let in_snapshot = self.snapshot_lag(node);
        let matched = self.log.replica.matched_end(node);
        if in_snapshot.is_some() || fed.is_some() {
            rate.served_at = Some(now);
        } else if matched.is_some() {
            rate.served_at = None;
        }
        let is_served = rate.served_at.is_some_and(|time| now.since(time) < UNSERVED_MAX);
        let end = matched.or(fed.map(|(end, _)| end)).or(rate.end);
        if !is_served {
            *rate = CatchUpRate::default();
        }
        let behind = end.map(|end| append.0.saturating_sub(end.0));
        rate.end = end;
        rate.lag_bytes = in_snapshot.map(|(bytes, _)| bytes).or(behind);
        let Some(lag_bytes) = rate.lag_bytes.filter(|_| is_served) else { return };
        rate.note(LagSample {
            time: now,
            lag_bytes,
            append,
            produced_bytes: self.log.settled.write_throttle.charged_bytes(),
            waits_for_disk: matches!(fed, Some((_, true)))
                || matches!(in_snapshot, Some((_, true))),
        });
    }
}
