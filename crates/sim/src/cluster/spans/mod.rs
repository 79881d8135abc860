//! Clients whose requests span shards.
//!
//! They use the cluster as a single Redis. All of them work at the same moments, on the same few keys, and
//! rest in between: cross-shard requests go wrong where they conflict, and a run can afford only some
//! hundreds of them. Each such *phase* has one workload (*theme*) and keys of its own. The keys lie in a few
//! slots, which the shard manager moves often.
//!
//! - [`appends`]: lists of numbers, from which the order of all transactions follows;
//! - [`readers`]: read-only scripts and transactions among such appends; [`races`]: their rare interleavings;
//! - [`crowds`]: simultaneous pipelines that are batched together, among such appends;
//! - [`stocks`]: money, elements and values go from key to key, and none is made or lost;
//! - [`marks`]: snapshots of all shards are taken while money is transferred, and must contain all of it;
//! - [`messages`]: a listener reads the writes that came before a message;
//! - [`documents`]: JSON documents and Bloom filters change together;
//! - [`search`]: every search is compared with a scan, and with what its client wrote;
//! - [`databases`]: flushes, counts, listings, searches and large writes, all on the same few keys;
//! - [`strings`]: TTLs, versions and scans;
//! - [`ranges`]: in some seeds the keys are in a range-partitioned database, whose ranges split and merge.

mod appends;
mod crowds;
mod databases;
mod documents;
mod limits;
mod marks;
mod messages;
mod races;
mod ranges;
mod readers;
pub(crate) mod search;
mod stocks;
mod strings;

use std::collections::BTreeSet;
use std::rc::Rc;

use kvorum_base::Slot;
use kvorum_base::slot::slot_of;
use kvorum_front::PortMode;

use super::Cluster;
use super::client::{Answer, Client, Request};
use super::coverage::Mark;
use super::reply::Reply;
use super::workload::{READ_TIMEOUT, Worker, may_go_on, request};
use crate::checkers::serializable::Transaction;
use crate::world::{Joining, Time, ms};

/// The number of hash tags, and so of slots, that the cross-shard clients' keys use.
const TAGS: u64 = 11;

/// The interval at which the cross-shard clients switch to the next workload and to new keys.
pub(super) const PHASE_MS: u64 = 1_500;

/// The client number of the first cross-shard client. Ordinary clients have lower numbers.
const NUMBER_FIRST: usize = 100;

/// A script that runs the commands in `ARGV`, each preceded by its argument count, and returns the replies.
const SCRIPT: &str = "local r,i={},1 while ARGV[i] do local n=i+ARGV[i] \
                      r[#r+1]=redis.call(unpack(ARGV,i+1,n)) i=n+1 end return r";

/// A Lua loop that makes a script slow enough to be moved to another thread, in runs with [`Theme::Races`].
const DELAY: &str = "for i=1,30000 do end ";

/// A script that GETs the keys in `ARGV`, but only those that a KEYS command in the script finds.
const LISTING: &str = "local r,s={},{} for _,k in ipairs(redis.call('KEYS','*'..ARGV[1]:match('}.*'))) \
                       do s[k]=1 end for i,k in ipairs(ARGV) do r[i]=s[k] and redis.call('GET',k) or '' \
                       end return r";

/// A workload of the clients that send cross-shard requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Theme {
    /// Clients append unique numbers to keys, and read them.
    Appends,
    /// Like `Appends`, but most requests only read.
    Readers,
    /// One client pauses nodes in the middle of read-only scripts, while the other clients are idle.
    Races,
    /// Each client starts several more, which send pipelines to one node or router at the same time.
    Crowds,
    /// Clients transfer money between accounts.
    Transfers,
    /// Clients rename large values, and move elements between lists.
    Chains,
    /// Clients use keys with a TTL, and the keys of the ordinary clients.
    Expiries,
    /// Each client writes keys of its own, and then watches them or scans for them.
    OwnKeys,
    /// Clients pipeline a PUBLISH after their writes.
    Messages,
    /// Clients run scripts that use random numbers, some of which exceed a memory limit.
    Limits,
    /// One client takes consistent snapshots of all shards, while the others transfer money.
    Marks,
    /// Each client has its own range-partitioned database, and compares it with the expected keys.
    Ranges,
    /// Each client changes JSON documents and a Bloom filter of its own.
    Documents,
    /// Each client writes hashes of its own, and searches for them.
    Search,
    /// Clients flush, count, list and search the same few keys that they write.
    Databases,
}

impl Theme {
    /// The default sequence of workloads. `Appends` finds the most bugs, so it comes most often.
    pub const MIXED: &[Self] = &[
        Self::Appends,
        Self::Transfers,
        Self::Appends,
        Self::Chains,
        Self::Readers,
        Self::Expiries,
        Self::Appends,
        Self::OwnKeys,
        Self::Messages,
        Self::Limits,
    ];

    /// The workloads for range-partitioned databases. `Expiries` is missing, since it needs database 0.
    pub const ORDERED: &[Self] = &[
        Self::Appends,
        Self::Ranges,
        Self::Transfers,
        Self::Ranges,
        Self::Appends,
        Self::Chains,
        Self::Readers,
        Self::Ranges,
        Self::OwnKeys,
        Self::Messages,
        Self::Limits,
    ];
}

/// The records of the cross-shard clients, which are checked after the faults stop.
#[derive(Default)]
pub(super) struct Records {
    transactions: Vec<Transaction>,
    /// The last number appended to a key. Each append uses a new one.
    number: u64,
    /// The periods of the run in which clients transferred money. Each period has its own accounts.
    banks: BTreeSet<u64>,
    /// The periods of the run for which the test's lists and large values are known to have been created.
    chains: BTreeSet<u64>,
    /// The databases that are known to be range-partitioned.
    ordered: BTreeSet<u8>,
    databases: databases::Histories,
}

/// The kind of request that runs several commands atomically.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Form {
    /// A single command, sent unchanged.
    Plain,
    /// One MGET, for commands that are all GETs.
    Mget,
    Multi,
    Script,
    /// A script so slow that the server moves it to another thread.
    Long,
    /// A script that declares none of the keys it uses. It declares only a dummy in its first key's slot.
    Undeclared,
    /// A script that lists keys with the KEYS command before it GETs them. The keys must share a suffix.
    Listing,
}

/// Commands that must run atomically. In each, the key follows the command name.
#[derive(Clone)]
struct Step {
    form: Form,
    commands: Vec<Request>,
}

impl Step {
    fn plain(args: &[&str]) -> Self {
        Self {
            form: Form::Plain,
            commands: vec![request(args)],
        }
    }

    fn keys(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.commands.iter().filter_map(|args| args.get(1))
    }

    fn requests(&self) -> Vec<Request> {
        let commands = self.commands.clone();
        let keys: Request = self.keys().cloned().collect();
        let named = match self.form {
            Form::Plain => return commands,
            Form::Mget => return vec![[request(&["MGET"]), keys].concat()],
            Form::Multi => {
                return [
                    vec![request(&["MULTI"])],
                    commands,
                    vec![request(&["EXEC"])],
                ]
                .concat();
            }
            Form::Listing => return vec![[request(&["EVAL", LISTING, "0"]), keys].concat()],
            Form::Script | Form::Long => keys,
            Form::Undeclared => vec![[&keys[0][..], b"'"].concat()],
        };
        let only_reads = commands
            .iter()
            .all(|args| matches!(&args[0][..], b"GET" | b"LRANGE"));
        let name = if only_reads && self.form == Form::Script {
            "EVAL_RO"
        } else {
            "EVAL"
        };
        // Nodes remember for each script text whether it writes. So append a Lua comment, which makes the
        // text differ between read-only and writing uses of `SCRIPT`.
        let delay = if self.form == Form::Long { DELAY } else { "" };
        let script = format!("{delay}{SCRIPT} --{only_reads}");
        let mut args = request(&[name, &script, &named.len().to_string()]);
        args.extend(named);
        for command in commands {
            args.push(command.len().to_string().into_bytes());
            args.extend(command);
        }
        vec![args]
    }
}

/// The outcome of an atomic group of commands.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Fate {
    /// The commands ran, with these replies.
    Run(Vec<Reply>),
    /// EXEC aborted, because a watched key had changed.
    NotRun,
    Refused,
    Unknown,
}

/// A client that sends requests whose keys lie in several shards.
struct Spanner {
    cluster: Rc<Cluster>,
    /// The main connection, to a router or to a node's port that serves the cluster as a single Redis.
    worker: Worker,
    /// A second connection, which goes directly to a key's shard as a Redis Cluster client does.
    direct: Client,
    phase: u64,
    /// The token of the client's exactly-once session, and the last sequence number used.
    session: Option<(String, u64)>,
    /// The expected keys of the client's own range-partitioned database.
    own: ranges::Own,
    ledger: documents::Ledger,
    written: search::Written,
}

/// Starts the cross-shard clients, if the run has any. They stop once `is_closing` is set.
pub(super) fn start(cluster: &Rc<Cluster>) -> Vec<Joining<()>> {
    let spanners = (0..cluster.options.spanners()).map(|index| Spanner::new(cluster, index));
    let mut clients: Vec<_> = spanners
        .map(|spanner| cluster.world.spawn(spanner.run()))
        .collect();
    if cluster.options.is_ordered && !clients.is_empty() {
        let operator = Spanner::new(cluster, clients.len() + 1);
        clients.push(cluster.world.spawn(operator.move_boundaries()));
    }
    clients
}

/// Reads and checks the cross-shard clients' data, after the faults have stopped.
pub(super) async fn judge(cluster: &Rc<Cluster>) {
    let mut spanner = Spanner::new(cluster, cluster.options.spanners());
    let records = cluster.spans.take();
    spanner.judge_appends(&records.transactions).await;
    spanner.judge_stocks(&records).await;
    spanner.judge_ranges(&records).await;
    spanner.judge_databases(&records.databases);
}

/// Returns the hash slots of the cross-shard clients' keys.
pub(super) fn slots() -> impl Iterator<Item = Slot> {
    (0..TAGS).map(|tag| slot_of(tagged(tag, "").as_bytes()))
}

fn tagged(tag: u64, name: &str) -> String {
    format!("{{z{}}}{name}", tag % TAGS)
}

impl Spanner {
    fn new(cluster: &Rc<Cluster>, index: usize) -> Self {
        let spanner = Self {
            cluster: Rc::clone(cluster),
            worker: Worker::new(cluster, NUMBER_FIRST + 2 * index),
            direct: Client::new(cluster, NUMBER_FIRST + 2 * index + 1),
            phase: 0,
            session: None,
            own: ranges::Own::new(index),
            ledger: documents::Ledger::default(),
            written: search::Written::default(),
        };
        if cluster.options.is_ordered {
            spanner.worker.client.select(ranges::SHARED);
            spanner.direct.select(ranges::SHARED);
        }
        spanner
    }

    async fn run(mut self) {
        let cluster = Rc::clone(&self.cluster);
        let (world, options) = (&cluster.world, &cluster.options);
        if options.is_ordered && !self.await_order().await {
            return;
        }
        loop {
            self.phase = world.now().as_millis() / PHASE_MS + 1;
            world
                .sleep(Time::from_millis(self.phase * PHASE_MS) - world.now())
                .await;
            let theme = options.themes[self.phase as usize % options.themes.len()];
            if theme == Theme::Appends && self.phase % 3 == 2 {
                self.add_ballast().await;
            }
            for _ in 0..options.phase_activities {
                self.think(10).await;
                if cluster.is_closing.get() {
                    return;
                }
                match theme {
                    Theme::Appends => self.appends().await,
                    Theme::Readers => self.readers().await,
                    Theme::Races if self.direct.number == NUMBER_FIRST + 1 => self.race().await,
                    Theme::Races => break,
                    Theme::Crowds => self.crowd().await,
                    Theme::Transfers => self.transfers().await,
                    Theme::Messages => self.announce().await,
                    Theme::Limits => self.draw_or_overrun().await,
                    Theme::Chains => self.chains().await,
                    Theme::Expiries => self.expiries().await,
                    Theme::OwnKeys => self.own_keys().await,
                    Theme::Marks if self.direct.number == NUMBER_FIRST + 1 => self.mark().await,
                    Theme::Marks => self.transfers().await,
                    Theme::Ranges => self.own_ranges().await,
                    Theme::Documents => self.documents().await,
                    Theme::Search => self.search().await,
                    Theme::Databases => self.databases().await,
                }
            }
        }
    }

    fn below(&self, bound: u64) -> u64 {
        self.direct.below(bound)
    }

    async fn think(&self, most_ms: u64) {
        self.cluster.world.sleep(ms(self.below(most_ms))).await;
    }

    /// Returns `count` keys in different slots, named after `kind` and the current phase of the workload.
    fn keys(&self, kind: &str, count: u64) -> Vec<String> {
        let name = format!("{kind}.{}", self.phase);
        (0..count)
            .map(|index| tagged(self.phase + index, &name))
            .collect()
    }

    /// Like [`Self::keys`], but in random order, so that any of their shards may coordinate the request.
    fn shuffled(&self, kind: &str, count: u64) -> Vec<String> {
        let mut keys = self.keys(kind, count);
        self.direct.prng.borrow_mut().shuffle(&mut keys);
        keys
    }

    /// Wraps commands into one atomic request of a random kind: MGET, MULTI or a script.
    fn step(&self, commands: Vec<Request>) -> Step {
        let are_gets = commands.iter().all(|args| args[0] == b"GET");
        let form = match self.below(8) {
            0..3 if are_gets => Form::Mget,
            3..5 => Form::Undeclared,
            5 => Form::Script,
            _ => Form::Multi,
        };
        Step { form, commands }
    }

    /// Returns the main client, pointed at a port that serves the whole cluster as a single Redis.
    fn routed(&self) -> &Client {
        let (client, options) = (&self.worker.client, &self.cluster.options);
        if !client.is_routed() {
            let places = options.machines() + options.routers;
            client.go_to(self.below(places as u64) as usize, PortMode::Redis);
        }
        client
    }

    /// Returns the Redis Cluster client, pointed at the key's primary or at a follower, as `mode` says. For a
    /// range-partitioned database, which cluster clients cannot use, it points at a random node.
    fn direct(&self, key: &str, mode: PortMode) -> &Client {
        if self.cluster.options.is_ordered {
            self.direct.go_to(
                self.below(self.cluster.options.nodes as u64) as usize,
                PortMode::Redis,
            );
            return &self.direct;
        }
        self.direct_to(slot_of(key.as_bytes()), mode)
    }

    /// Returns the Redis Cluster client, pointed at the slot's primary or at a follower, as `mode` says.
    fn direct_to(&self, slot: Slot, mode: PortMode) -> &Client {
        let group = self.cluster.judge.borrow().owners().of_slot(slot);
        let suits = |node: &kvorum_node::Node| {
            let replica = group.and_then(|group| node.inspect(group));
            replica.is_some_and(|replica| replica.raft.is_leader() == (mode == PortMode::Primary))
        };
        let mut hosts = self.cluster.hosts();
        hosts.retain(|host| host.with_node(suits) == Some(true));
        let host = self.direct.prng.borrow_mut().pick(&hosts);
        self.direct.go_to(host.map_or(0, |host| host.index()), mode);
        &self.direct
    }

    /// Counts the coverage event `mark` if `keys` lie in more than one shard.
    fn hit_over(&self, mark: Mark, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) {
        let judge = self.cluster.judge.borrow();
        let owners = keys
            .into_iter()
            .filter_map(|key| judge.owners().of(key.as_ref()));
        if owners.collect::<BTreeSet<_>>().len() > 1 {
            self.cluster.hit(mark);
        }
    }

    /// Sends one command and returns its reply; `None` if it was refused or its outcome is unknown.
    async fn reply_to(&self, args: &[&str]) -> Option<Reply> {
        match self.query_one(&Step::plain(args)).await {
            Fate::Run(mut replies) => replies.pop(),
            _ => None,
        }
    }

    async fn query_one(&self, step: &Step) -> Fate {
        self.ask(self.routed(), std::slice::from_ref(step))
            .await
            .remove(0)
    }

    /// Sends atomic groups of commands in one pipeline, without retries, and returns each group's outcome.
    async fn ask(&self, client: &Client, steps: &[Step]) -> Vec<Fate> {
        let (begun, is_routed) = (self.cluster.world.now(), client.is_routed());
        let place = client.place();
        let requests: Vec<Vec<Request>> = steps.iter().map(Step::requests).collect();
        let mut answers = client.ask(&requests.concat()).await.into_iter();
        let fate = |(step, requests): (&Step, &Vec<Request>)| {
            let answer = answers.nth(requests.len() - 1).expect("each has an answer");
            let told = || {
                let args = step.commands.iter().map(|args| args.join(&b' '));
                let args = args.collect::<Vec<_>>().join(&b';');
                let (args, answer) = (String::from_utf8_lossy(&args), format!("{answer:?}"));
                format!("{:?} {args:.300} -> {answer:.300} since {begun}", step.form)
            };
            self.cluster
                .trace(|| format!("client {} at {place:?}: {}", client.number, told()));
            self.fate(step, answer.clone(), is_routed)
                .unwrap_or_else(|| {
                    self.cluster.fail("replies", told());
                    Fate::Unknown
                })
        };
        steps.iter().zip(&requests).map(fate).collect()
    }

    /// Converts the answer to the atomic request `step` into its outcome; `None` for an invalid reply.
    fn fate(&self, step: &Step, answer: Answer, is_routed: bool) -> Option<Fate> {
        let reply = match answer {
            Answer::Done(reply) => reply,
            Answer::Refused => return Some(Fate::Refused),
            Answer::Unknown => return Some(Fate::Unknown),
        };
        match (step.form, reply) {
            (_, Reply::Error(text))
                if text.starts_with("CROSSSLOT ") || text.starts_with("EXECABORT ") =>
            {
                (!is_routed).then_some(Fate::Refused)
            }
            (Form::Plain, reply) => Some(Fate::Run(vec![reply])),
            (Form::Multi, Reply::Array(replies)) if replies.is_empty() => Some(Fate::NotRun),
            (form, Reply::Array(replies)) if replies.len() == step.commands.len() => {
                let mark = match form {
                    Form::Mget => Mark::ReadsOverShards,
                    Form::Undeclared => Mark::UndeclaredOverShards,
                    _ => Mark::TransactionsOverShards,
                };
                self.hit_over(mark, step.keys());
                Some(Fate::Run(replies))
            }
            _ => None,
        }
    }

    /// Retries the final reads until all succeed, and returns their replies; `None` if the run has failed.
    async fn read_at_last(&self, reads: Vec<Request>) -> Option<Vec<Reply>> {
        let end = self.cluster.world.now() + READ_TIMEOUT;
        while may_go_on(&self.cluster, end) {
            let answers = self.routed().ask(&reads).await.into_iter();
            let replies = answers.map(|answer| match answer {
                Answer::Done(reply) => Some(reply),
                Answer::Refused | Answer::Unknown => None,
            });
            if let Some(replies) = replies.collect() {
                return Some(replies);
            }
            self.worker.back_off().await;
        }
        None
    }
}
