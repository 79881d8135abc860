//! The dashboard as a new user meets it, in a real browser: the README's commands, and then each page.

use std::fs;
use std::process::{Command, Stdio};

use kvorum_base::slot::slot_of_key;
use kvorum_server::control::client::{get, post};
use kvorum_server::control::overview::Overview;
use serde_json::{Value, json};

use super::dashboard::{click, go, look_at, says, text_of};
use crate::clients::libraries::run;
use crate::security::users::say;
use crate::support::browser::Browser;
use crate::support::process::{Running, TempDir, free_port, kvorum, succeeds, wait_for};
use crate::support::resp::{Client, ok};
use crate::topology::cluster::Up;
use crate::transactions::connect;

struct Visit {
    browser: Browser,
    client: Client,
    /// The base port of `kvorum up`.
    port: u16,
    dir: TempDir,
}

#[test]
#[ignore = "needs Chromium"]
fn a_new_user_finds_jobs_keys_and_benchmarks() {
    let (dir, port) = (TempDir::new(), free_port(3));
    let flags = ["--router-port=0", "--shards=1"];
    let up = Up::launch(&dir, port, 3, &flags);
    let (mut browser, client) = (Browser::start(&dir), connect(port + 151));
    browser.open(&format!("http://127.0.0.1:{}/", port + 202));
    let mut visit = Visit {
        browser,
        client,
        port,
        dir,
    };
    visit.jobs();
    visit.keys();
    visit.benchmarks();
    visit.disk();
    visit.new_shards();
    assert_eq!(visit.browser.complaints(), [""; 0]);
    visit.unreadable_report();
    up.interrupt();
    let _up = Up::launch(&visit.dir, port, 3, &flags);
    go(&mut visit.browser, "jobs", "no_such_program");
}

impl Visit {
    fn overview(&self) -> Overview {
        get(
            &format!("127.0.0.1:{}", self.port + 201),
            "/api/v1/overview",
        )
        .expect("an overview")
    }

    fn job(&self, flags: &[&str]) -> Command {
        let mut job = kvorum(&[&["mr", "run", "--quiet", "--workers=1"], flags].concat());
        job.current_dir(self.dir.path());
        job
    }

    /// Waits until the newest job's card says all of this.
    fn newest_job_says(&mut self, texts: &[&str]) {
        wait_for(texts[0], || {
            let card = text_of(&mut self.browser, ".job");
            texts.iter().all(|text| card.contains(text)).then_some(())
        });
    }

    fn jobs(&mut self) {
        go(&mut self.browser, "jobs", "No job is known yet");
        say(&mut self.client, "HSET order:1 city Oslo amount 10.10");
        say(&mut self.client, "HSET order:2 city Oslo amount 20.20");
        let store = format!("kv://127.0.0.1:{}/", self.port + 151);
        let (input, long) = (format!("--input={store}?match=order:*"), "out".repeat(60));
        let group = [
            "--app=group",
            "--by=city",
            "--sum=amount",
            &input,
            "--output",
            &long,
        ];
        run(&mut self.job(&group)).expect("a job");
        self.newest_job_says(&["group", "done"]);
        assert_eq!(
            say(&mut self.client, "DBSIZE"),
            "2",
            "the job has only read"
        );
        self.browser
            .evaluate("document.querySelector('.job summary').click()");
        self.browser.wait_for_text(&long);
        look_at(&mut self.browser, "long-path");

        fs::write(self.dir.path().join("in"), "a b a\n").expect("written");
        let output = format!("{store}?prefix=count:");
        run(&mut self.job(&["--app=wc", "--input=in", "--output", &output])).expect("a job");
        self.newest_job_says(&["wc", "done"]);
        self.browser
            .evaluate("document.querySelector('.job summary').click()");
        self.browser.wait_for_text(&format!("Output: {output}"));

        let input = format!("--input={store}?match=count:*");
        let waits = "--map=until [ -e go ]; do sleep 0.1; done; cat";
        let child = self
            .job(&[waits, &input, "--output=slow"])
            .stdout(Stdio::null())
            .spawn();
        let _slow = Running {
            child: child.expect("started"),
        };
        self.browser.wait_for_text("1 job running");
        fs::write(self.dir.path().join("go"), "").expect("written");
        self.browser.wait_for_text("MapReduce jobs");

        let missing = format!("--map=no_such_program_{long}");
        run(&mut self.job(&[&missing, &input, "--output=failed"])).expect_err("no program");
        self.newest_job_says(&["no_such_program", "failed"]);
        look_at(&mut self.browser, "failed-job");
        let count = self
            .browser
            .evaluate("document.querySelectorAll('.job').length");
        assert_eq!(count, 4);
    }

    /// The browser logs the failure of the report's card, so this comes after the check of its complaints.
    fn unreadable_report(&mut self) {
        let report =
            json!({"job": "odd", "state": "running", "standing": {"program": {"name": "wc"}}});
        let http = format!("127.0.0.1:{}", self.port + 201);
        post::<()>(&http, "/api/v1/admin/job-reports", &report, None).expect("accepted");
        go(
            &mut self.browser,
            "jobs",
            "The report of odd cannot be read.",
        );
        assert!(says(&mut self.browser, "no_such_program"));
    }

    /// Waits until the page says where a key is. The primary may change meanwhile.
    fn locates(&mut self, key: &str) {
        let slot = slot_of_key(key.as_bytes()).get();
        wait_for("the key's location", || {
            let primary = self.overview().shards[0].group.primary?;
            let others = Vec::from_iter((1..=3).filter(|node| *node != primary));
            let location = format!(
                "slot {slot}, shard-1, primary on node {primary}, replicas on nodes {} and {}",
                others[0], others[1]
            );
            says(&mut self.browser, &location).then_some(())
        });
    }

    /// Types into a field, so that the page notices.
    fn enter(&mut self, selector: &str, text: &str) {
        let field = format!("document.querySelector({selector:?})");
        self.browser.evaluate(&format!(
            "{field}.focus(); {field}.select(); document.execCommand('insertText', false, {})",
            json!(text)
        ));
    }

    fn search(&mut self, pattern: &str) {
        self.enter("[name=pattern]", pattern);
        click(&mut self.browser, "Search");
    }

    fn keys(&mut self) {
        for (key, pattern, shown) in [
            (r"App\Models\User:1", r"App\Models\*", r"App\Models\User:1"),
            (r"\\host\new[1]", r"\\host\new[1]", r"\\host\new[1]"),
            ("two\nlines", "two*", r#""two\nlines""#),
        ] {
            assert_eq!(
                self.client
                    .query(&["SET", key, r"C:\new"])
                    .expect("a reply"),
                ok()
            );
            go(&mut self.browser, "keys", "order:1");
            self.search(pattern);
            wait_for("the search", || {
                (!says(&mut self.browser, "order:1")).then_some(())
            });
            assert_eq!(text_of(&mut self.browser, "td a"), shown);
            click(&mut self.browser, shown);
            assert_eq!(text_of(&mut self.browser, "pre"), r"C:\new");
            self.locates(key);
            look_at(&mut self.browser, "key");
            go(&mut self.browser, "slots", "Where is the key");
            self.enter(".finder input", shown);
            self.locates(key);
        }
        go(&mut self.browser, "keys", "order:1");
        self.search("new:*");
        self.browser.wait_for_text("No key matches.");
        for request in ["JSON.SET new:1 $ {}", "BF.ADD new:2 a", "ZADD new:3 1 a"] {
            say(&mut self.client, request);
        }
        self.search("new:*");
        let labels = ["JSON", "Bloom filter", "sorted set"];
        labels
            .iter()
            .for_each(|label| self.browser.wait_for_text(label));
        click(&mut self.browser, "new:2");
        self.browser.wait_for_text("Bloom filter of 1 element");
        self.browser.look(1280, false);
        go(&mut self.browser, "top", "Memory by prefix");
        let printed = succeeds(&[
            "ctl",
            &format!("--cluster=127.0.0.1:{}", self.port + 201),
            "top",
        ]);
        for label in labels {
            assert!(
                says(&mut self.browser, label) && printed.contains(label),
                "{printed}"
            );
        }
        assert!(!says(&mut self.browser, r"App\\"));
    }

    /// The rows of the table below the chart, without separators of thousands.
    fn figures(&mut self) -> String {
        text_of(&mut self.browser, "tbody").replace(',', "")
    }

    fn benchmarks(&mut self) {
        let published = include_str!("../../../../../docs/performance/scale.json");
        let mut result: Value = serde_json::from_str(published).expect("JSON");
        go(
            &mut self.browser,
            "benchmarks",
            "not measured on this machine",
        );
        let figures = self.figures();
        for (point, nodes) in [1, 3, 5, 10].iter().enumerate() {
            let rates = ["reads", "writes", "replicated"].map(|name| {
                let rate = result["points"][point][format!("{name}_per_second")].as_f64();
                format!("{:.0}", rate.expect("a rate"))
            });
            let row = figures.lines().nth(point).unwrap_or_default();
            assert!(row.starts_with(&format!("{nodes} node")), "{figures}");
            assert_eq!(
                Vec::from_iter(row.split('\t').skip(1).take(3)),
                rates,
                "{figures}"
            );
        }
        look_at(&mut self.browser, "published");
        let out = self.dir.path().join("data/bench");
        let command = text_of(&mut self.browser, "pre");
        assert!(
            command.ends_with(&format!(" --out {}", out.display())),
            "{command}"
        );

        let point = |reads: u32| {
            json!({"nodes": 3, "shards": 3, "replicas": 3, "errors": 0, "reads_per_second": reads,
                "writes_per_second": reads / 2, "replicated_per_second": reads + 2})
        };
        result["points"] = json!([point(1000), point(3000)]);
        fs::create_dir(&out).expect("a directory");
        fs::write(out.join("scale-1.json"), result.to_string()).expect("written");
        self.browser.wait_for_text("mean of 2 runs");
        assert!(!says(&mut self.browser, "not measured on this machine"));
        assert!(self.figures().contains("2000\t1000\t2002"));
        self.browser
            .evaluate("document.querySelector('.chart svg[tabindex]').focus()");
        let tip = text_of(&mut self.browser, ".chart .tip");
        assert!(tip.contains("2,000") && tip.contains("2,002"), "{tip}");
    }

    fn disk(&mut self) {
        go(&mut self.browser, "health", "free for this node");
        // Other tests write to this disk too, so the two measurements agree only in a quiet moment.
        wait_for("the share that df reports", || {
            let disk = rustix::fs::statvfs(self.dir.path()).expect("a disk");
            let used = (disk.f_blocks - disk.f_bfree) as f64;
            let shown = self
                .browser
                .evaluate("document.querySelector('[aria-label=Disk]').value");
            ((shown.as_f64()? - used / (used + disk.f_bavail as f64)).abs() < 0.002).then_some(())
        });
    }

    fn new_shards(&mut self) {
        go(
            &mut self.browser,
            "cluster",
            "Everything is where it should be",
        );
        self.browser.evaluate(
            "window.seen = new Set();
             new MutationObserver(() => seen.add(document.body.innerText))
                 .observe(document.body, { subtree: true, childList: true, characterData: true })",
        );
        let cluster = format!("--cluster=127.0.0.1:{}", self.port + 201);
        succeeds(&["ctl", &cluster, "shards", "add", "a", "b"]);
        self.browser.wait_for_text("3 shards");
        wait_for("slots in each shard", || {
            let shards = self.overview().shards;
            shards.iter().all(|shard| shard.slots > 0).then_some(())
        });
        let seen = self.browser.evaluate("[...seen].join()");
        let seen = seen.as_str().expect("text").to_lowercase();
        for fault in ["no primary", "not ready", "missing"] {
            assert!(!seen.contains(fault), "{seen}");
        }
    }
}
