//! Subscribers that do not read, at processes whose memory the kernel limits.

use std::assert_matches;

use super::sweep::Limited;
use crate::support::process::{TIMEOUT, wait_for};
use crate::support::resp::{Client, Reply, bulk, request};

fn subscribe(port: u16) -> Client {
    let mut client = Client::connect_with_timeout(port, TIMEOUT).unwrap();
    client.query(&["SUBSCRIBE", "news"]).unwrap();
    client
}

fn publish(port: u16, texts: &[String]) {
    let mut client = Client::connect_with_timeout(port, TIMEOUT).unwrap();
    for chunk in texts.chunks(100) {
        let requests = chunk
            .iter()
            .flat_map(|text| request(&["PUBLISH", "news", text]));
        client.send_bytes(&Vec::from_iter(requests)).unwrap();
        for _ in chunk {
            assert_matches!(client.reply().unwrap(), Reply::Integer(_));
        }
    }
}

#[test]
#[ignore = "needs root, to make control groups"]
fn two_hundred_subscribers_share_the_messages_that_they_have_not_read() {
    let mut cluster = Limited::start(512, 512);
    let port = cluster.nodes[0].redis_port();
    let mut subscribers = [port, cluster.router.port].map(|port| [port; 200].map(subscribe));
    let texts = Vec::from_iter((0..10_000).map(|number| format!("{number:01000}")));
    publish(port, &texts);
    for [first, ..] in &mut subscribers {
        for text in &texts {
            let expected = Reply::List(vec![bulk("message"), bulk("news"), bulk(text)]);
            assert_eq!(first.reply().unwrap(), expected);
        }
    }
    cluster.assert_alive("subscribers");
}

#[test]
#[ignore = "needs root, to make control groups"]
fn subscribers_are_closed_when_their_unread_messages_fill_the_memory() {
    let mut cluster = Limited::start(256, 256);
    let port = cluster.nodes[0].redis_port();
    let _subscribers = [port; 100].map(subscribe);
    let texts = vec!["short".repeat(11); 10_000];
    let mut client = Client::connect(port).unwrap();
    wait_for("closed subscribers", || {
        publish(port, &texts);
        let counts = client.query(&["PUBSUB", "NUMSUB", "news"]).unwrap();
        (counts != Reply::List(vec![bulk("news"), Reply::Integer(100)])).then_some(())
    });
    cluster.assert_alive("subscribers");
}

#[test]
#[ignore = "needs root, to make control groups"]
fn long_messages_count_although_they_are_not_copied() {
    let mut cluster = Limited::start(256, 256);
    let port = cluster.nodes[0].redis_port();
    let mut client = Client::connect_with_timeout(port, TIMEOUT).unwrap();
    let (mut subscribers, text) = (Vec::new(), "t".repeat(500_000));
    for channel in (0..14).map(|number| number.to_string()) {
        let mut subscriber = Client::connect(port).unwrap();
        subscriber.query(&["SUBSCRIBE", &channel]).unwrap();
        subscribers.push(subscriber);
        // That stays below the limit of one subscriber.
        for _ in 0..60 {
            let reply = client.query(&["PUBLISH", &channel, &text]).unwrap();
            assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
        }
    }
    cluster.assert_alive("long messages");
}

#[test]
#[ignore = "needs root, to make control groups"]
fn one_client_has_200000_subscriptions_and_no_more_than_its_share_of_memory() {
    let mut cluster = Limited::start(512, 512);
    let port = cluster.nodes[0].redis_port();
    let mut publisher = Client::connect(cluster.nodes[1].redis_port()).unwrap();
    for port in [port, cluster.router.port] {
        let mut client = Client::connect_with_timeout(port, TIMEOUT).unwrap();
        let mut subscribed = 0;
        let refusal = 'subscribing: loop {
            let numbers = subscribed..subscribed + 10_000;
            let channels = Vec::from_iter(numbers.map(|number| format!("{port}:user:{number}")));
            let mut arguments = vec!["SUBSCRIBE"];
            arguments.extend(channels.iter().map(String::as_str));
            client.send_bytes(&request(&arguments)).unwrap();
            for _ in &channels {
                match client.reply().unwrap() {
                    Reply::Error(text) => break 'subscribing text,
                    _ => subscribed += 1,
                }
            }
        };
        assert!((200_000..400_000).contains(&subscribed), "{subscribed}");
        assert!(refusal.contains("at most 33554432 bytes"), "{refusal}");
        let channel = format!("{port}:user:199999");
        publisher.query(&["PUBLISH", &channel, "hello"]).unwrap();
        let expected = Reply::List(vec![bulk("message"), bulk(&channel), bulk("hello")]);
        assert_eq!(client.reply().unwrap(), expected);
    }
    cluster.assert_alive("subscriptions");
}
