//! Uploads the files of a backup to a bucket. Each file is cut into objects, its *parts*. A part
//! that the last backup has uploaded already is reused.
//!
//! Dense files pass through the local scratch folder one at a time. After its upload, only a file's
//! directory (its list of blocks) stays there, for the final check of the whole backup.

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
use super::target::CopyRoom;
use crate::bucket::claims::{FilePart, StoredFile};
use crate::data_dir::dense_path;
use crate::disk::budget::{DiskBudget, DiskShare, DiskUser};
use crate::os::aligned::AlignedMemory;
use hutong_bucket::Bucket;
use hutong_core::dense::block::bytes_of;
use hutong_core::dense::gather::read_blocks;
use hutong_core::dense::writer::DenseWriter;
use hutong_core::dense::{Block, Class, Directory};
use hutong_core::journal::buffer::align_up;
use hutong_core::metadata::Catalog;
use hutong_core::shard::log::checkpoint::Checkpoint;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// How many times the upload of a part is tried. Each attempt uses a new object name.
const ATTEMPTS: u32 = 3;

/// An uploaded dense file's `origin` is a text that identifies the node's file. This mark in it
/// says that unneeded blocks were left out. The number of deleted blocks follows the mark.
const WITHOUT: &str = " without ";

/// Tells which blocks of its dense files a backup needs, according to its checkpoints. Blocks are
/// left out if their records are deleted, or are in tiered storage.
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

    fn is_deleted(&self, key: PartitionKey, block: &Block) -> bool {
        self.log_starts.get(&key).is_some_and(|start| block.next <= *start)
            || self.catalog.as_ref().is_some_and(|catalog| catalog.was_deleted(key))
    }

    fn has(&self, key: PartitionKey, block: &Block) -> bool {
        let is_packed = self.packed_ends.get(&key).is_some_and(|end| block.next <= *end);
        !is_packed && !self.is_deleted(key, block)
    }
}

/// Uploads the files of one backup, and remembers which parts and files the bucket has already.
pub(super) struct Uploader<'a> {
    bucket: &'a Bucket,
    folder: String,
    /// How many object names the backup's upload has used so far. Its objects are numbered from 1
    /// within `folder`.
    count: u32,
    part_bytes: usize,
    budget: Arc<DiskBudget>,
    /// The uploaded objects with pieces of backups' files that the bucket has, by their SHA-256
    /// hashes.
    parts: BTreeMap<String, FilePart>,
    /// The dense files that the bucket has, by the identity of the node's file that was copied.
    dense: BTreeMap<String, StoredFile>,
    /// The files of this backup that are uploaded or reused so far, by their paths within it.
    pub files: BTreeMap<String, StoredFile>,
    /// Whether each dense file that may have deleted records is uploaded again without them.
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
        Uploader {
            bucket,
            folder,
            count: 0,
            part_bytes,
            budget,
            parts: BTreeMap::new(),
            dense: BTreeMap::new(),
            files: BTreeMap::new(),
            erases: false,
        }
    }

    /// Notes that the bucket has all parts of this file, so that they can be reused.
    pub fn share(&mut self, file: &StoredFile) {
        self.parts.extend(file.parts.iter().map(|part| (part.sha256.clone(), part.clone())));
        let original = file.origin.as_ref().and_then(|origin| origin.split(WITHOUT).next());
        if let Some(original) = original {
            self.dense.insert(original.into(), file.clone());
        }
    }

    /// Uploads the file `name` from the folder `dir`. Only the first `used` bytes are uploaded, and
    /// the rest of the file must be zeros.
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
        let used = used.min(stored.bytes);
        let mut piece = AlignedMemory::zeroed(PIECE_BYTES);
        for at in (0..used).step_by(self.part_bytes) {
            let length = self.part_bytes.min((used - at) as usize);
            let mut bytes = Vec::with_capacity(align_up(length));
            let read = DiskShare::new(&self.budget, DiskUser::Backups).in_pieces(
                align_up(length),
                PIECE_BYTES,
                std::thread::sleep,
                |range| {
                    let into = &mut piece.bytes_mut()[..range.len()];
                    let read = OpenFile::read_at(&file, into, at + range.start as u64)?;
                    bytes.extend_from_slice(&piece.bytes()[..read]);
                    Ok(())
                },
            );
            read.with_context(unreadable)?;
            anyhow::ensure!(bytes.len() >= length, unreadable());
            // Reporting progress, even of no bytes, makes the backup ask the shards again to keep
            // their files.
            pace.count(0);
            stored.parts.push(FilePart { at, ..self.part(bytes.into())? });
        }
        Ok(self.files.entry(name.into()).insert_entry(stored).into_mut())
    }

    /// Uploads one part of a file, unless the bucket has a part with the same hash.
    fn part(&mut self, bytes: bytes::Bytes) -> Result<FilePart> {
        let sha256 = sha256(&bytes);
        let last_attempt = self.count + ATTEMPTS;
        while !self.parts.contains_key(&sha256) {
            self.count += 1;
            let name = format!("{}{}", self.folder, self.count);
            match self.bucket.put(&name, bytes.clone()) {
                Err(_) if self.count < last_attempt => continue,
                put => put?,
            }
            self.parts.insert(
                sha256.clone(),
                FilePart { at: 0, bytes: bytes.len() as u64, name, sha256: sha256.clone() },
            );
        }
        Ok(self.parts[&sha256].clone())
    }

    /// Uploads a dense file, or only its needed blocks, unless the bucket has the file already.
    /// `origin` identifies the node's file. Returns the blocks that were found damaged.
    pub fn dense(
        &mut self,
        original: &Original<'_>,
        origin: String,
        needed: &Needed,
        room: &CopyRoom,
        pace: &mut Pace<'_>,
    ) -> Result<Vec<(PartitionKey, Block)>> {
        let Original { group, id, bytes, .. } = *original;
        let path = dense_path(room.path(), group, id);
        let name = dense_path(Path::new(""), group, id).display().to_string();
        let Some(directory) = original.directory(pace)? else { return Ok(Vec::new()) };
        let mut blocks = directory.blocks.clone();
        blocks.retain(|(key, block)| needed.has(*key, block));
        if blocks.is_empty() {
            return Ok(Vec::new());
        }
        let deleted =
            directory.blocks.iter().filter(|(key, block)| needed.is_deleted(*key, block)).count();
        // A journal segment that was kept as a dense file may contain deleted records for which its
        // directory lists no block.
        let must_filter = self.erases && (deleted > 0 || directory.class.is_kept());
        let filtered_origin = format!("{origin}{WITHOUT}{deleted}");
        let reusable = self
            .dense
            .get(&origin)
            .filter(|known| !must_filter || known.origin.as_ref() == Some(&filtered_origin));
        let mut rotten = Vec::new();
        if let Some(known) = reusable {
            self.files.insert(name, known.clone());
        } else {
            // If most of a file is in tiered storage already, a few records of other topics must
            // not cause the whole file to be uploaded a second time.
            let needed_bytes = bytes_of(blocks.iter().map(|(_, block)| block));
            let is_sparse = needed_bytes < (bytes / 2).min(2 * self.part_bytes as u64);
            let is_filtered = (must_filter || is_sparse)
                && copy_blocks(original, &directory, &blocks, room, pace)
                    .map_err(|error| room.failed(&error))?;
            if !is_filtered {
                let _ = fs::remove_file(&path);
                rotten = copy_file(original, room, pace)?;
            }
            let stored = self.file(room.path(), &name, u64::MAX, pace)?;
            // A dense file that was uploaded with damaged blocks isn't marked as a copy of the
            // node's file. So the next backup reads that file again.
            if rotten.is_empty() {
                stored.origin = Some(if is_filtered { filtered_origin } else { origin });
            }
            let stored = stored.clone();
            self.share(&stored);
        }
        // The final check of the backup only reads the directory at the end of each dense file.
        let end = directory.encode(group);
        File::create(path)
            .and_then(|file| file.write_all_at(&end, bytes - end.len() as u64))
            .map_err(|error| room.failed(&error))?;
        Ok(rotten)
    }
}

/// Writes a new dense file that has only these blocks of the original. Returns false if any of the
/// blocks can't be read.
fn copy_blocks(
    &Original { group, id, file, .. }: &Original<'_>,
    directory: &Directory,
    blocks: &[(PartitionKey, Block)],
    room: &CopyRoom,
    pace: &mut Pace<'_>,
) -> std::io::Result<bool> {
    room.check(bytes_of(blocks.iter().map(|(_, block)| block)))?;
    let mut copy = File::create(dense_path(room.path(), group, id))?;
    let class = if directory.class.is_kept() { Class::Lasting } else { directory.class };
    let mut writer = DenseWriter::new(group, id, class).in_memory(0);
    let mut piece = AlignedMemory::zeroed(PIECE_BYTES);
    let mut is_whole = Ok(true);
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
