//! The block device below a directory, as /sys describes it.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::libc::{major, minor};
use serde::Serialize;
use serde_json::json;

use super::report::Check;
use hutong_node::os::file_system::Mount;

const NAME: &str = "disk.device";

/// The properties of a block device, as /sys reports them.
#[derive(Debug, Default, Serialize)]
struct Device {
    #[serde(rename = "device")]
    name: String,
    write_cache: Option<String>,
    fua: Option<bool>,
    rotational: Option<bool>,
    scheduler: Option<String>,
}

/// How the device below a directory makes writes durable.
pub fn check(directory: &Path, mount: Option<&Mount>) -> Check {
    let Some(device) = find(directory, mount) else {
        return Check::unknown(NAME, "no block device is known below this file system");
    };
    let cache = device.write_cache.as_deref().unwrap_or("unknown");
    let fua = match device.fua {
        Some(true) => "has FUA",
        Some(false) => "no FUA",
        None => "FUA unknown",
    };
    let scheduler = device.scheduler.as_deref().unwrap_or("unknown");
    let value = format!("{}, cache {cache}, {fua}, scheduler {scheduler}", device.name);
    judge(&device, &value).with(json!(device))
}

fn judge(device: &Device, value: &str) -> Check {
    // `rotational` is shown but not judged. Virtual disks say 1 whatever they are, and the
    // measurement finds out if a disk is slow.
    let is_slow = device.write_cache.as_deref() == Some("write back") && device.fua == Some(false);
    let advice = "each durable write makes the disk empty its whole cache, because it takes no \
                  single write past it (FUA): a disk with power-loss protection, which shows as \
                  `write through`, answers sooner";
    Check::ok(NAME, value).warn_if(is_slow, advice)
}

/// The device that holds the directory's files, or the one that the mount names.
fn find(directory: &Path, mount: Option<&Mount>) -> Option<Device> {
    let number = fs::metadata(directory).ok()?.dev();
    // A number with major 0 is no device: btrfs, overlayfs and network file systems use such
    // numbers.
    if major(number) != 0 {
        return read_device(number);
    }
    let source =
        mount.map(|mount| mount.source.as_str()).filter(|source| source.starts_with("/dev/"))?;
    read_device(fs::metadata(source).ok()?.rdev())
}

fn read_device(number: u64) -> Option<Device> {
    let link = format!("/sys/dev/block/{}:{}", major(number), minor(number));
    let mut path = fs::canonicalize(link).ok()?;
    let name = path.file_name()?.to_string_lossy().into_owned();
    // A partition has no queue of its own. The queue belongs to its disk, which is the directory
    // above.
    if path.join("partition").exists() {
        path.pop();
    }
    let read = |file: &str| {
        let text = fs::read_to_string(path.join("queue").join(file)).ok()?;
        Some(text.trim().to_owned())
    };
    let flag = |file: &str| read(file).map(|text| text == "1");
    Some(Device {
        name,
        write_cache: read("write_cache"),
        fua: flag("fua"),
        rotational: flag("rotational"),
        scheduler: read("scheduler").map(|text| chosen(&text)),
    })
}

/// The option in brackets: `none` for `[none] mq-deadline`.
fn chosen(text: &str) -> String {
    let inside = text.split_once('[').and_then(|(_, rest)| rest.split_once(']'));
    inside.map_or(text, |(name, _)| name).to_owned()
}

#[cfg(test)]
mod tests {
    use super::super::report::Level;
    use super::*;

    #[test]
    fn the_chosen_scheduler_is_in_brackets() {
        assert_eq!(chosen("none [mq-deadline] kyber"), "mq-deadline");
        assert_eq!(chosen("none"), "none");
    }

    #[test]
    fn devices_are_judged() {
        let level = |cache: &str, fua| {
            let write_cache = Some(cache.to_owned());
            let rotational = Some(true);
            judge(&Device { write_cache, fua, rotational, ..Device::default() }, "").level
        };
        assert_eq!(level("write through", Some(false)), Level::Ok);
        assert_eq!(level("write back", Some(true)), Level::Ok);
        assert_eq!(level("write back", Some(false)), Level::Warn);
        assert_eq!(level("write back", None), Level::Ok);
    }
}
