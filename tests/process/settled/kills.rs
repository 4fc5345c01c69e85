//! Tests kill -9 while records are settled, merged and compacted.

use std::time::{Duration, Instant};

use super::files::{dense, first_segment, numbers, wait_until_trimmed};
use super::stream::{COMPACTED, Client, SEGMENT, Stream, under_load};
use super::{PATIENCE, SMALL_JOURNAL, assert_whole, lone_node};
use crate::broker::Broker;
use crate::nodes::{Nodes, bootstrap_of};
use hutong_testkit::Dice;

/// How often a lone node is killed, unless HUTONG_SETTLE_KILLS says otherwise.
const KILLS: usize = 4;

fn kills() -> usize {
    std::env::var("HUTONG_SETTLE_KILLS").map_or(KILLS, |it| it.parse().unwrap())
}

/// Waits until the node has begun, finished or removed a dense file so many times.
fn wait_for_steps(node: &mut Broker, steps: usize) {
    let files = |node: &Broker| (numbers(node, "dense-", ".tmp"), dense(node));
    let by = Instant::now() + PATIENCE;
    for _ in 0..steps {
        let before = files(node);
        while files(node) == before {
            assert!(node.ended().is_none() && Instant::now() < by, "nothing is settled");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

fn kill_at_random(nodes: &mut [Broker], kills: usize) {
    let addresses = bootstrap_of(nodes);
    let client = &mut Client::new(&addresses);
    let keyed = Stream::keyed(client, "keyed", &COMPACTED);
    let plain = Stream::plain(client, "plain", &[]);
    let mut dice = Dice::of_this_run();
    let mut half_written = 0;
    plain.send(client, 2 * SEGMENT);
    // The pause keeps a long run on a fast machine from filling the disk.
    under_load(&addresses, &[&keyed, &plain], Duration::from_millis(25), || {
        for kill in 0..kills {
            let node = &mut nodes[dice.roll(nodes.len())];
            wait_for_steps(node, 1 + dice.roll(5));
            // Chance alone seldom hits the short time in which a file is written.
            while kill % 2 == 0 && numbers(node, "dense-", ".tmp").is_empty() {
                wait_for_steps(node, 1);
            }
            std::thread::sleep(Duration::from_micros(1 << dice.roll(16)));
            assert_eq!(node.ended(), None);
            node.kill();
            half_written += numbers(node, "dense-", ".tmp").len().min(1);
            node.restart();
        }
    });
    println!(
        "{kills} kills, {half_written} of them with a file half written; {} records in each topic, \
         {} segments trimmed",
        plain.end(),
        first_segment(&nodes[0])
    );
    nodes.iter().for_each(|node| wait_until_trimmed(node, 1));
    plain.check(client);
    keyed.check(client);
    // A deleted value that has come back would stay for good.
    keyed.wait_until_compacted(client);
}

#[test]
fn kills_of_a_lone_node_lose_nothing_double_nothing_and_leave_each_keys_last_value() {
    let mut nodes = [lone_node()];
    kill_at_random(&mut nodes, kills());
    nodes[0].kill();
    assert_whole(&nodes[0]);
}

#[test]
#[ignore = "it takes minutes"]
fn kills_of_one_node_of_three_at_a_time_do_no_harm_either() {
    kill_at_random(&mut Nodes::start(3, &SMALL_JOURNAL).all, KILLS.max(kills() / 4));
}
