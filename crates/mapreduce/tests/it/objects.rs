//! Results and inputs in object stores: in the file system's own, where any moment can be hit, and in
//! a server that speaks S3.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use kvorum_base::Prng;
use serde_json::Value;

use crate::jobs::{TestDirectory, sorted_lines, zipf_text};
use crate::s3::Server;

fn files(report: &Value) -> Vec<String> {
    let files = report["files"].as_array().expect("files").iter();
    files
        .map(|file| file.as_str().expect("a name").to_owned())
        .collect()
}

fn url(place: &TestDirectory, name: &str) -> String {
    format!("file://{}", place.path(name).to_str().expect("UTF-8"))
}

fn report(folder: &Path) -> Value {
    let report = fs::read(folder.join("_SUCCESS")).expect("_SUCCESS");
    serde_json::from_slice(&report).expect("a report")
}

/// The objects that the report in this folder names, one after the other.
fn result(folder: &Path) -> Vec<u8> {
    let content = |name| fs::read(folder.join(name)).expect("an object");
    files(&report(folder))
        .into_iter()
        .flat_map(content)
        .collect()
}

#[test]
fn the_report_says_which_objects_are_the_result() {
    let place = TestDirectory::new();
    place.file("in/a", &zipf_text(1, 300_000));
    place.file("in/b", &zipf_text(2, 300_000));
    let out = url(&place, "out");
    let words = ["--app", "wc", "--input", "in", "--output", &out];
    let report = place.job(&[&words[..], &["--reducers", "3", "--split-size", "50K"]].concat());
    assert_eq!(report["output"], out.as_str());
    let names = files(&report);
    assert_eq!(names.len(), 3);
    assert!(names[2].starts_with("part-00002-wc-"), "{names:?}");
    let counted = result(&place.path("out"));
    assert!(sorted_lines(&counted) == sorted_lines(&place.sequential("wc", &["in"])));
    assert!(
        !place.path("out/_job").exists(),
        "the job's own object stays"
    );
    let left: Vec<_> = fs::read_dir(place.path(""))
        .expect("a directory")
        .flatten()
        .collect();
    assert_eq!(left.len(), 2, "the job's own folder stays: {left:?}");

    // An attempt that lost may have left something, or may wake up and write now.
    place.file("out/part-00001-wc-0-1-99", b"wrong\t1\n");
    let words = [
        "--app", "sum", "--format", "kv", "--input", &out, "--output", "sums",
    ];
    place.job(&words);
    assert!(place.lines("sums") == sorted_lines(&counted));

    let again = ["--app", "wc", "--input", "in", "--output", &out];
    let error = place.refusal(&again);
    assert!(
        error.contains("holds the output of a finished job"),
        "{error}"
    );
    let finished = place.job(&["--resume", "--output", &out]);
    assert_eq!(finished["files"], report["files"]);
    let error = place.refusal(&[
        "--app",
        "wc",
        "--input",
        "in",
        "--output",
        "http://127.0.0.1/x",
    ]);
    assert!(error.contains("s3://"), "{error}");
}

#[test]
fn coordinators_killed_while_results_become_objects() {
    const KILLS: u32 = 15;
    let place = TestDirectory::new();
    place.file("in", &zipf_text(3, 900_000));
    let expected = place.sequential("sort", &["in"]);
    // Each job has a folder of its own: what an attempt of the last one still writes is not in its way.
    let start = |number: u32| {
        let out = url(&place, &format!("out-{number}"));
        let words = [
            "run", "--quiet", "--resume", "--app", "sort", "--input", "in",
        ];
        let shape = ["--split-size", "60K", "--reducers", "12", "--workers", "3"];
        let place_and_timeout = ["--output", &out, "--attempts", "1000"];
        place.start(&[&words[..], &shape, &place_and_timeout].concat())
    };
    let check = |number: u32, kills: u32| {
        let folder = place.path(&format!("out-{number}"));
        let same = result(&folder) == expected;
        assert!(same, "other bytes after {kills} kills");
        u32::from(report(&folder)["epoch"].as_u64() > Some(1))
    };
    let mut prng = Prng::new(29);
    let (mut kills, mut resumed, mut jobs) = (0, 0, 0);
    while kills < KILLS {
        let mut job = start(jobs);
        // Otherwise every kill would hit the start of the program on a slow machine.
        if kills % 2 == 1 {
            job.wait_for_workers();
        }
        let deadline = Instant::now() + Duration::from_millis(prng.range(5, 250));
        while Instant::now() < deadline && !job.is_over() {
            std::thread::sleep(Duration::from_millis(1));
        }
        if !job.is_over() {
            job.kill();
            kills += 1;
            continue;
        }
        assert!(job.wait(), "the job failed after {kills} kills");
        resumed += check(jobs, kills);
        jobs += 1;
    }
    assert!(start(jobs).wait(), "the job failed after the last kill");
    // On a slow machine no job ends between two kills, and all of them were the same one's.
    resumed += check(jobs, kills);
    assert!(resumed > 0, "no job was ever taken over");
}

/// Runs a job that may use the server; its report.
fn job(server: &Server, place: &TestDirectory, words: &[&str]) -> Value {
    let mut command = place.command(&[&["run", "--json"], words].concat());
    let output = command
        .envs(server.account())
        .output()
        .expect("the program");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{words:?}: {error}");
    serde_json::from_slice(&output.stdout).expect("a report")
}

#[test]
#[ignore = "needs Python"]
fn jobs_from_s3_to_s3() {
    let server = Server::start();
    let place = TestDirectory::new();
    // Large enough to be read in blocks, cut into tasks, and written in parts.
    let large = zipf_text(4, 11 << 20);
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&zipf_text(5, 100_000)).expect("packing");
    let small = gzip.finish().expect("packing");
    place.file("in/large one", &large);
    place.file("in/small.gz", &small);
    place.file("in/empty", b"");
    server.put("books", b"");
    server.put("books/in/large%20one", &large);
    server.put("books/in/small.gz", &small);
    // Markers of folders, as consoles write them.
    server.put("books/in/", b"");
    server.put("books/in/below/", b"");
    server.put("books/in/empty", b"");
    server.put("books/in/_temporary/0", b"hidden\n");

    let words = [
        "--app",
        "sort",
        "--input",
        "s3://books/in",
        "--output",
        "s3://books/out/1",
    ];
    let shape = ["--split-size", "3M", "--reducers", "1", "--workers", "2"];
    let report = job(&server, &place, &[&words[..], &shape].concat());
    assert!(report["maps"].as_u64() >= Some(4), "{report}");
    let words = [
        "--app",
        "sort",
        "--input",
        "s3://books/out/*",
        "--output",
        "back",
    ];
    job(&server, &place, &words);
    let expected = place.sequential("sort", &["in"]);
    assert!(
        place.output("back") == expected,
        "not what a single process makes"
    );

    let page = format!("http://127.0.0.1:{}/books/in/small.gz", server.port);
    job(
        &server,
        &place,
        &["--app", "wc", "--input", &page, "--output", "words"],
    );
    assert!(place.lines("words") == sorted_lines(&place.sequential("wc", &["in/small.gz"])));
}
