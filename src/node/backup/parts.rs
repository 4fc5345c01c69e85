//! Uploads the files of a backup to a bucket, in parts. A part that the last backup has is shared.
//!
//! Dense files pass through the scratch folder one at a time. Only their directories stay there,
//! for the check of the whole backup.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use aws_lc_rs::digest::{SHA256, digest};

use super::dense_file::{Original, copy_file};
use super::live_source::{PIECE_BYTES, Pace, read_paced};
use super::source::{self, OpenFile};
use super::target::Room;
use crate::bucket::claims::{Part, StoredFile};
use crate::data_dir::dense_path;
use crate::disk::budget::{DiskBudget, DiskShare, DiskUser};
use crate::os::aligned::AlignedMemory;
use hutong_bucket::Bucket;
use hutong_core::dense::block::bytes_of;
use hutong_core::dense::gather::read_blocks;
use hutong_core::dense::writer::Writer;
use hutong_core::dense::{Block, Class, Directory};
use hutong_core::journal::page::align_up;
use hutong_core::metadata::Catalog;
use hutong_core::shard::log::checkpoint::Checkpoint;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// How many names a part is tried under.
const ATTEMPTS: u32 = 3;

/// The origin of a file that has only needed blocks ends with this, and the number of deleted ones.
const WITHOUT: &str = " without ";

/// What the checkpoints of a backup say about the blocks of its dense files.
#[derive(Default)]
pub(super) struct Needed {
    log_starts: BTreeMap<PartitionKey, Offset>,
    packed_ends: BTreeMap<PartitionKey, Offset>,
    catalog: Option<Catalog>,
}

impl Needed {
    pub fn add(&mut self, state: Checkpoint) {
        for partition in state.partitions.iter() {
            self.log_starts.insert(partition.key, partition.log_start());
            self.packed_ends.insert(partition.key, state.stores.packs.end(partition.key));
        }
        self.catalog = self.catalog.take().or(state.catalog);
    }

    fn is_deleted(&self, (key, block): &(PartitionKey, Block)) -> bool {
        self.log_starts.get(key).is_some_and(|start| block.next <= *start)
            || self.catalog.as_ref().is_some_and(|catalog| catalog.was_deleted(*key))
    }

    fn has(&self, keyed @ (key, block): &(PartitionKey, Block)) -> bool {
        !self.is_deleted(keyed) && self.packed_ends.get(key).is_none_or(|end| block.next > *end)
    }
}

/// The uploads of one backup.
pub(super) struct Uploader<'a> {
    bucket: &'a Bucket,
    folder: String,
    count: u32,
    part_bytes: usize,
    budget: Arc<DiskBudget>,
    /// The parts in the bucket by their hashes, and the dense files by their origins.
    parts: BTreeMap<String, Part>,
    dense: BTreeMap<String, StoredFile>,
    /// The files of this backup so far.
    pub files: BTreeMap<String, StoredFile>,
    /// Whether each dense file that may have deleted records is written anew without them.
    pub erases: bool,
}

pub(super) fn sha256(bytes: &[u8]) -> String {
    digest(&SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

impl<'a> Uploader<'a> {
    pub fn new(
        bucket: &'a Bucket,
        folder: String,
        part_bytes: usize,
        budget: Arc<DiskBudget>,
    ) -> Self {
        let (parts, dense, files) = Default::default();
        Uploader {
            bucket,
            folder,
            count: 0,
            part_bytes,
            budget,
            parts,
            dense,
            files,
            erases: false,
        }
    }

    /// Notes a file that the bucket has whole.
    pub fn share(&mut self, file: &StoredFile) {
        self.parts.extend(file.parts.iter().map(|part| (part.sha256.clone(), part.clone())));
        let original = file.origin.as_ref().and_then(|origin| origin.split(WITHOUT).next());
        self.dense.extend(original.map(|original| (original.into(), file.clone())));
    }

    /// Uploads a file of the scratch folder, which has only zeros behind `used`.
    pub fn file(
        &mut self,
        dir: &Path,
        name: &str,
        used: u64,
        pace: &mut Pace<'_>,
    ) -> Result<&mut StoredFile> {
        let unreadable = || format!("can't read {name} in {}", dir.display());
        let file = source::open(&dir.join(name)).with_context(unreadable)?;
        let mut stored = StoredFile { bytes: file.metadata()?.len(), ..StoredFile::default() };
        let (used, mut piece) = (used.min(stored.bytes), AlignedMemory::zeroed(PIECE_BYTES));
        for at in (0..used).step_by(self.part_bytes) {
            let length = self.part_bytes.min((used - at) as usize);
            let mut bytes = Vec::with_capacity(align_up(length));
            let read = DiskShare::new(&self.budget, DiskUser::Backups).in_pieces(
                align_up(length),
                PIECE_BYTES,
                std::thread::sleep,
                |range| {
                    let read = OpenFile::read_at(
                        &file,
                        &mut piece.bytes_mut()[..range.len()],
                        at + range.start as u64,
                    )?;
                    bytes.extend_from_slice(&piece.bytes()[..read]);
                    Ok(())
                },
            );
            read.with_context(unreadable)?;
            anyhow::ensure!(bytes.len() >= length, unreadable());
            pace.count(0);
            stored.parts.push(Part { at, ..self.part(bytes.into())? });
        }
        Ok(self.files.entry(name.into()).insert_entry(stored).into_mut())
    }

    fn part(&mut self, bytes: bytes::Bytes) -> Result<Part> {
        let (sha256, last) = (sha256(&bytes), self.count + ATTEMPTS);
        while !self.parts.contains_key(&sha256) {
            self.count += 1;
            let name = format!("{}{}", self.folder, self.count);
            match self.bucket.put(&name, bytes.clone()) {
                Err(_) if self.count < last => continue,
                put => put?,
            }
            self.parts.insert(
                sha256.clone(),
                Part { at: 0, bytes: bytes.len() as u64, name, sha256: sha256.clone() },
            );
        }
        Ok(self.parts[&sha256].clone())
    }

    /// Uploads at least the needed blocks of a dense file. Returns its damaged blocks.
    pub fn dense(
        &mut self,
        original: &Original<'_>,
        origin: String,
        needed: &Needed,
        room: &Room,
        pace: &mut Pace<'_>,
    ) -> Result<Vec<(PartitionKey, Block)>> {
        let Original { group, id, bytes, .. } = *original;
        let (path, name) = (
            dense_path(room.path(), group, id),
            dense_path(Path::new(""), group, id).display().to_string(),
        );
        let mut rotten = Vec::new();
        let Some(directory) = original.directory(pace)? else { return Ok(rotten) };
        let blocks = Vec::from_iter(directory.blocks.iter().copied().filter(|it| needed.has(it)));
        let deleted = directory.blocks.iter().filter(|it| needed.is_deleted(it)).count();
        // A kept segment lists no blocks for the records that were deleted before it was settled.
        let must_sift = self.erases && (deleted > 0 || directory.class.is_kept());
        let sifted = format!("{origin}{WITHOUT}{deleted}");
        let known = self
            .dense
            .get(&origin)
            .filter(|known| !must_sift || known.origin.as_ref() == Some(&sifted));
        if blocks.is_empty() {
            return Ok(rotten);
        } else if let Some(known) = known {
            self.files.insert(name, known.clone());
        } else {
            // A few records of other topics must not send a segment to the bucket a second time.
            let is_sparse = bytes_of(blocks.iter().map(|it| &it.1))
                < (bytes / 2).min(2 * self.part_bytes as u64);
            let is_sifted = (must_sift || is_sparse)
                && copy_blocks(original, &directory, &blocks, room, pace)
                    .map_err(|error| room.failed(&error))?;
            if !is_sifted {
                let _ = fs::remove_file(&path);
                rotten = copy_file(original, room, pace)?;
            }
            let stored = self.file(room.path(), &name, u64::MAX, pace)?;
            stored.origin = rotten.is_empty().then_some(if is_sifted { sifted } else { origin });
            let stored = stored.clone();
            self.share(&stored);
        }
        let end = directory.encode(group);
        let kept =
            File::create(path).and_then(|it| it.write_all_at(&end, bytes - end.len() as u64));
        kept.map(|()| rotten).map_err(|error| room.failed(&error))
    }
}

/// Writes a dense file with only these blocks of another. Returns whether all could be read.
fn copy_blocks(
    &Original { group, id, file, .. }: &Original<'_>,
    directory: &Directory,
    blocks: &[(PartitionKey, Block)],
    room: &Room,
    pace: &mut Pace<'_>,
) -> std::io::Result<bool> {
    room.check(bytes_of(blocks.iter().map(|(_, block)| block)))?;
    let mut copy = File::create(dense_path(room.path(), group, id))?;
    let class = if directory.class.is_kept() { Class::Lasting } else { directory.class };
    let mut writer = Writer::new(group, id, class).in_memory(0);
    let (mut piece, mut is_whole) = (AlignedMemory::zeroed(PIECE_BYTES), Ok(true));
    let mut read = |at, into: &mut [u8]| {
        read_paced(file, at, into, &mut piece, pace).map_err(|error| error.to_string())
    };
    read_blocks(blocks, &mut read, |key, block, found| match (found, &is_whole) {
        (Ok(found), Ok(true)) => {
            writer.add_block(key, block, &found[block.batches(&found)]);
            is_whole = copy.write_all(&writer.take_front()).map(|()| true);
        }
        (Err(_), Ok(_)) => is_whole = Ok(false),
        _ => {}
    });
    copy.write_all(&writer.into_bytes(directory.cleaned.clone()).1).and(is_whole)
}
