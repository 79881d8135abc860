//! One seed: requests in batches to both servers, and the differences between their replies.
//!
//! After a difference both servers are emptied and get new connections, so that it is not told a second
//! time by everything that follows from it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::collections::TYPED;
use super::newer;
use super::permitted::Agree;
use super::requests::{KEYS, Maker, Request, SUM_KEYS};
use super::servers::{Came, Link, Servers, Value, encoded};
use crate::support::process::{TIMEOUT, wait_for};

/// Differences of one kind are told once; more kinds than this are not told.
const KINDS_MAX: usize = 60;

/// How long bytes that stop in the middle of a request are waited for.
const QUIET: Duration = Duration::from_millis(60);

/// One seed's run.
pub(super) struct Run<'a> {
    servers: &'a Servers,
    links: [Link; 2],
    maker: Maker,
    seed: u64,
    sent: u64,
    /// The longest that a pipeline has taken: the servers may have begun a lifetime so far apart.
    longest: Duration,
    /// By kind, so that a thousand of one do not hide another.
    differences: BTreeMap<String, String>,
}

impl<'a> Run<'a> {
    pub(super) fn new(servers: &'a Servers, seed: u64) -> Self {
        let mut run = Self {
            servers,
            links: servers.ports.map(Link::connect),
            maker: Maker::new(seed, servers.is_one_redis),
            seed,
            sent: 0,
            longest: Duration::ZERO,
            differences: BTreeMap::new(),
        };
        run.start_anew();
        run
    }

    pub(super) fn into_differences(self) -> BTreeMap<String, String> {
        self.differences
    }

    /// Sends at least so many requests.
    pub(super) fn requests(&mut self, count: u64) {
        while self.sent < count && self.differences.len() < KINDS_MAX {
            match self.maker.prng.below(40) {
                0..=3 => self.scan(),
                4..=6 => self.counts(),
                7..=12 => self.raw(),
                13..=14 => self.without_replies(),
                15 => self.moments(),
                17..=19 => self.transactions(),
                16 => self.connect_anew(),
                20 => self.payloads(),
                21 => self.wrong_parts(),
                _ => self.batch(),
            }
        }
    }

    /// The same with keys that have no tags.
    pub(super) fn programs(&mut self, count: u64) {
        while self.sent < count && self.differences.len() < KINDS_MAX {
            let program = self.maker.program();
            self.pipeline(&program);
        }
    }

    /// The commands that came after Redis 7.2, as far as this server has them.
    pub(super) fn newer(&mut self, server: &str, count: u64) {
        self.fields_that_end();
        while self.sent < count && self.differences.len() < KINDS_MAX {
            let program = self.maker.newer(server);
            self.pipeline(&program);
        }
    }

    /// INCREX, XNACK, idempotent XADD and AGGREGATE COUNT.
    pub(super) fn commands_of_88(&mut self, count: u64) {
        while self.sent < count && self.differences.len() < KINDS_MAX {
            let program = self.maker.of_88();
            self.pipeline(&program);
        }
    }

    /// Fields that end in a moment have ended in both servers a little later.
    fn fields_that_end(&mut self) {
        self.pipeline(&newer::exact_lines(newer::BEFORE_THE_END));
        for link in &mut self.links {
            // Redis and Valkey count a field until they have removed it.
            wait_for("the end of three fields", || {
                let lens = ["part", "whole"].map(|key| link.query(&["HLEN", key]));
                (lens == [b":1\r\n", b":0\r\n"]).then_some(())
            });
        }
        self.pipeline(&newer::exact_lines(newer::AFTER_THE_END));
    }

    /// New connections, behind all that was sent on the old ones: a router may still be at work on what came
    /// without a wish for a reply, or before the connection was closed.
    fn connect_anew(&mut self) {
        self.links = self.servers.ports.map(Link::connect);
        if self.servers.is_one_redis {
            let link = &mut self.links[1];
            wait_for("a router at rest", || {
                let reply = link.query(&["INFO", "clients", "router"]);
                let text = String::from_utf8_lossy(&reply);
                let is_at_rest = text.contains("connected_clients:1\r\n")
                    && text.contains("requests_waiting:0\r\n");
                is_at_rest.then_some(())
            });
        }
    }

    fn start_anew(&mut self) {
        self.connect_anew();
        for link in &mut self.links {
            assert_eq!(link.query(&["FLUSHALL"]), b"+OK\r\n");
        }
    }

    fn differs(&mut self, name: &[u8], request: &[u8], redis: &[u8], kvorum: &[u8]) {
        let shown = |bytes: &[u8]| bytes[..bytes.len().min(400)].escape_ascii().to_string();
        let kind = |bytes: &[u8]| {
            let text = shown(&bytes[..bytes.len().min(24)]);
            text.replace(|letter: char| letter.is_ascii_digit(), "#")
        };
        let name = shown(&name.to_ascii_lowercase());
        let key = format!("{name} {} {}", kind(redis), kind(kvorum));
        let text = format!(
            "seed {} after {}: {}\n    redis  {}\n    kvorum {}",
            self.seed,
            self.sent,
            shown(request),
            shown(redis),
            shown(kvorum)
        );
        self.differences.entry(key).or_insert(text);
        self.start_anew();
    }

    /// Pipelined requests, each with its reply.
    fn batch(&mut self) {
        let count = self.maker.prng.range(1, 120);
        let requests: Vec<Request> = (0..count).map(|_| self.maker.request()).collect();
        for part in requests.chunk_by(|_, next| !next.is_login()) {
            self.pipeline(part);
        }
    }

    fn pipeline(&mut self, requests: &[Request]) {
        let bytes: Vec<u8> = requests
            .iter()
            .flat_map(|request| encoded(&request.args))
            .collect();
        let began = Instant::now();
        for link in &mut self.links {
            link.send(&bytes);
        }
        self.sent += requests.len() as u64;
        for (at, Request { args, agree }) in requests.iter().enumerate() {
            let [redis, kvorum] = self.links.each_mut().map(|link| link.next(TIMEOUT));
            let (Came::Reply(redis), Came::Reply(kvorum)) = (&redis, &kvorum) else {
                let came = [&redis, &kvorum].map(|came| format!("{came:?}").into_bytes());
                return self.differs(&args[0], &encoded(args), &came[0], &came[1]);
            };
            self.longest = self.longest.max(began.elapsed());
            let agree = match *agree {
                Agree::Within(distance) => {
                    Agree::Within(distance * (1 + self.longest.as_secs() as i64))
                }
                other => other,
            };
            if !agree.holds(redis, kvorum) {
                println!("seed {} after {}:", self.seed, self.sent);
                for request in &requests[..=at] {
                    println!(
                        "  {:.200}",
                        request.args.join(&b' ').escape_ascii().to_string()
                    );
                }
                return self.differs(&args[0], &encoded(args), redis, kvorum);
            }
        }
    }

    /// CLIENT REPLY OFF and SKIP: what is left of the replies.
    fn without_replies(&mut self) {
        let mut bytes = Vec::new();
        for _ in 0..self.maker.prng.range(1, 30) {
            let mode = ["OFF", "SKIP", "ON", "x"][self.maker.prng.index(4)];
            if self.maker.prng.chance(1, 4) {
                bytes.extend(encoded(&["CLIENT", "REPLY", mode]));
            } else {
                bytes.extend(encoded(&self.maker.exact().args));
            }
            self.sent += 1;
        }
        bytes.extend(encoded(&["CLIENT", "REPLY", "ON"]));
        self.connect_anew();
        self.send_and_compare(b"(replies off)", &bytes, TIMEOUT);
    }

    /// Transactions of every kind, one after the other on one connection.
    fn transactions(&mut self) {
        let mut bytes = Vec::new();
        if self.maker.prng.chance(1, 3) {
            bytes.extend(encoded(&["CLIENT", "REPLY", "SKIP"]));
            bytes.extend(encoded(&["HELLO", "3"]));
        }
        for _ in 0..self.maker.prng.range(1, 12) {
            for request in self.maker.transaction() {
                bytes.extend(encoded(&request));
                self.sent += 1;
            }
        }
        // What is still being queued would take in the mark.
        bytes.extend(encoded(&["RESET"]));
        self.connect_anew();
        self.send_and_compare(b"(transactions)", &bytes, TIMEOUT);
    }

    /// Bytes of any kind on connections of their own.
    fn raw(&mut self) {
        self.connect_anew();
        let bytes = self.maker.raw();
        self.sent += 1;
        self.send_and_compare(b"(bytes)", &bytes, QUIET);
        self.connect_anew();
    }

    /// Sends bytes, and a mark behind them; what comes up to the mark, the end or a silence must be the
    /// same. Where the connection is used on, a short `timeout` would leave late replies to later requests.
    fn send_and_compare(&mut self, name: &[u8], bytes: &[u8], mut timeout: Duration) {
        const MARK: &[u8] = b"$8\r\nthe-mark\r\n";
        let marked = [bytes, &encoded(&["ECHO", "the-mark"])].concat();
        for link in &mut self.links {
            link.send(&marked);
        }
        let mut came = [Vec::new(), Vec::new()];
        let read = |link: &mut Link, came: &mut Vec<Came>, timeout| loop {
            let next = link.next(timeout);
            let is_last = !matches!(&next, Came::Reply(reply) if reply != MARK);
            came.push(next);
            if is_last {
                break;
            }
        };
        for (link, came) in self.links.iter_mut().zip(&mut came) {
            read(link, came, timeout);
            // Where Redis says nothing more, kvorum must not either; where it does, kvorum may be slow.
            if came.last() != Some(&Came::Nothing) {
                timeout = TIMEOUT;
            }
        }
        if came[0] != came[1] && came[0].last() == Some(&Came::Nothing) {
            // Or Redis was slow as well, on a busy machine.
            came[0].pop();
            read(&mut self.links[0], &mut came[0], 40 * QUIET);
        }
        if came[0] != came[1] {
            let mut places = 0..came[0].len().max(came[1].len());
            let differs = |at: &usize| came[0].get(*at) != came[1].get(*at);
            let first = places.find(differs).unwrap_or_default();
            let [redis, kvorum] = came.each_ref().map(|came| match came.get(first) {
                Some(Came::Reply(reply)) => reply.clone(),
                other => format!("{other:?}").into_bytes(),
            });
            self.differs(name, bytes, &redis, &kvorum);
        }
    }

    /// A whole SCAN: order and cursors are each server's own, the keys must be the same.
    fn scan(&mut self) {
        if self.maker.prng.chance(1, 2) {
            return self.scan_collection();
        }
        let options = self.maker.scan_options();
        let start = [b"SCAN".to_vec()];
        let keys = (self.links.each_mut()).map(|link| scan_all(link, &start, &options, 1));
        self.sent += 1;
        if keys[0] != keys[1] {
            let shown = keys.map(|keys| format!("{keys:?}").into_bytes());
            self.differs(b"scan", &options.join(&b' '), &shown[0], &shown[1]);
        }
    }

    /// The same of one hash, set or sorted set.
    fn scan_collection(&mut self) {
        let (name, kind, size) =
            [("HSCAN", 0, 2), ("SSCAN", 2, 1), ("ZSCAN", 3, 2)][self.maker.prng.index(3)];
        let key = format!("{}{}", TYPED[kind], self.maker.prng.below(3));
        let start = [name.as_bytes().to_vec(), key.into_bytes()];
        let found = self.links.each_mut().map(|link| {
            // A key of another type is told by an error, which is compared elsewhere.
            let is_there = link.query(&["TYPE", &String::from_utf8_lossy(&start[1])]);
            let types = [&b"+hash\r\n"[..], b"+list\r\n", b"+set\r\n", b"+zset\r\n"];
            (is_there == types[kind]).then(|| scan_all(link, &start, &[], size))
        });
        self.sent += 1;
        if found[0] != found[1] {
            let shown = found.map(|found| format!("{found:?}").into_bytes());
            self.differs(name.as_bytes(), &start.join(&b' '), &shown[0], &shown[1]);
        }
    }

    /// Counts of keys. Redis counts keys that have ended until somebody looks at them, so all are looked
    /// at before.
    fn counts(&mut self) {
        let of_slot = |name: &str, more: &str, slot: u64| format!("CLUSTER {name} {slot}{more}");
        let slot = [15495, 3300, 0][self.maker.prng.index(3)];
        let mut requests = vec!["DBSIZE".to_owned()];
        if !self.servers.is_one_redis {
            requests.push(of_slot("COUNTKEYSINSLOT", "", slot));
            requests.push(of_slot("GETKEYSINSLOT", " 100", slot));
        }
        for link in &mut self.links {
            for key in KEYS.iter().chain(SUM_KEYS) {
                link.query(&[b"EXISTS", *key]);
            }
        }
        for request in requests {
            let args: Vec<&str> = request.split(' ').collect();
            let replies = self.links.each_mut().map(|link| link.query(&args));
            self.sent += 1;
            let sorted = replies.clone().map(|reply| {
                let mut elements = Value::of(&reply).elements().to_vec();
                elements.sort();
                elements
            });
            if sorted[0] != sorted[1] || sorted[0].is_empty() && replies[0] != replies[1] {
                return self.differs(b"counts", request.as_bytes(), &replies[0], &replies[1]);
            }
        }
    }

    /// What one server dumps the other restores, under the same name or another.
    fn payloads(&mut self) {
        for _ in 0..self.maker.prng.range(1, 10) {
            let kind = self.maker.prng.index(2 * TYPED.len());
            let (from, to) = match kind < TYPED.len() {
                true => (self.maker.typed(kind), self.maker.typed(kind)),
                false => (self.maker.key(), self.maker.key()),
            };
            let ttl = self.maker.one(&["0", "0", "900000", "-1", "x"]);
            let mut args = vec![b"RESTORE".to_vec(), to.clone(), ttl.into(), Vec::new()];
            self.maker.restore_options(&mut args);
            let dump = |link: &mut Link| match Value::of(&link.query(&[b"DUMP", &from[..]])) {
                Value::Bulk(_, payload) => payload,
                _ => Vec::new(),
            };
            let mut payloads = Vec::from(self.links.each_mut().map(dump));
            let replies = self.links.each_mut().map(|link| {
                // The first server takes the last payload.
                args[3] = payloads.pop().unwrap_or_default();
                let restored = link.query(&args);
                let kind = link.query(&[b"TYPE", &to[..]]);
                let (name, size) = match &kind[..] {
                    b"+hash\r\n" => ("HGETALL", 2),
                    b"+set\r\n" => ("SMEMBERS", 1),
                    b"+list\r\n" => ("LRANGE", 1),
                    b"+zset\r\n" => ("ZRANGE", 1),
                    b"+stream\r\n" => ("XRANGE", 1),
                    _ => ("GET", 1),
                };
                let mut read = vec![name.as_bytes(), &to[..]];
                match name {
                    "XRANGE" => read.extend([&b"-"[..], b"+"]),
                    "LRANGE" | "ZRANGE" => read.extend([&b"0"[..], b"-1"]),
                    _ => {}
                }
                (restored, size, link.query(&read))
            });
            self.sent += 3;
            let [(redis, size, held), (kvorum, _, held_here)] = replies;
            if redis != kvorum || !Agree::AnyOrder(size).holds(&held, &held_here) {
                let shown = [[redis, held].concat(), [kvorum, held_here].concat()];
                return self.differs(b"restore", &args.join(&b' '), &shown[0], &shown[1]);
            }
        }
    }

    /// BITCOUNT and BITPOS with wrong arguments, of a key that is there.
    fn wrong_parts(&mut self) {
        for link in &mut self.links {
            link.query(&["SET", "{a}1", "foobar"]);
        }
        for request in [
            "BITCOUNT {a}1 0",
            "BITCOUNT {a}1 0 x",
            "BITCOUNT {a}1 x x byt",
            "BITCOUNT {a}1 0 -1 byt",
            "BITCOUNT {a}1 0 -1 bit x",
            "BITPOS {a}1 2",
            "BITPOS {a}1 x",
            "BITPOS {a}1 1 x",
            "BITPOS {a}1 1 0 x",
            "BITPOS {a}1 1 0 x byt",
            "BITPOS {a}1 1 0 -1 byt",
            "BITPOS {a}1 1 0 -1 bit x",
        ] {
            let args: Vec<&str> = request.split(' ').collect();
            let [redis, kvorum] = self.links.each_mut().map(|link| link.query(&args));
            self.sent += 1;
            if redis != kvorum {
                return self.differs(args[0].as_bytes(), request.as_bytes(), &redis, &kvorum);
            }
        }
    }

    /// Keys that end in a moment have ended in both servers a little later.
    ///
    /// They are keys of no other request: a write that was sent without a reply, on a connection that was
    /// closed then, has no moment that it must have happened by. Through a router it may come behind these.
    fn moments(&mut self) {
        for link in &mut self.links {
            link.query(&["SET", "{a}end1", "v", "PX", "3"]);
            link.query(&["SET", "{a}end2", "v"]);
            link.query(&["PEXPIRE", "{a}end2", "5"]);
            link.query(&["SET", "{a}end3", "v"]);
            link.query(&["GETEX", "{a}end3", "PX", "1"]);
        }
        std::thread::sleep(Duration::from_millis(20));
        // The clock that decides here is that of the log, which follows the machine's.
        wait_for("the end of three keys", || {
            let ended =
                self.links[1].query(&["EXISTS", "{a}end1", "{a}end2", "{a}end3"]) == b":0\r\n";
            ended.then_some(())
        });
        for args in [
            &["MGET", "{a}end1", "{a}end2", "{a}end3"][..],
            &["TTL", "{a}end1"],
            &["SET", "{a}end2", "w", "GET", "XX"],
            &["APPEND", "{a}end3", "x"],
            &["PTTL", "{a}end3"],
        ] {
            let [redis, kvorum] = self.links.each_mut().map(|link| link.query(args));
            self.sent += 1;
            if !Agree::Exact.holds(&redis, &kvorum) {
                return self.differs(b"moments", args.join(" ").as_bytes(), &redis, &kvorum);
            }
        }
    }
}

/// A whole walk: what is told, so many elements at a time, sorted.
fn scan_all(
    link: &mut Link,
    start: &[Vec<u8>],
    options: &[Vec<u8>],
    size: usize,
) -> Vec<Vec<Value>> {
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    loop {
        let args = [start, &[cursor.into_bytes()], options].concat();
        let reply = Value::of(&link.query(&args));
        let [next, more] = reply.elements() else {
            panic!("a walk answered {reply:?}");
        };
        found.extend(more.elements().chunks(size).map(<[Value]>::to_vec));
        cursor = next.text();
        if cursor == "0" {
            // Redis may give one twice.
            found.sort();
            found.dedup();
            return found;
        }
    }
}
