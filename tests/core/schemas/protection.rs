//! Tests what clients can't do with the registry's topic, its adoption, and the rights on subjects.

use kafka_protocol::protocol::Request;

use super::{append, insist, topic};
use hutong_core::metadata::Catalog;
use hutong_core::shard::boundary::schemas::{LogAnswer, LogRequest, Writer};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};
use hutong_protocol::kafka::rights_fields::{self, Granted};
use hutong_protocol::model::MIRROR_SOURCE;
use hutong_protocol::model::ids::CATALOG_GROUP;
use hutong_protocol::model::schemas::{REGISTRY_MARK, SCHEMAS_TOPIC};
use hutong_protocol::security::acl::Operation;
use hutong_testkit::admin::{ALTER_CONFIGS, On, WRITE, allow, replace, set};
use hutong_testkit::requests::{
    create_partitions, create_topic, delete_before, delete_topics, produce_batch,
};
use hutong_testkit::{Errors, Node, START_MS, errors};

const OWN: On = On::Topic(SCHEMAS_TOPIC);
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
const MARKED: (&str, &str) = (REGISTRY_MARK, "true");

#[track_caller]
fn code_of<R: Request<Response: Errors>>(node: &mut Node, request: &R) -> ErrorCode {
    ErrorCode(errors(&node.ask_as("root", request)).first().copied().unwrap_or(0))
}

fn produce_to(node: &mut Node, topic: &str, producer: BatchProducer) -> ErrorCode {
    let batch = build_batch(&[(Some(b"key"), b"value")], START_MS, producer);
    code_of(node, &produce_batch(topic, 0, batch))
}

#[test]
fn clients_can_neither_change_nor_delete_the_topic_until_it_is_given_up() {
    let mut node = Node::start();
    append(&mut node.cluster, 0, 0, "a");
    let codes = [
        produce_to(&mut node, SCHEMAS_TOPIC, BatchProducer::NONE),
        code_of(&mut node, &delete_before(SCHEMAS_TOPIC, 0, 1)),
    ];
    assert_eq!(codes, [ErrorCode::POLICY_VIOLATION; 2]);
    let deletion = delete_topics(6, &[SCHEMAS_TOPIC]);
    assert_eq!(code_of(&mut node, &deletion), ErrorCode::TOPIC_DELETION_DISABLED);
    let growth = create_partitions(&[SCHEMAS_TOPIC], 2);
    assert_eq!(code_of(&mut node, &growth), ErrorCode::INVALID_PARTITIONS);
    let mut unset = set(OWN, REGISTRY_MARK, "");
    unset.resources[0].configs[0].config_operation = 1;
    let codes = [
        code_of(&mut node, &set(OWN, "cleanup.policy", "compact,delete")),
        code_of(&mut node, &set(OWN, MIRROR_SOURCE, "elsewhere")),
        code_of(&mut node, &replace(OWN, COMPACT.0, COMPACT.1)),
        code_of(&mut node, &unset),
    ];
    assert_eq!(codes, [ErrorCode::INVALID_CONFIG; 4]);
    node.must(&set(OWN, "min.compaction.lag.ms", "5"));

    node.must(&set(OWN, REGISTRY_MARK, "false"));
    assert!(matches!(append(&mut node.cluster, 0, 1, "b"), LogAnswer::Refused(_)));
    node.must(&deletion);
    let answer = insist(&mut node.cluster, 0, CATALOG_GROUP, LogRequest::Find { create: true });
    assert!(matches!(answer, LogAnswer::Refused(why) if why.contains("is in the trash")));
}

#[test]
fn an_adopted_topic_takes_the_registry_behind_the_producers_that_it_had() {
    let mut node = Node::start();
    node.must(&create_topic(SCHEMAS_TOPIC, 1, 1, &[]));
    let producer = |base_sequence| BatchProducer { id: 7, epoch: 0, base_sequence };
    assert_eq!(produce_to(&mut node, SCHEMAS_TOPIC, producer(0)), ErrorCode::NONE);
    assert_eq!(topic(&mut node.cluster, 0).writer, Writer::Clients);
    assert_eq!(code_of(&mut node, &set(OWN, MARKED.0, MARKED.1)), ErrorCode::INVALID_CONFIG);
    node.must(&set(OWN, COMPACT.0, COMPACT.1));
    node.must(&set(OWN, MARKED.0, MARKED.1));
    assert_eq!(append(&mut node.cluster, 0, 1, "own"), LogAnswer::Appended);
    assert_eq!(produce_to(&mut node, SCHEMAS_TOPIC, producer(1)), ErrorCode::POLICY_VIOLATION);
}

#[test]
fn a_copy_of_a_registry_becomes_one_with_its_promotion() {
    let mut node = Node::start();
    let two = create_topic(SCHEMAS_TOPIC, 2, 1, &[COMPACT, MARKED]);
    assert_eq!(code_of(&mut node, &two), ErrorCode::INVALID_CONFIG);
    node.must(&create_topic(SCHEMAS_TOPIC, 1, 1, &[COMPACT, MARKED, (MIRROR_SOURCE, "there")]));
    assert_eq!(topic(&mut node.cluster, 0).writer, Writer::Mirror);
    assert!(matches!(append(&mut node.cluster, 0, 0, "early"), LogAnswer::Refused(_)));
    node.must(&set(OWN, MIRROR_SOURCE, ""));
    assert!(topic(&mut node.cluster, 0).was_promoted);
    assert_eq!(append(&mut node.cluster, 0, 0, "own"), LogAnswer::Appended);
}

#[test]
fn the_count_of_restores_is_read_back_and_is_never_stored_as_zero() {
    let mut plain = Vec::new();
    Node::plain().cluster.catalog().encode(&mut plain);
    let with_count = |count: u8| [&[14, count, 0, 0, 0], &plain[..]].concat();
    let restored = Catalog::decode(&with_count(2)).unwrap();
    let mut again = Vec::new();
    restored.encode(&mut again);
    assert_eq!((restored.restores(), again), (2, with_count(2)));
    assert!(Catalog::decode(&with_count(0)).is_err());
}

#[test]
fn a_client_learns_its_rights_on_any_name_without_a_denial() {
    let mut node = Node::guarded();
    node.grant(&[allow("ann", WRITE, On::Topic("new")), allow("ann", ALTER_CONFIGS, On::Cluster)]);
    let request = rights_fields::ask(&["new", "hidden", "a:b"]);
    let audited = node.cluster.audit.len();
    let granted = Granted::of(&node.ask_as("ann", &request)).unwrap();
    let may = |operation| [0, 1, 2].map(|name| granted.on_name(name, operation));
    assert_eq!([may(Operation::Write), may(Operation::Describe)], [[true, false, false]; 2]);
    assert_eq!(may(Operation::Delete), [false; 3]);
    assert!(granted.on_cluster(Operation::AlterConfigs) && !granted.on_cluster(Operation::Alter));
    assert!(!granted.is_unlimited && node.cluster.catalog().topic(b"new").is_none());
    let events = format!("{:?}", &node.cluster.audit[audited..]);
    assert!(!events.contains("hidden"), "{events}");
    assert!(Granted::of(&node.ask_as("root", &request)).unwrap().is_unlimited);
}
