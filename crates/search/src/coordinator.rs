//! A search at the front end: it sends one request to all shards, and merges their partial results.
//!
//! A search that ranks text has two rounds. The first counts documents and words, so that in the second all
//! shards score with the same statistics. Shards keep nothing between rounds, so slots may move meanwhile.

use std::mem;
use std::sync::Arc;

use crate::answer::Answer;
use crate::counts::Counts;
use crate::definition::Definition;
use crate::error::Result;
use crate::pipeline::Table;
use crate::plan::{Command, Format, Plan};
use crate::request;

/// One command, from its words to its answer.
#[derive(Debug)]
pub struct Coordinator {
    definition: Arc<Definition>,
    plan: Plan,
    request: Vec<u8>,
    /// The sums so far, during a counting round.
    counts: Option<Counts>,
}

/// What follows a round.
#[derive(Debug)]
pub enum Next {
    /// All shards must get the new [`Coordinator::request`].
    Again,
    /// The coordinator has ended.
    Done(Answer),
}

impl Coordinator {
    /// Checks the words behind the name of the index.
    pub fn new(command: Command, words: &[&[u8]], definition: Arc<Definition>) -> Result<Self> {
        let plan = Plan::new(command, words, &definition)?;
        let counts = plan
            .needs_counts()
            .then(|| Counts::new(plan.empty_statistics()));
        Ok(Self {
            definition,
            plan,
            request: request::encode(command, words),
            counts,
        })
    }

    /// The bytes for [`ShardSearch::begin`](crate::ShardSearch::begin) in this round.
    pub fn request(&self) -> &[u8] {
        &self.request
    }

    /// Merges the partial result of slots that no other one of this round covers. An error ends the search.
    pub fn add(&mut self, partial: &[u8]) -> Result<()> {
        let mut reader = request::open(partial)?;
        if let Some(counts) = &mut self.counts {
            counts.merge(&mut reader)?;
        } else {
            for branch in &mut self.plan.branches {
                branch
                    .stage
                    .merge(reader.block("branch")?, self.plan.pipeline.input.len())?;
            }
        }
        Ok(reader.end("partial result")?)
    }

    /// Ends the round, when the partial results cover all slots.
    pub fn end_round(&mut self) -> Result<Next> {
        match (self.counts.take(), self.plan.format) {
            (Some(counts), Format::Info) => Ok(Next::Done(Answer::of_report(
                counts.into_report(&self.definition),
            ))),
            (Some(counts), _) => {
                counts.statistics.encode(&mut self.request);
                Ok(Next::Again)
            }
            (None, _) => self.answer().map(Next::Done),
        }
    }

    fn answer(&mut self) -> Result<Answer> {
        let stages = mem::take(&mut self.plan.pipeline.stages);
        let (columns, format) = (mem::take(&mut self.plan.pipeline.output), self.plan.format);
        let mut tables = self
            .plan
            .branches
            .drain(..)
            .map(|branch| match branch.query.nearest() {
                // Only the nearest count as results.
                Some(_) => Table::of(branch.stage.into_table().rows),
                None => branch.stage.into_table(),
            });
        let (table, by_vector) = match (self.plan.fusion, format) {
            (Some(fusion), Format::Hybrid(Some(_))) => {
                let [by_text, by_vector] = fusion.keep_apart(tables);
                (by_text, Some(by_vector.pass_through(stages.clone())?))
            }
            (Some(fusion), _) => (fusion.fuse(tables), None),
            (None, _) => (tables.next().expect("no round after the answer"), None),
        };
        Ok(
            Answer::of_table(table.pass_through(stages)?, columns, format)
                .with_second_list(by_vector),
        )
    }
}
