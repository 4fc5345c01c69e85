//! Each version of each API is allowed with exactly the rights in this table, and is denied
//! without any one of them. An API without an entry fails the test.

use bytes::Bytes;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;
use uuid::Uuid;

use crate::access::code::*;
use crate::access::transactions::{REFUND, begin, describe_transaction, init, produce_in};
use hutong_protocol::kafka::api::APIS;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::share::Flags;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::admin::On::{Cluster, Group, Topic, Transaction};
use hutong_testkit::admin::*;
use hutong_testkit::node::Node;
use hutong_testkit::requests::*;
use hutong_testkit::sasl::{PASSWORD, SHA_256, delete_user, handshake, put_user, token};
use hutong_testkit::shares::*;
use hutong_testkit::transactions::{Producer, marker_request};
use hutong_testkit::{Errors, decode, errors, frame, with_length};

// All names have six letters, so that one can replace another in a frame.
const T: &str = "orders";
/// A group with a committed offset and no members.
const G: &str = "ledger";
/// A group with a member of the consumer protocol.
const MODERN: &str = "modern";
/// A share group with a member, and one without.
const SHARED: &str = "shared";
const UNUSED: &str = "unused";
/// No topic or group has this name.
const ABSENT: &str = "absent";
const MEMBER_ID_REQUIRED: i16 = 79;

type Right = (i8, On<'static>);

struct Case {
    rights: Vec<Right>,
    version: i16,
    frame: Vec<u8>,
    decode: fn(i16, Bytes) -> Box<dyn Errors>,
    /// An error that the request may get although it is allowed.
    tolerated: i16,
    /// The error of a denial, if the kind of the resource doesn't say it.
    denial: Option<i16>,
    /// Another operation on the same resource that would do as well.
    or: Option<i8>,
}

fn case<R: Request<Response: Errors + 'static>>(
    version: i16,
    rights: &[Right],
    request: R,
) -> Case {
    Case {
        rights: rights.to_vec(),
        version,
        frame: frame(version, &request),
        decode: |version, answer| Box::new(decode::<R::Response>(version, answer)),
        tolerated: 0,
        denial: None,
        or: None,
    }
}

impl Case {
    fn tolerating(self, tolerated: i16) -> Case {
        Case { tolerated, ..self }
    }

    fn denied_with(self, code: i16) -> Case {
        Case { denial: Some(code), ..self }
    }

    /// The codec lacks version 10 of the offset APIs. It is version 9 with ids instead of names.
    fn by_id_in(mut self, version: i16, id: Uuid) -> Case {
        if version > self.version {
            self.frame[6..8].copy_from_slice(&version.to_be_bytes());
            let body = swap(&self.frame[4..], format!("\x07{T}").as_bytes(), id.as_bytes());
            (self.frame, self.version) = (with_length(&body.unwrap()), version);
        }
        self
    }

    fn ask(&self, node: &mut Node, user: &str, frame: &[u8]) -> Box<dyn Errors> {
        let client = node.client(user);
        node.send(client, frame);
        (self.decode)(self.version, node.receive(client).expect("an answer"))
    }
}

fn swap(bytes: &[u8], old: &[u8], new: &[u8]) -> Option<Vec<u8>> {
    let at = bytes.windows(old.len()).position(|window| window == old)?;
    Some([&bytes[..at], new, &bytes[at + old.len()..]].concat())
}

fn topic_cases(api: &str, v: i16, id: Uuid) -> Option<Vec<Case>> {
    let on = Topic(T);
    Some(match api {
        "Produce" => vec![case(v, &[(WRITE, on)], with_ids(produce(&[T], 10), &[id]))],
        "Fetch" => {
            let request = if v >= 13 { fetch_by_id(id) } else { fetch(&[T]) };
            let mut follower = request.clone();
            match v {
                15.. => follower.replica_state.replica_id = BrokerId(1),
                _ => follower.replica_id = BrokerId(1),
            }
            let follower = case(v, &[(CLUSTER_ACTION, Cluster)], follower);
            vec![case(v, &[(READ, on)], request), follower.denied_with(TOPIC_DENIED)]
        }
        "ListOffsets" => vec![case(v, &[(DESCRIBE, on)], list_offsets(&[T]))],
        "Metadata" => vec![case(v, &[(DESCRIBE, on)], metadata(&[T]))],
        "DescribeTopicPartitions" => vec![case(v, &[(DESCRIBE, on)], describe_partitions(&[T]))],
        "OffsetForLeaderEpoch" => [(DESCRIBE, on), (CLUSTER_ACTION, Cluster)]
            .map(|right| case(v, &[right], leader_epochs(&[T])).denied_with(TOPIC_DENIED))
            .into(),
        "CreateTopics" => [(CREATE, Topic(ABSENT)), (CREATE, Cluster)]
            .map(|right| case(v, &[right], create_topics(&[ABSENT], 1)).denied_with(TOPIC_DENIED))
            .into(),
        "DeleteTopics" => vec![case(v, &[(DELETE, on)], delete_topics(v, &[T]))],
        "DeleteRecords" => vec![case(v, &[(DELETE, on)], delete_records(&[T]))],
        "CreatePartitions" => vec![case(v, &[(ALTER, on)], create_partitions(&[T], 2))],
        "InitProducerId" => {
            let request = InitProducerIdRequest::default().with_transactional_id(None);
            [(IDEMPOTENT_WRITE, Cluster), (WRITE, on)]
                .map(|right| case(v, &[right], request.clone()).denied_with(CLUSTER_DENIED))
                .into()
        }
        _ => return None,
    })
}

fn group_case(api: &str, v: i16, id: Uuid) -> Option<Case> {
    let read = (READ, Group(G));
    let describe = (DESCRIBE, Group(G));
    let delete = (DELETE, Group(G));
    let read_topic = (READ, Topic(T));
    let describe_topic = (DESCRIBE, Topic(T));
    Some(match api {
        "OffsetCommit" => case(v.min(9), &[read, read_topic], commit(G, &[T], 2)).by_id_in(v, id),
        "OffsetFetch" => {
            case(v.min(9), &[describe, describe_topic], committed(v, G, Some(&[T]))).by_id_in(v, id)
        }
        "OffsetDelete" => case(v, &[delete, read_topic], delete_offsets(G, &[T])),
        "FindCoordinator" => case(v, &[describe], find_coordinator(v, G)),
        "JoinGroup" => case(v, &[read], join(G)).tolerating(MEMBER_ID_REQUIRED),
        "Heartbeat" => case(v, &[read], heartbeat(G, "", 0)).tolerating(UNKNOWN_MEMBER),
        "SyncGroup" => {
            let request = sync(G, "", 0)
                .with_protocol_type((v >= 5).then(|| text("consumer")))
                .with_protocol_name((v >= 5).then(|| text("range")));
            case(v, &[read], request).tolerating(UNKNOWN_MEMBER)
        }
        "LeaveGroup" => {
            let mut request = LeaveGroupRequest::default().with_group_id(text(G));
            request.members.extend((v >= 3).then(Default::default));
            case(v, &[read], request).tolerating(UNKNOWN_MEMBER)
        }
        "DescribeGroups" => case(v, &[describe], describe_groups(&[G])),
        // It leaves out what is forbidden, which `groups` tests.
        "ListGroups" => case(v, &[], ListGroupsRequest::default()),
        "DeleteGroups" => case(v, &[delete], delete_groups(&[G])),
        "ConsumerGroupHeartbeat" => {
            case(v, &[(READ, Group(MODERN)), describe_topic], subscribe(MODERN, "second", &[T]))
        }
        "ConsumerGroupDescribe" => {
            case(v, &[(DESCRIBE, Group(MODERN)), describe_topic], describe_modern())
        }
        _ => return None,
    })
}

fn share_case(api: &str, v: i16, id: Uuid) -> Option<Case> {
    fn case<R: Request<Response: Errors + 'static>>(v: i16, rights: &[Right], request: R) -> Case {
        Case {
            frame: share_frame(v, &request, Flags::default()),
            decode: |version, answer| Box::new(share_answer::<R>(version, answer)),
            version: v,
            ..self::case(R::VERSIONS.max, rights, request)
        }
    }
    let read = (READ, Group(SHARED));
    let describe = (DESCRIBE, Group(SHARED));
    let read_topic = (READ, Topic(T));
    let describe_topic = (DESCRIBE, Topic(T));
    Some(match api {
        "ShareGroupHeartbeat" => case(v, &[read, describe_topic], beat(SHARED, "second", 0, &[T])),
        "ShareGroupDescribe" => case(v, &[describe, describe_topic], describe_share_group(SHARED)),
        "ShareFetch" => case(v, &[read, read_topic], share_fetch(SHARED, "second", (id, 0))),
        // The topic's right needs a session, which `tests/core/queues` has.
        "ShareAcknowledge" => case(v, &[read], share_acknowledge(SHARED, "second", (id, 0), &[]))
            .tolerating(ErrorCode::SHARE_SESSION_NOT_FOUND.0),
        "DescribeShareGroupOffsets" => {
            case(v, &[describe, describe_topic], share_offsets(SHARED, (T, 0)))
        }
        "AlterShareGroupOffsets" => {
            case(v, &[(READ, Group(UNUSED)), read_topic], alter_start(UNUSED, (T, 0), 1))
        }
        "DeleteShareGroupOffsets" => {
            case(v, &[(DELETE, Group(UNUSED)), read_topic], delete_share_offsets(UNUSED, T))
        }
        _ => return None,
    })
}

/// The requests that name a transactional id, or ask about transactions.
fn transaction_cases(api: &str, v: i16, id: Uuid, open: &Producer) -> Vec<Case> {
    let write = (WRITE, Transaction(REFUND));
    let describe = (DESCRIBE, Transaction(REFUND));
    let write_topic = (WRITE, Topic(T));
    let read_topic = (READ, Topic(T));
    let read_group = (READ, Group(G));
    vec![match api {
        "FindCoordinator" if v > 0 => {
            case(v, &[describe], find_coordinator(v, REFUND).with_key_type(1))
        }
        "InitProducerId" => case(v, &[write], init(REFUND)),
        "Produce" => case(v, &[write, write_topic], with_ids(produce_in(open, T, 1), &[id])),
        "AddPartitionsToTxn" => case(v, &[write, write_topic], open.add_request(&[(T, 0)])),
        "AddOffsetsToTxn" => case(v, &[write, read_group], open.add_offsets_request(G)),
        "TxnOffsetCommit" => {
            case(v, &[write, read_group, read_topic], open.offset_request(G, (T, 0), 0))
        }
        "EndTxn" => case(v, &[write], open.end_request(true)),
        "WriteTxnMarkers" => {
            let either = |right| case(v, &[(right, Cluster)], marker_request(open, (T, 0), false));
            let cases = [(ALTER, CLUSTER_ACTION), (CLUSTER_ACTION, ALTER)];
            return cases.map(|(right, other)| Case { or: Some(other), ..either(right) }).into();
        }
        "DescribeProducers" => case(v, &[read_topic], describe_producers(&[T])),
        "DescribeTransactions" => case(v, &[describe], describe_transaction()),
        // It leaves out what is forbidden, which `transactions` tests.
        "ListTransactions" => case(v, &[], ListTransactionsRequest::default()),
        _ => return Vec::new(),
    }]
}

fn describe_modern() -> ConsumerGroupDescribeRequest {
    ConsumerGroupDescribeRequest::default().with_group_ids(vec![text(MODERN)])
}

fn config_cases(api: &str, v: i16) -> Option<Vec<Case>> {
    let keys = [
        (Topic(T), "retention.ms"),
        (Group(G), "consumer.session.timeout.ms"),
        (Cluster, "group.max.size"),
    ];
    let one = |(on, key)| match api {
        "DescribeConfigs" => Some(case(v, &[(DESCRIBE_CONFIGS, on)], settings(on))),
        "AlterConfigs" => Some(case(v, &[(ALTER_CONFIGS, on)], replace(on, key, "50000"))),
        "IncrementalAlterConfigs" => Some(case(v, &[(ALTER_CONFIGS, on)], set(on, key, "50000"))),
        _ => None,
    };
    keys.into_iter().map(one).collect()
}

fn cluster_case(api: &str, v: i16) -> Option<Case> {
    let describe = &[(DESCRIBE, Cluster)];
    let alter = &[(ALTER, Cluster)];
    Some(match api {
        "ApiVersions" => case(v, &[], api_versions(v)),
        "SaslHandshake" => case(v, &[], handshake(SHA_256)).tolerating(ILLEGAL_SASL_STATE),
        "SaslAuthenticate" => case(v, &[], token("")).tolerating(ILLEGAL_SASL_STATE),
        "DescribeCluster" => case(v, &[], DescribeClusterRequest::default()),
        // Before version 3, the response has no place for an error, and is only empty.
        "DescribeLogDirs" => case(v, describe, DescribeLogDirsRequest::default().with_topics(None))
            .denied_with(if v < 3 { 0 } else { CLUSTER_DENIED }),
        "AlterReplicaLogDirs" => {
            let topic = alter_replica_log_dirs_request::AlterReplicaLogDirTopic::default();
            let topic = topic.with_name(text(T)).with_partitions(vec![0]);
            let directory = alter_replica_log_dirs_request::AlterReplicaLogDir::default();
            let directories = vec![directory.with_path(text("/data")).with_topics(vec![topic])];
            case(v, alter, AlterReplicaLogDirsRequest::default().with_dirs(directories))
        }
        "DescribeQuorum" => case(v, describe, describe_quorum(&[0])),
        "ListPartitionReassignments" => {
            case(v, describe, ListPartitionReassignmentsRequest::default())
        }
        "AlterPartitionReassignments" => {
            case(v, alter, AlterPartitionReassignmentsRequest::default())
        }
        // Version 0 has no place for an error without a partition.
        "ElectLeaders" => {
            case(v, alter, ElectLeadersRequest::default().with_topic_partitions(None))
                .denied_with(if v == 0 { 0 } else { CLUSTER_DENIED })
        }
        "UpdateFeatures" => case(v, alter, raise_to(FeatureLevel::NEWEST.0 as i16)),
        "DescribeAcls" => case(v, describe, all_acls()),
        "CreateAcls" => case(v, alter, create_acls(&[allow("eve", ALL, Cluster)])),
        "DeleteAcls" => case(v, alter, delete_acl(&allow("keeper", READ, Topic(T)))),
        "DescribeUserScramCredentials" => case(v, describe, all_users()),
        "AlterUserScramCredentials" => case(v, alter, delete_user("keeper", SHA_256)),
        "ListConfigResources" => {
            case(v, &[(DESCRIBE_CONFIGS, Cluster)], ListConfigResourcesRequest::default())
        }
        "DescribeClientQuotas" => {
            case(v, &[(DESCRIBE_CONFIGS, Cluster)], DescribeClientQuotasRequest::default())
        }
        "AlterClientQuotas" => {
            case(v, &[(ALTER_CONFIGS, Cluster)], quota("user=eve", "producer_byte_rate", 1e6))
        }
        _ => return None,
    })
}

fn cases(api: &str, version: i16, id: Uuid) -> Vec<Case> {
    let single = group_case(api, version, id).or_else(|| cluster_case(api, version));
    let single = single.or_else(|| share_case(api, version, id));
    let several = topic_cases(api, version, id).or_else(|| config_cases(api, version));
    single.map(|case| vec![case]).or(several).unwrap_or_default()
}

/// A node with one of everything that a denial could change or give away.
fn furnished(keeper: &AlterUserScramCredentialsRequest) -> Node {
    let mut node = Node::guarded();
    node.must(&commit(G, &[T], 1));
    node.must(&subscribe(MODERN, "keeper", &[T]));
    node.must(&beat(SHARED, "keeper", 0, &[T]));
    node.must(&alter_start(UNUSED, (T, 0), 0));
    node.must(keeper);
    node.must(&quota("user=keeper", "producer_byte_rate", 1e6));
    node.grant(&[allow("keeper", READ, Topic(T))]);
    node
}

/// Members of groups are partly kept in memory. Each other change is written to a journal.
fn state(node: &mut Node) -> impl PartialEq + use<> {
    (
        node.must(&ListGroupsRequest::default()),
        node.must(&describe_modern()),
        node.cluster.journal_writes,
    )
}

fn check_denied(node: &mut Node, case: &Case, user: &str, on: On) -> Result<(), String> {
    let before = state(node);
    let answer = case.ask(node, user, &case.frame);
    let (code, name) = match on {
        Topic(name) => (TOPIC_DENIED, Some(name)),
        Group(name) => (GROUP_DENIED, Some(name)),
        Cluster | On::Broker(_) => (CLUSTER_DENIED, None),
        Transaction(name) => (TRANSACTION_DENIED, Some(name)),
    };
    let mut codes = errors(&answer);
    let answer = format!("{answer:?}");
    codes.dedup();
    if codes != Vec::from_iter(Some(case.denial.unwrap_or(code)).filter(|code| *code != 0)) {
        return Err(format!("the errors are {codes:?}: {answer}"));
    }
    for secret in [T, G, MODERN, SHARED, REFUND, "hidden", "keeper", "/data", "xxxx"] {
        if answer.contains(secret) && swap(&case.frame, secret.as_bytes(), b"").is_none() {
            return Err(format!("the denial tells {secret}: {answer}"));
        }
    }
    let other = if name == Some(ABSENT) { T } else { ABSENT };
    if let Some(name) = name
        && let Some(frame) = swap(&case.frame, name.as_bytes(), other.as_bytes())
    {
        let twin = format!("{:?}", case.ask(node, user, &frame)).replace(other, name);
        if twin != answer {
            return Err(format!("the denial tells whether {name} exists: {answer} or {twin}"));
        }
    }
    if state(node) == before { Ok(()) } else { Err("the denial has changed something".into()) }
}

fn check(node: &mut Node, case: &Case) -> Result<(), String> {
    for (number, &(operation, on)) in case.rights.iter().enumerate() {
        // One user has no right on the resource. The other has all but the needed one.
        let users = [format!("lacking-{number}"), format!("barred-{number}")];
        node.grant(&[allow(&users[1], ALL, on), deny(&users[1], operation, on)]);
        if let Some(other) = case.or {
            node.grant(&[deny(&users[1], other, on)]);
        }
        for user in &users {
            for other in case.rights.iter().filter(|right| right.1 != on) {
                node.grant(&[allow(user, other.0, other.1)]);
            }
            check_denied(node, case, user, on).map_err(|why| format!("{user}: {why}"))?;
        }
        node.grant(&[allow("ann", operation, on)]);
    }
    let answer = case.ask(node, "ann", &case.frame);
    match errors(&answer).iter().all(|code| *code == case.tolerated) {
        true => Ok(()),
        false => Err(format!("refused with all these rights: {answer:?}")),
    }
}

#[test]
fn each_version_of_each_api_needs_exactly_its_rights() {
    let keeper = put_user("keeper", SHA_256, PASSWORD);
    // The seed makes the ids the same on each node.
    let id = furnished(&keeper).topic_id(T);
    let open = begin(&mut furnished(&keeper), &[T], G);
    let mut wrong = Vec::new();
    for api in APIS {
        for version in api.accepted_min..=api.max {
            let plain = cases(api.name, version, id).into_iter().map(|case| (case, false));
            let others = transaction_cases(api.name, version, id, &open).into_iter();
            let all: Vec<_> = plain.chain(others.map(|case| (case, true))).collect();
            assert!(!all.is_empty(), "this table doesn't say which rights {} needs", api.name);
            for (case, in_transaction) in all {
                let node = &mut furnished(&keeper);
                if in_transaction {
                    begin(node, &[T], G);
                }
                if let Err(why) = check(node, &case) {
                    wrong.push(format!("{} {version} {:?}: {why}", api.name, case.rights));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
