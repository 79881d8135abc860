//! The rules of STYLE.md that a machine can see.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Which of the project's crates each crate may use (ARCHITECTURE.md, "The crates").
const HOUSE: &[(&str, &[&str])] = &[
    ("kvorum-base", &[]),
    ("kvorum-resp", &["base"]),
    ("kvorum-rdb", &["base"]),
    ("kvorum-raft", &["base"]),
    ("kvorum-lua", &[]),
    ("kvorum-keyspace", &["base", "resp"]),
    ("kvorum-json", &["base", "keyspace"]),
    ("kvorum-vectors", &["base"]),
    (
        "kvorum-search",
        &["base", "resp", "keyspace", "json", "vectors"],
    ),
    (
        "kvorum-kv",
        &[
            "base", "resp", "rdb", "lua", "keyspace", "json", "vectors", "search",
        ],
    ),
    ("kvorum-manager", &["base"]),
    ("kvorum-front", &["base", "resp", "kv"]),
    ("kvorum-shard", &["base", "resp", "raft", "kv", "manager"]),
    (
        "kvorum-node",
        &["base", "resp", "raft", "kv", "front", "manager", "shard"],
    ),
    ("kvorum-secret", &[]),
    ("kvorum-tls", &["secret"]),
    ("kvorum-objects", &[]),
    ("kvorum-client", &["base", "resp", "secret", "tls"]),
    (
        "kvorum-transfer",
        &[
            "base", "resp", "rdb", "kv", "secret", "tls", "objects", "client",
        ],
    ),
    (
        "kvorum-server",
        &[
            "base", "resp", "raft", "kv", "manager", "node", "front", "secret", "tls", "client",
            "transfer",
        ],
    ),
    (
        "kvorum-mapreduce",
        &["base", "resp", "secret", "tls", "objects", "client"],
    ),
    ("kvorum-features", &[]),
    ("kvorum-history", &[]),
    (
        "kvorum-sim",
        &[
            "base", "resp", "raft", "kv", "manager", "shard", "node", "front", "history",
        ],
    ),
    (
        "kvorum",
        &[
            "base",
            "resp",
            "raft",
            "kv",
            "node",
            "front",
            "secret",
            "tls",
            "server",
            "mapreduce",
            "rdb",
            "client",
            "transfer",
            "features",
        ],
    ),
];

/// No socket, file, thread, clock or randomness of their own.
const PURE: &[&str] = &[
    "base", "resp", "rdb", "raft", "lua", "keyspace", "json", "vectors", "search", "kv", "front",
    "manager", "shard", "node",
];

/// Rooms that are as pure, in crates that are not.
const PURE_ROOMS: &[&str] = &["crates/mapreduce/src/coordinator"];

/// What a pure crate may not say, and why.
const BANNED_IN_PURE: &[(&str, &str)] = &[
    ("std::time", "time arrives as ticks and logged clocks"),
    ("Instant::now", "time arrives as ticks"),
    ("SystemTime", "wall time arrives as an event"),
    ("std::thread", "the shell owns the threads"),
    ("std::net", "the shell owns the sockets"),
    ("std::fs", "the shell owns the files"),
    ("std::env", "configuration is handed in"),
    ("std::process", "the shell owns the process"),
    ("HashMap", "its iteration order differs from run to run"),
    ("HashSet", "its iteration order differs from run to run"),
    ("rand::", "chance comes from the seeded generator handed in"),
    ("tokio", "no runtime inside"),
];

/// Test support that reads scripts from files.
const MAY_READ_FILES: &[&str] = &["crates/base/src/script.rs"];

/// Production lines of a file beyond which it holds more than one thought.
const FILE_LINES_MAX: usize = 800;
/// Lines of a function beyond which it is hard to hold in the head.
const FUNCTION_LINES_MAX: usize = 70;
/// Files whose long functions are one flat `match`, table or codec.
const LONG_FUNCTIONS_ALLOWED: &[&str] = &["crates/server/src/config/options.rs"];
/// rustfmt keeps code to 100; prose may run a little over.
const LINE_CHARS_MAX: usize = 110;
const FILE_BYTES_MAX: u64 = 1 << 20;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .canonicalize()
        .expect("the workspace")
}

/// Every file of the project. A source archive has no git to ask, so this reads `.gitignore` itself.
fn files() -> Vec<PathBuf> {
    let ignored = fs::read_to_string(root().join(".gitignore")).expect(".gitignore");
    let is_ignored = |path: &Path| {
        let mut patterns = ignored
            .lines()
            .filter(|line| !line.is_empty())
            .chain(["/.git"]);
        patterns.any(|pattern| match pattern.split_at(1) {
            ("/", whole) => path == Path::new(whole),
            ("*", end) => path.to_string_lossy().ends_with(end),
            _ => path.ends_with(pattern),
        })
    };
    let (mut files, mut folders) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root().join(&folder)).expect("a folder") {
            let entry = entry.expect("an entry");
            let (path, kind) = (
                folder.join(entry.file_name()),
                entry.file_type().expect("a type"),
            );
            // Cargo and other tools mark their output, wherever it is.
            if is_ignored(&path) || entry.path().join("CACHEDIR.TAG").exists() {
                continue;
            } else if kind.is_dir() {
                folders.push(path);
            } else if kind.is_file() {
                files.push(path);
            }
        }
    }
    assert!(files.len() > 20, "only {} files", files.len());
    files
}

fn rust_files() -> Vec<(PathBuf, String)> {
    files()
        .into_iter()
        .filter(|path| path.extension().is_some_and(|extension| extension == "rs"))
        .map(|path| {
            let text = fs::read_to_string(root().join(&path)).expect("a source file");
            (path, text)
        })
        .collect()
}

fn metadata() -> serde_json::Value {
    let output = Command::new(env!("CARGO"))
        .args([
            "metadata",
            "--no-deps",
            "--format-version",
            "1",
            "--offline",
        ])
        .current_dir(root())
        .output()
        .expect("cargo metadata");
    serde_json::from_slice(&output.stdout).expect("metadata in JSON")
}

/// The part of a source file before its inline tests.
fn production(text: &str) -> &str {
    text.find("#[cfg(test)]\nmod tests")
        .map_or(text, |at| &text[..at])
}

fn is_test(path: &Path) -> bool {
    path.components()
        .any(|part| part.as_os_str() == "tests" || part.as_os_str() == "examples")
}

fn crate_of(path: &Path) -> Option<String> {
    let mut parts = path
        .components()
        .map(|part| part.as_os_str().to_string_lossy());
    (parts.next()? == "crates")
        .then(|| parts.next().map(|name| name.into_owned()))
        .flatten()
}

fn report(rule: &str, failures: &[String]) {
    assert!(failures.is_empty(), "{rule}:\n{}", failures.join("\n"));
}

#[test]
fn crates_import_what_the_house_allows() {
    let metadata = metadata();
    let mut failures = Vec::new();
    let mut seen = BTreeSet::new();
    for package in metadata["packages"].as_array().expect("packages") {
        let name = package["name"].as_str().expect("a name");
        seen.insert(name.to_owned());
        let Some((_, allowed)) = HOUSE.iter().find(|(member, _)| *member == name) else {
            failures.push(format!("{name} is not in the house: add it to the table"));
            continue;
        };
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            let used = dependency["name"].as_str().expect("a name");
            let Some(used) = used.strip_prefix("kvorum-") else {
                continue;
            };
            let for_tests = dependency["kind"].as_str() == Some("dev");
            if !for_tests && !allowed.contains(&used) {
                failures.push(format!("{name} may not use {used}"));
            }
        }
    }
    for (name, _) in HOUSE {
        if !seen.contains(*name) {
            failures.push(format!("{name} is in the table and not in the workspace"));
        }
    }
    report("the crate graph", &failures);
}

/// Each dependency of the packages that these arguments select, with its features.
fn resolved(arguments: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--prefix=none", "--format={p} {f}"])
        .args(arguments)
        .current_dir(root())
        .output()
        .expect("cargo tree");
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().map(|line| line.replace(" (*)", "")).collect()
}

#[test]
#[ignore = "takes long"]
fn each_package_shares_the_builds_of_the_workspace() {
    let mut failures = Vec::new();
    // Build scripts and macros have features of their own, which could hide a difference of the others.
    for edges in ["normal,build", "normal,no-proc-macro"] {
        let with_tests = format!("--edges={edges},dev");
        let all = resolved(&["--workspace", &with_tests]);
        let tests = HOUSE
            .iter()
            .map(|(name, _)| [format!("--package={name}"), with_tests.clone()]);
        for arguments in tests.chain([["--package=kvorum".to_owned(), format!("--edges={edges}")]])
        {
            for own in resolved(&arguments.each_ref().map(String::as_str)).difference(&all) {
                let name = own.split_inclusive(' ').take(2).collect::<String>();
                let wanted = Vec::from_iter(all.iter().filter(|line| line.starts_with(&name)));
                failures.push(format!("{arguments:?} has {own}, not {wanted:?}"));
            }
        }
    }
    report(
        "features that crates/features/Cargo.toml must list",
        &failures,
    );
}

#[test]
fn modules_import_downwards() {
    let failures = ["front", "node", "shard", "keyspace", "kv"].map(upward_imports);
    report("imports point down", &failures.concat());
}

/// The table in a crate's `lib.rs` has a row of modules for each layer.
fn upward_imports(name: &str) -> Vec<String> {
    let source = format!("crates/{name}/src");
    let table = fs::read_to_string(root().join(&source).join("lib.rs")).expect("a file");
    let rows: Vec<_> = table
        .lines()
        .filter_map(|line| line.split('|').nth(1))
        .collect();
    let layer = |module: &str| {
        rows.iter()
            .position(|row| row.contains(&format!("`{module}`")))
    };
    let mut failures = Vec::new();
    for (path, text) in rust_files() {
        let Some(first) = path
            .strip_prefix(&source)
            .ok()
            .and_then(|rest| rest.iter().next())
        else {
            continue;
        };
        let module = first.to_string_lossy().replace(".rs", "");
        let code = production(&text)
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"));
        for used in code.flat_map(|line| line.split(" crate::").skip(1)) {
            // The front end's one macro lives at its root.
            let used = used
                .split([':', ';'])
                .next()
                .unwrap_or_default()
                .replace("info_lines", "info");
            if used != module
                && layer(&module)
                    .zip(layer(&used))
                    .is_none_or(|(own, other)| other <= own)
            {
                failures.push(format!("{} uses {used}", path.display()));
            }
        }
    }
    failures
}

#[test]
fn pure_crates_stay_pure() {
    let mut failures = Vec::new();
    for (path, text) in rust_files() {
        let pure = crate_of(&path).is_some_and(|name| PURE.contains(&name.as_str()))
            || PURE_ROOMS.iter().any(|room| path.starts_with(room));
        let excepted = MAY_READ_FILES
            .iter()
            .any(|allowed| Path::new(allowed) == path);
        if !pure || is_test(&path) || excepted {
            continue;
        }
        for (number, line) in production(&text).lines().enumerate() {
            let code = line.split("//").next().unwrap_or_default();
            for (banned, reason) in BANNED_IN_PURE {
                if code.contains(banned) {
                    let place = path.display();
                    failures.push(format!("{place}:{}: {banned}: {reason}", number + 1));
                }
            }
        }
    }
    report("purity", &failures);
}

/// Other crates serve only at the two newest levels, and know nothing of what came before.
#[test]
fn only_apply_knows_old_levels() {
    let names_release = |line: &str| {
        let comment = line.split_once("// ").map_or("", |(_, comment)| comment);
        let comment = comment.to_lowercase();
        let is_named = |n| {
            [format!(" 0.{n}.0"), format!("level {n}")]
                .iter()
                .any(|it| comment.contains(it))
        };
        (1..=9).any(is_named) || comment.contains("first release")
    };
    let mut failures = Vec::new();
    for (path, text) in rust_files() {
        let may_know = |name: String| ["kv", "keyspace", "shard"].contains(&&*name);
        if is_test(&path) || crate_of(&path).is_none_or(may_know) {
            continue;
        }
        for (line, number) in production(&text).lines().zip(1..) {
            if line.contains("Rule::") || names_release(&line.replace("//!", "//")) {
                failures.push(format!("{}:{number}", path.display()));
            }
        }
    }
    report(
        "old rules and releases are named only in kv, keyspace and shard",
        &failures,
    );
}

#[test]
fn files_are_one_thought() {
    let mut failures = Vec::new();
    for (path, text) in rust_files() {
        let lines = production(&text).lines().count();
        if !is_test(&path) && lines > FILE_LINES_MAX {
            failures.push(format!("{}: {lines} lines", path.display()));
        }
    }
    report("file sizes", &failures);
}

#[test]
fn functions_fit_in_the_head() {
    let mut failures = Vec::new();
    for (path, text) in rust_files() {
        let allowed = LONG_FUNCTIONS_ALLOWED
            .iter()
            .any(|allowed| Path::new(allowed) == path);
        if is_test(&path) || allowed {
            continue;
        }
        for (start, lines, signature) in functions(production(&text)) {
            if lines > FUNCTION_LINES_MAX {
                let place = path.display();
                failures.push(format!("{place}:{start}: {lines} lines: {signature}"));
            }
        }
    }
    report("function sizes", &failures);
}

/// First line, length and signature of each function, told by the indentation that rustfmt gives.
fn functions(text: &str) -> Vec<(usize, usize, String)> {
    let lines: Vec<&str> = text.lines().collect();
    let mut found = Vec::new();
    for (start, line) in lines.iter().enumerate() {
        let code = line.trim_start();
        let is_function = [
            "fn ",
            "pub fn ",
            "pub(crate) fn ",
            "pub(super) fn ",
            "async fn ",
        ]
        .iter()
        .any(|opening| code.starts_with(opening))
            || code.starts_with("pub async fn ")
            || code.starts_with("pub(crate) async fn ");
        // A trait's declaration has no body.
        let mut ends = lines[start..]
            .iter()
            .filter(|line| line.ends_with(['{', ';']));
        if !is_function || ends.next().is_some_and(|end| end.ends_with(';')) {
            continue;
        }
        let close = format!("{}}}", &line[..line.len() - code.len()]);
        if let Some(len) = lines[start..].iter().position(|line| *line == close) {
            found.push((start + 1, len + 1, code.to_owned()));
        }
    }
    found
}

#[test]
fn every_file_opens_with_what_it_is() {
    let failures: Vec<String> = rust_files()
        .iter()
        .filter(|(_, text)| !text.starts_with("//!"))
        .map(|(path, _)| path.display().to_string())
        .collect();
    report("files without a module comment", &failures);
}

#[test]
fn lines_are_short_and_nothing_is_left_undone() {
    let mut failures = Vec::new();
    // Spelled in two parts, so that this list does not find itself.
    let reminders: Vec<String> = ["TO", "FIX", "XX"]
        .iter()
        .zip(["DO", "ME", "X"])
        .map(|(a, b)| format!("{a}{b}"))
        .collect();
    for (path, text) in rust_files() {
        for (number, line) in text.lines().enumerate() {
            let place = format!("{}:{}", path.display(), number + 1);
            let quoted = line.trim_start().starts_with(['"', 'b']) || line.contains("r#\"");
            if line.chars().count() > LINE_CHARS_MAX && !quoted {
                failures.push(format!("{place}: {} characters", line.chars().count()));
            }
            if reminders
                .iter()
                .any(|reminder| line.contains(reminder.as_str()))
            {
                failures.push(format!("{place}: a reminder"));
            }
        }
    }
    report("lines", &failures);
}

#[test]
fn every_limit_has_its_reason() {
    let mut failures = Vec::new();
    for path in files() {
        if !path.ends_with("src/limits.rs") {
            continue;
        }
        let text = fs::read_to_string(root().join(&path)).expect("the limits");
        let mut before = "";
        for line in text.lines() {
            let is_limit = line.starts_with("pub const") || line.starts_with("pub(crate) const");
            if is_limit && !before.starts_with("///") {
                failures.push(format!("{}: {line}", path.display()));
            }
            before = line;
        }
    }
    report("limits without a reason", &failures);
}

#[test]
fn the_documents_name_what_exists() {
    let mut failures = Vec::new();
    for path in files() {
        if path.extension().is_none_or(|kind| kind != "md") {
            continue;
        }
        let text = fs::read_to_string(root().join(&path)).expect("a document");
        let names = text.split('`').skip(1).step_by(2);
        let sources = names.filter(|name| name.starts_with("crates/") || name.ends_with(".rs"));
        let missing = sources.filter(|name| !exists(name));
        failures.extend(missing.map(|name| format!("{}: {name}", path.display())));
    }
    report("documents name files that are not there", &failures);
}

#[test]
fn links_lead_to_a_page_and_a_heading() {
    let mut failures = Vec::new();
    for path in files() {
        // The dashboard's list of licences is made of other projects' texts.
        if path.extension().is_none_or(|kind| kind != "md") || path.starts_with("dashboard") {
            continue;
        }
        let page = root().join(&path);
        for after in prose(&page).split("](").skip(1) {
            let link = after.split(')').next().unwrap_or_default();
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => page.clone(),
                file => page.with_file_name(file),
            };
            let is_there = target.exists() && (heading.is_empty() || has_heading(&target, heading));
            if !is_there && !link.contains("://") {
                failures.push(format!("{}: {link}", path.display()));
            }
        }
    }
    report("links that lead nowhere", &failures);
}

/// A document without its blocks of code.
fn prose(page: &Path) -> String {
    let text = fs::read_to_string(page).expect("a document");
    text.split("```").step_by(2).collect()
}

/// Whether a page has the heading that links call so: in lower case, with dashes, without punctuation.
fn has_heading(page: &Path, anchor: &str) -> bool {
    let text = prose(page);
    let mut headings = text.lines().filter(|line| line.starts_with('#'));
    headings.any(|heading| {
        let mut name = heading.trim_start_matches('#').trim().to_lowercase();
        name.retain(|letter| letter.is_alphanumeric() || " -_".contains(letter));
        name.replace(' ', "-") == anchor
    })
}

#[test]
fn every_page_is_linked_from_the_index() {
    let readme = prose(&root().join("README.md"));
    assert!(readme.contains("](docs/README.md)"), "no index");
    let index = prose(&root().join("docs/README.md"));
    let failures: Vec<String> = files()
        .iter()
        .filter_map(|path| path.strip_prefix("docs").ok())
        .filter(|page| page.extension().is_some_and(|kind| kind == "md"))
        .map(|page| page.display().to_string())
        .filter(|page| page != "README.md" && !index.contains(&format!("]({page})")))
        .collect();
    report("pages that docs/README.md does not list", &failures);
}

#[test]
fn sources_name_pages_that_exist() {
    let mut failures = Vec::new();
    for path in files() {
        if !path.starts_with("crates") && !path.starts_with("deploy") && !path.starts_with("bench")
        {
            continue;
        }
        // Some files of tests are no text.
        let text = fs::read_to_string(root().join(&path)).unwrap_or_default();
        for after in text.split("docs/").skip(1) {
            let mut words =
                after.split(|letter: char| !letter.is_alphanumeric() && !"/-_.".contains(letter));
            let page = words.next().unwrap_or_default().trim_end_matches('.');
            if page.ends_with(".md") && !root().join("docs").join(page).exists() {
                failures.push(format!("{}: docs/{page}", path.display()));
            }
        }
    }
    report("pages that are not there", &failures);
}

/// Whether a path exists as written, or as the end of some tracked path.
fn exists(name: &str) -> bool {
    root().join(name).exists() || files().iter().any(|path| path.ends_with(name))
}

#[test]
fn nothing_large_is_kept() {
    let failures: Vec<String> = files()
        .iter()
        .filter(|path| {
            let size = fs::metadata(root().join(path)).map(|file| file.len());
            size.is_ok_and(|size| size > FILE_BYTES_MAX)
        })
        .map(|path| path.display().to_string())
        .collect();
    report("files over 1 MiB", &failures);
}

#[test]
fn guests_are_on_the_list() {
    let style = fs::read_to_string(root().join("STYLE.md")).expect("STYLE.md");
    let mut failures = BTreeSet::new();
    for package in metadata()["packages"].as_array().expect("packages") {
        // It names only crates that the others use anyway.
        if package["name"] == "kvorum-features" {
            continue;
        }
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            let name = dependency["name"].as_str().expect("a name");
            if !name.starts_with("kvorum-") && !style.contains(&format!("| `{name}` |")) {
                failures.insert(format!("{name}, of {}", package["name"]));
            }
        }
    }
    let failures: Vec<String> = failures.into_iter().collect();
    report("guests that STYLE.md gives no reason for", &failures);
}

#[test]
fn only_sources_enter_the_build_context_of_the_image() {
    let text = fs::read_to_string(root().join("deploy/Dockerfile.dockerignore")).expect("the list");
    let mut patterns = text.lines().filter(|line| !line.starts_with('#'));
    assert_eq!(patterns.next(), Some("*"));
    for admitted in patterns.filter_map(|line| line.strip_prefix('!')) {
        assert!(root().join(admitted).exists(), "{admitted}");
        for private in ["deploy/private", "deploy/.env", "kvorum-data"] {
            assert!(
                !Path::new(private).starts_with(admitted),
                "{admitted} has {private}"
            );
        }
    }
}
