//! Clients that send pipelines over all shards. Each has keys of its own, so it knows every reply.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::support::process::TIMEOUT;
use crate::support::resp::{Client, Reply, bulk, ok, request};

const CLIENTS_PER_PORT: usize = 3;
const COUNTERS: usize = 30;
const PAUSE: Duration = Duration::from_millis(10);
const BOTH: &str = "redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])";

pub(crate) struct Pipelines {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Pipelines {
    pub(crate) fn start(ports: &[u16]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let clients = ports.repeat(CLIENTS_PER_PORT).into_iter().enumerate();
        let threads = Vec::from_iter(clients.map(|(number, port)| {
            let stop = stop.clone();
            std::thread::spawn(move || run(number, port, &stop))
        }));
        Self { stop, threads }
    }

    /// Fails unless every write ran exactly once, and is still there.
    pub(crate) fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().expect("the expected replies");
        }
    }
}

fn run(number: usize, port: u16, stop: &AtomicBool) {
    let mut client = Client::connect_with_timeout(port, TIMEOUT).expect("connected");
    let [a, b, c] = ["a", "b", "c"].map(|tag| format!("{{{tag}}}piped-{number}"));
    let [from, to] = [&a, &b].map(|key| format!("{key}-scripted"));
    let counters = Vec::from_iter((0..COUNTERS).map(|at| format!("piped-{number}-{at}")));
    for round in 1.. {
        let is_last = stop.load(Ordering::Relaxed);
        let (text, count) = (round.to_string(), Reply::Integer(round));
        let increments = counters.iter().map(|key| vec!["INCR", key]);
        let writes = Vec::from_iter(increments.map(|args| (args, count.clone())));
        let mixed = vec![
            (vec!["MSET", &a, &text, &b, &text, &c, &text], ok()),
            (vec!["EVAL", BOTH, "2", &from, &to], count.clone()),
            (
                vec!["MGET", &a, &b, &c, &from],
                Reply::List(vec![bulk(&text); 4]),
            ),
        ];
        for pipeline in [writes, mixed] {
            let bytes = Vec::from_iter(pipeline.iter().flat_map(|(args, _)| request(args)));
            client.send_bytes(&bytes).expect("sent");
            for (args, expected) in pipeline {
                assert_eq!(client.reply().expect("a reply"), expected, "{args:?}");
            }
        }
        if is_last {
            return;
        }
        std::thread::sleep(PAUSE);
    }
}
