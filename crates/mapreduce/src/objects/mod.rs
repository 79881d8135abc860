//! Object stores: inputs and results that are named by URLs.
//!
//! An object is written whole, and cannot be renamed. So each reduce attempt writes under a unique name, and
//! `_SUCCESS` lists the objects that are the result ([`output`]). A reader of a job's output reads only those
//! ([`find`]).
//!
//! Everything here blocks the calling thread on the network, and prefetches where it can.

pub(crate) mod output;
pub(crate) mod read;

use std::path::{Path, PathBuf};

use kvorum_objects::{Bucket, below, open, split_options};

use crate::error::{Error, Result};
use crate::input::kind::HEAD_BYTES;
use crate::input::source::Head;
use crate::input::{list, name};

const SCHEMES: [&str; 6] = ["s3", "gs", "az", "http", "https", "file"];
/// The number of objects whose first bytes are fetched concurrently.
pub(crate) const HEADS_AT_ONCE: usize = 64;

/// Returns true if this is the URL of an object or of a folder of objects, and not a file name.
pub(crate) fn is_url(name: &Path) -> bool {
    let name = name.to_str().and_then(|name| name.split_once("://"));
    name.is_some_and(|(scheme, _)| SCHEMES.contains(&scheme))
}

/// Returns a path or a URL without its options, and the options.
fn parts_of(name: &Path) -> (&Path, &str) {
    let split = name.to_str().map(split_options);
    split.map_or((name, ""), |(url, options)| (Path::new(url), options))
}

/// Returns the name of a file in a folder, for messages. The folder may be a URL with options.
pub(crate) fn join(folder: &Path, file: &str) -> PathBuf {
    parts_of(folder).0.join(file)
}

/// Returns the objects that a URL stands for: one object, those that match its glob, or all in a folder. They
/// are sorted by name, and exclude the job's own `output`.
pub(crate) fn find(url: &str, output: Option<&Path>) -> Result<Vec<PathBuf>> {
    if url.contains("**") {
        let text =
            format!("{url}: name the folder before ** instead; a folder includes all its content");
        return Err(Error::new(text));
    }
    let (bucket, key) = open(url)?;
    let parts: Vec<&str> = key.split('/').filter(|part| !part.is_empty()).collect();
    let is_pattern = |part: &&str| part.contains(['*', '?', '[']);
    let fixed = parts.iter().position(is_pattern).unwrap_or(parts.len());
    let size = if fixed == parts.len() && !split_options(url).0.ends_with('/') {
        bucket.size(&key)?
    } else {
        None
    };
    // An empty object may be the marker of a folder with the same name.
    let is_folder = || {
        !url.starts_with("http")
            && bucket
                .list(&key)
                .is_ok_and(|below| !below.objects.is_empty() || !below.folders.is_empty())
    };
    if size.is_some_and(|size| size > 0 || !is_folder()) {
        return Ok(vec![PathBuf::from(url)]);
    }
    let patterns = parts[fixed..].iter().map(|part| glob::Pattern::new(part));
    let patterns: Vec<glob::Pattern> = patterns
        .collect::<Result<_, _>>()
        .map_err(|error| Error::new(format!("the pattern {url:?}: {error}")))?;
    let mut found = Vec::new();
    walk(
        &bucket,
        &parts[..fixed].join("/"),
        &patterns,
        output,
        &mut found,
    )?;
    found.sort();
    let url_of = |key: &String| PathBuf::from(bucket.url_of(key));
    Ok(found.iter().map(url_of).collect())
}

/// Finds the objects below `folder` whose paths match `patterns`, which has one glob per path component. Once
/// the patterns are used up, everything in the folder matches, except marker files.
fn walk(
    bucket: &Bucket,
    folder: &str,
    patterns: &[glob::Pattern],
    output: Option<&Path>,
    found: &mut Vec<String>,
) -> Result<()> {
    let url = bucket.url_of(folder);
    if output.is_some_and(|output| parts_of(output) == parts_of(Path::new(&url))) {
        return Ok(());
    }
    let mut listing = bucket.list(folder)?;
    let has = |wanted: &str| {
        listing
            .objects
            .iter()
            .chain(&listing.folders)
            .any(|name| name == wanted)
    };
    if has(output::SUCCESS) {
        // Read only the files that `_SUCCESS` lists: the folder may also hold those of discarded attempts.
        if let Some(names) = output::manifest(bucket, folder)? {
            listing.objects = names;
        }
    } else if has(output::OWNER) && patterns.len() < 2 {
        return Err(list::unfinished(&url));
    }
    let fits = |name: &str| match patterns.first() {
        Some(pattern) => Ok(name::fits(pattern, name)),
        None => name::is_data(&url, name),
    };
    for name in listing.objects.iter().filter(|_| patterns.len() < 2) {
        found.extend(fits(name)?.then(|| below(folder, name)));
    }
    let rest = patterns.get(1..).unwrap_or_default();
    for name in &listing.folders {
        if fits(name)? {
            walk(bucket, &below(folder, name), rest, output, found)?;
        }
    }
    Ok(())
}

/// Fetches the size, version and first bytes of these objects, in their order.
pub(crate) fn heads<'a>(urls: impl Iterator<Item = &'a PathBuf>) -> Result<Vec<Head>> {
    let mut coming = Vec::new();
    for url in urls {
        let (bucket, key) = open(url.to_str().unwrap_or_default())?;
        coming.push(bucket.head(&key, HEAD_BYTES as u64));
    }
    let heads = coming.into_iter().map(|coming| {
        let (bytes, version) = coming.wait()?;
        let stamp = version.into();
        Ok(Head { stamp, bytes })
    });
    heads.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_and_paths() {
        for url in ["s3://a/b", "gs://a", "https://x/y", "file:///tmp/x"] {
            assert!(is_url(Path::new(url)), "{url}");
        }
        for path in ["a/b", "/a", "s3:/a", "kv://a:1", "C://x"] {
            assert!(!is_url(Path::new(path)), "{path}");
        }
    }

    #[test]
    fn names_patterns_and_folders() {
        let dir = tempfile::TempDir::with_prefix("kvorum-find-").expect("a folder");
        let root = dir.path();
        let files = [
            "logs/a/1.txt",
            "logs/a/2.gz",
            "logs/b/1.txt",
            "logs/b/deep/3.txt",
            "logs/_temporary/1.txt",
            "logs/.1.txt",
            "logs/b/_late.txt",
            "done/_SUCCESS",
            "done/part-00000-x-1-1",
            "done/part-00000-x-1-2",
        ];
        for file in files {
            let path = root.join(file);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
            let text = match file {
                "done/_SUCCESS" => r#"{"files": ["part-00000-x-1-2"]}"#,
                _ => "text",
            };
            std::fs::write(path, text).expect("a file");
        }
        let base = format!("file://{}", root.to_str().expect("UTF-8"));
        let cases: [(&str, &[&str]); 7] = [
            ("logs/a/1.txt", &["logs/a/1.txt"]),
            ("logs/a", &["logs/a/1.txt", "logs/a/2.gz"]),
            ("logs/*/1.txt", &["logs/a/1.txt", "logs/b/1.txt"]),
            (
                "logs/b*",
                &["logs/b/1.txt", "logs/b/_late.txt", "logs/b/deep/3.txt"],
            ),
            ("logs/[ab]/?.gz", &["logs/a/2.gz"]),
            ("done/", &["done/part-00000-x-1-2"]),
            ("done/part-*", &["done/part-00000-x-1-2"]),
        ];
        for (name, expected) in cases {
            let found = find(&format!("{base}/{name}"), None).expect("objects");
            let expected = expected
                .iter()
                .map(|key| PathBuf::from(format!("{base}/{key}")));
            assert_eq!(found, expected.collect::<Vec<_>>(), "{name}");
        }
        let error = find(&format!("{base}/logs/**/1.txt"), None).expect_err("refused");
        assert!(error.to_string().contains("name the folder"), "{error}");
        let error = find(&format!("{base}/logs"), None).expect_err("refused");
        assert!(error.to_string().contains("\".1.txt\""), "{error}");
    }
}
