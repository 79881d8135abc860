//! Transactions over any keys run atomically, once, and in one order that respects real time and pipelines.
//!
//! Clients only append to the keys that are checked here, and never append a number twice. So the last read
//! of a key shows the order of all writes to it, and every other read shows between which two writes it ran.
//! No search is needed: these facts and real time are the edges of a graph, and an order exists exactly if
//! the graph has no cycle.

use std::collections::{BTreeMap, VecDeque};

use kvorum_history::Outcome;

use crate::world::Time;

/// A transaction's read or write of one key, which holds a list of numbers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Access {
    /// An append of this number, with the list's new length if a reply came.
    Append(u64, Option<usize>),
    /// A read that returned these numbers.
    Read(Vec<u64>),
}

/// One atomic request of a client: a command, a MULTI block or a script.
#[derive(Clone, Debug)]
pub struct Transaction {
    /// A time at or before which the client sent the request.
    pub called: Time,
    /// The time at which the client got the reply or gave up.
    pub returned: Time,
    pub outcome: Outcome<()>,
    /// The id of the request's pipeline, if the server guarantees the pipeline's order across different keys.
    pub pipeline: Option<usize>,
    /// The reads and writes that the transaction made if it ran, in order, each with its key.
    pub accesses: Vec<(String, Access)>,
}

/// The list of numbers that each key holds at the end of the run.
pub type Lists = BTreeMap<String, Vec<u64>>;

/// Checks that the transactions are strictly serializable, given the keys' final contents.
///
/// # Errors
/// If no serial order of the transactions explains the clients' replies.
pub fn check(transactions: &[Transaction], lists: &Lists) -> Result<(), String> {
    let has_left_something = |transaction: &Transaction| {
        appends(transaction).any(|(key, number)| lists[key].contains(&number))
    };
    let has_happened = |transaction: &&Transaction| match transaction.outcome {
        Outcome::Done(()) => true,
        Outcome::Refused => false,
        Outcome::Unknown => has_left_something(transaction),
    };
    let happened: Vec<&Transaction> = transactions.iter().filter(has_happened).collect();
    let writers = writers(&happened, lists)?;
    let mut later = vec![Vec::new(); happened.len()];
    for (own, transaction) in happened.iter().enumerate() {
        for (key, access) in &transaction.accesses {
            let list = &lists[key];
            let place = place(access, list)
                .ok_or_else(|| format!("{key} ends as {list:?}, against {transaction:?}"))?;
            let writers = &writers[key.as_str()];
            if let Some(before) = writers[..place].last().filter(|other| **other != own) {
                later[*before].push(own);
            }
            later[own].extend(writers.get(place).filter(|other| **other != own));
        }
    }
    add_pipelines(&happened, &mut later);
    add_real_time(&happened, &mut later);
    let Some(cycle) = cycle(&later) else {
        return Ok(());
    };
    let members = cycle.iter().filter_map(|node| happened.get(*node));
    let lines: Vec<String> = members.map(|member| format!("{member:?}")).collect();
    let lines = lines.join("\n");
    Err(format!(
        "each of these comes before the next, in a cycle:\n{lines}"
    ))
}

/// Checks that the answered requests of one pipeline ran on each key in the order in which they were sent.
///
/// # Errors
/// If a request found a key's list shorter than an earlier request left it.
pub fn check_pipeline(pipeline: &[Transaction]) -> Result<(), String> {
    let mut lengths = BTreeMap::new();
    for (key, access) in pipeline.iter().flat_map(|request| &request.accesses) {
        let (found, left) = match access {
            Access::Append(_, None) => continue,
            Access::Append(_, Some(len)) => (len.saturating_sub(1), *len),
            Access::Read(numbers) => (numbers.len(), numbers.len()),
        };
        if lengths.insert(key, left).is_some_and(|known| found < known) {
            return Err(format!("{key}: {access:?} comes too early in {pipeline:?}"));
        }
    }
    Ok(())
}

fn appends(transaction: &Transaction) -> impl Iterator<Item = (&str, u64)> {
    (transaction.accesses.iter()).filter_map(|(key, access)| match access {
        Access::Append(number, _) => Some((key.as_str(), *number)),
        Access::Read(_) => None,
    })
}

/// Returns, for each element of each list, the index of the transaction that appended it.
fn writers<'a>(
    happened: &[&Transaction],
    lists: &'a Lists,
) -> Result<BTreeMap<&'a str, Vec<usize>>, String> {
    let mut unseen = BTreeMap::new();
    for (own, transaction) in happened.iter().enumerate() {
        unseen.extend(appends(transaction).map(|append| (append, own)));
    }
    let mut writers = BTreeMap::new();
    for (key, list) in lists {
        let writer = |number: &u64| {
            let writer = unseen.remove(&(key.as_str(), *number));
            writer
                .ok_or_else(|| format!("{key} holds {number} twice, or after a refusal: {list:?}"))
        };
        writers.insert(
            key.as_str(),
            list.iter().map(writer).collect::<Result<_, _>>()?,
        );
    }
    Ok(writers)
}

/// Returns the length of a key's list just before `access`; `None` if that contradicts the final `list`.
fn place(access: &Access, list: &[u64]) -> Option<usize> {
    match access {
        Access::Read(numbers) => list.starts_with(numbers).then_some(numbers.len()),
        Access::Append(number, len) => {
            let place = list.iter().position(|held| held == number)?;
            len.is_none_or(|len| len == place + 1).then_some(place)
        }
    }
}

/// Adds graph edges so that each request follows the earlier answered requests of its pipeline. A request
/// with an unknown outcome precedes nothing, since it may take effect at any later time.
fn add_pipelines(happened: &[&Transaction], later: &mut [Vec<usize>]) {
    let mut last_done = BTreeMap::<usize, usize>::new();
    for (own, transaction) in happened.iter().enumerate() {
        let Some(pipeline) = transaction.pipeline else {
            continue;
        };
        if let Some(before) = last_done.get(&pipeline) {
            later[*before].push(own);
        }
        if transaction.outcome == Outcome::Done(()) {
            last_done.insert(pipeline, own);
        }
    }
}

/// Adds real-time edges to the dependency graph `later`: a transaction precedes all that were sent after its
/// reply. The edges pass through a chain of helper nodes, one for each send time, so that not every pair
/// needs one.
fn add_real_time(happened: &[&Transaction], later: &mut Vec<Vec<usize>>) {
    let count = happened.len();
    let mut calls: Vec<usize> = (0..count).collect();
    calls.sort_by_key(|own| happened[*own].called);
    for (place, own) in calls.iter().enumerate() {
        later.push(vec![*own, count + place + 1]);
        let transaction = happened[*own];
        if transaction.outcome == Outcome::Done(()) {
            // A transaction sent at the very instant of this one's reply comes after it too, since messages
            // take time.
            let next =
                calls.partition_point(|other| happened[*other].called < transaction.returned);
            later[*own].push(count + next);
        }
    }
    later.push(Vec::new());
}

/// Returns the nodes of some cycle in the graph, in order.
fn cycle(later: &[Vec<usize>]) -> Option<Vec<usize>> {
    let mut earlier = vec![0_usize; later.len()];
    later.iter().flatten().for_each(|node| earlier[*node] += 1);
    let mut free: Vec<usize> = (0..later.len())
        .filter(|node| earlier[*node] == 0)
        .collect();
    while let Some(node) = free.pop() {
        for next in &later[node] {
            earlier[*next] -= 1;
            if earlier[*next] == 0 {
                free.push(*next);
            }
        }
    }
    let mut stuck = (0..later.len()).filter(|node| earlier[*node] > 0);
    stuck.find_map(|node| way_back(later, node))
}

/// Returns the shortest path from `start` back to itself.
fn way_back(later: &[Vec<usize>], start: usize) -> Option<Vec<usize>> {
    let mut reached_from = vec![None; later.len()];
    let mut queue = VecDeque::from([start]);
    while let Some(node) = queue.pop_front() {
        for next in &later[node] {
            if *next == start {
                let back = std::iter::successors(Some(node), |node| reached_from[*node]);
                let mut way: Vec<usize> = back.collect();
                way.reverse();
                return Some(way);
            }
            if reached_from[*next].is_none() {
                reached_from[*next] = Some(node);
                queue.push_back(*next);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::Access::{Append, Read};
    use super::*;

    fn done(called: u64, returned: u64, a: Access, b: Access) -> Transaction {
        Transaction {
            called: Time(called),
            returned: Time(returned),
            outcome: Outcome::Done(()),
            pipeline: None,
            accesses: vec![("a".to_owned(), a), ("b".to_owned(), b)],
        }
    }

    fn writer(outcome: Outcome<()>) -> Transaction {
        Transaction {
            outcome,
            ..done(0, 10, Append(1, None), Append(2, None))
        }
    }

    fn holds(transactions: &[Transaction], a: &[u64], b: &[u64]) -> bool {
        let lists = [("a".to_owned(), a.to_vec()), ("b".to_owned(), b.to_vec())];
        check(transactions, &lists.into()).is_ok()
    }

    #[test]
    fn a_transaction_happens_whole_and_once() {
        assert!(holds(&[writer(Outcome::Unknown)], &[], &[]));
        assert!(holds(&[writer(Outcome::Unknown)], &[1], &[2]));
        assert!(!holds(&[writer(Outcome::Unknown)], &[1], &[]));
        assert!(!holds(&[writer(Outcome::Unknown)], &[1, 1], &[2, 2]));
        assert!(!holds(&[writer(Outcome::Refused)], &[1], &[2]));
        assert!(!holds(&[writer(Outcome::Done(()))], &[], &[]));
    }

    #[test]
    fn a_reader_sees_all_or_nothing_and_what_was_acknowledged() {
        let sees = |outcome, called, a: &[u64], b: &[u64]| {
            let reader = done(called, 20, Read(a.to_vec()), Read(b.to_vec()));
            holds(&[writer(outcome), reader], &[1], &[2])
        };
        assert!(sees(Outcome::Done(()), 9, &[], &[]));
        assert!(sees(Outcome::Done(()), 9, &[1], &[2]));
        assert!(!sees(Outcome::Done(()), 9, &[1], &[]));
        assert!(!sees(Outcome::Done(()), 10, &[], &[]));
        assert!(sees(Outcome::Unknown, 10, &[], &[]));
    }

    #[test]
    fn who_sees_a_command_of_a_pipeline_sees_the_earlier_ones() {
        let sees = |pipeline, a: &[u64], b: &[u64]| {
            let mut first = Transaction {
                pipeline,
                ..writer(Outcome::Done(()))
            };
            let second = Transaction {
                accesses: first.accesses.split_off(1),
                ..first.clone()
            };
            let reader = done(0, 20, Read(a.to_vec()), Read(b.to_vec()));
            holds(&[first, second, reader], &[1], &[2])
        };
        assert!(sees(Some(0), &[1], &[]));
        assert!(!sees(Some(0), &[], &[2]));
        assert!(sees(None, &[], &[2]));
    }

    #[test]
    fn two_transactions_do_not_pass_each_other() {
        let one = done(0, 10, Append(1, Some(1)), Read(vec![]));
        let other = |read| done(0, 10, Read(read), Append(2, Some(1)));
        assert!(holds(&[one.clone(), other(vec![1])], &[1], &[2]));
        assert!(!holds(&[one.clone(), other(vec![])], &[1], &[2]));
        assert!(check_pipeline(&[one.clone(), other(vec![1])]).is_ok());
        assert!(check_pipeline(&[other(vec![1]), one]).is_err());
    }
}
