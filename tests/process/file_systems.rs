//! Tests full disks below copied data directories, and file systems that lack something. This needs
//! root and loop devices; without them the tests are skipped.

use std::fs::{self, File};
use std::io::Write;

use crate::broker::{Broker, Scratch, free_ports, serve};
use crate::disk::{paths_below, segments};
use crate::full_disk::{SmallDisk, check, fill, produce_again};
use crate::program::{Ran, hutong, shell, system};
use crate::waiting::{PATIENCE, wait_until};

/// A node is stopped, `copy` gets its directory and a free name, and then another program fills the
/// disk. Returns the node's log.
fn survives_a_full_disk(mkfs: &str, copy: impl Fn(&str, &str)) -> Option<String> {
    let disk = SmallDisk::made_by(&[mkfs], 440 << 20)?;
    let flags = ["--no-pin", "--segment-bytes", "32MiB"];
    let mut broker = Broker::start_in(Scratch::below(disk.path()), 1, &flags);
    let mut client = broker.with_topic("full", 1, &[]);
    let data = broker.data_dir();
    let end = (0..70).fold(0, |end, _| produce_again(&mut client, end));
    wait_until("segments are made ahead", PATIENCE, || segments(&data, 0).len() > 3);
    broker.stop_cleanly();
    copy(data.to_str().unwrap(), disk.path().join("copy").to_str().unwrap());
    broker.restart();
    // A file system may give some space back when a file is closed.
    let ballast = ["a", "b"].map(|name| disk.path().join(name));
    for path in &ballast {
        let Ok(mut file) = File::create(path) else { break };
        while file.write_all(&[1; 64 << 10]).is_ok() {}
        let _ = file.sync_all();
    }
    let end = fill(&mut broker.client(), end);
    broker.kill_and_restart();
    let mut client = broker.client();
    check(&mut client, 0, end);
    fs::remove_file(&ballast[0]).unwrap();
    assert_eq!(client.delete_records(2, "full", end).1, end);
    produce_again(&mut client, end);
    Some(broker.said())
}

#[test]
fn a_copy_with_holes_survives_a_full_disk() {
    survives_a_full_disk("mkfs.ext4", |data, copy| {
        system("cp", &["-a", "--sparse=always", data, copy]).unwrap();
        fs::remove_dir_all(data).unwrap();
        fs::rename(copy, data).unwrap();
    });
}

#[test]
fn a_directory_that_shares_its_blocks_with_a_copy_survives_a_full_disk() {
    survives_a_full_disk("mkfs.xfs", |data, copy| {
        // Only written blocks are shared, and a busy journal gets no zeros.
        for path in paths_below(data.as_ref()).iter().filter(|path| path.is_file()) {
            fs::write(path, fs::read(path).unwrap()).unwrap();
        }
        system("cp", &["-a", "--reflink=always", data, copy]).unwrap();
    });
}

#[test]
fn a_directory_on_btrfs_survives_a_full_disk_and_the_start_warns() {
    // The copy lacks NOCOW, like a directory of an earlier release.
    let said = survives_a_full_disk("mkfs.btrfs", |data, copy| {
        system("cp", &["-a", "--reflink=never", data, copy]).unwrap();
        fs::remove_dir_all(data).unwrap();
        fs::rename(copy, data).unwrap();
        system("sync", &["--file-system", data]).unwrap();
    });
    assert!(said.is_none_or(|said| said.contains("is on btrfs: a full disk can end the node")));
}

#[test]
fn the_start_and_the_doctor_name_sectors_that_are_too_large() {
    let script = r#"
        truncate --size 1500M image && mkdir disk
        device=$(losetup --find --show --sector-size 16384 image) || exit 77
        trap 'umount --lazy disk; losetup --detach "$device"' EXIT
        mkfs.xfs -q -K -b size=16384 -s size=16384 "$device" && mount "$device" disk || exit 77
        hutong serve --data-dir disk/data --listen 127.0.0.1:0 --shards 1 --no-page 2>&1 || true
        hutong doctor disk/data || true"#;
    let ran = Ran::of(&mut shell(script, &Scratch::new()));
    // Linux only has such devices from 6.15 on, so no run of the tests can demand them.
    if ran.code == 77 {
        return eprintln!("not tried, for lack of a device with large sectors: {}", ran.err);
    }
    let said = Vec::from_iter(ran.ok().split_whitespace().map(String::from)).join(" ");
    assert_eq!(said.matches("on a disk whose blocks are not larger").count(), 2, "{said}");
}

#[test]
fn the_start_and_the_doctor_name_a_file_system_without_fallocate() {
    let mkfs = ["mkfs.ext4", "-O", "^extent,^64bit"];
    let Some(disk) = SmallDisk::made_by(&mkfs, 300 << 20) else { return };
    let data = disk.path().join("data");
    let why = "can't reserve disk space (fallocate)";
    Ran::of(serve(&data, free_ports(1), 1).arg("--no-pin")).expect(1, why);
    assert!(!data.join("hutong.json").exists());
    hutong(&["doctor", "--json", data.to_str().unwrap()]).expect(1, why);
}
