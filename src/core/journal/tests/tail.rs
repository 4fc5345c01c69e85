//! Tells damage in the last entry from every way in which its write can be torn.

use super::super::recovery::{Chain, JournalFiles, recover};
use super::super::salvage::Salvage;
use super::super::tail::{Sign, damaged_tail};
use super::rig::{Disk, GROUP, JournalRig, NODE, START};
use hutong_protocol::model::ids::SegmentId;
use hutong_protocol::model::position::Position;

const SEGMENT_BYTES: u64 = 64 << 10;

fn sign(disk: &mut Disk) -> Option<Sign> {
    let files = JournalFiles {
        group: GROUP,
        node: NODE,
        segment_bytes: SEGMENT_BYTES,
        segments: &disk.segments(),
        truncation: None,
        flushed: Position(0),
    };
    let source = &mut Salvage::new(disk, SEGMENT_BYTES);
    let recovered = recover(&files, START, Some(Chain::default()), source, |_| {}).unwrap();
    damaged_tail(&files, &recovered, source).unwrap().map(|tail| tail.sign)
}

/// A journal that was written over `old` bytes, and the position of its last entry.
fn written_over(old: u8, last_bytes: u32) -> (JournalRig, Position) {
    let mut rig = JournalRig::with_segments_of(SEGMENT_BYTES);
    rig.disk.write(SegmentId(0), START.0, &vec![old; (SEGMENT_BYTES - START.0) as usize]);
    rig.append_flushed(100);
    let last = rig.append_flushed(last_bytes);
    (rig, last)
}

fn fill_sector(disk: &mut Disk, entry: Position, sector: usize, byte: u8) {
    let block = disk.files.get_mut(&0).unwrap().get_mut(&(entry.0 / 4096)).unwrap();
    block[sector * 512..][..512].fill(byte);
}

#[test]
fn any_flipped_bit_is_damage_also_in_a_reused_segment() {
    for old in [0, 0x5a] {
        let (mut rig, last) = written_over(old, 1000);
        assert_eq!(sign(&mut rig.disk), None);
        for bit in (0..120 * 8).chain((120 * 8..1120 * 8).step_by(37)) {
            let byte = Position(last.0 + bit / 8);
            let mask = 1 << (bit % 8);
            rig.flip(byte, mask);
            assert!(sign(&mut rig.disk).is_some(), "bit {bit} over {old}");
            rig.flip(byte, mask);
        }
    }
}

#[test]
fn no_set_of_unwritten_sectors_is_damage() {
    // The shorter entry has just one byte in its last sector, and only one bit of that byte is set.
    // So that sector, if unwritten, could be mistaken for a flipped bit.
    for (old, bytes) in [(0, 2400), (0x5a, 2400), (0, 2049 - 120), (3, 2049 - 120)] {
        let (rig, last) = written_over(old, bytes);
        for unwritten in 0..64 {
            let mut disk = rig.disk.clone();
            for sector in (0..6).filter(|sector| unwritten & (1 << sector) != 0) {
                fill_sector(&mut disk, last, sector, old);
            }
            assert_eq!(sign(&mut disk), None, "{unwritten:b} of {bytes} bytes over {old}");
        }
    }
}

#[test]
fn a_sector_of_other_bytes_is_damage_where_zeros_lay_before() {
    let (mut rig, last) = written_over(0, 2400);
    fill_sector(&mut rig.disk, last, 2, 0x5a);
    assert_eq!(sign(&mut rig.disk), Some(Sign::AllWritten));
}

#[test]
fn damage_is_found_at_the_start_of_the_next_segment() {
    let (mut rig, _) = written_over(0x5a, 40 << 10);
    let last = rig.append_flushed(40 << 10);
    assert_eq!(last.0, SEGMENT_BYTES + START.0);
    rig.flip(Position(last.0 + 30_000), 4);
    assert_eq!(sign(&mut rig.disk), Some(Sign::Flipped));
}
