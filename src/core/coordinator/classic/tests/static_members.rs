//! Tests static members (KIP-345), which take their place again when they return.

use super::script::check_after;

const TWO: &str = "
    join a old static=A session=9000
    join b old static=B session=9000
    join a static=A session=9000
    sync a a=1 b=2
    sync b
";

#[test]
fn who_comes_back_has_its_assignment_and_nobody_notices() {
    check_after(
        TWO,
        "fresh b static=B\n sync b\n beat a",
        "b: generation 2 of range, a leads\n b: got 2\n a: alive",
    );
}

#[test]
fn a_leader_that_comes_back_does_not_assign() {
    // A new client is told that it needn't assign. An old client is told that its former id leads.
    check_after(
        TWO,
        "fresh a static=A new\n sync a\n beat b",
        "a: generation 2 of range, leads [a#6 b], need not assign
         a: got 1
         b: alive",
    );
    check_after(TWO, "fresh a static=A\n sync a", "a: generation 2 of range, a leads\n a: got 1");
}

#[test]
fn whoever_had_its_place_is_fenced() {
    check_after(
        TWO,
        "fresh b static=B
         beat b id=b static=B
         sync b id=b static=B
         commit b 7 id=b static=B
         beat b id=b
         beat b static=B",
        "b: generation 2 of range, a leads
         b: FencedInstance
         b: FencedInstance
         b: FencedInstance
         b: UnknownMember
         b: alive",
    );
}

#[test]
fn two_that_join_under_one_name_fence_each_other() {
    check_after(TWO, "join c old\n fresh b static=B\n fresh b static=B", "b: FencedInstance");
}

#[test]
fn it_takes_its_place_with_what_it_knows_now() {
    check_after(
        TWO,
        "fresh b static=B knows=other,range\n fresh b static=B knows=other",
        "b: generation 2 of range, a leads\n b: InconsistentProtocol",
    );
}

#[test]
fn it_stays_through_rebalances_that_it_misses() {
    check_after(
        TWO,
        "join c old session=9000
         join a static=A session=9000
         wait 5000
         beat b static=B generation=3
         sync a a=1 b=2 c=3
         sync c",
        "a: generation 3 of range, leads [a b c]
         c: generation 3 of range, a leads
         b: alive
         a: got 1
         c: got 3",
    );
}

#[test]
fn it_starts_the_second_round_of_a_cooperative_rebalance_that_it_has_forgotten() {
    let rebalance = |assignments| {
        format!("join b static=B owns=1,2\n join a static=A owns=0\n sync a {assignments}")
    };
    let generation = "a: generation 3 of range, leads [a b]\n b: generation 3 of range, a leads";
    // The first round has taken partition 2 from b. A new coordinator knows that, too.
    for between in ["", "lead"] {
        check_after(
            TWO,
            &format!("{}\n {between}\n fresh b static=B\n beat a", rebalance("a=t:0 b=t:1")),
            &format!("{generation}\n a: got [(\"t\", [0])]\n a: RebalanceInProgress"),
        );
    }
    // No round is missing if each of its partitions has an owner.
    for (assignments, got) in [("a=t:0 b=t:1,2", "0"), ("a=t:0,2 b=t:1", "0, 2")] {
        check_after(
            TWO,
            &format!("{}\n fresh b static=B\n beat a", rebalance(assignments)),
            &format!(
                "{generation}\n a: got [(\"t\", [{got}])]
                 b: generation 3 of range, a leads
                 a: alive"
            ),
        );
    }
}

#[test]
fn it_starts_a_rebalance_if_it_comes_back_with_other_topics() {
    let stayed = "b: generation 2 of range, a leads";
    let back =
        |topics| format!("fresh b static=B reads=t,u\n fresh b static=B reads={topics}\n beat a");
    check_after(TWO, &back("u,t"), &format!("{stayed}\n {stayed}\n a: alive"));
    for topics in ["t", "t,u,v", "t,v"] {
        check_after(TWO, &back(topics), &format!("{stayed}\n a: RebalanceInProgress"));
    }
}

#[test]
fn an_administrator_lets_it_go_by_its_name() {
    check_after(
        TWO,
        "leave x static=B\n leave x static=B\n beat a",
        "x: left\n x: UnknownMember\n a: RebalanceInProgress",
    );
}
