//! Tests the answers of a shard to admin clients, through its inputs and outputs.

mod common;
#[path = "admin/compacted.rs"]
mod compacted;

use kafka_protocol::messages::alter_configs_request::{self as alter, AlterableConfig};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::incremental_alter_configs_request as incremental;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes};

use common::{Broker, DISK, request_frame};
use hutong::kafka::error_code::ErrorCode;
use hutong::model::ids::ShardId;
use hutong::model::release::FeatureLevel;
use hutong::shard::input::Input;
use hutong::shard::message::ShardMessage;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

const SET: i8 = 0;
const DELETE: i8 = 1;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn topic(name: &str) -> TopicName {
    TopicName(text(name))
}

fn ask<R: Request>(broker: &mut Broker, version: i16, request: &R) -> R::Response {
    let connection = broker.connect();
    let answer = broker.ask(connection, request_frame(R::KEY, version, request));
    let mut answer = answer.expect("an answer").split_off(4);
    ResponseHeader::decode(&mut answer, R::Response::header_version(version)).unwrap();
    R::Response::decode(&mut answer, version).expect("a response")
}

fn new_topic(name: &str, replication_factor: i16) -> CreatableTopic {
    CreatableTopic::default()
        .with_name(topic(name))
        .with_num_partitions(1)
        .with_replication_factor(replication_factor)
}

fn create(broker: &mut Broker, topics: Vec<CreatableTopic>) -> Vec<CreatableTopicResult> {
    let request = CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(1000);
    ask(broker, 7, &request).topics
}

/// Changes one setting, and returns the error code.
fn change(
    broker: &mut Broker,
    (kind, name): (i8, &str),
    operation: i8,
    setting: &str,
    value: &str,
) -> ErrorCode {
    let value = (operation != DELETE).then(|| text(value));
    let config = incremental::AlterableConfig::default()
        .with_name(text(setting))
        .with_config_operation(operation)
        .with_value(value);
    let resource = incremental::AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    ErrorCode(ask(broker, 1, &request).responses[0].error_code)
}

fn describe(broker: &mut Broker, kind: i8, name: &str) -> DescribeConfigsResult {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource])
        .with_include_synonyms(true);
    ask(broker, 4, &request).results.remove(0)
}

/// The value of a setting and the ones that it overrides, each with its source.
fn synonyms(described: &DescribeConfigsResult, name: &str) -> Vec<(i8, String)> {
    let config = described.configs.iter().find(|config| config.name == *name);
    let synonyms = &config.unwrap_or_else(|| panic!("{name} is not described")).synonyms;
    synonyms.iter().map(|it| (it.source, it.value.as_deref().unwrap().to_owned())).collect()
}

#[test]
fn what_is_named_twice_is_refused_once_and_the_rest_is_done() {
    let mut broker = Broker::start();
    let broker = &mut broker;
    let invalid = ErrorCode::INVALID_REQUEST.code();

    let created = create(broker, ["twice", "once", "twice"].map(|name| new_topic(name, 1)).into());
    let codes: Vec<_> = created.iter().map(|it| (it.name.as_str(), it.error_code)).collect();
    assert_eq!(codes, [("twice", invalid), ("once", 0)]);

    let grow = ["once", "other", "once"].map(|name| {
        CreatePartitionsTopic::default().with_name(topic(name)).with_count(2).with_assignments(None)
    });
    let request = CreatePartitionsRequest::default().with_topics(grow.into()).with_timeout_ms(1000);
    let codes: Vec<_> = ask(broker, 3, &request).results.iter().map(|it| it.error_code).collect();
    assert_eq!(codes, [invalid, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.code()]);

    let partition = |index| DeleteRecordsPartition::default().with_partition_index(index);
    let records = [[partition(0), partition(1)], [partition(0), partition(2)]].map(|partitions| {
        DeleteRecordsTopic::default().with_name(topic("once")).with_partitions(partitions.into())
    });
    let request = DeleteRecordsRequest::default().with_topics(records.into()).with_timeout_ms(1000);
    let topics = ask(broker, 2, &request).topics;
    let partitions = topics[0].partitions.iter().map(|it| (it.partition_index, it.error_code));
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.code();
    assert_eq!(topics.len(), 1);
    assert_eq!(partitions.collect::<Vec<_>>(), [(0, invalid), (1, unknown), (2, unknown)]);

    let resource = alter::AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text("once"));
    let request = AlterConfigsRequest::default().with_resources(vec![resource.clone(), resource]);
    let codes: Vec<_> = ask(broker, 2, &request).responses.iter().map(|it| it.error_code).collect();
    assert_eq!(codes, [invalid]);

    let resource = incremental::AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text("once"));
    let resources = vec![resource.clone(), resource];
    let request = IncrementalAlterConfigsRequest::default().with_resources(resources);
    let codes: Vec<_> = ask(broker, 1, &request).responses.iter().map(|it| it.error_code).collect();
    assert_eq!(codes, [invalid]);

    // As in Kafka, a group may be named twice.
    let names = ["g", "h", "g"].map(|name| GroupId(text(name)));
    let request = DeleteGroupsRequest::default().with_groups_names(names.into());
    let codes: Vec<_> = ask(broker, 2, &request).results.iter().map(|it| it.error_code).collect();
    assert_eq!(codes, [ErrorCode::GROUP_ID_NOT_FOUND.code(); 2]);

    // The topic is named twice: by its name and by its id.
    let id = uuid::Uuid::from_bytes(broker.topic_id("once"));
    let states = [
        DeleteTopicState::default().with_name(Some(topic("once"))),
        DeleteTopicState::default().with_topic_id(id),
    ];
    let request = DeleteTopicsRequest::default().with_topics(states.into()).with_timeout_ms(1000);
    let deleted = ask(broker, 6, &request).responses;
    assert_eq!(deleted.iter().map(|it| it.error_code).collect::<Vec<_>>(), [invalid]);
    assert_eq!(describe(broker, TOPIC, "once").error_code, 0, "it is still there");
}

#[test]
fn a_time_out_of_nothing_leaves_time_for_what_is_done_here() {
    let mut broker = Broker::start();
    broker.create_topic("t", 1);
    let partition = DeleteRecordsPartition::default().with_offset(0);
    let wanted =
        DeleteRecordsTopic::default().with_name(topic("t")).with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default().with_topics(vec![wanted]).with_timeout_ms(0);
    let partition = ask(&mut broker, 2, &request).topics.remove(0).partitions.remove(0);
    assert_eq!((partition.error_code, partition.low_watermark), (0, 0));
}

#[test]
fn a_topic_may_have_as_many_copies_as_metadata_names_brokers() {
    let mut broker = Broker::start_of(2);
    let connection = broker.connect();
    let request = CreateTopicsRequest::default()
        .with_topics(vec![new_topic("t", 2), new_topic("u", 3)])
        .with_timeout_ms(1000);
    let frame = request_frame(CreateTopicsRequest::KEY, 7, &request);
    broker.shard.handle(broker.now, Input::Frames { connection, frames: frame.into() });
    broker.run_until_idle();
    // The other shard has applied the catalog's command.
    let message = ShardMessage::Acknowledged { version: 1 };
    broker.shard.handle(broker.now, Input::FromShard { from: ShardId(1), message });
    let mut answer = broker.wait_for(connection, 0).expect("an answer").split_off(9);
    let topics = CreateTopicsResponse::decode(&mut answer, 7).unwrap().topics;
    assert_eq!((topics[0].error_code, topics[0].replication_factor), (0, 1));
    assert_eq!(topics[1].error_code, ErrorCode::INVALID_REPLICATION_FACTOR.code());
}

#[test]
fn settings_that_mean_nothing_here_are_in_nobodys_way() {
    for level in [FeatureLevel::FIRST, FeatureLevel::NEWEST] {
        let mut broker = Broker::start_at(level);
        let broker = &mut broker;
        let configs =
            [("compression.type", "lz4"), ("local.retention.ms", "5"), ("retention.ms", "6")];
        let configs = configs.map(|(name, value)| {
            CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
        });
        let created = create(broker, vec![new_topic("t", 1).with_configs(configs.into())]);
        assert_eq!(created[0].error_code, 0, "{:?}", created[0].error_message);
        let t = (TOPIC, "t");
        assert_eq!(change(broker, t, SET, "compression.gzip.level", "9"), ErrorCode::NONE);
        assert_eq!(change(broker, t, DELETE, "no.such.setting", ""), ErrorCode::NONE);
        assert_eq!(change(broker, t, SET, "no.such.setting", "1"), ErrorCode::INVALID_CONFIG);

        let described = describe(broker, TOPIC, "t");
        let (set, default) = (1, 5);
        let week = "604800000".to_owned();
        assert_eq!(synonyms(&described, "retention.ms"), [(set, "6".to_owned()), (default, week)]);
        // An earlier release would refuse a catalog with these settings.
        let kept = |value: &str| (level > FeatureLevel::FIRST).then(|| (set, value.to_owned()));
        for (name, value, by_default) in
            [("compression.type", "lz4", "producer"), ("compression.gzip.level", "9", "-1")]
        {
            let expected: Vec<_> =
                kept(value).into_iter().chain([(default, by_default.to_owned())]).collect();
            assert_eq!(synonyms(&described, name), expected, "level {level}");
        }
    }
}

/// A node that only supports level 2 would refuse a command with one of these settings.
#[test]
fn settings_without_effect_are_checked_at_every_level_and_shown_from_the_third_on() {
    let settings = [
        ((TOPIC, "t"), "max.decompressed.message.bytes", "1048576", "0"),
        ((TOPIC, "t"), "remote.copy.lag.ms", "-1", "-2"),
        ((TOPIC, "t"), "remote.copy.lag.bytes", "0", "-2"),
        ((TOPIC, "t"), "errors.deadletterqueue.group.enable", "true", "yes"),
        ((BROKER, ""), "log.remote.copy.lag.ms", "5", "-2"),
        ((BROKER, ""), "num.io.threads", "16", "0"),
        ((BROKER, ""), "compression.type", "zstd", "lzma"),
        ((BROKER, "0"), "leader.replication.throttled.rate", "1000", "fast"),
    ];
    for level in [FeatureLevel::FIRST, FeatureLevel(2), FeatureLevel(3)] {
        let broker = &mut Broker::start_at(level);
        create(broker, vec![new_topic("t", 1)]);
        for (of, name, value, wrong) in settings {
            let before = describe(broker, of.0, of.1);
            assert_eq!(before.configs.iter().any(|it| it.name == *name), of.0 == TOPIC, "{name}");
            assert_eq!(change(broker, of, SET, name, wrong), ErrorCode::INVALID_CONFIG, "{name}");
            assert_eq!(change(broker, of, SET, name, value), ErrorCode::NONE, "{name}");
            let after = describe(broker, of.0, of.1);
            if level < FeatureLevel(3) {
                assert_eq!(after, before);
            } else if of.0 == TOPIC {
                assert_eq!(synonyms(&after, name)[0], (1, value.to_owned()));
            } else {
                assert_eq!(synonyms(&after, name), [(3, value.to_owned())]);
            }
            assert_eq!(change(broker, of, DELETE, name, ""), ErrorCode::NONE, "{name}");
            assert_eq!(describe(broker, of.0, of.1), before);
        }
        // This one has an effect from level 2 on, and a row without effect for level 1.
        assert_eq!(change(broker, (BROKER, ""), SET, "log.roll.ms", "7"), ErrorCode::NONE);
        let told = describe(broker, BROKER, "").configs;
        let rolls = told.iter().filter(|it| it.name == *"log.roll.ms").count();
        assert_eq!(rolls, usize::from(level > FeatureLevel::FIRST));
    }
}

#[test]
fn a_setting_whose_value_is_null_is_refused() {
    let broker = &mut Broker::start();
    let null = CreatableTopicConfig::default().with_name(text("retention.ms")).with_value(None);
    let created =
        create(broker, vec![new_topic("null", 1).with_configs(vec![null]), new_topic("t", 1)]);
    let codes: Vec<_> = created.iter().map(|it| ErrorCode(it.error_code)).collect();
    assert_eq!(codes, [ErrorCode::INVALID_CONFIG, ErrorCode::NONE]);
    assert!(created[0].error_message.as_ref().unwrap().contains("retention.ms"));
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.code();
    assert_eq!(describe(broker, TOPIC, "null").error_code, unknown);

    assert_eq!(change(broker, (TOPIC, "t"), SET, "retention.ms", "-1"), ErrorCode::NONE);
    let null = AlterableConfig::default().with_name(text("retention.ms")).with_value(None);
    let resource = alter::AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text("t"))
        .with_configs(vec![null]);
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    let code = ask(broker, 2, &request).responses[0].error_code;
    assert_eq!(ErrorCode(code), ErrorCode::INVALID_REQUEST);
    assert_eq!(synonyms(&describe(broker, TOPIC, "t"), "retention.ms")[0].1, "-1");
}

#[test]
fn no_client_creates_a_topic_with_the_name_of_an_internal_one() {
    let broker = &mut Broker::start();
    let reserved =
        ["__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata"];
    for name in reserved {
        let created = create(broker, vec![new_topic(name, 1)]);
        assert_eq!(ErrorCode(created[0].error_code), ErrorCode::INVALID_REQUEST, "{name}");
        let wanted = MetadataRequestTopic::default().with_name(Some(topic(name)));
        let request = MetadataRequest::default().with_topics(Some(vec![wanted]));
        let told = ask(broker, 12, &request.with_allow_auto_topic_creation(true));
        assert_eq!(ErrorCode(told.topics[0].error_code), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
    assert_eq!(create(broker, vec![new_topic("__debezium-heartbeat", 1)])[0].error_code, 0);
    assert_eq!(ask(broker, 12, &MetadataRequest::default().with_topics(None)).topics.len(), 1);
}

#[test]
fn what_is_set_for_all_topics_counts_for_those_that_set_nothing() {
    let mut broker = Broker::start_at(FeatureLevel::FIRST);
    let refused = change(&mut broker, (BROKER, ""), SET, "log.retention.ms", "5");
    assert_eq!(refused, ErrorCode::INVALID_CONFIG, "an earlier release knows no such command");
    let mut broker = Broker::start();
    let broker = &mut broker;
    create(broker, vec![new_topic("t", 1), new_topic("own", 1)]);
    assert_eq!(change(broker, (TOPIC, "own"), SET, "retention.ms", "6"), ErrorCode::NONE);
    assert_eq!(change(broker, (BROKER, ""), SET, "log.retention.ms", "5"), ErrorCode::NONE);
    create(broker, vec![new_topic("later", 1)]);
    let week = (5, "604800000".to_owned());
    for_each_of(broker, &["t", "later"], |described| {
        assert_eq!(synonyms(described, "retention.ms"), [(3, "5".to_owned()), week.clone()]);
    });
    let own = describe(broker, TOPIC, "own");
    let expected = [(1, "6".to_owned()), (3, "5".to_owned()), week.clone()];
    assert_eq!(synonyms(&own, "retention.ms"), expected);
    assert_eq!(change(broker, (BROKER, ""), DELETE, "log.retention.ms", ""), ErrorCode::NONE);
    for_each_of(broker, &["t", "later"], |described| {
        assert_eq!(synonyms(described, "retention.ms"), std::slice::from_ref(&week));
    });
}

/// Checks the settings of several topics.
fn for_each_of(broker: &mut Broker, topics: &[&str], mut look: impl FnMut(&DescribeConfigsResult)) {
    topics.iter().for_each(|topic| look(&describe(broker, TOPIC, topic)));
}

#[test]
fn settings_of_one_broker_leave_those_of_all_alone() {
    let mut broker = Broker::start();
    let broker = &mut broker;
    assert_eq!(change(broker, (BROKER, ""), SET, "num.partitions", "4"), ErrorCode::NONE);
    let replace = |broker: &mut Broker, name: &str| {
        let config = AlterableConfig::default()
            .with_name(text("group.max.size"))
            .with_value(Some(text("7")));
        let resource = alter::AlterConfigsResource::default()
            .with_resource_type(BROKER)
            .with_resource_name(text(name))
            .with_configs(vec![config]);
        let request = AlterConfigsRequest::default().with_resources(vec![resource]);
        assert_eq!(ask(broker, 2, &request).responses[0].error_code, 0);
        let described = describe(broker, BROKER, "0");
        let value = |name| synonyms(&described, name).swap_remove(0).1;
        (value("num.partitions"), value("group.max.size"))
    };
    assert_eq!(replace(broker, "0"), ("4".to_owned(), "7".to_owned()));
    assert_eq!(replace(broker, ""), ("1".to_owned(), "7".to_owned()));
}

#[test]
fn a_group_is_told_the_settings_of_all_groups() {
    let mut broker = Broker::start();
    let broker = &mut broker;
    let described = describe(broker, GROUP, "any");
    let session = "consumer.session.timeout.ms";
    assert_eq!(synonyms(&described, session), [(5, "45000".to_owned())]);
    assert_eq!(change(broker, (GROUP, "any"), SET, session, "50000"), ErrorCode::INVALID_CONFIG);
    assert_eq!(change(broker, (GROUP, "any"), DELETE, session, ""), ErrorCode::NONE);
    assert_eq!(describe(broker, GROUP, "").error_code, ErrorCode::INVALID_REQUEST.code());
}

#[test]
fn a_missing_topic_is_unknown_whatever_others_are_called() {
    let mut broker = Broker::start();
    broker.create_topic("a_b", 1);
    let names = ["a.b", "a b"];
    let wanted = names.map(|it| MetadataRequestTopic::default().with_name(Some(topic(it))));
    let request = MetadataRequest::default().with_topics(Some(wanted.into()));
    let topics = ask(&mut broker, 12, &request).topics;
    let codes: Vec<_> = topics.iter().map(|topic| ErrorCode(topic.error_code)).collect();
    assert_eq!(codes, [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::INVALID_TOPIC_EXCEPTION]);
    let created = create(&mut broker, vec![new_topic("a.b", 1)]);
    assert_eq!(created[0].error_code, ErrorCode::INVALID_TOPIC_EXCEPTION.code());
}

#[test]
fn transactions_and_acls_are_refused_for_good_at_the_first_level() {
    let mut broker = Broker::start_at(FeatureLevel::FIRST);
    for version in [2, 6] {
        let mut request = FindCoordinatorRequest::default().with_key_type(1);
        match version {
            2 => request.key = text("id"),
            _ => request.coordinator_keys = vec![text("id")],
        }
        let response = ask(&mut broker, version, &request);
        let of_one = response.coordinators.first().map(|found| found.error_code);
        let code = of_one.unwrap_or(response.error_code);
        assert_eq!(code, ErrorCode::CLUSTER_AUTHORIZATION_FAILED.code());
    }
    let acls = ask(&mut broker, 3, &DescribeAclsRequest::default());
    assert_eq!(acls.error_code, ErrorCode::SECURITY_DISABLED.code());
}

#[test]
fn features_are_told_only_to_who_can_skip_them() {
    let mut broker = Broker::start();
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text("test"))
        .with_client_software_version(text("1"));
    let told = ask(&mut broker, 4, &request);
    let features = told.finalized_features.iter();
    let features: Vec<_> =
        features.map(|feature| (feature.name.as_str(), feature.max_version_level)).collect();
    assert_eq!(features, [("group.version", 1), ("hutong.level", 3), ("transaction.version", 2)]);
    assert_eq!(told.finalized_features_epoch, 3);
    let connection = broker.connect();
    let answer = broker.ask(connection, request_frame(18, 3, &request)).unwrap();
    assert_eq!(answer.last(), Some(&0), "no tagged field");
}

/// Sends the same requests as `kafka-features.sh upgrade`.
#[test]
fn the_cluster_s_level_rises_as_a_feature_and_never_falls() {
    let mut broker = Broker::start_at(FeatureLevel::FIRST);
    let mut update = |version, feature, level, is_try| {
        let update = FeatureUpdateKey::default().with_feature(text(feature));
        let mut request = UpdateFeaturesRequest::default()
            .with_timeout_ms(1000)
            .with_feature_updates(vec![update.with_max_version_level(level)]);
        request.validate_only = is_try;
        let response = ask(&mut broker, version, &request);
        let result = response.results.first();
        let result = result.map(|result| (result.error_code, result.error_message.clone()));
        let (code, message) = result.unwrap_or((response.error_code, response.error_message));
        (code, message.unwrap_or_default().to_string())
    };
    let refused = ErrorCode::INVALID_UPDATE_VERSION.code();
    assert_eq!(update(1, "hutong.level", 2, true), (0, String::new()));
    assert_eq!(update(0, "hutong.level", 1, false), (0, String::new()), "nothing has changed");
    let (code, why) = update(2, "hutong.level", 4, false);
    assert!(code == refused && why.contains("can be 3 at most"), "{why}");
    assert_eq!(update(2, "hutong.level", 2, false), (0, String::new()));
    assert_eq!(update(2, "hutong.level", 3, false), (0, String::new()));
    let (code, why) = update(1, "hutong.level", 2, false);
    assert!(code == refused && why.contains("never falls"), "{why}");
    let (code, why) = update(1, "metadata.version", 20, false);
    assert!(code == refused && why.contains("no feature 'metadata.version'"), "{why}");
    assert_eq!(update(1, "group.version", 1, false), (0, String::new()));
}

#[test]
fn a_level_does_not_rise_if_another_update_of_the_request_is_refused() {
    let mut broker = Broker::start_at(FeatureLevel::FIRST);
    let update = |feature, level| {
        FeatureUpdateKey::default().with_feature(text(feature)).with_max_version_level(level)
    };
    let updates = vec![update("hutong.level", 2), update("group.version", 2)];
    let request =
        UpdateFeaturesRequest::default().with_timeout_ms(1000).with_feature_updates(updates);
    let response = ask(&mut broker, 1, &request);
    let codes: Vec<i16> = response.results.iter().map(|result| result.error_code).collect();
    assert_eq!(codes, [ErrorCode::INVALID_UPDATE_VERSION.code(); 2]);
    let request = UpdateFeaturesRequest::default()
        .with_timeout_ms(1000)
        .with_feature_updates(vec![update("hutong.level", 1)]);
    assert_eq!(ask(&mut broker, 1, &request).results[0].error_code, 0, "it is at level 1 still");
}

#[test]
fn the_data_directory_is_described_with_the_size_of_its_disk() {
    let mut broker = Broker::start();
    create(&mut broker, vec![new_topic("t", 1)]);
    let request = DescribeLogDirsRequest::default().with_topics(None);
    let described = ask(&mut broker, 4, &request).results.remove(0);
    assert_eq!(described.error_code, 0);
    assert_eq!(described.topics[0].partitions.len(), 1);
    let sizes = (described.total_bytes as u64, described.usable_bytes as u64);
    assert_eq!(sizes, (DISK.total, DISK.free));
}
