//! Clients whose requests span shards.
//!
//! They take the cluster for one Redis. All of them work at the same moments, on the same few keys, and rest
//! in between: loans go wrong where they meet, and a seed can afford only some hundreds of them. Each such
//! *phase* has one theme and keys of its own. The keys lie in a few slots, which the shard manager likes to
//! move.
//!
//! - [`appends`]: lists of numbers, from which the order of all transactions follows;
//! - [`readers`]: scripts and transactions that only read, among such appends; [`races`]: their rare moments;
//! - [`crowds`]: pipelines that share flights and epochs, among such appends;
//! - [`stocks`]: money, elements and values go from key to key, and none is made or lost;
//! - [`marks`]: views of all shards are taken while money is transferred, and have all of it;
//! - [`messages`]: a listener reads the writes that came before a message;
//! - [`documents`]: JSON documents and Bloom filters change together;
//! - [`search`]: every search is compared with a scan, and with what its client wrote;
//! - [`strings`]: deadlines, versions and scans;
//! - [`ranges`]: in some seeds the keys are in an ordered database, whose boundaries walk all the time.

mod appends;
mod crowds;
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

/// How many slots the keys lie in.
const TAGS: u64 = 11;

/// From the beginning of one phase to that of the next.
pub(super) const PHASE_MS: u64 = 1_500;

/// The number of the first of these clients; the others have lower ones.
const NUMBER_FIRST: usize = 100;

/// Runs the commands in its arguments, each behind the count of its words, and returns their replies.
const SCRIPT: &str = "local r,i={},1 while ARGV[i] do local n=i+ARGV[i] \
                      r[#r+1]=redis.call(unpack(ARGV,i+1,n)) i=n+1 end return r";

/// Makes a script too long for the event loop, in seeds with [`Theme::Races`].
const DELAY: &str = "for i=1,30000 do end ";

/// Gets the keys in its arguments, but only those that KEYS lists.
const LISTING: &str = "local r,s={},{} for _,k in ipairs(redis.call('KEYS','*'..ARGV[1]:match('}.*'))) \
                       do s[k]=1 end for i,k in ipairs(ARGV) do r[i]=s[k] and redis.call('GET',k) or '' \
                       end return r";

/// What the clients do in a phase.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Theme {
    /// They append numbers and read them.
    Appends,
    /// The same, and most of them only read.
    Readers,
    /// One pauses nodes in the middle of such reads, and the others rest.
    Races,
    /// Each has several further clients at one front end append and read in pipelines.
    Crowds,
    /// They transfer money between accounts.
    Transfers,
    /// They rename values and move elements.
    Chains,
    /// They use keys with deadlines, and the keys of the other clients.
    Expiries,
    /// Each writes keys of its own, and looks at their versions or scans for them.
    OwnKeys,
    /// They publish behind their writes.
    Messages,
    /// Their scripts draw chance, and some pass a limit.
    Limits,
    /// One takes marks while the others transfer money.
    Marks,
    /// Each has an ordered database of its own, and compares it with a sorted set.
    Ranges,
    /// Each changes documents and a Bloom filter of its own.
    Documents,
    /// Each writes hashes of its own, and searches for them.
    Search,
}

impl Theme {
    /// All of them. Appends show the most, so they come most often.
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

    /// Those for ordered databases. The histories of keys with deadlines are of database 0.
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

/// What is judged when the storm is over.
#[derive(Default)]
pub(super) struct Records {
    transactions: Vec<Transaction>,
    /// The last number that was handed out to be appended.
    number: u64,
    /// The phases that had transfers.
    banks: BTreeSet<u64>,
    /// The phases whose chains are known to be filled.
    chains: BTreeSet<u64>,
    /// The databases that are known to be ordered.
    ordered: BTreeSet<u8>,
}

/// How several commands become one step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Form {
    /// There is only one.
    Plain,
    /// All are GETs, and become one MGET.
    Mget,
    Multi,
    Script,
    /// A script that another thread must run.
    Long,
    /// A script whose request names none of its keys, only another key in the slot of the first.
    Undeclared,
    /// All are GETs of keys with one ending, and a script first lists those keys.
    Listing,
}

/// Commands that happen at one moment. The second word of each is a key.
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
        // Front ends remember which texts write.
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

/// What became of a step.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Fate {
    /// The reply of each command.
    Run(Vec<Reply>),
    /// A watched key had changed.
    NotRun,
    Refused,
    Unknown,
}

/// One of these clients.
struct Spanner {
    cluster: Rc<Cluster>,
    /// Its connection goes to a router, or to a node's one-Redis port.
    worker: Worker,
    /// Its other connection, as a cluster client.
    direct: Client,
    phase: u64,
    /// The token of its session, and the last number that it used there.
    session: Option<(String, u64)>,
    /// What its own ordered database holds.
    own: ranges::Own,
    ledger: documents::Ledger,
    written: search::Written,
}

/// Starts the clients, if the seed has any. Each ends when the cluster closes.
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

/// Reads what the clients have left, when all is calm, and judges it.
pub(super) async fn judge(cluster: &Rc<Cluster>) {
    let mut spanner = Spanner::new(cluster, cluster.options.spanners());
    let records = cluster.spans.take();
    spanner.judge_appends(&records.transactions).await;
    spanner.judge_stocks(&records).await;
    spanner.judge_ranges(&records).await;
}

/// The slots of their keys.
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

    /// This phase's keys of one kind.
    fn keys(&self, kind: &str, count: u64) -> Vec<String> {
        let name = format!("{kind}.{}", self.phase);
        (0..count)
            .map(|index| tagged(self.phase + index, &name))
            .collect()
    }

    /// The same in an order of chance, so that any of their shards may be the home.
    fn shuffled(&self, kind: &str, count: u64) -> Vec<String> {
        let mut keys = self.keys(kind, count);
        self.direct.prng.borrow_mut().shuffle(&mut keys);
        keys
    }

    /// Whether requests over shards are promised to work. Before that they are refused, split, or fail
    /// halfway.
    fn is_promised(&self) -> bool {
        self.cluster.judge.borrow().owners().have_loans()
    }

    /// These commands as one step, in any form that suits them.
    fn step(&self, commands: Vec<Request>) -> Step {
        let are_gets = commands.iter().all(|args| args[0] == b"GET");
        let form = match self.below(8) {
            0..3 if are_gets && self.is_promised() => Form::Mget,
            3..5 if self.is_promised() => Form::Undeclared,
            5 => Form::Script,
            _ => Form::Multi,
        };
        Step { form, commands }
    }

    /// The client that takes the cluster for one Redis.
    fn routed(&self) -> &Client {
        let (client, options) = (&self.worker.client, &self.cluster.options);
        if !client.is_routed() {
            let places = options.machines() + options.routers;
            client.go_to(self.below(places as u64) as usize, PortMode::Redis);
        }
        client
    }

    /// The cluster client, at a node that has this key: at its primary or at another replica, as the mode
    /// says. An ordered database has no cluster clients.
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

    /// The same for a slot.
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

    /// Counts a mark if these keys are in several shards.
    fn hit_over(&self, mark: Mark, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) {
        let judge = self.cluster.judge.borrow();
        let owners = keys
            .into_iter()
            .filter_map(|key| judge.owners().of(key.as_ref()));
        if owners.collect::<BTreeSet<_>>().len() > 1 {
            self.cluster.hit(mark);
        }
    }

    /// The reply to one command, if it is known to have run.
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

    /// Sends steps in one pipeline, once.
    async fn ask(&self, client: &Client, steps: &[Step]) -> Vec<Fate> {
        let (begun, is_promised) = (
            self.cluster.world.now(),
            self.is_promised() && client.is_routed(),
        );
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
            self.fate(step, answer.clone(), is_promised)
                .unwrap_or_else(|| {
                    self.cluster.fail("replies", told());
                    Fate::Unknown
                })
        };
        steps.iter().zip(&requests).map(fate).collect()
    }

    /// What an answer says of a step; `None` if the step must not get it.
    fn fate(&self, step: &Step, answer: Answer, is_promised: bool) -> Option<Fate> {
        let reply = match answer {
            Answer::Done(reply) => reply,
            Answer::Refused => return Some(Fate::Refused),
            Answer::Unknown => return Some(Fate::Unknown),
        };
        match (step.form, reply) {
            (_, Reply::Error(text))
                if text.starts_with("CROSSSLOT ") || text.starts_with("EXECABORT ") =>
            {
                (!is_promised).then_some(Fate::Refused)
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

    /// The replies to these reads, when all is calm; `None` if the seed has failed.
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
