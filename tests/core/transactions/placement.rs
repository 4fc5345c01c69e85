//! Tests transactions whose groups lie on different shards or nodes, move, or are lost.

use kafka_protocol::messages::ProduceRequest;

use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::trash_fields::Deletion;
use hutong_protocol::model::ids::NodeId;
use hutong_testkit::Cluster;
use hutong_testkit::requests::{create_topic, delete_topics};
use hutong_testkit::transactions::{
    ABORT, ALL, COMMIT, COORDINATOR, FAR, Layout, MEMBER, NEAR, Partition, Producer, Protocol,
    in_each, produced, record,
};

/// A partition whose only replica is on another node than the coordinator's leader.
fn lone_partition(cluster: &mut Cluster) -> Partition {
    let request = create_topic("lone", 3, 1, &[]);
    assert_eq!(cluster.call(0, 7, &request.with_timeout_ms(5000)).topics[0].error_code, 0);
    cluster.run_ms(500);
    (0..3)
        .map(|number| ("lone", number))
        .find(|it| cluster.leader_of(*it) != COORDINATOR)
        .expect("one")
}

#[test]
fn a_member_that_was_away_gets_its_outcome_from_a_coordinator_that_has_no_replica_of_it() {
    in_each(&[Layout::Nodes], |cluster, mut producer| {
        let lone = lone_partition(cluster);
        producer.send(cluster, lone, "a");
        let node = cluster.leader_of(lone);
        cluster.kill(node);
        producer.commit(cluster);
        cluster.restart(node);
        cluster.run_ms(1500);
        assert_eq!(cluster.written(lone), ["a", COMMIT]);
        assert_eq!(producer.try_init(cluster), Ok(()));
    });
}

/// Otherwise no instance could ever start with this transactional id again.
#[test]
fn trap_29_a_member_that_is_lost_for_good_holds_up_nobody_once_its_node_is_removed() {
    in_each(&[Layout::Nodes], |cluster, mut producer| {
        let lone = lone_partition(cluster);
        producer.send(cluster, lone, "a");
        let node = cluster.leader_of(lone);
        cluster.kill(node);
        cluster.elect();
        let delete = Deletion::Forced.tag(delete_topics(5, &["lone"]).with_timeout_ms(5000));
        assert_eq!(cluster.call(COORDINATOR, 5, &delete).responses[0].error_code, 0);
        assert_eq!(
            cluster.change(COORDINATOR, Change::Remove { node: NodeId(node as u32) }),
            Ok(())
        );
        assert_eq!(producer.try_init(cluster), Ok(()));
    });
}

#[test]
fn an_open_transaction_moves_to_a_new_node_with_its_groups() {
    let cluster = &mut Layout::Nodes.start();
    let mut producer = Producer::start(cluster, Protocol::V1);
    assert_eq!(ALL.map(|to| producer.send(cluster, to, "a")), [0; 3]);
    let add = Change::Add { node: NodeId(3), host: "3".into(), port: 9092 };
    assert_eq!(cluster.change(0, add), Ok(()));
    cluster.join(3);
    cluster.run_ms(3000);
    assert_eq!(cluster.change(0, Change::Remove { node: NodeId(COORDINATOR as u32) }), Ok(()));
    cluster.until(30_000, |cluster| cluster.groups_of(COORDINATOR) == 0);
    if cluster.leader_of(NEAR) != 3 {
        cluster.hand_over(NEAR, 3);
    }
    assert_eq!(ALL.map(|to| producer.send(cluster, to, "b")), [1; 3]);
    producer.commit(cluster);
    assert_eq!(ALL.map(|of| cluster.written(of)), [["a", "b", COMMIT]; 3]);
}

/// That happens if the journals of coordinator and member are restored from different moments.
#[test]
fn a_transaction_that_its_coordinator_does_not_know_is_aborted() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        producer.send(cluster, FAR, "orphan");
        cluster.kill(COORDINATOR);
        cluster.wipe(COORDINATOR);
        cluster.restart_all();
        Producer::start(cluster, producer.protocol).send(cluster, NEAR, "new");
        cluster.until(6000, |cluster| cluster.written(FAR) == ["orphan", ABORT]);
        assert_eq!(cluster.state_of(&producer), "Ongoing");
    });
}

#[test]
fn producers_that_share_a_connection_share_a_write_of_the_coordinator_and_keep_their_order() {
    let cluster = &mut Layout::Shards.start();
    let names = ["a", "b", "c", "d", "e", "f"];
    let mut producers = names.map(|name| {
        let id = cluster.id_beside(NEAR, name);
        Producer::start_as(cluster, &id, Protocol::V2)
    });
    let connection = cluster.new_connection(MEMBER);
    let entries = cluster.entries(NEAR);
    let calls = Vec::from_iter(producers.iter().zip(names).map(|(producer, value)| {
        let request = producer.produce_request(cluster, &[FAR], &[record(value)]);
        cluster.send_on(connection, Protocol::V2.version::<ProduceRequest>(), &request)
    }));
    for (call, offset) in calls.into_iter().zip(0..) {
        assert_eq!(produced(&call.answer(cluster)), Ok(offset));
    }
    assert_eq!(cluster.entries(NEAR) - entries, 1);
    producers.iter_mut().for_each(|producer| producer.commit(cluster));
    assert_eq!(cluster.committed(FAR), names);
}
