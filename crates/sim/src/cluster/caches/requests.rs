//! The `CLIENT TRACKING` modes and the requests of clients that cache values.

use super::DATABASE;
use crate::cluster::client::{Client, Request};
use crate::cluster::options::Options;
use crate::cluster::workload::request;

/// How long clients keep using a key. It is short, since later writes would hide a lost invalidation.
const KEY_LIFE_MS: u64 = 120;
/// The prefixes of all keys. Clients in `BCAST` mode subscribe to all but the last.
const PREFIXES: [&str; 3] = ["page:", "user:", "cart:"];
/// A script that writes one key that is declared in `KEYS`, and one that is not.
const SCRIPT: &str =
    "redis.call('SET', KEYS[1], ARGV[2]) return redis.call('SET', ARGV[1], ARGV[2])";

/// The options of CLIENT TRACKING.
#[derive(Clone, Copy)]
pub(super) struct Mode {
    is_broadcast: bool,
    opts_in: bool,
    pub(super) has_no_loop: bool,
}

/// A request, and what its reply means for the cache.
#[derive(Default)]
pub(super) struct Step {
    pub(super) request: Request,
    /// The keys whose values are the first elements of the reply, and are to be cached.
    pub(super) reads: Vec<String>,
    pub(super) writes: Vec<String>,
    pub(super) unnamed_write: Option<String>,
    pub(super) is_greeting: bool,
}

fn step(args: &[&str], reads: &[&str], writes: &[&str]) -> Step {
    let owned = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect();
    Step {
        request: request(args),
        reads: owned(reads),
        writes: owned(writes),
        ..Step::default()
    }
}

fn plain(args: &[&str]) -> Step {
    step(args, &[], &[])
}

fn draw_key(client: &Client) -> String {
    let generation = client.cluster.world.now().as_millis() / KEY_LIFE_MS;
    let key = format!(
        "{}{}.{generation}",
        PREFIXES[client.below(3) as usize],
        client.below(3)
    );
    client
        .cluster
        .neighbours
        .borrow_mut()
        .note(&[request(&["GET", &key])]);
    key
}

impl Mode {
    pub(super) fn draw(client: &Client) -> Self {
        let kind = client.below(4);
        Self {
            is_broadcast: kind == 0,
            opts_in: kind == 1,
            has_no_loop: client.chance(300),
        }
    }

    pub(super) fn covers(self, key: &str) -> bool {
        !self.is_broadcast || PREFIXES[..2].iter().any(|prefix| key.starts_with(prefix))
    }

    pub(super) fn command(self) -> Vec<&'static str> {
        let mut args = vec!["CLIENT", "TRACKING", "ON"];
        if self.is_broadcast {
            args.extend(["BCAST", "PREFIX", PREFIXES[0], "PREFIX", PREFIXES[1]]);
        }
        args.extend(self.opts_in.then_some("OPTIN"));
        args.extend(self.has_no_loop.then_some("NOLOOP"));
        args
    }

    pub(super) fn greeting(self, options: &Options) -> Vec<Step> {
        let mut steps = vec![plain(&["HELLO", "3"]), plain(&self.command())];
        if options.evicts {
            steps.push(plain(&["SELECT", &DATABASE.to_string()]));
        }
        for step in &mut steps {
            step.is_greeting = true;
        }
        steps.extend(
            options
                .orders_by_key
                .then(|| plain(&["KVORUM.ORDER", "KEY"])),
        );
        steps
    }

    /// Returns the requests of one random command or transaction.
    pub(super) fn draw_steps(self, client: &Client) -> Vec<Step> {
        let (a, b) = (&*draw_key(client), &*draw_key(client));
        let value = &*client.below(1 << 40).to_string();
        let transaction = |second: &[&str], exec| {
            vec![plain(&["MULTI"]), plain(&["GET", a]), plain(second), exec]
        };
        let mut steps = match client.below(24) {
            0..10 => vec![step(&["GET", a], &[a], &[])],
            10..14 => vec![step(&["MGET", a, b], &[a, b], &[])],
            14 => transaction(&["GET", b], step(&["EXEC"], &[a, b], &[])),
            15 => transaction(&["SET", b, value], step(&["EXEC"], &[a], &[b])),
            16..20 => vec![step(&["SET", a, value], &[], &[a])],
            20 => vec![step(
                &["SET", a, value, "PX", &(1 + client.below(600)).to_string()],
                &[],
                &[a],
            )],
            21 => vec![step(&["DEL", a], &[], &[a])],
            22 => vec![step(&["MSET", a, value, b, value], &[], &[a, b])],
            _ => vec![Step {
                unnamed_write: Some(b.to_owned()),
                ..step(&["EVAL", SCRIPT, "1", a, b, value], &[], &[a])
            }],
        };
        if self.opts_in && client.chance(750) {
            steps.insert(0, plain(&["CLIENT", "CACHING", "YES"]));
        } else if self.opts_in {
            steps.iter_mut().for_each(|step| step.reads.clear());
        }
        steps
    }
}
