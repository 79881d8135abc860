//! A whole database is one linearizable object: flushes, counts, listings and searches are atomic.
//!
//! [`serializable`](super::serializable) needs keys that only grow, so it cannot judge a removal. This model
//! has a few keys, and [`kvorum_history::linearizable`] searches for an order of all requests on them.

use kvorum_history::linearizable::Model;
use kvorum_history::{Operation, Outcome};

/// The number of keys of the model.
pub const KEYS: usize = 5;

/// The number that each key holds; `None` if the key is absent.
pub type Contents = [Option<u64>; KEYS];

/// An atomic request. Keys are given by their index in [`Contents`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input {
    /// Stores a number that no other request uses in all these keys.
    Set(Vec<usize>, u64),
    Delete(Vec<usize>),
    Rename(usize, usize),
    Flush,
    Read,
}

/// What a reply says about the keys as they were before its request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    Nothing,
    Values(Contents),
    /// Whether each key exists.
    Names([bool; KEYS]),
    /// How many of the keys exist; for a deletion, how many of its keys.
    Count(usize),
    /// The sum of all numbers.
    Sum(u64),
    /// Whether any key exists; for a renaming, whether its source does.
    Found(bool),
}

#[derive(Debug)]
pub struct Database;

impl Model for Database {
    type Input = Input;
    type Output = Output;
    type State = Contents;

    fn initial(&self) -> Contents {
        [None; KEYS]
    }

    fn step(
        &self,
        state: &Contents,
        operation: &Operation<Input, Output>,
        next: &mut Vec<Contents>,
    ) {
        let (mut after, mut found) = (*state, state.iter().flatten().count());
        match operation.input {
            Input::Set(ref keys, number) => keys.iter().for_each(|key| after[*key] = Some(number)),
            Input::Delete(ref keys) => {
                found = keys.iter().filter_map(|key| after[*key].take()).count();
            }
            Input::Rename(from, to) => {
                found = usize::from(state[from].is_some());
                after[to] = after[from].take().or(state[to]);
            }
            Input::Flush => after = [None; KEYS],
            Input::Read => {}
        }
        let fits = match &operation.outcome {
            Outcome::Done(Output::Values(values)) => values == state,
            Outcome::Done(Output::Names(names)) => *names == state.map(|value| value.is_some()),
            Outcome::Done(Output::Count(count)) => *count == found,
            Outcome::Done(Output::Sum(sum)) => *sum == state.iter().flatten().sum(),
            Outcome::Done(Output::Found(is_found)) => *is_found == (found > 0),
            _ => true,
        };
        next.extend(fits.then_some(after));
    }

    fn is_read(&self, operation: &Operation<Input, Output>) -> bool {
        operation.input == Input::Read
    }
}

#[cfg(test)]
mod tests {
    use kvorum_history::linearizable::{BUDGET, Verdict, check};
    use kvorum_history::{History, Time};

    use super::*;

    /// Judges a read that runs while `writes` run one after the other, on keys of which the first exists.
    fn is_possible(writes: &[Input], read: Output) -> bool {
        let mut history = History::default();
        let mut run = |input, called, returned, output| {
            let id = history.called(0, input, Time::from_millis(called));
            history.returned(id, Outcome::Done(output), Time::from_millis(returned));
        };
        run(Input::Set(vec![0], 1), 0, 1, Output::Nothing);
        run(Input::Read, 2, 100, read);
        for (write, at) in writes.iter().zip((10..).step_by(10)) {
            run(write.clone(), at, at + 1, Output::Nothing);
        }
        check(&Database, &Vec::from_iter(history.operations()), BUDGET) == Verdict::Linearizable
    }

    #[test]
    fn a_renamed_key_counts_once() {
        let possible =
            [0, 1, 2].map(|count| is_possible(&[Input::Rename(0, 1)], Output::Count(count)));
        assert_eq!(possible, [false, true, false]);
    }

    #[test]
    fn a_later_write_does_not_show_without_an_earlier_one() {
        let writes = [Input::Set(vec![1], 2), Input::Delete(vec![0])];
        let possible = [0, 1, 2, 3].map(|sum| is_possible(&writes, Output::Sum(sum)));
        assert_eq!(possible, [false, true, true, true]);
    }
}
