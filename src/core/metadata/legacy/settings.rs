//! The tables of settings at the feature levels below `FeatureLevel::FLOOR`. At those levels, a
//! command with any other setting was refused.

use super::{LEVEL_2, LEVEL_3, LEVEL_4, LEVEL_5};
use crate::metadata::settings::balance_config::BALANCE_SETTINGS;
use crate::metadata::settings::broker_config::{
    BROKER_SETTINGS, DISK_SETTINGS, FETCH_SETTINGS, GROWTH_SETTINGS, HOLD_SETTINGS,
    PRODUCER_SETTINGS, REPLICA_SETTINGS,
};
use crate::metadata::settings::bucket_config::{
    BUCKET_SETTINGS, TIERING_DEFAULTS, TIERING_SETTINGS,
};
use crate::metadata::settings::setting::Tables;
use crate::metadata::settings::topic_settings::{
    ALL_DEFAULT_SIZES, ALL_SIZES, FOR_ALL_TOPICS, OF_COMPACTION, OF_QUEUE_RETENTION,
    OF_QUEUES_AND_MIRRORS, TOPIC_SETTINGS,
};
use crate::metadata::settings::transaction_config::TRANSACTION_SETTINGS;
use crate::metadata::settings::without_effect::{KEPT_LATER, KEPT_WITHOUT_EFFECT, OF_BROKERS};
use hutong_protocol::model::release::FeatureLevel;

pub fn of_topics(level: FeatureLevel) -> Tables<'static> {
    match level {
        LEVEL_5 => &[
            ALL_SIZES,
            OF_COMPACTION,
            TIERING_SETTINGS,
            KEPT_WITHOUT_EFFECT,
            OF_QUEUES_AND_MIRRORS,
            OF_QUEUE_RETENTION,
            KEPT_LATER,
            TOPIC_SETTINGS,
        ],
        LEVEL_4 => &[
            OF_COMPACTION,
            TIERING_SETTINGS,
            KEPT_WITHOUT_EFFECT,
            OF_QUEUES_AND_MIRRORS,
            OF_QUEUE_RETENTION,
            KEPT_LATER,
            TOPIC_SETTINGS,
        ],
        LEVEL_3 => {
            &[OF_COMPACTION, KEPT_WITHOUT_EFFECT, OF_QUEUES_AND_MIRRORS, KEPT_LATER, TOPIC_SETTINGS]
        }
        LEVEL_2 => &[OF_COMPACTION, KEPT_WITHOUT_EFFECT, TOPIC_SETTINGS],
        _ => &[TOPIC_SETTINGS],
    }
}

pub fn of_brokers(level: FeatureLevel) -> Tables<'static> {
    match level {
        LEVEL_5 => &[
            ALL_DEFAULT_SIZES,
            REPLICA_SETTINGS,
            GROWTH_SETTINGS,
            BALANCE_SETTINGS,
            FOR_ALL_TOPICS,
            BROKER_SETTINGS,
            TRANSACTION_SETTINGS,
            PRODUCER_SETTINGS,
            FETCH_SETTINGS,
            HOLD_SETTINGS,
            DISK_SETTINGS,
            TIERING_DEFAULTS,
            BUCKET_SETTINGS,
            OF_BROKERS,
        ],
        LEVEL_4 => &[
            FOR_ALL_TOPICS,
            BROKER_SETTINGS,
            TRANSACTION_SETTINGS,
            PRODUCER_SETTINGS,
            FETCH_SETTINGS,
            HOLD_SETTINGS,
            DISK_SETTINGS,
            TIERING_DEFAULTS,
            BUCKET_SETTINGS,
            OF_BROKERS,
        ],
        LEVEL_3 => &[
            FOR_ALL_TOPICS,
            BROKER_SETTINGS,
            TRANSACTION_SETTINGS,
            PRODUCER_SETTINGS,
            FETCH_SETTINGS,
            OF_BROKERS,
        ],
        LEVEL_2 => &[FOR_ALL_TOPICS, BROKER_SETTINGS, TRANSACTION_SETTINGS],
        _ => &[BROKER_SETTINGS],
    }
}
