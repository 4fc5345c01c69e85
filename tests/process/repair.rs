//! Tests a node of a cluster whose files were damaged while it was down. It fetches the damaged
//! entries from the other nodes. `hutong journal verify --against` must see the difference, and
//! later that it is gone.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::broker::{Broker, Scratch};
use crate::disk::{FilePosition, copy};
use crate::nodes::Nodes;
use crate::program::{Ran, hutong};
use crate::raw::{RawClient, batch_of, numbered};
use crate::scrape::{METRICS, Scrape};
use crate::waiting::{PATIENCE, wait_for, wait_until};
use hutong_core::journal::format::checksum;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::batches;

/// Behind the damaged entries lie more than may be in flight. So the damaged ones were on disk.
pub const RECORDS: i64 = 110;

pub fn value(number: i64) -> String {
    format!("record {number:03} {}", "filling ".repeat(100))
}

/// The node that leads the topic's only partition, and a client that is connected to it.
fn leader(nodes: &Nodes) -> (usize, RawClient) {
    let run: Vec<usize> = (0..nodes.all.len()).filter(|node| nodes.all[*node].runs()).collect();
    leader_of(nodes, &run)
}

/// Like `leader`, but asks only the nodes `some`.
fn leader_of(nodes: &Nodes, some: &[usize]) -> (usize, RawClient) {
    wait_for("the topic has a leader", PATIENCE, || {
        some.iter().find_map(|node| {
            let mut client = nodes.all[*node].client();
            (client.fetch("t", 0, 0).0 == 0).then_some((*node, client))
        })
    })
}

/// Starts three nodes with `RECORDS` records, each in an entry of its own. Returns the nodes and
/// which of them leads the partition.
fn filled(scrub_per_second: &str) -> (Nodes, usize) {
    let nodes = Nodes::start(
        3,
        &[METRICS, ["--scrub-per-second", scrub_per_second], ["--groups", "1"]].concat(),
    );
    wait_until("all lead what they should", PATIENCE, || all_lead(&nodes));
    nodes.all[0].with_topic("t", 1, &[]);
    let mut numbers = 0..RECORDS;
    let mut client = leader(&nodes).1;
    let mut number = numbers.next();
    wait_until("all records are there", PATIENCE, || {
        while let Some(now) = number {
            if client.produce("t", 0, numbered(value(now).as_bytes(), now)).0 != 0 {
                // Leadership is still being spread over the nodes.
                client = leader(&nodes).1;
                return false;
            }
            number = numbers.next();
        }
        true
    });
    // On a busy machine there may have been an election since. The tests want the node to which
    // leadership returns.
    let (leads, mut client) = wait_for("all lead what they should again", PATIENCE, || {
        all_lead(&nodes).then(|| leader(&nodes)).filter(|_| all_lead(&nodes))
    });
    assert_eq!(client.fetch("t", 0, 0).1, RECORDS);
    (nodes, leads)
}

/// Whether the node leads that should.
fn all_lead(nodes: &Nodes) -> bool {
    Scrape::of(&nodes.all[0]).sum("hutong_group_leader", &[]) == 1.0
}

/// Changes a byte of an entry and makes its checksum right again. Returns the entry's position.
fn change(FilePosition { path, at }: &FilePosition) -> u64 {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let position = at / 4096 * 4096;
    let mut entry = vec![0; 4096];
    file.read_exact_at(&mut entry, position).unwrap();
    entry[(at - position) as usize] ^= 1;
    let body_bytes = u32::from_le_bytes(entry[8..12].try_into().unwrap()) as usize;
    let crc = checksum(&entry[8..80 + body_bytes]);
    entry[4..8].copy_from_slice(&crc.to_le_bytes());
    file.write_all_at(&entry, position).unwrap();
    position
}

/// The place of record `number` in a node's files.
fn find(node: &Broker, number: i64) -> FilePosition {
    FilePosition::find(&node.data_dir(), &value(number))
}

fn verify(args: &[&str]) -> Ran {
    hutong(&[&["journal", "verify"], args].concat())
}

/// Compares the journals of two nodes that run.
fn compare(node: &Broker, against: &Broker) -> Ran {
    verify(&["--node", &node.address(), "--against", &against.address()])
}

/// The sum of a node's positions of one kind.
fn position(node: &Broker, kind: &str) -> f64 {
    Scrape::of(node).sum("hutong_group_position_bytes", &[("position", kind)])
}

fn dir(broker: &Broker) -> String {
    broker.data_dir().display().to_string()
}

/// How often the node has become ready.
fn ready(broker: &Broker) -> usize {
    broker.said().matches("hutong ready:").count()
}

/// Removes the checkpoints of a node that is down, so that its next start reads its whole journals.
pub fn lose_checkpoints(broker: &Broker) {
    for group in fs::read_dir(broker.data_dir()).unwrap().flatten() {
        let _ = fs::remove_file(group.path().join("checkpoint"));
    }
}

fn repaired(broker: &Broker) -> f64 {
    Scrape::of(broker).sum("hutong_repaired_entries_total", &[])
}

#[test]
fn the_scrub_of_a_node_that_comes_back_repairs_what_has_rotted() {
    let (mut nodes, leads) = filled("1GiB");
    let away = (leads + 1) % 3;
    let other = nodes.all[leads].address();
    // A stop takes a checkpoint, so the next start doesn't look at the entries that are damaged
    // now.
    nodes.all[away].stop_cleanly();
    let away_dir = dir(&nodes.all[away]);
    let said = verify(&[&away_dir, "--against", &other]).ok();
    assert_eq!(said.matches("are equal, positions 4096 to").count(), 1, "{said}");
    assert!(said.contains("Only journal entries were compared"), "{said}");
    for number in [5, 20, 21] {
        find(&nodes.all[away], number).flip();
    }
    let said = verify(&[&away_dir, "--against", &other]).expect(1, "BAD: ");
    assert_eq!(said.matches("BAD: ").count(), 1, "{said}");
    nodes.all[away].restart();
    wait_until("it is whole again", PATIENCE, || repaired(&nodes.all[away]) == 3.0);
    let told = || nodes.all[away].said().matches("the scrub has found it").count();
    wait_until("the log tells of each", PATIENCE, || told() >= 3);
    assert_eq!(told(), 3);
    compare(&nodes.all[away], &nodes.all[leads]).ok();
    nodes.all[away].stop_cleanly();
    let said = verify(&[&away_dir, "--against", &other]).ok();
    assert_eq!(said.matches("  ok\n").count(), 1, "{said}");
}

#[test]
fn a_leader_gives_its_consumers_what_has_rotted_on_its_disk() {
    let (mut nodes, leads) = filled("0");
    nodes.all[leads].stop_cleanly();
    let next = leader(&nodes).0;
    let place = find(&nodes.all[leads], 20);
    place.flip();
    nodes.all[leads].restart();
    // This node should lead the group, and gets leadership back when it has caught up.
    wait_until("it leads again", PATIENCE, || leader(&nodes).0 == leads);
    compare(&nodes.all[leads], &nodes.all[next])
        .expect(1, "BAD: no whole entry lies behind position");
    let mut client = leader(&nodes).1;
    let mut read = Vec::new();
    while (read.len() as i64) < RECORDS {
        let (error, _, _, records) = client.fetch("t", 0, read.len() as i64);
        if error == ErrorCode::NOT_LEADER_OR_FOLLOWER.0 {
            // On a busy machine there may be an election. The records must come from this node's
            // disk, so the test waits until it leads, and reads them all again.
            wait_until("it leads again", PATIENCE, || leader(&nodes).0 == leads);
            (client, read) = (leader(&nodes).1, Vec::new());
            continue;
        }
        assert_eq!(error, 0, "{}", nodes.all[leads].said());
        for (range, batch) in batches(&records) {
            assert_eq!(batch.base_offset, read.len() as i64);
            let bytes = &records[range];
            let wanted = value(batch.base_offset);
            assert!(bytes.windows(wanted.len()).any(|it| it == wanted.as_bytes()));
            read.push(batch.base_offset);
        }
    }
    assert_eq!(repaired(&nodes.all[leads]), 1.0);
    compare(&nodes.all[leads], &nodes.all[next]).ok();
    // The file has its old content again.
    let held = fs::read(&place.path).unwrap();
    assert!(held[place.at as usize..].starts_with(value(20).as_bytes()));
}

#[test]
fn what_can_not_be_compared_is_told_in_a_sentence() {
    let mut broker = Broker::start(1, &[]);
    let address = broker.address();
    // A node is equal to itself.
    compare(&broker, &broker).expect(0, "Only journal entries were compared");
    let stranger = Broker::start(1, &[]);
    compare(&broker, &stranger).expect_line(1, "refuses: node 0 is of cluster");
    // A node runs on this directory.
    verify(&[&dir(&broker), "--against", &stranger.address()]).expect_line(1, "");
    broker.stop_cleanly();
    verify(&[&dir(&broker), "--against", &address])
        .expect_line(1, &format!("can't reach {address}: does a node run there?"));
    verify(&[&dir(&broker), "--against", "nowhere"]).expect_line(2, "write it as HOST:PORT");
    verify(&[&dir(&broker), "--node", &address]).expect_line(2, "");
}

#[test]
fn a_copy_of_a_node_is_compared_as_well() {
    let mut broker = Broker::start(1, &[]);
    let mut client = broker.with_topic("t", 1, &[]);
    for number in 0..RECORDS {
        let batch = batch_of(value(number).as_bytes());
        assert_eq!(client.produce("t", 0, batch), (0, number));
    }
    broker.stop_cleanly();
    let scratch = Scratch::new();
    let copied = scratch.path.join("data").display().to_string();
    copy(&broker.data_dir(), copied.as_ref());
    broker.restart();
    let address = broker.address();
    verify(&[&copied, "--against", &address]).ok();
    // The entry is valid, but differs from the original.
    let position = change(&FilePosition::find(Path::new(&copied), &value(20)));
    verify(&[&copied, "--against", &address])
        .expect(1, &format!("DIFFERS from position {position} on: here checksum"));
    let mut other = Broker::start(1, &["--cluster-id", "x"]);
    other.stop_cleanly();
    verify(&[&dir(&other), "--against", &address]).expect(1, "refuses: ");
}

#[test]
fn a_node_that_finds_damage_at_its_start_takes_part_when_another_has_repaired_it() {
    let (mut nodes, leads) = filled("0");
    let away = (leads + 1) % 3;
    let other = (leads + 2) % 3;
    wait_until("it has all", PATIENCE, || {
        position(&nodes.all[away], "apply") == position(&nodes.all[leads], "apply")
    });
    nodes.all[away].kill();
    lose_checkpoints(&nodes.all[away]);
    for number in [20, 21] {
        find(&nodes.all[away], number).flip();
    }
    // Only one other node stays up, so there is no majority without the damaged one.
    nodes.all[other].kill();
    let before = ready(&nodes.all[away]);
    nodes.all[away].spawn();
    nodes.all[away].wait_for_line("this node takes part in nothing before", PATIENCE);
    // A node that waits for its entries can be stopped like any other, and continues at the next
    // start.
    nodes.all[away].stop_cleanly();
    nodes.all[away].spawn();
    nodes.all[other].spawn();
    wait_until("it is ready", PATIENCE, || ready(&nodes.all[away]) > before);
    let said = nodes.all[away].said();
    assert!(said.contains("2 damaged entries from position"), "{said}");
    compare(&nodes.all[away], &nodes.all[leads]).ok();
    assert_eq!(leader(&nodes).1.fetch("t", 0, 0).1, RECORDS);
}

#[test]
fn nodes_that_are_all_damaged_after_a_loss_of_power_repair_each_other() {
    let (mut nodes, leads) = filled("0");
    wait_until("all have all on disk", PATIENCE, || {
        let flushed = |node| position(node, "flush");
        nodes.all.iter().all(|node| flushed(node) == flushed(&nodes.all[leads]))
    });
    nodes.all.iter_mut().for_each(Broker::kill);
    // The third node stays down, so neither of the two that start has an undamaged journal.
    let one = (leads + 1) % 3;
    let other = (leads + 2) % 3;
    for (node, numbers) in [(one, [12, 20, 21]), (other, [13, 22, 30])] {
        lose_checkpoints(&nodes.all[node]);
        numbers.iter().for_each(|number| find(&nodes.all[node], *number).flip());
    }
    let before = ready(&nodes.all[one]) + ready(&nodes.all[other]);
    nodes.all[one].spawn();
    nodes.all[one].wait_for_line("this node takes part in nothing before", PATIENCE);
    nodes.all[other].spawn();
    wait_until("both are ready", PATIENCE, || {
        ready(&nodes.all[one]) + ready(&nodes.all[other]) == before + 2
    });
    for node in [one, other] {
        assert!(nodes.all[node].said().contains("are whole again"), "{}", nodes.all[node].said());
    }
    compare(&nodes.all[one], &nodes.all[other]).ok();
    assert_eq!(leader(&nodes).1.fetch("t", 0, 0).1, RECORDS);
}

#[test]
fn a_node_that_waits_gives_what_it_has_to_one_that_runs() {
    let (mut nodes, leads) = filled("64MiB");
    let waits = (leads + 1) % 3;
    let runs = (leads + 2) % 3;
    wait_until("all have all on disk", PATIENCE, || {
        let lag = |of: usize| position(&nodes.all[of], "apply");
        lag(waits) == lag(leads) && lag(runs) == lag(leads)
    });
    // The waiting node lacks record 20, which the running ones will lack as well. But it has record
    // 25, which they will need.
    nodes.all.iter_mut().for_each(Broker::kill);
    lose_checkpoints(&nodes.all[waits]);
    find(&nodes.all[waits], 20).flip();
    // A search is slow. Between two of them, the scrub would repair one node from the other.
    let places = [20, 25].map(|number| [leads, runs].map(|node| find(&nodes.all[node], number)));
    for node in [leads, runs] {
        nodes.all[node].spawn();
    }
    wait_until("both are ready", PATIENCE, || {
        [leads, runs].iter().all(|node| ready(&nodes.all[*node]) == 2)
    });
    places.iter().flatten().for_each(FilePosition::flip);
    let before = ready(&nodes.all[waits]);
    nodes.all[waits].spawn();
    // A fetch finds the damage, if the scrub hasn't found it yet.
    wait_until("one is whole again", PATIENCE, || {
        let (now, mut client) = leader_of(&nodes, &[leads, runs]);
        let _ = client.fetch("t", 0, 25);
        repaired(&nodes.all[now]) == 1.0
    });
    let said = format!("is whole again: node {} had it", waits + 1);
    wait_until(&said, PATIENCE, || {
        [leads, runs].iter().any(|node| nodes.all[*node].said().contains(&said))
    });
    assert_eq!(ready(&nodes.all[waits]), before, "{}", nodes.all[waits].said());
}
