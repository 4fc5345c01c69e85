//! Tests of a single voter, which leads at once and commits only what is on disk, and of members
//! that talk to each other.

use super::*;

fn start() -> ReplicaStart {
    ReplicaStart {
        node: NodeId(0),
        members: Members::formed(vec![NodeId(0)]),
        vote: Vote::default(),
        held_by_all: LogIndex(0),
        applied: Chain { index: LogIndex(0), term: Term(0), end: Position(4096), crc: 0 },
        entries: Vec::new(),
        may_be_lost: false,
        seed: 7,
    }
}

fn entry(number: u64) -> Descriptor {
    Descriptor { position: Position(number * 4096), bytes: 4096, crc: number as u32 }
}

fn work(replica: &mut Replica) -> Vec<RaftWork> {
    std::iter::from_fn(|| replica.poll_work()).collect()
}

/// A leader whose first entry lies at position 4096 and isn't on disk yet.
fn leader() -> Replica {
    let mut replica = Replica::new(start());
    replica.campaign();
    let vote = Vote { term: Term(1), voted_for: Some(NodeId(0)) };
    assert_eq!(
        work(&mut replica),
        [RaftWork::WriteVote(vote), RaftWork::AppendEmpty { term: Term(1), index: LogIndex(1) }]
    );
    replica.placed(LogIndex(1), entry(1));
    replica
}

#[test]
fn nothing_is_committed_before_vote_and_entry_are_on_disk() {
    let mut replica = leader();
    assert!(replica.is_leader());
    replica.on_flushed(Position(8192));
    assert_eq!(replica.committed().0, LogIndex(0));
    replica.on_vote_written();
    work(&mut replica);
    assert_eq!(replica.committed(), (LogIndex(1), Position(8192)));
}

#[test]
fn commit_follows_flush() {
    let mut replica = leader();
    replica.on_vote_written();
    for number in 2..5 {
        let (term, index) = replica.next_entry().unwrap();
        assert_eq!((term, index), (Term(1), LogIndex(number)));
        replica.propose(index, entry(number), false);
        assert_eq!(work(&mut replica), []);
    }
    assert_eq!(replica.committed().0, LogIndex(0));
    replica.on_flushed(entry(3).end());
    work(&mut replica);
    assert_eq!(replica.committed(), (LogIndex(3), entry(3).end()));
    replica.on_flushed(entry(4).end());
    work(&mut replica);
    assert_eq!(replica.committed(), (LogIndex(4), entry(4).end()));
}

#[test]
fn a_restart_goes_on_in_a_later_term_with_what_was_recovered() {
    let mut replica = Replica::new(ReplicaStart {
        vote: Vote { term: Term(4), voted_for: Some(NodeId(0)) },
        applied: Chain { index: LogIndex(9), term: Term(3), end: Position(9 * 4096), crc: 0 },
        entries: vec![(Term(4), entry(9)), (Term(5), entry(10))],
        ..start()
    });
    replica.campaign();
    let works = work(&mut replica);
    assert!(
        works.contains(&RaftWork::AppendEmpty { term: Term(6), index: LogIndex(12) }),
        "{works:?}"
    );
    replica.placed(LogIndex(12), entry(11));
    replica.on_vote_written();
    replica.on_flushed(entry(11).end());
    work(&mut replica);
    assert_eq!(replica.committed(), (LogIndex(12), entry(11).end()));
}

/// Does all work that a replica asks for. Writes are on disk at once.
fn serve(replica: &mut Replica) {
    for work in work(replica) {
        match work {
            RaftWork::WriteVote(_) => replica.on_vote_written(),
            RaftWork::AppendEmpty { index, .. } => {
                replica.placed(index, entry(index.0));
                replica.on_flushed(entry(index.0).end());
            }
            RaftWork::Append { place, .. } => replica.on_flushed(place.end()),
            other => panic!("nothing else is to be done: {other:?}"),
        }
    }
}

fn tell(from: &mut Replica, to: &mut Replica) {
    serve(from);
    while let Some(message) = from.poll_message() {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        if message.to == to.node() {
            to.step(Incoming::decode(from.node(), &mut bytes.as_slice()).unwrap()).unwrap();
            serve(to);
        }
    }
}

/// The start of a new member of a group of three.
fn one_of_three(node: u32) -> ReplicaStart {
    let members = Members::formed(vec![NodeId(0), NodeId(1), NodeId(2)]);
    ReplicaStart { node: NodeId(node), members, ..start() }
}

fn member(node: u32) -> Replica {
    Replica::new(one_of_three(node))
}

/// Lets two replicas talk until neither has more to say.
fn talk(one: &mut Replica, other: &mut Replica) {
    for _ in 0..5 {
        tell(one, other);
        tell(other, one);
    }
}

/// Two of three members. The first one leads.
fn led_by_the_first() -> (Replica, Replica) {
    let mut leader = member(0);
    let mut other = member(1);
    leader.campaign();
    talk(&mut leader, &mut other);
    assert!(leader.is_leader());
    (leader, other)
}

#[test]
fn a_leader_that_finds_its_own_removal_leads_no_longer() {
    let (mut leader, _) = led_by_the_first();
    let voters = vec![NodeId(1), NodeId(2)];
    let learners = vec![];
    leader.change_members(&Members { version: 1, voters, learners });
    assert!(!leader.is_leader());
    assert_eq!(leader.next_entry(), None);
}

#[test]
fn who_finds_its_own_removal_while_it_stands_for_election_is_not_elected() {
    for rounds in 0..4 {
        let mut candidate = member(0);
        let mut other = member(1);
        candidate.campaign();
        for _ in 0..rounds {
            tell(&mut candidate, &mut other);
            tell(&mut other, &mut candidate);
        }
        tell(&mut candidate, &mut other);
        // The other member's vote would be a majority without the candidate.
        for (version, voters) in [(1, vec![NodeId(0), NodeId(1)]), (2, vec![NodeId(1)])] {
            candidate.change_members(&Members { version, voters, learners: vec![] });
        }
        talk(&mut other, &mut candidate);
        assert!(!candidate.is_leader(), "after {rounds} rounds");
    }
}

#[test]
fn who_has_all_entries_is_known_at_every_moment() {
    // A follower with all entries must count as up to date at every tick, even the one at which
    // Raft resets which followers it has heard from. Leadership transfers are tried at fixed times,
    // which may always fall on that tick.
    let (mut leader, mut other) = led_by_the_first();
    for tick in 0..5 * ELECTION_TICKS {
        assert!(leader.has_all(NodeId(1)), "after {tick} ticks");
        assert!(!leader.has_all(NodeId(2)), "it has never answered");
        leader.tick();
        assert!(leader.has_all(NodeId(1)), "at tick {tick}");
        tell(&mut leader, &mut other);
        tell(&mut other, &mut leader);
    }
}

#[test]
fn a_learner_is_only_promoted_once_it_has_the_entry_that_added_it() {
    let mut leader = leader();
    leader.on_vote_written();
    leader.propose(LogIndex(2), entry(2), false);
    work(&mut leader);
    leader.on_flushed(entry(2).end());
    work(&mut leader);
    assert_eq!(leader.committed().0, LogIndex(2));
    let learner = NodeId(1);
    leader.change_members(&start().members.after(members::MemberChange::AddLearner(learner)));
    for (index, may_promote) in [(1, false), (2, true)] {
        let message = Message {
            msg_type: MessageType::MsgAppendResponse,
            from: raft_id(learner),
            term: leader.term().0,
            index,
            ..Message::default()
        };
        leader.step(Incoming { places: Vec::new(), message }).unwrap();
        assert!(leader.has_all(learner));
        assert_eq!(leader.may_promote(learner), may_promote, "with entry {index}");
    }
}

#[test]
fn a_leader_that_hears_of_a_later_term_from_a_member_leads_no_longer() {
    let (mut leader, _) = led_by_the_first();
    let later = Term(leader.term().0 + 5);
    leader.hear_of_term(NodeId(1), leader.term());
    leader.hear_of_term(NodeId(9), later);
    assert!(leader.is_leader(), "its own term, and what one says that is no member");
    leader.hear_of_term(NodeId(1), later);
    assert!(!leader.is_leader());
    assert_eq!(leader.term(), later);
    // The later term is written to disk, so no later campaign can use an earlier one.
    assert_eq!(work(&mut leader), [RaftWork::WriteVote(Vote { term: later, voted_for: None })]);
    leader.on_vote_written();
    leader.campaign();
    assert!(leader.term() >= later);
}

/// Three members after a restart: a candidate with two entries, a candidate with one, and a voter
/// with one.
fn restarted() -> [Replica; 3] {
    [(0, 2), (2, 1), (1, 1)].map(|(node, count)| {
        let vote = Vote { term: Term(1), voted_for: None };
        let entries = (1..=count).map(|number| (Term(1), entry(number))).collect();
        Replica::new(ReplicaStart { vote, entries, ..one_of_three(node) })
    })
}

fn tick(replica: &mut Replica, ticks: usize) {
    (0..ticks).for_each(|_| replica.tick());
}

#[test]
fn who_was_just_started_votes_for_nobody_who_has_less_than_another_that_asked() {
    let [mut long, mut short, mut voter] = restarted();
    // The first request gets no answer, as it comes too early. The candidate asks again after a
    // while.
    tick(&mut voter, SILENT_TICKS - 1);
    long.campaign();
    tell(&mut long, &mut voter);
    tell(&mut voter, &mut long);
    tick(&mut voter, 1);
    short.campaign();
    talk(&mut short, &mut voter);
    assert!(!short.is_leader() && !long.is_leader());
    long.campaign();
    talk(&mut long, &mut voter);
    assert!(long.is_leader());
}

#[test]
fn who_was_just_started_votes_for_who_has_less_if_who_had_more_is_gone() {
    let [mut long, mut short, mut voter] = restarted();
    long.campaign();
    tell(&mut long, &mut voter);
    tick(&mut voter, ASIDE_TICKS);
    short.campaign();
    talk(&mut short, &mut voter);
    assert!(short.is_leader());
}

#[test]
fn who_may_have_lost_its_past_votes_for_nobody_and_does_not_stand_before_it_has_listened() {
    let new = |node| Replica::new(ReplicaStart { may_be_lost: true, ..one_of_three(node) });
    let mut candidate = member(0);
    let mut voter = new(1);
    tick(&mut voter, LISTENING_TICKS - 1);
    candidate.campaign();
    talk(&mut candidate, &mut voter);
    assert!(!candidate.is_leader() && voter.term() == Term(0));
    tick(&mut voter, 1);
    candidate.campaign();
    talk(&mut candidate, &mut voter);
    assert!(candidate.is_leader());
    let mut other = new(2);
    other.has_heard_all();
    tick(&mut other, 2 * ELECTION_TICKS);
    assert!(other.poll_work().is_some() || other.poll_message().is_some(), "it stands");
}

#[test]
fn a_leader_that_gives_way_votes_at_once_and_stands_when_the_others_had_the_time_to() {
    let (mut leader, mut other) = led_by_the_first();
    leader.give_way();
    assert!(!leader.is_leader());
    tick(&mut leader, ASIDE_TICKS - 1);
    serve(&mut leader);
    assert_eq!(leader.poll_message().map(|message| message.to), None, "it asks for no vote");
    tick(&mut other, 2 * ELECTION_TICKS);
    talk(&mut other, &mut leader);
    assert!(other.is_leader());
}
