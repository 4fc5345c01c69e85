//! Tests many members that change at once, so that their targets are computed together.

use super::*;

const MEMBERS: usize = 1000;
const PARTITIONS: i32 = 10_000;

fn name(number: usize) -> String {
    format!("member-{number:04}")
}

#[test]
fn a_crowd_that_joins_is_given_its_partitions_together() {
    let mut rig = ModernRig::new(&[("a", PARTITIONS)]);
    let mut wait = Duration::ZERO;
    for number in 0..MEMBERS {
        wait = rig.join(&name(number), &["a"]).heartbeat_interval;
    }
    let computed = rig.group.state().assignment_epoch();
    assert!(computed < 5, "targets were computed {computed} times");
    assert_eq!(rig.state(), GroupState::Assigning);
    // A new member is told to send its next heartbeat sooner than usual.
    assert!(wait < Duration::from_secs(1), "{wait:?}");
    assert!(rig.group.next_deadline() < rig.now + wait);
    rig.now = rig.now + wait;
    assert_eq!(rig.after(0), []);
    assert_eq!(rig.group.state().assignment_epoch(), MEMBERS as i32);
    for _ in 0..4 {
        for number in 0..MEMBERS {
            let member = &rig.group.state().members()[&*name(number)].current;
            let epoch = member.epoch;
            let owned = member.assigned.clone();
            let owned = Some(owned);
            let answer = rig.beat(Heartbeat { owned, ..staying(&name(number), epoch) });
            assert_eq!(answer.expect("it may stay").heartbeat_interval, Duration::from_secs(5));
        }
    }
    assert_eq!(rig.state(), GroupState::Stable);
    let members = rig.group.state().members().values();
    let counts: Vec<_> = members.map(|member| member.current.assigned.len()).collect();
    assert_eq!(counts, [PARTITIONS as usize / MEMBERS; MEMBERS]);
}

#[test]
fn who_comes_and_goes_in_a_large_group_takes_a_small_part_of_the_time() {
    let mut rig = ModernRig::new(&[("a", PARTITIONS)]);
    for number in 0..MEMBERS {
        rig.join(&name(number), &["a"]);
    }
    let before = rig.group.state().assignment_epoch();
    let mut computed = std::collections::BTreeSet::from([before]);
    for round in 0..MEMBERS {
        rig.now = rig.now + Duration::from_millis(1);
        rig.after(0);
        rig.beat(leaving(&name(round))).expect("it may leave");
        rig.join(&name(round), &["a"]);
        computed.insert(rig.group.state().assignment_epoch());
    }
    // Each computation takes about 2 ms of the 1,000 that have passed.
    assert!((10..30).contains(&computed.len()), "{computed:?}");
}

#[test]
fn a_member_of_the_classic_protocol_waits_for_targets_as_well() {
    let mut rig = ModernRig::new(&[("a", PARTITIONS)]);
    for number in 0..MEMBERS {
        rig.join(&name(number), &["a"]);
    }
    let join = ClassicJoin {
        member_id: "old",
        has_no_id: true,
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer",
        protocols: vec![("range", &[])],
        topics: vec!["a"],
        ..ClassicJoin::default()
    };
    let joined = rig.classic_join(join).expect("it may join");
    let generation = joined.generation;
    // The member isn't asked to join again until its new target is computed.
    assert_eq!(rig.classic_sync("old", generation), Ok(PartitionSet::EMPTY));
    assert_eq!(rig.classic_beat("old", generation), Ok(()));
    rig.after(1);
    assert_eq!(rig.classic_beat("old", generation), Err(ErrorKind::RebalanceInProgress));
}
