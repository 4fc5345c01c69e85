//! Tests that a status tells the truth while nodes are down.

use std::collections::BTreeMap;

use super::caller::{Caller, values, with_http};
use crate::console::run;
use crate::nodes::Nodes;
use crate::waiting::{LONG_PATIENCE, wait_until};

#[test]
fn any_node_answers_and_no_status_lies() {
    let mut nodes = Nodes::start(3, &with_http(""));
    // With this setting, a leader that is left alone would acknowledge a Kafka client's record.
    run(&nodes.bootstrap(), "topic create t -p 3 --config hutong.acks.all=received");
    let callers = Vec::from_iter(nodes.all.iter().map(Caller::at));
    let mut statuses = BTreeMap::new();
    let mut write = |caller: &Caller, partition: usize| {
        let value = statuses.len().to_string();
        let line = format!("POST /topics/t/records?partition={partition}");
        *statuses.entry(value.clone()).or_insert(caller.try_send(&line, value.as_bytes()).status)
    };
    let mut write_through = |callers: &[Caller]| {
        for (caller, partition) in
            callers.iter().flat_map(|caller| (0..3).map(move |at| (caller, at)))
        {
            wait_until("a record is written", LONG_PATIENCE, || write(caller, partition) == 200);
        }
    };
    write_through(&callers);
    let (mut read, cursor) = callers[2].read_all("t", "");
    nodes.all[2].kill();
    write_through(&callers[..2]);

    nodes.all[1].kill();
    let alone = std::thread::scope(|scope| {
        let write = |partition| {
            let (caller, value) = (&callers[0], format!("alone {partition}"));
            let line = format!("POST /topics/t/records?partition={partition}");
            scope.spawn(move || (value.clone(), caller.try_send(&line, value.as_bytes()).status))
        };
        [0, 1, 2].map(write).map(|thread| thread.join().unwrap())
    });
    assert!(alone.iter().all(|(_, status)| [503, 504].contains(status)), "{alone:?}");
    nodes.all[1].restart();
    // A record that was given up must not make the leader drop the next one as its repetition.
    write_through(&callers[..1]);

    read.extend(Caller::at(&nodes.all[1]).read_all("t", &cursor).0);
    for (value, status) in statuses.into_iter().chain(alone) {
        let times = values(&read).iter().filter(|found| **found == value).count();
        let is_true = times == usize::from(status == 200) || (status, times) == (504, 1);
        assert!(is_true, "{value} has got {status}, and is read {times} times");
    }
}
