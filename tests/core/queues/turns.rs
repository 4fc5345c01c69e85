//! Tests that a record that is due gets its turn, whatever else its queue holds.

use crate::queues::*;
use hutong_protocol::kafka::queue_headers::DELIVER_AT;
use hutong_protocol::kafka::share::Verdict::{Accept, Release};
use hutong_testkit::shares::Got;

#[test]
fn trap_reminders_between_short_delays_share_their_delayed_ranges() {
    let cluster = &mut cramped(&[]);
    let mut own = worker(cluster);
    let mut count = 0;
    for first in (0..600).step_by(2) {
        let dues = [now(cluster) + 80_000_000, now(cluster) + 1100];
        fill_with(cluster, first..first + 2, 2, |at| header(DELIVER_AT, dues[at as usize % 2]));
        count += own.drain(cluster).len();
        cluster.pass_until(200, |_| false);
    }
    assert_eq!((surveyed(cluster).stalled, count + own.drain(cluster).len()), (0, 300));
}

#[test]
fn delayed_ranges_grow_with_their_number_and_their_bound_is_reported() {
    let cluster = &mut cramped(&[]);
    let mut own = worker(cluster);
    let due = now(cluster) + 60_000;
    let mut stalled_after = |cluster: &mut Cluster, offsets| {
        fill_with(cluster, offsets, 50, |_| header(DELIVER_AT, due));
        own.poll(cluster, 1);
        surveyed(cluster).stalled
    };
    assert_eq!((stalled_after(cluster, 0..5000), stalled_after(cluster, 5000..10_000)), (0, 1));
    cluster.assert_said(0, "lie in 10 separate ranges");
    cluster.pass_until(60_000, |_| false);
    assert_eq!(own.drain(cluster).len(), 10_000);
}

#[test]
fn trap_partitions_take_turns_though_each_acknowledgement_is_a_request() {
    let cluster = &mut lone(&[]);
    let mut own = worker(cluster);
    for number in 0..2 {
        try_put(cluster, ("t", number), &vec![(vec![number as u8], Vec::new()); 10], 0).unwrap();
        own.partition.1 = number;
        own.poll(cluster, 0);
    }
    let mut counts = [0; 2];
    for _ in 0..10 {
        counts[usize::from(own.poll(cluster, 1).values[0][0])] += 1;
        own.ack(cluster, &[]);
    }
    assert_eq!(counts, [5, 5]);
}

#[test]
fn trap_a_record_that_keeps_failing_holds_up_no_other_retry() {
    let cluster = &mut lone(&[(LIMIT, "1000")]);
    fill(cluster, 0..3, 3);
    let mut own = worker(cluster);
    let mut got = own.poll(cluster, 3);
    for offset in [0, 1, 2, 0, 1, 2] {
        got = own.fetch(cluster, 1, 0, &got.all(Release));
        assert_eq!(got.offsets(), [offset]);
    }
}

#[test]
fn trap_last_deliveries_come_alone_unless_they_pile_up() {
    for (one_in, piles_up) in [(100, false), (10, true)] {
        let cluster = &mut lone(&[]);
        let mut own = worker(cluster);
        let mut most = 0;
        for first in (0..4000).step_by(20) {
            fill(cluster, first..first + 20, 20);
            let Got { records, .. } = own.poll(cluster, 500);
            if records.iter().any(|(_, delivery)| *delivery == 5) {
                most = records.len().max(most);
            }
            let verdict =
                |&(at, _): &(i64, i16)| (at, at, if at % one_in == 0 { Release } else { Accept });
            assert_eq!(own.ack(cluster, &Vec::from_iter(records.iter().map(verdict))), NO_ERROR);
            assert!(position(cluster).1 < 90, "at {first}");
            cluster.pass_until(200, |_| false);
        }
        assert_eq!(most > 1, piles_up);
    }
}
