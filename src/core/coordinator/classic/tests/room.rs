//! Tests what happens when all groups together take as much memory as they may. The members share
//! their metadata here, so that the test itself needs little.

use bytes::Bytes;

use super::super::*;
use crate::coordinator::live::Coordinator;
use crate::coordinator::modern::{Env, ErrorKind, Heartbeat};
use crate::coordinator::tests::{Host, joining, member_of, subscribing, syncing};
use hutong_protocol::limits::{
    CONSUMER_GROUPS_BYTES_MAX, CONSUMER_GROUPS_MAX, GIVEN_MEMBER_IDS_MAX,
};

const NEW_MEMBERS_BYTES_MAX: usize = CONSUMER_GROUPS_BYTES_MAX / 2;

fn joining_to(group: &str, member_id: &str, metadata: &Bytes) -> Join {
    Join { group: group.to_owned(), ..joining(Caller(0), member_id, metadata.clone()) }
}

/// Groups with one member each, which is called `member`.
#[derive(Default)]
struct RoomRig {
    host: Host,
}

impl RoomRig {
    /// Sends a request, applies the resulting records, and returns the answer.
    fn ask(&mut self, ask: impl FnOnce(&mut Coordinator, Context<'_>, &Env<'_>)) -> Answer {
        self.host.with(ask);
        while let Some(batch) = self.host.coordinator.take_batch() {
            self.host.apply(&batch);
        }
        let (_, answer) = self.host.coordinator.take_answers().pop().expect("an answer");
        answer
    }

    fn join(&mut self, group: &str, member_id: &str, metadata: &Bytes) -> Option<Fault> {
        self.join_as(joining_to(group, member_id, metadata))
    }

    fn join_as(&mut self, join: Join) -> Option<Fault> {
        match self.ask(|coordinator, context, env| coordinator.join(context, env, join)) {
            Answer::Join(joined) => joined.fault,
            answer => panic!("{answer:?}"),
        }
    }

    /// The only member of a group assigns itself this many bytes.
    fn sync(&mut self, group: &str, assignment: Bytes) -> Result<Bytes, Fault> {
        let generation =
            self.host.coordinator.groups.classic(group).expect("it has joined").generation;
        let member = member_of(group, "member", generation);
        let sync = syncing(Caller(0), member, vec![("member".to_owned(), assignment)]);
        match self.ask(|coordinator, context, env| coordinator.sync(context, env, sync)) {
            Answer::Sync(synced) => synced.map(|synced| synced.assignment),
            answer => panic!("{answer:?}"),
        }
    }

    fn leave(&mut self, group: &str) {
        let left = self.ask(|coordinator, context, env| {
            coordinator.leave(context, env, Caller(0), group, &[("member", None)]);
        });
        assert_eq!(left, Answer::Left(vec![Ok(())]));
    }

    /// A member of the new protocol joins, or changes its subscription.
    fn subscribe(&mut self, id: &str, epoch: i32, topic: &str) -> Result<i32, ErrorKind> {
        self.beat(subscribing(id, epoch, topic))
    }

    fn beat(&mut self, request: Heartbeat<'_>) -> Result<i32, ErrorKind> {
        let answer = self.ask(|coordinator, context, env| {
            coordinator.consumer_heartbeat(context, env, Caller(0), "modern", &request);
        });
        let Answer::Heartbeat(beaten) = answer else { panic!("{answer:?}") };
        beaten.map(|beaten| beaten.member_epoch).map_err(|error| error.kind)
    }
}

#[test]
fn when_all_groups_say_too_much_nobody_is_added_and_those_there_go_on() {
    let mut rig = RoomRig::default();
    let metadata = Bytes::from(vec![7; 4 << 20]);
    let refused = (0..).find(|number| rig.join(&number.to_string(), "", &metadata).is_some());
    let full = NEW_MEMBERS_BYTES_MAX..NEW_MEMBERS_BYTES_MAX + (5 << 20);
    assert!(full.contains(&rig.host.coordinator.held_bytes()), "{refused:?}");
    assert_eq!(rig.join("another", "", &Bytes::new()), Some(Fault::GroupFull));
    assert_eq!(rig.subscribe("one", 0, "a"), Err(ErrorKind::GroupMaxSizeReached));

    let assignment = Bytes::from_static(b"all");
    assert_eq!(rig.sync("0", assignment.clone()), Ok(assignment.clone()));
    assert_eq!(rig.join("0", "member", &metadata), None);
    assert_eq!(rig.sync("0", assignment.clone()), Ok(assignment));

    rig.leave("0");
    assert_eq!(rig.join("another", "", &metadata), None, "what was held is given back");
    assert_eq!(rig.join("one more", "", &metadata), Some(Fault::GroupFull));
}

#[test]
fn who_is_there_may_say_more_and_be_given_more_up_to_a_bound() {
    let mut rig = RoomRig::default();
    let [less, more] = [&b"less"[..], b"more than before"].map(Bytes::from_static);
    assert_eq!(rig.join("g", "", &less), None);
    assert_eq!(rig.sync("g", less.clone()), Ok(less.clone()));
    rig.host.held_bytes = Some(CONSUMER_GROUPS_BYTES_MAX);
    assert_eq!(rig.join("g", "member", &more), Some(Fault::GroupFull));
    assert_eq!(rig.join("g", "member", &less), None);
    assert_eq!(rig.sync("g", more.clone()), Err(Fault::AssignmentTooLarge));
    rig.host.held_bytes = Some(NEW_MEMBERS_BYTES_MAX);
    assert_eq!(rig.join("g", "member", &more), None);
    assert_eq!(rig.sync("g", more.clone()), Ok(more));
}

#[test]
fn members_of_the_new_protocol_go_on_when_there_is_too_much() {
    let mut rig = RoomRig::default();
    assert_eq!(rig.subscribe("one", 0, "a"), Ok(1));
    rig.host.held_bytes = Some(NEW_MEMBERS_BYTES_MAX);
    assert_eq!(rig.subscribe("two", 0, "a"), Err(ErrorKind::GroupMaxSizeReached));
    assert_eq!(rig.subscribe("one", 1, "b"), Ok(2));
    rig.host.held_bytes = Some(CONSUMER_GROUPS_BYTES_MAX);
    assert_eq!(rig.subscribe("one", 2, "a"), Err(ErrorKind::GroupMaxSizeReached));
    assert_eq!(rig.subscribe("one", 2, "b"), Ok(2));
    let says_nothing = Heartbeat { member_id: "one", member_epoch: 2, ..Heartbeat::default() };
    assert_eq!(rig.beat(says_nothing), Ok(2));
    let leaves = Heartbeat { member_id: "one", member_epoch: -1, ..Heartbeat::default() };
    assert_eq!(rig.beat(leaves), Ok(-1));
    assert_eq!(rig.host.coordinator.held_bytes(), 0);
}

#[test]
fn what_is_held_is_one_with_the_store() {
    let mut rig = RoomRig::default();
    let said = Bytes::from(vec![7; 1000]);
    assert_eq!(rig.join("g", "", &said), None);
    assert_eq!(rig.sync("g", Bytes::from(vec![8; 1000])).map(|given| given.len()), Ok(1000));
    let live =
        &rig.host.coordinator.groups.classic("g").expect("it has a member").members()["member"];
    let stored =
        rig.host.store.group("g").and_then(|stored| stored.classic()).expect("it was synced");
    assert_eq!(live.assignment.as_ptr(), stored.members[0].assignment.as_ptr());
    assert_eq!(live.protocols[0].1.as_ptr(), stored.members[0].subscription.as_ptr());
}

#[test]
fn who_asks_for_ids_and_never_joins_keeps_nobody_out() {
    let mut rig = RoomRig::default();
    let nothing = Bytes::new();
    for number in 0..CONSUMER_GROUPS_MAX + GIVEN_MEMBER_IDS_MAX {
        let join = Join { takes_id_first: true, ..joining_to(&format!("g{number}"), "", &nothing) };
        assert_eq!(rig.join_as(join), Some(Fault::MemberIdRequired));
    }
    assert_eq!(rig.host.coordinator.classic_groups().count(), GIVEN_MEMBER_IDS_MAX);
    let last = format!("g{}", CONSUMER_GROUPS_MAX + GIVEN_MEMBER_IDS_MAX - 1);
    assert_eq!(rig.join(&last, "member", &nothing), None);
    assert_eq!(rig.join("g0", "member", &nothing), Some(Fault::UnknownMember), "it asks again");
    assert_eq!(rig.join("another", "", &nothing), None);
}
