//! Translates between codes and the phrases of release 0.6.0.
//!
//! That release sends no codes, and skips those that it receives. Its nodes and commands search a
//! text for the phrases here, so these must not change. This file can go when no node works beside
//! that release any more.

use std::borrow::Cow;

use hutong_protocol::model::refusal::RefusalCode;

/// The phrase by which release 0.6.0 recognizes each refusal. It has a flag for `OtherDirectory`.
const PHRASES: [(RefusalCode, &str); 9] = [
    (RefusalCode::FoundsAgain, "which was started as a founder of one with that id"),
    (
        RefusalCode::NoMajority,
        "the cluster can't be changed now: the nodes that run are no majority of it. Nothing was \
         changed; 'hutong cluster status' tells which nodes are missing",
    ),
    (RefusalCode::NoController, "has no controller"),
    (RefusalCode::LayoutChanged, "changed by somebody else"),
    (RefusalCode::HasLeft, "is being removed, and decides nothing any more: ask another node"),
    (RefusalCode::BeingRemoved, "is being removed already"),
    (RefusalCode::StillNeeded, "is still needed"),
    (RefusalCode::ShardsUnknown, "has not told its number of shards yet"),
    // Refusals of other calls have these words, too. Only an upgrade decides by the code.
    (RefusalCode::NodeUnreachable, "can't be reached"),
];

/// The code for a refusal that came without one.
pub(super) fn code_of(why: &str) -> RefusalCode {
    let found = PHRASES.iter().find(|(_, phrase)| why.contains(phrase));
    found.map_or(RefusalCode::Other, |(code, _)| *code)
}

/// The reason of a refusal as it is sent. If it lacks the phrase of its code, that is appended.
pub(super) fn with_phrase(code: RefusalCode, why: &str) -> Cow<'_, str> {
    match PHRASES.iter().find(|(known, _)| *known == code) {
        Some((_, phrase)) if !why.contains(phrase) => format!("{why} ({phrase})").into(),
        _ => why.into(),
    }
}

/// Whether release 0.6.0 takes this description of a balancer's move for that of a partition.
pub(super) fn is_partition_move(what: &str) -> bool {
    what.starts_with("partition")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::peers::hello::tests::encoded;
    use crate::shard::peers::hello::{Refusal, hello_answer, put_hello_answer};
    use crate::shard::peers::wire::admin_call::{answer, put_answer};
    use crate::shard::peers::wire::fields::{PeerFields, PeerReads, put_text};
    use crate::shard::peers::wire::stats::BalancerMove;

    /// The bytes of a refused hello or admin call: the reason, and then `rest`.
    fn refused(why: &str, rest: &[u8]) -> Vec<u8> {
        [&[1], &encoded(|out| put_text(why, out))[..], rest].concat()
    }

    #[test]
    fn the_refusals_of_release_0_6_0_get_their_codes() {
        for (code, why) in [
            (
                RefusalCode::NoMajority,
                "the cluster can't be changed now: the nodes that run are no majority of it. \
                 Nothing was changed; 'hutong cluster status' tells which nodes are missing",
            ),
            (RefusalCode::NoController, "The cluster has no controller at the moment. Try again."),
            (
                RefusalCode::LayoutChanged,
                "The nodes of the cluster were changed by somebody else just now. Try again.",
            ),
            (
                RefusalCode::HasLeft,
                "node 3 is being removed, and decides nothing any more: ask another node",
            ),
            (RefusalCode::BeingRemoved, "node 3 is being removed already"),
            (RefusalCode::StillNeeded, "node 3 is still needed: Raft group 1 has it as a member."),
            (RefusalCode::ShardsUnknown, "node 3 has not told its number of shards yet: try again"),
            (RefusalCode::NodeUnreachable, "The cluster stays at level 5: node 3 can't be reached"),
            (RefusalCode::Other, "there is no node 9"),
        ] {
            assert_eq!(answer(&refused(why, &[])), Ok(Err(code.because(why))));
        }
        let founder = "node 1 has a cluster 'c' without node 2, which was started as a founder of \
                       one with that id. Check --peers of both";
        for (code, why, lost) in [
            (RefusalCode::FoundsAgain, founder, 0),
            (RefusalCode::OtherDirectory, "no", 1),
            (RefusalCode::Other, "no", 0),
        ] {
            let refusal = Refusal { code, why: why.into(), speaks: 12 };
            assert_eq!(hello_answer(&refused(why, &[lost, 12, 0])), Ok(Err(refusal)));
        }
    }

    #[test]
    fn release_0_6_0_finds_its_phrase_however_the_reason_is_worded() {
        for (code, phrase) in PHRASES {
            for why in ["other words", phrase] {
                let hello = Err(Refusal { code, ..Refusal::from(why.to_string()) });
                let to_node = encoded(|out| put_hello_answer(&hello, out));
                let to_command = encoded(|out| put_answer(&Err(code.because(why)), out));
                for bytes in [to_node, to_command] {
                    let text = PeerFields::new(&bytes[1..]).text().unwrap();
                    assert!(text.starts_with(why) && text.matches(phrase).count() == 1, "{text}");
                }
            }
        }
    }

    #[test]
    fn a_refusal_with_a_code_is_not_searched_for_phrases() {
        for number in [RefusalCode::Other as u8, 200] {
            for (_, phrase) in PHRASES {
                let expected = RefusalCode::Other.because(phrase);
                assert_eq!(answer(&refused(phrase, &[number])), Ok(Err(expected)));
                let refusal = hello_answer(&refused(phrase, &[0, 12, 0, number])).unwrap();
                assert_eq!(refusal.unwrap_err().code, RefusalCode::Other);
            }
        }
    }

    /// The web UI of release 0.6.0 would otherwise show a topic to users who may not see it.
    #[test]
    fn release_0_6_0_recognizes_the_move_of_a_partition() {
        assert!(is_partition_move(&BalancerMove::of_partition("salaries", 3)));
    }
}
