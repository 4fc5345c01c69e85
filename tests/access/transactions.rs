//! The requests of a transaction, and what a client gets that has only some of their rights.

use hutong::kafka::crc::crc32c;
use hutong::kafka::record_batch::{Producer, build_batch};
use kafka_protocol::messages::*;

use crate::code::*;
use crate::manage::On::{Cluster, Group, Topic, Transaction};
use crate::manage::*;
use crate::node::{Node, errors};
use crate::requests::*;

/// The transactional id of a [`Transactor`].
pub const REFUND: &str = "refund";
const BOTH: [&str; 2] = ["orders", "hidden"];
const NOT_ATTEMPTED: i16 = 55;

/// A producer with an open transaction.
#[derive(Clone, Copy)]
pub struct Transactor {
    id: ProducerId,
    epoch: i16,
}

impl Transactor {
    /// Opens a transaction with one record in each topic. It may take offsets of the group.
    pub fn begin(node: &mut Node, topics: &[&str], group: &str) -> Transactor {
        let given = node.must(&Transactor::init(REFUND));
        let open = Transactor { id: given.producer_id, epoch: given.producer_epoch };
        node.must(&open.add_partitions(topics));
        node.must(&open.add_offsets(group));
        for topic in topics {
            node.must(&open.produce(topic, 0));
        }
        open
    }

    pub fn init(id: &str) -> InitProducerIdRequest {
        InitProducerIdRequest::default()
            .with_transactional_id(Some(text(id)))
            .with_transaction_timeout_ms(600_000)
    }

    pub fn produce(self, topic: &str, base_sequence: i32) -> ProduceRequest {
        let producer = Producer { id: self.id.0, epoch: self.epoch, base_sequence };
        let mut batch = build_batch(&[(None, b"xxxx")], 1_700_000_000_000, producer);
        // This attribute makes the batch transactional.
        batch[22] |= 0x10;
        let crc = crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        let mut request = produce(&[topic], 0).with_transactional_id(Some(text(REFUND)));
        request.topic_data[0].partition_data[0].records = Some(batch.into());
        request
    }

    pub fn add_partitions(self, topics: &[&str]) -> AddPartitionsToTxnRequest {
        use add_partitions_to_txn_request::*;
        let topic = AddPartitionsToTxnTopic::default().with_partitions(vec![0]);
        AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(REFUND))
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(each(topics, |name| topic.clone().with_name(name)))
    }

    pub fn add_offsets(self, group: &str) -> AddOffsetsToTxnRequest {
        AddOffsetsToTxnRequest::default()
            .with_transactional_id(text(REFUND))
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(text(group))
    }

    pub fn stage(self, group: &str, topics: &[&str]) -> TxnOffsetCommitRequest {
        use txn_offset_commit_request::*;
        let topic =
            TxnOffsetCommitRequestTopic::default().with_partitions(vec![Default::default()]);
        TxnOffsetCommitRequest::default()
            .with_transactional_id(text(REFUND))
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(text(group))
            .with_topics(each(topics, |name| topic.clone().with_name(name)))
    }

    pub fn commit(self) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(text(REFUND))
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_committed(true)
    }

    pub fn abort_marker(self, topic: &str) -> WriteTxnMarkersRequest {
        use write_txn_markers_request::*;
        let topic = WritableTxnMarkerTopic::default().with_name(text(topic));
        let marker = WritableTxnMarker::default()
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_topics(vec![topic.with_partition_indexes(vec![0])]);
        WriteTxnMarkersRequest::default().with_markers(vec![marker])
    }
}

pub fn describe_transaction() -> DescribeTransactionsRequest {
    DescribeTransactionsRequest::default().with_transactional_ids(vec![text(REFUND)])
}

fn topics_seen_by(node: &mut Node, user: &str) -> Vec<String> {
    let told = node.ask_as(user, &describe_transaction()).transaction_states.remove(0);
    told.topics.iter().map(|it| it.topic.to_string()).collect()
}

#[test]
fn lists_leave_out_the_ids_and_topics_that_a_user_may_not_describe() {
    let node = &mut Node::guarded();
    Transactor::begin(node, &BOTH, "ledger");
    node.must(&Transactor::init("secret"));
    node.grant(&[Transaction(REFUND), Topic("orders"), Cluster].map(|on| allow("ann", ALL, on)));
    for (user, count) in [("root", 2), ("ann", 1), ("eve", 0)] {
        let listed = node.ask_as(user, &ListTransactionsRequest::default());
        assert_eq!((listed.error_code, listed.transaction_states.len()), (0, count), "{user}");
    }
    assert_eq!(topics_seen_by(node, "root").len(), 2);
    assert_eq!(topics_seen_by(node, "ann"), ["orders"]);
}

#[test]
fn a_forbidden_topic_stops_all_partitions_but_only_its_own_offsets() {
    let node = &mut Node::guarded();
    let open = Transactor::begin(node, &[], "ledger");
    let own = [Transaction(REFUND), Topic("orders"), Group("ledger")];
    node.grant(&own.map(|on| allow("ann", ALL, on)));
    let added = node.ask_as("ann", &open.add_partitions(&BOTH));
    assert_eq!(errors(&added), [NOT_ATTEMPTED, TOPIC_DENIED]);
    assert!(topics_seen_by(node, "root").is_empty());

    assert_eq!(errors(&node.ask_as("ann", &open.stage("ledger", &BOTH))), [TOPIC_DENIED]);
    node.must(&open.commit());
    let stored = node.must(&committed(9, "ledger", None)).groups.remove(0).topics;
    assert_eq!(Vec::from_iter(stored.iter().map(|it| it.name.as_str())), ["orders"]);
}

#[test]
fn a_producer_id_gives_no_way_into_another_users_transaction() {
    let node = &mut Node::guarded();
    let open = Transactor::begin(node, &["orders"], "ledger");
    node.must(&open.stage("ledger", &["orders"]));
    node.grant(&[Transaction("own"), Topic("*"), Group("*")].map(|on| allow("eve", ALL, on)));
    assert_eq!(errors(&node.ask_as("eve", &Transactor::init("own"))), FINE);
    for id in [None, Some(text("own"))] {
        let request = open.produce("orders", 1).with_transactional_id(id);
        assert_ne!(errors(&node.ask_as("eve", &request)), FINE);
    }
    let stage = open.stage("ledger", &["orders"]).with_transactional_id(text("own"));
    assert_ne!(errors(&node.ask_as("eve", &stage)), FINE);
    let commit = open.commit().with_transactional_id(text("own"));
    assert_ne!(errors(&node.ask_as("eve", &commit)), FINE);
    node.must(&open.produce("orders", 1));
    node.must(&open.commit());
}
