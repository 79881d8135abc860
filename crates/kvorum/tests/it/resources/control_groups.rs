//! Nodes whose memory the kernel limits.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use super::full::wrapped;
use crate::support::process::TempDir;

/// A control group with one below it for each process, and the name of the file with their limit.
pub(crate) struct ControlGroups(PathBuf, &'static str);

impl ControlGroups {
    pub(crate) fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let own = fs::read_to_string("/proc/self/cgroup").unwrap();
        let (parent, limit) = match own.lines().find_map(|line| line.split_once(":memory:")) {
            Some((_, path)) => (
                format!("/sys/fs/cgroup/memory{path}"),
                "memory.limit_in_bytes",
            ),
            None => ("/sys/fs/cgroup".to_owned(), "memory.max"),
        };
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let groups = Self(
            format!("{parent}/kvorum-test-{}-{number}", std::process::id()).into(),
            limit,
        );
        fs::create_dir(&groups.0).unwrap();
        let _ = fs::write(groups.0.join("cgroup.subtree_control"), "+memory");
        groups
    }

    /// A program that runs kvorum with so many mebibytes.
    pub(crate) fn program(&self, dir: &TempDir, mebibytes: u64) -> String {
        let (parent, limit) = (self.0.display(), self.1);
        let enter = format!(
            "g={parent}/$$; mkdir $g; echo {mebibytes}M >$g/{limit}; echo $$ >$g/cgroup.procs"
        );
        wrapped(dir, "sh", &enter)
    }
}

impl Drop for ControlGroups {
    fn drop(&mut self) {
        let groups = fs::read_dir(&self.0)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        groups
            .chain([self.0.clone()])
            .for_each(|group| drop(fs::remove_dir(group)));
    }
}
