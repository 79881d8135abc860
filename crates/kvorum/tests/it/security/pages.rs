//! The pages that need a login, and the dashboard's one login for all of them.

use std::fs;
use std::process::Stdio;

use kvorum_server::control::client::post;

use super::protection::{LOGIN, PASSWORD, with_private_bound};
use super::users::{logged_in, say, status_of};
use crate::clients::libraries::run;
use crate::operations::dashboard::{click, go, log_in, look_at, says};
use crate::support::browser::Browser;
use crate::support::process::{Running, TempDir, free_port, kvorum, wait_for};
use crate::topology::cluster::Up;

/// Begins a job with a token in its command. It has no worker, so it runs until it is dropped.
fn job_with_token(dir: &TempDir, http: u16) -> (Running, String) {
    fs::write(dir.path().join("in"), "a\n").expect("written");
    fs::write(dir.path().join("secret"), "5e".repeat(32)).expect("written");
    let cluster = format!("--cluster=127.0.0.1:{}", http - 200);
    let mut job = kvorum(&[
        "mr",
        "run",
        &cluster,
        "--secret-file=secret",
        "--input=in",
        "--output=out",
    ]);
    job.args(["--map", "API_TOKEN=hush cat"]).envs(PASSWORD);
    let child = job.current_dir(dir.path()).stderr(Stdio::null()).spawn();
    let running = Running {
        child: child.expect("started"),
    };
    let list = wait_for("the job", || {
        let list = run(kvorum(&["mr", "list", &cluster]).envs(PASSWORD)).ok();
        list.filter(|list| list.contains("API_TOKEN"))
    });
    (
        running,
        list.split(' ').next().expect("its name").to_owned(),
    )
}

#[test]
fn jobs_are_shown_to_users_who_may_read_all_keys() {
    let dir = TempDir::new();
    let (_up, http) = with_private_bound(&dir);
    let (_job, name) = job_with_token(&dir, http);
    assert!(name.starts_with("sh-"), "{name}");
    let admin = &mut logged_in(http - 50, "word");
    for user in [
        "eye on >see ~* +info",
        "shop on >s ~shop:* +@all",
        "reader on >r %R~* +@read",
        "default resetpass >other",
    ] {
        assert_eq!(say(admin, &format!("ACL SETUSER {user}")), "OK");
    }
    // `eye:see`, `shop:s` and `reader:r`.
    let (eye, shop, reader) = ("ZXllOnNlZQ==", "c2hvcDpz", "cmVhZGVyOnI=");
    wait_for("the last change of the users", || {
        status_of(http, "/api/v1/jobs", LOGIN).find("401 Unauthorized")
    });
    for path in ["/api/v1/jobs", &format!("/api/v1/jobs/{name}")] {
        for login in ["", eye, shop] {
            let page = status_of(http, path, login);
            assert!(
                page[9..].starts_with("401") && !page.contains("hush"),
                "{page}"
            );
        }
        wait_for("the job's page", || {
            status_of(http, path, reader).find("API_TOKEN=hush cat")
        });
    }
}

#[test]
#[ignore = "needs Chromium"]
fn one_login_serves_all_pages_and_one_logout_ends_it() {
    let dir = TempDir::new();
    let (_up, http) = with_private_bound(&dir);
    let _job = job_with_token(&dir, http);
    assert_eq!(
        say(&mut logged_in(http - 50, "word"), "SET salary 5000"),
        "OK"
    );
    // Each page, its text without a login, and its text with one.
    let pages = [
        ("slots", "Log in to see them", "patient:7"),
        ("keys", "This needs a login", "salary"),
        ("jobs", "Jobs need the login", "API_TOKEN"),
    ];
    let mut browser = Browser::start(&dir);
    // A browser keeps a password for which a server has asked, so no page may ask.
    for path in ["login", "api/v1/keys", "api/v1/jobs", "api/v1/status"] {
        browser.open(&format!("http://default:word@127.0.0.1:{http}/{path}"));
    }
    browser.open(&format!("http://127.0.0.1:{http}/"));
    browser.wait_for_text("Range map");
    for (first, demand_first, shown_first) in pages {
        for (page, demand, shown) in pages {
            go(&mut browser, page, demand);
            assert!(!says(&mut browser, shown), "{page}");
        }
        go(&mut browser, first, demand_first);
        log_in(&mut browser, "", "word");
        browser.wait_for_text(shown_first);
        for (page, _, shown) in pages {
            go(&mut browser, page, shown);
        }
        look_at(&mut browser, "logged-in");
        click(&mut browser, "Log out default");
    }
    browser.wait_for_text("Jobs need the login");
    let status = browser.evaluate("fetch('/api/v1/keys').then(answer => answer.status)");
    assert_eq!(status, 403);

    // This is the message of a logout in another tab.
    log_in(&mut browser, "", "word");
    browser.wait_for_text("API_TOKEN");
    browser.evaluate("new BroadcastChannel('logout').postMessage(null)");
    browser.wait_for_text("Jobs need the login");
}

#[test]
#[ignore = "needs Chromium"]
fn the_same_login_opens_a_dashboard_that_shows_nothing_without_one() {
    let dir = TempDir::new();
    let (port, variables) = (free_port(1), [PASSWORD[0], ("KVORUM_HTTP_LOGIN", "true")]);
    let _up = Up::launch_in(&variables, &dir, port, 1, &["--router-port=0"]);
    assert_eq!(
        say(&mut logged_in(port + 151, "word"), "SET salary 5000"),
        "OK"
    );
    let mut browser = Browser::start(&dir);
    browser.open(&format!("http://127.0.0.1:{}/", port + 201));
    browser.wait_for_text("a user who may call INFO");
    log_in(&mut browser, "", "guess");
    browser.wait_for_text("The user name or password is wrong.");
    log_in(&mut browser, "", "word");
    browser.wait_for_text("Everything is where it should be");
    go(&mut browser, "health", "became primary of shard 1");
    go(&mut browser, "traffic", "in the last ten minutes");
    go(&mut browser, "keys", "salary");
    click(&mut browser, "Log out default");
    browser.wait_for_text("Not logged in");
    assert!(!says(&mut browser, "salary") && !says(&mut browser, "seen from node"));
}

#[test]
fn reports_of_jobs_need_a_login_and_are_shown_to_readers_of_all_keys() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (flags, http) = (["--router-port=0", "--password=word"], port + 201);
    let _up = Up::launch_in(&[("KVORUM_HTTP_LOGIN", "true")], &dir, port, 1, &flags);
    let admin = &mut logged_in(port + 151, "word");
    assert_eq!(say(admin, "ACL SETUSER shop on >s ~* +@all"), "OK");
    assert_eq!(say(admin, "ACL SETUSER eye on >see +info"), "OK");
    logged_in(port + 151, "eye see");
    fs::write(dir.path().join("in"), "a\n").expect("written");
    let output = format!("--output=kv://127.0.0.1:{}/?prefix=count:", port + 1);
    let mut job = kvorum(&["mr", "run", "--app=wc", "--input=in", &output]);
    job.envs([("KVORUM_USER", "shop"), ("KVORUM_PASSWORD", "s")]);
    run(job.current_dir(dir.path())).expect("a job");
    wait_for("the job", || {
        status_of(http, "/api/v1/jobs", LOGIN).find("succeeded")
    });
    // `eye:see`.
    for login in ["", "ZXllOnNlZQ=="] {
        for path in ["/api/v1/jobs", "/api/v1/admin/job-reports"] {
            let page = status_of(http, path, login);
            assert!(
                page[9..].starts_with("40") && !page.contains("count:"),
                "{page}"
            );
        }
    }
    let (address, report) = (
        format!("127.0.0.1:{http}"),
        serde_json::json!({"job": "forged"}),
    );
    let sent = post::<()>(&address, "/api/v1/admin/job-reports", &report, None);
    assert!(sent.expect_err("no login").is_denied());
}
