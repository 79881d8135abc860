//! Commands that a node answers by itself, without the keyspace.

use kvorum_base::{Slot, UnixMillis};
use kvorum_clients::{Profile, command, handshake, listeners, slow, waiting};
use kvorum_kv::{NodeCommand, Spread};
use kvorum_resp::{Args, Outcome, Replies};

use super::connections::Client;
use super::face::{self, Facts};
use super::{config_command, info, links};
use crate::config::Member;
use crate::event::Door;
use crate::group::batch::ReplyTo;
use crate::group::waits::Wait;
use crate::manager::MANAGER;
use crate::node::Node;

/// Runs such a command. Gives what its reply was, if it has one already.
pub(crate) fn run(
    node: &mut Node,
    client: &mut Client,
    seq: u32,
    command: NodeCommand,
    args: Args<'_>,
) -> Option<Outcome> {
    use NodeCommand as Is;
    Some(match command {
        Is::Hello => hello(node, client, seq, args),
        Is::Auth => auth(node, client, seq, args),
        Is::Quit => {
            client.connection.close_after(seq);
            client.connection.reply(seq, |replies| replies.ok())
        }
        Is::Monitor => {
            node.shared.table.monitors.begin(client.profile.conn);
            client.connection.reply(seq, |replies| replies.ok())
        }
        Is::Reset => {
            node.shared.table.monitors.end(client.profile.conn);
            client.is_readonly = false;
            client.watches.forget();
            client.profile.listens = [0; 3];
            node.shared.table.listeners.leave(client.profile.conn);
            handshake::reset(client.parts(), seq, node.shared.config.password.as_deref())
        }
        Is::Readonly | Is::Readwrite => {
            client.is_readonly = command == Is::Readonly;
            client.connection.reply(seq, |replies| replies.ok())
        }
        Is::ClientReply => client_reply(client, seq, args),
        Is::ClientKill => client_kill(node, client, seq, args),
        Is::ClientPause => {
            let shared = &mut node.shared;
            (client.connection).reply(seq, |replies| shared.pause_clients(args, replies))
        }
        Is::ClientUnblock => client_unblock(node, client, seq, args),
        Is::ClientUnpause => {
            let shared = &mut node.shared;
            (client.connection).reply(seq, |replies| shared.unpause_clients(replies))
        }
        Is::Wait => return wait(node, client, seq, args),
        Is::Role => role(node, client, seq),
        Is::Slow(command) => {
            let figures = &mut node.shared.table.figures;
            (client.connection).reply(seq, |replies| slow::answer(figures, command, args, replies))
        }
        Is::Script(command) => {
            let table = &mut node.shared.table;
            table.tell_of_scripts(command, args);
            let scripts = &mut table.scripts;
            (client.connection).reply(seq, |replies| scripts.answer(command, args, replies))
        }
        Is::Link => links::link(client, seq, args),
        Is::ClusterSlots | Is::ClusterNodes => cluster_map(node, client, seq, command),
        Is::ClusterFailover => fail_over(node, client, seq, args),
        _ => {
            let Client {
                profile,
                connection,
                door,
                ..
            } = client;
            let from = (&mut *profile, *door);
            connection.reply(seq, |replies| answer(node, from, command, args, replies))
        }
    })
}

/// Commands that change nothing but perhaps what a connection says of itself.
pub(super) fn answer(
    node: &Node,
    (profile, door): (&mut Profile, Door),
    command: NodeCommand,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    use NodeCommand as Is;
    let (config, table) = (&node.shared.config, &node.shared.table);
    let now_tick = table.now_tick();
    match command {
        Is::Ping if profile.only_listens() => listeners::pong(args, replies),
        Is::Ping => ping(args, replies),
        Is::Listen(command) => table.listeners.answer(command, args, replies),
        Is::Select => command::select(profile, args, replies),
        Is::ClientId => replies.integer(profile.serial as i64),
        Is::ClientGetname => command::getname(profile, replies),
        Is::ClientSetname => command::setname(profile, args, replies),
        Is::ClientSetinfo => command::setinfo(profile, args, replies),
        Is::ClientInfo => replies.verbatim("txt", &format!("{}\n", profile.line(now_tick))),
        Is::ClientList => command::list(table.profiles_with(profile), now_tick, args, replies),
        Is::ClientNoEvict | Is::ClientNoTouch => command::on_or_off(args, replies),
        Is::Info => tell_info(node, door, args, replies),
        Is::ConfigGet => config_command::get(config, args, replies),
        Is::ConfigSet => config_command::set(config, args, replies),
        // Counters only grow, so that rates can be computed from them.
        Is::ConfigResetstat | Is::Unwatch => replies.ok(),
        Is::Time => time(node, replies),
        Is::Lastsave => replies.integer((node.status().last_snapshot_ms / 1000) as i64),
        Is::MemoryStats => info::memory_stats(&node.status(), replies),
        Is::ViewRead => node.read_view(args, replies),
        Is::ClusterShards
        | Is::ClusterInfo
        | Is::ClusterMyid
        | Is::ClusterMyshardid
        | Is::ClusterKeyslot
        | Is::ClusterCountkeysinslot
        | Is::ClusterGetkeysinslot
        | Is::ClusterReplicas
        | Is::ClusterLinks => cluster(node, door, command, args, replies),
        Is::Hello
        | Is::Auth
        | Is::Quit
        | Is::Reset
        | Is::Readonly
        | Is::Readwrite
        | Is::ClientReply
        | Is::ClientKill
        | Is::ClientPause
        | Is::ClientUnblock
        | Is::ClientUnpause
        | Is::Wait
        | Is::Role
        | Is::Monitor
        | Is::ClusterSlots
        | Is::ClusterNodes
        | Is::ClusterFailover
        | Is::Link
        | Is::Await
        | Is::Multi
        | Is::Exec
        | Is::Discard
        | Is::Watch
        | Is::Script(_)
        | Is::Slow(_) => unreachable!("{command:?} is run with its client"),
    }
}

fn tell_info(node: &Node, door: Door, args: Args<'_>, replies: &mut Replies<'_>) {
    let wanted: Vec<String> = (args.iter().skip(1))
        .map(|section| String::from_utf8_lossy(section).to_ascii_lowercase())
        .collect();
    let primary = followed(node, door);
    let members = &node.shared.config.members;
    let text = info::info(&node.status(), members, primary, &wanted);
    replies.verbatim("txt", &text);
}

fn ping(args: Args<'_>, replies: &mut Replies<'_>) {
    match args.len() {
        1 => replies.simple("PONG"),
        2 => replies.bulk(args.get(1)),
        _ => replies.error("ERR wrong number of arguments for 'ping' command"),
    }
}

fn auth(node: &Node, client: &mut Client, seq: u32, args: Args<'_>) -> Outcome {
    let result = handshake::auth(node.shared.config.password.as_deref(), args);
    if result.is_ok() {
        client.connection.set_authenticated(true);
    }
    client.connection.reply(seq, |replies| match result {
        Ok(()) => replies.ok(),
        Err(text) => replies.error(text),
    })
}

fn hello(node: &Node, client: &mut Client, seq: u32, args: Args<'_>) -> Outcome {
    let password = node.shared.config.password.as_deref();
    let role = match client.door {
        Door::Primary => "master",
        Door::Replica => "replica",
    };
    let result = handshake::hello(client.parts(), seq, password, ("cluster", role), args);
    match result {
        Ok(outcome) => outcome,
        Err(text) => (client.connection).reply(seq, |replies| replies.error_bytes(&text)),
    }
}

/// What CLIENT REPLY does takes effect with its own reply.
fn client_reply(client: &mut Client, seq: u32, args: Args<'_>) -> Outcome {
    match command::reply_mode(args) {
        Some(mode) => {
            client.connection.set_reply_mode(seq, mode);
            client.connection.reply(seq, |replies| replies.ok())
        }
        None => (client.connection).reply(seq, |replies| replies.error("ERR syntax error")),
    }
}

fn client_kill(node: &mut Node, client: &mut Client, seq: u32, args: Args<'_>) -> Outcome {
    let mut killed = Vec::new();
    let Client {
        profile,
        connection,
        ..
    } = client;
    let table = &mut node.shared.table;
    let outcome = connection.reply(seq, |replies| {
        killed = command::kill(profile.conn, table.profiles_with(profile), args, replies);
    });
    for conn in killed {
        if conn == profile.conn {
            connection.close_when_answered();
        } else {
            table.kill(conn);
        }
    }
    outcome
}

fn client_unblock(node: &mut Node, client: &mut Client, seq: u32, args: Args<'_>) -> Outcome {
    let table = &mut node.shared.table;
    let unblocked = waiting::unblock(args).map(|(id, end)| {
        let conn = table.conn_of(id);
        conn.is_some_and(|conn| table.unblock(conn, end))
    });
    client.connection.reply(seq, |replies| match unblocked {
        Ok(unblocked) => replies.integer(i64::from(unblocked)),
        Err(text) => replies.error_bytes(&text),
    })
}

/// Seconds and microseconds: the wall clock of this node, for people; nothing is decided by it.
impl Node {
    /// What the wall clock shows here.
    pub(super) fn own_clock(&self) -> UnixMillis {
        let (clocks, own) = (&self.shared.clocks, self.shared.config.node);
        clocks.of(own, self.shared.now_tick).unwrap_or_default()
    }
}

fn time(node: &Node, replies: &mut Replies<'_>) {
    let now = node.own_clock();
    replies.array(2);
    replies.bulk((now.get() / 1000).to_string().as_bytes());
    replies.bulk((now.get() % 1000 * 1000).to_string().as_bytes());
}

/// At the port for replicas: the primary of the first shard that is followed here, and how far it is applied.
fn followed(node: &Node, door: Door) -> Option<(&Member, u64)> {
    let config = &node.shared.config;
    let mut shards = node.shards().filter(|_| door == Door::Replica);
    let group = shards.find(|group| group.follows(config.node))?;
    let applied = group.state.as_ref()?.applied.get();
    Some((config.members.get(&group.primary()?)?, applied))
}

/// ROLE: a node is announced as a primary, with the followers of what it leads; at the port for replicas as
/// a replica.
fn role(node: &Node, client: &mut Client, seq: u32) -> Outcome {
    if let Some((primary, applied)) = followed(node, client.door) {
        return client.connection.reply(seq, |replies| {
            replies.array(5);
            replies.bulk(b"slave");
            replies.bulk(primary.host.as_bytes());
            replies.integer(i64::from(primary.port));
            replies.bulk(b"connected");
            replies.integer(i64::try_from(applied).unwrap_or(i64::MAX));
        });
    }
    let led = node
        .shards()
        .find(|group| group.leading())
        .map(|group| group.status());
    let members = &node.shared.config.members;
    client.connection.reply(seq, |replies| {
        let followers = led.as_ref().map_or(&[][..], |group| &group.followers);
        let applied = led.as_ref().map_or(0, |group| group.applied);
        replies.array(3);
        replies.bulk(b"master");
        replies.integer(i64::try_from(applied).unwrap_or(i64::MAX));
        replies.array(followers.len());
        for follower in followers {
            let member = members.get(&follower.node);
            replies.array(3);
            replies.bulk(member.map_or(&b""[..], |member| member.host.as_bytes()));
            replies.bulk(
                member
                    .map_or(0, |member| member.port)
                    .to_string()
                    .as_bytes(),
            );
            replies.bulk(follower.matched.to_string().as_bytes());
        }
    })
}

/// WAIT: how many replicas, this one not counted, have the connection's writes on their disks.
fn wait(node: &mut Node, client: &mut Client, seq: u32, args: Args<'_>) -> Option<Outcome> {
    let (wanted, timeout_ms) = match kvorum_kv::wait_numbers(args) {
        Ok(numbers) => numbers,
        Err(text) => return Some((client.connection).reply(seq, |replies| replies.error(text))),
    };
    let ticks = timeout_ms.div_ceil(node.shared.config.tick_ms);
    let now_tick = node.shared.now_tick;
    let until_tick = (timeout_ms > 0).then(|| now_tick + ticks);
    let mut led: Vec<_> = (node.groups.iter_mut())
        .filter(|group| group.leading() && group.id != MANAGER)
        .map(|group| (client.last_write(group.id), group))
        .collect();
    // Those that it wrote to; one that it did not write to says how many follow it.
    led.sort_by_key(|(after, _)| std::cmp::Reverse(*after));
    let wrote = led.iter().filter(|(after, _)| *after > 0).count();
    led.truncate(wrote.max(1));
    if led.is_empty() {
        return Some(client.connection.reply(seq, |replies| replies.integer(0)));
    }
    let reply_to = ReplyTo {
        conn: client.profile.conn,
        seq,
        stamp: client.stamp,
        slot: Slot::default(),
        is_read: true,
        is_part: led.len() > 1,
    };
    if reply_to.is_part {
        let gathers = &mut node.shared.table.gathers;
        gathers.begin(reply_to, Spread::Least, true, led.len());
    }
    for (after, group) in led {
        group.waits.push(Wait {
            reply_to,
            after,
            wanted,
            until_tick,
        });
    }
    None
}

fn cluster(
    node: &Node,
    door: Door,
    command: NodeCommand,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let shards = node.shard_facts();
    let keyspace = |slot| node.keyspace_of(slot);
    let facts = Facts {
        config: &node.shared.config,
        shards: &shards,
        failed: node.failed_nodes(),
        door,
        keyspace: &keyspace,
    };
    face::cluster(&facts, command, args, replies);
}

/// CLUSTER SLOTS and CLUSTER NODES.
fn cluster_map(node: &mut Node, client: &mut Client, seq: u32, command: NodeCommand) -> Outcome {
    let shards = node.shard_facts();
    let mut faces = std::mem::take(&mut node.shared.faces);
    let facts = Facts {
        config: &node.shared.config,
        shards: &shards,
        failed: node.failed_nodes(),
        door: client.door,
        keyspace: &|slot| node.keyspace_of(slot),
    };
    let version = client.connection.version(seq);
    let reply = faces.reply(&facts, command, version);
    let outcome = (client.connection).reply(seq, |replies| replies.encoded(reply));
    node.shared.faces = faces;
    outcome
}

/// CLUSTER FAILOVER, at the port for replicas: the primaries of the shards that are followed here are asked
/// to hand over to this node. As in Redis, OK says that it was begun.
fn fail_over(node: &mut Node, client: &mut Client, seq: u32, args: Args<'_>) -> Outcome {
    let asked = may_fail_over(client.door, args).and_then(|()| {
        let (own, shared) = (node.shared.config.node, &mut node.shared);
        let shards = node.groups.iter_mut().filter(|group| group.id != MANAGER);
        let followed = shards.filter(|group| group.follows(own));
        let asked = followed.map(|group| group.ask_to_lead(shared)).count();
        match asked {
            0 => Err("ERR I'm a replica but my master is unknown to me"),
            _ => Ok(()),
        }
    });
    client.connection.reply(seq, |replies| match asked {
        Ok(()) => replies.ok(),
        Err(text) => replies.error(text),
    })
}

fn may_fail_over(door: Door, args: Args<'_>) -> Result<(), &'static str> {
    let has_option = |name: &[u8]| args.len() == 3 && args.get(2).eq_ignore_ascii_case(name);
    if has_option(b"force") || has_option(b"takeover") {
        return Err(
            "ERR FORCE and TAKEOVER are not supported: a majority of a shard whose primary is gone elects \
             another by itself, and without a majority acknowledged writes would be lost",
        );
    }
    match (args.len(), door) {
        (3.., _) => Err("ERR syntax error"),
        (_, Door::Primary) => Err("ERR You should send CLUSTER FAILOVER to a replica"),
        (_, Door::Replica) => Ok(()),
    }
}
