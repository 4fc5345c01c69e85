//! Who may speak the peer protocol, which can read all journals and change the cluster.

use bytes::Bytes;
use hutong_core::shard::boundary::access::TlsPeer;
use hutong_core::shard::peers::handshake::own_hello;
use hutong_core::shard::peers::hello::{Hello, hello_answer};
use hutong_core::shard::peers::wire::Request;
use hutong_core::shard::peers::wire::admin_call::{self, AdminCall, Change};
use hutong_core::shard::peers::wire::repair::{JournalPlace, JournalQuestion};
use hutong_core::shard::{NodeAddress, ShardConfig};
use hutong_protocol::duplex::{self, FrameKind, Serial};
use hutong_protocol::model::ids::{ConnectionId, NodeId, RaftGroupId};
use hutong_protocol::model::position::{Position, Term};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::security::names::{PeerSecurity, Protocol};

use hutong_testkit::admin::On::Cluster;
use hutong_testkit::admin::*;
use hutong_testkit::node::*;
use hutong_testkit::sasl::*;

const GROUP: RaftGroupId = RaftGroupId(0);
const PLACE: JournalPlace = JournalPlace { group: GROUP, at: Position(4096), previous_crc: None };

fn peer_frame(serial: u32, request: &Request) -> Vec<u8> {
    let mut payload = Vec::new();
    let mut frame = Vec::new();
    request.encode(&mut payload);
    duplex::put(&mut frame, FrameKind::Request, Serial::new(serial), &payload);
    frame
}

/// Whether the node does what is asked. It must refuse a hello or an admin call with a sentence.
#[track_caller]
fn takes(node: &mut Node, client: ConnectionId, serial: u32, request: &Request) -> bool {
    node.send(client, &peer_frame(serial, request));
    let answer: Option<Bytes> = node.receive(client).map(|answer| answer.slice(4..));
    match request {
        Request::Hello(_) => hello_answer(&answer.expect("a sentence")).unwrap().is_ok(),
        Request::AdminCall(_) => admin_call::answer(&answer.expect("a sentence")).unwrap().is_ok(),
        _ => answer.is_some(),
    }
}

fn admin_client() -> Request<'static> {
    Request::Hello(Hello::of_admin_client(""))
}

fn ends() -> Request<'static> {
    Request::AdminCall(AdminCall::Ends { group: GROUP, from: 0 })
}

fn add_node() -> Request<'static> {
    Request::AdminCall(AdminCall::Change(Change::Add {
        node: NodeId(1),
        host: "localhost".into(),
        port: 7,
    }))
}

fn hello_of_node_1(node: &Node) -> Request<'static> {
    let config = ShardConfig { node: NodeId(1), directory: 2, seed: 2, ..node.config.clone() };
    Request::Hello(own_hello(&config))
}

#[test]
fn a_stranger_is_only_heard_on_the_first_listener_of_an_open_node() {
    for (peers, acls, is_open) in [
        (PeerSecurity::Off, false, true),
        (PeerSecurity::Accept, false, true),
        (PeerSecurity::Required, false, false),
        (PeerSecurity::Off, true, false),
    ] {
        let mut node = Node::start_with(|config| config.access.peers = peers);
        if acls {
            node.enable_acls();
        }
        for listener in [PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL] {
            let client = node.connect(listener);
            let expected = is_open && listener == PLAINTEXT;
            assert_eq!(
                takes(&mut node, client, 0, &admin_client()),
                expected,
                "{peers:?} {listener:?}"
            );
            assert!(!expected || takes(&mut node, client, 1, &ends()));
            let abrupt = node.connect(listener);
            node.send(abrupt, &peer_frame(0, &ends()));
            assert!(node.receive(abrupt).is_none(), "a visit needs a hello");
        }
        let other_node = node.open(0, PLAINTEXT, HOST, Some(TlsPeer::Node));
        assert!(takes(&mut node, other_node, 0, &admin_client()));
        assert!(takes(&mut node, other_node, 1, &ends()));
        let denial = node.cluster.audit.iter().find(|event| event.kind == "denial").unwrap();
        assert!(denial.failure.as_ref().unwrap().contains("a node's certificate"), "{denial:?}");
    }
}

#[test]
fn a_plain_listener_behind_a_secured_one_is_only_for_clients() {
    let mut node = Node::start_with(|config| config.access.listeners.swap(0, 2));
    assert_eq!(node.config.access.listeners[2].protocol, Protocol::Plaintext);
    for listener in [PLAINTEXT, SASL_PLAINTEXT] {
        let client = node.connect(listener);
        assert!(!takes(&mut node, client, 0, &admin_client()));
    }
}

#[test]
fn a_node_that_waits_for_its_cluster_takes_only_a_certified_node_as_one() {
    let mut node = Node::start_with(|config| {
        config.access.peers = PeerSecurity::Required;
        config.formed.push(NodeId(1));
        config.nodes.push(NodeAddress { node: NodeId(1), port: 7, ..config.nodes[0].clone() });
    });
    assert_eq!(node.cluster.ready, 0);
    let hello = hello_of_node_1(&node);
    for client in [node.connect(PLAINTEXT), node.connect(SASL_SSL)] {
        assert!(!takes(&mut node, client, 0, &hello));
    }
    // A user's rights are in the catalog, so it is sent away like any client, without a denial.
    for request in [&hello, &admin_client()] {
        let root = node.client("root");
        node.send(root, &peer_frame(0, request));
        assert_eq!(node.receive(root), None);
    }
    let stranger = node.connect(PLAINTEXT);
    assert!(!takes(&mut node, stranger, 0, &admin_client()));
    let certified = node.open(0, PLAINTEXT, HOST, Some(TlsPeer::Node));
    assert!(takes(&mut node, certified, 0, &hello));
}

/// A shard learns from the catalog that ACLs are on, and its port is open before it has that.
#[test]
fn a_shard_that_has_no_catalog_yet_lets_no_stranger_past_the_acls() {
    let mut node = Node::start_with(|config| config.shards = 2);
    node.enable_acls();
    for (shard, user) in [(0, None), (1, None), (0, Some("eve")), (1, Some("eve"))] {
        node.reopen();
        let client = match user {
            Some(user) => node.client_at(shard, user),
            None => node.open(shard, PLAINTEXT, HOST, None),
        };
        node.send(client, &peer_frame(0, &admin_client()));
        let place = JournalPlace { group: RaftGroupId(shard as u32), ..PLACE };
        node.send(client, &peer_frame(1, &Request::Journal(JournalQuestion::Held(place))));
        node.pass(2000);
        let answers = &node.cluster.socket(client).answers;
        let is_refusal = |answer: &Bytes| matches!(hello_answer(&answer[4..]), Ok(Err(_)));
        assert!(answers.iter().all(is_refusal), "shard {shard}, {user:?}: {answers:?}");
    }
}

#[test]
fn each_request_of_an_admin_client_needs_its_right_on_the_cluster() {
    let join =
        AdminCall::Join { cluster_id: "test".into(), node: NodeId(1), level: FeatureLevel::NEWEST };
    for (right, request) in [
        (ALTER, add_node()),
        (ALTER, Request::AdminCall(AdminCall::Raise { to: FeatureLevel::NEWEST })),
        (CLUSTER_ACTION, ends()),
        (CLUSTER_ACTION, Request::AdminCall(join)),
        (CLUSTER_ACTION, Request::Journal(JournalQuestion::Entry(PLACE))),
        (CLUSTER_ACTION, Request::Journal(JournalQuestion::Held(PLACE))),
        (CLUSTER_ACTION, Request::Journal(JournalQuestion::Led(PLACE, Term(0)))),
        (CLUSTER_ACTION, Request::Journal(JournalQuestion::Sums(PLACE))),
        (CLUSTER_ACTION, Request::Damaged { group: GROUP }),
        (CLUSTER_ACTION, Request::Give { node: NodeId(1), place: PLACE, entry: &[] }),
    ] {
        let mut node = Node::start_with(|config| config.access.peers = PeerSecurity::Required);
        node.enable_acls();
        node.grant(&[allow("eve", ALL, Cluster), deny("eve", right, Cluster)]);
        node.grant(&[allow("ann", DESCRIBE, Cluster), allow("ann", right, Cluster)]);
        if matches!(request, Request::AdminCall(_)) {
            let eve = node.client("eve");
            node.send(eve, &peer_frame(0, &request));
            assert!(node.receive(eve).is_none(), "without a hello: {request:?}");
        }
        let writes = node.cluster.journal_writes;
        for (user, may) in [("eve", false), ("ann", true)] {
            assert_eq!(node.cluster.journal_writes, writes);
            let client = node.client(user);
            assert!(takes(&mut node, client, 0, &admin_client()));
            assert!(takes(&mut node, client, 1, &Request::Layout));
            assert_eq!(takes(&mut node, client, 2, &request), may, "{user}: {request:?}");
        }
    }
}

#[test]
fn a_super_user_is_no_node() {
    let mut node = Node::guarded();
    for request in [
        Request::Propose { command: &[] },
        Request::Where { group: GROUP },
        Request::Mark { level: FeatureLevel::NEWEST },
    ] {
        let root = node.client("root");
        assert!(takes(&mut node, root, 0, &admin_client()));
        assert!(!takes(&mut node, root, 1, &request), "{request:?}");
    }
}

#[test]
fn a_refused_or_unfinished_login_opens_nothing() {
    let mut node = Node::guarded();
    node.must(&put_user("root", SHA_256, PASSWORD));
    let writes = node.cluster.journal_writes;
    for client in [node.connect(PLAINTEXT), node.client("eve"), node.challenged("root").0] {
        for (serial, request) in (0..).zip([admin_client(), add_node(), Request::Layout]) {
            node.send(client, &peer_frame(serial, &request));
            node.cluster.run_until_idle();
        }
        node.pass(2000);
        assert!(
            node.cluster.socket(client).closed && node.cluster.socket(client).answers.len() <= 2
        );
    }
    assert_eq!(node.cluster.journal_writes, writes);
}

#[test]
fn an_admin_connection_ends_with_the_right_the_user_or_the_session() {
    type End = fn(&mut Node);
    let ends: [(&str, &str, End); 3] = [
        (SHA_256, PASSWORD, |node| node.grant(&[deny("ann", DESCRIBE, Cluster)])),
        (PLAIN, PASSWORD, |node| drop(node.must(&delete_user("ann", SHA_256)))),
        (OAUTH, "ann.1", |node| node.pass(1100)),
    ];
    for (mechanism, secret, end) in ends {
        let mut node = Node::guarded().with_ann();
        node.grant(&[allow("ann", DESCRIBE, Cluster)]);
        let ann = node.session(mechanism, "ann", secret).unwrap();
        assert!(
            takes(&mut node, ann, 0, &admin_client()) && takes(&mut node, ann, 1, &Request::Layout)
        );
        end(&mut node);
        assert!(!takes(&mut node, ann, 2, &Request::Layout), "{mechanism}");
    }
}

#[test]
fn turning_acls_on_ends_the_admin_connection_of_a_stranger() {
    let mut node = Node::start();
    let stranger = node.connect(PLAINTEXT);
    assert!(takes(&mut node, stranger, 0, &admin_client()));
    node.enable_acls();
    assert!(!takes(&mut node, stranger, 1, &Request::Journal(JournalQuestion::Held(PLACE))));
}

/// ACLs would make the nodes refuse each other.
#[test]
fn acls_and_a_second_node_only_go_together_with_peer_security() {
    let mut node = Node::start();
    let root = node.client("root");
    assert!(takes(&mut node, root, 0, &admin_client()) && takes(&mut node, root, 1, &add_node()));
    let refusal = format!("{:?}", node.ask_as("root", &set(Cluster, AUTHORIZER, "true")));
    assert!(refusal.contains("--peer-"), "{refusal}");
    node.config.access.peers = PeerSecurity::Required;
    node.restart();
    node.pass(6000);
    node.enable_acls();
}
