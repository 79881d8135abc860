//! The dashboard in a real browser, while the node that serves it dies and starts again.

use std::process::{Command, Stdio};

use kvorum_server::control::client::get;
use kvorum_server::control::overview::traffic::Traffic;

use super::dashboard::{go, log_in, look_at, says, text_of};
use crate::security::users::{logged_in, say};
use crate::support::browser::Browser;
use crate::support::nodes::signal;
use crate::support::process::{Running, TempDir, free_port, succeeds, wait_for};
use crate::topology::cluster::Up;

const WRITES: u64 = 400;

fn traffic_at(http: u16) -> Traffic {
    get(&format!("127.0.0.1:{http}"), "/api/v1/traffic").expect("traffic")
}

/// The writes in the traffic chart of the node with this HTTP port, and the chart's end.
fn past_writes(http: u16) -> (u64, u64) {
    let traffic = traffic_at(http);
    let writes = traffic.points.iter().map(|point| 2 * point.writes).sum();
    (writes, traffic.points.last().map_or(0, |point| point.at_ms))
}

/// Goes through the chart of rates with the keyboard, up to the point at `end_ms`, and adds up its writes.
fn writes_in_chart(browser: &mut Browser, end_ms: u64) -> u64 {
    text_of(browser, ".chart:has(.recharts-line)");
    browser.evaluate("document.querySelector('.chart svg[tabindex]').focus()");
    let end = browser.evaluate(&format!("new Date({end_ms}).toLocaleTimeString('en-GB')"));
    let (mut writes, mut tip) = (0, String::new());
    loop {
        tip = wait_for("the next point", || {
            let next = text_of(browser, ".chart .tip");
            (next.lines().next() != tip.lines().next()).then_some(next)
        });
        let mut words = tip.split_whitespace().skip_while(|word| *word != "writes");
        writes += 2 * words
            .nth(1)
            .and_then(|rate| rate.parse::<u64>().ok())
            .expect(&tip);
        if tip.lines().next() == end.as_str() {
            return writes;
        }
        browser.press("ArrowRight");
    }
}

#[test]
#[ignore = "needs Chromium"]
fn a_node_dies_and_the_command_on_the_page_starts_it() {
    let (dir, port) = (TempDir::new(), free_port(3));
    let up = Up::launch(
        &dir,
        port,
        3,
        &["--router-port=0", "--shards=1", "--password=word"],
    );
    let mut browser = Browser::start(&dir);
    let [first, second] = [1, 2].map(|node| port + 200 + node);
    browser.open(&format!("http://127.0.0.1:{first}/#jobs"));
    log_in(&mut browser, "", "guess");
    browser.wait_for_text("The user name or password is wrong.");
    assert!(!says(&mut browser, "Log out"));
    look_at(&mut browser, "wrong-password");
    log_in(&mut browser, "", "word");
    browser.wait_for_text("No job is known yet");

    wait_for("the first point", || {
        (past_writes(first).1 > 0).then_some(())
    });
    let client = &mut logged_in(port + 151, "word");
    (0..WRITES).for_each(|_| assert_eq!(say(client, "SET a 1"), "OK"));
    let written_ms = kvorum_transfer::units::now_ms() as u64;
    let (writes, end_ms) = wait_for("all writes in the chart", || {
        Some(past_writes(first)).filter(|(_, end_ms)| *end_ms > written_ms + 3000)
    });
    // The chart has whole writes per second, so each point is rounded.
    assert!(writes.abs_diff(WRITES) < 20, "{writes}");

    go(&mut browser, "cluster", "Everything is where it should be");
    signal("-KILL", up.status(1).expect("a status").pid);
    browser.wait_for_text("does not answer");
    let headline = text_of(&mut browser, "h1");
    let since = headline
        .strip_prefix("No news of the cluster since ")
        .expect(&headline);
    assert!(says(
        &mut browser,
        &format!("What you see is from {since}.")
    ));
    look_at(&mut browser, "lost");
    go(&mut browser, "health", &headline);
    go(&mut browser, "traffic", "The node does not answer.");

    let other_dir = TempDir::new();
    let other = &mut Browser::start(&other_dir);
    other.open(&format!("http://127.0.0.1:{second}/#health"));
    other.wait_for_text("Node 1 went down.");
    other.wait_for_text("nodes drain 1");
    look_at(other, "start-command");
    let command = text_of(other, ".fault pre");
    assert!(
        succeeds(&["ctl", &format!("--cluster=127.0.0.1:{second}"), "status"]).contains(&command)
    );
    let shell = || {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec env {command}")]);
        shell.stdin(Stdio::null()).env_remove("KVORUM_PASSWORD");
        shell
    };
    let refusal = shell().output().expect("a shell").stderr;
    assert!(String::from_utf8_lossy(&refusal).contains("set it to the password"));
    let child = shell()
        .env("KVORUM_PASSWORD", "word")
        .stderr(Stdio::null())
        .spawn();
    let _again = Running {
        child: child.expect("started"),
    };
    other.wait_for_text("Everything is where it should be");

    browser.wait_for_text("in the last ten minutes");
    for (browser, http) in [(&mut browser, first), (other, second)] {
        go(browser, "cluster", "Everything is where it should be");
        wait_for("all nodes", || (traffic_at(http).nodes == 3).then_some(()));
        go(browser, "traffic", "in the last ten minutes");
        let shown = writes_in_chart(browser, end_ms);
        assert!(shown.abs_diff(WRITES) < 20, "{shown}");
    }
    go(&mut browser, "health", "Node 1 went down.");
    assert_eq!(
        text_of(&mut browser, ".timeline")
            .matches("went down")
            .count(),
        1
    );
}
