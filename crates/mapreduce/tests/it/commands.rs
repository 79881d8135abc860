//! Commands as functions: what they are told, how their failures are found, and that none is left behind.

use std::fs;
use std::os::unix::process::CommandExt;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::jobs::{Process, TIMEOUT, TestDirectory, assert_says};

#[test]
fn the_name_of_the_file_is_right_or_not_set() {
    let place = TestDirectory::new();
    place.file("in/a", b"1\n");
    place.file("in/b", b"2\n3\n");
    place.file("my map.sh", b"sed \"s|^|$mapreduce_map_input_file |\"\n");
    let named = place.result("--reduce cat --map", &["sh 'my map.sh'"]);
    assert_eq!(named, ["in/a 1\t", "in/b 2\t", "in/b 3\t"]);
    place.file("s/q.py", b"echo $mapreduce_map_input_file\n");
    for map in [
        "cd s && sh q.py",
        "sh -c 'sh s/q.py'",
        "python() { sh s/*; }; python -m s.q",
    ] {
        assert_eq!(
            place.result("--reduce cat --map", &[map]),
            ["in/a\t", "in/b\t"],
            "{map}"
        );
    }
    let unnoticed = ["env | sed -n 's/^mapreduce_map_.nput_file=//p'"];
    assert!(place.result("--reduce cat --map", &unnoticed).is_empty());
    let tasks = place.result("--per-file --split-size 2 --reduce cat --map", &unnoticed);
    assert_eq!(tasks, ["in/a\t", "in/b\t", "in/b\t"]);
}

#[test]
fn a_whole_file_comes_alone_and_as_it_is() {
    let place = TestDirectory::new();
    place.file("in/a", b"one\r\n");
    place.file("in/b", b"\x89PNG");
    place.file("in/c", b"");
    assert_eq!(
        place.result("--format whole --reduce cat --map", &["wc -c"]),
        ["0\t", "4\t", "5\t"]
    );
    let picky = ["test $(wc -c) = 5 && echo good"];
    assert_eq!(
        place.result("--format whole --skip-bad 1 --reduce cat --map", &picky),
        ["good\t"]
    );
}

#[test]
fn the_record_or_key_that_a_command_fails_on_is_found() {
    let place = TestDirectory::new();
    let rows: Vec<String> = (2..=40).map(|row| format!("{row}\n")).collect();
    place.file("in", format!("title\n{}", rows.concat()).as_bytes());
    let map = ["awk 'NR == 1 && !/title/ || /^(17|33)$/ { exit 3 } { print }' | cat"];
    assert_says(
        &place.error("--reduce cat --map", &map),
        &["in, line 17: \"17\"", "status: 3", "{ STAGE || true; }"],
    );
    assert_says(
        &place.error("--skip-bad 1 --reduce cat --map", &map),
        &["--skip-bad 1; in, line 33"],
    );
    assert_eq!(
        place.result("--skip-bad 2 --reduce cat --map", &map).len(),
        38
    );
    let kept = fs::read_to_string(place.path("out/_SKIPPED")).expect("skipped records");
    let kept: Vec<_> = kept
        .lines()
        .filter_map(|line| line.split('\t').nth(2))
        .collect();
    assert_eq!(kept, ["17", "33"]);
    assert_says(
        &place.error("--map cat --reduce", &["awk '$1 == 25 { exit 1 }'"]),
        &["the key \"25\""],
    );
    // No record is to blame for these.
    assert_says(
        &place.error("--skip-bad 99 --reduce cat --map false", &[]),
        &["failed 4 times"],
    );
    assert_says(
        &place.error("--skip-bad 99 --reduce cat --map ./none", &[]),
        &["map 0 failed: ", "127"],
    );
}

#[test]
#[ignore = "takes long"]
fn what_a_command_writes_is_progress_and_its_standard_error_is_kept() {
    let place = TestDirectory::new();
    place.file("in/a", b"1\n");
    place.file("in/b", b"2\n");
    // One map writes to its output and the other to its standard error, for longer than a task may stall.
    let map = "read pipe; for n in $(seq 70); do printf . >&$pipe; sleep 0.1; done";
    let flags = "--per-file --stall 5 --lease 5 --workers 2 --reducers 1";
    let found = place.result(flags, &["--map", map, "--reduce", "seq 99999 >&2; cat"]);
    assert_eq!(found, [".".repeat(70) + "\t"]);
    let logs = String::from_utf8(place.run(&["logs", "out"]).stdout).expect("UTF-8");
    assert_says(
        &logs,
        &[
            "m-00001-",
            &".".repeat(70),
            ": 1\n",
            "bytes left out",
            ": 99999\n",
        ],
    );
}

fn wait_for<T>(what: &str, look: impl Fn() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(began.elapsed() < TIMEOUT, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn commands_end_with_their_worker() {
    for signal in [Signal::TERM, Signal::KILL] {
        let place = TestDirectory::new();
        place.file("in", b"one\n");
        let mut command = place.command(&["run", "--quiet", "--input", "in", "--output", "out"]);
        command.args([
            "--map",
            "sleep 600 & echo $! > pid; wait",
            "--reduce",
            "cat",
        ]);
        let job = Process(command.process_group(0).spawn().expect("the program"));
        let pid: u32 = wait_for("the command", || {
            fs::read_to_string(place.path("pid"))
                .ok()?
                .trim()
                .parse()
                .ok()
        });
        // As a terminal does it: to the coordinator and its workers at once.
        kill_process_group(Pid::from_child(&job.0), signal).expect("a signal");
        wait_for("the end of the command", || {
            let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            (stat.is_empty() || stat.contains(") Z ")).then_some(())
        });
    }
}

#[test]
fn without_a_reduce_the_lines_of_each_map_are_an_output_file() {
    let place = TestDirectory::new();
    // More than a map holds in memory.
    let long = "z\n\na\t\n\tb\tc\n".repeat(30_000);
    place.file("in/a", long.as_bytes());
    place.file("in/b", b"one\n");
    for flags in ["", "--reducers 0"] {
        place.result(
            &format!("--per-file --memory 4M {flags} --map"),
            &["cat; echo $mapreduce_job_reduces"],
        );
        let part = |name| std::fs::read_to_string(place.path(name)).expect("a part");
        assert!(part("out/part-00000") == format!("{long}0\n"));
        assert_eq!(part("out/part-00001"), "one\n0\n");
    }
    assert_says(
        &place.error("--map cat --reducers 2", &[]),
        &["leave out --reducers"],
    );
}

#[test]
fn a_part_of_the_key_chooses_the_reducer_and_the_whole_key_the_order() {
    let place = TestDirectory::new();
    let lines = |day| ('a'..='f').map(move |user| format!("{user}\t{day}\t{}\n", 9 - day));
    place.file(
        "in",
        [3, 1, 4, 2]
            .into_iter()
            .flat_map(lines)
            .collect::<String>()
            .as_bytes(),
    );
    let reduce =
        "awk '{ seen[$1] = seen[$1] $3 } END { for (user in seen) print user, seen[user] }'";
    let expected: Vec<_> = ('a'..='f').map(|user| format!("{user} 8765")).collect();
    let flags = "--map cat --key-fields 2 --reducers 3 --split-size 50 --partition-fields";
    for more in ["1", "1 --combine cat"] {
        assert_eq!(
            place.result(&format!("{flags} {more} --reduce"), &[reduce]),
            expected
        );
    }
    assert_says(
        &place.error(flags, &["3", "--reduce", "cat"]),
        &["not be more than --key-fields"],
    );
}
