//! The limits that Linux control groups of either version put on this process.
//!
//! The lowest limit of the process's cgroup and of its ancestors counts. In a container the files may lie at
//! the root instead of where `/proc/self/cgroup` says; the root is one of those ancestors.

use std::fs;
use std::path::Path;

type Read<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// Returns the memory limit in bytes; `None` without a limit. `memory.high` counts too: above it the kernel
/// throttles the process, which then misses its heartbeats.
pub(crate) fn memory_bytes() -> Option<u64> {
    memory_in(&|file| fs::read_to_string(file).ok())
}

/// Returns the CPU quota in microseconds per second; `None` without a quota.
pub(crate) fn quota_us() -> Option<u64> {
    quota_in(&|file| fs::read_to_string(file).ok())
}

fn memory_in(read: Read<'_>) -> Option<u64> {
    narrowest("memory", read, |group| {
        let files = ["memory.max", "memory.high", "memory.limit_in_bytes"];
        let limit = |file: &&str| number(&read(&group.join(file))?);
        files.iter().filter_map(limit).min()
    })
}

fn quota_in(read: Read<'_>) -> Option<u64> {
    narrowest("cpu", read, |group| {
        let (quota, period) = match read(&group.join("cpu.max")) {
            Some(text) => text.split_once(' ').map(|(a, b)| (number(a), number(b)))?,
            None => (
                number(&read(&group.join("cpu.cfs_quota_us"))?),
                number(&read(&group.join("cpu.cfs_period_us"))?),
            ),
        };
        quota?.saturating_mul(1_000_000).checked_div(period?)
    })
}

/// Parses a limit. Returns `None` for "max" and "-1", which mean no limit.
fn number(text: &str) -> Option<u64> {
    text.trim().parse().ok()
}

/// Returns the lowest `limit` among this process's cgroups for `controller`, and all their ancestors.
fn narrowest(
    controller: &str,
    read: Read<'_>,
    limit: impl Fn(&Path) -> Option<u64>,
) -> Option<u64> {
    let of_line = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let root = Path::new("/sys/fs/cgroup").join(match controllers {
            "" => "",
            _ => controllers.split(',').find(|name| *name == controller)?,
        });
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        groups.filter_map(|group| limit(&root.join(group))).min()
    };
    let groups = read(Path::new("/proc/self/cgroup"))?;
    groups.lines().filter_map(of_line).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A system on which the process is in `groups`, with these files below `/sys/fs/cgroup`.
    fn system<'a>(
        groups: &'a str,
        files: &'a [(&str, &str)],
    ) -> impl Fn(&Path) -> Option<String> + 'a {
        move |path| {
            let Ok(path) = path.strip_prefix("/sys/fs/cgroup") else {
                return Some(groups.to_owned());
            };
            let found = files.iter().find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| (*text).to_owned())
        }
    }

    #[test]
    fn the_narrowest_group_of_version_two_counts() {
        let files = [
            ("system.slice/a.service/memory.max", "max\n"),
            ("system.slice/a.service/cpu.max", "max 100000\n"),
            ("system.slice/memory.max", "3000\n"),
            ("system.slice/cpu.max", "4000 20000\n"),
            ("memory.max", "4000\n"),
            ("cpu.max", "150000 100000\n"),
        ];
        let service = system("0::/system.slice/a.service\n", &files);
        assert_eq!(memory_in(&service), Some(3000));
        assert_eq!(quota_in(&service), Some(200_000));
        assert_eq!(quota_in(&system("0::/\n", &files)), Some(1_500_000));
    }

    #[test]
    fn the_lower_of_memory_high_and_memory_max_counts() {
        for (high, max, parent_high, expected) in [
            ("1000\n", "max\n", "max\n", Some(1000)),
            ("1000\n", "2000\n", "max\n", Some(1000)),
            ("3000\n", "2000\n", "max\n", Some(2000)),
            ("max\n", "2000\n", "500\n", Some(500)),
            ("max\n", "max\n", "max\n", None),
        ] {
            let files = [
                ("system.slice/a.service/memory.high", high),
                ("system.slice/a.service/memory.max", max),
                ("system.slice/memory.high", parent_high),
            ];
            let service = system("0::/system.slice/a.service\n", &files);
            assert_eq!(memory_in(&service), expected, "{files:?}");
        }
    }

    #[test]
    fn a_container_of_version_one_has_its_files_at_the_root() {
        let groups = "9:cpu,cpuacct:/docker/1\n5:cpuset:/\n4:memory:/docker/1\n0::/\n";
        for (quota, expected) in [("50000\n", Some(500_000)), ("-1\n", None)] {
            let files = [
                ("memory/memory.limit_in_bytes", "500\n"),
                ("cpu/cpu.cfs_quota_us", quota),
                ("cpu/cpu.cfs_period_us", "100000\n"),
            ];
            assert_eq!(memory_in(&system(groups, &files)), Some(500));
            assert_eq!(quota_in(&system(groups, &files)), expected);
        }
    }

    #[test]
    fn without_groups_there_is_no_limit() {
        assert_eq!(memory_in(&system("0::/\n", &[])), None);
        assert_eq!(quota_in(&|_| None), None);
    }
}
