//! A Raft group's dense files, which hold the records that have left its journal, as the files'
//! directories describe them. It also finds the offsets that no file has.

use std::ops::Range;

use serde_json::{Value, json};

use super::fields::words;
use super::inspect::{full_name, topic_partition};
use super::stopped::GroupState;
use super::walk::BadPlace;
use hutong_core::dense::{Block, Class, Manifest};
use hutong_core::journal::source::SegmentSource;
use hutong_core::metadata::Catalog;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// The records of one Raft group that have moved from its journal into dense files.
pub struct Settled<'a> {
    pub state: &'a GroupState,
    pub catalog: &'a Catalog,
    /// The index of the dense files' live blocks. Blocks before a partition's log start are left
    /// out.
    pub manifest: Manifest,
    /// All blocks of the dense files, live or not, in the order in which they lie in the files.
    pub written: Vec<(PartitionKey, Block)>,
}

impl<'a> Settled<'a> {
    /// Reads the directories of a group's dense files, but none of their blocks.
    pub fn open(
        state: &'a GroupState,
        catalog: &'a Catalog,
        source: &mut dyn SegmentSource,
    ) -> Settled<'a> {
        let mut written = Vec::new();
        let mut manifest = Manifest::open_with(&state.files, source, |directory| {
            written.extend(&directory.blocks)
        });
        // Only the group's journal says where its partitions begin. If it can't be read, all blocks
        // are taken as live.
        if state.recovered.is_ok() {
            manifest.trim(|key| Some(state.partitions.by_key(key)?.log_start()));
        }
        Settled { state, catalog, manifest, written }
    }

    /// The ranges of offsets that a partition should have, but that are in neither the journal, a
    /// dense file nor the bucket.
    fn missing(&self) -> impl Iterator<Item = (PartitionKey, Range<Offset>)> {
        self.state.sorted_partitions().into_iter().flat_map(|partition| {
            let missing = self.manifest.missing(
                partition.key,
                partition.log_start().max(self.state.packs.end(partition.key))
                    ..partition.journal_from(),
            );
            missing.into_iter().map(move |offsets| (partition.key, offsets))
        })
    }

    /// The first problem that shows without reading blocks.
    pub fn problem(&self) -> Option<BadPlace> {
        let group = self.state.files.group;
        if let Some((file, why)) = self.manifest.unreadable.first_key_value() {
            return Some(BadPlace::in_dense(group, *file, why));
        }
        if let Some((key, offsets)) = self.missing().next() {
            let first = offsets.start;
            let last = offsets.end.0 - 1;
            let problem = format!(
                "Raft group {group}: no dense file has offsets {first} to {last} of {}. A node \
                 with others fetches them when it runs; else restore the file from a copy",
                full_name(self.catalog, key)
            );
            return Some(BadPlace::of_group(group, problem));
        }
        let (file, _) = self.manifest.files().iter().find(|(_, file)| file.is_frail)?;
        let what = "one of its two directories or footers is damaged. Nothing is lost: the node \
                    writes the file anew when it runs";
        Some(BadPlace::in_dense(group, *file, what))
    }

    /// The ranges of offsets that no dense file has, as JSON.
    pub fn missing_to_json(&self) -> Vec<Value> {
        let told = self.missing().map(|(key, offsets)| {
            let (topic, partition) = topic_partition(self.catalog, key);
            json!({
                "topic": topic, "partition": partition,
                "first_offset": offsets.start.0, "last_offset": offsets.end.0 - 1,
            })
        });
        told.collect()
    }

    /// The dense files as JSON. For a file without a readable directory, only the size is known.
    pub fn files_to_json(&self) -> Vec<Value> {
        let told = self.state.files.dense.iter().map(|(id, bytes)| {
            let file = self.manifest.files().get(id);
            json!({
                "file": id.0,
                "bytes": bytes,
                "class": file.map(|file| match file.class {
                    Class::Passing => "passing",
                    Class::Lasting => "lasting",
                    Class::Compacted => "compacted",
                    Class::Segment | Class::SegmentWithCompacted => "kept",
                }),
                "record_bytes": file.map(|file| file.batch_bytes),
                "needed_bytes": file.map(|file| file.live_bytes),
                "needed_blocks": file.map(|file| file.live_blocks),
                "awaits_erasure": file.map(|file| file.unerased.is_some()),
            })
        });
        told.collect()
    }
}

/// A line for each range of [`Settled::missing_to_json`].
pub fn missing_to_text(missing: &[Value]) -> String {
    let lines = missing.iter().map(|range| {
        let topic = words(&range["topic"]);
        let partition = &range["partition"];
        let first = &range["first_offset"];
        let last = &range["last_offset"];
        format!("  MISSING: offsets {first} to {last} of {topic}-{partition}\n")
    });
    lines.collect()
}
