//! Requests whose commands go to remote keys answer as one keyspace does, in few rounds.

use kvorum_base::{GroupId, Planted, Prng, Term, UnixMillis};
use kvorum_kv::loans::{LoanId, Name, RemoteTrial, Wants};
use kvorum_kv::{Command, Keyspace, LEVEL_MAX, Pace, Reach, TakenBack, Terms, run_trial};
use kvorum_resp::Replies;

use crate::bursts;
use crate::documents::{PATH_WRITES, large_document};
use crate::loans::{Cluster, SINCE, draw_command, encoded, script, step, transaction};
use crate::support::{keyspace_of_level, run, seeds, view_and_load};

const TERMS: Terms = Terms {
    reach: Some(Reach::Cluster),
    pace: Some(Pace::Long),
    is_awaited: true,
};

/// A request at shard 0, which has the key `b`. All keys of other shards are remote unless they must travel.
struct Request {
    command: Vec<u8>,
    trial: RemoteTrial,
    travelling: Wants,
    /// Each run is compared with one at a replica where nobody waits.
    has_follower: bool,
}

impl Request {
    fn new(command: Vec<u8>) -> Self {
        let mut request = Self {
            command,
            trial: RemoteTrial::default(),
            travelling: Wants::default(),
            has_follower: false,
        };
        request.learn(Command::decode(&request.command).wants());
        request
    }

    fn learn(&mut self, wants: Wants) {
        self.trial = RemoteTrial::of(&wants).unwrap_or_default();
        for (name, needs_value) in wants.keys {
            let commands = &mut self.trial.commands;
            if !commands.contains_key(&name) {
                commands
                    .extend(Command::decode(&self.command).first_trial([name.clone()].into_iter()));
            } else if needs_value {
                commands.remove(&name);
            }
            if !commands.contains_key(&name) {
                self.travelling.add(&name, true);
            }
        }
    }

    /// One round, in which so many milliseconds pass between the trials and the run.
    fn round(&mut self, cluster: &mut Cluster, delay_ms: u64) -> Option<String> {
        let ids = [0, 1, 2, 3].map(|number| LoanId {
            home: GroupId(0),
            term: Term(1),
            number,
        });
        let loans = ids.into_iter().zip([1, 2, 1, 2]);
        for (id, at) in loans.clone() {
            let lender = &mut cluster.shards[at];
            let (mut trial, mut travelling) = (self.trial.clone(), self.travelling.clone());
            trial.commands.retain(|name, _| lender.serves(name));
            travelling.keys.retain(|name, _| lender.serves(name));
            lender.lend(
                id,
                SINCE,
                if id.number < 2 {
                    trial.wants()
                } else {
                    travelling
                },
                run_trial,
            );
            let parcel = lender.pack_lent(&lender.loans().locks()[&id], |_| Vec::new());
            cluster.carry(&parcel, 0, |home, chunk| {
                home.borrow(id, GroupId(at as u64), SINCE, chunk);
            });
        }
        pass(cluster, delay_ms);
        cluster.runs += 1;
        let (mut reply, mut follower) = (
            Vec::new(),
            self.has_follower.then(|| view_and_load(&cluster.shards[0])),
        );
        let result =
            cluster.shards[0].step_with_remote(TERMS, self.trial.fixed, &ids[..2], |home| {
                kvorum_kv::apply(
                    home,
                    &self.command,
                    &mut Replies::draft(&mut reply, usize::MAX),
                );
            });
        if let Some(follower) = &mut follower {
            let (terms, command) = (
                Terms {
                    is_awaited: false,
                    ..TERMS
                },
                Command::decode(&self.command),
            );
            let _ = follower.step_with_remote(terms, self.trial.fixed, &ids[..2], |follower| {
                if command.spec().is_write() {
                    command.apply(follower, &mut Replies::nobody());
                }
            });
            assert_eq!(follower.state_hash(), cluster.shards[0].state_hash());
        }
        cluster.maybe_restart(0);
        cluster.shards[0].close_loans();
        for (id, at) in loans {
            let home = &cluster.shards[0];
            let parcel = home.pack_returned(home.loans().borrowed().get(&id));
            cluster.carry(&parcel, at, |lender, chunk| {
                lender.take_back(id, SINCE, chunk, run_trial);
            });
            cluster.shards[0].forget_loan(id);
        }
        match result {
            Ok(()) => return Some(String::from_utf8_lossy(&reply).into_owned()),
            Err(TakenBack::Wants(wants)) => self.learn(wants),
            Err(other) => return Some(format!("{other:?}")),
        }
        None
    }

    fn finish(&mut self, cluster: &mut Cluster, delay_ms: u64) -> String {
        (0..30)
            .find_map(|_| self.round(cluster, delay_ms))
            .expect("an end")
    }
}

fn pass(cluster: &mut Cluster, ms: u64) {
    for shard in &mut cluster.shards {
        shard.advance_clock(shard.clock() + ms);
    }
}

fn owner<'a>(cluster: &'a mut Cluster, key: &str) -> &'a mut Keyspace {
    let mut shards = cluster.shards.iter_mut();
    shards
        .find(|shard| shard.serves(key.as_bytes()))
        .expect("a shard")
}

/// Runs a command at the shard of its first key.
fn say(cluster: &mut Cluster, line: &str) -> String {
    run(owner(cluster, line.split(' ').nth(1).expect("a key")), line)
}

/// Runs a script in which `r` is `redis.call`, with a millisecond for each round. No value may travel.
fn eval(cluster: &mut Cluster, text: &str) -> String {
    let mut request = Request::new(script(&format!("local r=redis.call {text}")));
    request.trial.commands = ["a", "c"]
        .map(|key| (Name::from(key.as_bytes()), Vec::new()))
        .into();
    cluster.runs = 0;
    let reply = request.finish(cluster, 1);
    assert_eq!(request.travelling, Wants::default());
    reply
}

fn draw(prng: &mut Prng) -> String {
    const MORE: &[&str] = &[
        "BLPOP K K K 1",
        "LMPOP 2 K K RIGHT COUNT 2",
        "BZPOPMAX K K 1",
        "ZMPOP 2 K K MIN",
        "RPOPLPUSH K K",
        "TOUCH K K K",
        "UNLINK K K",
        "RPUSH K V",
        "SADD K V 1 2",
        "ZADD K 1 V",
        "HSET K 1 V",
        "SMOVE K K 1",
        "XADD S * f V",
        "XGROUP CREATE S g 0 MKSTREAM",
        "XREAD COUNT 2 STREAMS S K S 0 0 1100",
        "XREADGROUP GROUP g c COUNT 1 STREAMS S S > >",
        "XREADGROUP GROUP g c STREAMS S S 0 >",
        "XREADGROUP GROUP g c STREAMS S K > >",
    ];
    let usual = draw_command(prng);
    if usual.contains(" k") && !usual.starts_with("KEYS") && prng.chance(1, 2) {
        return usual;
    }
    let args = MORE[prng.index(MORE.len())]
        .split(' ')
        .map(|arg| match arg {
            "K" => format!("k{}", 1 + prng.below(9)),
            "S" => ["a", "b", "c"][prng.index(3)].to_owned(),
            "V" => "v".repeat(600),
            arg => arg.to_owned(),
        });
    Vec::from_iter(args).join(" ")
}

/// The first request whose reply differs from that of one keyspace.
fn first_difference(count: u64, restarts: u64, planted: Planted) -> Option<String> {
    for seed in 0..count {
        let (mut cluster, mut one) = (
            Cluster::new(seed, restarts),
            keyspace_of_level(LEVEL_MAX, 1000),
        );
        let prng = &mut Prng::new(seed);
        for clock in (1001..1200).map(UnixMillis) {
            let commands: Vec<String> = (0..=prng.below(6)).map(|_| draw(prng)).collect();
            // Each reply decides whether the next command runs.
            let calls = commands.iter().map(|args| {
                let args = args.replace(' ', "','");
                format!("t[#t+1]=t[#t]==1 and 0 or redis.pcall('{args}') ")
            });
            let command = match prng.chance(1, 3) {
                true => transaction(&commands.join(";")),
                false => script(&format!(
                    "local t={{}} {} return t",
                    String::from_iter(calls)
                )),
            };
            for keyspace in cluster.shards.iter_mut().chain([&mut one]) {
                keyspace.table_mut().set_planted(planted);
                keyspace.advance_clock(clock);
                keyspace.remove_expired(prng.index(2));
            }
            let expected = step(&mut one, &command).expect("all keys are here");
            let reply = Request::new(command).finish(&mut cluster, 0);
            if reply != expected {
                return Some(format!(
                    "seed {seed}: {commands:?}: {reply:?}, not {expected:?}"
                ));
            }
        }
    }
    None
}

#[test]
fn random_requests_answer_as_in_one_keyspace() {
    assert_eq!(first_difference(seeds(2, 12), 1, Planted::default()), None);
}

#[test]
fn the_cost_follows_the_commands_and_not_the_values() {
    let costs = [50, 20_000].map(|members| {
        let cluster = &mut Cluster::new(1, 0);
        for member in 0..members {
            say(cluster, &format!("ZADD a {member} m{member}"));
            say(cluster, &format!("RPUSH c element-{member}"));
        }
        let reply = eval(
            cluster,
            "r('LMOVE','c','b','LEFT','LEFT') return r('ZADD','a',1,'new')",
        );
        assert_eq!(reply, ":1\r\n");
        (cluster.runs, cluster.sent_bytes)
    });
    assert_eq!([costs[0].0, costs[1].0], [3, 3]);
    assert!(costs[1].1 < costs[0].1 + 20, "{costs:?}");
}

#[test]
fn a_script_in_a_burst_reaches_other_keys_than_the_remote_one_that_it_names() {
    let cluster = &mut Cluster::new(1, 0);
    say(cluster, "RPUSH a x");
    let text = "redis.call('RPUSH',KEYS[1],'y') return redis.call('INCRBY','b',7)";
    let burst = bursts::logged(&[["EVAL", text, "1", "a"].iter().collect()]);
    let mut request = Request::new(burst);
    request.has_follower = true;
    let reply = request.finish(cluster, 1);
    assert!(reply.contains(":7\r\n"), "{reply}");
    assert_eq!(request.travelling, Wants::default());
    assert_eq!(say(cluster, "LLEN a"), say(cluster, "INCRBY b -5"));
}

#[test]
fn a_path_write_in_ten_megabytes_logs_and_lends_little() {
    let cluster = &mut Cluster::new(1, 0);
    say(
        cluster,
        &format!("JSON.SET a $ {}", large_document(100_000)),
    );
    for write in PATH_WRITES {
        assert!(encoded(&write.split(' ').collect()).len() < 100, "{write}");
        let before = cluster.sent_bytes;
        let reply = eval(
            cluster,
            &format!("r('INCR','b') return r('{}')", write.replace(' ', "','")),
        );
        assert!(!reply.starts_with('-'), "{reply}");
        assert!(
            (1..1000).contains(&(cluster.sent_bytes - before)),
            "{write}"
        );
    }
}

#[test]
fn loops_need_few_rounds_and_leave_no_guessed_command() {
    let cluster = &mut Cluster::new(1, 0);
    eval(
        cluster,
        "for i=1,5000 do r('RPUSH','a',i) r('HSET','c',i,i) end",
    );
    assert_eq!(cluster.runs, 3);
    eval(
        cluster,
        "for i=1,500 do r('HSET','c',i,(r('HGET','c',i) or 0)*2) end",
    );
    assert_eq!(cluster.runs, 3);
    eval(cluster, "while r('LPOP','a')~='3000' do end");
    assert_eq!(cluster.runs, 3);
    assert_eq!(
        eval(cluster, "return r('LLEN','a')+r('HGET','c',500)"),
        ":3000\r\n"
    );
}

#[test]
fn time_and_chance_are_the_same_in_all_rounds_and_shards() {
    let cluster = &mut Cluster::new(1, 3);
    eval(cluster, "for i=1,200 do r('SADD','a',i) end");
    let id = format!("{}-0", cluster.shards[0].clock().get() + 1);
    eval(
        cluster,
        "r('XADD','c','*',r('XADD','b','*',1,1),r('SPOP','a'),math.random(99999),r('TIME')[2]) \
                   for _,key in ipairs{'a','b','c'} do r('PEXPIRE',key,500) end",
    );
    assert_eq!(cluster.runs, 3);
    let ends = ["a", "b", "c"].map(|key| say(cluster, &format!("PEXPIRETIME {key}")));
    assert!(ends[0] == ends[1] && ends[1] == ends[2], "{ends:?}");
    let read = "local e=r('XRANGE','c','-','+')[1] \
                return {ok=table.concat({e[1],e[2][1],r('SISMEMBER','a',e[2][2]),r('SCARD','a')},' ')}";
    assert_eq!(eval(cluster, read), format!("+{id} {id} 0 199\r\n"));
}

/// Whether a script finds a key that expires in the middle of its rounds: before the trial, or after it.
fn sees_expired(planted: Planted) -> bool {
    let cases = [("a", 9, 0), ("a", 0, 9), ("b", 9, 0), ("b", 0, 9)];
    cases.into_iter().any(|(key, before_ms, after_ms)| {
        let cluster = &mut Cluster::new(1, 0);
        cluster
            .shards
            .iter_mut()
            .for_each(|shard| shard.table_mut().set_planted(planted));
        say(cluster, &format!("SET {key} v PX 5"));
        let mut request = Request::new(script("return redis.call('EXISTS','a','b')"));
        assert_eq!(
            [request.round(cluster, 0), request.round(cluster, 0)],
            [None, None]
        );
        pass(cluster, before_ms);
        request.finish(cluster, after_ms) != ":0\r\n"
    })
}

#[test]
fn the_fixed_time_shows_no_expired_key() {
    assert!(!sees_expired(Planted::default()));
}

#[test]
fn a_write_between_two_rounds_costs_another_round() {
    let cluster = &mut Cluster::new(1, 0);
    say(cluster, "SET a 1");
    let mut request = Request::new(script(
        "redis.call('SET','a',(redis.call('GET','a') or 0)*2)",
    ));
    (0..3).for_each(|_| assert_eq!(request.round(cluster, 1), None));
    say(cluster, "SET a 21");
    request.finish(cluster, 1);
    assert_eq!(
        (cluster.runs, &eval(cluster, "return r('GET','a')+0")[..]),
        (5, ":42\r\n")
    );
}

#[test]
fn a_follower_has_the_same_state_after_each_round_also_of_a_read() {
    let cluster = &mut Cluster::new(1, 0);
    for (name, call) in [("EVAL", "INCR"), ("EVAL_RO", "GET")] {
        let text = format!("return redis.call('{call}','a')+redis.call('{call}','c')");
        let mut request = Request::new(encoded(&[name, &text, "2", "a", "c"].iter().collect()));
        request.has_follower = true;
        assert_eq!(request.finish(cluster, 1), ":2\r\n");
    }
}

#[test]
fn a_request_takes_a_new_time_after_a_long_wait() {
    let cluster = &mut Cluster::new(1, 0);
    let mut request = Request::new(script(
        "return redis.call('SADD','a',redis.call('XADD','b','*',1,1))",
    ));
    (0..2).for_each(|_| assert_eq!(request.round(cluster, 1), None));
    pass(cluster, 2000);
    assert_eq!(
        (&request.finish(cluster, 1)[..], cluster.runs),
        (":1\r\n", 4)
    );
}

#[test]
fn a_full_lender_refuses_only_the_growth_that_is_used() {
    let cluster = &mut Cluster::new(1, 0);
    say(cluster, "SADD a 1 2 3");
    owner(cluster, "a").set_ceiling(Some(1));
    assert_eq!(eval(cluster, "r('SET','b',1) r('SADD','a',4)"), "NoRoom");
    let guarded =
        "if r('SREM','a',1)==0 then r('SADD','a',5,6,7) end return r('SCARD','a')+r('EXISTS','b')";
    assert_eq!(eval(cluster, guarded), ":2\r\n");
}

#[test]
#[cfg(any(debug_assertions, feature = "planted"))]
fn each_planted_bug_is_noticed() {
    use kvorum_kv::bugs;
    for bug in [
        bugs::UNUSED_COMMANDS_RUN,
        bugs::REMOTE_COMMAND_UNCHECKED,
        bugs::REMOTE_WRITE_UNSEEN,
    ] {
        assert!(
            first_difference(12, 0, Planted::with(bug)).is_some(),
            "{bug:?}"
        );
    }
    for bug in [bugs::TRIAL_OUTLIVES_KEY, bugs::FIXED_CLOCK_REVIVES] {
        assert!(sees_expired(Planted::with(bug)), "{bug:?}");
    }
}
