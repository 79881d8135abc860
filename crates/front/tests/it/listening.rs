//! Clients that listen behind a router, and what they are told while nodes come and go.

use kvorum_base::ConnId;
use kvorum_front::Event;

use crate::scenes::{args_from, ask, bulk, ok, run_until};
use crate::world::{Reply, World};

/// What a listener is told: words, and a number at the end of some.
fn told(text: &str) -> Reply {
    let part = |word: &str| match word.parse() {
        Ok(number) => Reply::Integer(number),
        Err(_) => bulk(word),
    };
    Reply::Array(text.split(' ').map(part).collect())
}

/// Begins to listen and waits until it is said so.
fn listen(world: &mut World, conn: ConnId, text: &str) {
    let reply = ask(world, conn, text);
    assert!(matches!(reply, Reply::Array(_)), "{reply:?}");
}

/// Runs the world until a client has been told this last.
fn run_until_told(world: &mut World, conn: ConnId, text: &str) {
    let last = told(text);
    run_until(world, |world| world.replies(conn).last() == Some(&last));
}

fn who_listens_is_told_by_name_and_by_pattern() {
    let mut world = World::new(1, 3, 3);
    let (listener, other) = (world.open(0), world.open(1));
    world.send(listener, &[args_from("SUBSCRIBE news more")]);
    run_until(&mut world, |world| world.replies(listener).len() == 2);
    let subscribed = [told("subscribe news 1"), told("subscribe more 2")];
    assert_eq!(world.replies(listener), subscribed);
    assert_eq!(
        ask(&mut world, listener, "PSUBSCRIBE n*"),
        told("psubscribe n* 3")
    );
    assert_eq!(
        ask(&mut world, other, "PUBLISH news hello"),
        Reply::Integer(2)
    );
    run_until(&mut world, |world| world.replies(listener).len() == 5);
    let both = [told("message news hello"), told("pmessage n* news hello")];
    assert_eq!(world.replies(listener)[3..], both);
    // In version 2 it could not tell other replies from messages.
    let Reply::Error(text) = ask(&mut world, listener, "GET news") else {
        panic!("a listener in version 2 reads");
    };
    assert!(text.starts_with("ERR Can't execute 'get'"), "{text}");
    assert_eq!(world.front.status().listened, [2, 1, 0]);
}

fn a_message_does_not_overtake_what_its_client_wrote() {
    let mut world = World::new(2, 2, 2);
    let (listener, other) = (world.open(0), world.open(1));
    listen(&mut world, listener, "SUBSCRIBE changed");
    let slot = |key: &str| kvorum_base::slot::slot_of(key.as_bytes()).get();
    let owner = |slot: u16| world.cluster.truth.owner[usize::from(slot)];
    let (channel, key) = (owner(slot("changed")), owner(slot("k")));
    assert_ne!(channel, key, "they are at different nodes");
    // The node of the key has not taken the write yet, and the other one would take the message.
    world
        .cluster
        .begin_move(kvorum_base::SlotSet::of_runs([(slot("k"), slot("k"))]), key);
    world.send(
        other,
        &[args_from("SET k v"), args_from("PUBLISH changed k")],
    );
    for _ in 0..50 {
        (0..20).for_each(|_| world.network());
        world.step(Event::Tick);
    }
    assert_eq!(world.replies(listener).len(), 1);
    world.cluster.end_move(false);
    run_until_told(&mut world, listener, "message changed k");
    assert_eq!(world.cluster.final_value("k"), Some(b"v".to_vec()));
    run_until(&mut world, |world| world.replies(other).len() == 2);
    assert_eq!(world.replies(other), [ok(), Reply::Integer(1)]);
}

fn a_message_of_a_transaction_comes_when_that_has_happened() {
    let mut world = World::new(3, 2, 2);
    let (listener, other) = (world.open(0), world.open(1));
    listen(&mut world, listener, "SUBSCRIBE changed");
    for (watched, is_changed) in [("k", false), ("k", true)] {
        assert_eq!(ask(&mut world, other, &format!("WATCH {watched}")), ok());
        if is_changed {
            let third = world.open(2);
            assert_eq!(ask(&mut world, third, "SET k x"), ok());
        }
        let before = world.replies(other).len();
        let transaction = ["MULTI", "SET k v", "PUBLISH changed k", "EXEC"];
        world.send(other, &transaction.map(args_from));
        run_until(&mut world, |world| world.replies(other).len() == before + 4);
        let expected = if is_changed {
            Reply::Bulk(None)
        } else {
            Reply::Array(vec![ok(), Reply::Integer(1)])
        };
        assert_eq!(world.replies(other)[before + 3], expected);
        run_until_told(&mut world, listener, "message changed k");
    }
    assert_eq!(
        ask(&mut world, other, "PUBLISH changed last"),
        Reply::Integer(1)
    );
    run_until_told(&mut world, listener, "message changed last");
    // That of the transaction that was not run is not among them.
    assert_eq!(world.replies(listener).len(), 3);
}

/// A subscriber is closed if the router's link breaks or falls silent. The next one is served.
fn another_node_is_listened_to_when_one_is_gone() {
    let mut world = World::new(4, 3, 1);
    let other = world.open(0);
    for round in 0..2 {
        let listener = world.open(1 + round);
        listen(&mut world, listener, "SUBSCRIBE news");
        ask(&mut world, other, &format!("PUBLISH news round-{round}"));
        run_until_told(&mut world, listener, &format!("message news round-{round}"));
        match round {
            0 => (0..3).for_each(|node| world.break_links(Some(node))),
            _ => world.silent.fill(true),
        }
        run_until(&mut world, |world| world.is_closed(listener));
    }
}

fn without_a_node_nobody_is_told_that_it_listens() {
    let mut world = World::new(5, 2, 1);
    world.down.fill(true);
    let listener = world.open(0);
    let Reply::Error(text) = ask(&mut world, listener, "SUBSCRIBE news") else {
        panic!("it listens to nobody");
    };
    assert!(text.starts_with("CLUSTERDOWN no node"), "{text}");
    assert_eq!(world.front.status().listened, [0; 3]);
    world.down.fill(false);
    listen(&mut world, listener, "SUBSCRIBE news");
}

fn who_ends_leaves_nothing_behind() {
    let mut world = World::new(6, 2, 1);
    let (first, second) = (world.open(0), world.open(1));
    listen(&mut world, first, "SUBSCRIBE news");
    listen(&mut world, second, "SUBSCRIBE news");
    listen(&mut world, second, "PSUBSCRIBE n*");
    assert_eq!(
        ask(&mut world, first, "UNSUBSCRIBE news"),
        told("unsubscribe news 0")
    );
    // The other one still listens to it. The node counts the first until the router's news has arrived.
    run_until(&mut world, |world| {
        let publish: kvorum_resp::ArgsBuf = ["PUBLISH", "news", "x"].iter().collect();
        world.own.is_some() || world.cluster.listeners.reached(publish.as_args()) == 2
    });
    assert_eq!(ask(&mut world, first, "PUBLISH news x"), Reply::Integer(2));
    run_until_told(&mut world, second, "pmessage n* news x");
    world.step(Event::Closed { conn: second });
    run_until(&mut world, |world| world.cluster.listeners.is_empty());
    listen(&mut world, first, "SSUBSCRIBE news");
    assert_eq!(world.front.status().listened, [0, 0, 1]);
    assert_eq!(
        ask(&mut world, first, "RESET"),
        Reply::Simple("RESET".to_owned())
    );
    run_until(&mut world, |world| world.cluster.listeners.is_empty());
    assert_eq!(world.front.status().listened, [0; 3]);
}

in_each_setup! {
    who_listens_is_told_by_name_and_by_pattern,
    a_message_does_not_overtake_what_its_client_wrote,
    a_message_of_a_transaction_comes_when_that_has_happened,
    who_ends_leaves_nothing_behind,
}

// A node hears its peers, and listens over no link.
in_each_setup! {
    routers:
    another_node_is_listened_to_when_one_is_gone,
    without_a_node_nobody_is_told_that_it_listens,
}
