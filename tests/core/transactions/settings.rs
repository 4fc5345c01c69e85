//! The settings of transactions, the feature `transaction.version`, and the level that they need.

use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{
    AlterConfigsRequest, DescribeConfigsRequest, UpdateFeaturesRequest,
};

use hutong_core::metadata::Catalog;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::requests::{api_versions, text};
use hutong_testkit::transactions::{FAR, Layout, Producer, Protocol};
use hutong_testkit::{Cluster, unless};

const VERSION: &str = "transaction.version";
const TIMEOUT_MAX: &str = "transaction.max.timeout.ms";
const EXPIRATION: &str = "transactional.id.expiration.ms";
const UPGRADE: i8 = 1;
const DOWNGRADE: i8 = 2;
const BROKER: i8 = 4;
const REFUSED: Result<(), ErrorCode> = Err(ErrorCode::INVALID_UPDATE_VERSION);
/// The epoch of the features begins at the level.
const FIRST_EPOCH: i64 = FeatureLevel::NEWEST.0 as i64;

/// The `transaction.version` and the epoch of the features, on which all nodes must agree.
fn told(cluster: &mut Cluster) -> (i16, i64) {
    cluster.run_ms(500);
    let request = api_versions(4);
    let answer = cluster.call(0, 4, &request);
    (1..cluster.node_count()).for_each(|node| assert_eq!(cluster.call(node, 4, &request), answer));
    let feature = answer.finalized_features.iter().find(|it| it.name.as_str() == VERSION);
    (feature.map_or(0, |it| it.max_version_level), answer.finalized_features_epoch)
}

fn updates(all: &[(&str, i8, i16)]) -> UpdateFeaturesRequest {
    let all = all.iter().map(|(name, way, to)| {
        FeatureUpdateKey::default()
            .with_feature(text(name))
            .with_upgrade_type(*way)
            .with_max_version_level(*to)
    });
    UpdateFeaturesRequest::default().with_feature_updates(all.collect())
}

fn update(cluster: &mut Cluster, all: &[(&str, i8, i16)]) -> Result<(), ErrorCode> {
    unless(cluster.call(1, 2, &updates(all)).error_code, ())
}

fn described(cluster: &mut Cluster, name: &str) -> Option<i64> {
    let resource = DescribeConfigsResource::default().with_resource_type(BROKER);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let configs = cluster.call(0, 4, &request).results.remove(0).configs;
    configs.into_iter().find(|it| it.name.as_str() == name)?.value?.parse().ok()
}

#[test]
fn the_longest_time_out_can_be_raised() {
    let cluster = &mut Layout::Shards.start();
    let mut producer = Producer { timeout_ms: 3_600_000, ..Producer::new("sink", Protocol::V1) };
    assert_eq!(described(cluster, TIMEOUT_MAX), Some(900_000));
    assert_eq!(producer.try_init(cluster), Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT));
    assert_eq!(cluster.set(None, TIMEOUT_MAX, "0"), Err(ErrorCode::INVALID_CONFIG));
    cluster.set(None, TIMEOUT_MAX, "3600000").unwrap();
    cluster.restart_all();
    assert_eq!(described(cluster, TIMEOUT_MAX), Some(3_600_000));
    assert_eq!(producer.try_init(cluster), Ok(()));
}

#[test]
fn an_unused_id_is_kept_for_as_long_as_the_setting_says() {
    let cluster = &mut Layout::OneGroup.start();
    let id_of_next_day = |cluster: &mut Cluster| {
        cluster.pass_days(1);
        cluster.run_ms(2000);
        Producer::start(cluster, Protocol::V2).id
    };
    let first = id_of_next_day(cluster);
    assert_eq!(id_of_next_day(cluster), first);
    cluster.set(None, EXPIRATION, "3600000").unwrap();
    assert_ne!(id_of_next_day(cluster), first);
}

#[test]
fn settings_of_kafkas_transaction_log_are_taken_without_effect() {
    let cluster = &mut Layout::OneGroup.start();
    cluster.set(None, "transaction.state.log.min.isr", "2").unwrap();
    assert_eq!(cluster.said(0, "transaction.state.log.min.isr, which is taken for compat"), 1);
}

#[test]
fn the_version_goes_both_ways_while_a_transaction_is_open() {
    let cluster = &mut Layout::Nodes.start();
    let mut producer = Producer::start(cluster, Protocol::V2);
    producer.send(cluster, FAR, "a");
    let dry_run = updates(&[(VERSION, DOWNGRADE, 1)]).with_validate_only(true);
    assert_eq!(cluster.call(0, 2, &dry_run).error_code, 0);
    for (way, to) in [(UPGRADE, 1), (UPGRADE, 3), (DOWNGRADE, 0)] {
        assert_eq!(update(cluster, &[(VERSION, way, to)]), REFUSED);
    }
    assert_eq!(update(cluster, &[(VERSION, DOWNGRADE, 1), ("none", UPGRADE, 1)]), REFUSED);
    assert_eq!(told(cluster), (2, FIRST_EPOCH));
    update(cluster, &[(VERSION, DOWNGRADE, 1)]).unwrap();
    assert_eq!(told(cluster), (1, FIRST_EPOCH + 1));
    producer.commit(cluster);
    assert_eq!(cluster.committed(FAR), ["a"]);
    update(cluster, &[(VERSION, UPGRADE, 2)]).unwrap();
    assert_eq!(told(cluster), (2, FIRST_EPOCH + 2));
}

#[test]
fn the_version_outlasts_a_reset_of_all_settings_and_a_restart() {
    let cluster = &mut Layout::Shards.start();
    update(cluster, &[(VERSION, DOWNGRADE, 1)]).unwrap();
    let brokers = AlterConfigsResource::default().with_resource_type(BROKER);
    let reset = AlterConfigsRequest::default().with_resources(vec![brokers]);
    assert_eq!(cluster.call(0, 2, &reset).responses[0].error_code, 0);
    // A snapshot has another form once it has settings of ACLs.
    for (name, value) in [(TIMEOUT_MAX, "1"), ("super.users", "User:a")] {
        cluster.set(None, name, value).unwrap();
        let mut snapshot = Vec::new();
        cluster.catalog().encode(&mut snapshot);
        assert_eq!(Catalog::decode(&snapshot).as_ref(), Ok(cluster.catalog()));
    }
    cluster.restart_all();
    assert_eq!(told(cluster), (1, FIRST_EPOCH + 1));
}
