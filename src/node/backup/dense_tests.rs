//! Dense files that are copied while others come and go.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use super::dense_copy::DenseCopy;
use super::dense_file::{Original, copy_file};
use super::live_source::Pace;
use super::source::OpenFile;
use super::target::Target;
use crate::data_dir::{dense_path, group_dir};
use hutong_core::dense::dead_extents::DeadExtents;
use hutong_core::dense::{Block, Class, Directory};
use hutong_core::journal::buffer::align_up;
use hutong_core::shard::boundary::files::FileIdentity;
use hutong_protocol::model::ids::{
    CATALOG_GROUP as GROUP, DenseId, NodeId, PartitionKey, SegmentId,
};
use hutong_protocol::model::position::Offset;
use hutong_testkit::TempDir;

const KEY: PartitionKey = PartitionKey(7);

/// The directories of a node and of its copy.
struct Dirs {
    top: TempDir,
    target: Target,
}

impl Dirs {
    fn new() -> (Dirs, DenseCopy) {
        let top = TempDir::default();
        let from = top.join("data");
        fs::create_dir_all(group_dir(&from, GROUP)).unwrap();
        let target = Target::make(&from, 4096, &top.join("copy")).unwrap();
        let copy =
            DenseCopy::new(super::source::Directory::of(&from, NodeId(0)), GROUP, target.room());
        (Dirs { top, target }, copy)
    }

    fn path(&self, file: u32) -> PathBuf {
        dense_path(&self.top.join("data"), GROUP, DenseId(file))
    }

    /// Writes a file with blocks of these sizes, one for each offset from 0 on.
    fn settle(&self, number: u32, sizes: &[u32]) -> (Vec<u8>, Directory) {
        let file = DenseId(number);
        let mut content = Vec::new();
        let mut blocks = Vec::new();
        for (offset, &bytes) in (0..).zip(sizes) {
            let first = Offset(offset);
            let next = Offset(offset + 1);
            let at = content.len() as u64;
            let block = Block { first, next, max_timestamp: 0, at, bytes, file };
            let batches: Vec<u8> = (0..bytes).map(|at| (at % 251) as u8).collect();
            content.extend(&batches);
            content.extend(block.seal(KEY, &batches));
            blocks.push((KEY, block));
        }
        let directory = Directory::new(file, Class::Lasting, blocks);
        content.resize(align_up(content.len()), 0);
        content.extend(directory.encode(GROUP));
        fs::write(self.path(number), &content).unwrap();
        (content, directory)
    }

    fn remove(&self, file: u32) {
        fs::remove_file(self.path(file)).unwrap();
    }

    fn copied(&self) -> Vec<Vec<u8>> {
        let paths = (0..10).map(|file| dense_path(self.target.path(), GROUP, DenseId(file)));
        paths.filter_map(|path| fs::read(path).ok()).collect()
    }
}

fn catch_up(copy: &mut DenseCopy) -> usize {
    copy.catch_up(&mut Pace::new(None, &mut |_| ())).unwrap() as usize
}

#[test]
fn the_copy_has_the_files_of_the_moment_at_which_they_were_held() {
    let (dirs, mut copy) = Dirs::new();
    let (first, _) = dirs.settle(1, &[100, 5000]);
    assert_eq!(catch_up(&mut copy), first.len());
    let (second, _) = dirs.settle(2, &[200]);
    assert_eq!(catch_up(&mut copy), second.len(), "only the difference is copied");
    assert!(!copy.hold().unwrap());
    let (merged, _) = dirs.settle(3, &[300]);
    dirs.remove(2);
    assert!(copy.hold().unwrap());
    dirs.settle(4, &[400]);
    [1, 3].into_iter().for_each(|file| dirs.remove(file));
    copy.finish(&mut Pace::new(None, &mut |_| ())).unwrap();
    assert!(dirs.copied() == [first, merged]);
}

#[test]
fn a_file_may_go_before_its_turn_and_a_number_may_come_again() {
    let (dirs, mut copy) = Dirs::new();
    let (first, _) = dirs.settle(1, &[9000]);
    dirs.settle(2, &[100]);
    copy.catch_up(&mut Pace::new(None, &mut |_| drop(fs::remove_file(dirs.path(2))))).unwrap();
    assert!(dirs.copied() == [first]);
    dirs.remove(1);
    let (other, _) = dirs.settle(1, &[100]);
    catch_up(&mut copy);
    assert!(dirs.copied() == [other]);
}

#[test]
fn rot_is_found_in_just_its_block_wherever_the_reads_end() {
    let sizes = [(1 << 20) - 4, 0, 10, 2_500_000, 700_000, 1];
    for rotten in 0..sizes.len() {
        let (dirs, mut copy) = Dirs::new();
        let (mut content, directory) = dirs.settle(1, &sizes);
        let (_, block) = directory.blocks[rotten];
        content[(block.at + u64::from(block.bytes / 2)) as usize] ^= 1;
        fs::write(dirs.path(1), content).unwrap();
        catch_up(&mut copy);
        assert_eq!(copy.rotten(), [(KEY, block)]);
    }
}

#[test]
fn a_damaged_footer_is_whole_in_the_copy() {
    let (dirs, mut copy) = Dirs::new();
    let (whole, _) = dirs.settle(1, &[100]);
    let mut content = whole.clone();
    content[whole.len() - 1] ^= 1;
    fs::write(dirs.path(1), content).unwrap();
    catch_up(&mut copy);
    assert!(dirs.copied() == [whole]);
}

#[test]
fn a_copy_has_no_dead_extents_and_is_not_made_again_when_the_node_erases_them() {
    let (dirs, mut copy) = Dirs::new();
    let kept = |segment, pages: [u8; 5], seconds| {
        // The block's list of extents, with one entry, lies behind a segment of four pages.
        let file = DenseId(1);
        let first = Offset(0);
        let next = Offset(1);
        let at = (1 << 44) + 16384;
        let blocks = vec![(KEY, Block { first, next, max_timestamp: 0, at, bytes: 100, file })];
        let dead_extents = Some(DeadExtents {
            segment: SegmentId(segment),
            extents: vec![4096..8192, 12288..16384],
        });
        let mut content = pages.map(|byte| [byte; 4096]).concat();
        content.extend(
            Directory { dead_extents, ..Directory::new(file, Class::Segment, blocks) }
                .encode(GROUP),
        );
        fs::write(dirs.path(1), &content).unwrap();
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        fs::File::open(dirs.path(1)).unwrap().set_modified(time).unwrap();
        content
    };
    kept(7, [1; 5], 1);
    assert!(catch_up(&mut copy) > 0);
    let erased = kept(7, [0, 0, 1, 0, 1], 2);
    assert!(catch_up(&mut copy) == 0 && dirs.copied() == [erased]);
    let other = kept(8, [0, 0, 2, 0, 2], 3);
    assert!(catch_up(&mut copy) > 0 && dirs.copied() == [other]);
}

/// A file in which this byte can't be read.
pub(super) struct WithBadSector(pub fs::File, pub u64);

impl OpenFile for WithBadSector {
    fn identity(&self) -> io::Result<FileIdentity> {
        self.0.identity()
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<usize> {
        match (at..at + into.len() as u64).contains(&self.1) {
            true => Err(io::Error::from_raw_os_error(nix::libc::EIO)),
            false => self.0.read_at(into, at),
        }
    }
}

#[test]
fn a_bad_sector_spoils_just_its_block() {
    let (dirs, _) = Dirs::new();
    let (content, directory) = dirs.settle(1, &[20_000; 3]);
    dirs.target.group(GROUP).unwrap();
    let from = &*super::source::Directory::of(&dirs.top.join("data"), NodeId(0));
    let file = &WithBadSector(fs::File::open(dirs.path(1)).unwrap(), 30_000);
    let original =
        Original { group: GROUP, id: DenseId(1), from, file, bytes: content.len() as u64 };
    let rotten = copy_file(&original, &dirs.target.room(), &mut Pace::new(None, &mut |_| ()));
    assert_eq!(rotten.unwrap(), [directory.blocks[1]]);
}
