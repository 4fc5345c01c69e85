//! The uploads to the bucket that a leader has in flight.
//!
//! Once an object is stored, the leader appends a record about it to the journal. These records
//! keep the order of the objects' numbers, and are appended in the term of the upload. So a deposed
//! leader leaves garbage in the bucket, and never a gap.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use siphasher::sip::SipHasher;

use crate::dense::jobs::{Task, pack};
use crate::dense::{Block, Directory, JobSlot};
use crate::packs::record::{NO_PACK, encode_index};
use crate::packs::{Name, Pack, PackRecord, UploadedIndex};
use crate::replicated::Batch;
use crate::shard::boundary::bucket::BucketRequest;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::states::{Decided, StateKind};
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::job_slots::{JobSlots, NewJob, Proposal};
use crate::shard::storage::settle::pauses::Backoff;
use crate::shard::storage::settle::rewrites;
use hutong_protocol::limits::PACKS_IN_FLIGHT_MAX;
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// The blocks of one pack, by partition.
pub(super) type PackBlocks = BTreeMap<PartitionKey, Vec<Block>>;

/// The uploads of this term whose records aren't applied yet.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    /// The uploads to the bucket, in the order of their object numbers.
    uploads: VecDeque<Upload>,
    /// The random part of the uploaded objects' names. It changes after a failure, so that no name
    /// is sent twice.
    token: Option<u64>,
    /// The number of the next object. Numbers aren't used again, not even in a later term. So the
    /// report of an abandoned job matches no upload.
    next_number: u32,
    /// After a failure, no upload begins before this time.
    pub not_before: Time,
    backoff: Backoff,
}

#[derive(Debug)]
struct Upload {
    name: Name,
    replaces: Option<u32>,
    /// For each partition, the offset up to which its records are in the bucket after this upload.
    /// The map is empty unless the upload is a pack of new records.
    ends: BTreeMap<PartitionKey, Offset>,
    stage: UploadStage,
}

#[derive(Debug)]
enum UploadStage {
    /// A job reads the pack's blocks.
    Making,
    /// The object is on its way. The record is appended once the bucket has stored it.
    Sent(PackRecord),
    Stored(PackRecord),
    Appended,
}

/// Where the blocks of a pack come from.
pub(super) enum PackOf {
    /// The pack's blocks lie on this disk, and follow the records that are in the bucket already.
    NewRecords,
    /// The pack's blocks lie on this disk, and were in packs that are lost.
    LostRecords,
    /// The blocks come from this old pack, which the new one replaces.
    OldPack { number: u32, bytes: Bytes },
}

impl Uploads {
    pub fn is_empty(&self) -> bool {
        self.uploads.is_empty()
    }

    /// Whether an upload is under way that only replaces or indexes records which were uploaded
    /// before.
    pub fn has_maintenance(&self) -> bool {
        self.uploads.iter().any(|upload| upload.ends.is_empty())
    }

    /// The offset up to which a partition is in the bucket once the uploads in flight are done. It
    /// is 0 if none has its records.
    pub fn end(&self, key: PartitionKey) -> Offset {
        let newest = self.uploads.iter().rev().find_map(|upload| upload.ends.get(&key));
        newest.copied().unwrap_or_default()
    }

    /// Whether another upload may begin.
    pub fn may_begin(&self, context: &Context<'_>, job_slots: &JobSlots) -> bool {
        self.uploads.len() < PACKS_IN_FLIGHT_MAX
            && context.bucket_owner().is_some()
            && !job_slots.is_running(JobSlot::Pack)
    }

    /// Abandons all uploads to the bucket, because this node's term as leader is over.
    pub fn give_up_all(&mut self) {
        *self = Uploads { next_number: self.next_number, ..Uploads::default() };
    }

    fn next_name(&mut self, context: &Context<'_>) -> Option<Name> {
        let owner = context.bucket_owner()?;
        let log = &context.group.log;
        let number = self.next_number.max(log.stores.packs.next);
        self.next_number = number.checked_add(1)?;
        let token = *self.token.get_or_insert_with(|| {
            let mut random = SipHasher::new_with_keys(context.config.seed, context.now.time.0);
            (context.config.node.0, number, context.now.wallclock.0).hash(&mut random);
            random.finish()
        });
        Some(Name { owner, group: log.id, token, number })
    }

    /// Begins the upload of a pack of these blocks, and proposes the job that makes the pack.
    pub fn make_pack(
        &mut self,
        context: &Context<'_>,
        blocks: PackBlocks,
        of: PackOf,
        is_urgent: bool,
    ) -> Option<Proposal> {
        if blocks.is_empty() {
            return None;
        }
        let name = self.next_name(context)?;
        let (replaces, old_pack) = match of {
            PackOf::NewRecords => (None, None),
            PackOf::LostRecords => (Some(NO_PACK), None),
            PackOf::OldPack { number, bytes } => (Some(number), Some(bytes)),
        };
        let ends = blocks.iter().filter_map(|(key, blocks)| Some((*key, blocks.last()?.next)));
        let ends = if replaces.is_none() { ends.collect() } else { BTreeMap::new() };
        self.uploads.push_back(Upload { name, replaces, ends, stage: UploadStage::Making });
        let on_disk = blocks.values().flatten().filter(|_| old_pack.is_none());
        let reads = on_disk.map(|block| block.file).collect();
        let sources =
            blocks.into_iter().map(|(key, blocks)| rewrites::source(context, key, blocks));
        let pack_bytes = context.config.memory.packs.pack;
        let pack = pack::Pack::new(DenseId(name.number), sources.collect(), old_pack, pack_bytes);
        let job = NewJob { task: Task::Pack(pack), is_urgent, reads, needs_bytes: None };
        Some(Proposal::Start(Box::new(job)))
    }

    /// Uploads an index of these packs.
    pub fn put_index(&mut self, context: &mut Context<'_>, packs: &[Pack], replaces: Option<u32>) {
        let Some(index) = UploadedIndex::of(packs) else { return };
        let Some(name) = self.next_name(context) else { return };
        let stage = UploadStage::Sent(PackRecord::Indexed { name, replaces, index });
        self.uploads.push_back(Upload { name, replaces, ends: BTreeMap::new(), stage });
        context.ask_bucket(BucketRequest::Put { name, bytes: encode_index(name, packs).into() });
    }

    /// Sends a pack that a job has made to the bucket.
    pub fn on_packed(&mut self, context: &mut Context<'_>, file: Directory, bytes: Bytes) {
        let pack = Pack::new(file.file.0, file.blocks);
        let upload = self.uploads.iter_mut().find(|upload| upload.name.number == pack.number);
        let Some(upload) = upload else { return };
        let Upload { name, replaces, .. } = *upload;
        let at = context.now.wallclock;
        upload.stage = UploadStage::Sent(PackRecord::Added { name, replaces, at, pack });
        context.ask_bucket(BucketRequest::Put { name, bytes });
    }

    /// Abandons the upload whose job couldn't make its pack, and all later ones. Returns the number
    /// of the pack that it was to replace.
    pub fn on_pack_failed(&mut self, context: &mut Context<'_>) -> Option<u32> {
        let failed =
            self.uploads.iter().find(|upload| matches!(upload.stage, UploadStage::Making))?;
        let Upload { name, replaces, .. } = *failed;
        self.give_up_from(context, name);
        replaces
    }

    /// Handles the bucket's answer to an upload. Returns false if that upload was already
    /// abandoned.
    pub fn on_put(&mut self, context: &mut Context<'_>, name: Name, is_stored: bool) -> bool {
        let Some(upload) = self.uploads.iter_mut().find(|upload| upload.name == name) else {
            return false;
        };
        match std::mem::replace(&mut upload.stage, UploadStage::Making) {
            UploadStage::Sent(record) if is_stored => {
                upload.stage = UploadStage::Stored(record);
                self.backoff = Backoff::default();
                context.group.log.settled.plan_now();
            }
            _ => self.give_up_from(context, name),
        }
        true
    }

    /// Abandons this upload and all later ones, which would leave a gap without it. Their records
    /// are uploaded again under new names.
    fn give_up_from(&mut self, context: &mut Context<'_>, name: Name) {
        self.uploads.retain(|upload| upload.name.number < name.number);
        self.token = None;
        self.not_before = context.now.time + self.backoff.lengthen();
        context.group.log.settled.plan_by(self.not_before);
    }

    /// Appends a journal record for each stored object, and forgets the uploads whose journal
    /// records are applied.
    pub fn record_stored(&mut self, context: &mut Context<'_>) {
        let first_unapplied = context.group.log.stores.packs.next;
        self.uploads.retain(|upload| upload.name.number >= first_unapplied);
        while let Some(upload) =
            self.uploads.iter_mut().find(|upload| !matches!(upload.stage, UploadStage::Appended))
            && let UploadStage::Stored(record) = &upload.stage
        {
            // Tiering may have been switched off for a topic while its records were on their way.
            let is_unwanted = |(key, end): (&PartitionKey, &Offset)| {
                context.storage_settings(*key).is_some_and(|topic| !topic.tiering.is_on)
                    && *end > context.upload_end(*key)
            };
            if upload.ends.iter().any(is_unwanted) {
                let name = upload.name;
                return self.give_up_from(context, name);
            }
            append(context, record);
            upload.stage = UploadStage::Appended;
        }
    }
}

/// Appends a record about the bucket to the journal. This node must lead the group.
pub(super) fn append(context: &mut Context<'_>, record: &PackRecord) {
    let mut batch = Batch::default();
    record.encode(&mut batch.records);
    context.group.log.control.push(ControlItem::State(Decided::new(StateKind::Packs, batch)));
}
