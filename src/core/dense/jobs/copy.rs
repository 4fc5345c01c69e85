//! Copies blocks between nodes: one node gives them, and the other stores them in its own file.

use std::ops::Range;

use bytes::Bytes;

use super::NewFile;
use crate::dense::jobs::{Done, JobFiles, Progress, Stop};
use crate::dense::{Block, Cleaned, Storage};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// All batches that a node has of some offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parcel {
    pub key: PartitionKey,
    pub offsets: Range<Offset>,
    pub max_timestamp: i64,
    /// The giver's `Cleaned::purged` and [`Cleaned::dropped`].
    pub purged: Offset,
    pub dropped: Offset,
    pub batches: Bytes,
}

impl Parcel {
    /// Says that these offsets are in the bucket, and so are all before them that still exist.
    pub fn packed(key: PartitionKey, offsets: Range<Offset>) -> Parcel {
        let (purged, dropped) = (Offset(i64::MAX), Offset(0));
        Parcel { key, offsets, max_timestamp: i64::MAX, purged, dropped, batches: Bytes::new() }
    }

    /// Whether it says that.
    pub fn is_packed(&self) -> bool {
        *self == Parcel::packed(self.key, self.offsets.clone())
    }
}

/// The task that fills parcels.
#[derive(Debug)]
pub struct Give {
    parcels: std::vec::IntoIter<(Parcel, Option<Block>)>,
    given: Given,
}

/// The parcels that could be filled, and the blocks of the others.
#[derive(Debug, Default)]
pub struct Given {
    pub parcels: Vec<Parcel>,
    pub rotten: Vec<(PartitionKey, Block)>,
}

impl Give {
    /// A task that fills each parcel from its block. A parcel without a block stays empty.
    pub fn new(parcels: Vec<(Parcel, Option<Block>)>) -> Give {
        Give { parcels: parcels.into_iter(), given: Given::default() }
    }

    pub(super) fn advance(&mut self, files: &mut JobFiles, storage: &mut dyn Storage) -> Progress {
        let next =
            self.parcels.as_slice().iter().map_while(|(it, block)| Some((it.key, (*block)?)));
        if let Some(progress) = files.prepare(storage, next) {
            return progress;
        }
        let Some((mut parcel, block)) = self.parcels.next() else {
            return Progress::Done(Done::Given(std::mem::take(&mut self.given)));
        };
        if let Some(block) = block {
            let Ok(batches) = files.reader.read(storage, files.group, parcel.key, block) else {
                self.given.rotten.push((parcel.key, block));
                return Progress::Bytes(block.read_bytes());
            };
            parcel.batches = Bytes::copy_from_slice(batches);
        }
        self.given.parcels.push(parcel);
        Progress::Bytes(block.map_or(0, |block| block.read_bytes()))
    }
}

/// The task that writes parcels to a file.
#[derive(Debug)]
pub struct Store {
    pub parcels: Vec<Parcel>,
    /// Whether the parcels replace larger blocks, so that the file may use the disk's reserve.
    pub frees_space: bool,
    output: NewFile,
    cleaned: Vec<(PartitionKey, Cleaned)>,
    stored: usize,
}

impl Store {
    /// `cleaned` is the state of the partitions' compaction once they have these parcels.
    pub fn new(
        output: NewFile,
        parcels: Vec<Parcel>,
        cleaned: Vec<(PartitionKey, Cleaned)>,
    ) -> Store {
        Store { parcels, frees_space: false, output, cleaned, stored: 0 }
    }

    pub(super) fn advance(
        &mut self,
        files: &mut JobFiles,
        storage: &mut dyn Storage,
    ) -> Result<Progress, Stop> {
        let Some(writer) = &mut files.writer else {
            let bytes = self.parcels.iter().map(|parcel| parcel.batches.len() as u64).sum();
            return files.create(storage, self.output, bytes, self.frees_space);
        };
        let Some(parcel) = self.parcels.get(self.stored) else {
            files.finish(storage, std::mem::take(&mut self.cleaned))?;
            return Ok(Progress::Done(Done::Stored));
        };
        self.stored += 1;
        let offsets = parcel.offsets.clone();
        writer.add(storage, parcel.key, offsets, &parcel.batches, parcel.max_timestamp)?;
        // The giver may have kept these blocks apart because of their age.
        writer.cut(storage)?;
        Ok(Progress::Bytes(parcel.batches.len()))
    }
}
