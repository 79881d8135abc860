//! Every one-Redis port counts the listeners and the replicas of the whole cluster, at the first request.

use kvorum_base::Planted;
use kvorum_sim::cluster::host::End;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::scale::{Port, Ring, Session};
use kvorum_sim::{bugs, on_seeds};

/// `Err` is the first wrong answer.
async fn all_answer(
    ring: &Ring,
    ports: &[Port],
    lines: &str,
    expected: &str,
) -> Result<(), String> {
    for port in ports {
        let (client, mut answers) = (ring.connect_at(*port), Vec::new());
        for line in lines.split("; ") {
            answers.push(client.say(line).await);
        }
        if answers.join("; ") != expected {
            return Err(format!("{lines} at {port:?}: {answers:?}"));
        }
        client.close();
    }
    Ok(())
}

async fn listener(ring: &Ring, port: Port, line: &str) -> Session {
    let session = ring.connect_at(port);
    assert!(session.say(line).await.ends_with(" 1"), "{line}");
    session
}

async fn count_listeners(ring: &Ring) -> Result<(), String> {
    let (ports, mut listeners) = (ring.ports(), Vec::new());
    // A confirmed subscription counts at once.
    for port in &ports {
        listeners.push(listener(ring, *port, "SUBSCRIBE first").await);
        let count = listeners.len().to_string();
        all_answer(ring, &[Port::Redis(1)], "PUBLISH first x", &count).await?;
    }
    listeners.drain(..).for_each(|listener| listener.close());
    for port in ports.iter().chain(&ports) {
        listeners.push(listener(ring, *port, "SUBSCRIBE news").await);
    }
    let _others = [
        listener(ring, ports[0], "PSUBSCRIBE n*").await,
        listener(ring, ports[2], "PSUBSCRIBE n*").await,
        listener(ring, ports[1], "SSUBSCRIBE news").await,
        listener(ring, ports[3], "SUBSCRIBE sport").await,
    ];
    all_answer(ring, &ports, "PUBSUB NUMSUB news none", "news 10 none 0").await?;
    all_answer(ring, &ports, "PUBSUB NUMPAT", "1").await?;
    all_answer(ring, &ports, "PUBSUB CHANNELS", "news sport").await?;
    all_answer(ring, &ports, "PUBSUB SHARDCHANNELS n*", "news").await?;
    all_answer(ring, &ports, "SPUBLISH news x", "1").await?;

    // UNSUBSCRIBE does not wait for the other nodes.
    listeners[0].say("UNSUBSCRIBE").await;
    ring.sent_within(50).await;
    all_answer(ring, &ports, "PUBLISH news x", "11").await?;
    assert_eq!(listeners[5].received().await[0].args(), "message news x");
    all_answer(
        ring,
        &ports,
        "EVAL return(redis.call('publish','news','x')) 0",
        "11",
    )
    .await?;
    all_answer(ring, &[Port::Cluster(2)], "PUBLISH news x", "2").await?;
    let transaction = "MULTI; PUBLISH news x; PUBSUB NUMPAT; EXEC";
    all_answer(ring, &ports, transaction, "OK; QUEUED; QUEUED; 11 1").await?;

    listeners.drain(5..).for_each(|listener| listener.close());
    ring.host(3).end(End::Killed);
    ring.sent_within(5_000).await;
    all_answer(ring, &ports[..4], "PUBLISH news x", "5").await?;
    ring.host(3).start();
    ring.sent_within(5_000).await;
    all_answer(ring, &ports, "PUBLISH news x", "5").await
}

fn options(seed: u64) -> Options {
    Options::draw(seed).about_ports()
}

#[test]
fn listeners_are_counted_wherever_they_are() {
    on_seeds(10, |seed| {
        assert_eq!(Ring::run(options(seed), count_listeners), Ok(()));
    });
    let planted = Planted::with(bugs::SUBSCRIBE_CONFIRMED_EARLY);
    let wrong = Ring::run(
        Options {
            planted,
            ..options(0)
        },
        count_listeners,
    );
    assert!(
        wrong
            .as_ref()
            .is_err_and(|text| text.starts_with("PUBLISH first")),
        "{wrong:?}"
    );
}

#[test]
fn wait_ends_at_its_timeout_with_the_disks_that_have_the_writes() {
    on_seeds(10, |seed| {
        let answers = Ring::run(options(seed), async |ring| {
            let (ports, lines) = (ring.ports(), "MSET a 1 b 1 c 1; WAIT 2 100");
            all_answer(ring, &ports, lines, "OK; 2").await?;
            ring.host(3).end(End::Killed);
            ring.sent_within(3_000).await;
            all_answer(ring, &ports[..4], lines, "OK; 1").await
        });
        assert_eq!(answers, Ok(()));
    });
}
