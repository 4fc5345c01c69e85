//! The objects that a leader has on their way. Their records follow their uploads, in the order of
//! their numbers and in the same term. So a deposed leader leaves garbage, and never a gap.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use siphasher::sip::SipHasher;

use crate::dense::jobs::{Stop, Task, pack};
use crate::dense::{Block, Directory, Lane};
use crate::packs::record::encode_index;
use crate::packs::{Index, Name, Pack, Record};
use crate::shard::boundary::bucket::{BucketRequest, ObjectFailure};
use crate::shard::log::packed::Loss;
use crate::shard::settle::{Backoff, Settle, settings};
use hutong_protocol::limits::PACKS_IN_FLIGHT_MAX;
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::Offset;

/// The uploads of a term whose records aren't applied yet.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    token: Option<u64>,
    all: VecDeque<Upload>,
}

#[derive(Debug)]
struct Upload {
    name: Name,
    replaces: Option<u32>,
    /// The packed ends after it. An index and a pack that replaces another have none.
    ends: BTreeMap<PartitionKey, Offset>,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Making,
    Sent(Record),
    Stored(Record),
    Proposed,
}

impl Uploads {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether one of them brings no new records.
    pub fn has_chore(&self) -> bool {
        self.all.iter().any(|upload| upload.ends.is_empty())
    }

    /// How far they pack a partition, or 0.
    pub fn end(&self, key: PartitionKey) -> Offset {
        self.all.iter().rev().find_map(|it| it.ends.get(&key).copied()).unwrap_or_default()
    }
}

impl Settle<'_> {
    /// Whether another pack may be begun.
    pub(super) fn may_pack(&self) -> bool {
        let has_room = self.plan.bucket.lead.uploads.all.len() < PACKS_IN_FLIGHT_MAX;
        has_room && self.owner().is_some() && !self.is_running(Lane::Pack)
    }

    fn next_name(&mut self) -> Option<Name> {
        let (owner, group, work) = (self.owner()?, self.group.log.id, &mut self.plan.bucket);
        let number = work.next_number.max(self.group.log.stores.packs.next);
        work.next_number = number.checked_add(1)?;
        let mut random = SipHasher::new_with_keys(self.config.seed, self.now.time.0);
        (self.config.node.0, number, self.now.wallclock.0).hash(&mut random);
        Some(Name {
            owner,
            group,
            token: *work.lead.uploads.token.get_or_insert(random.finish()),
            number,
        })
    }

    /// Begins a pack of these blocks. They lie on the disk, or in the `old` pack.
    pub(super) fn make_pack(
        &mut self,
        blocks: BTreeMap<PartitionKey, Vec<Block>>,
        replaces: Option<u32>,
        old: Option<Bytes>,
    ) {
        let Some(name) = blocks.first_key_value().and_then(|_| self.next_name()) else { return };
        let ends = blocks.iter().filter_map(|(key, blocks)| Some((*key, blocks.last()?.next)));
        let ends = ends.filter(|_| replaces.is_none()).collect();
        let work = &mut self.plan.bucket;
        work.in_use =
            blocks.values().flatten().filter(|_| old.is_none()).map(|it| it.file).collect();
        work.lead.uploads.all.push_back(Upload { name, replaces, ends, stage: Stage::Making });
        let sources = blocks.into_iter().map(|(key, blocks)| self.source(key, blocks)).collect();
        let task =
            pack::Pack::new(DenseId(name.number), sources, old, self.config.memory.packs.pack);
        self.run(Task::Pack(task), self.is_disk_short());
    }

    /// Uploads an index of these packs.
    pub(super) fn make_index(&mut self, packs: &[Pack], replaces: Option<u32>) {
        let Some(index) = Index::of(packs) else { return };
        let Some(name) = self.next_name() else { return };
        let stage = Stage::Sent(Record::Indexed { name, replaces, index });
        self.plan.bucket.lead.uploads.all.push_back(Upload {
            name,
            replaces,
            ends: BTreeMap::new(),
            stage,
        });
        self.request(BucketRequest::Put { name, bytes: encode_index(name, packs).into() });
    }

    fn upload(&mut self, is_it: impl Fn(&Upload) -> bool) -> Option<&mut Upload> {
        self.leads();
        self.plan.bucket.lead.uploads.all.iter_mut().find(|upload| is_it(upload))
    }

    /// A job has made a pack.
    pub(in crate::shard::settle) fn on_packed(&mut self, directory: Directory, bytes: Bytes) {
        let (pack, at) = (Pack::new(directory.file.0, directory.blocks), self.now.wallclock);
        let Some(upload) = self.upload(|it| it.name.number == pack.number) else { return };
        let Upload { name, replaces, .. } = *upload;
        upload.stage = Stage::Sent(Record::Added { name, replaces, at, pack });
        self.request(BucketRequest::Put { name, bytes });
    }

    /// It has met a damaged block, on the disk or in the old pack.
    pub(in crate::shard::settle) fn on_unpacked(&mut self, stop: Stop) {
        let failed =
            self.upload(|it| matches!(it.stage, Stage::Making)).map(|it| (it.name, it.replaces));
        match (stop, failed) {
            (Stop::Rotten(key, block), _) => self.on_rotten(key, &block),
            (Stop::Io(_), Some((_, Some(old)))) => self.on_lost(old, Loss::Damaged),
            (Stop::Io(_), _) => {}
        }
        failed.into_iter().for_each(|(name, _)| self.give_up_from(name));
    }

    /// An upload is over.
    pub(crate) fn on_put(&mut self, name: Name, result: Result<(), ObjectFailure>) {
        let Some(upload) = self.upload(|it| it.name == name) else { return };
        match (result, std::mem::replace(&mut upload.stage, Stage::Making)) {
            (Ok(()), Stage::Sent(record)) => {
                upload.stage = Stage::Stored(record);
                self.plan.bucket.lead.backoff = Backoff::default();
                self.group.log.settled.plan_now();
            }
            (result, _) => {
                if let Err(ObjectFailure::Away(why)) = result {
                    self.complain_of_bucket(&why);
                }
                self.give_up_from(name);
            }
        }
    }

    /// The packs behind a failed one would leave a gap, so all are made again, under new names.
    fn give_up_from(&mut self, name: Name) {
        let lead = &mut self.plan.bucket.lead;
        lead.uploads.all.retain(|upload| upload.name.number < name.number);
        (lead.uploads.token, lead.not_before) = (None, self.now.time + lead.backoff.lengthen());
        self.group.log.settled.plan_by(lead.not_before);
    }

    /// Appends the records of the uploads that are over, and forgets those that are applied.
    pub(super) fn record_uploads(&mut self) {
        let (next, catalog) = (self.group.log.stores.packs.next, self.catalog);
        self.plan.bucket.lead.uploads.all.retain(|upload| upload.name.number >= next);
        while let Some(upload) = self.upload(|it| !matches!(it.stage, Stage::Proposed))
            && let Stage::Stored(record) = &upload.stage
        {
            let (name, record) = (upload.name, record.clone());
            let mut topics = upload.ends.keys().filter_map(|key| settings(catalog, *key));
            if topics.any(|topic| !topic.tiering.is_on) {
                return self.give_up_from(name);
            }
            upload.stage = Stage::Proposed;
            self.propose(&record);
        }
    }
}
