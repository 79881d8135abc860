//! The files that a command names: its scripts, and tables that it reads.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use kvorum_base::crc::crc32c;

use crate::input::stamp::Stamp;
use crate::streaming::shell::words;

/// The size limit of a file that is read as a script. A larger file is compared only by size and mtime.
const SCRIPT_BYTES_MAX: u64 = 8 << 20;
/// The environment variables about a map task's input file, without their optional prefix `mapreduce_`.
const VARIABLES: [&str; 3] = ["map_input_file", "map_input_start", "map_input_length"];

/// Returns a checksum of each file that these commands name, by its path.
pub(crate) fn checksums<'a>(commands: impl Iterator<Item = &'a String>) -> BTreeMap<String, u32> {
    let files = commands.flat_map(|command| named(command));
    files
        .filter_map(|path| Some((path.to_str()?.to_owned(), checksum(&path)?)))
        .collect()
}

/// Returns a file's checksum; `None` if it cannot be read here.
pub(crate) fn checksum(path: &Path) -> Option<u32> {
    let stamp = Stamp::of(&path.metadata().ok()?);
    if stamp.size > SCRIPT_BYTES_MAX {
        return Some(crc32c(
            format!("{} {}", stamp.size, stamp.modified_ns).as_bytes(),
        ));
    }
    content(path).map(|content| crc32c(&content))
}

/// Returns true if a command mentions a variable like `map_input_file`. Also searches the scripts that it
/// names, and the scripts that those name.
pub(crate) fn needs_file(command: &str) -> bool {
    mentions_variable(command, 2)
}

fn mentions_variable(text: &str, depth: u32) -> bool {
    let mentions =
        |script: Vec<u8>| mentions_variable(&String::from_utf8_lossy(&script), depth - 1);
    // A script may run other scripts, so follow the file names in it. Skip large texts: they are data.
    let may_name = depth > 0 && text.len() < 64 << 10;
    VARIABLES.iter().any(|name| text.contains(name))
        || (may_name
            && named(text)
                .iter()
                .filter_map(|path| content(path))
                .any(mentions))
}

fn content(path: &Path) -> Option<Vec<u8>> {
    let meta = path.metadata().ok()?;
    (meta.is_file() && meta.len() <= SCRIPT_BYTES_MAX).then(|| std::fs::read(path).ok())?
}

/// Returns the files, and the scripts on the `PATH`, that a command's words name.
fn named(command: &str) -> Vec<PathBuf> {
    let (words, folders) = names_and_folders(command);
    let find = |word: &String| {
        let value = word
            .split_once('=')
            .map_or(word.as_str(), |(_, value)| value);
        let files: Vec<PathBuf> = [expand(word), expand(value)]
            .into_iter()
            .flat_map(|name| folders.iter().map(move |folder| folder.join(&name)))
            .filter(|file| has_content(file))
            .collect();
        if files.is_empty() {
            on_path(word).into_iter().collect()
        } else {
            files
        }
    };
    words.iter().flat_map(find).collect()
}

fn has_content(file: &Path) -> bool {
    !file.starts_with("/dev")
        && file
            .metadata()
            .is_ok_and(|meta| meta.is_file() && meta.len() > 0)
}

fn on_path(word: &str) -> Option<PathBuf> {
    let program = std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|folder| folder.join(word))
        .find(|file| has_content(file))?;
    content(&program)?.starts_with(b"#!").then_some(program)
}

/// Returns the words of a command that may be file names, and the folders that they may be in.
fn names_and_folders(command: &str) -> (BTreeSet<String>, BTreeSet<PathBuf>) {
    let mut all: Vec<String> = Vec::new();
    for word in words(command) {
        // The word after a flag like `-c` is itself a command line, as in `sh -ec "python3 map.py"`.
        let is_line = all
            .last()
            .is_some_and(|flag| flag.starts_with('-') && flag.ends_with('c'));
        let inner = if is_line { words(&word) } else { Vec::new() };
        all.push(word);
        all.extend(inner);
    }
    let (mut names, mut folders) = (BTreeSet::new(), BTreeSet::from([PathBuf::new()]));
    let (mut before, mut current) = ("", PathBuf::new());
    for word in &all {
        if before == "cd" {
            current.push(expand(word));
            folders.extend([current.clone(), expand(word)]);
        } else if matches!(before, "-m" | "import" | "from") {
            let module = word.replace('.', "/");
            names.extend([format!("{module}.py"), format!("{module}/__main__.py")]);
        } else if let Some(("PATH" | "PYTHONPATH", list)) = word.split_once('=') {
            folders.extend(list.split(':').map(expand));
        }
        before = word;
    }
    names.extend(all);
    (names, folders)
}

/// Expands a leading `~` or `$NAME` in a path.
fn expand(word: &str) -> PathBuf {
    let (first, rest) = word.split_once('/').unwrap_or((word, ""));
    let name = if first == "~" {
        Some("HOME")
    } else {
        first.strip_prefix('$')
    };
    match name.and_then(|name| std::env::var_os(name.trim_matches(['{', '}']))) {
        Some(value) => Path::new(&value).join(rest).components().collect(),
        None => word.into(),
    }
}
