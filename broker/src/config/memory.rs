//! Default of `limits.memory_bytes`: based on the memory of the machine, or on the limit of a control group.
//!
//! Containers use control groups. A limit can be set on the group of the process or on any parent group. There are two
//! versions of the interface (docs.kernel.org: admin-guide/cgroup-v2, admin-guide/cgroup-v1/memory).

use std::fs;
use std::path::{Path, PathBuf};

/// Assumed memory in bytes, if the kernel reports none.
const UNKNOWN: u64 = 4 << 30;

/// Returns four fifths of the memory that is available to this process, in bytes.
pub(super) fn default_limit() -> u64 {
    limit(Path::new("/")).unwrap_or(UNKNOWN) / 5 * 4
}

/// Returns the lowest limit in effect. `root` is `/`, except in tests.
fn limit(root: &Path) -> Option<u64> {
    let machine = fs::read_to_string(root.join("proc/meminfo")).ok().and_then(|text| {
        let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
        total.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
    });
    groups(root)
        .into_iter()
        .flat_map(|(mount, group, file)| {
            let limits = group.ancestors().map(|group| read(&mount.join(group).join(file)));
            limits.collect::<Vec<_>>()
        })
        .flatten()
        .chain(machine)
        .min()
}

/// Reads a limit in bytes. Returns `None` if the file contains `max` or does not exist.
fn read(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// Returns the control groups that can limit the memory of this process: the mount point of the hierarchy, the path of
/// the group below it, and the name of the file with the limit.
fn groups(root: &Path) -> Vec<(PathBuf, PathBuf, &'static str)> {
    let memberships = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let mounts = fs::read_to_string(root.join("proc/self/mountinfo")).unwrap_or_default();
    let mut groups = Vec::new();
    for membership in memberships.lines() {
        let mut fields = membership.splitn(3, ':');
        let (_, Some(controllers), Some(path)) = (fields.next(), fields.next(), fields.next())
        else {
            continue;
        };
        let (is_v2, file) = match controllers {
            "" => (true, "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (false, "memory.limit_in_bytes")
            }
            _ => continue,
        };
        for (mounted, at) in mounts.lines().filter_map(|line| mount(line, is_v2)) {
            // In a container, the mounted hierarchy often starts at the group of the container. The path of the group can
            // then still start at the real root, or be outside of the mount.
            let below = Path::new(path).strip_prefix(mounted).unwrap_or(Path::new(""));
            let at = root.join(at.trim_start_matches('/'));
            groups.push((at, below.to_path_buf(), file));
        }
    }
    groups
}

/// Parses a line of `mountinfo`. Returns the mounted group and the mount point if the hierarchy limits memory.
fn mount(line: &str, is_v2: bool) -> Option<(&str, &str)> {
    let (mount, kind) = line.split_once(" - ")?;
    let mut mount = mount.split(' ').skip(3);
    let mut kind = kind.split(' ');
    let mounted = mount.next()?;
    let at = mount.next()?;
    let is_memory = match kind.next()? {
        "cgroup2" => is_v2,
        "cgroup" => !is_v2 && kind.nth(1)?.split(',').any(|option| option == "memory"),
        _ => false,
    };
    is_memory.then_some((mounted, at))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: &str = "MemTotal:       16000000 kB\nMemFree: 1 kB\n";
    const V2: &str = "30 23 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n";
    const V1: &str = "31 23 0:27 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct\n\
                      36 23 0:32 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n";

    /// `files` contains paths below `/sys/fs/cgroup` and their contents.
    fn check(name: &str, membership: &str, mounts: &str, files: &[(&str, &str)], limit_mb: u64) {
        let root =
            std::env::temp_dir().join(format!("ironhub-memory-{}-{name}", std::process::id()));
        let write = |path: &str, text: &str| {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("proc/meminfo", MACHINE);
        write("proc/self/cgroup", membership);
        write("proc/self/mountinfo", mounts);
        for (path, text) in files {
            write(&format!("sys/fs/cgroup/{path}"), text);
        }
        let found = limit(&root);
        fs::remove_dir_all(&root).unwrap();
        assert_eq!(found.map(|bytes| bytes / 1_000_000), Some(limit_mb), "{name}");
    }

    #[test]
    fn the_lowest_limit_of_all_parent_groups_applies() {
        check("none", "0::/\n", V2, &[], 16_384);
        let own = [("a/b/memory.max", "max\n"), ("a/memory.max", "512000000\n")];
        check("parent", "0::/a/b\n", V2, &own, 512);
        let own = [("a/b/memory.max", "300000000\n"), ("a/memory.max", "512000000\n")];
        check("own", "0::/a/b\n", V2, &own, 300);
        let large = [("a/memory.max", "99000000000\n")];
        check("more-than-the-machine", "0::/a\n", V2, &large, 16_384);
    }

    #[test]
    fn groups_are_found_inside_containers() {
        let top = [("memory.max", "256000000\n")];
        check("namespace", "0::/\n", V2, &top, 256);
        let bound = V2.replace(" / ", " /docker/7 ");
        check("bound", "0::/docker/7\n", &bound, &top, 256);
        check("elsewhere", "0::/../other\n", &bound, &top, 256);
    }

    #[test]
    fn version_1_limits_are_read() {
        let membership = "5:cpu,cpuacct:/x\n4:memory:/docker/7\n0::/\n";
        let unlimited = ("memory/memory.limit_in_bytes", "9223372036854771712\n");
        let own = ("memory/docker/7/memory.limit_in_bytes", "200000000\n");
        check("v1", membership, V1, &[unlimited, own], 200);
        check("v1-unlimited", membership, V1, &[unlimited], 16_384);
    }
}
