//! Random tables give the results of DuckDB, wherever they are split and while workers are killed.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::jobs::{TIMEOUT, TestDirectory, children_of};
use crate::packages::python_with;

/// The flags of a job, and the same in SQL.
const QUERIES: [(&str, &str); 6] = [
    (
        "--app group --input sales --by city --count --count note --sum amount --avg amount --min amount,day \
         --max note --distinct customer,note",
        "SELECT city, count(*), count(note), sum(amount), avg(amount), min(amount), min(day), max(note), \
         count(DISTINCT customer), count(DISTINCT note) FROM sales GROUP BY ALL",
    ),
    (
        "--app group --input sales --by note,customer --sum amount --where amount>-50.5 --where city!=Oslo",
        "SELECT note, customer, sum(amount) FROM sales WHERE amount > -50.5 AND city != 'Oslo' GROUP BY ALL",
    ),
    (
        "--app group --input sales --count --max amount --distinct day --where day>=2024-06-01",
        "SELECT count(*), max(amount), count(DISTINCT day) FROM sales WHERE day >= '2024-06-01'",
    ),
    (
        "--app join --input sales people --on customer",
        "SELECT * FROM sales JOIN people USING (customer)",
    ),
    (
        "--app join --input sales people --on customer,city --left",
        "SELECT * FROM sales LEFT JOIN people USING (customer, city)",
    ),
    (
        "--app join --input people sales --on note=city --left",
        "SELECT p.*, s.* EXCLUDE (city) FROM people p LEFT JOIN sales s ON p.note = s.city",
    ),
];

fn oracle(place: &TestDirectory, arguments: &[&str]) {
    let mut python = python_with(&["duckdb==2.0.1"]);
    python
        .args(["-c", include_str!("tables_random.py")])
        .args(arguments);
    let output = python.current_dir(place.path("")).output().expect("Python");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Runs a job, and kills its workers once it has written something. Returns how many attempts failed.
fn run_with_kills(place: &TestDirectory, flags: &str, output: &str) -> u64 {
    let words = format!("run {flags} --output {output} --workers 2 --reducers 3 --memory 4M");
    let mut job = place.start(&words.split_whitespace().collect::<Vec<_>>());
    let (files, began) = (place.path(output).join("_job/files"), Instant::now());
    while !job.is_over() && files.read_dir().map_or(0, Iterator::count) < 5 {
        assert!(began.elapsed() < TIMEOUT, "{flags} does not begin");
        std::thread::sleep(Duration::from_millis(1));
    }
    for worker in children_of(job.id()) {
        let _ = kill_process(
            Pid::from_raw(worker as i32).expect("a process"),
            Signal::KILL,
        );
    }
    assert!(job.wait(), "{flags} failed in {:?}", place.path(""));
    let report = std::fs::read(place.path(output).join("_SUCCESS")).expect("a report");
    let report: serde_json::Value = serde_json::from_slice(&report).expect("JSON");
    report["failures"].as_u64().expect("a number")
}

#[test]
#[ignore = "needs Python, and installs DuckDB"]
fn random_tables_give_the_results_of_duckdb() {
    let mut failures = 0;
    for (seed, rows) in [30, 100, 300, 1000, 3000].into_iter().enumerate() {
        let place = TestDirectory::new();
        oracle(&place, &["make", &seed.to_string(), &rows.to_string()]);
        for (number, (flags, _)) in QUERIES.iter().enumerate() {
            let flags = format!("{flags} --split-size {}", 4 * rows + number);
            failures += run_with_kills(&place, &flags, &format!("out-{number}"));
        }
        oracle(
            &place,
            &[&["check"][..], &QUERIES.map(|(_, sql)| sql)].concat(),
        );
    }
    assert!(failures > 0, "no attempt was hit: the kills tested nothing");
}
