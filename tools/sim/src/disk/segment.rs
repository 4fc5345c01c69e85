//! A segment file. Its blocks refer to the written pages, so a write copies nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use hutong_core::journal::buffer::Buffer;
use hutong_core::journal::format::{Entry, EntryHead};
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::position::Position;

/// The error of a read that meets a bad sector.
pub const BAD_SECTOR: &str = "Input/output error (os error 5)";

/// The bytes that stand in for an unreadable sector when its file is copied.
pub const RUINED: [u8; ENTRY_ALIGN_BYTES] = [0xEE; ENTRY_ALIGN_BYTES];

/// The unreadable sectors of a file, each by its first byte.
#[derive(Clone, Debug, Default)]
pub struct BadSectors(BTreeSet<u64>);

impl BadSectors {
    /// Adds the sector with this byte, and returns its beginning.
    pub fn add(&mut self, byte: u64) -> u64 {
        let start = byte - byte % ENTRY_ALIGN_BYTES as u64;
        self.0.insert(start);
        start
    }

    /// Makes the sectors in this range of bytes readable again, as writing them does.
    pub fn repair(&mut self, bytes: &Range<u64>) {
        self.0.retain(|start| !bytes.contains(start));
    }

    /// Fails if a read of `bytes` bytes from the position `at` touches an unreadable sector.
    pub fn check(&self, at: u64, bytes: usize) -> Result<(), String> {
        match self.0.range(at..at + bytes as u64).next() {
            Some(_) => Err(BAD_SECTOR.into()),
            None => Ok(()),
        }
    }
}

/// A segment file. Blocks that were never written are zeros.
#[derive(Clone, Debug)]
pub struct Segment {
    blocks: Vec<Option<(Buffer, u32)>>,
    /// How many of its first bytes have space on disk.
    pub space: u64,
    pub bad: BadSectors,
    /// The journal entries that later writes have replaced, by their positions in the segment.
    pub replaced: BTreeMap<u64, Vec<u8>>,
}

impl Segment {
    /// A file with this many blocks of zeros, and no space yet.
    pub fn new(blocks: u64) -> Segment {
        Segment {
            blocks: vec![None; blocks as usize],
            space: 0,
            bad: BadSectors::default(),
            replaced: BTreeMap::new(),
        }
    }

    /// Overwrites these bytes with zeros. They must be aligned.
    pub fn clear(&mut self, bytes: &Range<u64>) {
        let block = |byte: u64| byte as usize / ENTRY_ALIGN_BYTES;
        self.blocks[block(bytes.start)..block(bytes.end)].fill(None);
        self.bad.repair(bytes);
    }

    /// Makes the sector with this byte unreadable.
    pub fn ruin(&mut self, byte: u64) {
        let block = self.bad.add(byte) as usize / ENTRY_ALIGN_BYTES;
        self.blocks[block] = Some((Buffer::copy_of(&RUINED), 0));
    }

    /// Its size.
    pub fn bytes(&self) -> usize {
        self.blocks.len() * ENTRY_ALIGN_BYTES
    }

    /// Writes a page at byte `at`, which must be aligned.
    pub fn write(&mut self, at: u64, buffer: &Buffer) {
        self.bad.repair(&(at..at + buffer.bytes().len() as u64));
        let first = at as usize / ENTRY_ALIGN_BYTES;
        for number in 0..buffer.bytes().len() / ENTRY_ALIGN_BYTES {
            self.blocks[first + number] = Some((buffer.clone(), number as u32));
        }
    }

    /// Reads from byte `at`, which must be aligned.
    pub fn read(&self, at: u64, into: &mut [u8]) {
        let first = at as usize / ENTRY_ALIGN_BYTES;
        for (number, into) in into.chunks_mut(ENTRY_ALIGN_BYTES).enumerate() {
            match self.blocks.get(first + number) {
                Some(Some((buffer, block))) => {
                    let from = *block as usize * ENTRY_ALIGN_BYTES;
                    into.copy_from_slice(&buffer.bytes()[from..from + into.len()]);
                }
                _ => into.fill(0),
            }
        }
    }

    /// The entry at byte `at`, if it is complete and belongs at `position`.
    pub fn entry(&self, at: u64, position: Position) -> Option<Vec<u8>> {
        let mut bytes = vec![0; ENTRY_ALIGN_BYTES];
        self.read(at, &mut bytes);
        let head = EntryHead::read(&bytes, position)?;
        if at as usize + head.entry_bytes() > self.bytes() {
            return None;
        }
        bytes.resize(head.entry_bytes(), 0);
        self.read(at, &mut bytes);
        Entry::read(&bytes, position).is_some().then_some(bytes)
    }
}
