//! The messages between the front end and the shards. Both are decoded as untrusted input.
//!
//! | request | |
//! |---|---|
//! | version 1 | [`VERSION`] |
//! | command 1 | the number of the [`Command`] |
//! | varint count, blocks | the client's words behind the name of the index |
//! | the rest | in a second phase, the summed statistics; else nothing |
//! | best score 8 | only in the third phase of BM25STD.NORM |
//!
//! A partial result is the version, and then either the counts, or a block for each branch of the plan.
//! Such a block has the number of matches, and the rows or groups of the shard.

use kvorum_base::Reader;
use kvorum_base::cursor::{put_block, put_varint};

use crate::definition::Definition;
use crate::error::{Result, check_limit};
use crate::limits::REQUEST_BYTES_MAX;
use crate::plan::{Command, Plan};
use crate::query::Statistics;

/// The version of the search messages between nodes. Raise it when their format changes. That makes every
/// search fail during a rolling upgrade, so do not raise it just to correct the meaning of an argument. The
/// price is that, during the upgrade, a query with that argument may fail or differ between shards.
pub(crate) const VERSION: u8 = 1;

pub(crate) fn encode(command: Command, words: &[&[u8]]) -> Vec<u8> {
    let mut request = vec![VERSION, command as u8];
    put_varint(&mut request, words.len() as u64);
    words.iter().for_each(|word| put_block(&mut request, word));
    request
}

/// Decodes a search request into its plan and the statistics for scoring. The statistics are `None` if the
/// request asks the shard to count its own documents and words.
pub(crate) fn decode(
    request: &[u8],
    definition: &Definition,
) -> Result<(Plan, Option<Statistics>)> {
    let mut reader = open(request)?;
    let command = Command::ALL.get(usize::from(reader.u8("command")?));
    let command = *command.ok_or_else(|| reader.malformed("command"))?;
    let count = reader.varint("words")?;
    check_limit(count, REQUEST_BYTES_MAX as u64, "arguments")?;
    let words: Vec<&[u8]> = (0..count)
        .map(|_| reader.block("word"))
        .collect::<Result<_, _>>()?;
    let mut plan = Plan::new(command, &words, definition)?;
    let mut statistics = plan.empty_statistics();
    if plan.needs_counts() {
        if reader.is_empty() {
            return Ok((plan, None));
        }
        statistics.merge(&mut reader)?;
        plan.follow_counts(&statistics);
    }
    if plan.is_normalized() && reader.is_empty() {
        plan = plan.for_best_score(definition)?;
    } else if plan.is_normalized() {
        let best = f64::from_bits(reader.u64("best score")?);
        statistics.best_score = Some(best).filter(|best| *best > 0.0);
    }
    reader.end("request")?;
    Ok((plan, Some(statistics)))
}

/// Checks the version of a request or of a partial result.
pub(crate) fn open(message: &[u8]) -> Result<Reader<'_>> {
    let mut reader = Reader::new(message);
    match reader.u8("version")? {
        VERSION => Ok(reader),
        _ => Err(reader.malformed("version").into()),
    }
}
