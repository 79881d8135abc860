//! The exact order of replies and invalidations at every port. No machine stalls in virtual time.

use std::collections::VecDeque;

use kvorum_base::{Bug, Planted};
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Port, Ring, Session};
use kvorum_sim::{bugs, on_seeds};

use crate::tracking_scenes::{OVER_SHARDS, SCENES};

/// Scenes that go otherwise in Redis.
const OF_KVORUM: &[&str] = &[
    "> AUTH few secret; CLIENT TRACKING on BCAST | OK | OK
     ! SET @closed 1; SET @open 1 | invalidate @open
     > CLIENT TRACKING off; CLIENT TRACKING on | OK | OK
     > EVAL return{redis.pcall('GET',ARGV[1]).err,redis.call('GET',ARGV[2])} 1 @1open @closed @open
     ERR ACL failure in script: No permissions to access a key 1
     ! SET @closed 2; SET @open 2 | invalidate @open",
    "! RPUSH @l 1; SET @w1 x | > CLIENT TRACKING on; SORT_RO @l GET @w* | OK | x
     ! SET @other 1; SET @w1 y | invalidate @w1 | invalidate @l
     > EVAL return(redis.call('SORT',ARGV[1],'GET',ARGV[2])) 1 @z @l @w* | y
     ! SET @w1 z | invalidate @w1 | invalidate @l | ! SET @w1 x; SET @z 1 | invalidate @z",
];

/// A client of RESP3, and the replies and invalidations that it has yet to read.
struct Reader {
    session: Session,
    unread: VecDeque<Reply>,
}

impl Reader {
    async fn at(ring: &Ring, port: Port) -> Self {
        let session = ring.connect_at(port);
        session.use_resp3().await;
        Self {
            session,
            unread: VecDeque::new(),
        }
    }

    async fn next(&mut self, ring: &Ring) -> String {
        for _ in 0..3_000 {
            self.unread.extend(self.session.received().await);
            match self.unread.pop_front() {
                Some(reply) => return reply.args(),
                None => drop(ring.sent_within(1).await),
            }
        }
        "silence".to_owned()
    }
}

/// `Err` is the first thing that the tracking client gets against the scene.
async fn play(ring: &Ring, scene: &str, port: Port, other: Port) -> Result<(), String> {
    let (mut reader, other) = (Reader::at(ring, port).await, ring.connect_at(other));
    let own = format!("{{b}}{}:", other.say("CLIENT ID").await);
    for line in scene.replace('@', &own).split(['|', '\n']).map(str::trim) {
        if let Some(commands) = line.strip_prefix("> ") {
            reader.session.tell(&Vec::from_iter(commands.split("; ")));
        } else if let Some(commands) = line.strip_prefix("! ") {
            for command in commands.split("; ") {
                let replies = other.ask(&[command]).await;
                assert!(
                    !matches!(replies[..], [] | [Reply::Error(_)]),
                    "{command}: {replies:?}"
                );
            }
        } else {
            let got = reader.next(ring).await;
            if got != line {
                return Err(format!("{got} instead of {line} at {port:?} in {scene}"));
            }
        }
    }
    reader.session.close();
    // The shards that a flush has locked remove their keys after its reply, and invalidate them once more.
    ring.sent_within(if scene.contains("FLUSH") { 100 } else { 0 })
        .await;
    Ok(())
}

fn play_all(options: Options) -> Result<(), String> {
    Ring::run(options, async |ring| {
        let user = "ACL SETUSER few on >secret +@all ~*open";
        assert_eq!(ring.connect(1).say(user).await, "OK");
        ring.sent_within(1_000).await;
        // Node 1 leads the shard of `{b}`.
        for scene in SCENES.iter().chain(OF_KVORUM) {
            play(ring, scene, Port::Cluster(1), Port::Router(0)).await?;
        }
        for scene in SCENES.iter().chain(OF_KVORUM).chain([&OVER_SHARDS]) {
            for port in ring.ports() {
                play(ring, scene, port, Port::Redis(2)).await?;
            }
        }
        Ok(())
    })
}

#[test]
fn a_script_in_a_session_that_may_read_undeclared_keys_empties_the_cache() {
    Ring::run(Options::draw(1).about_ports(), async |ring| {
        let token = ring.connect(1).say("KVORUM.SESSION").await;
        for (number, port) in ring.ports().into_iter().enumerate() {
            let once = |step| format!("KVORUM.ONCE {token} {}", 2 * number + step);
            let scene = format!(
                "> CLIENT TRACKING on; {} EVAL_RO return(redis.call('GET',KEYS[1])) 1 @a
                 OK | nil | invalidate @a
                 > {} EVAL_RO return(redis.call('GET',ARGV[1])) 1 @b @c | nil | invalidate nil",
                once(1),
                once(2)
            );
            assert_eq!(play(ring, &scene, port, Port::Redis(2)).await, Ok(()));
        }
    });
}

/// The ports and sources at which a client that is woken in BLMOVE gets the invalidation first.
fn early_invalidations(options: Options) -> Vec<(Port, &'static str)> {
    Ring::run(options, async |ring| {
        let (other, mut early) = (ring.connect(2), Vec::new());
        let sources = |port| [(port, "{a}from"), (port, "{b}from")];
        for (number, (port, source)) in ring.ports().into_iter().flat_map(sources).enumerate() {
            let (mut reader, target) = (Reader::at(ring, port).await, format!("{{a}}{number}"));
            assert_eq!(reader.session.say("CLIENT TRACKING on").await, "OK");
            ring.sent_within(100).await;
            assert_eq!(reader.session.say(&format!("LLEN {target}")).await, "0");
            reader
                .session
                .tell(&[&format!("BLMOVE {source} {target} LEFT LEFT 0")]);
            ring.sent_within(100).await;
            assert_eq!(other.say(&format!("LPUSH {source} job")).await, "1");
            let mut got = [reader.next(ring).await, reader.next(ring).await];
            if got[0] != "job" {
                early.push((port, source));
                got.reverse();
            }
            assert_eq!(got, ["job", &format!("invalidate {target}")], "{port:?}");
            reader.session.close();
        }
        early
    })
}

/// Bytes take random times on each connection, so a feed may overtake a reply. A slow step would break a
/// feed, which rightly invalidates all keys.
fn options(seed: u64) -> Options {
    Options {
        is_exact: false,
        has_slow_steps: false,
        ..Options::draw(seed).about_ports()
    }
}

fn with(bug: Bug) -> Options {
    Options {
        planted: Planted::with(bug),
        ..options(0)
    }
}

#[test]
fn clients_hear_of_changes_at_nodes_routers_and_cluster_ports() {
    on_seeds(40, |seed| assert_eq!(play_all(options(seed)), Ok(())));
    let wrong = play_all(with(bugs::BORROWED_CHANGE_UNTOLD)).expect_err("the planted bug");
    assert!(
        wrong.starts_with("silence instead of invalidate"),
        "{wrong}"
    );
}

#[test]
fn a_woken_client_gets_its_reply_before_the_invalidation_of_its_own_write() {
    on_seeds(40, |seed| {
        assert_eq!(early_invalidations(options(seed)), []);
    });
    assert_ne!(early_invalidations(with(bugs::OWN_WRITE_TOLD_EARLY)), []);
}

#[test]
fn a_change_that_overtakes_the_reply_of_a_function_invalidates_its_undeclared_key() {
    let library = "#!lua name=l\nredis.register_function('get', function(_, args) \
        return redis.call('GET', args[1]) end)";
    on_seeds(20, |seed| {
        Ring::run(options(seed), async |ring| {
            let writer = ring.connect(3);
            let loaded = writer.query_with_args(&["FUNCTION", "LOAD", library]).await;
            assert_eq!(loaded.args(), "l");
            let mut reader = Reader::at(ring, Port::Router(0)).await;
            assert_eq!(reader.session.say("CLIENT TRACKING on").await, "OK");
            ring.sent_within(100).await;
            assert_eq!(reader.session.say("FCALL get 1 {b} {a}warm").await, "nil");
            // The function runs at node 1, and the change is reported by node 3.
            ring.stall_answers(1, 200);
            reader.session.tell(&["FCALL get 1 {b} {a}"]);
            ring.sent_within(100).await;
            assert_eq!(writer.say("SET {a} new").await, "OK");
            assert_eq!(reader.next(ring).await, "nil");
            assert_eq!(reader.next(ring).await, "invalidate {a}");
        });
    });
}
