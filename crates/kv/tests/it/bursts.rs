//! A burst answers as its members would one by one: in one shard, and with trials over three.

use kvorum_base::slot::slot_of;
use kvorum_base::{GroupId, Prng, Term, UnixMillis};
use kvorum_kv::burst::{self, Answers, Builder, LOGGED, READS, ReadMode, Role};
use kvorum_kv::loans::LoanId;
use kvorum_kv::{Command, Keyspace, Part, Reach, Transaction, find, resolve, run_trial};
use kvorum_resp::{ArgsBuf, OutBuf, Replies, Version};

use crate::loans::{Cluster, SINCE, draw_command};
use crate::support::{keyspace_at, run};

pub(crate) fn args_from(line: &str) -> ArgsBuf {
    line.split(' ').collect()
}

fn builder(spec: &kvorum_kv::Spec, members: &[ArgsBuf]) -> Builder {
    let mut builder = Builder::new(spec, b"");
    for member in members.iter().map(ArgsBuf::as_args) {
        builder.push(find(member).expect("a command"), member);
    }
    builder
}

pub(crate) fn logged(members: &[ArgsBuf]) -> Vec<u8> {
    let (request, mut logged) = (builder(&LOGGED, members).into_logged(), Vec::new());
    let spec = burst::checked(request.as_args()).expect("a valid burst");
    resolve(spec, request.as_args(), &mut logged).expect("resolved");
    logged
}

fn reply_of(write: impl FnOnce(&mut Replies<'_>)) -> Vec<u8> {
    let mut out = OutBuf::new();
    write(&mut Replies::client(&mut out, Version::Resp2));
    out.to_vec()
}

fn replies_in(reply: &[u8]) -> Vec<String> {
    let replies = Answers::parse(reply).expect("the reply to a burst").replies;
    replies
        .iter()
        .map(|reply| String::from_utf8_lossy(reply).into_owned())
        .collect()
}

fn apply(keyspace: &mut Keyspace, burst: &[u8]) -> Vec<String> {
    replies_in(&reply_of(|replies| {
        kvorum_kv::apply(keyspace, burst, replies);
    }))
}

fn shard_of(name: &[u8]) -> usize {
    usize::from(slot_of(name).get() / 5462)
}

/// Runs a burst with its trials; `None` if it was dissolved.
fn run_over_shards(cluster: &mut Cluster, home: usize, burst: &[u8]) -> Option<Vec<String>> {
    let lender_of = |name: &[u8]| (shard_of(name) != home).then(|| GroupId(shard_of(name) as u64));
    let plan = Command::decode(burst).plan(&lender_of);
    let (at_home, mut loans) = plan.map_or((burst.to_vec(), Vec::new()), |plan| {
        (plan.at_home, plan.trials)
    });
    let (command, trials) = (Command::decode(&at_home), 0..loans.len());
    for at in (0..3).filter(|at| *at != home) {
        let mut wants = command.wants();
        wants.keys.retain(|name, _| shard_of(name) == at);
        loans.push((GroupId(at as u64), wants));
    }
    let id = |number: usize| LoanId {
        home: GroupId(home as u64),
        term: Term(1),
        number: number as u64,
    };
    for (number, (group, wants)) in loans.iter().enumerate() {
        let lender = &mut cluster.shards[group.get() as usize];
        lender.lend(id(number), SINCE, wants.clone(), run_trial);
        let parcel = lender.pack_lent(&lender.loans().locks()[&id(number)], |_| Vec::new());
        cluster.carry(&parcel, home, |home, fragment| {
            home.borrow(id(number), *group, SINCE, fragment);
        });
    }
    let (keyspace, mut reply) = (&mut cluster.shards[home], Vec::new());
    let tried = trials.clone().map(|number| {
        keyspace
            .loans()
            .trial_replies(id(number))
            .map(<[u8]>::to_vec)
    });
    let has_run = tried.collect::<Option<Vec<_>>>().is_some_and(|tried| {
        let step = keyspace.step(Reach::Cluster, None, |keyspace| {
            reply = reply_of(|replies| match tried.is_empty() {
                true => command.apply(keyspace, replies),
                false => command.apply_with_trials(keyspace, &tried, replies),
            });
        });
        step.is_ok()
    });
    trials
        .filter(|_| has_run)
        .for_each(|number| keyspace.end_trial(id(number)));
    keyspace.close_loans();
    for (number, (group, _)) in loans.iter().enumerate() {
        let keyspace = &mut cluster.shards[home];
        let parcel = keyspace.pack_returned(keyspace.loans().borrowed().get(&id(number)));
        keyspace.forget_loan(id(number));
        cluster.carry(&parcel, group.get() as usize, |lender, fragment| {
            lender.take_back(id(number), SINCE, fragment, run_trial);
        });
    }
    has_run.then(|| replies_in(&reply))
}

fn draw_plain(prng: &mut Prng) -> ArgsBuf {
    loop {
        let args = args_from(&draw_command(prng));
        let spec = find(args.as_args()).expect("a command");
        if matches!(
            Role::of(spec, args.as_args()),
            Some(Role::Read | Role::Write)
        ) {
            return args;
        }
    }
}

fn draw_member(prng: &mut Prng) -> ArgsBuf {
    let commands = [(); 3].map(|()| draw_plain(prng));
    let parts = commands
        .iter()
        .map(|args| Part::Command(args.as_args()))
        .collect();
    match prng.below(12) {
        0 => Transaction {
            versions: Vec::new(),
            parts,
        }
        .args(),
        1 => Transaction {
            versions: vec![(b"k1", -1)],
            parts,
        }
        .args(),
        2 => args_from("SET k1 wrong words"),
        _ => draw_plain(prng),
    }
}

#[test]
fn random_bursts_answer_as_their_members_alone() {
    for seed in 0..20 {
        let (mut cluster, prng) = (Cluster::new(seed, seed % 2), &mut Prng::new(seed));
        let (mut alone, mut together) = (keyspace_at(1000), keyspace_at(1000));
        for clock in (1001..1100).map(UnixMillis) {
            for keyspace in cluster.shards.iter_mut().chain([&mut alone, &mut together]) {
                keyspace.advance_clock(clock);
                keyspace.remove_expired(prng.index(2));
            }
            let members: Vec<ArgsBuf> = (0..=prng.below(12)).map(|_| draw_member(prng)).collect();
            let expected: Vec<String> = members
                .chunks(1)
                .flat_map(|one| apply(&mut alone, &logged(one)))
                .collect();
            assert_eq!(apply(&mut together, &logged(&members)), expected);
            let replies = run_over_shards(&mut cluster, prng.index(3), &logged(&members));
            assert_eq!(replies, Some(expected), "seed {seed}: {members:?}");
        }
    }
}

#[test]
fn a_watch_sees_that_an_earlier_member_has_removed_a_borrowed_key() {
    for removal in ["DEL a b", "GETDEL b", "RENAME b c"] {
        let mut cluster = Cluster::new(1, 0);
        run(&mut cluster.shards[0], "SET b 1");
        let watching = format!(
            "KVORUM.EXEC 1 b {} 1 2 INCR a",
            cluster.shards[0].version_of(b"b")
        );
        let replies = run_over_shards(
            &mut cluster,
            2,
            &logged(&[removal, &watching].map(args_from)),
        );
        assert_eq!(replies.expect("run")[1], "*-1\r\n", "{removal}");
    }
}

#[test]
fn a_key_that_travels_is_not_tried() {
    let burst = logged(&["SET b 1", "COPY b a", "INCR b", "INCR c", "MGET a b c"].map(args_from));
    let replies = run_over_shards(&mut Cluster::new(1, 0), 2, &burst).expect("run");
    assert_eq!(replies[4], "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$1\r\n1\r\n");
}

#[test]
fn a_burst_with_trials_runs_whole_or_not_at_all() {
    for (full, long) in [
        (Some(0), "x"),
        (Some(2), "x"),
        (None, "{a}long"),
        (None, "{b}long"),
    ] {
        let mut cluster = Cluster::new(1, 0);
        run(&mut cluster.shards[2], "SETRANGE {a}long 5000000 x");
        run(&mut cluster.shards[0], "SETRANGE {b}long 5000000 x");
        full.into_iter()
            .for_each(|at: usize| cluster.shards[at].set_ceiling(Some(1)));
        let before = cluster.shards.each_ref().map(Keyspace::state_hash);
        let burst = logged(&["MSET a 1 b 1 c 1", &format!("GET {long}"), "INCR c"].map(args_from));
        assert_eq!(
            run_over_shards(&mut cluster, 2, &burst),
            None,
            "{full:?} {long}"
        );
        assert_eq!(cluster.shards.each_ref().map(Keyspace::state_hash), before);
    }
}

#[test]
fn a_member_over_shards_sees_one_clock() {
    let at_home_clock = |clock, member: &str| {
        let mut cluster = Cluster::new(1, 0);
        run(&mut cluster.shards[2], "SET a 1 PXAT 1010");
        run(&mut cluster.shards[0], "SET b 1 PXAT 1010");
        cluster.shards[2].advance_clock(UnixMillis(clock));
        run_over_shards(&mut cluster, 2, &logged(&[args_from(member)]))
            .map(|replies| replies.concat())
    };
    let persist = "KVORUM.EXEC 0 2 2 PERSIST a 2 PERSIST b";
    assert_eq!(
        at_home_clock(1010, persist).as_deref(),
        Some("*2\r\n:1\r\n:1\r\n")
    );
    assert_eq!(at_home_clock(1011, persist), None);
    assert_eq!(at_home_clock(1011, "DEL a b"), None);
    let left = at_home_clock(1005, "KVORUM.EXEC 0 2 2 PTTL a 2 PTTL b");
    assert_eq!(left.as_deref(), Some("*2\r\n:5\r\n:5\r\n"));
}

#[test]
fn all_replicas_end_a_burst_at_the_same_member() {
    let slow: ArgsBuf = ["EVAL", "for i = 1, 100000 do end", "0"].iter().collect();
    for heavy in [args_from("GET long"), slow] {
        let burst = logged(&vec![[args_from("INCR n"), heavy]; 500].concat());
        let [mut primary, mut follower] = [1000; 2].map(keyspace_at);
        for keyspace in [&mut primary, &mut follower] {
            run(keyspace, "SETRANGE long 1000000 x");
        }
        let ran = apply(&mut primary, &burst).len();
        kvorum_kv::apply(&mut follower, &burst, &mut Replies::nobody());
        assert!((2..1000).contains(&ran), "{ran}");
        assert_eq!(primary.state_hash(), follower.state_hash());
        assert_eq!(
            apply(&mut follower, &logged(&[args_from("INCRBY n 0")])),
            [format!(":{}\r\n", ran.div_ceil(2))]
        );
    }
}

#[test]
fn a_burst_has_each_script_once() {
    let script = |name: &str| format!("return{{'{name}',ARGV[1]}}--{}", "-".repeat(10_000));
    let call = |at: usize| {
        args_from(&format!(
            "{} {} 0 {at}",
            ["EVAL", "EVAL_RO"][at % 2],
            script(["x", "y", "z"][at % 3])
        ))
    };
    let burst = logged(&(0..10).map(call).collect::<Vec<_>>());
    assert!(burst.len() < 31_000, "{}", burst.len());
    let replies = apply(&mut keyspace_at(1), &burst);
    assert_eq!(
        replies[7..9],
        [
            "*2\r\n$1\r\ny\r\n$1\r\n7\r\n",
            "*2\r\n$1\r\nz\r\n$1\r\n8\r\n"
        ]
    );
}

#[test]
fn a_logged_burst_has_these_bytes() {
    let burst = logged(&["EVAL x 0"].map(args_from));
    assert_eq!(
        burst,
        b"\xa4\x00\x02\x0e\xe5\x01\x02\x08\0\0\0\0\0\0\0\0\x010\x02\x01x"
    );
}

#[test]
fn a_damaged_request_is_refused_or_runs() {
    let (prng, keyspace) = (&mut Prng::new(1), &mut keyspace_at(1));
    let writes = builder(
        &LOGGED,
        &["EVAL return 1 k", "MSET a 1 b 2", "KVORUM.EXEC 0 1 2 GET a"].map(args_from),
    );
    let reads = builder(&READS, &["GET a", "MGET a b"].map(args_from));
    let (requests, mut refused) = ([writes.into_logged(), reads.into_reads(ReadMode::Both)], 0);
    for round in 0..5000 {
        let mut args: Vec<Vec<u8>> = requests[round % 2]
            .as_args()
            .iter()
            .map(<[u8]>::to_vec)
            .collect();
        let at = 3 + prng.index(args.len() - 3);
        let place = prng.index(args[at].len());
        args[at][place] = prng.below(100) as u8;
        let (request, mut logged): (ArgsBuf, _) = (args.iter().collect(), Vec::new());
        match burst::checked(request.as_args()) {
            None => refused += 1,
            Some(spec) if spec.is_read() => {
                replies_in(&reply_of(|replies| {
                    kvorum_kv::read(spec, request.as_args(), keyspace, replies);
                }));
            }
            Some(spec) => {
                resolve(spec, request.as_args(), &mut logged).expect("resolved");
                assert_eq!(apply(keyspace, &logged).len(), 3);
            }
        }
    }
    assert!((1000..4900).contains(&refused), "{refused}");
}
