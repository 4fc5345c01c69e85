//! The list of all metrics, with their names, kinds, labels and meanings.
//!
//! `docs/reference/metrics.md` is generated from it, and a test checks
//! `docs/grafana-dashboard.json`. The names follow Prometheus' conventions: base units, and
//! `_total` at the end of counters.

/// How the value of a metric changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// A value that only grows until the process ends.
    Counter,
    /// A value that goes up and down.
    Gauge,
    /// A histogram of durations, recorded in nanoseconds and reported in seconds.
    Durations,
    /// A histogram of sizes in bytes.
    Sizes,
}

impl MetricKind {
    /// The name of the kind in Prometheus.
    pub fn name(self) -> &'static str {
        match self {
            MetricKind::Counter => "counter",
            MetricKind::Gauge => "gauge",
            MetricKind::Durations | MetricKind::Sizes => "histogram",
        }
    }
}

/// A metric. It has one sample for each combination of its labels.
#[derive(Debug, PartialEq, Eq)]
pub struct Family {
    pub name: &'static str,
    pub kind: MetricKind,
    pub labels: &'static [&'static str],
    pub help: &'static str,
}

macro_rules! families {
    ($($constant:ident $name:literal $kind:ident [$($label:literal),*] $help:literal)*) => {
        $(
            #[doc = $help]
            pub const $constant: &Family = &Family {
                name: $name,
                kind: MetricKind::$kind,
                labels: &[$($label),*],
                help: $help,
            };
        )*

        /// All metrics, in the order in which they are reported.
        pub const FAMILIES: &[&Family] = &[$($constant),*];
    };
}

families! {
    BUILD_INFO "hutong_build_info" Gauge ["version", "node"]
        "Always 1; says what runs."
    START_TIME "process_start_time_seconds" Gauge []
        "When the process began, in seconds since 1970."
    CPU "process_cpu_seconds_total" Counter []
        "CPU time of all threads of the process."
    RESIDENT "process_resident_memory_bytes" Gauge []
        "Memory that the process has in RAM."
    OPEN_FDS "process_open_fds" Gauge []
        "Files and sockets that are open."
    DISK_FREE "hutong_data_dir_free_bytes" Gauge []
        "Space left for us on the file system of the data directory."
    DISK_SIZE "hutong_data_dir_size_bytes" Gauge []
        "Size of the file system of the data directory."
    DISK_BYTES "hutong_disk_bytes_total" Counter ["user"]
        "Bytes read and written, by the work that they were for."
    DISK_OPERATIONS "hutong_disk_operations_total" Counter ["user"]
        "Reads and writes, counted as one for each 256 KiB."
    DISK_LIMITED "hutong_disk_limited_seconds_total" Counter ["limit"]
        "Time in which the disk was at its limit of `bytes`, or of `operations`."
    LIMIT_USED "hutong_limit_used_ratio" Gauge ["limit"]
        "The used share of a limit that clients fill over time, at the fullest shard or Raft group."
    RACK_RISK "hutong_rack_groups_at_risk" Gauge ["rack"]
        "Raft groups that would have no majority after the loss of this rack."

    SHARD_UP "hutong_shard_up" Gauge ["shard"]
        "Whether the shard answered within a second; if not, its other metrics are missing."
    SHARD_SERVING "hutong_shard_serving" Gauge ["shard"]
        "Whether the shard takes requests: 0 while it starts and stops."
    SHARD_CPU "hutong_shard_cpu_seconds_total" Counter ["shard"]
        "CPU time of the shard's thread."
    TURN "hutong_turn_seconds" Durations ["shard"]
        "Turns of the shard: from its beginning to the last answer handed over."
    LONGEST_TURN "hutong_longest_turn_time_seconds" Gauge ["shard"]
        "The longest turn of the last one or two minutes. Elections begin at 0.3."

    CONNECTIONS "hutong_connections" Gauge ["shard"]
        "Clients that are connected."
    HELD "hutong_connections_held" Gauge ["shard"]
        "Clients not read from because the request queue is full."
    OPENED "hutong_connections_opened_total" Counter ["shard"]
        "Clients that connected."
    CLOSED "hutong_connections_closed_total" Counter ["shard"]
        "Clients that are gone, for whatever reason."
    REFUSED "hutong_connections_refused_total" Counter ["shard"]
        "Clients turned away because of --connections-max, or for want of files that may be open."
    TIMED_OUT "hutong_connections_timed_out_total" Counter ["shard"]
        "Connections closed because half a frame came and then nothing, or nothing was read."
    BAD_FRAMES "hutong_bad_frames_total" Counter ["shard"]
        "Connections closed because the length in front of a frame can't be one."
    BAD_REQUESTS "hutong_bad_requests_total" Counter ["shard"]
        "Connections closed because of a request that can't be read, or refused with acks=0."
    RECEIVED_BYTES "hutong_received_bytes_total" Counter ["shard"]
        "Bytes read from clients and other nodes."
    SENT_BYTES "hutong_sent_bytes_total" Counter ["shard"]
        "Bytes that sockets have taken for clients and other nodes."
    SOCKET_READS "hutong_socket_reads_total" Counter ["shard"]
        "Reads of sockets that gave something."
    SOCKET_WRITES "hutong_socket_writes_total" Counter ["shard"]
        "Writes to sockets."
    UNSENT_BYTES "hutong_unsent_bytes" Gauge ["shard"]
        "Bytes of answers that clients have not read yet."

    EXPOSED "hutong_listener_exposed" Gauge ["listener", "risk"]
        "Whether a listener that other machines can reach has this risk."
    INSECURE "hutong_insecure" Gauge []
        "Whether --insecure says that those risks are meant."
    LOGINS "hutong_logins_total" Counter ["shard", "result"]
        "Logins by SASL or by a certificate, ok or failed; a session that ran out counts as failed."
    LOGINS_REPEATED "hutong_logins_repeated_total" Counter ["shard"]
        "Logins on connections that had a session already."
    STRANGERS_DROPPED "hutong_strangers_dropped_total" Counter ["shard"]
        "Connections closed because too many were in their handshake or their first login."
    OVER_LIMIT "hutong_connections_over_limit_total" Counter ["shard"]
        "Connections closed because their address was over its limit or its quota."
    ACLS_ENABLED "hutong_acls_enabled" Gauge ["shard"]
        "Whether ACLs are on; if not, every client may do everything."
    DENIALS "hutong_denials_total" Counter ["shard"]
        "How often a client lacked a right."
    THROTTLED "hutong_throttled_total" Counter ["shard"]
        "How often a quota made a client wait."
    TLS_HANDSHAKES "hutong_tls_handshakes_total" Counter ["shard", "result"]
        "TLS handshakes of accepted connections: full, resumed or failed."
    TLS_EXPIRY "hutong_tls_certificate_expiry_time_seconds" Gauge ["file"]
        "When the certificates that were read from a file expire, in seconds since 1970."
    TLS_RELOADS "hutong_tls_reloads_total" Counter ["result"]
        "How often certificates were read again, ok or failed."
    KEY_FAILURES "hutong_oauth_key_failures_total" Counter []
        "How often the identity provider's keys couldn't be read."
    AUDIT_LOST "hutong_audit_lines_lost_total" Counter []
        "Lines that the audit log has lost to a slow or failing file."
    LOG_LOST "hutong_log_lines_lost_total" Counter []
        "Lines that the node's log has lost to a slow or failing standard error."

    REQUESTS "hutong_requests_total" Counter ["shard", "api"]
        "Requests taken."
    REQUEST_BYTES "hutong_request_bytes_total" Counter ["shard", "api"]
        "Bytes of those requests."
    RESPONSE_BYTES "hutong_response_bytes_total" Counter ["shard", "api"]
        "Bytes of the answers to them."
    ERRORS "hutong_errors_total" Counter ["shard", "api", "error"]
        "Error codes in answers: one for each partition, topic or setting that failed."

    FETCHED_RECORDS "hutong_fetched_records_total" Counter ["shard"]
        "Records given to consumers."
    FETCHED_BYTES "hutong_fetched_bytes_total" Counter ["shard"]
        "Bytes of record batches given to consumers."
    CACHE_HITS "hutong_fetch_cache_hits_total" Counter ["shard"]
        "Partitions in Fetch answers that came from the journal cache alone."
    CACHE_MISSES "hutong_fetch_cache_misses_total" Counter ["shard"]
        "Partitions in Fetch answers that needed the disk."
    UNCACHED_BYTES "hutong_uncached_read_bytes_total" Counter ["shard", "client_id", "topic"]
        "Bytes of record batches that fetches and queues took from the disk or the bucket."
    CACHE_BYTES "hutong_journal_cache_bytes" Gauge ["shard"]
        "Memory that the entries in the journal cache take."
    CACHE_LIMIT "hutong_journal_cache_limit_bytes" Gauge ["shard"]
        "Memory that the shard has for them now. It follows the need and the free memory."
    CACHE_COVERS "hutong_journal_cache_time_seconds" Gauge ["shard"]
        "How far back the journal cache has all entries of the shard."
    READS_UNDER_WAY "hutong_fetches_under_way" Gauge ["shard"]
        "Fetch and ListOffsets requests that wait for records, the disk or their time."
    FETCH_SESSIONS "hutong_fetch_sessions" Gauge ["shard"]
        "Fetch sessions that the shard keeps."
    FETCH_SESSION_PARTITIONS "hutong_fetch_session_partitions" Gauge ["shard"]
        "Partitions in those sessions."
    FETCH_SESSION_EVICTIONS "hutong_fetch_session_evictions_total" Counter ["shard"]
        "Fetch sessions that were ended for lack of room."
    INCREMENTAL_FETCHES "hutong_incremental_fetches_total" Counter ["shard"]
        "Fetch requests that continued a session."
    DAMAGED "hutong_damaged_entries_total" Counter ["shard"]
        "Journal entries that were found damaged or missing on disk, by whomever."
    REPAIRED "hutong_repaired_entries_total" Counter ["shard"]
        "Damaged journal entries that were fetched from another node and written again."
    SCRUB_ROUNDS "hutong_scrub_rounds_total" Counter ["shard"]
        "How often the scrub has read all journals of the shard."
    SCRUB_BYTES "hutong_scrub_read_bytes_total" Counter ["shard"]
        "Bytes of journals that the scrub has read."

    STAGE "hutong_stage_seconds" Durations ["shard", "stage"]
        "Time that produce requests spend in each stage, from the queue to the socket."
    WRITE_SECONDS "hutong_journal_write_seconds" Durations ["shard"]
        "Journal writes: from the request to the disk until it is done, sync included."
    WRITE_BYTES "hutong_journal_write_size_bytes" Sizes ["shard"]
        "Sizes of journal writes."
    SYNCS "hutong_journal_syncs_total" Counter ["shard"]
        "Calls of fdatasync; none with O_DSYNC."
    JOURNAL_READS "hutong_journal_reads_total" Counter ["shard"]
        "Reads of journals on disk, for consumers who are behind."

    PEER_UP "hutong_peer_up" Gauge ["peer"]
        "Whether this node has a connection to that other node of its cluster."
    OUT_OF_DATE "hutong_out_of_date" Gauge ["shard"]
        "Whether it serves no clients, since it lacks changes of topics, settings or users."
    PROOF_WAIT "hutong_deletions_wait_time_seconds" Gauge ["shard"]
        "How long deletions have waited for a majority to confirm the settings and the clock."
    PEERS "hutong_peers_connected" Gauge ["shard"]
        "Shards of other nodes that this one has a connection to."
    PEER_REQUESTS "hutong_peer_requests_unanswered" Gauge ["shard"]
        "Requests to other nodes that wait for an answer."
    PEER_RECEIVED "hutong_peer_received_bytes_total" Counter ["shard"]
        "Bytes that came from other nodes."
    PEER_SENT "hutong_peer_sent_bytes_total" Counter ["shard"]
        "Bytes that sockets have taken for other nodes."

    LEADS "hutong_group_leader" Gauge ["shard", "group"]
        "Whether this node leads the Raft group."
    TERM "hutong_group_term" Gauge ["shard", "group"]
        "The Raft group's term; goes up when leadership changes, and at each start."
    WON "hutong_group_elections_won_total" Counter ["shard", "group"]
        "Elections that this node won; the one at its start is among them if it is alone."
    LOST "hutong_group_leaderships_lost_total" Counter ["shard", "group"]
        "How often this node stopped leading the Raft group, or led it again in a later term."
    LEADER_MOVES "hutong_balance_leader_moves_total" Counter []
        "Leaders that this node has moved off overloaded shards, as the leader of Raft group 0."
    PARTITION_MOVES "hutong_balance_partition_moves_total" Counter []
        "Moves of partitions off overloaded shards that this node has begun, as leader of Raft \
         group 0."
    REPLICA_LAG "hutong_group_replica_lag_entries" Gauge ["shard", "group", "node"]
        "Journal entries that aren't on a replica's disk, as its leader knows; told by the leader."
    REPLICA_LAG_BYTES "hutong_group_replica_lag_bytes" Gauge ["shard", "group", "node"]
        "Bytes that a replica lacks, with the rest of its snapshot; told by the leader."
    REPLICA_LOSES "hutong_group_replica_loses_ground" Gauge ["shard", "group", "node"]
        "Whether a replica's lag grows while its leader brings it up to date."
    REPLICA_SLOWS "hutong_group_replica_slows_producers" Gauge ["shard", "group", "node"]
        "Whether the leader slows the Raft group's producers until that replica gains."
    CATCH_UP "hutong_group_catch_up_bytes_total" Counter ["shard", "group"]
        "Bytes sent to replicas that lack more than the recent entries, from cache or disk."
    SNAPSHOTS "hutong_group_snapshots_total" Counter ["shard", "group", "direction"]
        "Snapshots that brought up a replica which lacked what was trimmed, sent and received."
    SNAPSHOT_BYTES "hutong_group_snapshot_bytes_total" Counter ["shard", "group", "direction"]
        "Bytes of such snapshots, sent and received, those that were not finished included."
    INSTALLING "hutong_group_filling" Gauge ["shard", "group"]
        "Whether this node's replica is being brought up by a snapshot, and takes no part yet."
    DISK_FULL "hutong_group_disk_full" Gauge ["shard", "group"]
        "Whether the Raft group's records are refused, or would be from here, as disks are full."
    DISK_HANGS "hutong_group_disk_hangs" Gauge ["shard", "group"]
        "Whether the disk has finished no write of the Raft group, or no read, for 6 seconds."
    DAMAGED_MESSAGES "hutong_group_damaged_messages_total" Counter ["shard", "group"]
        "Messages of other nodes whose entries were not what they said, and were dropped."
    POSITION "hutong_group_position_bytes" Gauge ["shard", "group", "position"]
        "How far the Raft group's journal is: a byte address that is the same on every replica."
    LAG "hutong_group_lag_bytes" Gauge ["shard", "group", "position"]
        "Bytes by which a position is behind append."
    JOURNAL_BYTES "hutong_group_journal_bytes" Gauge ["shard", "group"]
        "Bytes of journal kept, from start to append."
    PARTITIONS "hutong_group_partitions" Gauge ["shard", "group"]
        "Partitions of the Raft group."
    QUEUED "hutong_group_queue_batches" Gauge ["shard", "group"]
        "Produce batches that wait for the writer."
    QUEUED_BYTES "hutong_group_queue_bytes" Gauge ["shard", "group"]
        "Bytes of those batches."
    PENDING "hutong_group_pending_responses" Gauge ["shard", "group", "level"]
        "Answers that wait for their acknowledgement level."
    IN_FLIGHT "hutong_group_writes_in_flight" Gauge ["shard", "group"]
        "Journal writes that are out, at most 8."
    EXPIRED "hutong_group_expired_total" Counter ["shard", "group"]
        "Produce batches whose level was not reached within their time-out."
    ENTRIES "hutong_group_entries_total" Counter ["shard", "group"]
        "Journal entries with records or commands. Several may share a disk write."
    ENTRY_BYTES "hutong_group_entry_bytes_total" Counter ["shard", "group"]
        "Bytes of those entries, padding included."
    BATCHES "hutong_group_batches_total" Counter ["shard", "group"]
        "Produce batches that the writer took."
    RECORDS "hutong_group_records_total" Counter ["shard", "group"]
        "Records appended."
    RECORD_BYTES "hutong_group_record_bytes_total" Counter ["shard", "group"]
        "Bytes of record batches appended."

    DENSE_FILES "hutong_group_dense_files" Gauge ["shard", "group"]
        "Dense files of the Raft group on this node."
    DENSE_BYTES "hutong_group_dense_bytes" Gauge ["shard", "group"]
        "Length of those files, with records that no longer count."
    SETTLED "hutong_group_settled_bytes_total" Counter ["shard", "group"]
        "Bytes of dense files that were made from the journal."
    KEPT "hutong_group_kept_bytes_total" Counter ["shard", "group"]
        "Those of them that are kept segments, and were not copied."
    MERGED "hutong_group_merged_bytes_total" Counter ["shard", "group"]
        "Bytes of dense files that merges have made from others."
    COMPACTED "hutong_group_compacted_bytes_total" Counter ["shard", "group"]
        "Bytes of record batches that compaction has gone through."
    PULLED "hutong_group_pulled_bytes_total" Counter ["shard", "group"]
        "Bytes of dense files that were made from the records of other nodes."
    DENSE_DAMAGED "hutong_group_dense_damaged_total" Counter ["shard", "group"]
        "Dense files, and blocks of them, that were found damaged."
    MISSING "hutong_group_missing_ranges" Gauge ["shard", "group"]
        "Ranges of offsets that this node lacks now, and must get from another one."

    BUCKET_READY "hutong_bucket_ready" Gauge []
        "Whether the bucket answers, and has a claim of this cluster."
    BUCKET_PROBLEMS "hutong_bucket_problems" Gauge ["shard"]
        "Problems with the bucket. `hutong cluster status` names them."
    BUCKET_REQUESTS "hutong_bucket_requests_total" Counter ["request"]
        "Requests to the bucket: `put`, `get`, `list` and `delete`."
    BUCKET_FAILURES "hutong_bucket_failures_total" Counter ["request"]
        "Those that were refused, or got no answer."
    BUCKET_BYTES "hutong_bucket_bytes_total" Counter ["request"]
        "The bytes of their objects."
    BUCKET_BACKUP "hutong_bucket_backup_time_seconds" Gauge []
        "When the newest backup in the bucket was made, or 0. It is absent if backups are off."
    UNPACKED "hutong_group_unpacked_bytes" Gauge ["shard", "group"]
        "On the leader, settled records of tiered topics that aren't in the bucket yet."
    PACK_DELAY "hutong_group_pack_delay_time_seconds" Gauge ["shard", "group"]
        "How long ago the first of them should have gone there."
    LOST_OBJECTS "hutong_group_lost_objects" Gauge ["shard", "group"]
        "Objects in the bucket that were found missing or damaged in the last half hour."
    TOPIC_PACKED "hutong_topic_bucket_bytes" Gauge ["topic"]
        "Records in the bucket, of the partitions that this node leads."

    TRANSACTIONAL_IDS "hutong_transactional_ids" Gauge ["shard", "group"]
        "Transactional ids whose coordinator is this Raft group."
    TRANSACTIONS_OPEN "hutong_transactions_open" Gauge ["shard", "group"]
        "Open transactions of those ids."
    OLDEST_TRANSACTION "hutong_transactions_longest_open_time_seconds" Gauge ["shard", "group"]
        "How long the oldest of them has been open, or 0."
    TRANSACTIONS_HANGING "hutong_transactions_hanging" Gauge ["shard", "group"]
        "Transactions that are still open in this Raft group 10 s after their time-out."
    TRANSACTIONS_UNCONFIRMED "hutong_transactions_unconfirmed_outcomes" Gauge ["shard", "group"]
        "Commits and aborts that other Raft groups haven't confirmed to this coordinator yet."
    ABORTED_KEPT "hutong_transactions_aborted_kept" Gauge ["shard", "group"]
        "Aborted transactions that the Raft group's partitions remember, once for each partition."
    TRANSACTIONS_COMMITTED "hutong_transactions_committed_total" Counter ["shard", "group"]
        "Transactions that this coordinator has committed."
    TRANSACTIONS_ABORTED "hutong_transactions_aborted_total" Counter ["shard", "group"]
        "Transactions that this coordinator has aborted, for whatever reason."
    TRANSACTIONS_TIMED_OUT "hutong_transactions_timed_out_total" Counter ["shard", "group"]
        "Those of them that reached their time-out."

    TOPIC_BYTES "hutong_topic_bytes" Gauge ["topic"]
        "Bytes of record batches that this node keeps of a topic, in journals and dense files."
    TOPIC_SETTLED "hutong_topic_settled_bytes" Gauge ["topic"]
        "Those of them that are in dense files."
    TOPIC_DIRTY "hutong_topic_dirty_ratio" Gauge ["topic"]
        "Share of a compacted topic's settled bytes that no compaction has reached yet."
    TOPIC_WAITS "hutong_topic_compaction_partitions" Gauge ["topic", "waits_for"]
        "Partitions of a compacted topic on this node, by what their compaction waits for."
    TOPICS_OMITTED "hutong_omitted_topics" Gauge []
        "Topics without lines of their own, as there are too many."
    TRASH_TOPICS "hutong_trash_topics" Gauge []
        "Deleted topics of the cluster that can still be restored. Each node tells the same number."
    TRASH_BYTES "hutong_trash_bytes" Gauge []
        "Bytes of record batches that this node keeps of those topics."

    QUEUE_RECORDS "hutong_queue_records" Gauge ["share_group", "topic", "state"]
        "Unfinished records of a share group in the partitions that this node leads: ready for a \
         consumer, locked by one, waiting for a delay, a backoff, their key or the end of a pause \
         or a stall, or dying before a dead letter."
    QUEUE_AGE "hutong_queue_longest_wait_time_seconds" Gauge ["share_group", "topic"]
        "Age of the oldest of these records. It is looked at every ten seconds."
    QUEUE_WAIT "hutong_queue_due_wait_time_seconds" Gauge ["share_group", "topic"]
        "How long the oldest record that is due has waited for a consumer. Delays and backoffs \
         don't count."
    QUEUE_STALLED "hutong_queue_stalled_partitions" Gauge ["share_group", "topic"]
        "Partitions in which a share group has reached a bound, so that new records wait beside \
         free consumers. The log names the bound."
    QUEUE_HELD "hutong_queue_held_records" Gauge ["share_group", "topic"]
        "Records that have passed their retention, and only stay because the share group hasn't \
         finished them or an earlier one."
    QUEUE_KEY_BACKLOG "hutong_queue_key_backlog_records" Gauge ["share_group", "topic"]
        "Records of the key with the longest backlog in an ordered queue, or 0 below 10,000. The \
         log names the key."
    QUEUE_FATES "hutong_queue_records_total" Counter ["share_group", "topic", "fate"]
        "Records that were delivered, accepted, released or rejected, whose lock expired, that are \
         dead, or that were lost to retention, since this node began to lead their partitions."
    QUEUES_OMITTED "hutong_omitted_queues" Gauge []
        "Topics of share groups without lines of their own, as there are too many."

    CONSUMER_MEMBERS "hutong_consumer_group_members" Gauge ["consumer_group"]
        "Members of a consumer group that is coordinated by this node."
    CONSUMER_PARTITIONS "hutong_consumer_group_partitions" Gauge ["consumer_group"]
        "Partitions that a consumer group has committed offsets of, or that its members have."
    CONSUMER_TOTAL_LAG "hutong_consumer_group_total_lag_records" Gauge ["consumer_group"]
        "Records behind a consumer group's committed offsets, all partitions together."
    CONSUMER_LAG "hutong_consumer_group_lag_records" Gauge
        ["consumer_group", "topic", "partition"]
        "Records behind a consumer group's committed offset of a partition, or all its records \
         if a member has it and nothing is committed."
    CONSUMER_OFFSET "hutong_consumer_group_committed_offset" Gauge
        ["consumer_group", "topic", "partition"]
        "That offset, if there is one. It stands still while the consumer is stuck."
    CONSUMER_OMITTED "hutong_consumer_lag_omitted_partitions" Gauge []
        "Partitions of consumer groups that aren't told one by one, as there are too many."
    CONSUMER_UNKNOWN "hutong_consumer_lag_unknown_partitions" Gauge []
        "Partitions of consumer groups whose end is not known now: no lag has them in it."
    SCHEMAS_END "hutong_schemas_offset" Gauge []
        "How far this node has read the topic _schemas. Only a node that uses schemas has it."
    SCHEMAS_CURRENT "hutong_schemas_current" Gauge []
        "1 if this node's last attempt to read the topic _schemas to its end has worked."
    SCHEMA_CHECKS "hutong_schema_checks_total" Counter ["result"]
        "Batches checked against schemas: passed, refused, or undecided and sent again."
    SCHEMA_CHECKED_BYTES "hutong_schema_checked_bytes_total" Counter []
        "Bytes of the batches that were checked against schemas, as producers sent them."
    SCHEMA_CHECKS_WAITING "hutong_schema_checks_waiting" Gauge []
        "Produce requests that wait for the check of their schemas."
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_follow_the_conventions() {
        let mut names = BTreeSet::new();
        for family in FAMILIES {
            let name = family.name;
            assert!(names.insert(name), "{name} is there twice");
            assert!(name.starts_with("hutong_") || name.starts_with("process_"), "{name}");
            assert!(name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'), "{name}");
            assert_eq!(name.ends_with("_total"), family.kind == MetricKind::Counter, "{name}");
            assert_eq!(
                name.ends_with("_seconds"),
                name.ends_with("_time_seconds") || family.kind == MetricKind::Durations,
                "{name}"
            );
            assert!(family.help.ends_with('.'), "{name}: {}", family.help);
        }
    }
}
