//! Searches over all shards, at any port.
//!
//! A search runs in phases. Each [tracks the covered slots](crate::fanout::sweeps), so it meets a moving slot
//! once. Unlike a sweep it queries all shards concurrently: it divides the slots as the last replies did, and
//! retries the slots that a reply has not covered. No two open requests name the same slot.
//!
//! A phase that reads documents is [validated](crate::validation), so that they show one moment.
//!
//! This front end's catalog may be stale. Shards [report that](kvorum_kv::search::message), and the search
//! restarts. A reply that comes from the catalog alone, such as an error or a list of indexes, is confirmed
//! by one shard first, since every shard has each acknowledged change.

mod cursors;
pub(crate) mod definitions;
mod memory;

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::containment::{FAILED, contained};
use kvorum_base::name::name_of;
use kvorum_base::slot::slot_of;
use kvorum_base::{Slot, SlotSet};
use kvorum_kv::search::message::{Question, Verdict};
use kvorum_kv::search::{
    Answer, Command, Coordinator, DATABASE, Definition, KEYS_MAX, Next, blocks_in, explain,
    is_shard_search, rows, script_of_add,
};
use kvorum_kv::validation::{self, Scope};
use kvorum_kv::{Catalog, SearchCommand as Is, Spec, installing, named, swept_slots};
use kvorum_resp::covered::{Covered, slot_args};
use kvorum_resp::{Args, ArgsBuf, Replies};

use crate::bugs;
use crate::config::Config;
use crate::context::{Context, spec_of};
use crate::dispatch::table::{Owner, SubRequest};
use crate::event::PortMode;
use crate::limits::{DELETE_BYTES_MAX, DELETE_KEYS_MAX, DIVISION_TICKS, SWEEP_TRIES_MAX};
use crate::outcome::Outcome;
use crate::request::{Call, RequestId};
use crate::validation::{Progress, Validation};
use cursors::{Cursors, Refill};
use definitions::{Done, check_permissions, text_of, unknown};
use memory::Memory;

const NO_MEMORY: &str =
    "OOM the results need more memory than this node or router has free. Ask for less at a time";
const MALFORMED: &str = "ERR a node does not say which slots it has searched";
const RESTLESS: &str =
    "TRYAGAIN the index or the ranges of the keys changed during every attempt to search";

const ABANDONED: &str = "ERR FT.DROPINDEX has stopped, since the client has closed its connection: some \
    documents are deleted, and the index is still there. Send the command again";

#[derive(Default, Debug)]
pub(crate) struct Searches {
    /// The running searches, by attempt number. A reply to an earlier attempt finds no entry.
    running: BTreeMap<u64, Search>,
    attempts: u64,
    /// A cache of parsed index definitions, by their encoded form.
    parsed: BTreeMap<Vec<u8>, Arc<Definition>>,
    cursors: Cursors,
    memory: Memory,
}

/// A client's search command, which is kept so that the search can be restarted.
#[derive(Debug)]
struct SearchRequest {
    request_id: RequestId,
    spec: &'static Spec,
    args: ArgsBuf,
    command: Is,
    since_tick: u64,
    restarts: u32,
    refill: Option<Refill>,
    /// True once FT.DROPINDEX DD has deleted its first page of documents.
    is_long_drop: bool,
}

#[derive(Debug)]
struct Search {
    order: SearchRequest,
    number: u64,
    /// The cluster metadata, with the index definitions, that this attempt was planned with.
    catalog: Arc<Catalog>,
    stage: Stage,
    /// The number of unanswered sub-requests.
    open: usize,
    /// `covered` has the slots that each shard has answered for in this round of queries. `seam` sums each
    /// shard's checksum of its key range bounds. The sum is zero unless keys moved between ranges meanwhile.
    covered: Vec<SlotSet>,
    seam: i64,
    /// The division of the slots by which all shards are asked at once.
    parts: Vec<SlotSet>,
    validation: Option<Validation>,
    /// The keys that FT.DROPINDEX has found at each shard.
    found: Vec<Vec<Vec<u8>>>,
}

#[derive(Debug)]
enum Stage {
    /// The reply is ready, and is sent once a shard confirms that the index definitions here are current.
    Confirming(Vec<u8>),
    Searching(Box<Coordinator>, Arc<Definition>),
    /// The write of FT.ADD or FT.DEL, sent to its slot's shard once no shard reports newer index definitions.
    Writing(ArgsBuf, Slot),
    /// FT.DROPINDEX with DD deletes a page of documents at each shard.
    Deleting {
        is_last: bool,
    },
}

impl Searches {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            cursors: Cursors::new(config.process_hash().into()),
            ..Self::default()
        }
    }

    pub(crate) fn begin(&mut self, cx: &mut Context, call: &Call<'_>, command: Is) {
        let mut order = SearchRequest {
            request_id: call.request_id,
            spec: call.spec,
            args: call.args.into(),
            command,
            since_tick: cx.env.now_tick,
            restarts: 0,
            refill: None,
            is_long_drop: false,
        };
        if command == Is::Cursor {
            order = match self.cursors.run(cx, call) {
                Ok(Some((args, refill))) => SearchRequest {
                    spec: spec_of(&args),
                    args,
                    command: Is::Aggregate,
                    refill: Some(refill),
                    ..order
                },
                Ok(None) => return,
                Err(text) => return cx.clients.reply_error(call.request_id, text),
            };
        }
        self.attempt(cx, order);
    }

    pub(crate) fn restart(&mut self, cx: &mut Context, number: u64) {
        match self.end_attempt(number).map(|search| search.order) {
            Some(order) if order.restarts == SWEEP_TRIES_MAX => {
                cx.clients.reply_error(order.request_id, RESTLESS);
            }
            Some(mut order) => {
                order.restarts += 1;
                self.attempt(cx, order);
            }
            None => {}
        }
    }

    fn end_attempt(&mut self, number: u64) -> Option<Search> {
        let search = self.running.remove(&number)?;
        self.memory.end(number);
        Some(search)
    }

    fn attempt(&mut self, cx: &mut Context, order: SearchRequest) {
        let stage = self
            .plan(cx, &order)
            .unwrap_or_else(|text| confirming(|replies| replies.error_bytes(&text)));
        self.attempts += 1;
        let (number, catalog) = (self.attempts, Arc::clone(&cx.env.catalog));
        let mut search = Search {
            order,
            number,
            catalog,
            stage,
            open: 0,
            covered: Vec::new(),
            seam: 0,
            parts: cx.division.parts(),
            validation: None,
            found: Vec::new(),
        };
        match search.stage {
            Stage::Confirming(_) | Stage::Writing(..) => {
                search.query(cx, &SlotSet::of_runs([(0, 0)]));
            }
            _ => search.begin_phase(cx),
        }
        self.running.insert(number, search);
    }

    fn plan(&mut self, cx: &Context, order: &SearchRequest) -> Done<Stage> {
        let (catalog, args) = (&cx.env.catalog, order.args.as_args());
        let client = cx
            .clients
            .get(order.request_id.conn)
            .ok_or("ERR the client is gone")?;
        let writes = matches!(order.command, Is::DropIndex | Is::Del | Is::Add);
        let permit = |keys: &[Vec<u8>]| check_permissions(client, (order.spec, args), keys, writes);
        let (command, skipped) = match order.command {
            Is::List => {
                let all = rows::all(catalog).filter_map(|(_, row)| self.definition(row));
                let shown = Vec::from_iter(all.filter(|index| permit(index.prefixes()).is_ok()));
                return Ok(confirming(|replies| {
                    replies.set(shown.len());
                    shown.iter().for_each(|index| replies.bulk(index.name()));
                }));
            }
            Is::DictDump => {
                let argv = Vec::from_iter(blocks_in(rows::dictionary(catalog, args.get(1))));
                return Ok(confirming(|replies| {
                    replies.set(argv.len());
                    argv.iter().for_each(|arg| replies.bulk(arg));
                }));
            }
            Is::DropIndex => (Command::Keys, 3),
            Is::Get => (Command::Get, 2),
            Is::Mget => (Command::GetMany, 2),
            Is::Spellcheck => (Command::Spellcheck, 2),
            Is::Info => (Command::Info, 2),
            Is::TagValues => (Command::TagValues, 2),
            Is::Aggregate => (Command::Aggregate, 2),
            Is::Hybrid => (Command::Hybrid, 2),
            _ => (Command::Search, 2),
        };
        let index = self
            .definition(rows::resolve(catalog, args.get(1)).1)
            .ok_or_else(|| unknown(order.spec, args.get(1)))?;
        permit(index.prefixes())?;
        let argv = Vec::from_iter(args.iter().skip(skipped));
        match order.command {
            Is::Del if !index.covers(argv[0]) => Ok(confirming(|replies| replies.integer(0))),
            Is::Del => writing([b"DEL", argv[0]].iter().collect(), args),
            Is::Add => {
                // As in Redis, FT.ADD takes a key outside the index's prefixes, so check access to it.
                if !index.covers(argv[0]) {
                    permit(&[argv[0].to_vec()])?;
                }
                writing(coordinate(|| script_of_add(&argv))?, args)
            }
            Is::SynDump => Ok(confirming(|replies| index.synonyms().reply(replies))),
            Is::Explain | Is::ExplainLines => {
                let text = coordinate(|| explain(&argv, &index))?;
                Ok(explaining(&text, order.command == Is::ExplainLines))
            }
            _ => {
                let mut search =
                    coordinate(|| Coordinator::new(command, &argv, Arc::clone(&index)))?;
                coordinate(|| search.read_dictionaries(|name| rows::dictionary(catalog, name)))?;
                Ok(Stage::Searching(search.into(), index))
            }
        }
    }

    fn definition(&mut self, row: &[u8]) -> Option<Arc<Definition>> {
        if !self.parsed.contains_key(row) {
            let definition = rows::definition_in(row)?;
            // Evict the index's old definition, or each FT.SYNUPDATE would leak a copy of the synonyms.
            self.parsed.retain(|_, old| old.name() != definition.name());
            self.parsed.insert(row.to_vec(), definition.into());
        }
        self.parsed.get(row).cloned()
    }

    /// Handles a shard's answer to a search. If the shard has newer index definitions than this front end,
    /// returns them, and the search must restart.
    pub(crate) fn answered(
        &mut self,
        cx: &mut Context,
        number: u64,
        request: &SubRequest,
        outcome: &Outcome<'_>,
    ) -> Option<Vec<u8>> {
        let search = self.running.get_mut(&number)?;
        if validation::is_step(request.spec) {
            let call = search.order.call(cx);
            let progress = search.validation.as_mut()?.answered(cx, &call, outcome);
            self.go_on(cx, number, progress);
            return None;
        }
        let mut taken = search.take(cx, request, outcome);
        // Building the reply copies the rows, so they may take only half of the free memory.
        if search.memory_bytes() > cx.clients.half_of_headroom() {
            taken = Err(NO_MEMORY.into());
        }
        if taken == Ok(None) && !self.memory.admits(cx, number, search.memory_bytes()) {
            let search = self.end_attempt(number)?;
            let answered = search.covered.len();
            let bytes = search.memory_bytes() / answered.max(1) * (answered + search.open);
            self.memory.put_aside(search.order, bytes);
            return None;
        }
        let progress = match taken {
            Err(text) => Progress::Failed(text),
            Ok(Some(catalog)) => return Some(catalog),
            Ok(None) if search.open > 0 => return None,
            // Restart: a key moved between key ranges during the search, and may be missing or found twice.
            Ok(None) if search.seam != 0 => {
                self.restart(cx, number);
                return None;
            }
            Ok(None) => {
                if matches!(search.stage, Stage::Searching(..)) {
                    search.parts = std::mem::take(&mut search.covered);
                    cx.division.learn(&search.parts, search.order.since_tick);
                }
                let call = search.order.call(cx);
                (search.validation.as_mut())
                    .map_or(Progress::Valid, |one| one.end_attempt(cx, &call))
            }
        };
        self.go_on(cx, number, progress);
        None
    }

    /// Ends or repeats a phase whose replies are complete, as its validation has decided.
    fn go_on(&mut self, cx: &mut Context, number: u64, progress: Progress) {
        let mut search = self.running.remove(&number).expect("a running search");
        let request_id = search.order.request_id;
        let done = match progress {
            Progress::Waiting => {
                self.running.insert(number, search);
                Ok(())
            }
            Progress::Again => {
                (search.repeat(cx)).map(|()| drop(self.running.insert(number, search)))
            }
            Progress::Failed(text) => Err(text),
            Progress::Valid => self.end_phase(cx, search),
        };
        if let Err(text) = done {
            cx.clients.reply_error(request_id, text);
        }
        if !self.running.contains_key(&number) {
            self.memory.end(number);
        }
    }

    fn end_phase(&mut self, cx: &mut Context, mut search: Search) -> Done {
        let request_id = search.order.request_id;
        // Stop a long FT.DROPINDEX DD if its client has disconnected. If it went on, the client's retry could
        // find the index gone. It could also delete documents that the client writes after reconnecting.
        let has_left = (cx.clients.get(request_id.conn)).is_none_or(|client| client.has_ended);
        if search.order.is_long_drop && has_left {
            return Err(ABANDONED.into());
        }
        match &mut search.stage {
            Stage::Confirming(stored) => cx.clients.reply_stored(request_id, stored),
            Stage::Writing(write, slot) => {
                let (write, slot) = (std::mem::take(write), *slot);
                search.stage = Stage::Confirming(Vec::new());
                search.send(cx, &write, slot);
                self.running.insert(search.number, search);
            }
            Stage::Deleting { is_last: false } => {
                (search.order.restarts, search.order.is_long_drop) = (0, true);
                self.attempt(cx, search.order);
            }
            Stage::Deleting { is_last: true } => {
                let without_option = search.order.args.as_args().iter().take(2).collect();
                let call = search.order.call(cx);
                cx.run_again(&call.with(call.spec, &without_option));
            }
            Stage::Searching(coordinator, index) => {
                match coordinate(|| coordinator.end_phase())? {
                    Next::Again => search.begin_phase(cx),
                    Next::Done(_) if search.order.command == Is::DropIndex => search.delete(cx),
                    // FT.SPELLCHECK used this process's dictionaries, so ask a shard if they are current.
                    Next::Done(answer) if search.order.command == Is::Spellcheck => {
                        search.stage = confirming(|replies| answer.reply(replies));
                        search.validation = None;
                        search.query(cx, &SlotSet::of_runs([(0, 0)]));
                    }
                    Next::Done(answer)
                        if !self.memory.admits(cx, search.number, answer.reply_bytes()) =>
                    {
                        self.memory.put_aside(search.order, answer.reply_bytes());
                        return Ok(());
                    }
                    Next::Done(answer) => return self.reply(cx, &search.order, answer, index),
                }
                match search.open {
                    0 => self.end_phase(cx, search)?,
                    _ => drop(self.running.insert(search.number, search)),
                }
            }
        }
        Ok(())
    }

    fn reply(
        &mut self,
        cx: &mut Context,
        order: &SearchRequest,
        mut answer: Answer,
        index: &Arc<Definition>,
    ) -> Done {
        answer.set_elapsed_ms(cx.env.ms_since(order.since_tick) as f64);
        match answer.into_cursors() {
            Ok((batch, _)) if let Some(refill) = order.refill => {
                self.cursors
                    .refill(cx, order.request_id, refill, batch, index)?;
            }
            Ok((first, second)) => self.cursors.open(cx, order, first, second, index)?,
            Err(answer) => cx.clients.reply(order.request_id, |replies| {
                replies.contained(|replies| answer.reply(replies));
            }),
        }
        Ok(())
    }

    pub(crate) fn tick(&mut self, cx: &mut Context) {
        while let Some((order, bytes)) = self.memory.next(cx) {
            self.attempt(cx, order);
            self.memory.resume(self.attempts, bytes);
        }
        let now_tick = cx.env.now_tick;
        let running = self.running.values().map(|search| &search.order);
        let refills = running
            .chain(self.memory.waiting())
            .filter_map(|order| order.refill);
        self.cursors.expire(now_tick, &refills);
        if now_tick.is_multiple_of(DIVISION_TICKS) {
            self.parsed.clear();
        }
    }
}

/// Runs one step of planning or merging a search, and turns a panic into an error. That is safe, since any
/// error discards the whole search.
fn coordinate<T>(step: impl FnOnce() -> Result<T, kvorum_kv::search::Error>) -> Done<T> {
    contained(step)
        .ok_or(FAILED)?
        .map_err(|error| text_of(&error))
}

fn confirming(write: impl FnOnce(&mut Replies<'_>)) -> Stage {
    Stage::Confirming(kvorum_resp::store(write))
}

fn explaining(text: &str, as_lines: bool) -> Stage {
    confirming(|replies| match as_lines {
        false => replies.bulk(text.as_bytes()),
        true => {
            replies.array(text.split('\n').count());
            text.split('\n').for_each(|line| replies.simple(line));
        }
    })
}

/// Returns the search stage that sends `write` to the shard of the key that FT.ADD or FT.DEL names.
fn writing(write: ArgsBuf, args: Args<'_>) -> Done<Stage> {
    let named = named(spec_of(&write), write.as_args(), DATABASE)
        .map_err(|refusal| refusal.text().to_owned())?;
    let slot = slot_of(&name_of(DATABASE, args.get(2)));
    Ok(Stage::Writing(named.unwrap_or(write), slot))
}

impl SearchRequest {
    /// Returns the parameters for a sub-request of this search: a fresh deadline, and access to any shard.
    fn call(&self, cx: &Context) -> Call<'_> {
        Call::new(
            self.request_id,
            PortMode::Redis,
            self.spec,
            self.args.as_args(),
            cx.env.deadline_tick(),
        )
    }
}

impl Search {
    /// Returns the memory of the result rows collected from the shards. It is 0 for FT.DROPINDEX, which holds
    /// few keys, and must never be restarted for lack of memory.
    fn memory_bytes(&self) -> usize {
        match &self.stage {
            Stage::Searching(coordinator, _) if self.order.command != Is::DropIndex => {
                coordinator.memory_bytes()
            }
            _ => 0,
        }
    }

    fn send(&mut self, cx: &mut Context, args: &ArgsBuf, slot: Slot) {
        self.open += 1;
        cx.send_generated(&self.order.call(cx), args, slot, Owner::Search(self.number));
    }

    /// Appends `slots` to a command, and sends it to the owner of the first slot. Does nothing without slots.
    fn send_for(&mut self, cx: &mut Context, mut args: ArgsBuf, slots: &SlotSet) {
        if let Some(first) = slots.next_from(0) {
            slot_args(slots).for_each(|arg| args.push(&arg));
            self.send(cx, &args, first);
        }
    }

    /// Sends the coordinator's next request to all shards.
    fn begin_phase(&mut self, cx: &mut Context) {
        // FT.GET reads one key, FT.INFO only reports progress, and FT.DROPINDEX deletes whatever it finds.
        let is_atomic = !matches!(self.order.command, Is::Get | Is::Info | Is::DropIndex);
        self.validation = match &self.stage {
            Stage::Searching(coordinator, _) if let Some(keys) = coordinator.located_keys() => {
                let is_checked = !cx.env.config.planted.has(bugs::PAGE_UNCHECKED);
                let located = self.validation.take().filter(|_| is_checked);
                located.map(|located| located.keep_moment(keys))
            }
            Stage::Searching(coordinator, index) if is_atomic && coordinator.reads_documents() => {
                let (scope, owner) = (Scope::Index(index.name()), Owner::Search(self.number));
                Validation::begin(cx, PortMode::Redis, scope, owner)
            }
            _ => None,
        };
        self.query_all(cx);
    }

    /// Reads again, since the replies do not show one moment.
    fn repeat(&mut self, cx: &mut Context) -> Done {
        match &mut self.stage {
            Stage::Searching(coordinator, _) if coordinator.located_keys().is_some() => {
                coordinate(|| coordinator.locate_again())?;
                self.begin_phase(cx);
            }
            Stage::Searching(coordinator, _) => {
                coordinator.repeat_phase();
                self.query_all(cx);
            }
            _ => {}
        }
        Ok(())
    }

    fn query_all(&mut self, cx: &mut Context) {
        for slots in self.parts.clone() {
            self.query(cx, &slots);
        }
    }

    fn query(&mut self, cx: &mut Context, slots: &SlotSet) {
        let (name, request) = match &self.stage {
            Stage::Searching(coordinator, _) => {
                (self.order.args.as_args().get(1), coordinator.request())
            }
            _ => Default::default(),
        };
        let question = Question::new(
            &self.catalog,
            name,
            request,
            self.order.command == Is::Verify,
        );
        let marker = self.validation.as_ref().map(Validation::marker);
        self.send_for(cx, question.args().iter().chain(&marker).collect(), slots);
    }

    /// Deletes the keys that FT.DROPINDEX has found. Each DEL has the keys of one shard, so it spans shards
    /// only if a slot has moved.
    fn delete(&mut self, cx: &mut Context) {
        let found = std::mem::take(&mut self.found);
        for keys in &found {
            let longest = keys.iter().map(Vec::len).max().unwrap_or(0);
            let count = (DELETE_BYTES_MAX / longest.max(1)).clamp(1, DELETE_KEYS_MAX);
            for keys in keys.chunks(count) {
                let mut args: ArgsBuf = [b"DEL"].iter().collect();
                (keys.iter()).for_each(|key| args.push(&name_of(DATABASE, key)));
                self.send(cx, &args, slot_of(args.as_args().get(1)));
            }
        }
        self.stage = Stage::Deleting {
            is_last: found.iter().all(|keys| keys.len() < KEYS_MAX),
        };
    }

    /// Merges a shard's reply, and asks again for slots it left out. Returns the shard's metadata if newer.
    fn take(
        &mut self,
        cx: &mut Context,
        request: &SubRequest,
        outcome: &Outcome<'_>,
    ) -> Done<Option<Vec<u8>>> {
        let reply = outcome.value()?;
        self.open -= 1;
        let Some(Ok(mut left)) = swept_slots(request.spec, request.args.as_args()) else {
            // The client gets the reply to the write of FT.ADD or FT.DEL.
            if let Stage::Confirming(stored) = &mut self.stage {
                *stored = reply.to_vec();
            }
            return Ok(None);
        };
        // Only a search's reply completes slots. If this request installed index definitions, search again.
        if is_shard_search(request.spec) {
            let covered = Covered::read(reply).filter(|covered| !covered.slots.is_empty());
            let mut covered = covered.ok_or(MALFORMED)?;
            left.remove_all(&covered.slots);
            let verdict = covered.result.text().and_then(Verdict::decode);
            match (verdict.ok_or(MALFORMED)?, &mut self.stage) {
                (Verdict::Catalog(catalog), _) => return Ok(Some(catalog.to_vec())),
                (Verdict::Behind, _) => {
                    let args = installing(self.catalog.encoded()).iter().collect();
                    self.send_for(cx, args, &covered.slots);
                }
                (Verdict::Partial(partial), Stage::Searching(coordinator, _)) => {
                    coordinate(|| coordinator.add(partial))?;
                    if let Some(validation) = &mut self.validation {
                        validation.add(cx, &covered).ok_or(MALFORMED)?;
                    }
                    if self.order.command == Is::DropIndex {
                        self.found.push(coordinator.take_keys());
                    }
                    self.seam = self.seam.wrapping_add(covered.seam);
                    self.covered.push(covered.slots);
                }
                (Verdict::Partial(_), _) => {}
            }
        }
        if !left.is_empty() {
            self.query(cx, &left);
        }
        Ok(None)
    }
}
