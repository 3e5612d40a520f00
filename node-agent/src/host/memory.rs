//! Reads this process's memory limit from its cgroup and the machine's total memory.

use std::fs;
use std::path::Path;

/// Precedes the path of the cgroup v2 in `/proc/self/cgroup`.
const CGROUP_V2_PREFIX: &str = "0::/";

/// Returns the minimum of the machine's memory and the limits of the process's cgroup (v2) and its ancestors, in bytes.
/// Returns `None` if none of them is known. `root` is the directory that contains `/proc` and `/sys`.
pub fn limit(root: &Path) -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let machine = read(&root.join("proc/meminfo")).lines().find_map(total_bytes);
    let groups = read(&root.join("proc/self/cgroup"));
    let own_group = groups.lines().find_map(|line| line.strip_prefix(CGROUP_V2_PREFIX)).unwrap_or_default();
    let limits = Path::new(own_group).ancestors().filter_map(|group| {
        let max = read(&root.join("sys/fs/cgroup").join(group).join("memory.max"));
        // The value `max` means no limit, and does not parse.
        max.trim().parse().ok()
    });
    limits.chain(machine).min()
}

fn total_bytes(line: &str) -> Option<u64> {
    let kib: u64 = line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_of(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().expect("a directory");
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().expect("a parent directory")).expect("created");
            fs::write(path, text).expect("written");
        }
        limit(root.path())
    }

    #[test]
    fn the_lowest_limit_applies() {
        let machine = ("proc/meminfo", "MemTotal:        1048576 kB\nMemFree:  5 kB\n");
        assert_eq!(limit_of(&[]), None);
        assert_eq!(limit_of(&[machine]), Some(1 << 30));
        let group = ("proc/self/cgroup", "0::/kubepods/pod7/agent\n");
        let above = ("sys/fs/cgroup/kubepods/memory.max", "67108864\n");
        let own = |max| ("sys/fs/cgroup/kubepods/pod7/agent/memory.max", max);
        assert_eq!(limit_of(&[machine, group, own("max\n")]), Some(1 << 30));
        assert_eq!(limit_of(&[machine, group, own("536870912\n"), above]), Some(64 << 20));
        // A container sees its own cgroup as the root.
        let inside = [machine, ("proc/self/cgroup", "0::/\n"), ("sys/fs/cgroup/memory.max", "536870912\n")];
        assert_eq!(limit_of(&inside), Some(512 << 20));
    }
}
