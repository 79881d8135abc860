//! A fixed CPU share (a *slice*) for each node, enforced by control groups. So one machine can show how a
//! cluster of many would scale.
//!
//! A group may run for a *quota* in each *period*. The period should be short: a node that has used up its
//! quota is frozen until the next one begins, and so is everything that waits for its answer. The kernel
//! accepts no quota under a millisecond, so the smallest slices have longer periods.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::bench::write;

/// The smallest CPU quota that the kernel accepts.
const QUOTA_US_MIN: u32 = 1000;

/// The CPU share of one node.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Slice {
    /// The share as a fraction of one CPU.
    pub(crate) processors: f64,
    /// The CPU time that the node may use in each period.
    pub(crate) quota_us: u32,
    pub(crate) period_us: u32,
}

impl Slice {
    /// Computes the quota for a CPU share. Lengthens the period if the kernel's smallest quota demands it.
    pub(crate) fn of(processors: f64, period_us: u32) -> Self {
        let quota_us = (f64::from(period_us) * processors).round() as u32;
        if quota_us >= QUOTA_US_MIN {
            return Self {
                processors,
                quota_us,
                period_us,
            };
        }
        Self {
            processors,
            quota_us: QUOTA_US_MIN,
            period_us: (f64::from(QUOTA_US_MIN) / processors).round() as u32,
        }
    }
}

/// The version of the cgroup interface.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Generation {
    One,
    Two,
}

/// Control groups with one node each. Dropping this removes them, if their processes have ended.
#[derive(Debug)]
pub(crate) struct Slices {
    generation: Generation,
    root: PathBuf,
    groups: Vec<PathBuf>,
}

impl Slices {
    pub(crate) fn new() -> Result<Self, String> {
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let (generation, root) =
            controller(&mounts).ok_or("this system has no cgroup for the CPU")?;
        let slices = Self {
            generation,
            root,
            groups: Vec::new(),
        };
        if generation == Generation::Two {
            slices.hand_down()?;
        }
        Ok(slices)
    }

    /// Enables the CPU controller for child groups, which cgroup v2 requires.
    fn hand_down(&self) -> Result<(), String> {
        let path = self.root.join("cgroup.subtree_control");
        let now = fs::read_to_string(&path).unwrap_or_default();
        match now.split_whitespace().any(|name| name == "cpu") {
            true => Ok(()),
            false => write(&path, "+cpu"),
        }
    }

    /// Moves a process, with all its threads, into a new control group with this CPU share.
    pub(crate) fn put(&mut self, process: u32, slice: Slice) -> Result<(), String> {
        let group = self.make(&format!("kvorum-bench-{process}"), slice)?;
        write(&group.join("cgroup.procs"), &process.to_string())
    }

    /// Creates a control group with this CPU share.
    pub(crate) fn make(&mut self, name: &str, slice: Slice) -> Result<PathBuf, String> {
        let group = self.root.join(name);
        fs::create_dir(&group)
            .map_err(|error| format!("cannot make {}: {error}", group.display()))?;
        self.groups.push(group.clone());
        let (quota, period) = (slice.quota_us, slice.period_us);
        match self.generation {
            Generation::One => {
                write(&group.join("cpu.cfs_period_us"), &period.to_string())?;
                write(&group.join("cpu.cfs_quota_us"), &quota.to_string())?;
            }
            Generation::Two => write(&group.join("cpu.max"), &format!("{quota} {period}"))?,
        }
        Ok(group)
    }
}

impl Drop for Slices {
    fn drop(&mut self) {
        for group in &self.groups {
            // Retry briefly: a cgroup cannot be removed while it still lists a process that has just exited.
            for _ in 0..20 {
                if fs::remove_dir(group).is_ok() || !group.exists() {
                    break;
                }
                std::thread::sleep(Duration::from_millis(10));
            }
        }
    }
}

/// Finds the mount point of the cgroup CPU controller in the list of mounts.
fn controller(mounts: &str) -> Option<(Generation, PathBuf)> {
    let rows = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        Some((fields.next()?, fields.next()?, fields.next()?))
    });
    let mut rows: Vec<_> = rows.collect();
    // If both cgroup versions are mounted, prefer v1 if it has the CPU controller.
    rows.sort_by_key(|(_, kind, _)| *kind);
    rows.into_iter()
        .find_map(|(place, kind, options)| match kind {
            "cgroup" if options.split(',').any(|option| option == "cpu") => {
                Some((Generation::One, PathBuf::from(place)))
            }
            "cgroup2" => Some((Generation::Two, PathBuf::from(place))),
            _ => None,
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_period_is_short_where_the_kernel_allows_it() {
        let slice = Slice::of(0.5, 5000);
        assert_eq!((slice.quota_us, slice.period_us), (2500, 5000));
        let slice = Slice::of(0.1, 5000);
        assert_eq!((slice.quota_us, slice.period_us), (1000, 10_000));
        let slice = Slice::of(0.1, 20_000);
        assert_eq!((slice.quota_us, slice.period_us), (2000, 20_000));
    }

    #[test]
    fn the_controller_of_either_generation_is_found() {
        let one = "cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0\n\
                   cgroup /sys/fs/cgroup/cpuset cgroup rw,cpuset 0 0\n\
                   cgroup /sys/fs/cgroup/cpu,cpuacct cgroup rw,relatime,cpu,cpuacct 0 0\n";
        let place = PathBuf::from("/sys/fs/cgroup/cpu,cpuacct");
        assert_eq!(controller(one), Some((Generation::One, place)));
        let two = "proc /proc proc rw 0 0\ncgroup2 /sys/fs/cgroup cgroup2 rw,nosuid 0 0\n";
        let place = PathBuf::from("/sys/fs/cgroup");
        assert_eq!(controller(two), Some((Generation::Two, place)));
        assert_eq!(controller("proc /proc proc rw 0 0\n"), None);
    }
}
