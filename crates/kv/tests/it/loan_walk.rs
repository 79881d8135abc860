//! All interleavings of two transactions that borrow each other's key, on real keyspaces.
//!
//! Every message stays in the network and can come at any time, any number of times. A home may give its loan
//! up at any moment, as after a recall or in a new term. Each transaction adds 1 to both keys and may run
//! twice on a kept loan, and a plain write adds 1 to one key. A key that is not locked must show all that was
//! answered. In a second walk one transaction is a burst of two clients, whose commands go to the lender.
//! In a third it is one round of a script with a remote key.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_base::{GroupId, Index, Planted, Term};
use kvorum_kv::burst::Plan;
use kvorum_kv::loans::{LoanId, LockedAt, ParcelChunk, Phase, RemoteTrial, Wants};
use kvorum_kv::{Command, Fixed, Keyspace, Reach};
use kvorum_resp::Replies;

use crate::bursts::{args_from, logged};
use crate::loans::{encoded, script, shard, step, transaction};
use crate::support::view_and_load;

const KEYS: [&str; 2] = ["b", "c"];

/// One loan, outside of the keyspaces.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Loan {
    locks: u64,
    runs: u64,
    is_given_up: bool,
    offers: BTreeSet<(LockedAt, Bytes)>,
    returns: BTreeSet<(LockedAt, Bytes)>,
}

#[derive(Clone)]
enum Action {
    Lend,
    Offer(LockedAt, Bytes),
    Run,
    Close,
    Return(LockedAt, Bytes),
    Forget,
    Write,
}

/// A rule that is switched off.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Without {
    Nothing,
    /// A return is for the lock of one entry.
    LockEntry,
    /// The home keeps the changes until the lender has applied them.
    Confirmation,
    /// The home returns only a closed loan.
    Closing,
}

struct World {
    shards: [Keyspace; 2],
    loans: [Loan; 2],
    writes: [u64; 2],
}

/// What a home runs.
enum Request {
    Transaction,
    Burst(Plan),
    /// Its trial holds only while `b` is 1, and ends with a command that the script does not use.
    Script,
}

fn burst() -> Request {
    let burst = logged(&["INCRBY b 2", "INCR c", "DECR b"].map(args_from));
    let plan = Command::decode(&burst).plan(&|name| (name == b"b").then_some(GroupId(0)));
    Request::Burst(plan.expect("a trial"))
}

fn wants(home: usize, request: &Request) -> Wants {
    let (mut wants, name) = (Wants::default(), KEYS[1 - home].as_bytes());
    wants.add(name, true);
    match request {
        Request::Transaction => wants,
        Request::Burst(plan) => plan.trials[0].1.clone(),
        Request::Script => {
            let commands =
                ["INCRBY b 5", "SET b 2", "INCR b"].map(|line| encoded(&args_from(line)));
            let commands = [(name.into(), commands.to_vec())].into();
            RemoteTrial {
                commands,
                ..RemoteTrial::default()
            }
            .wants()
        }
    }
}

/// Says whether the home could run its request.
fn run(home: &mut Keyspace, id: LoanId, request: &Request) -> bool {
    match request {
        Request::Transaction => step(home, &transaction("INCR b; INCR c")).is_ok(),
        Request::Burst(plan) => run_burst(home, id, plan),
        Request::Script => {
            let script =
                script("redis.call('INCR','c') redis.call('SET','b',redis.call('INCRBY','b',5)-4)");
            let apply =
                |home: &mut Keyspace| kvorum_kv::apply(home, &script, &mut Replies::nobody());
            home.loans().has_remote_results(&[id])
                && (home.step_with_remote(Reach::Cluster, Fixed::default(), &[id], apply)).is_ok()
        }
    }
}

fn run_burst(home: &mut Keyspace, id: LoanId, plan: &Plan) -> bool {
    let Some(tried) = home.loans().trial_replies(id).map(<[u8]>::to_vec) else {
        return false;
    };
    let step = home.step(Reach::Cluster, None, |home| {
        Command::decode(&plan.at_home).apply_with_trials(home, &[tried], &mut Replies::nobody());
    });
    step.map(|()| home.end_trial(id)).is_ok()
}

impl World {
    fn actions(&self, home: usize) -> Vec<Action> {
        let loan = &self.loans[home];
        let mut actions = vec![Action::Close, Action::Forget];
        actions.extend((loan.locks < 2).then_some(Action::Lend));
        actions.extend((loan.runs < 2 - home as u64).then_some(Action::Run));
        actions.extend((self.writes == [0, 0]).then_some(Action::Write));
        actions.extend(
            loan.offers
                .iter()
                .cloned()
                .map(|(since, bytes)| Action::Offer(since, bytes)),
        );
        actions.extend(
            loan.returns
                .iter()
                .cloned()
                .map(|(since, bytes)| Action::Return(since, bytes)),
        );
        actions
    }

    fn act(&mut self, at: usize, action: Action, without: Without, request: &Request) {
        let id = LoanId {
            home: GroupId(at as u64),
            term: Term(1),
            number: 1,
        };
        let ([home, lender], loan) = (
            self.shards.get_disjoint_mut([at, 1 - at]).expect("two"),
            &mut self.loans[at],
        );
        let whole = |bytes| ParcelChunk {
            stream: Term(1),
            offset: 0,
            is_last: true,
            bytes,
        };
        match action {
            Action::Lend => {
                let since = (
                    Term(1),
                    Index(if without == Without::LockEntry {
                        0
                    } else {
                        loan.locks
                    }),
                );
                loan.locks += u64::from(lender.loans().locks().is_empty());
                lender.lend(id, since, wants(at, request), kvorum_kv::run_trial);
                let lock = &lender.loans().locks()[&id];
                loan.offers
                    .insert((lock.since, lender.pack_lent(lock, |_| Vec::new())));
            }
            Action::Offer(since, bytes) => match home
                .loans()
                .borrowed()
                .get(&id)
                .filter(|held| held.since == since)
            {
                None if !loan.is_given_up => home.borrow(id, GroupId(9), since, &whole(bytes)),
                Some(held) if held.phase != Phase::Closed && without != Without::Closing => {}
                held => drop(loan.returns.insert((since, home.pack_returned(held)))),
            },
            Action::Run => {
                loan.runs += u64::from(run(home, id, request));
                let held = home.loans().borrowed().get(&id);
                loan.is_given_up |= held.is_some_and(|held| held.phase == Phase::Closed);
            }
            Action::Close => {
                loan.is_given_up = true;
                home.close_loan(id);
            }
            Action::Return(since, bytes) => {
                lender.take_back(id, since, &whole(bytes), kvorum_kv::run_trial);
            }
            Action::Forget => {
                let since = home.loans().borrowed().get(&id).map(|held| held.since);
                if lender.loans().locks().get(&id).map(|lock| lock.since) != since
                    || without == Without::Confirmation
                {
                    home.forget_loan(id);
                }
            }
            Action::Write => {
                self.writes[at] +=
                    u64::from(step(home, &transaction(&format!("INCR {}", KEYS[at]))).is_ok());
            }
        }
    }

    /// Whether every shard that can read a key finds all that was answered.
    fn is_right(&mut self) -> bool {
        let runs = self.loans[0].runs + self.loans[1].runs;
        KEYS.iter().zip(self.writes).all(|(key, writes)| {
            let expected = match runs + writes {
                0 => "*1\r\n_\r\n".to_owned(),
                sum => format!("*1\r\n$1\r\n{sum}\r\n"),
            };
            let read = transaction(&format!("GET {key}"));
            self.shards
                .iter_mut()
                .flat_map(|shard| step(shard, &read))
                .all(|reply| reply == expected)
        })
    }
}

/// How many states there are; `None` if one is wrong.
fn walk(without: Without, second: &Request, planted: Planted) -> Option<usize> {
    let mut open = vec![World {
        shards: [0, 1].map(shard),
        loans: Default::default(),
        writes: [0, 0],
    }];
    let mut seen = BTreeSet::new();
    while let Some(world) = open.pop() {
        for (home, action) in (0..2).flat_map(|home| {
            world
                .actions(home)
                .into_iter()
                .map(move |action| (home, action))
        }) {
            let (shards, loans) = (
                world.shards.each_ref().map(view_and_load),
                world.loans.clone(),
            );
            let mut next = World {
                shards,
                loans,
                writes: world.writes,
            };
            next.shards
                .iter_mut()
                .for_each(|shard| shard.table_mut().set_planted(planted));
            next.act(home, action, without, [&Request::Transaction, second][home]);
            if seen.insert((
                next.shards.each_ref().map(Keyspace::state_hash),
                next.loans.clone(),
                next.writes,
            )) {
                next.is_right().then(|| open.push(next))?;
            }
        }
    }
    Some(seen.len())
}

#[test]
#[ignore = "a soak: see .ci/long"]
fn soak_no_interleaving_loses_or_repeats_a_write() {
    let states =
        walk(Without::Nothing, &Request::Transaction, Planted::default()).expect("no wrong state");
    println!("{states} states");
    assert!(states > 10_000, "{states} states");
}

#[test]
#[ignore = "a soak: see .ci/long"]
fn soak_no_interleaving_loses_or_repeats_a_shared_trial() {
    let states = walk(Without::Nothing, &burst(), Planted::default()).expect("no wrong state");
    assert!(states > 10_000, "{states} states");
}

#[test]
fn the_walk_finds_a_wrong_state_without_each_rule() {
    for rule in [Without::LockEntry, Without::Confirmation, Without::Closing] {
        assert_eq!(
            walk(rule, &Request::Transaction, Planted::default()),
            None,
            "{rule:?}"
        );
    }
}

#[test]
#[ignore = "a soak: see .ci/long"]
fn soak_no_interleaving_loses_or_repeats_a_remote_command() {
    let states =
        walk(Without::Nothing, &Request::Script, Planted::default()).expect("no wrong state");
    assert!(states > 10_000, "{states} states");
}

#[test]
#[cfg(any(debug_assertions, feature = "planted"))]
#[ignore = "a hunt: see .ci/long"]
fn hunt_the_walk_finds_the_planted_bugs_of_remote_keys() {
    use kvorum_kv::bugs;
    for bug in [
        bugs::UNUSED_COMMANDS_RUN,
        bugs::REMOTE_COMMAND_UNCHECKED,
        bugs::UNCONFIRMED_TRIAL_RUN,
    ] {
        assert_eq!(
            walk(Without::Nothing, &Request::Script, Planted::with(bug)),
            None,
            "{bug:?}"
        );
    }
}
