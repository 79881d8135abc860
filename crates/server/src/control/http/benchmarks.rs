//! Results of `kvorum bench scale`, for the dashboard to draw.
//!
//! The files are in the directory `bench` beside the node's own: for nodes of `kvorum up` that is
//! `kvorum-data/bench`. They are served unchanged, so that the chart shows the measurements.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use serde_json::Value;

pub const DIRECTORY: &str = "bench";
/// The tag that identifies a file with a benchmark result.
const KIND: &str = "kvorum-scale";
/// The maximum number of benchmark results that are shown; the newest are kept.
const RESULTS_MAX: usize = 50;
/// The size limit of a file with a benchmark result.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Returns the directory of benchmark results, which lies beside the data directory `node`.
pub(crate) fn directory(node: &Path) -> PathBuf {
    let node = std::path::absolute(node).unwrap_or_else(|_| node.to_owned());
    node.parent().unwrap_or(&node).join(DIRECTORY)
}

/// Returns the benchmark results in a directory, the newest first. Other files are skipped.
pub(crate) fn results(dir: &Path) -> Vec<Value> {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut results: Vec<Value> = files.filter_map(|file| result(&file.path())).collect();
    results.sort_by_key(|result| std::cmp::Reverse(result["measured_at"].as_u64()));
    results.truncate(RESULTS_MAX);
    results
}

fn result(path: &Path) -> Option<Value> {
    if path.extension()? != "json" || !path.is_file() {
        return None;
    }
    let mut text = Vec::new();
    let file = File::open(path).ok()?;
    file.take(FILE_BYTES_MAX).read_to_end(&mut text).ok()?;
    let result: Value = serde_json::from_slice(&text).ok()?;
    (result["kind"] == KIND).then_some(result)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TempDir;

    #[test]
    fn results_come_as_they_are_and_the_newest_first() {
        let dir = TempDir::new("benchmarks");
        let node = dir.path().join("node-1");
        assert_eq!(results(&directory(&node)), Vec::<Value>::new());
        let bench = dir.path().join(DIRECTORY);
        std::fs::create_dir(&bench).expect("made");
        for (name, text) in [
            (
                "a.json",
                r#"{"kind":"kvorum-scale","measured_at":1,"x":[1.5]}"#,
            ),
            ("b.json", r#"{"kind":"kvorum-scale","measured_at":2}"#),
            ("c.json", r#"{"kind":"other","measured_at":3}"#),
            ("d.json", "torn"),
            ("e.txt", r#"{"kind":"kvorum-scale","measured_at":4}"#),
        ] {
            std::fs::write(bench.join(name), text).expect("written");
        }
        let found = results(&directory(&node));
        assert_eq!(found.len(), 2);
        assert_eq!(found[0]["measured_at"], 2);
        assert_eq!(found[1]["x"][0], 1.5);
    }
}
