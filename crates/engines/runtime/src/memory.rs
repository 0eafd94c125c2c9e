//! Finds how much memory this process may use: the lowest of the physical memory, the limits of its cgroups and the
//! limit on its address space. Only the last is known on systems other than Linux.

use std::fs;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

/// The files that limit the memory of a cgroup, in version 2 and version 1.
const CGROUP_LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// A limit on the memory of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimit {
    pub bytes: u64,
    /// The origin of the limit, for the log.
    pub source: &'static str,
}

/// Returns the lowest limit on the memory of this process, or `None` if none is known.
pub fn limit() -> Option<MemoryLimit> {
    lowest(&|path| fs::read_to_string(path).ok(), getrlimit(Resource::As).current)
}

type ReadFile<'a> = &'a dyn Fn(&Path) -> Option<String>;

fn lowest(read: ReadFile<'_>, address_space_bytes: Option<u64>) -> Option<MemoryLimit> {
    let limits = [
        (physical_bytes(read), "the physical memory"),
        (cgroup_bytes(read), "the cgroup's limit"),
        // The allocator and the threads' stacks reserve address space that they do not use.
        (address_space_bytes.map(|bytes| bytes / 2), "half of ulimit -v"),
    ];
    let known = limits.into_iter().filter_map(|(bytes, source)| Some(MemoryLimit { bytes: bytes?, source }));
    known.min_by_key(|limit| limit.bytes)
}

fn physical_bytes(read: ReadFile<'_>) -> Option<u64> {
    let text = read(Path::new("/proc/meminfo"))?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    Some(total.split_whitespace().next()?.parse::<u64>().ok()? * 1024)
}

/// Returns the lowest limit of the process's cgroup and of those above it that are visible.
fn cgroup_bytes(read: ReadFile<'_>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    mounts.lines().filter_map(|mount| limit_in_mount(read, mount, &groups)).min()
}

/// Returns the lowest limit in the hierarchy of one line of `mountinfo`, if that is a hierarchy of memory cgroups.
fn limit_in_mount(read: ReadFile<'_>, mount: &str, groups: &str) -> Option<u64> {
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let (location, file_system) = mount.split_once(" - ")?;
    let mut location = location.split(' ').skip(3);
    let (root, mount_point) = (location.next()?, Path::new(location.next()?));
    let is_version_2 = match file_system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => true,
        ["cgroup", _, options] if has_memory(options) => false,
        _ => return None,
    };
    // A line of `/proc/self/cgroup` is `id:controllers:path`. Version 2 lists no controllers.
    let group = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        (if is_version_2 { controllers.is_empty() } else { has_memory(controllers) }).then_some(path)
    })?;
    // A container without a cgroup namespace mounts its own cgroup as the root, and still sees the full path.
    let below_root = Path::new(group).strip_prefix(root).ok()?;
    let files = below_root
        .ancestors()
        .flat_map(|dir| CGROUP_LIMIT_FILES.map(|file| mount_point.join(dir).join(file)));
    // Version 2 writes `max` for no limit, and version 1 a number above any physical memory.
    files.filter_map(|file| read(&file)?.trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    const VERSION_2: &str =
        "29 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";

    /// Returns the limit on a machine with 16 GiB and these files.
    fn limit_with(files: &[(&str, &str)], address_space_bytes: Option<u64>) -> (u64, &'static str) {
        let read = |path: &Path| {
            let mut all = files.iter().chain(&[("/proc/meminfo", "MemTotal:       16777216 kB\n")]);
            all.find(|(name, _)| Path::new(name) == path).map(|(_, text)| (*text).to_owned())
        };
        lowest(&read, address_space_bytes).map(|limit| (limit.bytes, limit.source)).unwrap()
    }

    #[test]
    fn lowest_limit_of_nested_version_2_cgroups_applies() {
        let files = [
            ("/proc/self/cgroup", "0::/pods/pod/container\n"),
            ("/proc/self/mountinfo", VERSION_2),
            ("/sys/fs/cgroup/pods/pod/container/memory.max", "max\n"),
            ("/sys/fs/cgroup/pods/pod/memory.max", "1073741824\n"),
            ("/sys/fs/cgroup/pods/memory.max", "8589934592\n"),
            ("/sys/fs/cgroup/other/memory.max", "1\n"),
        ];
        assert_eq!(limit_with(&files, None), (GIB, "the cgroup's limit"));
    }

    #[test]
    fn limit_at_the_root_of_a_cgroup_namespace_applies() {
        let files = [
            ("/proc/self/cgroup", "0::/\n"),
            ("/proc/self/mountinfo", VERSION_2),
            ("/sys/fs/cgroup/memory.max", "2147483648\n"),
            ("/sys/fs/cgroup/memory.high", "1073741824\n"),
        ];
        assert_eq!(limit_with(&files, None).0, GIB);
    }

    #[test]
    fn version_1_cgroup_is_found_below_the_root_of_its_mount() {
        let mounts = "30 25 0:27 /docker/a /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu,cpuacct\n\
                      31 25 0:28 /docker/a /sys/fs/cgroup/memory ro master:9 - cgroup cgroup rw,memory\n";
        let files = [
            ("/proc/self/cgroup", "5:cpu,cpuacct:/docker/a\n4:memory:/docker/a/node\n0::/\n"),
            ("/proc/self/mountinfo", mounts),
            ("/sys/fs/cgroup/memory/node/memory.limit_in_bytes", "1073741824\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
        ];
        assert_eq!(limit_with(&files, None).0, GIB);
        assert_eq!(limit_with(&[files[0], files[1], files[3]], None), (16 * GIB, "the physical memory"));
    }

    #[test]
    fn half_of_the_address_space_limit_applies() {
        assert_eq!(limit_with(&[], Some(4 * GIB)), (2 * GIB, "half of ulimit -v"));
        assert_eq!(lowest(&|_| None, None), None);
    }
}
