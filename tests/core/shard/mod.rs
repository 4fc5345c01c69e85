//! Tests a shard through its inputs and outputs, which are written as text. `shard/script.rs`
//! explains the words.

mod script;

use script::{check, check_with};

#[test]
fn received_waits_for_nothing_and_flushed_and_durable_for_the_disk() {
    // Write 1 was Raft's own, and write 2 created the topic.
    check("produce 1 acks=2", "1: produced at 0");
    check("produce 1 acks=4", "1: produced at 0");
    for acks in [1, 3, 5, -1] {
        check(&format!("produce 1 acks={acks}"), "");
        check(&format!("produce 1 acks={acks}\n written 3"), "1: produced at 0");
    }
    check("produce 1 acks=0\n written 3", "");
}

#[test]
fn a_write_counts_when_all_before_it_are_done() {
    // The second request is so large that it doesn't wait for the write of the first.
    check("produce 1 acks=3\n produce 1 acks=3 bytes=70000\n written 4", "");
    check(
        "produce 1 acks=3\n produce 1 acks=3 bytes=70000\n written 4\n written 3",
        "1: produced at 0\n 1: produced at 1",
    );
}

#[test]
fn a_small_request_waits_for_the_write_before_it_and_then_has_its_own() {
    let two = "produce 1 acks=3\n produce 1 acks=3\n written 3";
    check(two, "1: produced at 0");
    check(&format!("{two}\n written 4"), "1: produced at 0\n 1: produced at 1");
}

#[test]
fn responses_leave_in_the_order_of_requests() {
    // The second response is ready at once, but waits for the first one.
    check("produce 1 acks=3\n produce 1 acks=2\n written 3", "1: produced at 0\n 1: produced at 1");
    // Responses on another connection don't wait.
    check(
        "connect 2\n produce 1 acks=3\n produce 2 acks=2\n written 3",
        "2: produced at 1\n 1: produced at 0",
    );
}

#[test]
fn a_deadline_fires_while_the_disk_stands_still_and_nothing_is_answered_twice() {
    check(
        "produce 1 acks=5 timeout=100
         wait 99
         wait 1
         written 3
         fetch 1 from=0",
        "1: REQUEST_TIMED_OUT
         1: fetched 0..1",
    );
}

#[test]
fn who_is_silent_for_long_is_closed_unless_something_is_under_way() {
    check(
        "connect 2
         wait 3000000
         produce 2 acks=2
         wait 3000000
         produce 2 acks=3 timeout=100000000
         wait 3600000
         written all
         begin 2
         wait 3000000
         wait 3000000
         produce 2 acks=2
         wait 3600000
         wait 3600000",
        "2: produced at 0
         1: closed
         2: produced at 1
         2: produced at 2
         2: closed",
    );
}

#[test]
fn what_waits_in_the_queue_expires_too() {
    let eight = "produce 1 acks=0\n".repeat(8);
    check(
        &format!("{eight} produce 1 acks=3 timeout=100\n wait 100\n written all\n fetch 1 from=8"),
        "1: REQUEST_TIMED_OUT\n 1: fetched nothing of 8",
    );
}

#[test]
fn a_full_queue_pauses_reading_until_there_is_room() {
    // Eight writes are in progress. Another 32 MiB fill the queue.
    let flood = "produce 1 acks=0 bytes=4194304\n".repeat(16);
    check(&format!("{flood} produce 1 acks=2"), "1: paused");
    check(
        &format!("{flood} produce 1 acks=2\n written all"),
        "1: paused\n 1: resumed\n 1: produced at 16",
    );
}

#[test]
fn a_full_queue_that_expires_resumes_by_itself() {
    let written = "produce 1 acks=0 bytes=4194304\n".repeat(8);
    let queued = "produce 1 acks=3 bytes=4194304 timeout=100\n".repeat(8);
    check(
        &format!("{written}{queued} produce 1 acks=3 timeout=500\n wait 100\n wait 500"),
        &format!(
            "1: paused\n{} 1: resumed\n 1: REQUEST_TIMED_OUT",
            "1: REQUEST_TIMED_OUT\n".repeat(8)
        ),
    );
}

#[test]
fn a_long_poll_is_woken_by_the_commit_and_by_the_clock() {
    check(
        "connect 2
         fetch 2 from=0 wait=1000
         produce 1 acks=2
         wait 500
         written 3
         fetch 2 from=1 wait=1000
         wait 999
         wait 1",
        "1: produced at 0
         2: fetched 0..1
         2: fetched nothing of 1",
    );
}

#[test]
fn an_offset_that_was_acknowledged_is_in_range_before_it_is_committed() {
    check(
        "connect 2
         produce 1 acks=2
         produce 1 acks=2
         fetch 2 from=3
         fetch 2 from=2
         fetch 2 from=1 wait=1000
         written all",
        "1: produced at 0
         1: produced at 1
         2: OFFSET_OUT_OF_RANGE
         2: fetched nothing of 0
         2: fetched 1..2",
    );
}

#[test]
fn a_fetch_of_at_most_0_bytes_gets_a_batch_and_waits_for_one() {
    check(
        "produce 1 acks=3
         written all
         produce 1 acks=3
         written all
         fetch 1 from=0 max=0
         fetch 1 from=0 each=0
         fetch 1 from=2 max=0 wait=1000
         wait 999
         wait 1",
        "1: produced at 0
         1: produced at 1
         1: fetched 0..1
         1: fetched 0..1
         1: fetched nothing of 2",
    );
}

#[test]
fn another_shards_partition_is_refused_with_its_leader() {
    check_with(
        2,
        "produce 1 acks=3 partition=1",
        "1: NOT_LEADER_OR_FOLLOWER, 1 leads, 1 is host:9093",
    );
}

#[test]
fn a_full_disk_refuses_records_still_serves_and_recovers() {
    // There are three segments. Two writes of 14 MiB fit into each, apart from the reserve.
    let fill = "produce 1 acks=0 bytes=14680064\n written all\n".repeat(6);
    check(
        &format!(
            "disk holds 3
             {fill}
             produce 1 acks=3
             fetch 1 from=5
             disk holds 9
             wait 1000
             produce 1 acks=3
             written all"
        ),
        "1: KAFKA_STORAGE_ERROR
         1: fetched 5..6
         1: produced at 6",
    );
}

#[test]
fn a_full_disk_keeps_room_for_what_gives_some_back() {
    // Other requests must not use up that room, and neither must repeated restarts.
    let fill = "produce 1 acks=0 bytes=14680064\n written all\n".repeat(6);
    let restarts = "restart\n".repeat(2);
    check(
        &format!(
            "disk holds 3
             {fill}
             produce 1 acks=3
             commit 1 times=200
             grow 2
             {restarts}
             produce 1 acks=3
             delete 1 before=4
             written all
             wait 1000
             wait 1000
             produce 1 acks=3
             commit 1
             grow 2
             written all
             fetch 1 from=6"
        ),
        "1: KAFKA_STORAGE_ERROR
         1: 200 commits: NOT_COORDINATOR
         1: NOT_CONTROLLER
         1: KAFKA_STORAGE_ERROR
         1: begins at 4
         1: produced at 6
         1: 1 commits: NONE
         1: grown
         1: fetched 6..7",
    );
}

#[test]
fn a_duplicate_is_answered_with_its_first_offset() {
    check(
        "produce 1 acks=2
         produce 1 acks=3 pid=7 seq=0 records=2
         produce 1 acks=3 pid=7 seq=0 records=2
         written all
         produce 1 acks=3 pid=7 seq=9
         produce 1 acks=2 pid=7 seq=2",
        "1: produced at 0
         1: produced at 1
         1: produced at 1
         1: OUT_OF_ORDER_SEQUENCE_NUMBER
         1: produced at 3",
    );
}

#[test]
fn a_failed_write_is_fatal() {
    check("produce 1 acks=3\n failed 3", "fatal");
}

#[test]
fn rubbish_closes_its_connection_and_no_other() {
    check("connect 2\n rubbish 2\n produce 1 acks=2", "2: closed\n 1: produced at 0");
}

#[test]
fn a_restart_keeps_what_is_on_disk_and_its_offsets() {
    check(
        "produce 1 acks=3
         written 3
         produce 1 acks=3
         restart
         fetch 1 from=0
         produce 1 acks=3 pid=7 seq=0
         written all
         restart
         produce 1 acks=3 pid=7 seq=0
         fetch 1 from=0",
        "1: produced at 0
         1: fetched 0..1
         1: produced at 1
         1: produced at 1
         1: fetched 0..2",
    );
}

#[test]
fn a_checkpoint_holds_the_commands_that_it_covers() {
    // The command is applied in the same turn in which the last checkpoint is written.
    check(
        "grow 2
         stop
         written all
         restart
         produce 1 acks=2 partition=1",
        "1: grown
         stopped
         1: produced at 0",
    );
}

#[test]
fn a_stopping_shard_does_not_spin_when_retention_is_due() {
    check("produce 1 acks=3\n stop\n wait 10000\n written 3", "1: produced at 0\n stopped");
}

#[test]
fn a_late_command_is_not_taken_for_that_of_another_request() {
    // The first request times out. Its command is completed while the second request waits.
    check(
        "grow 2 timeout=1
         wait 1
         grow 3
         written 3",
        "1: REQUEST_TIMED_OUT",
    );
}

#[test]
fn a_reader_goes_on_where_a_full_segment_ends() {
    // The second record fills the first segment to its last byte. The cache is small.
    check(
        "produce 1 acks=0 bytes=16772000
         produce 1 acks=0 bytes=16768000
         produce 1 acks=0 bytes=3000000
         written all
         fetch 1 from=1
         fetch 1 from=2",
        "1: fetched 1..2
         1: fetched 2..3",
    );
}

#[test]
fn a_reader_takes_nothing_that_recovery_has_cut() {
    // There are two writes, and only the second one is on disk. So the restart removes it, because
    // the first one is missing. Then one entry replaces the first write. The next entry doesn't fit
    // into the rest of the segment. So the removed entry stays there undamaged, with three records
    // that don't exist.
    check(
        "connect 2
         produce 2 acks=3 bytes=16772000
         written all
         grow 2
         produce 2 acks=0 records=3 bytes=25000
         written 5
         restart
         produce 1 acks=3 bytes=16768000
         written all
         fetch 1 from=0
         fetch 1 from=1",
        "2: produced at 0
         1: produced at 1
         1: fetched 0..1
         1: fetched 1..2",
    );
}

#[test]
fn a_journal_is_read_once_for_all_who_are_behind() {
    // Each case reads 19 MiB of the journal. The last of these are in the cache.
    let all = "drained 1600 records by 3 fetches, 18 MiB read, 3 at once";
    check("fill 1600\ndrain 1", "drained 1600 records by 16 fetches, 18 MiB read, 3 at once");
    check("grow 16\nfill 100 partitions=16\ndrain 1 partitions=16", all);
    check("grow 64\nfill 25 partitions=64\ndrain 1 partitions=64", all);
}

#[test]
fn where_entries_begin_is_not_known_after_a_restart() {
    // After a restart, each chunk must be read before the start of the next one is known.
    check(
        "fill 1600
         restart
         drain 1",
        "drained 1600 records by 16 fetches, 18 MiB read, 1 at once",
    );
}

#[test]
fn who_looks_for_a_time_that_is_let_go_meanwhile_finds_what_is_left() {
    let waits = "connect 2\n fill 400\n reads held\n list 1 at=0";
    for (before, found) in [(50, 50), (400, -1)] {
        check(
            &format!("{waits}\n delete 2 before={before}\n written all\n reads done"),
            &format!("2: begins at {before}\n 1: found at {found}"),
        );
    }
    // The file is deleted before the read reaches it.
    check(
        "fill 4000
         stop
         written all
         restart
         written all
         connect 2
         reads held
         list 1 at=0
         delete 2 before=3500
         written all
         reads done",
        "stopped
         2: begins at 3500
         1: found at 3500",
    );
}

#[test]
fn an_index_entry_in_a_segment_that_is_gone_leads_to_what_is_left() {
    // The two records of the first partition are close to each other, so the index has only one
    // position for both. It points to the first record, which is deleted with the first segment.
    // After a restart, the index knows no other position.
    let fill = "produce 1 acks=0 partition=1 bytes=14680064\n written all\n".repeat(3);
    check(
        &format!(
            "grow 2
             written all
             produce 1 acks=3
             written all
             {fill}
             produce 1 acks=3
             written all
             delete 1 before=1
             written all
             delete 1 before=3 partition=1
             written all
             stop
             written all
             restart
             wait 600000
             fetch 1 from=1"
        ),
        "1: grown
         1: produced at 0
         1: produced at 1
         1: begins at 1
         1: begins at 3
         stopped
         1: fetched 1..2",
    );
}

#[test]
fn records_are_as_old_as_they_say_whatever_their_batch_does() {
    // The first header has no maximum timestamp, and the second one has a value that is too old.
    // The third record has no timestamp at all.
    check(
        "produce 1 acks=2 named=-1
         produce 1 acks=2 at=5 named=1500000000000
         produce 1 acks=2 at=-1
         written all
         wait 10000
         written all
         fetch 1 from=0
         list 1 at=0
         list 1 at=1
         list 1 at=-3",
        "1: produced at 0
         1: produced at 1
         1: produced at 2
         1: fetched 0..3
         1: found at 0
         1: found at 1
         1: found at 1",
    );
}

#[test]
fn a_record_from_the_future_is_refused() {
    check(
        "produce 1 acks=2 at=3600000
         produce 1 acks=2 at=3600001
         produce 1 acks=2 at=3600001 named=0
         wait 1
         produce 1 acks=2 at=3600001",
        "1: produced at 0
         1: INVALID_TIMESTAMP
         1: INVALID_TIMESTAMP
         1: produced at 1",
    );
}

#[test]
fn the_largest_timestamp_is_looked_for_in_what_is_left() {
    let three = "produce 1 acks=2 at=9
         produce 1 acks=2 at=5
         produce 1 acks=2 at=7
         written all
         list 1 at=-3
         delete 1 before=1
         written all";
    let produced = "1: produced at 0
         1: produced at 1
         1: produced at 2
         1: found at 0
         1: begins at 1";
    check(&format!("{three}\n list 1 at=-3"), &format!("{produced}\n 1: found at 2"));
    let restarted = format!("{three}\n stop\n written all\n restart\n list 1 at=-3");
    check(&restarted, &format!("{produced}\n stopped\n 1: found at 2"));
}

#[test]
fn a_consumer_at_the_end_is_told_that_nothing_was_truncated() {
    // Each start begins a new epoch. At first nothing was written, and then there are records of a
    // later epoch.
    check(
        "latest 1
         restart
         epoch 1 asked=1
         latest 1
         produce 1 acks=2
         epoch 1 asked=1
         epoch 1 asked=2
         epoch 1 asked=3",
        "1: the end is 0, of epoch 1
         1: epoch 1 ends at 0
         1: the end is 0, of epoch 2
         1: produced at 0
         1: epoch 1 ends at 0
         1: epoch 2 ends at 1
         1: epoch -1 ends at -1",
    );
    // All records were deleted, and a start finds only a checkpoint.
    check(
        "produce 1 acks=3
         written all
         delete 1 before=1
         written all
         stop
         written all
         restart
         epoch 1 asked=1
         latest 1",
        "1: produced at 0
         1: begins at 1
         stopped
         1: epoch 1 ends at 1
         1: the end is 1, of epoch 2",
    );
}

#[test]
fn a_later_batch_does_not_take_the_place_of_the_first() {
    check(
        "produce 1 acks=2 pid=7 seq=1
         produce 1 acks=2 pid=7 seq=0
         produce 1 acks=2 pid=7 seq=1
         produce 1 acks=2 pid=8 seq=5
         produce 1 acks=2 pid=8 seq=5",
        "1: NOT_ENOUGH_REPLICAS
         1: produced at 0
         1: produced at 1
         1: NOT_ENOUGH_REPLICAS
         1: produced at 2",
    );
    // If all records were deleted, the state of the producer is gone, and it may continue.
    check(
        "produce 1 acks=3
         written all
         delete 1 before=1
         written all
         produce 1 acks=2 pid=7 seq=1
         produce 1 acks=2 pid=7 seq=1",
        "1: produced at 0\n 1: begins at 1\n 1: NOT_ENOUGH_REPLICAS\n 1: produced at 1",
    );
    // A producer also doesn't notice if its topic is deleted and created again.
    check(
        "renew\n produce 1 acks=2 pid=7 seq=1\n produce 1 acks=2 pid=7 seq=1",
        "1: NOT_ENOUGH_REPLICAS\n 1: produced at 0",
    );
}
