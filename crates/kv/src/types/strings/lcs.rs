//! LCS: the longest common subsequence of two strings, by dynamic programming.
//!
//! `length[i][j]` is the LCS length of the first i and j bytes. Each row follows from the previous one, so
//! only two are kept, plus one bit for each cell with the direction for backtracking. Backtracking from the
//! last cell yields the common bytes. Among subsequences of equal length, this finds the one that Redis
//! finds.

use bytes::Bytes;
use kvorum_keyspace::{KeyAccess, Rule};
use kvorum_resp::{Args, Replies};

use crate::limits::LCS_TABLE_BYTES_MAX;
use crate::refusal::{Refusal, SYNTAX};
use crate::spec::{Clock, Cost, Group, Spec, TWO_KEYS};
use crate::types::strings::text;
use crate::work::Work;

const LCS: u16 = 27;

pub(super) const SPECS: &[Spec] = &[Spec::long(LCS, "lcs", -3, |keys, args| lcs(keys, args))
    .keys(TWO_KEYS, &["RO", "access"])
    .clock(Clock::Unused)
    .cost(|_| Cost::Reply)
    .docs(Group::String, "7.0.0")
    .summary("Computes the longest common subsequence of two strings.")
    .complexity("O(N*M) in the lengths of the strings")];

#[derive(Clone, Copy, Default, Debug)]
struct Options {
    /// LEN: reply only the length.
    length: bool,
    /// IDX: the positions of the matching runs.
    positions: bool,
    with_lengths: bool,
    /// MINMATCHLEN: shorter runs are left out.
    length_min: i64,
}

impl Options {
    fn parse(args: Args<'_>) -> Result<Self, Refusal> {
        let mut options = Self::default();
        let mut rest = args.cursor_from(3);
        while let Some(option) = rest.keyword() {
            match &*option {
                b"idx" => options.positions = true,
                b"len" => options.length = true,
                b"withmatchlen" => options.with_lengths = true,
                b"minmatchlen" => options.length_min = rest.integer()?,
                _ => return Err(SYNTAX),
            }
        }
        if options.length && options.positions {
            return Err(Refusal::new(
                "ERR If you want both the length and indexes, please just use IDX.",
            ));
        }
        Ok(options)
    }
}

fn lcs(keyspace: &KeyAccess, args: Args<'_>) -> Box<dyn Work> {
    match Table::new(keyspace, args) {
        Ok(table) => Box::new(table),
        Err(refusal) => Box::new(refusal),
    }
}

#[derive(Debug)]
struct Table {
    texts: [Bytes; 2],
    options: Options,
    /// The next pair of bytes to compare: an index into each string.
    next: [usize; 2],
    /// The LCS table's current row up to the column of `next`, and the previous row from there on. It is
    /// allocated only when computing starts, so that creating a `Table` costs nothing.
    lengths: Vec<u32>,
    /// The LCS length in the table cell that is one row above and one column left of `next`.
    corner: u32,
    /// For each table cell whose bytes differ, whether backtracking steps back in the first string or the
    /// second.
    leaves_first: Vec<bool>,
    /// The backtracking position; `run_len` counts the common bytes of the current run.
    back: [usize; 2],
    run_len: usize,
    /// The matching runs found so far, the last one first.
    runs: Vec<Run>,
}

/// A common run of bytes: its start in each string, and its length.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Run {
    starts: [usize; 2],
    len: usize,
}

/// The estimated nanoseconds to fill one cell of the LCS table, or to backtrack one step through it.
const UNITS_PER_PAIR: u64 = 2;

impl Table {
    fn new(keyspace: &KeyAccess, args: Args<'_>) -> Result<Self, Refusal> {
        let string = |at: usize| match text(keyspace.get(args.get(at))) {
            Ok(text) => Ok(text.unwrap_or_default()),
            Err(_) => Err(Refusal::new(
                "ERR The specified keys must contain string values",
            )),
        };
        let texts = [string(1)?, string(2)?];
        let options = Options::parse(args)?;
        let cells = (texts[0].len() as u64 + 1) * (texts[1].len() as u64 + 1);
        if cells * 4 > LCS_TABLE_BYTES_MAX {
            let refusal = Refusal::new(
                "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len",
            );
            // As in Redis, a script or transaction goes on after this error. At older feature levels it
            // aborts.
            return Err(match keyspace.follows(Rule::LcsRefuses) {
                true => refusal,
                false => refusal.stopping(keyspace),
            });
        }
        let texts = texts.map(|text| Bytes::copy_from_slice(&text.whole()));
        Ok(Self {
            options,
            next: [0, 0],
            lengths: Vec::new(),
            corner: 0,
            leaves_first: Vec::new(),
            back: [texts[0].len(), texts[1].len()],
            run_len: 0,
            runs: Vec::new(),
            texts,
        })
    }

    fn pairs(&self) -> usize {
        self.texts[0].len() * self.texts[1].len()
    }

    /// Fills up to `most` further cells of the LCS table, and returns their number. A row may have millions,
    /// so a call can end within a row.
    fn fill(&mut self, most: usize) -> usize {
        let [row, start] = self.next;
        let [first, second] = &self.texts;
        if row == first.len() || second.is_empty() {
            return 0;
        }
        let end = second.len().min(start.saturating_add(most));
        let (byte, mut corner) = (first[row], self.corner);
        for at in start..end {
            let (above, left) = (self.lengths[at + 1], self.lengths[at]);
            self.lengths[at + 1] = if byte == second[at] {
                corner + 1
            } else {
                above.max(left)
            };
            corner = above;
            if !self.options.length {
                self.leaves_first.push(above > left);
            }
        }
        (self.next, self.corner) = match end == second.len() {
            true => ([row + 1, 0], 0),
            false => ([row, end], corner),
        };
        end - start
    }

    /// Backtracks up to `most` steps. Returns whether it has reached the start of a string.
    fn go_back(&mut self, most: usize) -> bool {
        let [first, second] = &self.texts;
        let [mut i, mut j] = self.back;
        for _ in 0..most {
            let is_at_end = i == 0 || j == 0;
            let is_common = !is_at_end && first[i - 1] == second[j - 1];
            if !is_common && self.run_len > 0 {
                let (starts, len) = ([i, j], self.run_len);
                self.runs.push(Run { starts, len });
                self.run_len = 0;
            }
            if is_at_end {
                self.back = [i, j];
                return true;
            }
            if is_common {
                (i, j, self.run_len) = (i - 1, j - 1, self.run_len + 1);
            } else if self.leaves_first[(i - 1) * second.len() + j - 1] {
                i -= 1;
            } else {
                j -= 1;
            }
        }
        self.back = [i, j];
        false
    }
}

impl Work for Table {
    fn step(&mut self, units: u64) -> bool {
        let mut left = usize::try_from(units / UNITS_PER_PAIR).unwrap_or(usize::MAX);
        left = left.max(1);
        if self.lengths.is_empty() {
            self.lengths = vec![0; self.texts[1].len() + 1];
            let kept = if self.options.length { 0 } else { self.pairs() };
            self.leaves_first = Vec::with_capacity(kept);
        }
        while left > 0 {
            match self.fill(left) {
                0 if self.options.length => return true,
                0 => return self.go_back(left),
                filled => left -= filled,
            }
        }
        false
    }

    fn reply(&self, replies: &mut Replies<'_>) {
        let length = self.lengths.last().map_or(0, |length| i64::from(*length));
        if self.options.length {
            return replies.integer(length);
        }
        if !self.options.positions {
            let common = self.runs.iter().rev();
            let common = common.map(|run| &self.texts[0][run.starts[0]..run.starts[0] + run.len]);
            return replies.bulk(&common.collect::<Vec<_>>().concat());
        }
        let is_wanted = |run: &&Run| run.len as i64 >= self.options.length_min;
        replies.map(2);
        replies.bulk(b"matches");
        replies.array(self.runs.iter().filter(is_wanted).count());
        for run in self.runs.iter().filter(is_wanted) {
            replies.array(2 + usize::from(self.options.with_lengths));
            for start in run.starts {
                replies.array(2);
                replies.integer(start as i64);
                replies.integer((start + run.len - 1) as i64);
            }
            if self.options.with_lengths {
                replies.integer(run.len as i64);
            }
        }
        replies.bulk(b"len");
        replies.integer(length);
    }

    fn units(&self) -> u64 {
        let [first, second] = &self.texts;
        (self.pairs() + first.len() + second.len() + 2) as u64 * UNITS_PER_PAIR
    }

    fn bytes(&self) -> u64 {
        let [first, second] = &self.texts;
        let lengths = size_of::<u32>() * second.len();
        let pairs = if self.options.length { 0 } else { self.pairs() };
        (first.len() + second.len() + lengths + pairs) as u64
    }
}
