//! A search at the front end: it sends one request to all shards, and merges their partial results.
//!
//! A search that ranks text has two phases. The first counts documents and words, so that in the second all
//! shards score with the same statistics. Shards keep nothing between phases, so slots may move meanwhile.
//! BM25STD.NORM adds a phase between the two, which finds the best score.
//!
//! A page far down in the results takes two searches: one finds its keys, and one loads only those.

use std::mem;
use std::sync::Arc;

use crate::answer::Answer;
use crate::counts::Counts;
use crate::definition::Definition;
use crate::error::Result;
use crate::limits::PAGE_TRIES_MAX;
use crate::pipeline::{Output, Table};
use crate::plan::{Command, Format, Plan};
use crate::request;

/// The state of one search on the node that serves the client, from its arguments to its answer.
#[derive(Debug)]
pub struct Coordinator {
    definition: Arc<Definition>,
    plan: Plan,
    request: Vec<u8>,
    /// The shards' document and word counts so far, during the phase that collects statistics for scoring.
    counts: Option<Counts>,
    deep_page: Option<DeepPage>,
    /// With the scorer BM25STD.NORM: the client's plan, set aside while `plan` finds the best score.
    normalized: Option<Plan>,
}

#[derive(Debug)]
struct DeepPage {
    /// The client's arguments.
    args: Vec<Vec<u8>>,
    tries: u8,
    /// The keys of the requested page, without their documents, once a first search has found them.
    located: Option<Answer>,
    /// The encoded statistics by which that search has ranked them, if it needed any.
    statistics: Vec<u8>,
}

/// The outcome of a phase: one round of requests to all shards.
#[derive(Debug)]
pub enum Next {
    /// The search needs another round: send the new [`Coordinator::request`] to all shards.
    Again,
    /// The search is complete.
    Done(Answer),
}

impl Coordinator {
    /// Parses and plans the arguments after the name of the index.
    pub fn new(command: Command, args: &[&[u8]], definition: Arc<Definition>) -> Result<Self> {
        let mut coordinator = Self::direct(command, args, definition)?;
        // Fetch a page at a large offset in two searches: one finds its keys, and one loads their content.
        // BM25STD.NORM is exempt, since the second search would divide the scores by a different best score.
        if coordinator.plan.is_deep {
            let args = args.iter().map(|word| word.to_vec()).collect();
            coordinator.search_page(DeepPage {
                args,
                tries: 0,
                located: None,
                statistics: Vec::new(),
            })?;
        }
        Ok(coordinator)
    }

    fn direct(command: Command, words: &[&[u8]], definition: Arc<Definition>) -> Result<Self> {
        let (mut plan, mut words) = (Plan::new(command, words, &definition)?, words.to_vec());
        if command == Command::Search && plan.branches[0].query.is_ranked_by_tags() {
            // Name a scorer, so that the shards rank the matches. A SCORER from the client comes later in
            // the arguments, and wins.
            words.splice(1..1, ["SCORER", "BM25STD"].map(str::as_bytes));
            plan = Plan::new(command, &words, &definition)?;
        }
        let counts = plan
            .needs_counts()
            .then(|| Counts::new(plan.empty_statistics()));
        let mut normalized = None;
        if plan.is_normalized() {
            let best = Plan::new(command, &words, &definition)?.for_best_score(&definition)?;
            normalized = Some(mem::replace(&mut plan, best));
        }
        Ok(Self {
            definition,
            plan,
            request: request::encode(command, &words),
            counts,
            deep_page: None,
            normalized,
        })
    }

    /// Reads the dictionaries that FT.SPELLCHECK names. `find` returns no bytes for an unknown name.
    pub fn read_dictionaries<'a>(&mut self, find: impl Fn(&[u8]) -> &'a [u8]) -> Result<()> {
        (self.plan.spelling.as_mut()).map_or(Ok(()), |spelling| spelling.read_dictionaries(find))
    }

    /// Returns the request that each shard gets in this round, for
    /// [`ShardSearch::begin`](crate::ShardSearch::begin).
    pub fn request(&self) -> &[u8] {
        &self.request
    }

    /// Merges one shard's reply. A round's replies must cover each slot once. An error ends the search.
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

    /// Returns whether this round reads the documents of the answer, and not only statistics for scores.
    pub fn reads_documents(&self) -> bool {
        self.counts.is_none() && self.normalized.is_none()
    }

    /// Discards the replies of a round that [reads documents](Self::reads_documents), to send it again.
    pub fn repeat_phase(&mut self) {
        (self.plan.branches.iter_mut()).for_each(|branch| branch.stage.clear());
    }

    /// Returns the keys of a page at a large offset, while the search loads their content. The page is right
    /// only if none of them has changed since they were found.
    pub fn located_keys(&self) -> Option<impl Iterator<Item = &[u8]>> {
        Some(self.deep_page.as_ref()?.located.as_ref()?.keys())
    }

    /// Discards the [located keys](Self::located_keys), since one has changed, and begins to find them again.
    pub fn locate_again(&mut self) -> Result<()> {
        let page = self.deep_page.take().expect("a located page");
        self.search_page(DeepPage {
            tries: page.tries + 1,
            located: None,
            ..page
        })
    }

    /// Removes and returns the keys that [`Command::Keys`] has found since the last call.
    pub fn take_keys(&mut self) -> Vec<Vec<u8>> {
        match self.plan.branches[0].stage.take_output() {
            (_, Output::Rows(rows)) => rows.into_iter().map(|row| row.key).collect(),
            (_, Output::Groups(_)) => Vec::new(),
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.plan
            .branches
            .iter()
            .map(|branch| branch.stage.memory_bytes())
            .sum()
    }

    /// Ends a round of requests to the shards, once their replies cover all slots.
    pub fn end_phase(&mut self) -> Result<Next> {
        match (self.counts.take(), self.plan.format) {
            (Some(counts), Format::Info) => Ok(Next::Done(Answer::of_report(
                counts.into_report(&self.definition),
            ))),
            (Some(counts), _) => {
                counts.statistics.encode(&mut self.request);
                if let Some(page) = &mut self.deep_page {
                    page.statistics.clear();
                    counts.statistics.encode(&mut page.statistics);
                }
                self.plan.follow_counts(&counts.statistics);
                Ok(Next::Again)
            }
            (None, _) if let Some(normalized) = self.normalized.take() => {
                let best = self.answer()?.last_number().unwrap_or(0.0);
                self.request.extend(best.to_le_bytes());
                self.plan = normalized;
                Ok(Next::Again)
            }
            (None, _) => self.end_search(),
        }
    }

    fn end_search(&mut self) -> Result<Next> {
        let answer = self.answer()?;
        let Some(mut page) = self.deep_page.take() else {
            return Ok(Next::Done(answer));
        };
        match page.located.take() {
            None if answer.keys().next().is_none() => return Ok(Next::Done(answer)),
            None => page.located = Some(answer),
            Some(located) if located.keys().count() == answer.keys().count() => {
                return Ok(Next::Done(answer.with_total(located.total())));
            }
            // A document of this page no longer matches. Retry, because a client would mistake a short page
            // for the end of the results.
            Some(_) => page.tries += 1,
        }
        self.search_page(page).map(|()| Next::Again)
    }

    /// Begins the next of the two searches for a page at a large offset: the first finds the page's keys, and
    /// the second loads their content. After too many retries, runs the client's search unchanged.
    fn search_page(&mut self, page: DeepPage) -> Result<()> {
        let mut words = Vec::from_iter(page.args.iter().map(Vec::as_slice));
        let count = page
            .located
            .iter()
            .flat_map(Answer::keys)
            .count()
            .to_string();
        match &page.located {
            None => words.push(b"NOCONTENT"),
            Some(located) => {
                words.extend(["LIMIT", "0", &count, "INKEYS", &count].map(str::as_bytes));
                words.extend(located.keys());
            }
        }
        let search = |words| Self::direct(Command::Search, words, Arc::clone(&self.definition));
        *self = match search(&words) {
            Ok(mut next) if page.tries < PAGE_TRIES_MAX => {
                // The page must be scored as it was ranked.
                let is_counted = page.located.is_some() && !page.statistics.is_empty();
                if is_counted && next.counts.take().is_some() {
                    next.request.extend(&page.statistics);
                }
                next.deep_page = Some(page);
                next
            }
            _ => search(&words[..page.args.len()])?,
        };
        Ok(())
    }

    fn answer(&mut self) -> Result<Answer> {
        let stages = mem::take(&mut self.plan.pipeline.stages);
        let (columns, format) = (mem::take(&mut self.plan.pipeline.output), self.plan.format);
        let mut tables = self
            .plan
            .branches
            .drain(..)
            .map(|branch| match branch.query.nearest() {
                // For KNN, the total count is that of the k nearest documents, not of all matches.
                Some(_) => Table::of(branch.stage.into_table().rows),
                None => branch.stage.into_table(),
            });
        let (table, by_vector) = match (self.plan.fusion, format) {
            (Some(fusion), Format::Hybrid(Some(_))) => {
                let [by_text, by_vector] = fusion.keep_apart(tables);
                (by_text, Some(by_vector.pass_through(stages.clone())?))
            }
            (Some(fusion), _) => (fusion.fuse(tables), None),
            (None, _) => (tables.next().expect("no phase after the answer"), None),
        };
        let mut table = table.pass_through(stages)?;
        if let Some(spelling) = &self.plan.spelling {
            return spelling.report(&table.rows).map(Answer::of_report);
        }
        if let Format::Documents { .. } = format {
            table = table.in_order_of(&self.plan.requested)?;
        }
        Answer::of_table(table, columns, format)
            .with_second_list(by_vector)
            .check_names()
    }
}
