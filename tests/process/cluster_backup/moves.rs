//! Tests backups of a cluster whose partitions move.

use super::{back_up, restored, run, started};
use crate::broker::Scratch;
use crate::nodes::Nodes;
use crate::program::ask;

#[test]
fn backups_beside_moves_and_beside_a_target_without_a_leader_have_each_record_once() {
    let mut nodes = Nodes::start(3, &["--groups", "3"]);
    let dir = Scratch::new();
    let place = dir.path.join("place");
    let at = nodes.bootstrap();
    run(&nodes, "hutong topic create t --partitions 3; seq 300 | hutong produce t");
    let records = "hutong consume t --until-end --json | sort";
    let before = run(&nodes, records);
    assert_eq!(before.lines().count(), 300);
    std::thread::scope(|scope| {
        let backups = scope.spawn(|| (0..2).for_each(|_| _ = back_up(&nodes, &place, "").ok()));
        for group in [1, 2].into_iter().cycle().take_while(|_| !backups.is_finished()) {
            ask(&at, &format!("topic move t --to-group {group}")).ok();
        }
    });

    ask(&at, "topic move t --to-nodes 3").ok();
    ask(&at, "topic move t --to-group 1").ok();
    nodes.all[2].kill();
    ask(&at, "topic move t --to-nodes 3 --wait 0").ok();
    back_up(&nodes, &place, "").ok();
    drop(nodes);
    for backup in ["000001", "000002", "000003"] {
        let heir = started(restored(&[&place.join(backup)]));
        assert_eq!(run(&heir, records), before, "{backup}");
        let moves = run(&heir, "hutong topic moves");
        let cancelled = moves.matches("cancelled, because the cluster was restored").count();
        assert_eq!(cancelled, moves.lines().count() - 1, "{moves}");
        assert!(backup != "000003" || cancelled == 3, "{moves}");
    }
}
