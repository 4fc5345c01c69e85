//! Tests that a promoted copy keeps the jobs, dead letters and old records that its source keeps.

use kafka_protocol::messages::AlterConfigsRequest;
use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;

use super::{Sites, lines, write};
use crate::broker::Scratch;
use crate::console::{consume, run};
use crate::program::{ask, hutong};
use crate::waiting::{LONG_PATIENCE, wait_until};

fn sorted(text: &str) -> Vec<String> {
    let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
    lines.sort();
    lines
}

fn reject_all(at: &str, group: &str, topic: &str) {
    let worker = ["consume", topic, "--queue", group, "--until-end", "--exec", "exit 65"];
    hutong(&[&worker[..], &["--bootstrap", at]].concat()).ok();
}

#[test]
fn an_inherited_retention_still_waits_for_queues_after_a_promotion() {
    let sites = Sites::with(&["jobs"]);
    let east = sites.source.address();
    let west = sites.target.address();
    run(&east, "consume jobs --queue workers --count 3");
    run(&east, "cluster config set log.retention.ms=1s --execute");
    wait_until("the finished jobs are deleted", LONG_PATIENCE, || {
        consume(&east, "jobs --from beginning") == lines(3..10)
    });
    let _mirror = sites.start("");
    let said = sites.ask("promote jobs").ok();
    assert!(!said.contains("hasn't read"), "{said}");
    // The target's own default is a week, so the source's must delete these two.
    assert_eq!(run(&west, "consume jobs --queue workers --count 2"), lines(3..5));
    wait_until("only the finished jobs are deleted", LONG_PATIENCE, || {
        consume(&west, "jobs --from beginning") == lines(5..10)
    });
    assert_eq!(run(&west, "consume jobs --queue workers --count 5"), lines(5..10));
}

#[test]
fn a_copy_with_the_same_default_follows_its_new_cluster() {
    let sites = Sites::with(&["t"]);
    let west = sites.target.address();
    let mirror = sites.start("");
    sites.wait_until_equal("t");
    drop(mirror);
    // The mirror of release 0.5.0 has stored the default like this.
    run(&west, "topic alter t -c retention.ms=7d");
    sites.ask("promote t --wait 0").expect_line(1, "inherits retention.ms at the source");
    let _mirror = sites.start("");
    sites.ask("promote t").ok();
    run(&west, "cluster config set log.retention.ms=1s --execute");
    wait_until("the records are deleted", LONG_PATIENCE, || {
        consume(&west, "t --from beginning").is_empty()
    });
}

#[test]
fn dead_letters_go_with_the_topic_of_their_jobs() {
    let sites = Sites::with(&["jobs", "salaries"]);
    let east = sites.source.address();
    let west = sites.target.address();
    reject_all(&east, "workers", "jobs");
    reject_all(&east, "payroll", "salaries");
    let said = sites.ask("check --exclude salaries").ok();
    assert!(said.contains("dlq.workers") && !said.contains("dlq.payroll"), "{said}");
    let mut mirror = sites.start("--topics jobs");
    sites.ask("promote jobs").expect(0, "promoted 2 topics");
    mirror.ends_with(0);
    assert!(!ask(&west, "topic describe dlq.payroll").is_ok());
    write(&sites.target, "jobs", 10..12);
    reject_all(&west, "workers", "jobs");
    // The new letters may get a partition of their own.
    assert_eq!(sorted(&consume(&west, "dlq.workers --from beginning")), sorted(&lines(0..12)));
    run(&west, "group resend-dead workers");
    let again = run(&west, "consume jobs --queue workers --count 12");
    assert_eq!(sorted(&again), sorted(&lines(0..12)));
}

#[test]
fn a_promotion_deletes_no_records_that_the_source_holds() {
    let sites = Sites::with(&["t"]);
    let east = sites.source.address();
    let west = sites.target.address();
    run(&east, "cluster config set hutong.retention.hold=true");
    run(&east, "topic alter t -c retention.ms=1");
    let _mirror = sites.start("");
    sites.wait_until_equal("t");
    sites.ask("promote t").expect_line(1, "hutong.retention.hold=true' at the target");
    run(&west, "cluster config set hutong.retention.hold=true");
    sites.ask("promote t").expect(0, "promoted 1 topic");
}

#[test]
fn a_promotion_deletes_no_records_that_a_restore_spares() {
    let mut sites = Sites::with(&["t"]);
    let scratch = Scratch::new();
    let data = sites.source.data_dir();
    let backups = scratch.path.join("backups");
    let east = sites.source.address();
    // The hold keeps the records until they are in the backup.
    run(&east, "cluster config set hutong.retention.hold=true");
    run(&east, "topic alter t -c retention.ms=1");
    hutong(&["backup", data.to_str().unwrap(), backups.to_str().unwrap()]).ok();
    sites.source.kill();
    std::fs::remove_dir_all(&data).unwrap();
    hutong(&["cluster", "restore", backups.to_str().unwrap(), data.to_str().unwrap()]).ok();
    sites.source.restart();
    run(&east, "cluster config unset hutong.retention.hold");
    let _mirror = sites.start("");
    sites.wait_until_equal("t");
    sites.ask("promote t").expect_line(1, "the source spares old records of topic t");
}

#[test]
fn a_request_that_replaces_all_settings_promotes_no_copy() {
    let sites = Sites::with(&["t"]);
    let mirror = sites.start("");
    sites.wait_until_equal("t");
    drop(mirror);
    let topic =
        AlterConfigsResource::default().with_resource_type(2).with_resource_name("t".into());
    let request = AlterConfigsRequest::default().with_resources(vec![topic]);
    assert_eq!(sites.target.client().call(2, &request).responses[0].error_code, 0);
    sites.ask("status").expect(0, "mirrored");
}
