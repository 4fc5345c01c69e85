//! Reads the limits of memory and CPU time that control groups set for this process.
//!
//! Both versions of cgroups are read in the same way, since their files have different names. So it
//! doesn't matter which controllers a hybrid host has in which version. A cpuset needs no code
//! here: it shows in the CPUs that the process may use.

use std::fs;
use std::path::{Component, Path, PathBuf};

/// Version 1 shows a number near 2^63 if there is no memory limit.
const UNLIMITED_FROM: u64 = 1 << 62;

/// The smallest limits of a process's control groups and of those above them.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ContainerLimits {
    /// The bytes at which the kernel kills the process or throttles it.
    pub memory: Option<u64>,
    /// The quota of CPU time, counted in CPUs.
    pub cpus: Option<f64>,
}

impl ContainerLimits {
    /// The limits of this process. A limit that can't be read counts as none.
    pub fn of_process() -> ContainerLimits {
        ContainerLimits::below(Path::new("/"))
    }

    fn below(root: &Path) -> ContainerLimits {
        let folders = folders(root);
        ContainerLimits {
            memory: folders.iter().filter_map(|folder| memory(folder)).min(),
            cpus: folders.iter().filter_map(|folder| quota(folder)).min_by(f64::total_cmp),
        }
    }
}

/// The folders of those of the process's control groups that limit its memory.
pub(crate) fn with_memory_limit() -> Vec<PathBuf> {
    let mut folders = folders(Path::new("/"));
    folders.retain(|folder| memory(folder).is_some());
    folders
}

/// The memory limit of the process's own control group. Those of the groups above it are shared
/// with other programs.
pub(crate) fn own_memory_limit() -> Option<u64> {
    own_memory_below(Path::new("/"))
}

fn own_memory_below(root: &Path) -> Option<u64> {
    let own = hierarchies(root).into_iter().filter_map(|folders| folders.into_iter().next());
    own.filter_map(|folder| own_memory(&folder)).min()
}

/// The folders of the process's control groups, and of all above them that are visible.
fn folders(root: &Path) -> Vec<PathBuf> {
    hierarchies(root).concat()
}

/// The same for each hierarchy, beginning with the process's own group.
fn hierarchies(root: &Path) -> Vec<Vec<PathBuf>> {
    let groups = read(root, "proc/self/cgroup");
    let mounts = read(root, "proc/self/mountinfo");
    let mounts: Vec<Mount<'_>> = mounts.lines().filter_map(Mount::parse).collect();
    let mut folders = Vec::new();
    for line in groups.lines() {
        let fields: Vec<&str> = line.splitn(3, ':').collect();
        let [_, controllers, group] = fields[..] else { continue };
        let mut mounts = mounts.iter().filter(|mount| mount.has(controllers));
        // A container may see only its own group, under another path than the kernel tells.
        let showing = mounts.clone().filter_map(|mount| Some((mount, mount.path_of(group)?)));
        let widest = showing.max_by_key(|(_, path)| path.components().count());
        let Some((mount, path)) = widest.or_else(|| Some((mounts.next()?, Path::new("")))) else {
            continue;
        };
        let top = root.join(mount.at.trim_start_matches('/'));
        folders.push(path.ancestors().map(|path| top.join(path)).collect());
    }
    folders
}

/// A mounted hierarchy of control groups.
struct Mount<'a> {
    /// The control group at the top of this mount.
    top: String,
    /// The folder at which this hierarchy of cgroups is mounted.
    at: String,
    /// The mount's controllers, among its other options. A mount of cgroups version 2 names none.
    controllers: &'a str,
}

impl<'a> Mount<'a> {
    /// Reads a line of `mountinfo`.
    fn parse(line: &'a str) -> Option<Mount<'a>> {
        let (place, kind) = line.split_once(" - ")?;
        let controllers = match kind.split(' ').next()? {
            "cgroup2" => "",
            "cgroup" => kind.split(' ').nth(2)?,
            _ => return None,
        };
        // The names that systemd gives to groups have backslashes.
        let unescape = |path: &str| path.replace(r"\040", " ").replace(r"\134", r"\");
        let mut paths = place.split(' ').skip(3).map(unescape);
        Some(Mount { top: paths.next()?, at: paths.next()?, controllers })
    }

    fn has(&self, controllers: &str) -> bool {
        controllers
            .split(',')
            .all(|wanted| self.controllers.split(',').any(|controller| controller == wanted))
    }

    /// The path of a group below the top, if it lies there.
    fn path_of<'b>(&self, group: &'b str) -> Option<&'b Path> {
        let path = Path::new(group).strip_prefix(&self.top).ok()?;
        path.components().all(|part| matches!(part, Component::Normal(_))).then_some(path)
    }
}

/// The memory limit of the control group in this folder.
pub(crate) fn memory(folder: &Path) -> Option<u64> {
    // In cgroups version 1, `memory.stat` also has the limit of parent groups that aren't visible.
    let stat = read(folder, "memory.stat");
    let above = stat.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    own_memory(folder).into_iter().chain(above.and_then(memory_bytes)).min()
}

fn own_memory(folder: &Path) -> Option<u64> {
    let names = ["memory.max", "memory.high", "memory.limit_in_bytes"];
    names.into_iter().filter_map(|name| memory_bytes(&read(folder, name))).min()
}

fn memory_bytes(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|bytes| *bytes < UNLIMITED_FROM)
}

/// Both versions have a quota and a period in microseconds. No quota is `max` or -1.
fn quota(folder: &Path) -> Option<f64> {
    let texts = ["cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"].map(|name| read(folder, name));
    let words = texts.iter().flat_map(|text| text.split_whitespace());
    let mut numbers = words.map(|word| word.parse::<u64>().ok().filter(|number| *number > 0));
    Some(numbers.next()?? as f64 / numbers.next()?? as f64)
}

/// The text of a file, which is empty if it can't be read. The names of mounts may have any bytes.
fn read(folder: &Path, name: &str) -> String {
    String::from_utf8_lossy(&fs::read(folder.join(name)).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_testkit::TempDir;

    const V2: &str = "30 23 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";
    const HYBRID: &str = "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
        31 25 0:27 / /cg/unified rw - cgroup2 cgroup2 rw\n\
        32 25 0:28 / /cg/cpuset rw - cgroup cgroup rw,cpuset\n\
        33 25 0:29 / /cg/cpu,cpuacct rw shared:9 - cgroup cgroup rw,cpu,cpuacct\n\
        34 25 0:30 / /cg/memory rw - cgroup cgroup rw,memory";
    const HUGE: &str = "9223372036854771712";

    /// A tree with these files below `/cg`.
    fn tree(groups: &str, mounts: &str, files: &[(&str, &str)]) -> TempDir {
        let root = TempDir::default();
        let write = |path: PathBuf, text: &str| {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        };
        write(root.join("proc/self/cgroup"), groups);
        write(root.join("proc/self/mountinfo"), mounts);
        files.iter().for_each(|(path, text)| write(root.join("cg").join(path), text));
        root
    }

    fn limits(groups: &str, mounts: &str, files: &[(&str, &str)]) -> (Option<u64>, Option<f64>) {
        let limits = ContainerLimits::below(&tree(groups, mounts, files));
        (limits.memory, limits.cpus)
    }

    #[test]
    fn the_limit_of_a_parent_is_not_the_own_one() {
        let files = [("a/memory.max", "3000"), ("a/b/memory.max", "max")];
        assert_eq!(own_memory_below(&tree("0::/a", V2, &files)), Some(3000));
        assert_eq!(own_memory_below(&tree("0::/a/b", V2, &files)), None);
        let stat = ("memory/m/memory.stat", "hierarchical_memory_limit 8192");
        let files = [("memory/m/memory.limit_in_bytes", HUGE), stat];
        assert_eq!(own_memory_below(&tree("4:memory:/m", HYBRID, &files)), None);
    }

    #[test]
    fn version_2_has_the_smallest_limits_on_the_way_to_the_root() {
        let files = [
            ("a/memory.max", "3000"),
            ("a/cpu.max", "150000 100000"),
            ("a/b/memory.max", "5000"),
            ("a/b/memory.high", "max"),
            ("a/b/cpu.max", "max 100000"),
            ("a/b/c:d/memory.high", "2000"),
            ("a/b/c:d/cpu.max", "12500 50000"),
            ("free/memory.max", "max"),
            ("free/cpu.max", "max 100000"),
        ];
        assert_eq!(limits("0::/a/b", V2, &files), (Some(3000), Some(1.5)));
        assert_eq!(limits("0::/a/b/c:d", V2, &files), (Some(2000), Some(0.25)));
        assert_eq!(limits("0::/free", V2, &files), (None, None));
        assert_eq!(limits("0::/", V2, &files), (None, None));
    }

    #[test]
    fn a_hybrid_host_has_a_path_for_each_controller() {
        let files = [
            ("memory/memory.limit_in_bytes", HUGE),
            ("memory/m/memory.limit_in_bytes", "4096"),
            ("memory/m/n/memory.limit_in_bytes", HUGE),
            ("memory/c/memory.limit_in_bytes", "1"),
            ("cpu,cpuacct/cpu.cfs_quota_us", "-1"),
            ("cpu,cpuacct/cpu.cfs_period_us", "100000"),
            ("cpu,cpuacct/c/cpu.cfs_quota_us", "250000"),
            ("cpu,cpuacct/c/cpu.cfs_period_us", "100000"),
            ("unified/u/cpu.max", "300000 100000"),
        ];
        let limits = |groups| limits(groups, HYBRID, &files);
        assert_eq!(limits("4:memory:/m/n\n3:cpu,cpuacct:/c\n0::/c"), (Some(4096), Some(2.5)));
        assert_eq!(limits("4:memory:/\n3:cpu,cpuacct:/\n2:cpuset:/c\n0::/"), (None, None));
        assert_eq!(limits("4:memory:/m\n0::/u"), (Some(4096), Some(3.0)));
    }

    #[test]
    fn a_container_finds_its_group_at_the_top_of_the_mount() {
        let files = [("memory.max", "5000"), ("in/memory.max", "3000"), ("../x/memory.max", "1")];
        for group in ["0::/", "0::/not/visible", "0::/../x"] {
            assert_eq!(limits(group, V2, &files).0, Some(5000), "{group}");
        }
        let part = r"30 23 0:26 /pods/a\134x2db /cg ro - cgroup2 cgroup rw";
        assert_eq!(limits(r"0::/pods/a\x2db/in", part, &files).0, Some(3000));
        assert_eq!(limits("0::/in", part, &files).0, Some(5000));
    }

    #[test]
    fn version_1_tells_the_limit_of_a_group_that_is_not_visible() {
        let mount = r"34 25 0:30 /docker/1 /cg/a\040b ro - cgroup cgroup rw,memory";
        let stat = "cache 1\nhierarchical_memory_limit 8192\nhierarchical_memsw_limit 2";
        let files = [("a b/memory.limit_in_bytes", HUGE), ("a b/memory.stat", stat)];
        assert_eq!(limits("4:memory:/docker/1", mount, &files).0, Some(8192));
    }

    #[test]
    fn what_can_not_be_read_is_no_limit() {
        assert_eq!(ContainerLimits::below(Path::new("/no/such/root")), ContainerLimits::default());
        assert_eq!(limits("0::/", "", &[("memory.max", "1")]), (None, None));
        assert_eq!(limits("?\n0::/", V2, &[("memory.max", ""), ("cpu.max", "1 0")]), (None, None));
    }
}
