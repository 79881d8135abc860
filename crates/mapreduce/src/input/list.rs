//! Expands the user's paths, patterns, folders and URLs to a list of files and objects.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::error::{Error, Result, warn};
use crate::input::name::{fits, is_data, shown};
use crate::job::Layout;
use crate::objects;

/// Lists the files that `inputs` name, each once even if it has several names. A folder stands for all files
/// below it. Folders and wildcards skip the job's own `output`, and marker files, so that one job's output
/// can be another's input. Inputs keep their given order; the matches of a pattern or folder are sorted.
pub(crate) fn files(inputs: &[PathBuf], output: Option<&Path>) -> Result<Vec<PathBuf>> {
    let mut walk = Walk {
        output: output.and_then(identity),
        ..Walk::default()
    };
    let mut urls = BTreeSet::new();
    for input in inputs {
        walk.found = false;
        let text = input.to_string_lossy();
        if objects::is_url(input) {
            for url in objects::find(&text, output)? {
                let file = url.to_str().and_then(|url| url.strip_prefix("file://"));
                let is_new = match file.and_then(|file| identity(Path::new(file))) {
                    Some(identity) => walk.seen.insert(identity),
                    None => urls.insert(url.clone()),
                };
                walk.found = true;
                walk.files.extend(is_new.then_some(url));
            }
        } else if !input.exists() && text.contains(['*', '?', '[']) {
            // An existing file with a star in its name takes precedence over the pattern.
            let mut paths = Vec::new();
            expand(Path::new(""), &input.iter().collect::<Vec<_>>(), &mut paths)?;
            paths.retain(|path| !text.ends_with('/') || path.is_dir());
            paths.sort();
            paths.iter().try_for_each(|path| walk.enter(path, false))?;
        } else if inputs.len() > 1 && is_beside_results(input) {
            // Skip a finished job's `_SUCCESS`, `_logs` and `_SKIPPED`, which a shell's `out/*` includes.
            continue;
        } else {
            walk.enter(input, true)?;
        }
        if !walk.found {
            return Err(Error::new(format!("no input file is named by {text:?}")));
        }
    }
    if walk.files.is_empty() {
        return Err(Error::new("--input names no file with data"));
    }
    Ok(walk.files)
}

pub(crate) fn unfinished(folder: &str) -> Error {
    Error::new(format!(
        "{folder} holds the output of a job that has not succeeded: finish that job, or leave it out of \
         --input"
    ))
}

/// Device and inode.
type Identity = (u64, u64);

fn identity(path: &Path) -> Option<Identity> {
    fs::metadata(path).ok().map(|meta| (meta.dev(), meta.ino()))
}

fn is_beside_results(path: &Path) -> bool {
    let layout = Layout::new(path.parent().unwrap_or(path));
    let own = [layout.success(), layout.logs(), layout.skipped()];
    own.iter().any(|own| own == path) && layout.success().exists()
}

#[derive(Default)]
struct Walk {
    files: Vec<PathBuf>,
    /// The files and folders seen so far. Folders are included since symbolic links may form a cycle.
    seen: BTreeSet<Identity>,
    output: Option<Identity>,
    /// True if the current input has matched anything, even a file that was seen before.
    found: bool,
}

impl Walk {
    fn enter(&mut self, path: &Path, named: bool) -> Result<()> {
        let folder = path.with_file_name(".");
        if self.output.is_some() && identity(&folder) == self.output {
            return Ok(());
        }
        refuse_unfinished(path.parent().unwrap_or(&folder))?;
        self.visit(path, named)
    }

    /// Adds a file or folder to the inputs. A dangling link, a pipe or the like is an error if the user has
    /// `named` it, and is otherwise skipped.
    fn visit(&mut self, path: &Path, named: bool) -> Result<()> {
        let meta = match fs::metadata(path) {
            Ok(meta) => meta,
            Err(error) if !named && path.is_symlink() && leads_nowhere(&error) => {
                warn(&format!(
                    "{} is left out: the link leads nowhere",
                    shown(path)
                ));
                return Ok(());
            }
            Err(error) => return Err(Error::io(format!("input {}", shown(path)))(error)),
        };
        let identity = (meta.dev(), meta.ino());
        if !meta.is_file() && !meta.is_dir() {
            let what = format!("{} is a pipe, a socket or a device", shown(path));
            if named {
                return Err(Error::new(format!(
                    "{what}, which cannot be read twice: save it to a file"
                )));
            }
            warn(&format!("{what}, and is left out"));
        } else if !self.seen.insert(identity) {
            self.found = true;
        } else if meta.is_file() {
            self.found = true;
            self.files.push(path.to_owned());
        } else if Some(identity) != self.output {
            refuse_unfinished(path)?;
            for below in entries(path, |name| is_data(&shown(path), name))? {
                self.visit(&below, false)?;
            }
        }
        Ok(())
    }
}

fn leads_nowhere(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
        || rustix::io::Errno::from_io_error(error) == Some(rustix::io::Errno::LOOP)
}

fn refuse_unfinished(folder: &Path) -> Result<()> {
    let layout = Layout::new(folder);
    if (layout.journal().exists() || layout.id().exists()) && !layout.success().exists() {
        return Err(unfinished(&shown(folder)));
    }
    Ok(())
}

fn entries(folder: &Path, wanted: impl Fn(&str) -> Result<bool>) -> Result<Vec<PathBuf>> {
    let failed = |error| Error::io(format!("list {}", shown(folder)))(error);
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder.join(".")).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        if wanted(&name.to_string_lossy())? {
            paths.push(folder.join(name));
        }
    }
    paths.sort();
    Ok(paths)
}

/// Finds the paths below `at` that match a glob pattern's components. The `glob` crate is not used, since it
/// silently skips non-UTF-8 names.
fn expand(at: &Path, parts: &[&OsStr], found: &mut Vec<PathBuf>) -> Result<()> {
    let Some((part, rest)) = parts.split_first() else {
        found.extend(fs::symlink_metadata(at).is_ok().then(|| at.to_owned()));
        return Ok(());
    };
    let text = part.to_string_lossy();
    if !text.contains(['*', '?', '[']) || (!rest.is_empty() && at.join(part).is_dir()) {
        return expand(&at.join(part), rest, found);
    }
    if !at.join(".").is_dir() {
        return Ok(());
    }
    let pattern = glob::Pattern::new(&text)
        .map_err(|error| Error::new(format!("the pattern {text:?}: {error}")))?;
    let descends = text == "**" && !rest.is_empty();
    if descends {
        expand(at, rest, found)?;
    }
    for path in entries(at, |name| Ok(fits(&pattern, name)))? {
        let is_above = |above: &Path| identity(&above.join(".")) == identity(&path);
        if !descends {
            expand(&path, rest, found)?;
        } else if path.is_dir() && !at.ancestors().any(is_above) {
            expand(&path, parts, found)?;
        }
    }
    Ok(())
}
