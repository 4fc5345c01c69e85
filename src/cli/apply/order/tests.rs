//! Tests the order of changes between random states. After each step, the broker's own code says
//! which records would be deleted and which rights are granted.

use proptest::prelude::*;
use proptest::sample::select;

use super::rights::{self, Rights, RightsChange};
use super::settings::{self, AllSettings};
use crate::apply::file::Settings;
use hutong_core::metadata::{
    BrokerConfig, ConfigChange, ForAllTopics, TopicConfig, default_of_all,
};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::security::acl::{Acl, Operation, Pattern, Permission, ResourceKind};
use hutong_protocol::security::acl_set::AclSet;

const BOUNDS: &[&str] = &["-1", "1000", "5000", "9000000000"];
const TIMES: &[&str] = &["0", "5000", "900000000"];
const BOOLEANS: &[&str] = &["true", "false"];
const OF_TOPICS: [(&str, &[&str]); 11] = [
    ("cleanup.policy", &["delete", "compact", "compact,delete"]),
    ("retention.ms", BOUNDS),
    ("retention.bytes", BOUNDS),
    ("delete.retention.ms", TIMES),
    ("min.compaction.lag.ms", TIMES),
    ("local.retention.ms", BOUNDS),
    ("local.retention.bytes", BOUNDS),
    ("remote.storage.enable", BOOLEANS),
    ("remote.log.delete.on.disable", BOOLEANS),
    ("hutong.retention.queues", &["ignore", "follow"]),
    ("hutong.delay.ms", &["0", "7000"]),
];

fn some_of(
    choices: Vec<(&'static str, &'static [&'static str])>,
) -> impl Strategy<Value = Settings> {
    let each = choices.into_iter().map(|(key, values)| {
        prop::option::of(select(values).prop_map(move |value| (key.to_owned(), value.to_owned())))
    });
    Vec::from_iter(each).prop_map(|chosen| Settings(chosen.into_iter().flatten().collect()))
}

fn any_settings() -> impl Strategy<Value = AllSettings> {
    let defaults =
        OF_TOPICS.into_iter().filter_map(|(key, values)| Some((default_of_all(key)?, values)));
    let cluster = some_of(defaults.chain([("hutong.retention.hold", BOOLEANS)]).collect());
    (cluster, some_of(OF_TOPICS.into()), some_of(OF_TOPICS.into())).prop_map(
        |(cluster, first, second)| {
            let topics = [("a", first), ("b", second), ("not in the file", Settings::default())];
            AllSettings { cluster, topics: topics.map(|(name, own)| (name.into(), own)).into() }
        },
    )
}

/// For each way in which a topic deletes records, the age or size up to which the topic keeps them.
fn kept(state: &AllSettings, started: &Settings, topic: &str) -> [i64; 8] {
    let changes = |settings: &Settings| {
        Vec::from_iter(
            settings.0.clone().into_iter().map(|(key, value)| (key, ConfigChange::Set(value))),
        )
    };
    let level = FeatureLevel::NEWEST;
    let in_effect =
        Settings(started.0.clone().into_iter().chain(state.cluster.0.clone()).collect());
    let cluster = BrokerConfig::default().changed(&changes(&in_effect), true, level).unwrap();
    let all = ForAllTopics { level, defaults: &cluster.topic_defaults };
    let topic = TopicConfig::default().changed(&changes(&state.topics[topic]), true, all).unwrap();
    let unless_held = |bound: Option<i64>| if cluster.holds_retention { None } else { bound };
    let given_up =
        Some(topic.tiering).filter(|tiering| tiering.deletes_on_disable && !tiering.is_on);
    let bounds = [
        unless_held(topic.retention_ms),
        unless_held(if topic.keeps_unfinished { None } else { topic.retention_ms }),
        unless_held(topic.retention_bytes.map(|bytes| bytes as i64)),
        unless_held(topic.drops_finished.then_some(0)),
        unless_held(given_up.and_then(|tiering| tiering.local_ms)),
        unless_held(given_up.and_then(|tiering| tiering.local_bytes).map(|bytes| bytes as i64)),
        topic.compaction.map(|compaction| compaction.min_lag_ms),
        topic.compaction.map(|compaction| compaction.min_lag_ms + compaction.delete_retention_ms),
    ];
    bounds.map(|bound| bound.unwrap_or(i64::MAX))
}

fn any_rights() -> impl Strategy<Value = Rights> {
    let acl = (
        select(&["User:a", "User:b", "User:*"][..]),
        select(&[Pattern::Literal, Pattern::Prefixed][..]),
        select(&["x", "xy", "z"][..]),
        select(&[Operation::Read, Operation::Write, Operation::Describe, Operation::All][..]),
        select(&[Permission::Allow, Permission::Allow, Permission::Deny][..]),
    );
    let acl = acl.prop_map(|(principal, pattern, name, operation, permission)| Acl {
        principal: principal.into(),
        kind: ResourceKind::Topic,
        pattern,
        name: name.into(),
        host: "*".into(),
        operation,
        permission,
    });
    let acls = prop::collection::btree_set(acl, 0..6);
    let users = prop::collection::btree_set("[ab]", 0..3);
    (prop::bool::weighted(0.8), any::<bool>(), acls, users)
        .prop_map(|(is_on, is_open, acls, users)| Rights { is_on, is_open, acls, users })
}

/// The operations that a user may do on a topic, as a bit mask.
fn granted(state: &Rights, user: &str, topic: &str) -> u16 {
    let mut acls = AclSet::default();
    state.acls.iter().for_each(|acl| acls.insert(acl));
    if !state.users.contains(user) {
        0
    } else if !state.is_on || state.is_open && !acls.has_any_on(ResourceKind::Topic, topic) {
        u16::MAX
    } else {
        acls.allowed(&format!("User:{user}"), "192.0.2.1", ResourceKind::Topic, topic)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn no_step_deletes_what_both_ends_keep(
        before in any_settings(),
        after in any_settings(),
        started in any_settings().prop_map(|all| all.cluster),
    ) {
        let mut state = before.clone();
        for step in settings::between(&before, &after, &started) {
            let of_topic = step.topic.and_then(|name| state.topics.get_mut(&name));
            let replaced = std::mem::replace(of_topic.unwrap_or(&mut state.cluster), step.new);
            prop_assert_eq!(replaced, step.old);
            for topic in state.topics.keys() {
                let states = [&before, &state, &after];
                let [old, now, new] = states.map(|settings| kept(settings, &started, topic));
                let is_safe = (0..now.len()).all(|way| now[way] >= old[way].min(new[way]));
                prop_assert!(is_safe, "{topic} keeps {now:?} in {state:?}");
            }
        }
        prop_assert_eq!(state, after);
    }

    #[test]
    fn no_step_decides_against_both_ends(before in any_rights(), after in any_rights()) {
        let mut state = before.clone();
        for change in rights::between(&before, &after) {
            match change {
                RightsChange::DeleteUser(name) => _ = state.users.remove(&name),
                RightsChange::SwitchAcls => state.is_on ^= true,
                RightsChange::Add(acls) => state.acls.extend(acls),
                RightsChange::SwitchOpenness => state.is_open ^= true,
                RightsChange::Remove(acls) => state.acls.retain(|acl| !acls.contains(acl)),
                RightsChange::CreateUser(name) => _ = state.users.insert(name),
            }
            for (user, topic) in [("a", "x"), ("a", "xy"), ("a", "z"), ("b", "xy"), ("b", "xyz")] {
                let states = [&before, &state, &after];
                let [old, now, new] = states.map(|rights| granted(rights, user, topic));
                prop_assert!((now ^ old) & (now ^ new) == 0, "{user} on {topic} in {state:?}");
            }
        }
        prop_assert_eq!(state, after);
    }
}
