//! Every time that a request stores or reports lies between its call and its reply, on every path.

use std::time::Duration;

use kvorum_base::{GroupId, Planted, Slot};
use kvorum_manager::{Command, ShardRef, SlotRuns};
use kvorum_sim::checkers::time::{Span, WALL_START_MS};
use kvorum_sim::cluster::host::End;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Port, Ring, Session};
use kvorum_sim::world::ms;
use kvorum_sim::{bugs, on_seeds};

const YEAR_MS: i64 = 365 * 86_400_000;
/// The TTL in the requests below, and that of a lock.
const TTL_MS: u64 = 900_000;
const LOCK_MS: u64 = 60;

/// Pipelines whose last reply is the time. `a`, `b` and `c` are in three shards.
const REPORTS: &[&str] = &[
    "TIME",
    "MULTI; TIME; EXEC",
    "EVAL_RO return(redis.call('TIME')) 1 a",
    "EVAL redis.call('SET','b',1)return(redis.call('TIME')) 1 b",
    "EVAL redis.call('SET','a',1)redis.call('SET','c',1)return(redis.call('TIME')) 2 a c",
    // It finds its keys one by one, and so gets a fixed time.
    "EVAL local\tk=0;for\ti=1,5\tdo\tk=redis.call('INCR',i..'n'..k)end;\
     return(redis.call('TIME')) 0",
];

/// Pipelines that give each of `a`, `b` and `c` the TTL.
const STORES: &[&str] = &[
    "SET a 1 PX 900000; SET b 1 PX 900000; SET c 1 PX 900000",
    "MULTI; PEXPIRE b 900000; SET c 1 PX 900000; GETEX a PX 900000; EXEC",
    "MSETEX 3 c 1 a 1 b 1 PX 900000",
    "EVAL for\ti=1,3\tdo\tredis.call('PEXPIRE',KEYS[i],900000)end 3 a b c",
];

/// Pipelines whose last reply is the TTL of `a`.
const TTLS: &[&str] = &[
    "PTTL a",
    "GET b; PTTL a",
    "MULTI; PTTL a; EXEC",
    "EVAL_RO return(redis.call('PTTL','a')) 2 c a",
    "EVAL redis.call('SET','{b}x',1)return(redis.call('PTTL','a')) 2 {b}x a",
];

fn options(seed: u64) -> Options {
    Options {
        latency: Duration::from_micros([100, 700, 4_000][seed as usize % 3]),
        has_remote_keys: seed % 2 == 1,
        has_slow_steps: false,
        ..Options::draw(seed).about_ports()
    }
}

struct Prober<'a> {
    ring: &'a Ring,
    port: Port,
    client: Session,
    error_ms: u64,
}

/// The numbers in a reply. A stream id counts as two.
fn numbers(reply: &Reply) -> Vec<u64> {
    let args = reply.args();
    Vec::from_iter(args.split([' ', '-']).filter_map(|arg| arg.parse().ok()))
}

impl Prober<'_> {
    /// Runs a pipeline at a random moment within a tick. Returns the numbers in its last reply.
    async fn ask(&self, lines: &str) -> (Span, Vec<u64>) {
        let world = &self.ring.cluster.world;
        let pause = Duration::from_micros(world.below(10_000));
        world.sleep(pause).await;
        let called = world.now();
        let replies = self.client.ask(&Vec::from_iter(lines.split("; "))).await;
        let span = Span {
            called,
            returned: world.now(),
            error_ms: self.error_ms,
        };
        let last = replies.last().expect("a reply");
        assert!(
            !matches!(last, Reply::Error(_)),
            "{:?}: {lines}: {last:?}",
            self.port
        );
        (span, numbers(last))
    }

    async fn number(&self, line: &str) -> u64 {
        self.ask(line).await.1[0]
    }

    async fn clocks_and_ttls(&self) -> Result<(), String> {
        for lines in REPORTS {
            let (span, time) = self.ask(lines).await;
            named(lines, span.check_time(time[0] * 1000 + time[1] / 1000))?;
        }
        for lines in STORES {
            let (span, _) = self.ask(lines).await;
            for key in ["a", "b", "c"] {
                let expiry = self.number(&format!("PEXPIRETIME {key}")).await;
                named(lines, span.check_time(expiry - TTL_MS))?;
            }
        }
        let expiry = self.number("PEXPIRETIME a").await;
        for lines in TTLS {
            let (span, ttl) = self.ask(lines).await;
            named(lines, span.check_time(expiry - ttl[0]))?;
        }
        let (span, _) = self.ask("HSETEX h PX 900000 FIELDS 1 f v").await;
        let expiry = self.number("HPEXPIRETIME h FIELDS 1 f").await;
        named("HSETEX", span.check_time(expiry - TTL_MS))?;
        let (span, ttl) = self.ask("HPTTL h FIELDS 1 f").await;
        named("HPTTL", span.check_time(expiry - ttl[0]))
    }

    async fn streams(&self) -> Result<(), String> {
        self.ask("DEL s; XGROUP CREATE s g $ MKSTREAM").await;
        let blocked = self.ring.connect_at(self.port);
        blocked.tell(&["XREADGROUP GROUP g r BLOCK 0 STREAMS s >"]);
        self.ring.sent_within(100).await;
        let (mut span, id) = self.ask("XADD s * f v").await;
        named("XADD", span.check_time(id[0]))?;
        while blocked.received().await.is_empty() {
            self.ring.cluster.world.sleep(ms(1)).await;
        }
        span.returned = self.ring.cluster.world.now();
        // The last time in this reply is that of the delivery.
        let info = self.ask("XINFO STREAM s FULL").await.1;
        let delivered = info.into_iter().rfind(|number| *number > WALL_START_MS);
        let delivered = delivered.expect("a pending entry");
        named("XREADGROUP", span.check_time(delivered))?;
        let (span, pending) = self.ask("XPENDING s g - + 1").await;
        named("XPENDING", span.check_time(delivered + pending[2]))
    }

    async fn locks(&self) -> Result<(), String> {
        let world = &self.ring.cluster.world;
        let listener = self.ring.connect_at(self.port);
        listener.say("CONFIG SET notify-keyspace-events Ex").await;
        listener.say("SUBSCRIBE __keyevent@0__:expired").await;
        let (span, _) = self.ask("SET lock a PX 60").await;
        while listener.received().await.is_empty() {
            world.sleep(Duration::from_micros(200)).await;
        }
        listener.close();
        named("expired", span.check_expiry(LOCK_MS, world.now()))?;
        let (span, _) = self.ask("SET lock a PX 60").await;
        while self.client.say("SET lock b NX").await != "OK" {}
        named("SET NX", span.check_expiry(LOCK_MS, world.now()))
    }
}

fn named(request: &str, result: Result<(), String>) -> Result<(), String> {
    result.map_err(|text| format!("{request}: {text}"))
}

/// Tries all paths at each port whose process is up. The correct clocks differ by `spread_ms`.
async fn probe(ring: &Ring, spread_ms: u64) -> Result<(), String> {
    let options = &ring.cluster.options;
    let delay_us = (options.latency + options.turn_delay_max).as_micros() as u64;
    for port in ring.ports() {
        if matches!(port, Port::Redis(node) if ring.host(node).hosted().is_empty()) {
            continue;
        }
        let prober = Prober {
            ring,
            port,
            client: ring.connect_at(port),
            // Clocks show whole milliseconds.
            error_ms: spread_ms + delay_us.div_ceil(1000) + 1,
        };
        prober.ask("CONFIG SET notify-keyspace-events Ex").await;
        let at = format!("{port:?}");
        named(&at, prober.clocks_and_ttls().await)?;
        named(&at, prober.streams().await)?;
        named(&at, prober.locks().await)?;
    }
    Ok(())
}

#[test]
fn times_are_exact_on_every_path_with_any_number_of_nodes() {
    on_seeds(6, |seed| {
        for nodes in [1, 3, 5] {
            let options = Options {
                nodes,
                shards: nodes.max(3) as u64,
                is_ring: nodes > 1,
                ..options(seed)
            };
            Ring::run(options, async |ring| probe(ring, 0).await).unwrap();
        }
    });
}

#[test]
#[should_panic(expected = "ms before its request")]
fn readings_that_age_by_ticks_are_caught() {
    let options = Options {
        planted: Planted::with(bugs::CLOCKS_AGE_BY_TICKS),
        ..options(0)
    };
    Ring::run(options, async |ring| probe(ring, 0).await.unwrap());
}

#[test]
fn clocks_that_differ_move_time_by_their_difference_at_most() {
    on_seeds(6, |seed| {
        Ring::run(options(seed), async |ring| {
            ring.host(1).set_wall_offset(7);
            ring.host(2).set_wall_offset(3);
            probe(ring, 7).await.unwrap();
        });
    });
}

#[test]
fn one_wrong_clock_does_not_move_time_also_while_a_node_is_down() {
    on_seeds(3, |seed| {
        for offset_ms in [-YEAR_MS, -80, 80, YEAR_MS] {
            Ring::run(options(seed), async |ring| {
                let router = &ring.cluster.routers()[0];
                router.set_wall_offset(offset_ms);
                // The router now takes the time from a node, so that time is one more message delay old.
                let delay_ms = ring.cluster.options.latency.as_micros().div_ceil(1000);
                probe(ring, delay_ms as u64).await.unwrap();
                router.set_wall_offset(0);
                ring.host(1).set_wall_offset(offset_ms);
                // A node that is far off hands its shards over.
                ring.sent_within(8_000).await;
                probe(ring, 0).await.unwrap();
                ring.host(3).end(End::Killed);
                ring.sent_within(8_000).await;
                probe(ring, 0).await.unwrap();
            });
        }
    });
}

#[test]
fn frames_that_waited_through_a_pause_do_not_move_time() {
    on_seeds(6, |seed| {
        Ring::run(options(seed), async |ring| {
            // The slot of `b`.
            let assign = Command::Assign {
                slots: SlotRuns::of_slots([Slot(3300)]),
                shard: ShardRef::Group(GroupId(2)),
            };
            assert!(ring.manage(assign).await);
            let (host, world) = (ring.host(1 + seed % 3), ring.cluster.world.clone());
            drop(ring.cluster.world.spawn(async move {
                for _ in 0..100 {
                    world.sleep(ms(50)).await;
                    host.pause();
                    world.sleep(ms(world.below(80))).await;
                    host.resume();
                }
            }));
            probe(ring, 0).await.unwrap();
        });
    });
}
