//! Programs that send each other messages (PUBLISH and SUBSCRIBE), over nodes and routers.

use crate::requests::one_view::{cluster, say};
use crate::requests::scripting::at_routers_and_at_nodes;
use crate::support::process::{TIMEOUT, TempDir};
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
