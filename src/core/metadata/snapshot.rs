//! The encoded catalog. Replicas that are far behind receive it, and recovery starts from it.
//!
//! ```text
//! format version u8 | version u64 | level u16, from format version 3 on | layout
//! next partition key u32 | next producer id i64 | broker settings map
//! topics u32, in name order, each:
//!     name string | id 16 bytes | replication factor i16 | settings map
//!     partitions u32, each: key u32 | group u32
//! in format version 5: transaction.version i16 | its changes u32 | whether users follow u8
//! users, ACLs and quotas, in format version 4, and in 5 if they follow
//! ```
//!
//! Optional sections come before this main part, each with its own format byte. They are listed
//! here from last to first. If single groups have settings of their own:
//!
//! ```text
//! 6 u8 | groups u32, in the order of their ids, each: id string | settings map
//! ```
//!
//! If there are share groups:
//!
//! ```text
//! 7 u8 | groups u32, in the order of their ids, each: id string | since u64 | subscriptions u32,
//!     each: topic id 16 bytes | key u64 | partitions i32 | altered starts u32,
//!         each: partition i32 | number u64 | offset i64
//! ```
//!
//! If the catalog has state for mirrors:
//!
//! ```text
//! 8 u8 | promoted topics u32, in name order, each: name string | version u64 | origin string
//! fingerprints u32, in order, each: list u64 | fingerprint u64
//! ```
//!
//! If topics are in the trash, or were restored:
//!
//! ```text
//! 13 u8 | length of the following u32
//! topics u32, oldest first, each: since version u64 | time i64 | floor of epochs i32
//!     | whether another topic has had its name u8 | topic, as above
//! restored topics u32, ascending, each: id 16 bytes | epochs of other topics: from i32 | to i32
//!     | epoch at the restore i32
//! ```
//!
//! If a deletion has raised the floor of leader epochs:
//!
//! ```text
//! 9 u8 | floor u32 | groups u32, each: term u32
//! partitions u32, of the topics and then of the trash, each: the base of its epochs i32
//! ```
//!
//! If the catalog has state for moves. The bytes after this section list each partition under its
//! first key:
//!
//! ```text
//! 10 u8 | moved partitions u32, ascending, each: first key u32 | key u32 | arrived u64
//! unfinished moves u32, oldest first, each: key u32 | copy u32 | target group u32 | attempt u32
//!     | pins u8
//! cancelled moves u32, ascending, each: first key u32 | reason u8
//! pinned partitions u32, ascending, each: first key u32
//! ```
//!
//! If partitions have assignments:
//!
//! ```text
//! 11 u8 | partitions and copies u32, ascending, each: key u32 | brokers u32, each: id i32
//! ```
//!
//! If the catalog knows the origin of a broker setting, or the options of a node:
//!
//! ```text
//! 12 u8 | settings map, whose values are the origins "command" and "options"
//! nodes u32, ascending, each: id u32 | settings map
//! ```
//!
//! If the cluster has ever begun anew from a backup:
//!
//! ```text
//! 14 u8 | restores u32
//! ```
//!
//! Numbers are little-endian, and strings and maps have the same form as in `command`. Equal
//! catalogs have equal bytes. Code that stores the bytes adds a checksum.
//!
//! At the first feature level, the format version is 2. A catalog keeps that version until its
//! level has risen.

use std::rc::Rc;

use super::access::Access;
use super::catalog::{Catalog, Topic};
use super::codec::{put_settings, read_settings};
use super::epochs::EpochFloor;
use super::layout::Layout;
use super::mirrored::Mirrored;
use super::placement::PartitionPlacement;
use super::share_groups::ShareGroups;
use super::{legacy, name};
use crate::metadata::settings::broker_config::BrokerConfig;
use crate::metadata::settings::group_config::GroupConfigs;
use crate::metadata::settings::setting::ConfigError;
use crate::metadata::settings::topic_config::{ForAllTopics, TopicConfig};
use hutong_protocol::limits::{PARTITIONS_MAX, TOPIC_NAME_BYTES_MAX, TOPIC_PARTITIONS_MAX};
use hutong_protocol::model::codec::{DecodeError, Reader, put_count, put_list, put_text};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::release::FeatureLevel;

/// The format version that stores no feature level. It implies the first level.
const WITHOUT_LEVEL: u8 = 2;
const WITH_LEVEL: u8 = 3;
/// The format of a catalog that has ever had users, ACLs or quotas.
const WITH_ACCESS: u8 = 4;
/// The format of a catalog whose `transaction.version` was ever changed.
const WITH_FEATURES: u8 = 5;
/// The format byte of an encoded catalog's section with the settings of single groups. The rest of
/// the catalog follows with its own format byte.
const WITH_GROUPS: u8 = 6;
/// The format byte of an encoded catalog's section with the share groups. The rest of the catalog
/// follows with its own format byte.
const WITH_SHARES: u8 = 7;
/// The format byte of an encoded catalog's section with promoted topics and mirrors' fingerprints.
/// The rest of the catalog follows with its own format byte.
const WITH_MIRRORED: u8 = 8;
/// The format byte of an encoded catalog's section with the numbers that keep leader epochs from
/// falling (see `epochs`). The rest of the catalog follows with its own format byte.
const WITH_EPOCHS: u8 = 9;
/// The format byte of an encoded catalog's section about moves. The rest of the catalog follows
/// with its own format byte.
const WITH_MOVES: u8 = 10;
/// The format byte of an encoded catalog's section with the assignments of partitions. The rest of
/// the catalog follows with its own format byte.
const WITH_ASSIGNMENTS: u8 = 11;
/// The format byte of an encoded catalog's section with the origins of the broker settings. The
/// rest of the catalog follows with its own format byte.
const WITH_ORIGINS: u8 = 12;
/// The format byte of an encoded catalog's section with the trash. The rest of the catalog follows
/// with its own format byte.
const WITH_TRASH: u8 = 13;
/// The format byte of an encoded catalog's section with the count of its restores. The rest of the
/// catalog follows with its own format byte.
const WITH_RESTORES: u8 = 14;

/// The encoded size of a partition.
const PARTITION_BYTES: usize = 8;

impl Catalog {
    /// Appends the catalog's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        if self.restores > 0 {
            out.push(WITH_RESTORES);
            out.extend(self.restores.to_le_bytes());
        }
        if !self.broker_config.origins.is_empty() {
            out.push(WITH_ORIGINS);
            self.broker_config.origins.encode(out);
        }
        if !self.assignments.is_empty() {
            out.push(WITH_ASSIGNMENTS);
            self.encode_assignments(out);
        }
        if self.knows_moves() {
            out.push(WITH_MOVES);
            self.encode_moves(out);
        }
        if self.epoch_floor.is_raised() {
            out.push(WITH_EPOCHS);
            self.epoch_floor.encode(out);
            put_count(out, self.stored_partition_count());
            for partition in self.stored_topics().flat_map(|topic| &topic.partitions) {
                out.extend_from_slice(&partition.epoch_base.to_le_bytes());
            }
        }
        if self.knows_trash() {
            out.push(WITH_TRASH);
            self.encode_trash(out);
        }
        if !self.mirrored.is_empty() {
            out.push(WITH_MIRRORED);
            self.mirrored.encode(out);
        }
        if !self.share_groups.is_empty() {
            out.push(WITH_SHARES);
            self.share_groups.encode(out);
        }
        if !self.group_configs.is_empty() {
            out.push(WITH_GROUPS);
            self.group_configs.encode(out);
        }
        let has_level = self.level > legacy::UNNAMED_LEVEL;
        let has_access = self.access.version > 0;
        let transactions = &self.broker_config.transactions;
        let has_features = transactions.version_changes > 0;
        out.push(match (has_level, has_access) {
            (false, _) => WITHOUT_LEVEL,
            (true, _) if has_features => WITH_FEATURES,
            (true, false) => WITH_LEVEL,
            (true, true) => WITH_ACCESS,
        });
        out.extend_from_slice(&self.version.to_le_bytes());
        if has_level {
            out.extend_from_slice(&self.level.0.to_le_bytes());
        }
        self.layout.encode(out);
        out.extend_from_slice(&self.next_key.to_le_bytes());
        out.extend_from_slice(&self.next_producer_id.to_le_bytes());
        put_settings(out, &self.broker_config.raw);
        put_count(out, self.topic_count());
        self.live_topics().for_each(|topic| put_topic(out, topic));
        if has_features {
            out.extend_from_slice(&transactions.version.to_le_bytes());
            out.extend_from_slice(&transactions.version_changes.to_le_bytes());
            out.push(u8::from(has_access));
        }
        if has_access {
            self.access.encode(out);
        }
    }

    /// Reads the catalog in `bytes`, which must contain nothing else.
    ///
    /// It refuses catalogs that no sequence of commands can lead to, as far as it can detect that.
    pub fn decode(bytes: &[u8]) -> Result<Catalog, DecodeError> {
        match bytes {
            [WITH_RESTORES, bytes @ ..] => {
                Catalog::decode_restores(bytes, Catalog::decode_behind_restores)
            }
            bytes => Catalog::decode_behind_restores(bytes),
        }
    }

    fn decode_behind_restores(bytes: &[u8]) -> Result<Catalog, DecodeError> {
        match bytes {
            [WITH_ORIGINS, bytes @ ..] => {
                Catalog::decode_origins(bytes, Catalog::decode_behind_origins)
            }
            bytes => Catalog::decode_behind_origins(bytes),
        }
    }

    fn decode_behind_origins(bytes: &[u8]) -> Result<Catalog, DecodeError> {
        match bytes {
            [WITH_ASSIGNMENTS, bytes @ ..] => {
                Catalog::decode_assignments(bytes, Catalog::decode_behind_assignments)
            }
            bytes => Catalog::decode_behind_assignments(bytes),
        }
    }

    fn decode_behind_assignments(bytes: &[u8]) -> Result<Catalog, DecodeError> {
        match bytes {
            [WITH_MOVES, bytes @ ..] => Catalog::decode_moves(bytes, Catalog::decode_epochs),
            bytes => Catalog::decode_epochs(bytes),
        }
    }

    /// Reads the bases of leader epochs, and the rest of the catalog behind them.
    fn decode_epochs(bytes: &[u8]) -> Result<Catalog, DecodeError> {
        let [WITH_EPOCHS, bytes @ ..] = bytes else { return Catalog::decode_mirrored(bytes) };
        let mut reader = Reader::new(bytes);
        let floor = EpochFloor::decode(&mut reader)?;
        let count = reader.count("bases of epochs", PARTITIONS_MAX)?;
        let bases = (0..count).map(|_| reader.i32()).collect::<Result<Vec<_>, _>>()?;
        let mut catalog = match reader.rest {
            [WITH_TRASH, rest @ ..] => Catalog::decode_trash(rest, Catalog::decode_mirrored)?,
            rest => Catalog::decode_mirrored(rest)?,
        };
        let fits =
            count == catalog.stored_partition_count() && bases.iter().all(|at| floor.allows(*at));
        if !fits || !legacy::raises_epochs(catalog.level) {
            return inconsistent("its partitions can't have these leader epochs".to_owned());
        }
        catalog.epoch_floor = floor;
        catalog.set_epoch_bases(bases);
        Ok(catalog)
    }

    /// Reads the section about mirrors, and the rest of the catalog behind it.
    fn decode_mirrored(bytes: &[u8]) -> Result<Catalog, DecodeError> {
        let [WITH_MIRRORED, bytes @ ..] = bytes else { return Catalog::decode_shares(bytes) };
        let mut reader = Reader::new(bytes);
        let mirrored = Mirrored::decode(&mut reader)?;
        let mut catalog = Catalog::decode_shares(reader.rest)?;
        if mirrored.is_empty() || !legacy::remembers_promotions(catalog.level) {
            return inconsistent("it has a place for mirrors, but can remember none".to_owned());
        }
        catalog.mirrored = mirrored;
        Ok(catalog)
    }

    /// Reads the share groups, and the rest of the catalog behind them.
    fn decode_shares(bytes: &[u8]) -> Result<Catalog, DecodeError> {
        let [WITH_SHARES, bytes @ ..] = bytes else { return Catalog::decode_settings(bytes) };
        let mut reader = Reader::new(bytes);
        let share_groups = ShareGroups::decode(&mut reader)?;
        let mut catalog = Catalog::decode_settings(reader.rest)?;
        if share_groups.is_empty() || !legacy::has_group_state(catalog.level) {
            return inconsistent("it has a place for share groups, but can have none".to_owned());
        }
        catalog.share_groups = share_groups;
        Ok(catalog)
    }

    /// Reads the settings of groups, and the rest of the catalog behind them.
    fn decode_settings(bytes: &[u8]) -> Result<Catalog, DecodeError> {
        let [WITH_GROUPS, bytes @ ..] = bytes else { return Catalog::decode_rest(bytes) };
        let mut reader = Reader::new(bytes);
        let group_configs = GroupConfigs::decode(&mut reader)?;
        let mut catalog = Catalog::decode_rest(reader.rest)?;
        if group_configs.is_empty() || !legacy::has_group_state(catalog.level) {
            return inconsistent(
                "it has a place for groups' settings, but can have none".to_owned(),
            );
        }
        catalog.group_configs = group_configs;
        Ok(catalog)
    }

    /// Reads the main part of the catalog, which follows all optional sections.
    fn decode_rest(bytes: &[u8]) -> Result<Catalog, DecodeError> {
        let mut reader = Reader::new(bytes);
        let format = reader.u8()?;
        if !(WITHOUT_LEVEL..=WITH_FEATURES).contains(&format) {
            return Err(DecodeError::UnknownVersion(format));
        }
        let version = reader.u64()?;
        let level =
            if format >= WITH_LEVEL { FeatureLevel(reader.u16()?) } else { legacy::UNNAMED_LEVEL };
        // Equal catalogs must have equal bytes, so the first feature level may only be stored in
        // the format `WITHOUT_LEVEL`.
        if format >= WITH_LEVEL && level <= legacy::UNNAMED_LEVEL {
            return inconsistent(format!("level {level} needs no place of its own"));
        }
        let mut catalog = Catalog::with_layout(Layout::decode(&mut reader)?);
        catalog.version = version;
        catalog.level = level;
        catalog.next_key = reader.u32()?;
        catalog.next_producer_id = reader.i64()?;
        if catalog.next_producer_id < 0 {
            return inconsistent("a counter is out of bounds".to_owned());
        }
        catalog.broker_config =
            BrokerConfig::from_map(&read_settings(&mut reader)?, level).map_err(refused)?;
        for _ in 0..reader.count("topics", PARTITIONS_MAX)? {
            let topic = read_topic(&mut reader, catalog.for_all_topics())?;
            catalog.insert_checked(topic)?;
        }
        if format == WITH_FEATURES {
            let version = reader.i16()?;
            let changes = reader.u32()?;
            if changes == 0 || catalog.checked_transaction_version(version).is_err() {
                return inconsistent(format!("no command has set transaction.version {version}"));
            }
            catalog.broker_config.transactions.version = version;
            catalog.broker_config.transactions.version_changes = changes;
        }
        if format == WITH_ACCESS || (format == WITH_FEATURES && reader.boolean()?) {
            catalog.access = Access::decode(&mut reader)?;
        }
        reader.end()?;
        Ok(catalog)
    }

    fn insert_checked(&mut self, topic: Topic) -> Result<(), DecodeError> {
        if self.topics_end().is_some_and(|last| *last >= *topic.name) {
            return inconsistent(format!("topic {} is out of order", topic.name));
        }
        if self.colliding(&topic.name).is_some() {
            return inconsistent(format!("topic {} collides with another", topic.name));
        }
        self.check_decoded(&topic)?;
        self.insert(topic);
        Ok(())
    }

    fn stored_partition_count(&self) -> usize {
        self.partition_count() + self.trash.partition_count()
    }

    /// Checks that a decoded topic's id and partition keys don't collide with those of the topics
    /// read before, and that its partitions are within the limits.
    pub(super) fn check_decoded(&self, topic: &Topic) -> Result<(), DecodeError> {
        if self.stored_topic(&topic.id).is_some() {
            return inconsistent(format!("topic {} collides with another", topic.name));
        }
        let found = self.stored_partition_count() + topic.partitions.len();
        if found > PARTITIONS_MAX {
            return Err(DecodeError::TooMany { what: "partitions", found, max: PARTITIONS_MAX });
        }
        // The keys within a topic must be ascending. So this also finds duplicate keys.
        let mut last = PartitionKey(0);
        for &PartitionPlacement { key, group, .. } in &topic.partitions {
            let free = key > last && key.0 < self.next_key && self.stored_partition(key).is_none();
            if !free || group.0 >= self.groups() {
                return inconsistent(format!("topic {} has a partition misplaced", topic.name));
            }
            last = key;
        }
        Ok(())
    }
}

pub(super) fn put_topic(out: &mut Vec<u8>, topic: &Topic) {
    put_text(out, &topic.name);
    out.extend_from_slice(&topic.id.0);
    out.extend_from_slice(&topic.replication_factor.to_le_bytes());
    put_settings(out, &topic.config.raw);
    put_list(out, &topic.partitions, |out, partition| {
        out.extend_from_slice(&partition.first_key.0.to_le_bytes());
        out.extend_from_slice(&partition.group.0.to_le_bytes());
    });
}

pub(super) fn read_topic(
    reader: &mut Reader<'_>,
    all: ForAllTopics<'_>,
) -> Result<Topic, DecodeError> {
    let name: Rc<str> = Rc::from(reader.text(TOPIC_NAME_BYTES_MAX)?);
    name::validate(&name).map_err(|error| DecodeError::Inconsistent(error.to_string()))?;
    let id = reader.topic_id()?;
    let replication_factor = reader.i16()?;
    let config = TopicConfig::from_map(&read_settings(reader)?, all).map_err(refused)?;
    let count = reader.count("partitions", TOPIC_PARTITIONS_MAX as usize)?;
    if count == 0 || id.0 == [0; 16] || replication_factor < 1 {
        return inconsistent(format!("topic {name} lacks partitions, an id or a copy"));
    }
    if count * PARTITION_BYTES > reader.rest.len() {
        return Err(DecodeError::Truncated);
    }
    let mut partitions = Vec::with_capacity(count);
    for _ in 0..count {
        let key = PartitionKey(reader.u32()?);
        let group = RaftGroupId(reader.u32()?);
        partitions.push(PartitionPlacement::new(key, group, 0));
    }
    Ok(Topic { name, id, id_bytes: Rc::from(id.0), partitions, config, replication_factor })
}

fn inconsistent<T>(sentence: String) -> Result<T, DecodeError> {
    Err(DecodeError::Inconsistent(sentence))
}

fn refused(error: ConfigError) -> DecodeError {
    DecodeError::Inconsistent(error.0)
}
