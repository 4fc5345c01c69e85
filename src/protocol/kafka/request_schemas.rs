//! The schemas of all requests except Produce, for the check in `bounds`.
//!
//! The schemas follow Kafka's message definitions, without names and defaults. All that matters
//! here is how many bytes a field takes, and where the counts are. The API table says whether
//! lengths are compact and tagged fields follow.

/// A struct, with its fields in the order of the bytes, and the tagged fields that the crate knows.
#[derive(Debug)]
pub(super) struct Struct {
    pub(super) fields: &'static [VersionedField],
    pub(super) tagged: &'static [(u32, VersionedField)],
}

/// A field and the versions that have it.
#[derive(Clone, Copy, Debug)]
pub(super) struct VersionedField {
    pub(super) kind: FieldKind,
    from: i16,
    to: i16,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum FieldKind {
    /// A field with this many bytes.
    Fixed(usize),
    String {
        nullable: bool,
    },
    Strings {
        nullable: bool,
    },
    /// An array of integers with this many bytes each.
    Integers(usize),
    /// An array of integers with this many bytes each, or null.
    NullableIntegers(usize),
    /// A byte string, not null.
    Bytes,
    Structs {
        element: &'static Struct,
        nullable: bool,
    },
    /// A byte that is -1 for null, or 1 if the struct follows.
    OptionalStruct(&'static Struct),
    /// A struct without anything before it, as the value of a tagged field.
    Inline(&'static Struct),
}

impl VersionedField {
    const fn new(kind: FieldKind) -> VersionedField {
        VersionedField { kind, from: 0, to: i16::MAX }
    }

    /// The field exists from this version on.
    const fn since(mut self, version: i16) -> VersionedField {
        self.from = version;
        self
    }

    /// The field exists up to and including this version.
    const fn until(mut self, version: i16) -> VersionedField {
        self.to = version;
        self
    }

    pub(super) const fn is_in(&self, version: i16) -> bool {
        self.from <= version && version <= self.to
    }
}

const BOOL: VersionedField = VersionedField::new(FieldKind::Fixed(1));
const INT8: VersionedField = VersionedField::new(FieldKind::Fixed(1));
const INT16: VersionedField = VersionedField::new(FieldKind::Fixed(2));
const INT32: VersionedField = VersionedField::new(FieldKind::Fixed(4));
const INT64: VersionedField = VersionedField::new(FieldKind::Fixed(8));
const FLOAT64: VersionedField = VersionedField::new(FieldKind::Fixed(8));
const UUID: VersionedField = VersionedField::new(FieldKind::Fixed(16));
const STRING: VersionedField = VersionedField::new(FieldKind::String { nullable: false });
const NULLABLE_STRING: VersionedField = VersionedField::new(FieldKind::String { nullable: true });
const STRINGS: VersionedField = VersionedField::new(FieldKind::Strings { nullable: false });
const NULLABLE_STRINGS: VersionedField = VersionedField::new(FieldKind::Strings { nullable: true });
const INT32S: VersionedField = VersionedField::new(FieldKind::Integers(4));
const NULLABLE_INT32S: VersionedField = VersionedField::new(FieldKind::NullableIntegers(4));
const INT64S: VersionedField = VersionedField::new(FieldKind::Integers(8));
const BYTES: VersionedField = VersionedField::new(FieldKind::Bytes);

const fn array(element: &'static Struct) -> VersionedField {
    VersionedField::new(FieldKind::Structs { element, nullable: false })
}

const fn nullable_array(element: &'static Struct) -> VersionedField {
    VersionedField::new(FieldKind::Structs { element, nullable: true })
}

const fn fields(fields: &'static [VersionedField]) -> Struct {
    Struct { fields, tagged: &[] }
}

/// The schema of an API's requests. `None` for Produce and for APIs that aren't offered.
pub(super) fn of(api_key: i16) -> Option<&'static Struct> {
    Some(match api_key {
        1 => &FETCH,
        2 => &LIST_OFFSETS,
        3 => &METADATA,
        8 => &OFFSET_COMMIT,
        9 => &OFFSET_FETCH,
        10 => &FIND_COORDINATOR,
        11 => &JOIN_GROUP,
        12 => &HEARTBEAT,
        13 => &LEAVE_GROUP,
        14 => &SYNC_GROUP,
        15 => &DESCRIBE_GROUPS,
        16 => &LIST_GROUPS,
        17 => &SASL_HANDSHAKE,
        18 => &API_VERSIONS,
        19 => &CREATE_TOPICS,
        20 => &DELETE_TOPICS,
        21 => &DELETE_RECORDS,
        22 => &INIT_PRODUCER_ID,
        23 => &OFFSET_FOR_LEADER_EPOCH,
        24 => &ADD_PARTITIONS_TO_TXN,
        25 => &ADD_OFFSETS_TO_TXN,
        26 => &END_TXN,
        27 => &WRITE_TXN_MARKERS,
        28 => &TXN_OFFSET_COMMIT,
        29 => &DESCRIBE_ACLS,
        30 => &CREATE_ACLS,
        31 => &DELETE_ACLS,
        32 => &DESCRIBE_CONFIGS,
        33 => &ALTER_CONFIGS,
        34 => &ALTER_REPLICA_LOG_DIRS,
        35 => &DESCRIBE_LOG_DIRS,
        36 => &SASL_AUTHENTICATE,
        37 => &CREATE_PARTITIONS,
        42 => &DELETE_GROUPS,
        43 => &ELECT_LEADERS,
        44 => &INCREMENTAL_ALTER_CONFIGS,
        45 => &ALTER_REASSIGNMENTS,
        46 => &LIST_PARTITION_REASSIGNMENTS,
        47 => &OFFSET_DELETE,
        48 => &DESCRIBE_QUOTAS,
        49 => &ALTER_QUOTAS,
        50 => &DESCRIBE_USERS,
        51 => &ALTER_USERS,
        55 => &DESCRIBE_QUORUM,
        57 => &UPDATE_FEATURES,
        60 => &DESCRIBE_CLUSTER,
        61 => &DESCRIBE_PRODUCERS,
        65 => &DESCRIBE_TRANSACTIONS,
        66 => &LIST_TRANSACTIONS,
        68 => &CONSUMER_GROUP_HEARTBEAT,
        69 => &CONSUMER_GROUP_DESCRIBE,
        74 => &LIST_CONFIG_RESOURCES,
        75 => &DESCRIBE_TOPIC_PARTITIONS,
        76 => &SHARE_GROUP_HEARTBEAT,
        77 => &CONSUMER_GROUP_DESCRIBE,
        78 => &SHARE_FETCH,
        79 => &SHARE_ACKNOWLEDGE,
        90 => &DESCRIBE_SHARE_OFFSETS,
        91 => &ALTER_SHARE_OFFSETS,
        92 => &DELETE_SHARE_OFFSETS,
        _ => return None,
    })
}

static FETCH: Struct = Struct {
    fields: &[
        INT32.until(14),
        INT32,
        INT32,
        INT32,
        INT8,
        INT32.since(7),
        INT32.since(7),
        array(&FETCH_TOPIC),
        array(&FETCH_FORGOTTEN_TOPIC).since(7),
        STRING.since(11),
    ],
    tagged: &[
        (0, NULLABLE_STRING.since(12)),
        (1, VersionedField::new(FieldKind::Inline(&FETCH_REPLICA_STATE)).since(15)),
    ],
};
static FETCH_REPLICA_STATE: Struct = fields(&[INT32, INT64]);
static FETCH_TOPIC: Struct = fields(&[STRING.until(12), UUID.since(13), array(&FETCH_PARTITION)]);
static FETCH_PARTITION: Struct =
    fields(&[INT32, INT32.since(9), INT64, INT32.since(12), INT64.since(5), INT32]);
static FETCH_FORGOTTEN_TOPIC: Struct = fields(&[STRING.until(12), UUID.since(13), INT32S]);

static LIST_OFFSETS: Struct =
    fields(&[INT32, INT8.since(2), array(&LIST_OFFSETS_TOPIC), INT32.since(10)]);
static LIST_OFFSETS_TOPIC: Struct = fields(&[STRING, array(&LIST_OFFSETS_PARTITION)]);
static LIST_OFFSETS_PARTITION: Struct = fields(&[INT32, INT32.since(4), INT64]);

static METADATA: Struct = fields(&[
    array(&METADATA_TOPIC).until(0),
    nullable_array(&METADATA_TOPIC).since(1),
    BOOL.since(4),
    BOOL.since(8).until(10),
    BOOL.since(8),
]);
static METADATA_TOPIC: Struct =
    fields(&[UUID.since(10), STRING.until(9), NULLABLE_STRING.since(10)]);

static OFFSET_COMMIT: Struct = fields(&[
    STRING,
    INT32,
    STRING,
    NULLABLE_STRING.since(7),
    INT64.until(4),
    array(&OFFSET_COMMIT_TOPIC),
]);
static OFFSET_COMMIT_TOPIC: Struct =
    fields(&[STRING.until(9), UUID.since(10), array(&OFFSET_COMMIT_PARTITION)]);
static OFFSET_COMMIT_PARTITION: Struct = fields(&[INT32, INT64, INT32.since(6), NULLABLE_STRING]);

static OFFSET_FETCH: Struct = fields(&[
    STRING.until(7),
    array(&OFFSET_FETCH_TOPIC).until(1),
    nullable_array(&OFFSET_FETCH_TOPIC).since(2).until(7),
    array(&OFFSET_FETCH_GROUP).since(8),
    BOOL.since(7),
]);
static OFFSET_FETCH_TOPIC: Struct = fields(&[STRING.until(9), UUID.since(10), INT32S]);
static OFFSET_FETCH_GROUP: Struct = fields(&[
    STRING,
    NULLABLE_STRING.since(9),
    INT32.since(9),
    nullable_array(&OFFSET_FETCH_TOPIC),
]);

static JOIN_GROUP: Struct = fields(&[
    STRING,
    INT32,
    INT32.since(1),
    STRING,
    NULLABLE_STRING.since(5),
    STRING,
    array(&JOIN_GROUP_PROTOCOL),
    NULLABLE_STRING.since(8),
]);
static JOIN_GROUP_PROTOCOL: Struct = fields(&[STRING, BYTES]);

static HEARTBEAT: Struct = fields(&[STRING, INT32, STRING, NULLABLE_STRING.since(3)]);

static LEAVE_GROUP: Struct =
    fields(&[STRING, STRING.until(2), array(&LEAVE_GROUP_MEMBER).since(3)]);
static LEAVE_GROUP_MEMBER: Struct = fields(&[STRING, NULLABLE_STRING, NULLABLE_STRING.since(5)]);

static SYNC_GROUP: Struct = fields(&[
    STRING,
    INT32,
    STRING,
    NULLABLE_STRING.since(3),
    NULLABLE_STRING.since(5),
    NULLABLE_STRING.since(5),
    array(&SYNC_GROUP_ASSIGNMENT),
]);
static SYNC_GROUP_ASSIGNMENT: Struct = fields(&[STRING, BYTES]);

static DESCRIBE_GROUPS: Struct = fields(&[STRINGS, BOOL.since(3)]);

static DELETE_GROUPS: Struct = fields(&[STRINGS]);

static OFFSET_DELETE: Struct = fields(&[STRING, array(&OFFSET_DELETE_TOPIC)]);
static OFFSET_DELETE_TOPIC: Struct = fields(&[STRING, array(&OFFSET_DELETE_PARTITION)]);
static OFFSET_DELETE_PARTITION: Struct = fields(&[INT32]);

static FIND_COORDINATOR: Struct = fields(&[STRING.until(3), INT8.since(1), STRINGS.since(4)]);

static LIST_GROUPS: Struct = fields(&[STRINGS.since(4), STRINGS.since(5)]);

static API_VERSIONS: Struct = fields(&[STRING.since(3), STRING.since(3)]);

static CREATE_TOPICS: Struct = fields(&[array(&CREATE_TOPIC), INT32, BOOL]);
static CREATE_TOPIC: Struct =
    fields(&[STRING, INT32, INT16, array(&CREATE_TOPIC_ASSIGNMENT), array(&CONFIG_WITH_VALUE)]);
static CREATE_TOPIC_ASSIGNMENT: Struct = fields(&[INT32, INT32S]);
static CONFIG_WITH_VALUE: Struct = fields(&[STRING, NULLABLE_STRING]);

static DELETE_TOPICS: Struct = fields(&[array(&DELETE_TOPIC).since(6), STRINGS.until(5), INT32]);
static DELETE_TOPIC: Struct = fields(&[NULLABLE_STRING, UUID]);

static DELETE_RECORDS: Struct = fields(&[array(&DELETE_RECORDS_TOPIC), INT32]);
static DELETE_RECORDS_TOPIC: Struct = fields(&[STRING, array(&DELETE_RECORDS_PARTITION)]);
static DELETE_RECORDS_PARTITION: Struct = fields(&[INT32, INT64]);

static INIT_PRODUCER_ID: Struct = fields(&[NULLABLE_STRING, INT32, INT64.since(3), INT16.since(3)]);

static OFFSET_FOR_LEADER_EPOCH: Struct = fields(&[INT32.since(3), array(&OFFSET_FOR_TOPIC)]);
static OFFSET_FOR_TOPIC: Struct = fields(&[STRING, array(&OFFSET_FOR_PARTITION)]);
static OFFSET_FOR_PARTITION: Struct = fields(&[INT32, INT32, INT32]);

static ADD_PARTITIONS_TO_TXN: Struct = fields(&[STRING, INT64, INT16, array(&TOPIC_PARTITIONS)]);
static TOPIC_PARTITIONS: Struct = fields(&[STRING, INT32S]);

static ADD_OFFSETS_TO_TXN: Struct = fields(&[STRING, INT64, INT16, STRING]);

static END_TXN: Struct = fields(&[STRING, INT64, INT16, BOOL]);

static WRITE_TXN_MARKERS: Struct = fields(&[array(&TXN_MARKER)]);
static TXN_MARKER: Struct = fields(&[INT64, INT16, BOOL, array(&TOPIC_PARTITIONS), INT32]);

static TXN_OFFSET_COMMIT: Struct = fields(&[
    STRING,
    STRING,
    INT64,
    INT16,
    INT32.since(3),
    STRING.since(3),
    NULLABLE_STRING.since(3),
    array(&TXN_OFFSET_TOPIC),
]);
static TXN_OFFSET_TOPIC: Struct = fields(&[STRING, array(&TXN_OFFSET_PARTITION)]);
static TXN_OFFSET_PARTITION: Struct = fields(&[INT32, INT64, INT32.since(2), NULLABLE_STRING]);

static DESCRIBE_PRODUCERS: Struct = fields(&[array(&TOPIC_PARTITIONS)]);

static DESCRIBE_TRANSACTIONS: Struct = fields(&[STRINGS]);

static LIST_TRANSACTIONS: Struct =
    fields(&[STRINGS, INT64S, INT64.since(1), NULLABLE_STRING.since(2)]);

static DESCRIBE_ACLS: Struct = fields(ACL_FILTER);
static CREATE_ACLS: Struct = fields(&[array(&ACL_CREATION)]);
static ACL_CREATION: Struct = fields(&[INT8, STRING, INT8, STRING, STRING, INT8, INT8]);
static DELETE_ACLS: Struct = fields(&[array(&DELETE_ACLS_FILTER)]);
static DELETE_ACLS_FILTER: Struct = fields(ACL_FILTER);
const ACL_FILTER: &[VersionedField] =
    &[INT8, NULLABLE_STRING, INT8, NULLABLE_STRING, NULLABLE_STRING, INT8, INT8];

static DESCRIBE_CONFIGS: Struct = fields(&[array(&DESCRIBE_CONFIGS_RESOURCE), BOOL, BOOL.since(3)]);
static DESCRIBE_CONFIGS_RESOURCE: Struct = fields(&[INT8, STRING, NULLABLE_STRINGS]);

static ALTER_CONFIGS: Struct = fields(&[array(&ALTER_CONFIGS_RESOURCE), BOOL]);
static ALTER_CONFIGS_RESOURCE: Struct = fields(&[INT8, STRING, array(&CONFIG_WITH_VALUE)]);

static ALTER_REPLICA_LOG_DIRS: Struct = fields(&[array(&ALTER_REPLICA_LOG_DIR)]);
static ALTER_REPLICA_LOG_DIR: Struct = fields(&[STRING, array(&DESCRIBE_LOG_DIRS_TOPIC)]);

static DESCRIBE_LOG_DIRS: Struct = fields(&[nullable_array(&DESCRIBE_LOG_DIRS_TOPIC)]);
static DESCRIBE_LOG_DIRS_TOPIC: Struct = fields(&[STRING, INT32S]);

static CREATE_PARTITIONS: Struct = fields(&[array(&CREATE_PARTITIONS_TOPIC), INT32, BOOL]);
static CREATE_PARTITIONS_TOPIC: Struct =
    fields(&[STRING, INT32, nullable_array(&CREATE_PARTITIONS_ASSIGNMENT)]);
static CREATE_PARTITIONS_ASSIGNMENT: Struct = fields(&[INT32S]);

static INCREMENTAL_ALTER_CONFIGS: Struct = fields(&[array(&INCREMENTAL_RESOURCE), BOOL]);
static INCREMENTAL_RESOURCE: Struct = fields(&[INT8, STRING, array(&INCREMENTAL_CONFIG)]);
static INCREMENTAL_CONFIG: Struct = fields(&[STRING, INT8, NULLABLE_STRING]);

static ELECT_LEADERS: Struct =
    fields(&[INT8.since(1), nullable_array(&REASSIGNMENTS_TOPIC), INT32]);

static ALTER_REASSIGNMENTS: Struct =
    fields(&[INT32, BOOL.since(1), array(&ALTER_REASSIGNMENTS_TOPIC)]);
static ALTER_REASSIGNMENTS_TOPIC: Struct = fields(&[STRING, array(&ALTER_REASSIGNMENT)]);
static ALTER_REASSIGNMENT: Struct = fields(&[INT32, NULLABLE_INT32S]);

static LIST_PARTITION_REASSIGNMENTS: Struct =
    fields(&[INT32, nullable_array(&REASSIGNMENTS_TOPIC)]);
static REASSIGNMENTS_TOPIC: Struct = fields(&[STRING, INT32S]);

static DESCRIBE_QUORUM: Struct = fields(&[array(&DESCRIBE_QUORUM_TOPIC)]);
static DESCRIBE_QUORUM_TOPIC: Struct = fields(&[STRING, array(&DESCRIBE_QUORUM_PARTITION)]);
static DESCRIBE_QUORUM_PARTITION: Struct = fields(&[INT32]);

static UPDATE_FEATURES: Struct = fields(&[INT32, array(&FEATURE_UPDATE), BOOL.since(1)]);
/// The field that allows a downgrade of a feature takes one byte in every version.
static FEATURE_UPDATE: Struct = fields(&[STRING, INT16, INT8]);

static DESCRIBE_CLUSTER: Struct = fields(&[BOOL, INT8.since(1), BOOL.since(2)]);

static CONSUMER_GROUP_HEARTBEAT: Struct = fields(&[
    STRING,
    STRING,
    INT32,
    NULLABLE_STRING,
    NULLABLE_STRING,
    INT32,
    NULLABLE_STRINGS,
    NULLABLE_STRING.since(1),
    NULLABLE_STRING,
    nullable_array(&CONSUMER_GROUP_TOPIC),
]);
static CONSUMER_GROUP_TOPIC: Struct = fields(&[UUID, INT32S]);

static CONSUMER_GROUP_DESCRIBE: Struct = fields(&[STRINGS, BOOL]);

static LIST_CONFIG_RESOURCES: Struct =
    fields(&[VersionedField::new(FieldKind::Integers(1)).since(1)]);

static DESCRIBE_TOPIC_PARTITIONS: Struct = fields(&[
    array(&DESCRIBED_TOPIC),
    INT32,
    VersionedField::new(FieldKind::OptionalStruct(&DESCRIBE_CURSOR)),
]);
static DESCRIBED_TOPIC: Struct = fields(&[STRING]);
static DESCRIBE_CURSOR: Struct = fields(&[STRING, INT32]);

static SASL_HANDSHAKE: Struct = fields(&[STRING]);
static SASL_AUTHENTICATE: Struct = fields(&[BYTES]);

static DESCRIBE_QUOTAS: Struct = fields(&[array(&QUOTA_FILTER), BOOL]);
static QUOTA_FILTER: Struct = fields(&[STRING, INT8, NULLABLE_STRING]);

static ALTER_QUOTAS: Struct = fields(&[array(&QUOTA_ENTRY), BOOL]);
static QUOTA_ENTRY: Struct = fields(&[array(&QUOTA_ENTITY), array(&QUOTA_CHANGE)]);
static QUOTA_ENTITY: Struct = fields(&[STRING, NULLABLE_STRING]);
static QUOTA_CHANGE: Struct = fields(&[STRING, FLOAT64, BOOL]);

static DESCRIBE_USERS: Struct = fields(&[nullable_array(&DESCRIBED_USER)]);
static DESCRIBED_USER: Struct = fields(&[STRING]);

static ALTER_USERS: Struct = fields(&[array(&DELETED_CREDENTIAL), array(&SET_CREDENTIAL)]);
static DELETED_CREDENTIAL: Struct = fields(&[STRING, INT8]);
static SET_CREDENTIAL: Struct = fields(&[STRING, INT8, INT32, BYTES, BYTES]);

static SHARE_GROUP_HEARTBEAT: Struct =
    fields(&[STRING, STRING, INT32, NULLABLE_STRING, NULLABLE_STRINGS]);

static SHARE_FETCH: Struct = fields(&[
    NULLABLE_STRING,
    NULLABLE_STRING,
    INT32,
    INT32,
    INT32,
    INT32,
    INT32,
    INT32,
    INT8.since(2),
    BOOL.since(2),
    array(&SHARE_TOPIC),
    array(&CONSUMER_GROUP_TOPIC),
]);
static SHARE_ACKNOWLEDGE: Struct =
    fields(&[NULLABLE_STRING, NULLABLE_STRING, INT32, BOOL.since(2), array(&SHARE_TOPIC)]);
static SHARE_TOPIC: Struct = fields(&[UUID, array(&SHARE_PARTITION)]);
static SHARE_PARTITION: Struct = fields(&[INT32, array(&ACKNOWLEDGED)]);
static ACKNOWLEDGED: Struct = fields(&[INT64, INT64, VersionedField::new(FieldKind::Integers(1))]);

static DESCRIBE_SHARE_OFFSETS: Struct = fields(&[array(&SHARE_OFFSETS_GROUP)]);
static SHARE_OFFSETS_GROUP: Struct = fields(&[STRING, nullable_array(&REASSIGNMENTS_TOPIC)]);

static ALTER_SHARE_OFFSETS: Struct = fields(&[STRING, array(&SHARE_STARTS)]);
static SHARE_STARTS: Struct = fields(&[STRING, array(&SHARE_START)]);
static SHARE_START: Struct = fields(&[INT32, INT64]);

static DELETE_SHARE_OFFSETS: Struct = fields(&[STRING, array(&DESCRIBED_TOPIC)]);
