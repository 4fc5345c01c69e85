//! Tests three leaders in a row at the end of a segment. The first leader's entry doesn't fit
//! there. The second leader's entry does, but is only on its own disk. The third leader has the
//! first one's entry.

use hutong_core::shard::repair::at_start::Repaired;
use hutong_protocol::limits::JOURNAL_ENTRIES_IN_FLIGHT_MAX;
use hutong_protocol::model::position::Position;
use hutong_testkit::{Cluster, Outcome};

const SEGMENT_BYTES: u64 = 64 << 10;
/// The room that is left in the segment. It is enough for the second leader's entry.
const LEFT_BYTES: u64 = 8 << 10;

/// The result: all nodes run, the first one is the leader again, and the second one has discarded
/// its entry.
struct Replaced {
    cluster: Cluster,
    first: usize,
    second: usize,
    third: usize,
    /// Where the discarded entry began. `cut` has its first block.
    end: Position,
    cut: Vec<u8>,
    /// The offset of the next record.
    offset: i64,
}

fn replaced() -> Replaced {
    let mut cluster = Cluster::with_topic_and(3, |_, config| config.segment_bytes = SEGMENT_BYTES);
    let first = cluster.leader();
    let others = [(first + 1) % 3, (first + 2) % 3];
    let mut offset = 0;
    while cluster.snapshot(first).groups[0].append % SEGMENT_BYTES != SEGMENT_BYTES - LEFT_BYTES {
        assert_eq!(cluster.produce(first, "t", -1), Outcome::At(offset));
        offset += 1;
    }
    cluster.run_ms(100);
    let end = Position(cluster.snapshot(first).groups[0].append);
    cluster.cut_off(first, true);
    let value = [b'x'; LEFT_BYTES as usize];
    assert_eq!(cluster.produce_value(first, "t", 3, &value), Outcome::At(offset));

    let second = cluster.first_that(others, Cluster::is_elected);
    let third = others[usize::from(second == others[0])];
    cluster.kill(third);
    cluster.run_ms(20);
    let cut = cluster.block(second, end);
    assert_eq!(cut[..4], *b"HTJE", "its first entry");
    cluster.kill(second);
    cluster.run_ms(2000);
    cluster.cut_off(first, false);
    cluster.restart(third);
    cluster.run_ms(3000);
    assert!(cluster.leads(first), "it has more than the other");
    cluster.restart(second);
    cluster.run_ms(3000);
    Replaced { cluster, first, second, third, end, cut, offset: offset + 1 }
}

#[test]
fn what_was_truncated_is_not_taken_for_what_came_in_its_place() {
    let Replaced { mut cluster, first, second, third, offset, .. } = replaced();
    // A record that only these two nodes have must survive a crash of both.
    cluster.kill(third);
    assert_eq!(cluster.produce(first, "t", -1), Outcome::At(offset));
    cluster.kill(first);
    cluster.kill(second);
    cluster.restart(second);
    cluster.restart(third);
    cluster.run_ms(3000);
    assert!(cluster.leads(second), "it has what was acknowledged");
    assert_eq!(cluster.fetch(second, "t", 0), Outcome::At(offset + 1));
    cluster.restart(first);
    cluster.run_ms(2000);
    cluster.assert_tails_agree();
}

#[test]
fn where_it_was_left_in_the_way_another_node_repairs_that() {
    let Replaced { mut cluster, first, second, end, cut, offset, .. } = replaced();
    // Enough entries after it to prove that there was another entry at this place.
    cluster.fill(first, -1, (offset..).take(JOURNAL_ENTRIES_IN_FLIGHT_MAX + 2));
    cluster.kill(second);
    cluster.disk(second).checkpoint = None;
    // Earlier releases didn't clear this place in their journals.
    assert!(cluster.block(second, end).iter().all(|byte| *byte == 0));
    cluster.put_block(second, end, &cut);
    assert!(!cluster.opens(second));
    assert_eq!(cluster.repair_at_start(second, first), Some(Ok(Repaired::Entries(1))));
    assert_eq!(cluster.repair_at_start(second, first), None);
    cluster.restart(second);
    cluster.run_ms(2000);
    cluster.assert_tails_agree();
}
