//! The cause and the cure of each error code that a command or the web UI can meet. They stand in
//! for a message, which most of Kafka's responses lack. The codes about ACLs are in `codes`.

use kafka_protocol::ResponseError;

use super::codes::error_name;
use hutong_protocol::kafka::error_code::ErrorCode;

const MEANINGS: &[(&[ErrorCode], &str)] = &[
    // Nodes and leaders.
    (&[ErrorCode::UNKNOWN_SERVER_ERROR], "the broker has failed at this request; its log says why"),
    (
        &[ErrorCode::LEADER_NOT_AVAILABLE, ErrorCode::REPLICA_NOT_AVAILABLE],
        "the partition has no leader now; try again, and if it lasts, see 'hutong cluster status'",
    ),
    (
        &[
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ErrorCode::FENCED_LEADER_EPOCH,
            ErrorCode::UNKNOWN_LEADER_EPOCH,
            ErrorCode::OFFSET_NOT_AVAILABLE,
        ],
        "the partition's leader is changing; try again, and if it lasts, see 'hutong cluster \
         status'",
    ),
    (
        &[ErrorCode::NOT_CONTROLLER],
        "the controller is changing; try again, and if it lasts, see 'hutong cluster status'",
    ),
    (
        &[ErrorCode::NOT_COORDINATOR, ErrorCode::COORDINATOR_NOT_AVAILABLE],
        "the coordinator is changing, or has no majority or a full disk; try again, and if it \
         lasts, see 'hutong cluster status'",
    ),
    (
        &[ErrorCode::COORDINATOR_LOAD_IN_PROGRESS],
        "the coordinator has just taken over; try again in a few seconds",
    ),
    (
        &[ErrorCode::REQUEST_TIMED_OUT, ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND],
        "too few nodes have confirmed it in time, so it may still happen; 'hutong cluster status' \
         shows nodes that are down",
    ),
    (
        &[ErrorCode::NOT_ENOUGH_REPLICAS],
        "too few replicas are in sync; 'hutong cluster status' shows nodes that are down",
    ),
    (
        &[ErrorCode::BROKER_NOT_AVAILABLE, ErrorCode::NETWORK_EXCEPTION],
        "a node can't be reached; 'hutong cluster status' shows which",
    ),
    (
        &[ErrorCode::KAFKA_STORAGE_ERROR],
        "a disk is full, or the records can't be read; the node's log names the cause and the cure",
    ),
    (&[ErrorCode::THROTTLING_QUOTA_EXCEEDED], "the user is over a quota; try again later"),
    // Topics.
    (
        &[ErrorCode::UNKNOWN_TOPIC_OR_PARTITION],
        "the topic or the partition doesn't exist; 'hutong topic list' shows those that do",
    ),
    (
        &[ErrorCode::UNKNOWN_TOPIC_ID, ErrorCode::INCONSISTENT_TOPIC_ID],
        "the topic was deleted; 'hutong topic list' shows whether a new one has its name",
    ),
    (&[ErrorCode::TOPIC_ALREADY_EXISTS], "a topic has this name already; choose another"),
    (
        &[ErrorCode::INVALID_TOPIC_EXCEPTION],
        "the topic's name is invalid or reserved; choose another",
    ),
    (
        &[ErrorCode::INVALID_PARTITIONS],
        "the topic can't have this number of partitions; give at least 1, and more than it has",
    ),
    (
        &[ErrorCode::INVALID_REPLICATION_FACTOR, ErrorCode::INVALID_REPLICA_ASSIGNMENT],
        "the nodes can't hold these replicas; ask for fewer, or let the cluster choose",
    ),
    (&[ErrorCode::INVALID_CONFIG], "a setting is unknown or has a wrong value; check both"),
    (
        &[ErrorCode::TOPIC_DELETION_DISABLED],
        "topics are protected from deletion; set delete.topic.enable=true first",
    ),
    (
        &[ErrorCode::REASSIGNMENT_IN_PROGRESS],
        "a partition of the topic is moving; try again when it has arrived",
    ),
    (
        &[ErrorCode::POLICY_VIOLATION],
        "a limit or a rule of the cluster forbids it, such as the memory for groups or the rule of \
         a mirror topic; 'hutong cluster status' names the limits that are reached",
    ),
    // Records.
    (
        &[ErrorCode::OFFSET_OUT_OF_RANGE],
        "the offset was deleted or isn't written yet; 'hutong topic describe' shows both ends",
    ),
    (
        &[ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::RECORD_LIST_TOO_LARGE],
        "the record is larger than the topic allows; shorten it, or raise max.message.bytes",
    ),
    (&[ErrorCode::CORRUPT_MESSAGE], "the records were damaged on their way; try again"),
    (
        &[ErrorCode::INVALID_RECORD],
        "the topic refuses such a record; give it a key if the topic is compacted",
    ),
    (
        &[ErrorCode::INVALID_TIMESTAMP],
        "the record's time is too far from the broker's; check both clocks",
    ),
    (
        &[ErrorCode::UNSUPPORTED_COMPRESSION_TYPE],
        "the broker doesn't take this compression; choose another",
    ),
    (
        &[ErrorCode::UNKNOWN_PRODUCER_ID, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER],
        "the broker has forgotten this producer; try again",
    ),
    // Groups.
    (
        &[ErrorCode::GROUP_ID_NOT_FOUND],
        "there is no such group, or it is of another kind; 'hutong group list' shows all",
    ),
    (
        &[ErrorCode::INVALID_GROUP_ID],
        "the consumer group's name is empty or too long; choose another",
    ),
    (
        &[ErrorCode::NON_EMPTY_GROUP, ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC],
        "consumers of the group are running; stop them first",
    ),
    (
        &[
            ErrorCode::REBALANCE_IN_PROGRESS,
            ErrorCode::ILLEGAL_GENERATION,
            ErrorCode::UNKNOWN_MEMBER_ID,
            ErrorCode::FENCED_MEMBER_EPOCH,
            ErrorCode::STALE_MEMBER_EPOCH,
        ],
        "the consumer group's members have changed; try again",
    ),
    (
        &[ErrorCode::INCONSISTENT_GROUP_PROTOCOL],
        "the consumer group's members use another protocol or assignor; choose another group",
    ),
    (
        &[ErrorCode::GROUP_MAX_SIZE_REACHED],
        "the consumer group takes no more members; stop some of them",
    ),
    (
        &[ErrorCode::INVALID_COMMIT_OFFSET_SIZE],
        "the offsets are too many to be stored; set fewer at once, or delete unused consumer \
         groups",
    ),
    (
        &[ErrorCode::UNSTABLE_OFFSET_COMMIT],
        "an open transaction may still change the consumer group's offsets; try again when it has \
         ended",
    ),
    (
        &[ErrorCode::INVALID_RECORD_STATE],
        "the record's lock has expired, or the record is finished; finish it sooner",
    ),
    // Transactions.
    (
        &[ErrorCode::TRANSACTIONAL_ID_NOT_FOUND, ErrorCode::INVALID_PRODUCER_ID_MAPPING],
        "the transactional id is unknown or has expired; 'hutong transaction list' shows all",
    ),
    (
        &[
            ErrorCode::PRODUCER_FENCED,
            ErrorCode::INVALID_PRODUCER_EPOCH,
            ErrorCode::INVALID_TXN_STATE,
            ErrorCode::TRANSACTION_ABORTABLE,
        ],
        "the transaction has ended, or a newer producer has its id; begin a new one",
    ),
    (&[ErrorCode::CONCURRENT_TRANSACTIONS], "the last transaction is still ending; try again"),
    // Requests and logins.
    (&[ErrorCode::UNSUPPORTED_VERSION], "the broker is too old for this request; upgrade it"),
    (
        &[ErrorCode::INVALID_REQUEST],
        "the broker can't take this request; check what you have given",
    ),
    (
        &[ErrorCode::SASL_AUTHENTICATION_FAILED],
        "the broker refuses the login; its log has the reason",
    ),
    (
        &[ErrorCode::RESOURCE_NOT_FOUND],
        "there is no such user or credential; 'hutong user list' shows all",
    ),
];

/// Why a broker answers with this code, and what helps. A code that the table lacks gets the words
/// of its name, and the protocol's hint whether another try may work.
pub(super) fn meaning(code: ErrorCode) -> String {
    if let Some((_, words)) = MEANINGS.iter().find(|(codes, _)| codes.contains(&code)) {
        return (*words).to_owned();
    }
    let may_pass = ResponseError::try_from_code(code.0).is_some_and(|error| error.is_retriable());
    let cure = if may_pass { "try again" } else { "its log may say more" };
    let name = error_name(code.0).to_lowercase().replace('_', " ");
    format!("the broker refuses it with \"{name}\"; {cure}")
}
