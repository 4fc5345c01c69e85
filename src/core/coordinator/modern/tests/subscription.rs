//! Tests changes of subscriptions, regular expressions, and topics that are created, grow and are
//! deleted.

use super::*;

fn matching<'a>(member: &'a str, regex: &'a str) -> Heartbeat<'a> {
    Heartbeat {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(regex),
        ..joining(member, &[])
    }
}

#[test]
fn other_topics_begin_an_epoch() {
    let mut rig = ModernRig::new(&[("a", 2), ("b", 2)]);
    rig.join("one", &["a"]);
    let names = Some(vec!["a", "a", "b"]);
    let request = Heartbeat { subscribed_topic_names: names, ..staying("one", 1) };
    let one = rig.beat(request).expect("it may");
    assert_eq!((one.member_epoch, one.assignment), (2, Some(parts("1:0-1 2:0-1"))));
    let request = Heartbeat { subscribed_topic_names: Some(vec!["b"]), ..staying("one", 2) };
    let one = rig.beat(request).expect("it may");
    assert_eq!((one.member_epoch, one.assignment), (2, Some(parts("2:0-1"))), "gives up a");
    assert_eq!(rig.has("one", 2, "2:0-1").member_epoch, 3);
}

#[test]
fn a_topic_grows() {
    let mut rig = ModernRig::new(&[("a", 2)]);
    rig.join("one", &["a"]);
    rig.catalog.set("a", 1, 3);
    let one = rig.stays("one", 1);
    assert_eq!((one.member_epoch, one.assignment), (2, Some(parts("1:0-2"))));
}

#[test]
fn a_topic_comes_late_goes_and_comes_back() {
    let mut rig = ModernRig::new(&[]);
    assert_eq!(rig.join("one", &["a"]).assignment, Some(parts("")));
    rig.catalog.set("a", 1, 2);
    assert_eq!(rig.stays("one", 1).assignment, Some(parts("1:0-1")));
    rig.catalog.delete("a");
    let one = rig.stays("one", 2);
    assert_eq!((one.member_epoch, one.assignment), (2, Some(parts(""))), "it is to give them up");
    rig.catalog.set("a", 9, 1);
    let one = rig.has("one", 2, "");
    assert_eq!((one.member_epoch, one.assignment), (4, Some(parts("9:0"))), "another topic");
}

#[test]
fn a_topic_nobody_wants_disturbs_nobody() {
    let mut rig = ModernRig::new(&[("a", 1)]);
    rig.join("one", &["a"]);
    let batches = rig.batches;
    rig.catalog.set("b", 2, 1);
    assert_eq!(rig.stays("one", 1).member_epoch, 1);
    assert_eq!(rig.batches, batches);
}

#[test]
fn an_expression_means_whole_names() {
    let mut rig = ModernRig::new(&[("a1", 1), ("a2", 1), ("ba1", 1), ("a1b", 1)]);
    let one = rig.beat(matching("one", "a[0-9]|c")).expect("it may join");
    assert_eq!(one.assignment, Some(parts("1:0 2:0")));
    let one =
        rig.beat(Heartbeat { subscribed_topic_regex: Some(r"\Qa1\E.?"), ..staying("one", 1) });
    assert_eq!(one.expect("it may").assignment, Some(parts("1:0")), "first it gives up");
    assert_eq!(rig.has("one", 1, "1:0").assignment, Some(parts("1:0 4:0")));
    // The member subscribes by names as well as by the expression, and then by names only.
    let names = Some(vec!["ba1"]);
    let one = rig.beat(Heartbeat { subscribed_topic_names: names, ..staying("one", 2) });
    assert_eq!(one.expect("it may").assignment, Some(parts("1:0 3:0 4:0")));
    let one = rig.beat(Heartbeat { subscribed_topic_regex: Some(""), ..staying("one", 3) });
    assert_eq!(one.expect("it may").assignment, Some(parts("3:0")));
}

#[test]
fn an_expression_finds_new_topics_after_a_while() {
    let mut rig = ModernRig::new(&[("a1", 1)]);
    rig.beat(matching("one", "a.*")).expect("it may join");
    rig.catalog.set("a2", 2, 1);
    assert_eq!(rig.stays("one", 1).assignment, None, "not at each change of the catalog");
    rig.after(10);
    assert_eq!(rig.stays("one", 1).assignment, Some(parts("1:0 2:0")));
    // A topic that the group already knows grows, which is noticed at once.
    rig.catalog.set("a2", 2, 2);
    assert_eq!(rig.stays("one", 2).assignment, Some(parts("1:0 2:0-1")));
    // A new expression is matched at once, whatever the other members do.
    rig.catalog.set("b", 3, 1);
    let two = rig.beat(matching("two", "b|c")).expect("it may join");
    assert_eq!(two.assignment, Some(parts("3:0")));
}

#[test]
fn expressions_that_are_none_or_explode_are_refused() {
    let mut rig = ModernRig::new(&[("a", 1)]);
    let long = "a".repeat(5000);
    let nested = "(".repeat(1000) + &")".repeat(1000);
    let bad = [
        "(",
        "a)|(b",
        "*",
        "[z-a]",
        r"(a)\1",
        "(?=a)",
        "a{1000000}",
        "((a{1000}){1000}){1000}",
        &long,
        &nested,
    ];
    for regex in bad {
        let kind = rig.refused(matching("one", regex));
        assert_eq!(kind, ErrorKind::InvalidRegularExpression, "{regex:.40}");
    }
    let error = rig.beat(matching("one", "(a")).expect_err("it is not closed").message;
    assert_eq!(error, "SubscribedTopicRegex `(a` is not a valid expression: unclosed group.");
    assert_eq!(rig.state(), GroupState::Empty);
    // An engine that backtracks would never finish this one.
    rig.catalog.set(&"a".repeat(249), 2, 1);
    let one = rig.beat(matching("one", "(a*)*(a|aa)+$b?")).expect("it is harmless here");
    assert_eq!(one.assignment, Some(parts("1:0 2:0")));
}

#[test]
fn a_group_takes_only_so_many_expressions() {
    let mut rig = ModernRig::new(&[("a", 1)]);
    for number in 0..hutong_protocol::limits::CONSUMER_GROUP_REGEXES_MAX {
        let id = format!("m{number}");
        let regex = format!("a{{0,{}}}", number + 1);
        rig.beat(matching(&id, &regex)).expect("it may join");
    }
    assert_eq!(rig.refused(matching("one", "b")), ErrorKind::InvalidRegularExpression);
    rig.beat(matching("one", "a{0,1}")).expect("others have it as well");
}

#[test]
fn an_expression_cannot_turn_unicode_on() {
    let mut rig = ModernRig::new(&[("a1", 1), ("b", 1)]);
    let wide = r"[\x00-\x{10FFFF}]";
    for regex in [format!("(?iu){wide}"), format!("a|((?iu:{wide}))+"), r"(?u)\pL".to_owned()] {
        let kind = rig.refused(matching("one", &regex));
        assert_eq!(kind, ErrorKind::InvalidRegularExpression, "{regex}");
    }
    let one = rig.beat(matching("one", r"(?iu)A\w")).expect("the flag alone does no harm");
    assert_eq!(one.assignment, Some(parts("1:0")));
}

/// Subscribes among 200 topics. Returns how many heartbeats it takes until all are found.
fn heartbeats_to_find_all(regex: &str) -> usize {
    let mut rig = ModernRig::new(&[]);
    for number in 1..=200u8 {
        let bits = u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        rig.catalog.set(&format!("{bits:064b}{bits:064b}{bits:064b}.{number}"), number, 1);
    }
    let all = Vec::from_iter((1..=200).map(|number| format!("{number}:0")));
    let mut answer = rig.beat(matching("one", regex)).expect("it may join");
    let mut heartbeats = 1;
    while answer.assignment != Some(parts(&all.join(" "))) {
        rig.after(1);
        answer = rig.stays("one", answer.member_epoch);
        heartbeats += 1;
        assert!(heartbeats < 200, "{regex} gets nowhere");
    }
    heartbeats
}

#[test]
fn only_a_costly_expression_is_matched_over_several_heartbeats() {
    assert_eq!(heartbeats_to_find_all(r"[01]{1,249}\..*"), 1);
    assert_eq!(heartbeats_to_find_all(r".*\.[0-9]{1,36}"), 1);
    assert!(heartbeats_to_find_all(r"(?:.*1.{20}){0,40}.*") > 1);
}
