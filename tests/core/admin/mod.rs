//! Tests the answers of a shard to admin clients, through its inputs and outputs.

mod compacted;
mod groups;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::*;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::admin::On::{self, Broker, Group, Topic};
use hutong_testkit::admin::{raise_to, replace, set, settings, update_features};
use hutong_testkit::node::{DISK, PLAINTEXT};
use hutong_testkit::requests::{
    api_versions, create_partitions, create_topic, delete_before, delete_groups, delete_topics,
    metadata, text,
};
use hutong_testkit::{Node, frame};

const SET: i8 = 0;
const DELETE: i8 = 1;

fn new_topic(name: &str, replication_factor: i16) -> CreatableTopic {
    create_topic(name, 1, replication_factor, &[]).topics.remove(0)
}

fn create(broker: &mut Node, topics: Vec<CreatableTopic>) -> Vec<CreatableTopicResult> {
    let request = CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(1000);
    broker.call(7, &request).topics
}

/// Changes one setting, and returns the error code.
fn change(broker: &mut Node, on: On, operation: i8, setting: &str, value: &str) -> ErrorCode {
    let mut request = set(on, setting, value);
    let config = &mut request.resources[0].configs[0];
    config.config_operation = operation;
    config.value.take_if(|_| operation == DELETE);
    ErrorCode(broker.call(1, &request).responses[0].error_code)
}

fn describe(broker: &mut Node, on: On) -> DescribeConfigsResult {
    broker.call(4, &settings(on).with_include_synonyms(true)).results.remove(0)
}

/// The value of a setting and the ones that it overrides, each with its source.
fn synonyms(described: &DescribeConfigsResult, name: &str) -> Vec<(i8, String)> {
    let config = described.configs.iter().find(|config| config.name == *name);
    let synonyms = &config.unwrap_or_else(|| panic!("{name} is not described")).synonyms;
    synonyms.iter().map(|it| (it.source, it.value.as_deref().unwrap().to_owned())).collect()
}

#[test]
fn what_is_named_twice_is_refused_once_and_the_rest_is_done() {
    let broker = &mut Node::plain();
    let invalid = ErrorCode::INVALID_REQUEST.code();

    let created = create(broker, ["twice", "once", "twice"].map(|name| new_topic(name, 1)).into());
    let codes: Vec<_> = created.iter().map(|it| (it.name.as_str(), it.error_code)).collect();
    assert_eq!(codes, [("twice", invalid), ("once", 0)]);

    let request = create_partitions(&["once", "other", "once"], 2);
    let codes: Vec<_> = broker.call(3, &request).results.iter().map(|it| it.error_code).collect();
    assert_eq!(codes, [invalid, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.code()]);

    let partition = |index| DeleteRecordsPartition::default().with_partition_index(index);
    let records = [[partition(0), partition(1)], [partition(0), partition(2)]].map(|partitions| {
        DeleteRecordsTopic::default().with_name(text("once")).with_partitions(partitions.into())
    });
    let request = DeleteRecordsRequest::default().with_topics(records.into()).with_timeout_ms(1000);
    let topics = broker.call(2, &request).topics;
    let partitions = topics[0].partitions.iter().map(|it| (it.partition_index, it.error_code));
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.code();
    assert_eq!(topics.len(), 1);
    assert_eq!(partitions.collect::<Vec<_>>(), [(0, invalid), (1, unknown), (2, unknown)]);

    let mut request = replace(Topic("once"), "", "");
    request.resources = vec![request.resources.remove(0).with_configs(Vec::new()); 2];
    let codes: Vec<_> = broker.call(2, &request).responses.iter().map(|it| it.error_code).collect();
    assert_eq!(codes, [invalid]);

    let mut request = set(Topic("once"), "", "");
    request.resources = vec![request.resources.remove(0).with_configs(Vec::new()); 2];
    let codes: Vec<_> = broker.call(1, &request).responses.iter().map(|it| it.error_code).collect();
    assert_eq!(codes, [invalid]);

    // As in Kafka, a group may be named twice.
    let request = delete_groups(&["g", "h", "g"]);
    let codes: Vec<_> = broker.call(2, &request).results.iter().map(|it| it.error_code).collect();
    assert_eq!(codes, [ErrorCode::GROUP_ID_NOT_FOUND.code(); 2]);

    // The topic is named twice: by its name and by its id.
    let mut request = delete_topics(6, &["once"]);
    request.topics.push(DeleteTopicState::default().with_topic_id(broker.cluster.topic_id("once")));
    let deleted = broker.call(6, &request).responses;
    assert_eq!(deleted.iter().map(|it| it.error_code).collect::<Vec<_>>(), [invalid]);
    assert_eq!(describe(broker, Topic("once")).error_code, 0, "it is still there");
}

#[test]
fn a_time_out_of_nothing_leaves_time_for_what_is_done_here() {
    let mut broker = Node::plain().with_topic("t");
    let request = delete_before("t", 0, 0).with_timeout_ms(0);
    let partition = broker.call(2, &request).topics.remove(0).partitions.remove(0);
    assert_eq!((partition.error_code, partition.low_watermark), (0, 0));
}

#[test]
fn a_topic_may_have_as_many_copies_as_metadata_names_brokers() {
    let mut broker = Node::plain_with(|config| config.shards = 2);
    let topics = create(&mut broker, vec![new_topic("t", 2), new_topic("u", 3)]);
    assert_eq!((topics[0].error_code, topics[0].replication_factor), (0, 1));
    assert_eq!(topics[1].error_code, ErrorCode::INVALID_REPLICATION_FACTOR.code());
}

#[test]
fn settings_that_mean_nothing_here_are_in_nobodys_way() {
    let broker = &mut Node::plain();
    let configs = [("compression.type", "lz4"), ("local.retention.ms", "5"), ("retention.ms", "6")];
    let created = broker.call(7, &create_topic("t", 1, 1, &configs)).topics;
    assert_eq!(created[0].error_code, 0, "{:?}", created[0].error_message);
    let t = Topic("t");
    assert_eq!(change(broker, t, SET, "compression.gzip.level", "9"), ErrorCode::NONE);
    assert_eq!(change(broker, t, DELETE, "no.such.setting", ""), ErrorCode::NONE);
    assert_eq!(change(broker, t, SET, "no.such.setting", "1"), ErrorCode::INVALID_CONFIG);

    let described = describe(broker, Topic("t"));
    let set = 1;
    let default = 5;
    let week = "604800000".to_owned();
    assert_eq!(synonyms(&described, "retention.ms"), [(set, "6".to_owned()), (default, week)]);
    for (name, value, by_default) in
        [("compression.type", "lz4", "producer"), ("compression.gzip.level", "9", "-1")]
    {
        let expected = [(set, value.to_owned()), (default, by_default.to_owned())];
        assert_eq!(synonyms(&described, name), expected);
    }
}

#[test]
fn settings_without_effect_are_checked_and_shown() {
    let settings = [
        (Topic("t"), "max.decompressed.message.bytes", "1048576", "0"),
        (Topic("t"), "remote.copy.lag.ms", "-1", "-2"),
        (Topic("t"), "remote.copy.lag.bytes", "0", "-2"),
        (Topic("t"), "errors.deadletterqueue.group.enable", "true", "yes"),
        (Broker(""), "log.remote.copy.lag.ms", "5", "-2"),
        (Broker(""), "num.io.threads", "16", "0"),
        (Broker(""), "compression.type", "zstd", "lzma"),
        (Broker("0"), "leader.replication.throttled.rate", "1000", "fast"),
    ];
    let broker = &mut Node::plain();
    create(broker, vec![new_topic("t", 1)]);
    for (of, name, value, wrong) in settings {
        let before = describe(broker, of);
        assert_eq!(
            before.configs.iter().any(|it| it.name == *name),
            matches!(of, Topic(_)) || ["min.insync.replicas", "compression.type"].contains(&name),
            "{name}"
        );
        assert_eq!(change(broker, of, SET, name, wrong), ErrorCode::INVALID_CONFIG, "{name}");
        assert_eq!(change(broker, of, SET, name, value), ErrorCode::NONE, "{name}");
        let after = describe(broker, of);
        if matches!(of, Topic(_)) {
            assert_eq!(synonyms(&after, name)[0], (1, value.to_owned()));
        } else {
            assert_eq!(synonyms(&after, name), [(3, value.to_owned())]);
        }
        assert_eq!(change(broker, of, DELETE, name, ""), ErrorCode::NONE, "{name}");
        assert_eq!(describe(broker, of), before);
    }
    // This one has an effect, and is told once.
    assert_eq!(change(broker, Broker(""), SET, "log.roll.ms", "7"), ErrorCode::NONE);
    let told = describe(broker, Broker("")).configs;
    let rolls = told.iter().filter(|it| it.name == *"log.roll.ms").count();
    assert_eq!(rolls, 1);
}

#[test]
fn a_setting_whose_value_is_null_is_refused() {
    let broker = &mut Node::plain();
    let null = CreatableTopicConfig::default().with_name(text("retention.ms")).with_value(None);
    let created =
        create(broker, vec![new_topic("null", 1).with_configs(vec![null]), new_topic("t", 1)]);
    let codes: Vec<_> = created.iter().map(|it| ErrorCode(it.error_code)).collect();
    assert_eq!(codes, [ErrorCode::INVALID_CONFIG, ErrorCode::NONE]);
    assert!(created[0].error_message.as_ref().unwrap().contains("retention.ms"));
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.code();
    assert_eq!(describe(broker, Topic("null")).error_code, unknown);

    assert_eq!(change(broker, Topic("t"), SET, "retention.ms", "-1"), ErrorCode::NONE);
    let mut request = replace(Topic("t"), "retention.ms", "");
    request.resources[0].configs[0].value = None;
    let code = broker.call(2, &request).responses[0].error_code;
    assert_eq!(ErrorCode(code), ErrorCode::INVALID_REQUEST);
    assert_eq!(synonyms(&describe(broker, Topic("t")), "retention.ms")[0].1, "-1");
}

#[test]
fn no_client_creates_a_topic_with_the_name_of_an_internal_one() {
    let broker = &mut Node::plain();
    let reserved =
        ["__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata"];
    for name in reserved {
        let created = create(broker, vec![new_topic(name, 1)]);
        assert_eq!(ErrorCode(created[0].error_code), ErrorCode::INVALID_REQUEST, "{name}");
        let told = broker.call(12, &metadata(&[name]));
        assert_eq!(ErrorCode(told.topics[0].error_code), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
    assert_eq!(create(broker, vec![new_topic("__debezium-heartbeat", 1)])[0].error_code, 0);
    assert_eq!(broker.call(12, &MetadataRequest::default().with_topics(None)).topics.len(), 1);
}

#[test]
fn what_is_set_for_all_topics_counts_for_those_that_set_nothing() {
    let broker = &mut Node::plain();
    create(broker, vec![new_topic("t", 1), new_topic("own", 1)]);
    assert_eq!(change(broker, Topic("own"), SET, "retention.ms", "6"), ErrorCode::NONE);
    assert_eq!(change(broker, Broker(""), SET, "log.retention.ms", "5"), ErrorCode::NONE);
    create(broker, vec![new_topic("later", 1)]);
    let week = (5, "604800000".to_owned());
    for topic in ["t", "later"].map(Topic) {
        assert_eq!(
            synonyms(&describe(broker, topic), "retention.ms"),
            [(3, "5".to_owned()), week.clone()]
        );
    }
    let own = describe(broker, Topic("own"));
    let expected = [(1, "6".to_owned()), (3, "5".to_owned()), week.clone()];
    assert_eq!(synonyms(&own, "retention.ms"), expected);
    assert_eq!(change(broker, Broker(""), DELETE, "log.retention.ms", ""), ErrorCode::NONE);
    for topic in ["t", "later"].map(Topic) {
        assert_eq!(synonyms(&describe(broker, topic), "retention.ms"), std::slice::from_ref(&week));
    }
}

#[test]
fn settings_of_one_broker_leave_those_of_all_alone() {
    let broker = &mut Node::plain();
    assert_eq!(change(broker, Broker(""), SET, "num.partitions", "4"), ErrorCode::NONE);
    let replace = |broker: &mut Node, name: &str| {
        let request = replace(Broker(name), "group.max.size", "7");
        assert_eq!(broker.call(2, &request).responses[0].error_code, 0);
        let described = describe(broker, Broker("0"));
        let value = |name| synonyms(&described, name).swap_remove(0).1;
        (value("num.partitions"), value("group.max.size"))
    };
    assert_eq!(replace(broker, "0"), ("4".to_owned(), "7".to_owned()));
    assert_eq!(replace(broker, ""), ("1".to_owned(), "7".to_owned()));
}

#[test]
fn a_missing_topic_is_unknown_whatever_others_are_called() {
    let mut broker = Node::plain().with_topic("a_b");
    let topics = broker.call(12, &metadata(&["a.b", "a b"])).topics;
    let codes: Vec<_> = topics.iter().map(|topic| ErrorCode(topic.error_code)).collect();
    assert_eq!(codes, [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::INVALID_TOPIC_EXCEPTION]);
    let created = create(&mut broker, vec![new_topic("a.b", 1)]);
    assert_eq!(created[0].error_code, ErrorCode::INVALID_TOPIC_EXCEPTION.code());
}

#[test]
fn acls_are_refused_without_the_authorizer() {
    let acls = Node::plain().call(3, &DescribeAclsRequest::default());
    assert_eq!(acls.error_code, ErrorCode::SECURITY_DISABLED.code());
}

#[test]
fn features_are_told_only_to_who_can_skip_them() {
    let mut broker = Node::plain();
    let request = api_versions(4);
    let told = broker.call(4, &request);
    let features = told.finalized_features.iter();
    let features: Vec<_> =
        features.map(|feature| (feature.name.as_str(), feature.max_version_level)).collect();
    let names = ["group.version", "hutong.level", "share.version", "transaction.version"];
    assert_eq!(features, Vec::from_iter(names.into_iter().zip([1, 7, 2, 2])));
    assert_eq!(told.finalized_features_epoch, 7);
    let connection = broker.connect(PLAINTEXT);
    broker.send(connection, &frame(3, &request));
    let answer = broker.receive(connection).unwrap();
    assert_eq!(answer.last(), Some(&0), "no tagged field");
}

/// Sends the same requests as `kafka-features.sh upgrade`.
#[test]
fn the_cluster_s_level_rises_as_a_feature_and_never_falls() {
    let mut broker = Node::plain_at(FeatureLevel::FLOOR);
    let mut update = |version, feature, level, is_try| {
        let mut request = update_features(&[(feature, level)]).with_timeout_ms(1000);
        request.validate_only = is_try;
        let response = broker.call(version, &request);
        let result = response.results.first();
        let result = result.map(|result| (result.error_code, result.error_message.clone()));
        let (code, message) = result.unwrap_or((response.error_code, response.error_message));
        (code, message.unwrap_or_default().to_string())
    };
    let refused = ErrorCode::INVALID_UPDATE_VERSION.code();
    assert_eq!(update(1, "hutong.level", 7, true), (0, String::new()));
    assert_eq!(update(0, "hutong.level", 6, false), (0, String::new()), "nothing has changed");
    let (code, why) = update(2, "hutong.level", 8, false);
    assert!(code == refused && why.contains("can be 7 at most"), "{why}");
    assert_eq!(update(2, "hutong.level", 7, false), (0, String::new()));
    let (code, why) = update(1, "hutong.level", 6, false);
    assert!(code == refused && why.contains("never falls"), "{why}");
    let (code, why) = update(1, "metadata.version", 20, false);
    assert!(code == refused && why.contains("no feature 'metadata.version'"), "{why}");
    assert_eq!(update(1, "group.version", 1, false), (0, String::new()));
}

#[test]
fn a_level_does_not_rise_if_another_update_of_the_request_is_refused() {
    let mut broker = Node::plain_at(FeatureLevel::FLOOR);
    let request =
        update_features(&[("hutong.level", 7), ("group.version", 2)]).with_timeout_ms(1000);
    let response = broker.call(1, &request);
    let codes: Vec<i16> = response.results.iter().map(|result| result.error_code).collect();
    assert_eq!(codes, [ErrorCode::INVALID_UPDATE_VERSION.code(); 2]);
    let request = raise_to(6).with_timeout_ms(1000);
    assert_eq!(broker.call(1, &request).results[0].error_code, 0, "it is at level 6 still");
}

#[test]
fn the_data_directory_is_described_with_the_size_of_its_disk() {
    let mut broker = Node::plain();
    create(&mut broker, vec![new_topic("t", 1)]);
    let request = DescribeLogDirsRequest::default().with_topics(None);
    let described = broker.call(4, &request).results.remove(0);
    assert_eq!(described.error_code, 0);
    assert_eq!(described.topics[0].partitions.len(), 1);
    let sizes = (described.total_bytes as u64, described.usable_bytes as u64);
    assert_eq!(sizes, (DISK.total, DISK.free));
}
