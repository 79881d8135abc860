//! Logs and links carry the text of a script once.

use kvorum_sim::cluster::host::End;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Port, Ring, Session};

use crate::scenes::{ask, counted};

const TEXT_BYTES: u64 = 50_000;

/// Its log takes long scripts.
fn options(nodes: usize) -> Options {
    Options {
        segment_bytes: 1 << 20,
        log_bytes_target: 8 << 20,
        ..crate::scenes::options(nodes)
    }
}

/// A script of one word that counts its last key up.
fn script(number: u64) -> String {
    format!(
        "return(redis.call('INCR',KEYS[#KEYS]))--{number:0>0$}",
        TEXT_BYTES as usize
    )
}

/// The bytes that the nodes have logged, and those that they have read from clients and links.
async fn bytes(ring: &Ring) -> [u64; 2] {
    ring.sent_within(300).await;
    [
        counted(ring, |of| of.log_bytes),
        counted(ring, |of| of.input_bytes),
    ]
}

/// Calls a script six times: alone, over shards, in a pipeline, in a transaction and in a session.
async fn call_each_way(client: &Session, hash: &str, once: &str) -> String {
    let call = format!("EVALSHA {hash} 1 c");
    for lines in [
        call.clone(),
        format!("EVALSHA {hash} 3 a b c"),
        format!("{call}; SET a 1; {call}"),
        format!("MULTI; SET b 1; {call}; EXEC; SET a 1"),
    ] {
        ask(client, &lines).await;
    }
    ask(client, &format!("{once} {call}")).await
}

#[test]
fn a_known_script_is_neither_logged_nor_sent_again() {
    for nodes in [3, 9] {
        Ring::run(options(nodes), async |ring| {
            let admin = ring.connect(1);
            let hash = ask(&admin, &format!("SCRIPT LOAD {}", script(0))).await;
            let (session, mut calls) = (ask(&admin, "KVORUM.SESSION").await, 0);
            ask(&admin, "ACL SETUSER worker on >secret ~[abc] +@all").await;
            for port in [Port::Redis(1), Port::Router(0), Port::Router(1)] {
                let (client, mut before) = (ring.connect_at(port), [0; 2]);
                for round in 0..12 {
                    match round {
                        8 => before = bytes(ring).await,
                        // Rights travel in front of the text.
                        10 => assert_eq!(ask(&client, "AUTH worker secret").await, "OK"),
                        _ => {}
                    }
                    calls += 6;
                    let once = format!("KVORUM.ONCE {session} {calls}");
                    assert_eq!(
                        call_each_way(&client, &hash, &once).await,
                        calls.to_string()
                    );
                }
                // With the text, one way alone would take 12 times its size in the logs, and 4 on a link.
                let [logged, read] = bytes(ring).await;
                let (logged, read) = (logged - before[0], read - before[1]);
                assert!(logged < 12 * TEXT_BYTES, "{logged} at {port:?} of {nodes}");
                assert!(read < 4 * TEXT_BYTES, "{read} at {port:?} of {nodes}");
            }
        });
    }
}

#[test]
fn forgotten_texts_failovers_and_restarts_give_no_error() {
    Ring::run(options(3), async |ring| {
        let (client, mut count) = (ring.connect_router(), 0);
        for node in [2, 3, 1, 2] {
            // More than a table holds, and one that comes again and again.
            for first in (1..25).step_by(5) {
                let numbers = (first..first + 5).chain([0]);
                let lines = Vec::from_iter(numbers.map(|one| format!("EVAL {} 1 c", script(one))));
                let replies = client
                    .ask(&Vec::from_iter(lines.iter().map(String::as_str)))
                    .await;
                assert_eq!(
                    replies,
                    Vec::from_iter((1..=6).map(|one| Reply::Int(count + one)))
                );
                count += 6;
            }
            ring.host(node).end(End::Killed);
            ring.sent_within(1_000).await;
            ring.host(node).start();
            ring.sent_within(3_000).await;
        }
        assert!(counted(ring, |of| of.snapshots_stored) > 0);
    });
}
