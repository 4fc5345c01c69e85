//! Every limit and size of the broker in one place, checked against each other at compile time.
//!
//! Each queue of the broker has its limit here. The memory that a client can make the broker hold
//! follows from these limits and from the flags of `hutong serve`, and from nothing else. Under a
//! memory limit, `config/memory` lowers those of [`MemorySizes`].

use std::time::Duration;

/// The largest Kafka frame accepted from a client, without its length prefix. Kafka calls it
/// `socket.request.max.bytes`.
pub const FRAME_BYTES_MAX: usize = 32 << 20;

/// The largest frame of any request that isn't named below. It also bounds array counts.
pub const SMALL_FRAME_BYTES_MAX: usize = 1 << 20;

/// How many bytes a Fetch request takes for each partition. No other request that consumers send
/// for all their partitions takes more.
pub const FETCHED_PARTITION_BYTES: usize = 33;

/// The largest Fetch, ListOffsets, OffsetForLeaderEpoch or DeleteRecords request. It can name all
/// partitions of the largest topic, and as many others as fit into a small frame.
pub const PARTITIONS_FRAME_BYTES_MAX: usize =
    TOPIC_PARTITIONS_MAX as usize * FETCHED_PARTITION_BYTES + SMALL_FRAME_BYTES_MAX;

/// The largest JoinGroup, SyncGroup or OffsetCommit request. It has room for the members' ids and
/// metadata, and for everything they may be assigned. A request that exceeds what a group may keep
/// still gets a proper error if it fits in here.
pub const GROUP_FRAME_BYTES_MAX: usize = 2 * CONSUMER_GROUP_BYTES_MAX + SMALL_FRAME_BYTES_MAX;

/// The largest record batch of any topic, whatever its `max.message.bytes` says.
pub const RECORD_BATCH_BYTES_MAX: usize = 16 << 20;

/// The largest batch in a partition: the dead letter of the largest record, with its own headers.
pub const STORED_BATCH_BYTES_MAX: usize = RECORD_BATCH_BYTES_MAX + 4096;

/// The largest record batch that a topic allows by default, as in Kafka.
pub const RECORD_BATCH_BYTES_DEFAULT: usize = 1_048_588;

/// The least time that a Produce request with `acks=1`, or without a timeout, may wait for its
/// acknowledgement.
pub const PRODUCE_DISK_WAIT_MS: u32 = 5000;

/// Journal writes begin at multiples of this, and their sizes are multiples of it. O_DIRECT works
/// with this unit everywhere.
pub const ENTRY_ALIGN_BYTES: usize = 4096;

/// The size that the writer aims for in a journal entry. Further requests go into the next entry.
pub const ENTRY_BYTES_TARGET: usize = 1 << 20;

/// The largest journal entry, header and padding included.
pub const ENTRY_BYTES_MAX: usize = 20 << 20;

/// How many journal writes of one group may be under way at the same time.
pub const JOURNAL_WRITES_IN_FLIGHT_MAX: usize = 8;
/// How many entries a group's journal writes that are under way may hold together. Recovery relies
/// on this: if two entries are further apart, the first was on disk before the write of the second
/// began.
pub const JOURNAL_ENTRIES_IN_FLIGHT_MAX: usize = 64;
/// How many entries may share one disk write, if they arrive faster than the disk can write them.
pub const JOURNAL_ENTRIES_PER_WRITE_MAX: usize = JOURNAL_ENTRIES_IN_FLIGHT_MAX / 2;
/// The most bytes of a disk write that several journal entries share.
pub const JOURNAL_JOINT_WRITE_BYTES_MAX: usize = 256 << 10;
/// While a journal write is under way, the requests and entries behind it wait until they have this
/// many bytes. A disk needs about as long to begin a write as for this many bytes. So for larger
/// writes it is the bytes that count, and several are under way at once.
pub const JOURNAL_WRITE_BYTES_ENOUGH: usize = 64 << 10;
/// How much of a group's journal may wait in memory, roughly, if this node's disk is slower than
/// the other nodes'.
pub const JOURNAL_UNWRITTEN_BYTES_MAX: u64 = 32 << 20;

/// The most payload in one message to a follower, unless a single entry is larger.
pub const RAFT_MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// The most entries in one message.
pub const RAFT_ENTRIES_PER_MESSAGE_MAX: usize = 4096;
/// How many messages with entries may be on their way to one follower of a group.
pub const RAFT_MESSAGES_IN_FLIGHT_MAX: usize = 64;
/// Larger terms and indexes are refused. No cluster gets that far, and sums with them could
/// overflow.
pub const RAFT_NUMBER_MAX: u64 = 1 << 62;

/// How many bytes of one shard's messages may wait for another shard of the node. Beyond that, the
/// messages that may be lost are dropped.
pub const SHARD_MAIL_BYTES_FULL: usize = 8 << 20;
/// How many bytes of messages that must not be lost may wait for another shard. A shard that leaves
/// so many unread is taken to hang, and the node ends.
pub const SHARD_MAIL_BYTES_MAX: usize = 512 << 20;
/// How many bytes of other shards' messages a shard takes out of its mailbox for one turn.
pub const SHARD_MAIL_BYTES_PER_TURN: usize = 4 << 20;

/// How many requests to one shard of another node may wait for their answers.
pub const PEER_REQUESTS_MAX: u32 = 4096;
/// How many answers to one shard may wait to leave together with another message. Beyond that they
/// are sent at once, so that their sender can send more requests.
pub const PEER_ANSWERS_HELD_MAX: usize = RAFT_MESSAGES_IN_FLIGHT_MAX / 4;
/// How many bytes may wait for the socket of a connection to another node. Messages beyond that are
/// dropped, and Raft sends them again.
pub(crate) const PEER_UNSENT_BYTES_MAX: usize = 96 << 20;
/// The largest checkpoint that a member accepts in a snapshot. It is held in memory.
pub const SNAPSHOT_CHECKPOINT_BYTES_MAX: u64 = 4 << 30;
/// How many bytes of a leader's messages may wait for the writer of a follower. Messages beyond
/// that are dropped, and Raft sends them again.
pub const PEER_QUEUE_BYTES_MAX: usize = 96 << 20;
/// How many bytes a leader may append before its followers have committed them. Its cache must keep
/// all of them, and a follower would drop more.
pub const UNCOMMITTED_BYTES_MAX: usize = PEER_QUEUE_BYTES_MAX;

/// The size of a segment file.
pub const SEGMENT_BYTES_DEFAULT: u64 = 128 << 20;
/// The smallest size of a segment file. An entry of the largest size must fit behind the header.
pub const SEGMENT_BYTES_MIN: u64 = 32 << 20;
/// The largest size of a segment file.
pub const SEGMENT_BYTES_MAX: u64 = 4 << 30;

/// If the disk has no space for a whole segment, a journal that can't continue otherwise gets the
/// next one in parts. This is the size of a part, or a sixteenth of the segment if that is less.
pub const SEGMENT_PART_BYTES_MAX: u64 = 2 << 20;

/// How many segments are made ahead of need.
pub const SEGMENTS_AHEAD: u64 = 2;

/// How many bytes the journals of a node keep together before their records are settled.
pub const JOURNAL_BYTES_DEFAULT: u64 = 1 << 30;

/// The memory in which the records of a journal are sorted. A job that gathers the blocks of a
/// kept segment takes a quarter of it.
pub(crate) const SETTLE_BYTES_MAX: usize = SEGMENT_BYTES_DEFAULT as usize;

/// Producers are slowed down while a journal whose records must be copied out has grown to over
/// this many times its intended size.
pub const JOURNAL_TIMES_MAX: u64 = 16;

/// The size of a block in a dense file, unless a single batch is larger. It is what clients fetch
/// of a partition by default.
pub const DENSE_BLOCK_BYTES: usize = 1 << 20;

/// Dense files whose blocks are smaller than this on average are rewritten, since each block costs
/// a read.
pub const SMALL_BLOCK_BYTES: u64 = DENSE_BLOCK_BYTES as u64 / 4;

/// If a partition's batches in one journal entry are smaller than this, they are copied out of a
/// kept segment. A read takes whole pages, so it would cost over one and a half times their bytes.
pub const SMALL_RUN_BYTES: usize = 8 << 10;

/// How many small blocks of kept segments a shard lists in memory. Beyond that, they are copied
/// even if producers notice.
pub const KEPT_SMALL_BLOCKS_MAX: u64 = 1 << 20;

/// How many dense files are merged into one.
pub const DENSE_MERGE_FILES: usize = 8;

/// The memory in which a shard keeps the blocks that consumers have read last. It reads no more
/// blocks at the same time than fit in here. That is a block for each of 64 partitions, which
/// share the reads of a kept segment.
pub const DENSE_CACHE_BYTES: usize = 64 << 20;

/// How many ranges or partitions a question about settled records names.
pub const SETTLED_QUESTION_ITEMS_MAX: usize = 4096;

/// How many questions of other nodes about a group's settled records may wait.
pub const SETTLED_QUESTIONS_MAX: usize = 8;

/// An answer with settled records ends after this many bytes, since Raft's messages wait behind it.
pub const SETTLED_ANSWER_BYTES: usize = 2 << 20;

/// How many bytes of records that it has fetched from other nodes a group gathers in memory for one
/// dense file.
pub(crate) const SETTLED_GATHER_BYTES: usize = 64 << 20;

/// The memory that compaction needs for a key.
pub const COMPACTION_KEY_BYTES: usize = 29;

/// How many keys one round of compaction can know, by default.
pub const COMPACTION_KEYS_DEFAULT: usize = (64 << 20) / COMPACTION_KEY_BYTES;

/// How many bytes of requests may wait for the writer of a shard. Beyond that, the shard stops
/// reading from connections that send more, until half is gone.
pub const REQUEST_QUEUE_BYTES_MAX: usize = 32 << 20;

/// A shard's memory for incomplete frames that are small.
pub(crate) const SMALL_FRAMES_BYTES_MAX: usize = 64 << 20;
/// A shard's memory for incomplete frames with their own buffers.
pub const LARGE_FRAMES_BYTES_MAX: usize = 192 << 20;
/// How many bytes of read buffers a thread keeps for reuse.
pub const SPARE_BUFFERS_BYTES_MAX: usize = 32 << 20;
/// How much freed memory the allocator keeps, instead of returning it and paging it in again.
pub const ALLOCATOR_KEPT_BYTES_MAX: usize = 256 << 20;

/// How many produce requests of a shard may wait for a position or a deadline.
pub const PENDING_RESPONSES_MAX: usize = 1 << 20;

/// How many bytes of responses a connection may leave unread before the broker stops reading from
/// it.
pub const CONNECTION_UNSENT_BYTES_MAX: usize = 4 << 20;

/// How many bytes of responses all clients of a shard together may leave unread. Beyond that, Fetch
/// responses are limited to `FETCH_RESPONSE_BYTES_SHORT`.
pub const SHARD_UNSENT_BYTES_MAX: usize = 64 << 20;
/// The largest Fetch response while too many bytes are unread.
pub const FETCH_RESPONSE_BYTES_SHORT: usize = 64 << 10;

/// The size of the recent entries in a shard's journal cache. Older entries come on top.
pub const JOURNAL_CACHE_BYTES_DEFAULT: usize = 48 << 20;
/// How long older entries stay in the journal cache, unless an option gives the cache a size. That
/// covers a deployment of consumers, or the restart of a node.
pub const JOURNAL_CACHE_AGE: Duration = Duration::from_secs(300);

/// How much of the journal is read at a time for a consumer that lags behind.
pub const READ_CHUNK_BYTES: usize = 1 << 20;

/// A Fetch that already has records is answered after no more than this many chunks were read.
pub const FETCH_CHUNKS_MAX: u32 = 8;

/// The largest Fetch response, whatever the client asks for.
pub const FETCH_RESPONSE_BYTES_MAX: usize = 16 << 20;

/// How much one ListOffsets request may have decompressed to find records by their timestamps.
/// Beyond that, lookups return the first record of a batch instead of the exact one.
pub const LOOKUP_BYTES_MAX: u64 = 128 << 20;

/// How much of one Produce request may be decompressed to count its records: eight times the
/// largest batch. A request that needs more is refused. This limits how long one request keeps a
/// shard busy. `docs/dev/design.md` has the reason.
pub const PRODUCE_DECOMPRESSED_BYTES_MAX: u64 = 128 << 20;

/// Once this much was decompressed in a turn, the remaining requests wait for the next turn.
pub const TURN_DECOMPRESSED_BYTES: u64 = 8 << 20;

/// The longest time that a long poll may wait.
pub const FETCH_WAIT_MS_MAX: i32 = 600_000;

/// How many partitions all long polls of a shard may name together. Each takes some hundred bytes.
/// Beyond that, the long poll that names the most is answered early.
pub const LONG_POLL_PARTITIONS_MAX: usize = 1 << 20;

/// How many fetch sessions a shard keeps, unless the cluster sets another number. As in Kafka.
pub const FETCH_SESSIONS_DEFAULT: usize = 1000;
/// How many partitions all fetch sessions of a shard may have together. Each takes some hundred
/// bytes.
pub const FETCH_SESSION_PARTITIONS_MAX: usize = 1 << 18;
/// A fetch session that was unused for longer gives way to any other. One that is older gives way
/// to a larger one. As in Kafka.
pub const FETCH_SESSION_EVICTION_AGE: Duration = Duration::from_secs(120);

/// The longest name of a topic, as in Kafka.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// How many partitions a topic may have.
pub const TOPIC_PARTITIONS_MAX: i32 = 100_000;

/// How many partitions all topics may have together.
pub const PARTITIONS_MAX: usize = 1_000_000;

/// How many partitions the topics in the trash may have together. The largest topic fits. A further
/// deletion purges the oldest topics.
pub const TRASH_PARTITIONS_MAX: usize = TOPIC_PARTITIONS_MAX as usize;

/// How full a node's disk may be, in percent, before the node has topics in the trash purged early.
pub const TRASH_DISK_PERCENT: u64 = 90;

/// How many partitions may be moving to other Raft groups at a time, including those that wait.
pub const MOVES_MAX: usize = 4096;

/// The most bytes of records or of state that a move sends at a time, unless one batch is larger.
/// Producers of the target group may have to wait for that much to be written.
pub const MOVE_PART_BYTES: usize = 512 << 10;

/// How many nodes a cluster may have, including those that are being removed.
pub const NODES_MAX: usize = 128;

/// How many removed nodes a cluster may have. Their ids are remembered.
pub const NODES_FORGOTTEN_MAX: usize = 10_000;

/// The largest node id, since every broker id must fit an `i32`.
pub const NODE_ID_MAX: u32 = 2_000_000;

/// The longest name or address of a host.
pub const HOST_BYTES_MAX: usize = 255;
/// The longest name of a node's rack.
pub const RACK_BYTES_MAX: usize = 128;
/// The most bytes of a file in one answer to a backup of the cluster.
pub const FILE_PART_BYTES_MAX: usize = 1 << 20;
/// How many answers with parts of files a shard prepares for backups at a time.
pub const FILE_PARTS_IN_FLIGHT_MAX: usize = 2;
/// The longest time for which one request of a backup keeps transactions from ending.
pub const BACKUP_HOLD_MS_MAX: u32 = 5000;

/// How many groups a data directory may have.
pub const GROUPS_MAX: u32 = 1024;

/// How many shards a node may have. Broker ids leave room for 1000.
pub const SHARDS_MAX: u16 = 512;

/// How many listeners a node can have.
pub const LISTENERS_MAX: usize = 16;

/// How many batches of an idempotent producer are remembered for each partition, as in Kafka.
pub const PRODUCER_BATCHES_REMEMBERED: usize = 5;

/// How many idempotent producers are remembered for each partition. The one that has been silent
/// the longest is forgotten first.
pub const PRODUCERS_PER_PARTITION_MAX: usize = 10_000;

/// How many batches a shard remembers that it has refused for a gap in their sequence numbers. More
/// are refused until one of these is sent again.
pub const GAPS_REMEMBERED: usize = 10_000;

/// How long such a batch is remembered. That is longer than clients pause before a retry.
pub const GAPS_REMEMBERED_MS: u32 = 60_000;

/// A repeated batch with more decompressed bytes isn't compared with the stored one.
pub const DUPLICATE_DECOMPRESSED_BYTES_MAX: u64 = 16 << 20;

/// How many stored batches a shard reads at a time, to compare them with repeated ones. The
/// producers of further repeated batches must try again.
pub const DUPLICATE_READS_MAX: usize = 64;

/// A stored batch that isn't read within this time counts as unreadable for such a comparison.
pub const DUPLICATE_READ_MS: u32 = 5000;

/// A checkpoint of a group's indexes is written each time the journal has grown by this much. So a
/// restart reads little more of the journal than this.
pub const CHECKPOINT_JOURNAL_BYTES: u64 = 256 << 20;

/// How often partitions are checked for records that their topics no longer keep.
pub const RETENTION_INTERVAL: std::time::Duration = std::time::Duration::from_secs(10);

/// How many journal chunks each shard keeps for consumers that lag behind.
pub const READ_CHUNKS_KEPT: usize = 16;

/// How many chunks are read ahead of the current one.
pub const READ_AHEAD_CHUNKS: u32 = 3;

/// For how many damaged entries of one group other nodes are asked at the same time.
pub const REPAIRS_IN_FLIGHT_MAX: usize = 4;

/// How many damaged places of one shard are remembered. Readers of further ones get an error.
pub const DAMAGED_PLACES_MAX: usize = 1024;

/// How many damaged places of one group are named in one answer to a node that isn't open yet.
pub const DAMAGED_PLACES_TOLD_MAX: usize = 64;

/// How many questions about the journals of one shard may wait for its disk. They come from other
/// nodes and from tools. Further ones are refused.
pub const JOURNAL_QUESTIONS_MAX: usize = 16;

/// How much the scrub reads of a journal at a time.
pub const SCRUB_READ_BYTES: usize = 256 << 10;

/// How much the scrub of a node reads in a second by default.
pub const SCRUB_BYTES_PER_SECOND_DEFAULT: u64 = 4 << 20;

/// How many producer ids a shard takes from the catalog at a time.
pub const PRODUCER_IDS_PER_BLOCK: u32 = 1000;

/// How many consumer groups one Raft group may have, with or without members.
pub const CONSUMER_GROUPS_MAX: usize = 100_000;

/// How many unused member ids one Raft group remembers. The broker gives them to new members of
/// classic groups, which must join with them. When there are more, the oldest is forgotten.
pub const GIVEN_MEMBER_IDS_MAX: usize = 10_000;

/// How many bytes the members of one consumer group may say about themselves, including their
/// names. Their assignments may take as much again. The state of a group is one record, which must
/// fit into a journal entry beside others.
pub const CONSUMER_GROUP_BYTES_MAX: usize = 8 << 20;

/// How much memory the members and assignments of all consumer groups of one Raft group may take.
/// Requests that would add to that are refused, and all others continue. New members are accepted
/// up to half of it. The rest is for existing members, whose metadata and assignments may grow when
/// their groups rebalance.
pub const CONSUMER_GROUPS_BYTES_MAX: usize = 512 << 20;

/// How many milliseconds a node's time of day may differ from the other nodes'. Beyond that, the
/// node deletes nothing by its age.
pub const CLOCKS_APART_MS_MAX: u64 = 300_000;

/// The longest id of a consumer group or of a static member, and the longest name of a protocol.
pub const CONSUMER_GROUP_NAME_BYTES_MAX: usize = 1024;

/// How many consumer groups may have settings of their own.
pub const CONFIGURED_GROUPS_MAX: usize = 10_000;

/// How many promoted topics a cluster remembers. Beyond that it forgets the oldest.
pub const PROMOTED_TOPICS_MAX: usize = 100_000;

/// How many ACLs and quotas a cluster remembers as copied by mirrors.
pub const MIRROR_FINGERPRINTS_MAX: usize = 2 * ACLS_MAX;

/// The largest state of a queue that a mirror copies, which is about 100,000 ranges of unfinished
/// records. Of a larger one it only copies the start offset.
pub const QUEUE_STATE_SNAPSHOT_BYTES_MAX: usize = 3 << 20;

/// How many share groups a cluster may have.
pub const SHARE_GROUPS_MAX: usize = 10_000;

/// How many subscriptions all share groups may have. A subscription is one group's to one topic.
pub const SHARE_SUBSCRIPTIONS_MAX: usize = 10_000;

/// For how many partitions all share groups together may have altered start offsets.
pub const SHARE_STARTS_MAX: usize = 100_000;

/// How many members a share group may have.
pub const SHARE_GROUP_MEMBERS_MAX: usize = 10_000;

/// How many topics the members of all share groups of one coordinator may name. A member counts as
/// one more.
pub const SHARE_MEMBER_TOPICS_MAX: usize = 100_000;

/// How many share sessions a shard keeps. Their partitions have the limit of fetch sessions.
pub const SHARE_SESSIONS_MAX: usize = 10_000;

/// For how many partitions one request may ask for the offsets of share groups.
pub const SHARE_OFFSETS_PER_REQUEST_MAX: usize = 200_000;

/// How many queues a Raft group may have. Each is one share group's state in one partition.
pub const QUEUES_MAX: usize = 100_000;

/// While a share group's members times a topic's partitions are at most this many, each member is
/// assigned all partitions.
pub const SHARE_ASSIGNED_MAX: usize = 1_000;

/// How many records of one priority may wait in a queue for a retry, their key or a dead letter.
/// Beyond that, new records aren't delivered.
pub const QUEUE_UNFINISHED_MAX: u64 = 100_000;

/// How many delayed ranges a queue may have for one priority. Beyond that, new
/// records aren't read.
pub const QUEUE_DELAYED_RANGES_MAX: usize = 70_000;

/// How many bytes of a partition one delayed range covers, while there are few.
pub const QUEUE_DELAYED_RANGE_BYTES: usize = 256 << 10;

/// How many ranges of unfinished records all queues of a Raft group may have, and how many
/// delayed ranges. Beyond that, a queue that has any of them takes no new records.
pub const QUEUE_PLACES_MAX: usize = 250_000;

/// The limits on the size of queues. The simulator sets smaller ones, so that its queues reach
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueBounds {
    pub queues: usize,
    pub unfinished: u64,
    pub delayed_ranges: usize,
    pub delayed_range_bytes: usize,
    pub places: usize,
}

/// How many bytes of decompressed batches a shard keeps, to deliver their records a few at a time.
pub const QUEUE_OPENED_BYTES_MAX: usize = 16 << 20;

/// How many characters a consumer may store with an offset. Kafka's name for this limit is
/// `offset.metadata.max.bytes`, although it counts characters.
pub const OFFSET_METADATA_CHARS_MAX: usize = 4096;

/// How many bytes of metadata all offsets of one commit may have together.
pub const COMMIT_METADATA_BYTES_MAX: usize = 1 << 20;

/// For how many partitions of consumer groups the metrics of a node have separate lines.
pub const METRICS_OFFSETS_MAX: usize = 10_000;

/// How many partitions, blocks, groups or queues one step of a shard's background work goes
/// through.
pub const SLICE_ITEMS: usize = 2048;

/// How many consumer groups and offsets, or ends of partitions, a shard reports to the metrics
/// between two turns.
pub const METRICS_PART_MAX: usize = 4096;

/// How many bytes of records about consumer groups may wait to be applied. Beyond that, a client
/// that commits offsets must wait for the answer before it is read again.
pub const COORDINATOR_UNAPPLIED_BYTES_MAX: usize = 1 << 20;

/// How many members a consumer group may have, whatever `group.max.size` says.
pub const CONSUMER_GROUP_MEMBERS_MAX: usize = 10_000;

/// The longest member id, instance id and rack of a consumer group's member. Client ids and hosts
/// are cut to this length.
pub const MEMBER_STRING_BYTES_MAX: usize = 1024;

/// How many bytes the different subscriptions of one consumer group may take. Members with the same
/// subscription share one.
pub const CONSUMER_GROUP_SUBSCRIPTION_BYTES_MAX: usize = 16 << 20;

/// How many protocols a classic member may offer, and how many bytes their metadata may have
/// together.
pub const CLASSIC_PROTOCOLS_MAX: usize = 64;
/// See [`CLASSIC_PROTOCOLS_MAX`].
pub const CLASSIC_PROTOCOL_BYTES_MAX: usize = SMALL_FRAME_BYTES_MAX;

/// The longest regular expression that a member may subscribe with.
pub const TOPIC_REGEX_BYTES_MAX: usize = 4096;

/// How much a compiled regular expression may take. Some short expressions become huge, and are
/// refused.
pub const TOPIC_REGEX_COMPILED_BYTES_MAX: usize = 256 << 10;

/// How many different regular expressions one consumer group may have.
pub const CONSUMER_GROUP_REGEXES_MAX: usize = 32;

/// How many records may be written together for one consumer group. It is enough to switch a group
/// of the largest size to the new protocol, including the target assignments of all members.
pub const CONSUMER_GROUP_RECORDS_MAX: usize = 4 * CONSUMER_GROUP_MEMBERS_MAX + 64;

/// The most bytes of the records that are written together for one consumer group. They must fit
/// into a journal entry beside others.
pub const CONSUMER_GROUP_BATCH_BYTES_MAX: usize = 2 * CONSUMER_GROUP_BYTES_MAX;

/// The longest name of a user. The subject of a certificate is such a name.
pub const USER_NAME_BYTES_MAX: usize = 1024;

/// The longest principal: `User:` and a name.
pub const PRINCIPAL_BYTES_MAX: usize = USER_NAME_BYTES_MAX + 5;

/// How many users a cluster may have.
pub const USERS_MAX: usize = 20_000;

/// The longest list of super users. It must fit into a string of Kafka's protocol.
pub const SUPER_USERS_BYTES_MAX: usize = 16 << 10;

/// The longest salt of a user's credential.
pub const SALT_BYTES_MAX: usize = 256;

/// The longest message of a SCRAM exchange.
pub(crate) const SCRAM_MESSAGE_BYTES_MAX: usize = 8 << 10;

/// How many ACLs a cluster may have. Every shard has all of them in memory.
pub const ACLS_MAX: usize = 200_000;
/// How many bytes the principals, names and hosts of all ACLs may have together.
pub const ACLS_BYTES_MAX: usize = 32 << 20;
/// The longest name of a resource in an ACL.
pub const ACL_NAME_BYTES_MAX: usize = 1024;
/// How many ACLs one request may create or delete, as in Kafka.
pub const ACLS_PER_CHANGE_MAX: usize = 10_000;
/// How many bytes the ACLs that one request creates or deletes may have.
pub const ACL_CHANGE_BYTES_MAX: usize = SMALL_FRAME_BYTES_MAX;
/// After this many comparisons with ACLs, the further filters of a request are refused.
pub const ACL_COMPARISONS_MAX: usize = 2_000_000;

/// For how many topics a connection remembers that it may write to them. Each takes one bit.
pub const WRITABLE_TOPICS_REMEMBERED: u32 = 1 << 16;

/// How many users, client ids and addresses may have quotas.
pub const QUOTAS_MAX: usize = 20_000;
/// For how many users, client ids and addresses a shard tracks a quota at the same time. A default
/// quota is tracked for each name that it applies to.
pub const QUOTA_BUDGETS_MAX: usize = 100_000;

/// How many credentials or quotas one request may change.
pub const ACCESS_CHANGES_PER_REQUEST_MAX: usize = 1000;

/// How many denials of one turn are reported.
pub const DENIALS_PER_TURN_MAX: usize = 1024;
/// For how many different failures a shard counts repetitions for the audit log.
pub const AUDIT_FAILURES_REMEMBERED: usize = 1024;
/// The longest reason in the audit log. A reason may quote a token or a certificate.
pub const AUDIT_REASON_BYTES_MAX: usize = 4 << 10;
/// The size of the table in which a shard counts failed logins by address.
pub const FAILING_ADDRESSES_MAX: u64 = 4093;

/// How often a client may ask for the API versions before it logs in.
pub const UNAUTHENTICATED_REQUESTS_MAX: u8 = 8;

/// The largest frame of a client that hasn't logged in yet. Tokens of OAuth are long.
pub const UNAUTHENTICATED_FRAME_BYTES_MAX: usize = 64 << 10;

/// How many connections of a shard may be in their TLS handshake or their first login.
pub const UNAUTHENTICATED_MAX: usize = 1000;

/// The longest message of a TLS handshake, such as a chain of certificates. rustls sets it.
pub const TLS_MESSAGE_BYTES_MAX: usize = 64 << 10;

/// The longest first message of a TLS handshake. It is held twice while it is incomplete.
pub const TLS_FIRST_MESSAGE_BYTES_MAX: usize = TLS_MESSAGE_BYTES_MAX / 2;

/// How many plain bytes a connection sends with one key of TLS 1.3. Java stops at 128 GiB, and then
/// asks for a new key with each record that it reads, which rustls takes for a flood.
pub const TLS_SENT_BYTES_PER_KEY_MAX: u64 = 16 << 30;

/// How many key updates and other records without data one read of a TLS connection may bring,
/// besides one for each [`TLS_DATA_BYTES_PER_KEY_MIN`] of its data. A new key is far more work than
/// its few bytes.
pub const TLS_KEY_UPDATES_IN_A_READ_MAX: usize = 32;

/// See [`TLS_KEY_UPDATES_IN_A_READ_MAX`].
pub const TLS_DATA_BYTES_PER_KEY_MIN: usize = 4 << 10;

/// How many steps of TLS handshakes a shard has with the threads that compute them.
pub const HANDSHAKE_STEPS_MAX: usize = 16;

/// How many passwords and tokens of a shard are with the thread that checks them.
pub const LOGIN_CHECKS_MAX: usize = 4;

/// How many events may wait for the audit log's file. Further ones are only counted.
pub const AUDIT_EVENTS_MAX: usize = 16_384;

/// The largest file with certificates, keys, a password or client properties, and the largest key
/// set of an identity provider.
pub const SECURITY_FILE_BYTES_MAX: usize = 1 << 20;

/// The most names on which one request may ask for its client's rights.
pub const RIGHTS_NAMES_MAX: usize = 10_000;

/// How many requests about the topic `_schemas` may wait at the leaders of a shard.
pub const SCHEMA_LOG_REQUESTS_MAX: usize = 256;
/// How long such a request waits for a majority, in milliseconds.
pub const SCHEMA_LOG_TIMEOUT_MS: u32 = 2000;
/// A read of that topic ends after so many bytes, once it has one batch.
pub const SCHEMA_LOG_PART_BYTES: usize = 1 << 20;

/// The limits that depend on the memory which a node may use. All are in bytes, except where the
/// name says otherwise. [`MemorySizes::DEFAULT`] names the constant that explains each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemorySizes {
    // For each shard.
    pub request_queue: usize,
    pub small_frames: usize,
    pub large_frames: usize,
    pub spare_buffers: usize,
    pub unsent: usize,
    pub fetch_response: usize,
    pub long_poll_partitions: usize,
    pub fetch_session_partitions: usize,
    pub dense_cache: usize,
    /// How many disk reads for consumers may be under way. If this is set, reads also wait while
    /// clients have more than `unsent` bytes unread, since each response has at least one whole
    /// batch.
    pub consumer_reads: Option<usize>,
    pub settled_gather: usize,
    pub peer_unsent: usize,
    pub queues: QueueBounds,
    pub packs: PackSizes,
    // For each group.
    pub unwritten: usize,
    /// Producers wait while a leader has this much that isn't committed, since its cache must keep
    /// all of that.
    pub uncommitted: usize,
    pub peer_queue: usize,
    pub consumer_groups: usize,
    pub staged_offsets: usize,
    pub aborted_transactions: usize,
    // For the node.
    /// The budget for all that clients store beside their records, such as offsets and schemas.
    pub state: usize,
    /// The memory of the thread that settles.
    pub settle: usize,
    /// Whether disk buffers lie in huge pages, where they are faster but can take twice their size.
    pub has_huge_pages: bool,
}

impl MemorySizes {
    /// The sizes of a node without a memory limit.
    pub const DEFAULT: MemorySizes = MemorySizes {
        request_queue: REQUEST_QUEUE_BYTES_MAX,
        small_frames: SMALL_FRAMES_BYTES_MAX,
        large_frames: LARGE_FRAMES_BYTES_MAX,
        spare_buffers: SPARE_BUFFERS_BYTES_MAX,
        unsent: SHARD_UNSENT_BYTES_MAX,
        fetch_response: FETCH_RESPONSE_BYTES_MAX,
        long_poll_partitions: LONG_POLL_PARTITIONS_MAX,
        fetch_session_partitions: FETCH_SESSION_PARTITIONS_MAX,
        dense_cache: DENSE_CACHE_BYTES,
        consumer_reads: None,
        settled_gather: SETTLED_GATHER_BYTES,
        peer_unsent: PEER_UNSENT_BYTES_MAX,
        queues: QueueBounds {
            queues: QUEUES_MAX,
            unfinished: QUEUE_UNFINISHED_MAX,
            delayed_ranges: QUEUE_DELAYED_RANGES_MAX,
            delayed_range_bytes: QUEUE_DELAYED_RANGE_BYTES,
            places: QUEUE_PLACES_MAX,
        },
        packs: PackSizes { pack: 32 << 20, block: 256 << 10, index_lines: 4096, cache: 64 << 20 },
        unwritten: JOURNAL_UNWRITTEN_BYTES_MAX as usize,
        uncommitted: UNCOMMITTED_BYTES_MAX,
        peer_queue: PEER_QUEUE_BYTES_MAX,
        consumer_groups: CONSUMER_GROUPS_BYTES_MAX,
        staged_offsets: STAGED_OFFSETS_BYTES_MAX,
        aborted_transactions: ABORTED_TRANSACTIONS_MAX,
        state: usize::MAX,
        settle: SETTLE_BYTES_MAX,
        has_huge_pages: true,
    };
}

/// The sizes for tiered storage. A *pack* is one object in the bucket, with blocks of many
/// partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackSizes {
    /// A pack is full at this size.
    pub pack: usize,
    /// A partition's records go into the next pack once this many bytes of them wait for upload.
    pub block: usize,
    /// An index of the packs in the bucket is written when the newest packs have this many blocks.
    pub index_lines: usize,
    /// The memory for blocks from the bucket that a shard keeps for consumers, or is reading.
    pub cache: usize,
}

impl PackSizes {
    /// A full pack grows up to this size, to take blocks that lie between its own on the disk.
    pub const fn pack_max(&self) -> usize {
        2 * self.pack
    }
}

/// How many packs a node builds and uploads at a time. A pack that is much larger than a full one
/// is counted as two.
pub const PACKS_IN_FLIGHT_MAX: usize = 4;

/// How long a shard keeps files from being deleted for a backup that has fallen silent.
pub const PIN_MS_MAX: u32 = 120_000;
/// For how many backups at a time a shard keeps files from being deleted.
pub const PINS_MAX: usize = 64;

// The growth of a small journal, which doesn't get the disk space for whole segments at once.

/// A small journal keeps this much space ahead of its end, besides as much as it has written. That
/// is the reserve for a full disk, and an entry of the usual size.
pub const SMALL_JOURNAL_AHEAD_BYTES: u64 = 9 << 20;

/// A new data directory needs this much disk space for each journal.
pub const JOURNAL_DISK_BYTES_MIN: u64 = 64 << 20;

/// A small journal grows by multiples of this.
pub const SMALL_JOURNAL_STEP_BYTES: u64 = 5 << 20;

/// The most that a small journal grows at once. Entries may have to wait until that much is filled
/// with zeros.
pub const SMALL_JOURNAL_STEP_BYTES_MAX: u64 = 4 * SMALL_JOURNAL_STEP_BYTES;

// An executor on epoll.

/// How many threads write for one shard on epoll. Two groups can have all their writes under way.
pub const DISK_WRITERS_MAX: usize = 2 * JOURNAL_WRITES_IN_FLIGHT_MAX;
/// How many threads read for one shard on epoll.
pub const DISK_READERS_MAX: usize = 8;
/// Once a process has this many disk threads, no shard gets more than its first writer and reader.
/// Containers often allow 1,024 threads, and the node needs some for other work.
pub const DISK_THREADS_MAX: usize = 512;

// The HTTP servers of the web UI and of the metrics.

/// The most HTTP requests that are worked on at the same time. Readiness probes have as many again.
pub const HTTP_JOBS_MAX: u64 = 4;

/// The largest request, with its headers and its body.
pub const HTTP_REQUEST_BYTES_MAX: usize = 16 << 10;

/// The most headers of a request.
pub const HTTP_HEADERS_MAX: usize = 128;

/// How many topics have lines of their own in the metrics. Each line is a time series that somebody
/// must store.
pub const METRICS_TOPICS_MAX: usize = 2000;
/// For how many pairs of a client id and a topic a shard counts the bytes read from the disk.
pub const METRICS_READERS_MAX: usize = 64;
/// Such a pair makes room for another one once it has read nothing from the disk for this long.
pub const METRICS_READER_QUIET: Duration = Duration::from_secs(60);
/// A client id is cut to this length in the metrics.
pub const METRICS_CLIENT_ID_BYTES_MAX: usize = 128;

// The list of clients.

/// A client id is cut to this length in the list.
pub const CLIENT_ID_BYTES_MAX: usize = 256;
/// The name of a client's library is cut to this length, and so is its version.
pub const CLIENT_LIBRARY_BYTES_MAX: usize = 64;
/// A client's rate is the average of the present period of this length, and of the one before.
pub const CLIENT_RATE_PERIOD: Duration = Duration::from_secs(5);
/// For how many topics a connection's writes are counted, and for how many its reads.
pub const CLIENT_TOPICS_MAX: usize = 4096;
/// How many such counts all connections of a shard have, beside the first of each. One takes about
/// 100 bytes.
pub const SHARD_CLIENT_TOPICS_MAX: usize = 1 << 16;
/// How many clients a shard remembers after they have disconnected.
pub const DEPARTED_CLIENTS_MAX: usize = 2000;
/// How many counts of topics those clients have together, beside the first of each.
pub const DEPARTED_TOPICS_MAX: usize = 1 << 14;
/// For how long such a client is remembered.
pub const DEPARTED_CLIENT_TIME: Duration = Duration::from_secs(24 * 3600);
/// A page of the list ends after so many clients and further topics, which take a shard less than a
/// millisecond.
pub const CLIENTS_PAGE_ITEMS: usize = 500;

// Transactions.

/// The longest transactional id.
pub const TRANSACTIONAL_ID_BYTES_MAX: usize = 1024;
/// How many transactional ids one group is the coordinator of. New ones are refused, and none is
/// evicted.
pub const TRANSACTIONAL_IDS_MAX: usize = 100_000;
/// How many partitions a transaction may add, and write to in one group. All its markers there must
/// fit into one entry.
pub const TRANSACTION_PARTS_MAX: usize = 100_000;
/// How many partitions all open transactions of a Raft group may have together.
pub const OPEN_TRANSACTION_PARTS_MAX: usize = 4_000_000;
/// The most bytes that a marker takes in an entry.
pub const MARKER_RUN_BYTES: usize = 118;
/// How many outcomes of one id a group may leave unconfirmed. Then the id can't write there.
pub const TRANSACTION_OUTCOMES_OWED_MAX: usize = 16;
/// How many aborted transactions the partitions of a group keep. Then none can begin there.
pub const ABORTED_TRANSACTIONS_MAX: usize = 16_000_000;
/// How many abort markers a partition's answer has, and so how long its list is. Further ones are
/// left out like the records of their transactions.
pub const FETCH_ABORTED_MAX: usize = 10_000;
/// How much memory the staged offsets of one Raft group may take. Beyond that, producers are told
/// to try again, since the end of any transaction makes room.
pub const STAGED_OFFSETS_BYTES_MAX: usize = 64 << 20;
/// A producer with this epoch gets a new producer id, long before an epoch could overflow.
pub const PRODUCER_EPOCH_MAX: i16 = 30_000;
/// How long a request waits for a coordinator or a participant. Then its client is told to ask
/// again.
pub const TRANSACTION_WAIT_MS: u32 = 10_000;
/// How many such requests may wait on a shard before each holds up its connection.
pub const TRANSACTION_REQUESTS_UNHELD_MAX: usize = 16_384;
/// How many answers may wait for a group's journal before other groups' messages are dropped.
pub const TRANSACTION_ANSWERS_WAITING_MAX: usize = 200_000;
/// How many transactional ids with a due timer a coordinator handles in one turn.
pub const TRANSACTION_TIMERS_PER_TURN_MAX: usize = 1024;

const _: () = {
    assert!(TRANSACTION_PARTS_MAX * MARKER_RUN_BYTES + 3 * ENTRY_BYTES_TARGET <= ENTRY_BYTES_MAX);
    assert!(2 * CONSUMER_GROUP_BYTES_MAX + 2 * ENTRY_BYTES_TARGET <= ENTRY_BYTES_MAX);
    assert!(RECORD_BATCH_BYTES_DEFAULT <= RECORD_BATCH_BYTES_MAX);
    assert!(STORED_BATCH_BYTES_MAX + ENTRY_ALIGN_BYTES <= ENTRY_BYTES_MAX);
    assert!(RECORD_BATCH_BYTES_MAX <= FRAME_BYTES_MAX);
    assert!(ENTRY_BYTES_TARGET <= ENTRY_BYTES_MAX);
    assert!(ENTRY_BYTES_MAX.is_multiple_of(ENTRY_ALIGN_BYTES));
    assert!((ENTRY_BYTES_MAX + ENTRY_ALIGN_BYTES) as u64 <= SEGMENT_BYTES_MIN);
    assert!(
        SEGMENT_BYTES_MIN <= SEGMENT_BYTES_DEFAULT && SEGMENT_BYTES_DEFAULT <= SEGMENT_BYTES_MAX
    );
    assert!(FRAME_BYTES_MAX <= REQUEST_QUEUE_BYTES_MAX);
    assert!(ENTRY_BYTES_MAX + SMALL_FRAME_BYTES_MAX <= FRAME_BYTES_MAX);
    assert!(RAFT_MESSAGE_BYTES_MAX as usize + SMALL_FRAME_BYTES_MAX <= FRAME_BYTES_MAX);
    let window = RAFT_MESSAGES_IN_FLIGHT_MAX as u64 * RAFT_MESSAGE_BYTES_MAX;
    assert!(window < PEER_UNSENT_BYTES_MAX as u64 && window < PEER_QUEUE_BYTES_MAX as u64);
    assert!(READ_CHUNK_BYTES.is_multiple_of(ENTRY_ALIGN_BYTES));
    assert!(SMALL_FRAME_BYTES_MAX <= FRAME_BYTES_MAX);
    assert!(QUEUE_STATE_SNAPSHOT_BYTES_MAX + SMALL_FRAME_BYTES_MAX <= PARTITIONS_FRAME_BYTES_MAX);
    assert!(PARTITIONS_FRAME_BYTES_MAX <= FRAME_BYTES_MAX);
    assert!(PARTITIONS_FRAME_BYTES_MAX / FETCHED_PARTITION_BYTES < LONG_POLL_PARTITIONS_MAX);
    assert!(PARTITIONS_FRAME_BYTES_MAX / FETCHED_PARTITION_BYTES < FETCH_SESSION_PARTITIONS_MAX);
    assert!(2 * CONSUMER_GROUP_BYTES_MAX < GROUP_FRAME_BYTES_MAX);
    assert!(2 * CONSUMER_GROUP_BYTES_MAX < CONSUMER_GROUPS_BYTES_MAX / 2);
    assert!(GROUP_FRAME_BYTES_MAX <= FRAME_BYTES_MAX);
    assert!(PRODUCE_DECOMPRESSED_BYTES_MAX >= RECORD_BATCH_BYTES_MAX as u64);
    assert!(FETCH_RESPONSE_BYTES_SHORT <= FETCH_RESPONSE_BYTES_MAX);
    assert!(FETCH_RESPONSE_BYTES_MAX <= SHARD_UNSENT_BYTES_MAX);
    assert!(TOPIC_REGEX_BYTES_MAX <= TOPIC_REGEX_COMPILED_BYTES_MAX);
};
