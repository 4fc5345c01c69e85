//! Tests what `hutong journal` says about dense files, and that a backup refuses damaged ones.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::files::{DenseFile, Harm, dense, first_segment, wait_until_trimmed};
use super::stream::{Client, PER_BATCH, Stream, under_load};
use super::{PATIENCE, SMALL_JOURNAL, journal, journal_json, lone_node};
use crate::broker::{Broker, Scratch};
use crate::nodes::Nodes;
use crate::program::{Ran, hutong};
use crate::waiting::wait_until;

#[test]
fn dense_files_are_listed_and_counted_and_damage_in_any_part_is_named() {
    list_count_and_harm(false);
}

#[test]
fn so_are_kept_segments() {
    list_count_and_harm(true);
}

fn list_count_and_harm(keeps: bool) {
    let mut node = lone_node();
    let client = &mut Client::new(&node.address());
    let plain = Stream::to_settle(client, keeps);
    plain.send(client, 1);
    let earlier = Scratch::new();
    back_up(&node.data_dir(), &earlier).ok();
    plain.fill_two_segments(client);
    wait_until_trimmed(&node, 1);
    node.stop_cleanly();
    let file = DenseFile::oldest(&node);
    assert_eq!(file.directory.class.is_kept(), keeps);
    check_shown(&node, &file);
    for harm in Harm::ALL {
        let lost = file.harm(harm);
        let (code, group) = journal_json(&node, "verify", &[]);
        let named = json!((harm != Harm::Lost).then_some(file.directory.file.0));
        assert_eq!((code, &group["bad"]["dense_file"]), (1, &named), "{harm:?}: {group}");
        let first = lost.start;
        let last = lost.end - 1;
        let missing =
            json!({"topic": "plain", "partition": 0, "first_offset": first, "last_offset": last});
        let missing = Value::from_iter((!lost.is_empty()).then_some(missing));
        assert_eq!(group["settled"]["missing"], missing, "{harm:?}");
        if matches!(harm, Harm::Batch | Harm::Footers) {
            let offsets = format!("offsets {first} to {last} of plain-0");
            let number = file.directory.file.to_string();
            journal(&node, "inspect", &["--group", "0", "--blocks", &number])
                .expect(1, &format!("MISSING: {offsets}"));
            assert_not_copied(&node.data_dir(), &offsets);
        }
        file.restore();
    }
    // With a dense file that is ahead of the journal, offsets would be used twice.
    fs::copy(&file.path, earlier.path.join("group-0").join(file.path.file_name().unwrap()))
        .unwrap();
    assert_not_copied(&earlier.path, "and its journal ends at 50");
}

fn back_up(from: &Path, to: &Scratch) -> Ran {
    hutong(&["backup", from.to_str().unwrap(), to.path.to_str().unwrap()])
}

fn assert_not_copied(from: &Path, why: &str) {
    let to = Scratch::new();
    back_up(from, &to).expect(1, why);
    assert_eq!(to.path.read_dir().unwrap().count(), 0);
}

fn check_shown(node: &Broker, file: &DenseFile) {
    let number = file.directory.file.to_string();
    let asked = ["--group", "0", "--blocks", &number];
    let (code, group) = journal_json(node, "inspect", &asked);
    assert_eq!((code, &group["missing"]), (0, &json!([])), "{group}");
    let listed = group["dense_files"].as_array().unwrap().iter().map(|it| it["file"].clone());
    assert_eq!(Value::from_iter(listed), json!(dense(node)));
    let mut next = 0;
    for block in group["blocks"].as_array().unwrap() {
        assert_eq!((&block["topic"], &block["first_offset"]), (&json!("plain"), &json!(next)));
        next += block["records"].as_i64().unwrap();
    }
    assert_eq!(next, file.directory.blocks.last().unwrap().1.next.0);
    let (code, verified) = journal_json(node, "verify", &[]);
    let count = |what: &str| verified["settled"][what].as_i64().unwrap();
    assert_eq!((code, count("batches") * PER_BATCH), (0, count("records")), "{verified}");
    let partition = &group["partitions"][0];
    assert!((next..=count("records")).contains(&partition["journal_from"].as_i64().unwrap()));
    let first = &group["blocks"][0];
    let batch_bytes = first["bytes"].as_i64().unwrap() / first["batches"].as_i64().unwrap();
    assert_eq!(partition["settled_bytes"], count("batches") * batch_bytes);
    let said = journal(node, "inspect", &asked).said() + &journal(node, "verify", &[]).said();
    for part in ["DENSE FILE", "plain-0: offsets 0 to ", "  settled: dense files "] {
        assert!(said.contains(part), "{part}: {said}");
    }
    journal(node, "inspect", &["--group", "0", "--blocks", "999"])
        .expect(2, "has no dense file 999");
}

#[test]
#[ignore = "it writes more than a gigabyte"]
fn nodes_that_trim_their_journals_while_they_are_compared_do_not_differ() {
    let nodes = Nodes::start(3, &SMALL_JOURNAL);
    let all = nodes.bootstrap();
    let plain = Stream::plain(&mut Client::new(&all), "plain", &[]);
    let one = nodes.all[0].address();
    let other = nodes.all[1].address();
    under_load(&all, &[&plain], Duration::ZERO, || {
        wait_until("many segments are trimmed", PATIENCE, || {
            hutong(&["journal", "verify", "--node", &one, "--against", &other]).ok();
            first_segment(&nodes.all[0]) >= 12
        });
    });
}
