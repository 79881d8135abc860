//! Runs the commands of the page that rehearses the loss of a region, with folders and with buckets.

use std::process::Command;

use kvorum_transfer::units::now_ms;

use super::buckets::{Store, account, borrowed};
use crate::import::files::text;
use crate::support::process::{BUILT, TempDir, free_port, wait_for};
use crate::topology::cluster::Up;

const NAMES: [&str; 2] = ["east", "west"];

/// East and west.
struct Regions {
    clusters: [Option<Up>; 2],
    dirs: [TempDir; 2],
    ports: [u16; 2],
    /// Without stores, folders stand for the buckets.
    stores: Option<[Store; 2]>,
}

impl Regions {
    fn rehearse(stores: Option<[Store; 2]>) {
        let mut regions = Self {
            clusters: [None, None],
            dirs: [TempDir::new(), TempDir::new()],
            ports: [free_port(3), free_port(3)],
            stores,
        };
        let page = include_str!("../../../../../../docs/operate/rehearsal.md");
        let blocks = page.split("```").skip(1).step_by(2);
        for step in blocks.flat_map(|block| block.split("\n$ ").skip(1)) {
            let (line, shown) = step.split_once('\n').unwrap_or((step, ""));
            regions.run(line, shown);
        }
        assert!(regions.clusters.iter().all(Option::is_some));
    }

    fn run(&mut self, line: &str, shown: &str) {
        let at = usize::from(line.contains(" 8000 ") || line.contains(":8201 "));
        let (line, variables) = (self.localized(line), self.account(at));
        let (args, environment) = (Vec::from_iter(line.split(' ')), borrowed(&variables));
        match (&args[..], &mut self.stores) {
            (["kvorum", "up", "--dir", _, "--port", _, more @ .., "&"], _) => {
                let up = Up::launch_in(&environment, &self.dirs[at], self.ports[at], 3, more);
                self.clusters[at] = Some(up);
            }
            (["kill", "%1"], _) => self.clusters[0].take().unwrap().interrupt(),
            // East's server ends. Its successor is empty, and has other keys.
            (["rm", ..], Some(stores)) => stores[0] = Store::start("east-bucket", &[]),
            // The reader waits a moment. A test cannot know for how long.
            (["sleep", _], _) => self.wait_for_marks(),
            _ => {
                let mut command = Command::new(if args[0] == "kvorum" { BUILT } else { args[0] });
                command.args((args[0] == "redis-cli").then_some("--no-raw"));
                let output = command.args(&args[1..]).envs(environment).output().unwrap();
                let said =
                    String::from_utf8_lossy(&output.stdout).replace("-bucket/kvorum", "-bucket");
                let is_shown = shown.split("...").all(|part| said.contains(part.trim()));
                assert!(output.status.success() && is_shown, "{line}: {output:?}");
            }
        }
    }

    /// A line of the page with this test's ports and places.
    fn localized(&self, line: &str) -> String {
        let mut line = line.to_owned();
        for name in NAMES.iter().filter(|_| self.stores.is_some()) {
            let url = format!("s3://{name}-bucket/kvorum?profile={name}");
            line = line.replace(&format!("./{name}-bucket"), &url);
        }
        for (named, own) in [7000, 8000].into_iter().zip(self.ports) {
            for (before, offset) in [("-p ", 151), (":", 201)] {
                line = line.replace(
                    &format!("{before}{} ", named + offset),
                    &format!("{before}{} ", own + offset),
                );
            }
        }
        line.replace("./", &format!("{}/", text(self.dirs[0].path())))
    }

    /// A region may write its own bucket, and read the other one.
    fn account(&self, at: usize) -> Vec<(&'static str, String)> {
        let Some(stores) = &self.stores else {
            return Vec::new();
        };
        let (own, other) = (&stores[at], &stores[1 - at]);
        let profiles = [
            own.profile(NAMES[at], &own.writer),
            other.profile(NAMES[1 - at], &other.reader),
        ];
        account(&self.dirs[at], own, &profiles)
    }

    fn wait_for_marks(&self) {
        let after_ms = Some(now_ms() as u64 + 200);
        for up in self.clusters.iter().flatten() {
            let is_current = |node| {
                let status = up.status(node)?.status?;
                let journal = status.journal.filter(|own| !own.producer.lacks_base);
                let moment_ms = journal.and_then(|own| own.producer.moment_ms);
                (moment_ms.or_else(|| status.standby?.follower.moment_ms) > after_ms).then_some(())
            };
            wait_for("a mark in each region", || (1..=3).find_map(is_current));
        }
    }
}

#[test]
#[ignore = "needs redis-cli"]
fn the_rehearsal_does_what_it_shows_with_folders() {
    Regions::rehearse(None);
}

#[test]
#[ignore = "needs Python and redis-cli"]
fn the_rehearsal_does_what_it_shows_with_two_s3_servers() {
    Regions::rehearse(Some(
        NAMES.map(|name| Store::start(&format!("{name}-bucket"), &[])),
    ));
}
