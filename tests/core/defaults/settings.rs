//! Tests of what `acks=1` means, and of where the settings of the cluster come from.

mod resets;

use hutong_core::metadata::{Catalog, Command};
use hutong_core::shard::ShardConfig;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::admin::{On, replace, set, settings};
use hutong_testkit::{Cluster, Outcome};

const RETENTION: &str = "log.retention.ms";
const TIMEOUT: &str = "transaction.max.timeout.ms";
const SECONDS: &str = "5000";
const DAY: &str = "86400000";
const WEEK: &str = "604800000";
const MONTH: &str = "2592000000";

/// Kafka's numbers for where a value comes from.
const COMMAND: i8 = 3;
const START: i8 = 4;
const DEFAULT: i8 = 5;

type Options<'a> = &'a [(&'a str, &'a str)];

fn give(config: &mut ShardConfig, options: Options<'_>) {
    config.first_settings =
        options.iter().map(|&(name, value)| (name.into(), value.into())).collect();
}

/// Starts nodes with the topic `t`, all with the same options.
fn started(count: usize, level: FeatureLevel, options: Options<'_>) -> Cluster {
    Cluster::with_topic_and(count, |_, config| {
        (config.formed_level, config.marked_level) = (level, level);
        give(config, options);
    })
}

fn restart(cluster: &mut Cluster, node: usize, options: Options<'_>) {
    cluster.kill(node);
    cluster.reconfigure(node, |config| give(config, options));
    cluster.restart(node);
    cluster.run_ms(4000);
}

/// The value of a setting and its source, as node 0 describes them.
fn described(cluster: &mut Cluster, on: On<'_>, name: &str) -> (String, i8) {
    let all = cluster.call(0, 4, &settings(on)).results.remove(0).configs;
    let setting = all.into_iter().find(|setting| *setting.name == *name).expect("it is listed");
    (setting.value.expect("it has a value").to_string(), setting.config_source)
}

#[track_caller]
fn assert_has(cluster: &mut Cluster, name: &str, value: &str, source: i8) {
    assert_eq!(described(cluster, On::Cluster, name), (value.to_owned(), source));
    let mut bytes = Vec::new();
    cluster.catalog().encode(&mut bytes);
    assert_eq!(&Catalog::decode(&bytes).unwrap(), cluster.catalog());
}

fn unset(cluster: &mut Cluster, name: &str) {
    let mut request = set(On::Cluster, name, "");
    request.resources[0].configs[0].config_operation = 1;
    assert_eq!(cluster.call(0, 1, &request).responses[0].error_code, 0);
}

#[test]
fn acks_one_waits_for_the_disks_of_a_majority_unless_the_topic_asks_for_less() {
    for level in [FeatureLevel::FLOOR, FeatureLevel::NEWEST] {
        let cluster = &mut started(3, level, &[]);
        let leader = cluster.leader();
        let stall = |cluster: &mut Cluster, stalls| {
            (1..3).for_each(|next| cluster.stall_disk((leader + next) % 3, stalls));
            cluster.run_ms(50);
        };
        stall(cluster, true);
        assert_eq!(cluster.produce(leader, "t", 3), Outcome::At(0));
        assert_eq!(cluster.produce(leader, "t", 1), Outcome::Nothing);
        stall(cluster, false);
        assert_eq!(cluster.late_answers(), [Outcome::At(1)]);
        cluster.configure(Some("t"), "hutong.acks.one", "flushed");
        stall(cluster, true);
        assert_eq!(cluster.produce(leader, "t", 1), Outcome::At(2));
    }
}

#[test]
fn a_longer_retention_counts_after_a_restart_at_either_level() {
    for level in [FeatureLevel::FLOOR, FeatureLevel::NEWEST] {
        let cluster = &mut started(1, level, &[(RETENTION, SECONDS)]);
        cluster.fill(0, -1, 0..3);
        restart(cluster, 0, &[(RETENTION, MONTH)]);
        cluster.pass_days(20);
        cluster.run_ms(11_000);
        assert_eq!(cluster.fetch(0, "t", 0), Outcome::At(3));
        cluster.assert_said(0, "change log.retention.ms from 5000 to 2592000000");
    }
}

#[test]
fn a_shorter_retention_counts_once_all_nodes_have_it() {
    let cluster = &mut started(3, FeatureLevel::NEWEST, &[(RETENTION, MONTH)]);
    cluster.fill(cluster.leader(), -1, 0..3);
    restart(cluster, 0, &[(RETENTION, SECONDS)]);
    cluster.assert_said(0, "start node 1 and node 2 with that value");
    // A node that is down may still want its records.
    cluster.kill(2);
    restart(cluster, 1, &[(RETENTION, SECONDS)]);
    cluster.run_ms(11_000);
    assert_has(cluster, RETENTION, MONTH, START);
    assert_eq!(described(cluster, On::Topic("t"), "retention.ms"), (MONTH.into(), START));
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(3));
    // Without the option, it stands for the present value.
    cluster.reconfigure(2, |config| give(config, &[]));
    cluster.restart(2);
    cluster.run_ms(4000);
    assert_has(cluster, RETENTION, MONTH, START);
    restart(cluster, 2, &[(RETENTION, SECONDS)]);
    cluster.run_ms(11_000);
    let gone = Outcome::Error(ErrorCode::OFFSET_OUT_OF_RANGE);
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), gone);
    restart(cluster, 1, &[(RETENTION, DAY)]);
    assert_has(cluster, RETENTION, DAY, START);
}

#[test]
fn one_node_of_many_does_not_shorten_the_default_unless_the_cluster_is_new() {
    let cluster = &mut started(3, FeatureLevel::NEWEST, &[]);
    restart(cluster, 1, &[(RETENTION, SECONDS), (TIMEOUT, DAY)]);
    assert_has(cluster, RETENTION, WEEK, DEFAULT);
    assert_has(cluster, TIMEOUT, DAY, START);
    let cluster = &mut Cluster::with_topic_and(3, |node, config| {
        give(config, if node == 1 { &[(RETENTION, DAY)] } else { &[] });
    });
    restart(cluster, 2, &[(TIMEOUT, DAY)]);
    assert_has(cluster, RETENTION, DAY, START);
}

#[test]
fn a_command_wins_until_its_value_is_unset() {
    let cluster = &mut started(1, FeatureLevel::NEWEST, &[(RETENTION, WEEK)]);
    cluster.configure(None, RETENTION, DAY);
    restart(cluster, 0, &[(RETENTION, MONTH)]);
    assert_has(cluster, RETENTION, DAY, COMMAND);
    cluster.assert_said(0, "since a command has set it");
    unset(cluster, RETENTION);
    assert_has(cluster, RETENTION, MONTH, START);
    let reset = cluster.call(0, 2, &replace(On::Cluster, "num.partitions", "2"));
    assert_eq!(reset.responses[0].error_code, 0);
    assert_has(cluster, RETENTION, MONTH, START);
}

#[test]
fn a_removed_option_gives_way_to_the_default_unless_that_keeps_less() {
    let options = [(RETENTION, MONTH), ("log.retention.bytes", "1000"), (TIMEOUT, DAY)];
    let cluster = &mut started(1, FeatureLevel::NEWEST, &options);
    restart(cluster, 0, &[]);
    assert_has(cluster, "log.retention.bytes", "-1", DEFAULT);
    assert_has(cluster, TIMEOUT, "900000", DEFAULT);
    assert_has(cluster, RETENTION, MONTH, START);
    cluster.assert_said(0, "though no node is started with it any more");
    unset(cluster, RETENTION);
    assert_has(cluster, RETENTION, WEEK, DEFAULT);
}

#[test]
fn while_nodes_disagree_no_policy_deletes_no_deadline_is_delayed_and_other_values_stay() {
    const POLICY: &str = "log.cleanup.policy";
    const DEADLINE: &str = "log.cleaner.max.compaction.lag.ms";
    let old = [(POLICY, "delete"), (DEADLINE, DAY), (TIMEOUT, DAY)];
    let new = [(POLICY, "compact"), (DEADLINE, WEEK), (TIMEOUT, WEEK)];
    let cluster = &mut started(3, FeatureLevel::NEWEST, &old);
    restart(cluster, 0, &new);
    for (name, value) in [(POLICY, ""), (DEADLINE, DAY), (TIMEOUT, DAY)] {
        assert_has(cluster, name, value, START);
    }
    (1..3).for_each(|node| restart(cluster, node, &new));
    new.iter().for_each(|(name, value)| assert_has(cluster, name, value, START));
}

#[test]
fn an_option_that_contradicts_a_command_does_not_keep_the_others_from_counting() {
    const SESSION: &str = "group.consumer.session.timeout.ms";
    for level in [FeatureLevel::FLOOR, FeatureLevel::NEWEST] {
        let cluster = &mut started(1, level, &[]);
        cluster.configure(None, "group.consumer.heartbeat.interval.ms", "20000");
        restart(cluster, 0, &[(SESSION, "10000"), (RETENTION, MONTH)]);
        assert_eq!(described(cluster, On::Cluster, RETENTION).0, MONTH);
        assert_has(cluster, SESSION, "45000", DEFAULT);
        cluster.assert_said(0, "though this node was started with 10000");
    }
}

#[test]
fn the_options_of_an_added_node_count_and_those_of_a_removed_one_do_not() {
    let cluster = &mut started(3, FeatureLevel::NEWEST, &[(RETENTION, DAY)]);
    let node = NodeId(3);
    cluster.change(0, Change::Add { node, host: "3".into(), port: 9092 }).expect("it is added");
    cluster.join(3);
    cluster.run_ms(3000);
    assert_has(cluster, RETENTION, DAY, START);
    restart(cluster, 3, &[(RETENTION, MONTH), (TIMEOUT, DAY)]);
    assert_has(cluster, RETENTION, MONTH, START);
    cluster.change(0, Change::Remove { node }).expect("it is removed");
    cluster.run_ms(3000);
    assert_has(cluster, RETENTION, DAY, START);
    // No other node has said anything of this setting.
    assert_has(cluster, TIMEOUT, DAY, START);
}

#[test]
fn a_value_of_unknown_origin_only_gives_way_to_an_option_that_keeps_more() {
    const BYTES: &str = "log.retention.bytes";
    let old = [(RETENTION, MONTH), (BYTES, "1000"), (TIMEOUT, DAY)];
    let cluster = &mut started(1, FeatureLevel::FLOOR, &[]);
    old.iter().for_each(|(name, value)| cluster.configure(None, name, value));
    // The next start replays these commands at level 5, which stores no origins.
    cluster.kill(0);
    cluster.reconfigure(0, |config| {
        config.formed_level = FeatureLevel(5);
        config.marked_level = FeatureLevel(5);
    });
    restart(cluster, 0, &[(RETENTION, DAY), (BYTES, "2000"), (TIMEOUT, WEEK)]);
    cluster.assert_said(0, "has risen from level 5");
    cluster.assert_said(0, "keeps log.retention.ms=2592000000, though");
    assert_has(cluster, BYTES, "2000", START);
    assert_has(cluster, RETENTION, MONTH, COMMAND);
    assert_has(cluster, TIMEOUT, DAY, COMMAND);
    assert_eq!(cluster.said(0, "since a command may have set it"), 2);
    unset(cluster, RETENTION);
    assert_has(cluster, RETENTION, DAY, START);
}

#[test]
fn no_shard_deletes_by_the_old_retention_before_the_catalog_has_the_new_one() {
    let cluster = &mut Cluster::boot_shards(2, |config| give(config, &[(RETENTION, SECONDS)]));
    cluster.run_ms(100);
    for topic in ["t", "u"] {
        cluster.create_topic_at(0, topic, 1);
    }
    let on_second = |topic: &&'static str| cluster.group_of((*topic, 0)).0 == 1;
    let topic = ["t", "u"].into_iter().find(on_second).expect("each group has a topic");
    assert_eq!(cluster.produce(1, topic, -1), Outcome::At(0));
    (0..2).for_each(|shard| cluster.kill(shard));
    for shard in 0..2 {
        cluster.reconfigure(shard, |config| give(config, &[(RETENTION, MONTH)]));
        cluster.restart(shard);
    }
    // The catalog's disk stands still from the moment at which the second shard gets the catalog.
    while cluster.shard(1).is_some_and(|shard| shard.catalog().version == 0) {
        cluster.run_ms(1);
    }
    cluster.stall_disk(0, true);
    cluster.run_ms(25_000);
    assert_eq!(cluster.catalog().broker_config().raw[RETENTION], SECONDS);
    assert_eq!(cluster.fetch(1, topic, 0), Outcome::At(1));
    cluster.stall_disk(0, false);
    cluster.run_ms(11_000);
    assert_eq!(cluster.fetch(1, topic, 0), Outcome::At(1));
}

#[test]
fn the_options_of_nodes_that_restore_a_backup_delete_nothing_that_it_keeps() {
    let cluster = started(1, FeatureLevel::NEWEST, &[(RETENTION, MONTH), (TIMEOUT, DAY)]);
    let mut catalog = cluster.catalog().clone();
    catalog.forget_options();
    let options = [(RETENTION, SECONDS), (TIMEOUT, WEEK)];
    let options = options.map(|(name, value)| (name.into(), value.into())).into();
    catalog.apply(&Command::NoteOptions { node: NodeId(0), options }).unwrap();
    let values = &catalog.broker_config().raw;
    assert_eq!([&values[RETENTION], &values[TIMEOUT]], [MONTH, WEEK]);
}
