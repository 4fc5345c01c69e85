//! The circumstances in which each planted bug shows soon.
//!
//! Some bugs show in only one ordinary run of dozens, and each change of the core makes that
//! another one. So a run with a planted bug has much of what the bug needs, and little else.

use crate::base::{Applications, Lie, MS, Plan, RARE, SECOND, SEGMENT_BYTES_TINY};

impl Plan {
    /// Changes the plan so that most seeds find this bug.
    pub fn provoke(&mut self, lie: Lie) {
        if lie == Lie::Honest {
            return;
        }
        self.calm_down();
        match lie {
            Lie::AcknowledgesEarly | Lie::DropsWritten | Lie::TearsWritten | Lie::LosesSegment => {
                self.crash_every = 2 * SECOND;
                self.write = 30 * MS;
            }
            Lie::KeepsOldCheckpoint => {
                self.segment_bytes = SEGMENT_BYTES_TINY;
                self.checkpoint_bytes = 1 << 20;
                self.retained_percent = 100;
                self.think = 5 * MS;
            }
            Lie::ReadsWrong => self.journal_cache_bytes = 64 << 10,
            Lie::CountsVoteTwice | Lie::ForgetsVote => {
                self.unseat_leaders();
                self.groups = 5;
                self.power_percent = 50;
                self.write = 30 * MS;
                self.vote_crash_percent = if lie == Lie::ForgetsVote { 40 } else { 0 };
            }
            Lie::SkipsTruncation | Lie::ReleasesEarly => {
                self.unseat_leaders();
                self.producers = 4;
            }
            Lie::KeepsPlace => {
                self.unseat_leaders();
                self.groups = 3;
                self.wipe_at = 5 * SECOND;
            }
            Lie::ListsPlannedHolders => {
                (self.groups, self.topics) = (3, 3);
                (self.spares, self.change_every) = (2, SECOND);
            }
            Lie::ForgetsVoter | Lie::TakesCatalogFromLeaver => {
                (self.groups, self.topics, self.restart) = (3, 4, SECOND);
                (self.spares, self.change_every) = (2, SECOND);
                if lie == Lie::TakesCatalogFromLeaver {
                    // A partition may refuse records for a long time before that counts.
                    self.faults_for = 100 * SECOND;
                }
            }
            // This bug needs partitions on another shard than the first.
            Lie::DropsTrashedPartitions => (self.shards, self.groups, self.topics) = (2, 2, 3),
            Lie::ForgetsGroups => self.faults_for = 30 * SECOND,
            Lie::ForgetsCommit | Lie::GivesTwice => {
                self.consumer_groups = 2;
                self.modern_groups = 1;
            }
            Lie::SaysAllIsWell => (self.mixed_groups, self.faults_for) = (2, 60 * SECOND),
            Lie::ForgetsDenseFile => self.settling.crash_percent = 10,
            Lie::DropsTombstonesAlone | Lie::ForgetsMembersThatAreDown => {
                self.crash_every = 20 * SECOND;
                self.restart = 20 * SECOND;
                self.settling.topics = 2;
                self.power_percent = 0;
            }
            Lie::ErasesNeighbour | Lie::ErasesTooLittle | Lie::ErasesHeaderFirst => {
                self.settling.has_large_runs = true;
                self.settling.topics = 1;
                self.retained_percent = 0;
                self.rot_every = RARE;
                self.faults_for = 30 * SECOND;
                self.settling.crash_percent = if lie == Lie::ErasesHeaderFirst { 10 } else { 0 };
            }
            Lie::PullsTooLittle => {
                self.settling.damage_every = SECOND;
                self.scrub_bytes_per_second = 8 << 20;
            }
            Lie::BackdatesBlocks => {
                // Records with a retention time must leave the journal early.
                self.retained_percent = 100;
                self.settling.topics = 0;
                self.think = 5 * MS;
            }
            Lie::KeepsNoReserve => (self.full_every, self.retained_percent) = (4 * SECOND, 0),
            Lie::ConfirmsUnwritten
            | Lie::MovesTooLittle
            | Lie::MovesWithoutAborts
            | Lie::MovesWithoutTombstones
            | Lie::AdoptsEarly
            | Lie::LosesSeal
            | Lie::CancelsAtSourceAlone
            | Lie::MovesWithoutEpochBase
            | Lie::CutsThroughMoves
            | Lie::LosesInheritedMarker
            | Lie::MovesWithoutQueues => (self.groups, self.shards) = (3, 3),
            Lie::MovesWithoutProducers => {
                // A producer must lose an acknowledgement just before its partition moves.
                (self.groups, self.shards, self.producers) = (3, 3, 4);
                (self.think, self.write) = (10 * MS, 10 * MS);
                self.disconnect_every = 30 * MS;
                self.faults_for = 30 * SECOND;
            }
            Lie::ReportsOldLoads => {
                // Groups must be idle between their bursts.
                (self.groups, self.shards, self.producers) = (3, 3, 4);
                (self.think, self.faults_for) = (8 * SECOND, 120 * SECOND);
            }
            Lie::DecidesEarly => {
                self.crash_every = SECOND / 2;
                self.restart = 5 * MS;
                self.write = 30 * MS;
                self.faults_for = 60 * SECOND;
            }
            Lie::CutsOnce => {
                self.groups = 3;
                self.shards = 3;
                self.producers = 3;
                self.think = 20 * MS;
                self.consumer_groups = if self.share_groups == 0 { 3 } else { 0 };
            }
            Lie::RepeatsStaleRefusal => {
                self.applications = Applications { count: 6, expiry: Some(300 * MS) };
                self.retention_interval = SECOND / 4;
            }
            Lie::ForgetsUnknownTopic | Lie::RefusesRunningProducer => self.applications.count = 12,
            Lie::DeniesAppended | Lie::ComparesNumbersOnly | Lie::ForgetsAppendTime => {
                // Requests must time out while their batches are written.
                self.applications.count = 12;
                self.write = 30 * MS;
                self.topics = 4;
            }
            Lie::ServesEarlierBatch | Lie::EndsEpochEarly => {
                self.consumers = 3;
                self.validates_epochs = true;
            }
            Lie::CountsBytesTwice => (self.retained_percent, self.think) = (100, 10 * MS),
            _ if self.lasting.is_on() => self.provoke_while_lasting(lie),
            _ => self.provoke_in_bucket(lie),
        }
    }

    fn provoke_while_lasting(&mut self, lie: Lie) {
        self.rot_every = RARE;
        self.settling.damage_every = RARE;
        self.settling.has_large_runs = false;
        self.retention_interval = SECOND;
        match lie {
            Lie::KeepsOldRetention | Lie::TrustsWrongClock => self.retained_percent = 100,
            Lie::KeepsCompacting => self.settling.topics = 3,
            Lie::NeedsAllVotes => (self.groups, self.topics) = (3, 4),
            Lie::SkipsRepair => {
                self.scrub_bytes_per_second = 8 << 20;
                self.faults_for = 20 * SECOND;
                self.consumers = 0;
            }
            _ => self.retained_percent = 0,
        }
        if self.lasting.sectors {
            self.rot_every = 5 * SECOND;
        }
    }

    fn provoke_in_bucket(&mut self, lie: Lie) {
        let Some(tiers) = &mut self.bucket else { return };
        tiers.request = 300 * MS;
        self.think = 10 * MS;
        if matches!(lie, Lie::ConfirmsPutEarly | Lie::PacksTooLittle | Lie::CollectsUploads) {
            self.retained_percent = 0;
            return;
        }
        tiers.grace = SECOND;
        tiers.erase_ms = 1000;
        self.retained_percent = 20;
        self.consumers = 3;
        self.crash_every = if lie == Lie::NamesWithoutToken { 3 * SECOND } else { RARE };
    }

    /// Leaves a light load on one group, and no faults of nodes, disks or the network.
    fn calm_down(&mut self) {
        self.consumer_groups = 0;
        self.modern_groups = 0;
        self.mixed_groups = 0;
        self.producers = 1;
        self.consumers = 1;
        self.think = 50 * MS;
        self.fat = false;
        self.groups = 1;
        self.clean_percent = 0;
        self.write = MS;
        self.read = 2 * MS;
        self.without_brief_faults();
        self.settling.journal_bytes.fill(0);
    }

    /// Causes many elections, among nodes whose logs differ.
    fn unseat_leaders(&mut self) {
        self.crash_every = 2 * SECOND;
        self.restart = 5 * MS;
        self.faults_for = 60 * SECOND;
        self.cut_every = SECOND;
        self.cut_for = SECOND;
        self.network = 3 * MS;
    }
}
