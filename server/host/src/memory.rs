//! Determines the memory available to this process, which [`crate::budget`] divides.
//!
//! A cgroup kills a process that exceeds its limit (v2 `memory.max`, v1 `memory.limit_in_bytes`), however much memory
//! the machine has. Above v2's `memory.high`, it slows the process to a crawl. The limits of all parent cgroups apply too.

use std::path::{Path, PathBuf};

use rustix::process::{Resource, getrlimit};

/// The files with a cgroup's limits, and the label before the number in each.
const V2_LIMITS: [(&str, &str); 2] = [("memory.max", ""), ("memory.high", "")];
/// The second includes the limits of parents that a container cannot see.
const V1_LIMITS: [(&str, &str); 2] =
    [("memory.limit_in_bytes", ""), ("memory.stat", "hierarchical_memory_limit ")];

/// The memory available to this process in bytes: the machine's memory or a lower limit. `None` if it is unknown.
#[must_use]
pub fn available() -> Option<u64> {
    let data = getrlimit(Resource::Data).current;
    // Stacks and the allocator's reservations take address space without using it.
    let address_space = getrlimit(Resource::As).current.map(|bytes| bytes / 2);
    let files = limit(|path| std::fs::read_to_string(path).ok());
    [files, data, address_space].into_iter().flatten().min()
}

/// The resident memory of this process in bytes. `None` if it is unknown.
#[must_use]
pub fn resident() -> Option<u64> {
    bytes_of(&std::fs::read_to_string("/proc/self/status").ok()?, "VmRSS:")
}

/// The part of the resident memory that the kernel cannot reclaim, in bytes. `None` if it is unknown.
#[must_use]
pub fn anonymous() -> Option<u64> {
    bytes_of(&std::fs::read_to_string("/proc/self/status").ok()?, "RssAnon:")
}

/// Parses a line such as `MemTotal:  1024 kB` to bytes.
fn bytes_of(text: &str, label: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(label))?;
    value.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// Parses the rest of the first line that starts with `label`. That fails for `max`, which means no limit.
fn number_after(text: &str, label: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(label))?.trim().parse().ok()
}

/// The lowest of the machine's memory and the cgroup limits, from the Linux files that `read` returns.
fn limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| bytes_of(&text, "MemTotal:"));

    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let limits = groups.lines().flat_map(|line| {
        // `0::/of/v2` or `4:memory:/of/v1`
        let mut parts = line.splitn(3, ':').skip(1);
        let (root, files) = match parts.next() {
            Some("") => ("/sys/fs/cgroup", V2_LIMITS),
            Some(kinds) if kinds.split(',').any(|kind| kind == "memory") => {
                ("/sys/fs/cgroup/memory", V1_LIMITS)
            }
            _ => return Vec::new(),
        };
        // In a container the path may be the host's, while the container's own cgroup is mounted at the root.
        let group = Path::new(parts.next().unwrap_or_default().trim_start_matches('/'));
        let around = group.ancestors().map(|group| Path::new(root).join(group));
        let of_group =
            |group: PathBuf| files.map(|(file, label)| number_after(&read(&group.join(file))?, label));
        around.flat_map(of_group).flatten().collect()
    });

    limits.chain(machine).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;
    const GIB: u64 = 1024 * MIB;
    const MACHINE: (&str, &str) = ("/proc/meminfo", "MemTotal:        8388608 kB\nMemFree:  1 kB\n");

    fn of(files: &[(&str, &str)]) -> Option<u64> {
        let found = |path: &Path| files.iter().find(|(name, _)| Path::new(name) == path);
        limit(|path| found(path).map(|(_, text)| (*text).to_owned()))
    }

    #[test]
    fn a_throttling_limit_and_a_hidden_parent_count() {
        let v2 = ("/proc/self/cgroup", "0::/system.slice/coracle.service\n");
        let max = ("/sys/fs/cgroup/system.slice/coracle.service/memory.max", "1073741824\n");
        let high = ("/sys/fs/cgroup/system.slice/memory.high", "536870912\n");
        assert_eq!(of(&[MACHINE, v2, max, high]), Some(GIB / 2));

        let v1 = ("/proc/self/cgroup", "4:memory:/ecs/task/container\n");
        let own = ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
        let stat = ("/sys/fs/cgroup/memory/memory.stat", "rss 4096\nhierarchical_memory_limit 536870912\n");
        assert_eq!(of(&[MACHINE, v1, own, stat]), Some(GIB / 2));
    }

    #[test]
    fn the_lowest_limit_applies() {
        assert_eq!(of(&[]), None, "another system");
        assert_eq!(of(&[MACHINE]), Some(8 * GIB));
        let v2 = ("/proc/self/cgroup", "0::/system.slice/coracle.service\n");
        let own = "/sys/fs/cgroup/system.slice/coracle.service/memory.max";
        assert_eq!(of(&[MACHINE, v2, (own, "max\n")]), Some(8 * GIB));
        assert_eq!(of(&[MACHINE, v2, (own, "1073741824\n")]), Some(GIB));
        let slice = ("/sys/fs/cgroup/system.slice/memory.max", "536870912\n");
        assert_eq!(of(&[MACHINE, v2, (own, "1073741824\n"), slice]), Some(GIB / 2), "the group around it");
        let container = [("/proc/self/cgroup", "0::/\n"), ("/sys/fs/cgroup/memory.max", "314572800\n")];
        assert_eq!(of(&[MACHINE, container[0], container[1]]), Some(300 * MIB));
        let v1 = ("/proc/self/cgroup", "5:devices:/\n4:hugetlb,memory:/docker/1f\n1:cpu:/\n0::/\n");
        let unlimited = ("/sys/fs/cgroup/memory/docker/1f/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(of(&[MACHINE, v1, unlimited]), Some(8 * GIB));
        // Seen from inside, the group of the container is the root.
        let inside = ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "1073741824\n");
        assert_eq!(of(&[MACHINE, v1, inside]), Some(GIB));
    }
}
