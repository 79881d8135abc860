//! Programs that send each other messages (PUBLISH and SUBSCRIBE), over nodes and routers.

use crate::clients::tracking::shown;
use crate::requests::one_view::{cluster, say};
use crate::requests::scripting::at_routers_and_at_nodes;
use crate::support::process::{TIMEOUT, TempDir, wait_for};
use crate::support::resp::{Client, Reply, bulk};

#[test]
fn a_message_right_behind_a_confirmed_subscription_arrives() {
    let dir = TempDir::new();
    let (nodes, _routers, ports) = cluster(&dir);
    let connect = |port: u16| Client::connect_with_timeout(port, TIMEOUT).expect("connected");
    let race = |at: u16, publisher: &mut Client, channel: &str| {
        let mut subscriber = connect(at);
        say(&mut subscriber, &format!("SUBSCRIBE {channel}"));
        say(publisher, &format!("PUBLISH {channel} x"));
        let message = Reply::List(["message", channel, "x"].map(bulk).into());
        assert_eq!(subscriber.reply().expect("a message"), message);
    };
    for from in &ports {
        let mut publisher = connect(*from);
        for at in &ports {
            race(*at, &mut publisher, &format!("{from}-{at}"));
        }
    }
    // A frozen node acknowledges nothing.
    nodes[2].signal("-STOP");
    race(
        nodes[0].redis_port(),
        &mut connect(nodes[1].redis_port()),
        "frozen",
    );
    nodes[2].signal("-CONT");
}

#[test]
#[ignore = "needs Python"]
fn redis_py_hears_at_any_node_and_router_what_is_published_at_another() {
    at_routers_and_at_nodes("redis_py_listening.py", 1);
}

/// Returns a subscriber's messages up to the one on the channel `end`.
fn heard_until_end(subscriber: &mut Client) -> Vec<String> {
    let replies = std::iter::repeat_with(|| shown(subscriber.reply().expect("a message")));
    replies
        .take_while(|text| !text.ends_with("end x"))
        .collect()
}

#[test]
fn keyspace_events_follow_the_setting_and_the_permissions_for_keys() {
    let dir = TempDir::new();
    let (_nodes, _routers, ports) = cluster(&dir);
    let connect = |port: &u16| Client::connect_with_timeout(*port, TIMEOUT).expect("connected");
    let mut admin = connect(&ports[0]);
    say(
        &mut admin,
        "ACL SETUSER shop on >pw ~{k}shop:* %W~{k}log &* +@all",
    );
    let mut subscribers = Vec::from_iter(ports.iter().map(connect));
    for subscriber in &mut subscribers {
        wait_for("the user", || {
            (shown(say(subscriber, "AUTH shop pw")) == "OK").then_some(())
        });
        say(subscriber, "PSUBSCRIBE __key*");
        say(subscriber, "SUBSCRIBE end");
    }
    let of_key = "pmessage __key* __keyspace@0__:{k}shop:1 set";
    let of_event = "pmessage __key* __keyevent@0__:set {k}shop:1";
    for (setting, expected) in [
        (None, &[][..]),
        (Some("AKE"), &[of_key, of_event]),
        (Some("$E"), &[of_event]),
        (Some("gKE"), &[]),
        (Some(""), &[]),
    ] {
        if let Some(value) = setting {
            let set = ["CONFIG", "SET", "notify-keyspace-events", value];
            admin.query(&set).expect("a reply");
        }
        let value = Reply::List(
            ["notify-keyspace-events", setting.unwrap_or("")]
                .map(bulk)
                .into(),
        );
        for port in &ports {
            wait_for("the setting", || {
                (say(&mut connect(port), "CONFIG GET notify*") == value).then_some(())
            });
        }
        say(&mut admin, "MSET {k}secret 1 {k}shop:1 1 {k}log 1");
        // The same primary publishes this, and so behind the events.
        say(&mut admin, "EVAL redis.call('publish','end','x') 1 {k}");
        for subscriber in &mut subscribers {
            assert_eq!(heard_until_end(subscriber), expected, "{setting:?}");
        }
    }
}
