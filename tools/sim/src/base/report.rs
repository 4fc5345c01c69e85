//! The results of a run: how often each thing has happened.

use std::fmt;

/// The results of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub trace_hash: u64,
    /// The simulated time in nanoseconds.
    pub simulated: u64,
    /// How many fetches have continued a session.
    pub incremental_fetches: u64,
    pub counts: Counts,
    pub deliveries: DeliveryCounts,
    pub dense: DenseCounts,
    pub transactions: TransactionCounts,
    pub queues: QueueCounts,
    pub racks: RackCounts,
    pub mirror: MirrorCounts,
    pub moves: MoveCounts,
    pub trash: TrashCounts,
    pub schemas: SchemaCounts,
    pub bucket: BucketCounts,
    pub lasting: LastingCounts,
}

impl Report {
    /// Adds the results of another run. The combined hash doesn't depend on the order.
    pub fn add(&mut self, other: &Report) {
        self.trace_hash = self.trace_hash.wrapping_add(other.trace_hash);
        self.simulated += other.simulated;
        self.incremental_fetches += other.incremental_fetches;
        self.counts.add(other.counts);
        self.deliveries.add(other.deliveries);
        self.dense.add(other.dense);
        self.transactions.add(other.transactions);
        self.queues.add(other.queues);
        self.racks.add(other.racks);
        self.mirror.add(other.mirror);
        self.moves.add(other.moves);
        self.trash.add(other.trash);
        self.schemas.add(other.schemas);
        self.bucket.add(other.bucket);
        self.lasting.add(other.lasting);
    }
}

/// Defines a struct of counts. Each has the words that follow it in the summary of a run.
macro_rules! counts {
    ($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $field:ident: $words:literal,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$doc])* pub $field: u64,)*
        }

        impl $name {
            /// Each count with its words in the summary.
            pub fn named(self) -> impl Iterator<Item = (u64, &'static str)> {
                [$((self.$field, $words)),*].into_iter()
            }

            /// Adds the counts of another run.
            pub fn add(&mut self, other: $name) {
                $(self.$field += other.$field;)*
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                let parts = self.named().map(|(count, words)| format!("{count} {words}"));
                out.write_str(&parts.collect::<Vec<_>>().join(", "))
            }
        }
    };
}

counts! {
    /// What has happened to nodes and clients.
    Counts {
        crashes: "crashes",
        clean_stops: "clean stops",
        /// Processes that ended because their disk failed.
        disk_failures: "failed disks",
        /// Bits that flipped on disks.
        rotten: "rotten bits",
        /// Damaged entries that were repaired.
        repaired: "entries mended",
        /// Groups that were opened without their journals, because other nodes had already trimmed
        /// the damaged entries.
        discarded: "groups given up",
        /// Changes of the cluster's nodes and groups, and the groups that nodes got by them.
        changes: "changes of members",
        groups_moved: "groups moved",
        /// How often a cluster has added groups by itself.
        growths: "growths",
        leader_moves: "leaders moved by load",
        wipes: "disks lost",
        /// How often files of a group were lost, or replaced by older copies.
        losses: "losses of files",
        /// The number of network faults.
        cuts: "network troubles",
        elections: "elections",
        requests: "requests",
        acknowledged: "records acknowledged",
        fetched: "fetched",
        journal_reads: "journal reads",
        /// How often a journal cache had to evict entries because its limit was lowered.
        shrunk_caches: "shrunk caches",
        checkpoints: "checkpoints",
        /// How many members discarded a group's journal to get a snapshot.
        snapshots: "snapshots",
        votes_while_installing: "votes during a snapshot",
        /// How many snapshots were offered so that a member could free its full disk.
        reliefs: "offers to full disks",
        /// How often a check found a replica still damaged because of a block of dead letters.
        damaged_letters: "checks that met damaged dead letters",
        /// The same for topics that are still there although a client has asked to delete them.
        damaged_doomed: "checks that met damage in topics to be deleted",
        segments_removed: "segments removed",
        /// Acknowledged assignments and commits of members of consumer groups.
        assignments: "group assignments",
        commits: "group commits",
        /// How often a consumer group with members switched its protocol.
        switches: "live switches of a group's protocol",
        /// How often the cluster's level rose.
        rises: "rises of the level",
        /// Backups of the whole cluster whose restored state was checked.
        backups: "backups checked",
        /// Logins by SASL that were accepted or refused.
        logins: "logins",
        /// Acknowledged changes of users, ACLs and quotas.
        access_changes: "changes of access",
    }
}

counts! {
    /// What the clients with the rules of real libraries have concluded.
    DeliveryCounts {
        delivered: "batches delivered",
        /// Batches that librdkafka has counted as delivered because a later one was.
        inferred: "inferred",
        given_up: "given up",
        /// How often the next batch has got the numbers of one that was given up.
        reused: "numbers reused",
        out_of_order: "out of order",
        validated: "positions validated",
    }
}

counts! {
    /// What has happened to dense files.
    DenseCounts {
        /// Files that were made from journals.
        settled: "dense files settled",
        /// Segments that were kept as dense files.
        kept: "kept",
        /// Runs of records that had padding in front of them, in journal segments that were kept as
        /// dense files.
        padded: "padded runs",
        /// Journal segments that were kept as dense files, and whose unused bytes were then erased.
        erased: "erased",
        torn: "erasures torn",
        merged: "merged",
        compacted: "compacted",
        /// Files of compaction that were reported while their job went on.
        output_files: "as early pieces",
        /// Files that were made from other nodes' records.
        pulled: "pulled",
        /// Files that were made on a full disk.
        when_full: "made on a full disk",
        removed: "removed",
        /// Removed files that were back after a crash.
        returned: "back after a crash",
        /// Files with a flipped bit, and files that were lost.
        rotten: "rotten",
        lost: "lost",
        /// Jobs that have failed, and jobs whose process has ended.
        failed: "jobs failed",
        interrupted: "jobs interrupted",
        /// Reads for consumers.
        reads: "dense reads",
        kept_reads: "of kept segments",
        /// Records that consumers didn't get, because they were compacted away.
        skipped: "compacted records skipped",
        /// Keys that have vanished with their tombstones.
        tombstones: "tombstones dropped",
    }
}

counts! {
    /// What has happened to transactions.
    TransactionCounts {
        /// Transactions, by their outcomes.
        committed: "transactions committed",
        aborted: "aborted",
        /// Aborts that only the time-out can have caused.
        timed_out: "timed out",
        /// Transactions with markers in several groups.
        spanning: "across groups",
        /// Requests that were refused because a newer producer had the id.
        fenced: "requests fenced",
        /// Requests that were answered or shut out after their transaction had ended.
        late: "late requests",
        /// Requests that have succeeded a second time.
        repeated: "answers repeated",
        /// How often a producer has reached the highest epoch.
        new_ids: "producer ids used up",
        /// Offsets of consumer groups that were committed.
        offsets: "offsets committed in transactions",
        /// How often OffsetFetch has met an offset of an open transaction.
        unstable: "found unstable",
        /// Aborted records that readers of committed records have passed.
        filtered: "aborted records filtered",
        /// Records of transactions and markers that a new dense file has left out.
        compacted: "records of transactions compacted",
        /// Backups that were restored, and the records in them that the run has aborted.
        restores: "backups restored",
        restored_aborts: "aborted records in them",
    }
}

counts! {
    /// What has happened in share groups.
    QueueCounts {
        delivered: "deliveries",
        repeated: "of them retries",
        /// Deliveries of records that name their own time.
        delayed: "delayed",
        in_order: "ordered",
        renewed: "renewals",
        accepted: "accepted",
        letters: "dead letters",
    }
}

counts! {
    /// What has happened in racks.
    RackCounts {
        lost: "racks killed or cut off",
        /// Audits that have read everything while a whole rack was down.
        audits: "audits without a rack",
        sent: "consumers sent to followers",
        read: "answers with records from followers",
    }
}

counts! {
    /// The events of a mirror topic.
    MirrorCounts {
        copied_ranges: "excerpts mirrored",
        misfits: "refused for their place",
        refused: "records of producers refused",
        produced: "taken after a promotion",
    }
}

counts! {
    /// The moves of partitions between Raft groups.
    MoveCounts {
        finished: "moves finished",
        cancelled: "cancelled",
        /// How often a fenced partition was reopened for another attempt.
        reopened: "reopened",
        copied_ranges: "excerpts",
        gaps: "offsets left out of copies",
        inherited: "open transactions that moved along",
        uploaded: "copies uploaded during their move",
        /// Their consumers have waited for a round of compaction.
        outdated: "copies with removed values",
        by_load: "moves by load",
    }
}

counts! {
    /// What has happened to topics in the trash.
    TrashCounts {
        deleted: "topics deleted into the trash",
        restored: "restored",
        replaced: "in place of another",
        purged: "purged",
        expired: "expired",
        gave_way: "purged for a full disk",
    }
}

counts! {
    /// The appends of schema registries, and the checks of batches.
    SchemaCounts {
        appended: "appends of registries",
        overtaken: "overtaken",
        passed: "batches passed",
        refused: "refused",
        undecided: "undecided",
    }
}

counts! {
    /// Counts of the events of tiered storage in a run.
    BucketCounts {
        packs: "packs",
        indexes: "indexes",
        repacks: "repacks",
        dropped: "objects dropped",
        collected: "collected",
        /// Blocks of records that were deleted from a disk because the bucket has them.
        freed: "blocks freed",
        reads: "reads from the bucket",
        gets: "whole objects read",
        failed: "requests failed",
        removed: "objects removed for a while",
        replaced: "buckets replaced",
        adoptions: "adoptions",
    }
}

counts! {
    /// Counts of the lasting faults in a run, and of the clients' actions during them.
    LastingCounts {
        outages: "long outages of links",
        probes: "probes taken during them",
        clocks: "wrong clocks",
        sectors: "unreadable sectors",
        lost: "lost writes",
        revived: "returns of replaced entries",
        misdirected: "misdirected writes",
        old_segments: "old segments",
        policies: "changes of policy",
        reuses: "names used again",
    }
}
