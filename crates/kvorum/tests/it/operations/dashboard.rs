//! The dashboard in a real browser, against a live cluster.
//!
//! What it looked like is kept in the build directory, `tmp/dashboard`: every page, wide and narrow, light
//! and dark.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use serde_json::Value;

use crate::requests::routers::Router;
use crate::security::users::{logged_in, say};
use crate::support::browser::Browser;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, succeeds, wait_for};
use crate::support::resp::Client;
use crate::topology::moves::wait_until_settled;
use crate::transactions::connect;

/// Each page, and something that it says once it shows what it is for.
const PAGES: &[(&str, &str)] = &[
    ("cluster", "Everything is where it should be"),
    ("health", "became primary of shard 1"),
    ("traffic", "in the last ten minutes"),
    ("load", "Load of the slots"),
    ("slots", "No slots are on the move"),
    ("keys", "Next page"),
    ("top", "2,000 of 2,000 keys examined"),
    ("jobs", "MapReduce jobs"),
    ("benchmarks", "Key-Value Store Performance"),
];

const POLLS: &[(u32, bool)] = &[(1280, false), (1280, true), (400, false), (400, true)];

fn screenshots() -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("dashboard");
    fs::create_dir_all(&dir).expect("a directory");
    dir
}

/// The samples of results, where nodes look for them; the newest.
fn results(dir: &TempDir) -> Value {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/api/benchmarks.json");
    let text = fs::read_to_string(sample).expect("the sample");
    let results: Vec<Value> = serde_json::from_str(&text).expect("JSON");
    let bench = dir.path().join("bench");
    fs::create_dir_all(&bench).expect("a directory");
    for result in &results {
        let file = bench.join(format!("scale-{}.json", result["measured_at"]));
        fs::write(file, result.to_string()).expect("written");
    }
    results[0].clone()
}

/// Some keys, and some traffic.
fn use_it(port: u16) {
    let mut client = Client::connect(port).expect("connected");
    for number in 0..2000 {
        let key = format!("user:{number}");
        client.query(&["SET", &key, "somebody"]).expect("a reply");
        client.query(&["GET", &key]).expect("a reply");
    }
}

#[test]
#[ignore = "needs Chromium"]
fn every_page_shows_a_live_cluster_and_a_node_that_dies() {
    let dir = TempDir::new();
    let mut browser = Browser::start(&dir);
    let result = results(&dir);
    let mut nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    wait_until_settled(&nodes);
    let router = Router::start(&dir, &nodes, &[]);
    use_it(router.port);
    browser.look(1280, false);
    browser.open(&format!("http://{}/", nodes[0].http()));
    for (page, text) in PAGES {
        browser.evaluate(&format!("location.hash = {page:?}"));
        browser.wait_for_text(text);
        look_at(&mut browser, page);
    }
    browser.look(1280, false);
    the_chart_has_the_numbers(&mut browser, &result);
    a_dead_node_is_shown(&mut browser, &mut nodes);
    let mut complaints = browser.complaints();
    // Jobs and keys are read from the store, which may have no answer; the page says so in words.
    complaints.retain(|text| !text.contains("/api/v1/jobs") && !text.contains("/api/v1/keys"));
    assert!(complaints.is_empty(), "{complaints:#?}");
}

/// Takes its screenshots. Nothing may be cut off at the side.
pub(crate) fn look_at(browser: &mut Browser, page: &str) {
    for (width, is_dark) in POLLS {
        browser.look(*width, *is_dark);
        browser.wait_for_frames();
        let needed = browser.evaluate("document.documentElement.scrollWidth");
        assert!(
            needed.as_u64() <= Some(u64::from(*width)),
            "{page} needs {needed} of {width}"
        );
        let scheme = if *is_dark { "dark" } else { "light" };
        browser.screenshot(&screenshots().join(format!("{page}-{width}-{scheme}.png")));
    }
}

/// Goes through the chart as somebody without a mouse does, and reads what it says at each size.
fn the_chart_has_the_numbers(browser: &mut Browser, result: &Value) {
    browser.evaluate("document.querySelector('.chart svg[tabindex]').focus()");
    for point in result["points"].as_array().expect("points") {
        let nodes = &point["nodes"];
        browser.wait_for_text(&format!("{nodes} node"));
        let tip = browser.evaluate("document.querySelector('.chart .tip')?.innerText");
        let tip = tip.as_str().unwrap_or_default().replace(',', "");
        assert!(tip.starts_with(&format!("{nodes} node")), "{tip}");
        for figure in [
            "reads_per_second",
            "writes_per_second",
            "replicated_per_second",
        ] {
            let figure = point[figure].as_f64().expect("a number").round();
            let is_there = tip
                .split_whitespace()
                .any(|word| word == figure.to_string());
            assert!(is_there, "{figure} is not in {tip:?}");
        }
        browser.press("ArrowRight");
    }
}

fn a_dead_node_is_shown(browser: &mut Browser, nodes: &mut [Node]) {
    browser.evaluate("location.hash = 'cluster'");
    browser.wait_for_text("Everything is where it should be");
    let begin = Instant::now();
    nodes[2].kill();
    browser.wait_for_text("Node 3 is down: the process is not running.");
    println!("a dead node was on the page after {:?}", begin.elapsed());
    browser.wait_for_text("Node 3 down, all keys are served");
    look_at(browser, "node-down");
    browser.look(1280, false);
    nodes[1].kill();
    browser.wait_for_text("not ready: shard");
    go(browser, "keys", "The cluster cannot answer now");
    nodes[1].restart();
    browser.wait_for_text("Next page");
    browser.evaluate("location.hash = 'cluster'");
    nodes[2].restart();
    browser.wait_for_text("Everything is where it should be");
}

/// Would change the page if it were taken for HTML.
const MARKUP: &str = "<img/src=x>";

pub(crate) fn go(browser: &mut Browser, page: &str, text: &str) {
    browser.evaluate(&format!("location.hash = {page:?}"));
    browser.wait_for_text(text);
}

pub(crate) fn says(browser: &mut Browser, text: &str) -> bool {
    browser.evaluate(&format!("document.body.innerText.includes({text:?})")) == true
}

/// The text of the first element that matches a CSS selector, once there is one.
pub(super) fn text_of(browser: &mut Browser, selector: &str) -> String {
    wait_for(selector, || {
        let text = browser.evaluate(&format!("document.querySelector({selector:?})?.innerText"));
        text.as_str().map(str::to_owned)
    })
}

pub(crate) fn click(browser: &mut Browser, label: &str) {
    browser.wait_for_text(label);
    let all = "[...document.querySelectorAll('main a, main button')]";
    browser.evaluate(&format!(
        "{all}.find(one => one.innerText == {label:?}).click()"
    ));
}

pub(crate) fn log_in(browser: &mut Browser, user: &str, password: &str) {
    browser.wait_for_text("Log in");
    for (name, value) in [("user", user), ("password", password)] {
        browser.evaluate(&format!(
            "document.querySelector('[name={name}]').value = {value:?}"
        ));
    }
    click(browser, "Log in");
}

#[test]
#[ignore = "needs Chromium"]
fn keys_need_a_login_and_stay_text() {
    let dir = TempDir::new();
    let mut browser = Browser::start(&dir);
    let nodes = cluster_of(&dir, 1, 2, |_| vec!["--password=sésame".to_owned()], &[]);
    let client = &mut logged_in(nodes[0].redis_port(), "sésame");
    say(client, "CONFIG SET slowlog-log-slower-than 0");
    say(client, "ACL SETUSER shop on >cart ~shop:* +@read");
    say(
        client,
        &format!("HSET shop:{MARKUP} note {MARKUP}! long {}", "x".repeat(300)),
    );
    say(client, "SET salary:1 5000");
    browser.open(&format!("http://{}/#keys", nodes[0].http()));
    log_in(&mut browser, "shop", "wrong");
    browser.wait_for_text("The user name or password is wrong.");
    look_at(&mut browser, "login");
    log_in(&mut browser, "shop", "cart");
    browser.wait_for_text(MARKUP);
    assert!(!says(&mut browser, "salary"));
    click(&mut browser, &format!("shop:{MARKUP}"));
    browser.wait_for_text(&format!("{MARKUP}!"));
    look_at(&mut browser, "value");
    go(&mut browser, "slowlog", "NOPERM");
    log_in(&mut browser, "", "sésame");
    browser.wait_for_text(&format!("HSET shop:{MARKUP}"));
    assert!(!says(&mut browser, "HSCAN"));
    look_at(&mut browser, "slowlog");
    say(
        client,
        &format!("FT.CREATE {MARKUP} PREFIX 1 shop: SCHEMA note TEXT"),
    );
    go(&mut browser, "indexes", "Progress");
    browser.wait_for_text(MARKUP);
    look_at(&mut browser, "indexes");
    go(&mut browser, "top", "Memory by prefix");
    browser.wait_for_text(MARKUP);
    click(&mut browser, "salary:");
    browser.wait_for_text("(other keys)");
    click(&mut browser, "Log out default");
    browser.wait_for_text("This needs a login");
    let mut complaints = browser.complaints();
    complaints.retain(|complaint| !complaint.contains("403 (Forbidden)"));
    assert!(complaints.is_empty(), "{complaints:#?}");
}

#[test]
#[ignore = "needs Chromium"]
fn the_health_page_shows_a_move_a_backup_and_full_memory() {
    let dir = TempDir::new();
    let mut browser = Browser::start(&dir);
    let nodes = cluster_of(&dir, 3, 2, |_| vec!["--max-memory=16mb".to_owned()], &[]);
    let http = nodes[0].http();
    let ctl = |words: &[&str]| succeeds(&[&["ctl", "--cluster", &http], words].concat());
    browser.open(&format!("http://{http}/#health"));
    browser.wait_for_text("became primary of shard 2");
    ctl(&["shards", "move", "5", "2"]);
    browser.wait_for_text("1 slot moved from shard 1 to shard 2.");
    ctl(&["shards", "move", "6-7", "2"]);
    browser.wait_for_text("3 slots moved from shard 1 to shard 2.");
    ctl(&[
        "backup",
        "--to",
        &dir.path().join("backups").to_string_lossy(),
    ]);
    browser.wait_for_text("was written to");
    ctl(&["ranges", "order"]);
    crate::operations::health::fill(&mut connect(nodes[0].redis_port()));
    for text in [
        "are out of memory",
        "Add nodes, delete keys",
        "of 17 MB",
        "OOM",
    ] {
        browser.wait_for_text(text);
    }
    look_at(&mut browser, "full");
    go(&mut browser, "cluster", "Range map");
    look_at(&mut browser, "ordered");
    go(&mut browser, "traffic", "Error replies");
    assert_eq!(browser.complaints(), [""; 0]);
}
