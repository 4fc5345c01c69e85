//! Tests the codes of refusals: a node sends them, and decides by them.

use hutong_core::shard::peers::handshake::own_hello;
use hutong_core::shard::peers::kinds::RequestKind;
use hutong_core::shard::peers::wire::Request;
use hutong_core::shard::peers::wire::admin_call::{AdminCall, Change};
use hutong_protocol::duplex::{FrameKind, Serial, put};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::refusal::RefusalCode;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::Cluster;

use crate::cluster::with_roles;

/// The reason with which release 0.6.0 refuses a founder of a cluster that exists.
const RELEASED: &str = "node 1 has a cluster 'test' without node 0, which was started as a founder \
                        of one with that id. Check --peers of both";

/// Connects to node 0 as node 1, and refuses it. Release 0.6.0 sends no code.
fn refuse(cluster: &mut Cluster, why: &str, code: Option<u8>) {
    let mut hello = Vec::new();
    Request::Hello(own_hello(cluster.config_of(1))).encode(&mut hello);
    let mut refusal = vec![RequestKind::Refuse as u8];
    refusal.extend((why.len() as u16).to_le_bytes());
    refusal.extend(why.as_bytes());
    refusal.extend([0, 12, 0]);
    refusal.extend(code);
    let connection = cluster.new_connection(0);
    for (serial, request) in (0..).zip([hello, refusal]) {
        let mut frame = Vec::new();
        put(&mut frame, FrameKind::Request, Serial::new(serial), &request);
        cluster.write(connection, &frame);
        cluster.run_ms(10);
    }
    cluster.assert_said(0, why);
}

#[test]
fn a_founder_stops_for_the_code_or_else_for_the_phrase_of_release_0_6_0() {
    for (why, code, stops) in [
        ("other words", Some(RefusalCode::FoundsAgain as u8), true),
        (RELEASED, None, true),
        ("other words", None, false),
        (RELEASED, Some(RefusalCode::Other as u8), false),
        (RELEASED, Some(200), false),
    ] {
        let mut cluster = Cluster::boot(3, |_, _| {});
        cluster.expects_refusals = stops;
        [1, 2].into_iter().for_each(|node| cluster.kill(node));
        cluster.run_ms(100);
        refuse(&mut cluster, why, code);
        assert_eq!(cluster.runs(0), !stops, "{why}, {code:?}");
    }
}

#[test]
fn a_founder_that_has_a_cluster_does_not_stop() {
    for code in [None, Some(RefusalCode::FoundsAgain as u8)] {
        let mut cluster = Cluster::start(3);
        cluster.run_ms(3000);
        cluster.kill(1);
        cluster.run_ms(1000);
        refuse(&mut cluster, RELEASED, code);
        assert!(cluster.runs(0), "{code:?}");
    }
}

#[test]
fn a_lone_node_stops_one_that_would_found_its_cluster_again() {
    let mut cluster = Cluster::boot(2, |node, config| {
        if node == 0 {
            config.formed.truncate(1);
            config.nodes.truncate(1);
        }
    });
    cluster.expects_refusals = true;
    cluster.run_ms(6000);
    assert!(cluster.runs(0) && !cluster.runs(1), "{:#?}", cluster.log_of(1));
}

#[test]
fn the_refusals_that_steer_a_removal_have_their_codes() {
    let (mut cluster, leader, [gone, other]) = with_roles(Cluster::start(3));
    let remove = AdminCall::Change(Change::Remove { node: NodeId(gone as u32) });
    cluster.admin_call(leader, &remove).expect("it is removed");
    cluster.run_ms(3000);
    assert_eq!(cluster.refusal_code(leader, &remove), RefusalCode::BeingRemoved);
    assert_eq!(cluster.refusal_code(gone, &remove), RefusalCode::HasLeft);
    let outdated = AdminCall::Change(Change::BalanceLoads { epoch: 0, loads: Default::default() });
    assert_eq!(cluster.refusal_code(leader, &outdated), RefusalCode::LayoutChanged);
    cluster.kill(other);
    cluster.run_ms(5000);
    assert_eq!(cluster.refusal_code(leader, &remove), RefusalCode::NoMajority);
}

#[test]
fn the_refusals_that_steer_an_upgrade_have_their_codes() {
    let (mut cluster, leader, [gone, other]) = with_roles(Cluster::start_with(3, |_, config| {
        config.formed_level = FeatureLevel::FLOOR;
        config.marked_level = FeatureLevel::FLOOR;
    }));
    let raise = AdminCall::Raise { to: FeatureLevel::NEWEST };
    assert_eq!(cluster.refusal_code(other, &raise), RefusalCode::NoController);
    cluster.kill(gone);
    cluster.run_ms(500);
    assert_eq!(cluster.refusal_code(leader, &raise), RefusalCode::NodeUnreachable);
}
