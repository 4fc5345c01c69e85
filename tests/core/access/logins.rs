//! The first login of a connection, and what a client may do before it.

use kafka_protocol::messages::*;

use crate::access::code::*;
use hutong_core::shard::boundary::access::TlsPeer;
use hutong_protocol::kafka::api::APIS;
use hutong_protocol::limits::LOGIN_CHECKS_MAX;
use hutong_testkit::admin::{On::Topic, WRITE, allow};
use hutong_testkit::node::*;
use hutong_testkit::requests::*;
use hutong_testkit::sasl::*;
use hutong_testkit::{decode, errors, frame, with_length};

#[test]
fn each_mechanism_gives_the_rights_of_its_user() {
    let mut node = Node::guarded();
    // SCRAM escapes this name. No client normalizes a password, which would change this one.
    let user = "a=b,ü";
    let password = "\u{2168} pass,word=";
    node.must(&put_user(user, SHA_256, password));
    node.must(&put_user(user, SHA_512, password));
    node.grant(&[user, "bob"].map(|user| allow(user, WRITE, Topic("orders"))));
    for (mechanism, secret) in
        [(SHA_256, password), (SHA_512, password), (PLAIN, password), (OAUTH, "bob.60")]
    {
        let client = node.session(mechanism, user, secret).expect(mechanism);
        assert_eq!(errors(&node.ask(client, 9, &produce(&["orders"], 10))), FINE);
        assert_eq!(errors(&node.ask(client, 9, &produce(&["hidden"], 10))), [TOPIC_DENIED]);
        assert!(node.session(mechanism, user, "wrong").is_none(), "{mechanism}");
    }
}

#[test]
fn on_a_sasl_listener_a_certificate_does_not_say_who_the_client_is() {
    let mut node = Node::guarded().with_ann();
    let [one, other] =
        [(); 2].map(|()| node.open(0, SASL_SSL, HOST, Some(TlsPeer::User("root".into()))));
    assert!(!node.serves(one));
    node.log_in(other, SHA_256, "ann", PASSWORD).unwrap();
    assert_eq!(errors(&node.ask(other, 9, &produce(&["orders"], 10))), [TOPIC_DENIED]);
}

#[test]
fn other_requests_close_the_connection_at_each_step_of_a_login() {
    let mut node = Node::start().with_ann();
    node.must(&create_topics(&["orders"], 1));
    let writes = node.cluster.journal_writes;
    for request in [
        frame(9, &produce(&["orders"], 10)),
        frame(12, &fetch(&["orders"])),
        frame(12, &metadata(&["sprout"])),
        frame(0, &put_user("eve", SHA_256, PASSWORD)),
        with_length(b"?"),
    ] {
        for client in [node.connect(SASL_PLAINTEXT), node.shaken(PLAIN), node.challenged("ann").0] {
            node.send(client, &request.repeat(2));
            assert_eq!(node.receive(client), None);
        }
    }
    assert_eq!(node.cluster.journal_writes, writes);
}

#[test]
fn api_versions_comes_before_the_login_and_may_be_tried_in_an_unknown_version() {
    let mut node = Node::start().with_ann();
    let client = node.connect(SASL_PLAINTEXT);
    let mut unknown = frame(3, &ApiVersionsRequest::default());
    unknown[7] = 99;
    node.send(client, &unknown);
    let refusal: ApiVersionsResponse = decode(0, node.receive(client).unwrap());
    assert_eq!(refusal.error_code, UNSUPPORTED_VERSION);
    assert_eq!(node.ask(client, 0, &ApiVersionsRequest::default()).api_keys.len(), APIS.len());
    assert_eq!(node.log_in(client, SHA_256, "ann", PASSWORD), Some(0));
}

#[test]
fn a_mechanism_that_is_not_enabled_gets_the_list_of_the_listener() {
    let mut node = Node::start();
    for mechanism in ["GSSAPI", PLAIN, ""] {
        let client = node.connect(SASL_PLAINTEXT);
        let answer = node.ask(client, 1, &handshake(mechanism));
        assert_eq!(answer.error_code, UNSUPPORTED_MECHANISM);
        assert!(answer.mechanisms.iter().map(|it| it.as_str()).eq([SHA_256, SHA_512]));
        assert_eq!(node.receive(client), None);
    }
    assert!(
        node.cluster.log_of(0).iter().any(|line| line.contains("sasl.mechanism")),
        "{:?}",
        node.cluster.log_of(0)
    );
}

#[test]
fn steps_out_of_order_log_nobody_in() {
    let mut node = Node::start().with_ann();
    let open = node.connect(PLAINTEXT);
    assert_eq!(node.ask(open, 1, &handshake(SHA_256)).error_code, ILLEGAL_SASL_STATE);
    let hasty = node.connect(SASL_SSL);
    let answer = node.try_ask(hasty, 2, &token(format!("\0ann\0{PASSWORD}")));
    assert!(answer.is_none_or(|it| it.error_code == ILLEGAL_SASL_STATE) && !node.serves(hasty));
    let (fickle, _) = node.challenged("ann");
    assert_eq!(node.log_in(fickle, PLAIN, "ann", PASSWORD), None);
    assert!(!node.serves(fickle));
}

#[test]
fn after_a_handshake_of_version_0_the_tokens_are_bare() {
    let mut node = Node::start().with_ann();
    for (password, is_right) in [(PASSWORD, true), ("wrong", false)] {
        let [scram, plain] = [SHA_256, PLAIN].map(|mechanism| {
            let client = node.connect(SASL_SSL);
            assert_eq!(node.ask(client, 0, &handshake(mechanism)).error_code, 0);
            client
        });
        node.send(scram, &with_length(client_first("ann").as_bytes()));
        let proved = Challenge::read(SHA_256, "ann", &node.receive(scram).unwrap()).prove(password);
        let told = (format!("\0ann\0{password}"), String::new());
        for (client, (last, expected)) in [(scram, proved), (plain, told)] {
            node.send(client, &with_length(last.as_bytes()));
            assert_eq!(node.receive(client), is_right.then(|| expected.into()));
            assert_eq!(node.serves(client), is_right);
        }
    }
}

#[test]
fn an_unknown_user_looks_like_a_wrong_password() {
    let mut node = Node::start_with(|config| config.shards = 2).with_ann();
    let [known, unknown] = ["ann", "eve"].map(|user| {
        let (scram, challenge) = node.challenged(user);
        let plain = node.shaken(PLAIN);
        node.cluster.held_checks = Some(Vec::new());
        node.send(plain, &frame(2, &token(format!("\0{user}\0wrong"))));
        node.cluster.run_until_idle();
        assert_eq!(
            node.cluster.held_checks.as_ref().unwrap().len(),
            1,
            "both take the time of a check"
        );
        node.cluster.release_checks();
        (node.receive(plain), node.ask(scram, 2, &token(challenge.prove("wrong").0)))
    });
    assert_eq!(known.1.error_code, LOGIN_FAILED);
    assert_eq!(known, unknown);
    // A real salt is the same on each shard and after each start, so a made-up one must be, too.
    let salt = node.challenged("eve").1.salt;
    assert_ne!(node.challenged("bob").1.salt, salt);
    node.restart();
    let client = node.open(1, SASL_PLAINTEXT, HOST, None);
    node.ask(client, 1, &handshake(SHA_256));
    let answer = node.ask(client, 2, &token(client_first("eve")));
    assert_eq!(Challenge::read(SHA_256, "eve", &answer.auth_bytes).salt, salt);
}

#[test]
fn a_recorded_exchange_cannot_be_replayed() {
    let mut node = Node::start().with_ann();
    node.restart();
    let (client, challenge) = node.challenged("ann");
    let recorded = token(challenge.prove(PASSWORD).0);
    assert_eq!(node.ask(client, 2, &recorded).error_code, 0);
    // The next process has the same seed, and is told another secret.
    for _ in 0..2 {
        let (client, _) = node.challenged("ann");
        assert_eq!(node.ask(client, 2, &recorded).error_code, LOGIN_FAILED);
        node.restart();
    }
}

#[test]
fn a_right_proof_for_another_nonce_or_header_is_refused() {
    let mut node = Node::start().with_ann();
    let cheats: [fn(&mut Challenge); 4] = [
        |it| it.nonce = NONCE.into(),
        |it| it.nonce.push('x'),
        |it| it.nonce.insert(0, 'x'),
        |it| it.header = "n,a=root,",
    ];
    for cheat in cheats {
        let (client, mut challenge) = node.challenged("ann");
        cheat(&mut challenge);
        assert_eq!(
            node.ask(client, 2, &token(challenge.prove(PASSWORD).0)).error_code,
            LOGIN_FAILED
        );
    }
}

#[test]
fn invalid_messages_and_the_names_of_others_are_refused() {
    let mut node = Node::start().with_ann();
    for (mechanism, message) in [
        (SHA_256, ""),
        (SHA_256, "n,a=root,n=ann,r=abc"),
        (SHA_256, "n,,m=must,n=ann,r=abc"),
        (SHA_256, "n,,n=ann,r=abc,tokenauth=true"),
        (SHA_256, "p=tls-unique,,n=ann,r=abc"),
        (SHA_256, "n,,n=ann=ü,r=abc"),
        (SHA_256, "n,,n=ann,r="),
        (PLAIN, ""),
        (PLAIN, "\0ann\0"),
        (PLAIN, &format!("root\0ann\0{PASSWORD}")),
        (PLAIN, &format!("\0ann\0{PASSWORD}\0")),
        (OAUTH, "n,,\x01\x01"),
        (OAUTH, "n,,\x01auth=Basic ann.60\x01\x01"),
        (OAUTH, "n,a=root,\x01auth=Bearer ann.60\x01\x01"),
        (OAUTH, "n,,\x01auth=Bearer ANONYMOUS.60\x01\x01"),
    ] {
        let client = node.shaken(mechanism);
        let mut answer = node.ask(client, 2, &token(message));
        if answer.auth_bytes.starts_with(b"{") {
            answer = node.ask(client, 2, &token("\x01"));
        }
        assert_eq!(answer.error_code, LOGIN_FAILED, "{message:?}");
        assert!(!node.serves(client) && !node.cluster.socket(client).admitted, "{message:?}");
    }
    let client = node.shaken(PLAIN);
    assert_eq!(node.ask(client, 0, &token(format!("ann\0ann\0{PASSWORD}"))).error_code, 0);
}

/// Clients give up after an error, but come again after a closed connection.
#[test]
fn a_token_that_cannot_be_checked_closes_the_connection() {
    let mut node = Node::start();
    let client = node.shaken(OAUTH);
    assert_eq!(node.try_ask(client, 2, &token("n,,\x01auth=Bearer no-keys\x01\x01")), None);
}

#[test]
fn a_request_behind_a_login_waits_for_its_result() {
    for (password, topics) in [(PASSWORD, 1), ("wrong", 0)] {
        let mut node = Node::start().with_ann();
        let client = node.connect(SASL_SSL);
        let login = frame(2, &token(format!("\0ann\0{password}")));
        let frames = [frame(1, &handshake(PLAIN)), login, frame(7, &create_topics(&["sprout"], 1))];
        node.cluster.held_checks = Some(Vec::new());
        node.send(client, &frames.concat());
        node.pass(500);
        assert_eq!(node.topics_of("root").len(), 0);
        node.cluster.release_checks();
        node.pass(500);
        assert_eq!(node.cluster.socket(client).answers.len(), 2 + topics);
        assert_eq!(node.topics_of("root").len(), topics);
    }
}

#[test]
fn a_login_has_ten_seconds_however_busy_the_client_is() {
    let mut node = Node::start().with_ann();
    let silent = node.connect(SASL_PLAINTEXT);
    let slow = node.connect(SASL_SSL);
    let known = node.session(SHA_256, "ann", PASSWORD).unwrap();
    let open = node.connect(PLAINTEXT);
    node.pass(9900);
    node.ask(slow, 0, &ApiVersionsRequest::default());
    node.ask(slow, 1, &handshake(SHA_256));
    assert!(!node.cluster.socket(silent).closed);
    node.pass(1200);
    assert!(node.cluster.socket(silent).closed && node.cluster.socket(slow).closed);
    assert!(node.serves(known) && node.serves(open));
}

#[test]
fn failures_are_slow_and_many_from_one_address_are_slower() {
    let mut node = Node::start().with_ann();
    let fail = |node: &mut Node, host| {
        let client = node.open(0, SASL_SSL, host, Some(TlsPeer::Anonymous));
        node.ask(client, 1, &handshake(PLAIN));
        node.send(client, &frame(2, &token("\0ann\0wrong")));
        node.cluster.pass_until(5000, |cluster| cluster.sockets[&client].closed)
    };
    let delays: Vec<u64> = (0..12).map(|_| fail(&mut node, HOST)).collect();
    assert_eq!((&delays[..10], delays[11]), (&[100; 10][..], 1000));
    assert_eq!(fail(&mut node, "198.51.100.1"), 100);
    assert!(node.session(PLAIN, "ann", PASSWORD).is_some(), "the user isn't locked out");
    node.pass(120_000);
    assert_eq!(fail(&mut node, HOST), 100);
}

#[test]
fn checks_wait_their_turn_and_outlive_their_connections() {
    let mut node = Node::start();
    node.cluster.held_checks = Some(Vec::new());
    let clients: Vec<_> = (0..3 * LOGIN_CHECKS_MAX).map(|_| node.shaken(OAUTH)).collect();
    let (gone, staying) = clients.split_at(LOGIN_CHECKS_MAX + 1);
    for client in &clients {
        node.send(*client, &frame(2, &token("n,,\x01auth=Bearer ann.60\x01\x01")));
    }
    node.cluster.run_until_idle();
    gone.iter().for_each(|client| node.cluster.hang_up(*client));
    let newcomer = node.shaken(OAUTH);
    assert_eq!(node.cluster.held_checks.as_ref().unwrap().len(), LOGIN_CHECKS_MAX);
    node.cluster.release_checks();
    assert!(staying.iter().all(|client| node.cluster.sockets[client].admitted));
    assert!(!node.serves(newcomer));
}

#[test]
fn a_length_that_the_frame_does_not_hold_closes_the_connection() {
    let mut node = Node::start();
    let client = node.shaken(PLAIN);
    let mut request = frame(1, &token(""));
    request.splice(request.len() - 4.., i32::MAX.to_be_bytes());
    node.send(client, &request);
    assert_eq!(node.receive(client), None);
}
