//! Tests of the old request AlterConfigs, which resets the settings that it doesn't name.

use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::admin::{On, replace};
use hutong_testkit::requests::create_topic;
use hutong_testkit::{Cluster, Outcome};

use super::{Options, described};

const TOPIC: On<'_> = On::Topic("t");

/// Replaces all settings by a harmless one. The error is the message.
fn reset_at(cluster: &mut Cluster, node: usize, on: On<'_>) -> Result<(), String> {
    let name = if matches!(on, On::Cluster) { "message.max.bytes" } else { "max.message.bytes" };
    replace_at(cluster, node, on, name, "2000000")
}

fn replace_at(
    cluster: &mut Cluster,
    node: usize,
    on: On<'_>,
    name: &str,
    value: &str,
) -> Result<(), String> {
    let result = cluster.call(node, 2, &replace(on, name, value)).responses.remove(0);
    match ErrorCode(result.error_code) {
        ErrorCode::NONE => Ok(()),
        ErrorCode::INVALID_CONFIG => Err(result.error_message.expect("it says why").to_string()),
        code => panic!("{code:?}"),
    }
}

/// A node whose topic `t` has these settings, and three records of this age.
fn aged(of_brokers: Options<'_>, of_topic: Options<'_>, days: u64) -> Cluster {
    let mut cluster = Cluster::with_topic(1);
    cluster.fill(0, -1, 0..3);
    of_brokers.iter().for_each(|(name, value)| cluster.configure(None, name, value));
    of_topic.iter().for_each(|(name, value)| cluster.configure(Some("t"), name, value));
    cluster.pass_days(days);
    cluster
}

#[test]
fn a_reset_that_would_delete_records_is_refused_with_the_name_of_its_setting() {
    let forever = ("retention.ms", "-1");
    let hold = ("hutong.retention.hold", "true");
    let compact = ("log.cleanup.policy", "compact");
    let cases: [(Options<'_>, Options<'_>, On<'_>, &str); 8] = [
        (&[], &[forever, ("segment.ms", "1000")], TOPIC, "retention.ms=-1"),
        (&[], &[("cleanup.policy", "")], TOPIC, "cleanup.policy="),
        (&[], &[("hutong.retention.queues", "wait")], TOPIC, "hutong.retention.queues=wait"),
        (&[], &[("hutong.delay.ms", "432000000")], TOPIC, "hutong.delay.ms=432000000"),
        (
            &[("log.retention.ms", "-1"), compact],
            &[("cleanup.policy", "delete")],
            TOPIC,
            "cleanup.policy=delete",
        ),
        (
            &[compact],
            &[("min.compaction.lag.ms", "864000000")],
            TOPIC,
            "min.compaction.lag.ms=864000000",
        ),
        (&[("log.retention.ms", "-1")], &[], On::Cluster, "log.retention.ms=-1"),
        (&[hold, ("num.partitions", "2")], &[], On::Cluster, "hutong.retention.hold=true"),
    ];
    for (of_brokers, of_topic, on, named) in cases {
        let cluster = &mut aged(of_brokers, of_topic, 8);
        let why = reset_at(cluster, 0, on).expect_err(named);
        assert!(why.starts_with(&format!("AlterConfigs resets {named}, which")), "{why}");
        assert!(why.contains("delete stored records of topic t: add the value"), "{why}");
        cluster.run_ms(11_000);
        assert_eq!(cluster.fetch(0, "t", 0), Outcome::At(3), "{named}");
    }
}

#[test]
fn a_reset_to_a_limit_of_size_is_refused_if_a_partition_is_larger() {
    for (limit, is_refused) in [("100000000", false), ("1", true)] {
        let mut cluster = Cluster::with_topic(1);
        cluster.configure(Some("t"), "retention.bytes", "-1");
        cluster.configure(None, "log.retention.bytes", limit);
        cluster.fill_with(0, -1, &[7; 100_000], 0..30);
        assert_eq!(reset_at(&mut cluster, 0, TOPIC).is_err(), is_refused);
    }
}

#[test]
fn a_reset_never_ends_compaction() {
    let mut cluster = Cluster::with_topic(1);
    cluster.configure(Some("t"), "cleanup.policy", "compact");
    let why = reset_at(&mut cluster, 0, TOPIC).unwrap_err();
    assert!(why.contains("cleanup.policy=compact") && why.contains("end the compaction"), "{why}");
    // The default policy only matters if a topic has none of its own.
    cluster.configure(None, "log.cleanup.policy", "compact");
    assert_eq!(reset_at(&mut cluster, 0, TOPIC), Ok(()));
    assert!(reset_at(&mut cluster, 0, On::Cluster).unwrap_err().contains("compaction of topic t"));
    assert_eq!(replace_at(&mut cluster, 0, TOPIC, "cleanup.policy", "delete"), Ok(()));
    assert_eq!(reset_at(&mut cluster, 0, On::Cluster), Ok(()));
}

#[test]
fn other_resets_work_as_in_kafka() {
    let forever = [("retention.ms", "-1")];
    let mut empty = Cluster::with_topic(1);
    empty.configure(Some("t"), "retention.ms", "-1");
    let shorter = aged(&[], &[("retention.ms", "500000000")], 3);
    for mut cluster in [empty, aged(&[], &forever, 6), shorter] {
        assert_eq!(reset_at(&mut cluster, 0, TOPIC), Ok(()));
        assert_eq!(described(&mut cluster, TOPIC, "retention.ms").0, "604800000");
    }
    // A value that the request names is obeyed.
    let cluster = &mut aged(&[], &forever, 8);
    assert_eq!(replace_at(cluster, 0, TOPIC, "retention.ms", "1000"), Ok(()));
    cluster.run_ms(11_000);
    assert_eq!(cluster.fetch(0, "t", 0), Outcome::Error(ErrorCode::OFFSET_OUT_OF_RANGE));
}

/// Checks that a node or shard refuses the reset of a topic once its only record is old, although
/// the partition lies elsewhere. Returns where it lies.
fn refuses_from_afar(cluster: &mut Cluster, replicas: i16) -> usize {
    let creation = create_topic("t", 1, replicas, &[("retention.ms", "-1")]);
    assert_eq!(cluster.call(0, 7, &creation).topics[0].error_code, 0);
    cluster.run_ms(2000);
    let holder = cluster.leader_of(("t", 0));
    let other = (holder + 1) % cluster.node_count();
    assert_eq!(cluster.produce(holder, "t", -1), Outcome::At(0));
    let trial = replace(TOPIC, "segment.ms", "1000").with_validate_only(true);
    assert_eq!(cluster.call(other, 2, &trial).responses[0].error_code, 0);
    cluster.pass_days(8);
    cluster.run_ms(3000);
    assert!(reset_at(cluster, other, TOPIC).unwrap_err().contains("would delete stored records"));
    holder
}

#[test]
fn the_records_on_another_shard_are_looked_at() {
    let cluster = &mut Cluster::boot_shards(2, |_| {});
    cluster.run_ms(100);
    refuses_from_afar(cluster, -1);
}

#[test]
fn the_records_on_another_node_are_looked_at_and_its_silence_allows_nothing() {
    let cluster = &mut Cluster::start(3);
    cluster.change(0, Change::AddGroups { count: 3, copies: 1 }).expect("they are added");
    let holder = refuses_from_afar(cluster, 1);
    cluster.kill(holder);
    cluster.run_ms(3000);
    let why = reset_at(cluster, (holder + 1) % 3, TOPIC).unwrap_err();
    assert!(why.contains("no replica tells whether"), "{why}");
}
