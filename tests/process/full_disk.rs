//! Tests a disk that fills up and then has room again. This needs root and a loop device; without
//! them the test is skipped.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::broker::{Broker, Scratch};
use crate::disk::segments;
use crate::program::system;
use crate::raw::{KAFKA_STORAGE_ERROR, RawClient, batch_of};
use crate::scrape::{self, Scrape};
use crate::waiting::{PATIENCE, wait_until};
use hutong_testkit::or_skip;

const DISK_BYTES: u64 = 300 << 20;
const BALLAST_BYTES: usize = 120 << 20;

/// A small file system in a file. It is unmounted when this is dropped.
pub struct SmallDisk {
    mounted: Scratch,
    image: Scratch,
}

impl SmallDisk {
    /// Makes and mounts it, or skips the test.
    #[track_caller]
    pub fn mount() -> Option<SmallDisk> {
        SmallDisk::made_by(&["mkfs.ext4", "-F", "-m", "0"], DISK_BYTES)
    }

    /// The same with another file system than ext4, or another size.
    #[track_caller]
    pub fn made_by(mkfs: &[&str], bytes: u64) -> Option<SmallDisk> {
        or_skip("a full disk", SmallDisk::try_mount(mkfs, bytes))
    }

    fn try_mount(mkfs: &[&str], bytes: u64) -> Result<SmallDisk, String> {
        let image = Scratch::new();
        let mounted = Scratch::new();
        let file = image.path.join("image");
        File::create(&file).unwrap().set_len(bytes).unwrap();
        let file = file.to_str().unwrap();
        system(mkfs[0], &[&mkfs[1..], &["-q", file]].concat())?;
        system("mount", &["-o", "loop", file, mounted.path.to_str().unwrap()])?;
        Ok(SmallDisk { mounted, image })
    }

    /// The directory where it is mounted.
    pub fn path(&self) -> &Path {
        &self.mounted.path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A killed broker may hold its files open for a moment. A lazy unmount works all the same.
        let unmounted = system("umount", &["--lazy", self.mounted.path.to_str().unwrap()]);
        if let Err(why) = unmounted {
            eprintln!("{} stays mounted: {why}", self.image.path.display());
        }
    }
}

/// A value of half a megabyte that begins with its number.
fn value(number: i64) -> Vec<u8> {
    let mut value = vec![0x55; 512 << 10];
    value[..8].copy_from_slice(&number.to_be_bytes());
    value
}

#[test]
fn a_full_disk_refuses_records_serves_readers_and_takes_records_when_there_is_room() {
    let Some(disk) = SmallDisk::mount() else { return };
    let ballast = disk.mounted.path.join("ballast");
    let file = File::create(&ballast).unwrap();
    for at in (0..BALLAST_BYTES).step_by(1 << 20) {
        file.write_all_at(&[1; 1 << 20], at as u64).unwrap();
    }
    drop(file);
    let flags = ["--no-pin", "--segment-bytes", "32MiB", "--metrics", "127.0.0.1:0"];
    let mut broker = Broker::start_in(Scratch::below(&disk.mounted.path), 1, &flags);
    let mut client = broker.with_topic("full", 1, &[]);

    let mut end = fill(&mut client, 0);
    println!("the disk is full after {} MB", end / 2);
    assert!(end > 100, "it was full too early: {end}");
    check(&mut client, 0, end);

    // All records are still there after a kill and a restart while the disk is full.
    broker.kill_and_restart();
    let mut client = broker.client();
    check(&mut client, 0, end);
    let (error, _) = client.produce("full", 0, batch_of(&value(end)));
    assert_eq!(error, KAFKA_STORAGE_ERROR, "there is no more room than before");
    let ready = is_ready(&broker);
    assert!(ready.contains(" 503 ") && ready.contains("the disk is full"), "{ready}");
    assert_eq!(Scrape::of(&broker).sum("hutong_group_disk_full", &[]), 1.0);

    // First the broker itself frees space, by deleting records. Later the space comes from a file
    // that isn't the broker's.
    let start = end - 10;
    assert_eq!(client.delete_records(2, "full", start).1, start);
    end = produce_again(&mut client, end);
    check(&mut client, start, end);
    end = fill(&mut client, end);
    fs::remove_file(&ballast).unwrap();
    end = produce_again(&mut client, end);
    for _ in 0..100 {
        assert_eq!(client.produce("full", 0, batch_of(&value(end))), (0, end));
        end += 1;
    }
    check(&mut client, start, end);
    assert!(is_ready(&broker).contains(" 200 "), "{}", is_ready(&broker));
    let (status, _) = broker.stop();
    assert!(status.success(), "{}", broker.said());
}

#[test]
fn a_full_disk_gets_emptier_although_each_segment_has_a_record_that_stays() {
    let Some(disk) = SmallDisk::mount() else { return };
    let flags = ["--no-pin", "--segment-bytes", "32MiB"];
    let mut broker = Broker::start_in(Scratch::below(disk.path()), 1, &flags);
    let mut client = broker.with_topic("full", 1, &[]);
    client.create_topic("quiet", 1, &[]);
    // Together, the rounds write more than the disk holds.
    let mut end = 0;
    let mut quiet = 0;
    for _ in 0..2 {
        for _ in 0..16 {
            quiet = append_when_taken(&mut client, "quiet", quiet, b"stays");
            end = (0..19).fold(end, |end, _| produce_again(&mut client, end));
        }
        end = fill(&mut client, end);
        assert_eq!(client.delete_records(2, "full", end - 1).1, end - 1);
    }
    broker.kill_and_restart();
    let mut client = broker.client();
    end = produce_again(&mut client, end);
    check(&mut client, end - 2, end);
    for offset in 0..quiet {
        let (error, _, _, records) = client.fetch("quiet", 0, offset);
        assert!(error == 0 && records.starts_with(&offset.to_be_bytes()), "{offset}: {error}");
    }
}

#[test]
fn each_group_goes_on_although_the_disk_has_no_room_for_their_segments() {
    let Some(disk) = SmallDisk::made_by(&["mkfs.ext4", "-F", "-m", "0"], 360 << 20) else { return };
    let flags = ["--no-pin", "--groups", "4", "--segment-bytes", "128MiB"];
    let mut broker = Broker::start_in(Scratch::below(disk.path()), 1, &flags);
    let mut client = broker.with_topic("t", 4, &[("retention.bytes", "1000000")]);
    // Together, the partitions get more than the disk holds.
    for offset in 0..200 {
        if offset == 100 {
            broker.kill_and_restart();
            client = broker.client();
        }
        for partition in 0..4 {
            wait_until("the record is taken", PATIENCE, || {
                client.produce("t", partition, batch_of(&value(offset))) == (0, offset)
            });
        }
    }
}

#[test]
fn a_directory_from_a_larger_disk_gives_up_its_whole_segments() {
    let Some(disk) = SmallDisk::made_by(&["mkfs.ext4", "-F", "-m", "0"], 640 << 20) else { return };
    let flags = ["--no-pin", "--segment-bytes", "32MiB"];
    let mut broker = Broker::start_in(Scratch::below(disk.path()), 1, &flags);
    let mut client = broker.with_topic("full", 1, &[]);
    let data = broker.data_dir();
    let end = (0..26).fold(0, |end, _| produce_again(&mut client, end));
    wait_until("segments are made ahead", PATIENCE, || segments(&data, 0).len() == 3);
    broker.stop_cleanly();
    let ballast = disk.path().join("ballast");
    system("fallocate", &["-l", "430MiB", ballast.to_str().unwrap()]).unwrap();
    broker.restart();
    wait_until("they are given up", PATIENCE, || segments(&data, 0).len() < 3);
    let mut client = broker.client();
    let end = (0..26).fold(end, |end, _| produce_again(&mut client, end));
    check(&mut client, 0, end);
}

fn is_ready(broker: &Broker) -> String {
    scrape::exchange(&scrape::metrics_address(broker), b"GET /ready HTTP/1.1\r\nHost: x\r\n\r\n")
}

/// Appends records from offset `end` on until the disk is full. Returns the new end.
pub fn fill(client: &mut RawClient, mut end: i64) -> i64 {
    loop {
        let (error, offset) = client.produce("full", 0, batch_of(&value(end)));
        if error != 0 {
            assert_eq!(error, KAFKA_STORAGE_ERROR);
            return end;
        }
        assert_eq!(offset, end);
        end += 1;
        assert!((end as u64) << 19 < 2 * DISK_BYTES, "it took more than the disk holds");
    }
}

/// Waits until a record can be appended again. Returns the new end.
pub fn produce_again(client: &mut RawClient, end: i64) -> i64 {
    append_when_taken(client, "full", end, &value(end))
}

fn append_when_taken(client: &mut RawClient, topic: &str, end: i64, value: &[u8]) -> i64 {
    wait_until("records are taken again", PATIENCE, || {
        let (error, offset) = client.produce(topic, 0, batch_of(value));
        assert!(error == 0 && offset == end || error == KAFKA_STORAGE_ERROR, "{error}");
        error == 0
    });
    end + 1
}

/// Checks that every record from `start` up to `end` is there.
pub fn check(client: &mut RawClient, start: i64, end: i64) {
    assert_eq!(client.offset("full", 0, -1), end);
    for offset in start..end {
        let (error, _, _, records) = client.fetch("full", 0, offset);
        assert_eq!(error, 0);
        let number = value(offset);
        // A batch begins with its offset. The value follows the header of the batch and that of the
        // record.
        assert_eq!(records[..8], offset.to_be_bytes());
        assert!(records[61..80].windows(8).any(|window| *window == number[..8]), "{offset}");
    }
}
