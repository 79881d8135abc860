//! Judges transactions that append their own number to some lists and read the lengths of others.
//!
//! The final lists tell the order of all who used each list. The history is strictly serializable if these
//! orders have no cycle, and nobody comes behind a transaction that began after its own reply.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    Refused,
    Unknown,
}

/// One transaction.
#[derive(Debug)]
pub(super) struct Append {
    pub(super) number: i64,
    /// Different lists, and whether it appends to each.
    pub(super) uses: Vec<(usize, bool)>,
    pub(super) begin: Instant,
    pub(super) end: Instant,
    /// The reply for each use.
    pub(super) lengths: Result<Vec<i64>, Failure>,
}

pub(super) fn judge(appends: &[Append], lists: &[Vec<i64>]) {
    let by_number: BTreeMap<i64, usize> = appends
        .iter()
        .map(|append| append.number)
        .zip(0..)
        .collect();
    let mut found_in = vec![Vec::new(); appends.len()];
    let mut followers = vec![Vec::new(); appends.len()];
    for (list, numbers) in lists.iter().enumerate() {
        for number in numbers {
            found_in[by_number[number]].push(list);
        }
        for pair in numbers.windows(2) {
            followers[by_number[&pair[0]]].push(by_number[&pair[1]]);
        }
    }
    for (at, append) in appends.iter().enumerate() {
        let mut written: Vec<_> = append
            .uses
            .iter()
            .filter_map(|(list, writes)| writes.then_some(*list))
            .collect();
        written.sort_unstable();
        let is_whole = match append.lengths {
            Ok(_) => found_in[at] == written,
            Err(Failure::Refused) => found_in[at].is_empty(),
            Err(Failure::Unknown) => found_in[at] == written || found_in[at].is_empty(),
        };
        assert!(is_whole, "{append:?} is in the lists {:?}", found_in[at]);
        for (&(list, writes), &length) in append.uses.iter().zip(append.lengths.iter().flatten()) {
            let (seen, unseen) = lists[list].split_at(length as usize);
            if writes {
                assert_eq!(seen.last(), Some(&append.number), "{append:?}");
            } else if let Some(last) = seen.last() {
                followers[by_number[last]].push(at);
            }
            followers[at].extend(unseen.first().map(|next| by_number[next]));
        }
    }
    assert_one_order(appends, &followers);
}

/// Gives each transaction the earliest moment that its predecessors allow.
fn assert_one_order(appends: &[Append], followers: &[Vec<usize>]) {
    let mut moments: Vec<_> = appends.iter().map(|append| append.begin).collect();
    let mut ahead = vec![0; appends.len()];
    followers
        .iter()
        .flatten()
        .for_each(|next| ahead[*next] += 1);
    let mut free: Vec<_> = (0..appends.len()).filter(|at| ahead[*at] == 0).collect();
    while let Some(at) = free.pop() {
        let append = &appends[at];
        assert!(
            append.lengths.is_err() || moments[at] <= append.end,
            "{append:?} happened after its reply"
        );
        for &next in &followers[at] {
            moments[next] = moments[next].max(moments[at]);
            ahead[next] -= 1;
            if ahead[next] == 0 {
                free.push(next);
            }
        }
    }
    let stuck = appends.iter().zip(ahead).filter(|(_, ahead)| *ahead > 0);
    let first = stuck.min_by_key(|(append, _)| append.begin);
    assert!(first.is_none(), "a cycle at {first:?}");
}

/// Transaction 1 appends to both lists. After its reply, transaction 2 reads their lengths.
fn judge_example(lists: [&[i64]; 2], read: [i64; 2]) {
    let now = Instant::now();
    let appends = [(1, [1, 1]), (2, read)].map(|(number, lengths)| {
        let begin = now + Duration::from_secs(number as u64);
        let uses = vec![(0, number == 1), (1, number == 1)];
        Append {
            number,
            uses,
            begin,
            end: begin,
            lengths: Ok(lengths.into()),
        }
    });
    judge(&appends, &lists.map(Vec::from));
}

#[test]
#[should_panic(expected = "is in the lists [0]")]
fn the_judge_finds_half_a_write() {
    judge_example([&[1], &[]], [1, 0]);
}

#[test]
#[should_panic(expected = "a cycle")]
fn the_judge_finds_half_a_read() {
    judge_example([&[1], &[1]], [1, 0]);
}

#[test]
#[should_panic(expected = "after its reply")]
fn the_judge_finds_a_stale_read() {
    judge_example([&[1], &[1]], [0, 0]);
}
