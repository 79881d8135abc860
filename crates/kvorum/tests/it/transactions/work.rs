//! Clients that work on a few keys in all shards, and what must hold for them at every moment.
//!
//! - Money moves between accounts. Every reader finds the same sum.
//! - Tokens move between boxes, and boxes are renamed. Every reader finds each token once.
//! - Numbers are appended to lists; [`super::appends`] judges those.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use kvorum_base::Prng;

use super::appends::{self, Append, Failure};
use super::{args_from, connect, flat, say};
use crate::support::process::{TIMEOUT, wait_for};
use crate::support::resp::{Client, Reply};

/// Keys of each kind.
const KEYS: usize = 6;
const ACCOUNTS: &str = "account0 account1 account2 account3 account4 account5";

/// Who is paid depends on what the script reads.
const PAY: &str = "local left = redis.call('DECRBY', ARGV[1], 7)
    return redis.call('INCRBY', 'account' .. left % 6, 7)";
const READ_ALL: &str = "return redis.call('MGET', unpack(redis.call('KEYS', 'account*')))";

type Step = fn(&mut Worker) -> Result<(), Failure>;

/// Each router has one client for each.
const STEPS: [Step; 6] = [
    Worker::transfer,
    Worker::audit,
    Worker::pass_tokens,
    Worker::count_tokens,
    Worker::append,
    Worker::append,
];

#[derive(Default)]
struct Progress {
    done: [AtomicU64; 2 * STEPS.len()],
    unknown: AtomicU64,
    is_over: AtomicBool,
}

/// Clients at work.
pub(super) struct Work {
    port: u16,
    progress: Arc<Progress>,
    threads: Vec<JoinHandle<Vec<Append>>>,
}

impl Work {
    pub(super) fn start(ports: [u16; 2]) -> Self {
        let mut client = connect(ports[0]);
        for key in 0..KEYS {
            assert_eq!(say(&mut client, &format!("SET account{key} 0")), "OK");
            assert_eq!(say(&mut client, &format!("RPUSH box{key} {key}")), "1");
        }
        let progress = Arc::new(Progress::default());
        let start = |number: usize| {
            let progress = Arc::clone(&progress);
            thread::spawn(move || Worker::new(ports[number % 2], number).run(number, &progress))
        };
        let threads = (0..progress.done.len()).map(start).collect();
        Self {
            port: ports[0],
            progress,
            threads,
        }
    }

    /// Waits until every client has got on: none may starve.
    pub(super) fn wait_for_more(&self, when: &str) {
        let begin = Instant::now();
        let before = self.progress.done.each_ref().map(|done| done.load(Relaxed));
        for (number, done) in self.progress.done.iter().enumerate() {
            wait_for(&format!("client {number} {when}"), || {
                assert!(
                    !self.threads.iter().any(JoinHandle::is_finished),
                    "a client failed {when}"
                );
                (done.load(Relaxed) >= before[number] + 5).then_some(())
            });
        }
        println!("{when}: {:.1?}, {:?}", begin.elapsed(), self.progress.done);
    }

    pub(super) fn judge(mut self) {
        self.progress.is_over.store(true, Relaxed);
        let threads = self.threads.drain(..);
        let appends: Vec<_> = threads
            .flat_map(|thread| thread.join().expect("no failure"))
            .collect();
        assert!(
            self.progress.unknown.load(Relaxed) > 0,
            "kills leave some outcomes open"
        );
        let mut last = Worker::new(self.port, 0);
        wait_for("the sum", || last.audit().ok());
        wait_for("the tokens", || last.count_tokens().ok());
        let Reply::List(lists) = wait_for("the lists", || last.read_lists("list").ok()) else {
            panic!("no lists");
        };
        appends::judge(&appends, &lists.iter().map(numbers).collect::<Vec<_>>());
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        self.progress.is_over.store(true, Relaxed);
    }
}

struct Worker {
    port: u16,
    client: Option<Client>,
    prng: Prng,
    appends: Vec<Append>,
}

impl Worker {
    fn new(port: u16, number: usize) -> Self {
        Self {
            port,
            client: None,
            prng: Prng::new(number as u64),
            appends: Vec::new(),
        }
    }

    fn run(mut self, number: usize, progress: &Progress) -> Vec<Append> {
        while !progress.is_over.load(Relaxed) {
            if let Err(failure) = STEPS[number / 2](&mut self) {
                progress
                    .unknown
                    .fetch_add(u64::from(failure == Failure::Unknown), Relaxed);
                thread::sleep(Duration::from_millis(20));
            } else {
                progress.done[number].fetch_add(1, Relaxed);
            }
        }
        self.appends
    }

    fn transfer(&mut self) -> Result<(), Failure> {
        let [from, to, ..] = self.shuffled().map(|key| format!("account{key}"));
        let reply = match self.prng.below(3) {
            0 => self.multi(&[format!("DECRBY {from} 3"), format!("INCRBY {to} 3")])?,
            1 => self.query(&["EVAL", PAY, "0", &from])?,
            _ => loop {
                self.query(&["WATCH", &from, &to])?;
                let left = numbers(&self.query(&["GET", &from])?)[0] - 5;
                let got = numbers(&self.query(&["GET", &to])?)[0] + 5;
                if self.multi(&[format!("MSET {from} {left} {to} {got}")])? != Reply::Bulk(None) {
                    return Ok(());
                }
            },
        };
        assert!(!numbers(&reply).is_empty(), "{reply:?}");
        Ok(())
    }

    fn audit(&mut self) -> Result<(), Failure> {
        let (way, keys) = (self.prng.below(10), self.shuffled());
        let balances = numbers(&match way {
            0 => self.query(&["EVAL", READ_ALL, "0"])?,
            1..=3 => self.multi(&keys.map(|key| format!("GET account{key}")))?,
            _ => self.query(&args_from(&format!("MGET {ACCOUNTS}")))?,
        });
        assert_eq!(
            (balances.len(), balances.iter().sum::<i64>()),
            (KEYS, 0),
            "way {way}: {balances:?}"
        );
        Ok(())
    }

    fn pass_tokens(&mut self) -> Result<(), Failure> {
        let [from, to, ..] = self.shuffled().map(|key| format!("box{key}"));
        let reply = match self.prng.below(3) {
            0 => self.query(&["RENAMENX", &from, &to]),
            1 => self.query(&["BLMOVE", &from, &to, "LEFT", "RIGHT", "0.01"]),
            _ => self.query(&["LMOVE", &from, &to, "LEFT", "RIGHT"]),
        };
        reply.map(drop)
    }

    fn count_tokens(&mut self) -> Result<(), Failure> {
        let boxes = self.read_lists("box")?;
        let mut tokens = numbers(&boxes);
        tokens.sort_unstable();
        assert!(tokens.into_iter().eq(0..KEYS as i64), "{boxes:?}");
        Ok(())
    }

    fn append(&mut self) -> Result<(), Failure> {
        let (number, lists) = (self.prng.next_u64() as i64, self.shuffled());
        let lists = lists[..=self.prng.index(3)].iter();
        let uses: Vec<_> = lists.map(|list| (*list, self.prng.chance(2, 3))).collect();
        let line = |(list, writes): &(usize, bool)| match writes {
            true => format!("RPUSH list{list} {number}"),
            false => format!("LLEN list{list}"),
        };
        let begin = Instant::now();
        let reply = match &uses.iter().map(line).collect::<Vec<_>>()[..] {
            [alone] => self.query(&args_from(alone)),
            lines => self.multi(lines),
        };
        let lengths = reply.clone().map(|reply| numbers(&reply));
        self.appends.push(Append {
            number,
            uses,
            begin,
            end: Instant::now(),
            lengths,
        });
        reply.map(drop)
    }

    fn shuffled(&mut self) -> [usize; KEYS] {
        let mut keys = std::array::from_fn(|key| key);
        self.prng.shuffle(&mut keys);
        keys
    }

    fn read_lists(&mut self, kind: &str) -> Result<Reply, Failure> {
        let lines: Vec<_> = (0..KEYS)
            .map(|key| format!("LRANGE {kind}{key} 0 -1"))
            .collect();
        self.multi(&lines)
    }

    fn multi(&mut self, lines: &[String]) -> Result<Reply, Failure> {
        self.query(&["MULTI"])?;
        for line in lines {
            self.query(&args_from(line))?;
        }
        self.query(&["EXEC"])
    }

    /// A failure closes the connection, and so ends its transaction and its watch.
    fn query(&mut self, args: &[&str]) -> Result<Reply, Failure> {
        let connect = || Client::connect_with_timeout(self.port, TIMEOUT).ok();
        let mut client = self
            .client
            .take()
            .or_else(connect)
            .ok_or(Failure::Refused)?;
        match client.query(args).map_err(|_| Failure::Unknown)? {
            Reply::Error(text) if text != "ERR no such key" => match text.split(' ').next() {
                Some("UNKNOWN") => Err(Failure::Unknown),
                Some("TRYAGAIN" | "CLUSTERDOWN") => Err(Failure::Refused),
                _ => panic!("{args:?}: {text}"),
            },
            reply => {
                self.client = Some(client);
                Ok(reply)
            }
        }
    }
}

fn numbers(reply: &Reply) -> Vec<i64> {
    let parsed: Result<_, _> = flat(reply).split_whitespace().map(str::parse).collect();
    parsed.unwrap_or_else(|_| panic!("no numbers: {reply:?}"))
}
