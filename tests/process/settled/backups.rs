//! Tests backups of a node that settles, compacts, deletes and trims while it is copied.

use std::time::Duration;

use super::SMALL_JOURNAL;
use super::files::{first_segment, wait_until_trimmed};
use super::stream::{COMPACTED, Client, SEGMENT, Stream, under_load};
use crate::broker::{Broker, Scratch};
use crate::nodes::Nodes;
use crate::program::hutong;

/// Copies the last node until it has trimmed its journal during so many backups, and starts these.
fn back_up_under_load(nodes: usize, backups: usize) {
    let nodes = Nodes::start(nodes, &SMALL_JOURNAL);
    let all = nodes.bootstrap();
    let node = nodes.all.last().unwrap();
    let client = &mut Client::new(&all);
    let keyed = Stream::keyed(client, "keyed", &COMPACTED);
    let plain = Stream::plain(client, "plain", &[]);
    let short = Stream::plain(client, "short", &[("retention.bytes", "40000000")]);
    keyed.send(client, 50);
    plain.send(client, 2 * SEGMENT);
    wait_until_trimmed(node, 1);
    for _ in 0..backups {
        let streams = [&keyed, &plain, &short];
        let (dir, before) = under_load(&all, &streams, Duration::from_millis(20), || {
            let tries = (0..100).find_map(|_| {
                let before = streams.map(Stream::end);
                let segment = first_segment(node);
                let dir = back_up(node, &all);
                (first_segment(node) > segment).then_some((dir, before))
            });
            tries.expect("the journal is trimmed during a backup")
        });
        hutong(&["journal", "verify", dir.path.join("data").to_str().unwrap()]).ok();
        let id = nodes.all.len().to_string();
        let copy = Broker::start_in(dir, 1, &["--no-pin", "--node-id", &id]);
        let client = &mut Client::new(&copy.address());
        let restored = streams.map(|stream| stream.restored(client));
        for (stream, before) in restored.iter().zip(before) {
            assert!(stream.end() >= before, "all that was acknowledged before is in the copy");
        }
        for stream in &restored[..2] {
            stream.check(client);
            stream.send(client, 1);
        }
    }
}

fn back_up(node: &Broker, bootstrap: &str) -> Scratch {
    let dir = Scratch::new();
    let from = node.data_dir();
    let to = dir.path.join("data");
    let from = from.to_str().unwrap();
    let to = to.to_str().unwrap();
    print!("{}", hutong(&["backup", from, to, "--bootstrap", bootstrap]).expect(0, " dense file"));
    dir
}

#[test]
fn a_backup_of_a_node_that_settles_meanwhile_has_all_that_was_acknowledged() {
    back_up_under_load(1, 1);
}

#[test]
#[ignore = "it writes gigabytes"]
fn so_has_each_of_several_backups_of_one_node_of_three() {
    back_up_under_load(3, 6);
}
