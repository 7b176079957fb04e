//! The memory limit of this process's control group, which containers and systemd set.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// Version 1 reports a number near 2^63 if there is no limit.
const UNLIMITED_BYTES: u64 = 1 << 62;

/// The lowest limit of the process's cgroup and its parents. `None` without a limit, and on systems without cgroups.
pub(crate) fn memory_limit_bytes() -> Option<u64> {
    limit_bytes(&read_to_string("/proc/self/cgroup").ok()?, &read_to_string("/proc/self/mountinfo").ok()?)
}

/// `cgroups(7)` and `proc_pid_mountinfo(5)` describe the formats.
fn limit_bytes(cgroups: &str, mounts: &str) -> Option<u64> {
    let limits = mounts.lines().filter_map(|mount| {
        let (mount_point, own) = find_directory(cgroups, mount)?;
        own.ancestors()
            .take_while(|directory| directory.starts_with(&mount_point))
            .filter_map(read_limit)
            .min()
    });
    limits.min().filter(|bytes| *bytes < UNLIMITED_BYTES)
}

/// The mount point and the directory of the process's cgroup, if `mount` has cgroups that can limit memory.
fn find_directory(cgroups: &str, mount: &str) -> Option<(PathBuf, PathBuf)> {
    let (paths, file_system) = mount.split_once(" - ")?;
    let controller = match file_system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => "",
        ["cgroup", _, options] if options.split(',').any(|option| option == "memory") => "memory",
        _ => return None,
    };
    let own = cgroups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|name| name == controller).then_some(Path::new(path))
    })?;
    let mut paths =
        paths.split(' ').skip(3).map(|path| PathBuf::from(path.replace("\\040", " ").replace("\\134", "\\")));
    // A container may have only a part of the hierarchy mounted.
    let (root, mount_point) = (paths.next()?, paths.next()?);
    let below_root = own.strip_prefix(root).ok().filter(|path| !path.starts_with(".."))?;
    let own = mount_point.join(below_root);
    Some((mount_point, own))
}

fn read_limit(directory: &Path) -> Option<u64> {
    let read = |file: &str| read_to_string(directory.join(file)).unwrap_or_default();
    let files = ["memory.max", "memory.high", "memory.limit_in_bytes"].map(read);
    // Version 1 also reports the limits of parents that are not mounted.
    let statistics = read("memory.stat");
    let inherited = statistics.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    files.iter().map(String::as_str).chain(inherited).filter_map(|text| text.trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "cgroup cgroup rw,memory";
    const V2: &str = "cgroup2 cgroup2 rw,nsdelegate";

    fn limit(cgroups: &str, (root, file_system): (&str, &str), files: &[(&str, &str)]) -> Option<u64> {
        let directory = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = directory.path().join("mount point").join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{text}\n")).unwrap();
        }
        let mount_point = format!("{}/mount\\040point", directory.path().display());
        let other = "27 1 8:1 / / rw - ext4 /dev/sda1 rw";
        limit_bytes(
            cgroups,
            &format!("{other}\n40 36 0:36 {root} {mount_point} rw shared:9 - {file_system}\n"),
        )
    }

    #[test]
    fn version_2_has_the_lowest_limit_of_all_parents() {
        let files = [("pod/memory.max", "500"), ("pod/app/memory.max", "max"), ("other/memory.high", "70")];
        assert_eq!(limit("0::/pod/app\n", ("/", V2), &files), Some(500));
        assert_eq!(limit("0::/other\n", ("/", V2), &files), Some(70));
        assert_eq!(limit("0::/\n", ("/", V2), &files), None);
        // In a cgroup namespace, and outside of it.
        assert_eq!(limit("0::/\n", ("/", V2), &[("memory.max", "300")]), Some(300));
        assert_eq!(limit("0::/../other\n", ("/", V2), &[("memory.max", "300")]), None);
    }

    #[test]
    fn version_1_has_the_limits_of_parents_that_are_not_mounted() {
        let cgroups = "5:cpu,cpuacct:/other\n4:memory:/docker/a:b\n0::/\n";
        let unlimited = ("memory.limit_in_bytes", "9223372036854771712");
        let inherited = ("memory.stat", "rss 1\nhierarchical_memory_limit 400");
        assert_eq!(limit(cgroups, ("/docker/a:b", V1), &[unlimited]), None);
        assert_eq!(limit(cgroups, ("/docker/a:b", V1), &[unlimited, inherited]), Some(400));
        assert_eq!(
            limit(cgroups, ("/", V1), &[unlimited, ("docker/memory.limit_in_bytes", "600")]),
            Some(600)
        );
        assert_eq!(limit(cgroups, ("/elsewhere", V1), &[inherited]), None);
    }
}
