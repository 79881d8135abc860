//! A keyspace that is driven as a replica drives one.

use kvorum_base::{Prng, SessionId, SlotSet, UnixMillis};
use kvorum_kv::{
    Change, Delta, Keyspace, LEVEL_MAX, Loader, NodeCommand, Run, apply, find, read, read_view,
    resolve,
};
use kvorum_resp::{ArgsBuf, Replies};

/// The secret of all tests.
pub(crate) const SECRET: [u8; 16] = *b"0123456789abcdef";

/// One request to its stored reply: a read at once, a write by way of its encoded form. Nothing that
/// is expired is removed besides.
pub(crate) fn request(keyspace: &mut Keyspace, args: &ArgsBuf) -> Vec<u8> {
    let mut stored = Vec::new();
    let mut replies = Replies::stored(&mut stored);
    let args = args.as_args();
    match find(args) {
        Err(refusal) => refusal.reply(&mut replies),
        Ok(spec) => match spec.run {
            Run::Write { .. } => {
                let mut command = Vec::new();
                match resolve(spec, args, &mut command) {
                    Err(refusal) => refusal.reply(&mut replies),
                    Ok(()) => apply(keyspace, &command, &mut replies),
                }
            }
            Run::Node(NodeCommand::ViewRead) => read_view(keyspace, args, &mut replies),
            _ => read(spec, args, keyspace, &mut replies),
        },
    }
    assert!(replies.is_whole(), "a reply to {args:?} is not whole");
    stored
}

/// The same for words with spaces between them, as text.
pub(crate) fn run(keyspace: &mut Keyspace, args: &str) -> String {
    let reply = request(keyspace, &args.split(' ').collect());
    String::from_utf8_lossy(&reply).into_owned()
}

/// A new keyspace at a clock, of the newest level.
pub(crate) fn keyspace_at(clock: u64) -> Keyspace {
    keyspace_of_level(LEVEL_MAX, clock)
}

/// A new keyspace as one was before a level was raised.
pub(crate) fn keyspace_of_level(level: u32, clock: u64) -> Keyspace {
    let mut keyspace = Keyspace::new(SECRET);
    keyspace.raise_level(level);
    keyspace.advance_clock(UnixMillis(clock));
    keyspace
}

/// The keyspace that a view of this one becomes.
pub(crate) fn view_and_load(keyspace: &Keyspace) -> Keyspace {
    let mut view = keyspace.view();
    let mut loader = Loader::new(SECRET);
    while let Some(item) = view.next_item() {
        loader.load(item).expect("an item of a view");
    }
    let loaded: Keyspace = loader.finish().expect("a whole view");
    loaded.check();
    loaded
}

/// A keyspace that hides these slots and holds nothing.
pub(crate) fn target(slots: &SlotSet) -> Keyspace {
    let mut served = SlotSet::all();
    served.remove_all(slots);
    let mut target = Keyspace::serving(SECRET, served, SessionId(1));
    target.raise_level(LEVEL_MAX);
    target
}

/// What a move sends: bytes of elements, and how many changes.
pub(crate) fn send(delta: &mut Delta, target: &mut Keyspace) -> (usize, usize) {
    let (mut bytes, mut changes) = (0, 0);
    while let Some(change) = delta.next_change() {
        if let Change::Splice { elements, .. } = &change {
            let len = elements.len();
            assert!(len <= 4096, "a change of {len} bytes");
            bytes += len;
        }
        assert!(target.stage(&SlotSet::all(), change));
        changes += 1;
    }
    (bytes, changes)
}

/// Draws requests: few keys, so that they meet; all kinds; sessions with repeated numbers.
#[derive(Clone, Debug)]
pub(crate) struct Requests {
    keys: u64,
    tokens: Vec<String>,
    sequence: u64,
}

impl Requests {
    pub(crate) fn new(keys: u64) -> Self {
        Self {
            keys,
            tokens: Vec::new(),
            sequence: 1,
        }
    }

    /// Some keys share a slot, some have a slot of their own.
    pub(crate) fn key(&self, prng: &mut Prng) -> String {
        let number = prng.below(self.keys);
        if number.is_multiple_of(3) {
            format!("{{tag}}{number}")
        } else {
            format!("key:{number}")
        }
    }

    /// Notes the tokens of sessions that were opened.
    pub(crate) fn learn(&mut self, replies: &[Vec<u8>]) {
        for reply in replies {
            let text = String::from_utf8_lossy(reply);
            if let Some(token) = text.split("\r\n").nth(1)
                && kvorum_kv::Token::parse(token.as_bytes()).is_some()
            {
                self.tokens.push(token.to_owned());
            }
        }
    }

    pub(crate) fn draw(&mut self, prng: &mut Prng) -> ArgsBuf {
        let mut args = self.args(prng);
        let first_key = args.get(1).cloned().unwrap_or_default();
        let can_wrap = !args[0].starts_with("FLUSH") && !args[0].starts_with("KVORUM");
        if can_wrap && args[0] != "MSET" && prng.chance(1, 5) && !self.tokens.is_empty() {
            // Mostly new numbers, some repeated, some long past; few commands, so that a repeated
            // number often meets its own.
            let token = self.tokens[prng.index(self.tokens.len())].clone();
            self.sequence += prng.below(3);
            let sequence = self
                .sequence
                .saturating_sub(prng.below(5) * prng.below(12))
                .max(1);
            if prng.chance(1, 2) {
                args = vec!["INCR".to_owned(), first_key];
            }
            let wrapped = ["KVORUM.ONCE".to_owned(), token, sequence.to_string()];
            args = wrapped.into_iter().chain(args).collect();
        }
        args.iter().collect()
    }

    /// What jobs over the keyspace ask for: views that come and go, fences, and writes that meet them.
    pub(crate) fn draw_of_a_job(&self, prng: &mut Prng) -> ArgsBuf {
        let (name, number) = (prng.below(20), prng.below(4));
        let text = match prng.below(6) {
            0 | 1 => format!("KVORUM.VIEW PIN v{name} {} 0 9000", 1 + prng.below(20)),
            2 => format!("KVORUM.VIEW KEEP v{name} {}", 1 + prng.below(20)),
            3 => format!("KVORUM.VIEW DROP v{name}"),
            4 => format!(
                "KVORUM.FENCE RAISE f{name} {} {number} 0 16383",
                9000 * (1 + name)
            ),
            _ => {
                let (key, end) = (self.key(prng), 9000 * (1 + name));
                format!("KVORUM.FENCEDSET {key} fenced f{name} {end} {number}")
            }
        };
        text.split(' ').collect()
    }

    /// The same, and transactions: some that find their versions, some that do not.
    pub(crate) fn draw_more(&mut self, prng: &mut Prng) -> ArgsBuf {
        if prng.chance(3, 4) {
            return self.draw_any(prng);
        }
        let key = |prng: &mut Prng| format!("{{tag}}{}", 3 * prng.below(self.keys.div_ceil(3)));
        let watched = match prng.below(3) {
            0 => format!("1 {} {}", key(prng), prng.below(200)),
            // Never there: its slot's last removal is early in the test, or not yet.
            1 => format!("1 {{tag}}none {}", prng.below(2)),
            _ => "0".to_owned(),
        };
        let count = 1 + prng.below(4);
        let mut text = format!("KVORUM.EXEC {watched} {count}");
        for _ in 0..count {
            let key = key(prng);
            let other = format!("{{tag}}{}", 3 * prng.below(self.keys.div_ceil(3)));
            text += &match prng.below(15) {
                13 => " 2 SPOP {tag}set0".to_owned(),
                14 => " 3 SRANDMEMBER {tag}set0 -4".to_owned(),
                0 => format!(" 3 SET {key} {}", prng.below(100)),
                1 => format!(" 5 SET {key} v PX {}", prng.below(400)),
                2 => format!(" 3 INCRBY {key} {}", prng.below(100)),
                3 => format!(" 2 DEL {key}"),
                4 => format!(" 2 GETDEL {key}"),
                5 => format!(" 3 PEXPIRE {key} {}", prng.below(400)),
                6 => format!(" 4 SETBIT {key} {} {}", prng.below(300), prng.below(2)),
                7 => format!(" 6 BITFIELD {key} INCRBY u8 #{} 77", prng.below(30)),
                8 => format!(" 3 RENAME {key} {other}"),
                9 => format!(" 4 COPY {key} {other} REPLACE"),
                10 => format!(" 5 BITOP XOR {key} {key} {other}"),
                11 => format!(" 2 BITCOUNT {key}"),
                _ => format!(" 2 GET {key}"),
            };
        }
        if prng.chance(1, 4) && !self.tokens.is_empty() {
            self.sequence += prng.below(3);
            let token = &self.tokens[prng.index(self.tokens.len())];
            text = format!("KVORUM.ONCE {token} {} {text}", self.sequence.max(1));
        }
        text.split(' ').collect()
    }

    /// The same, or a request on a collection.
    pub(crate) fn draw_any(&mut self, prng: &mut Prng) -> ArgsBuf {
        if prng.chance(2, 3) {
            return self.draw(prng);
        }
        if prng.chance(1, 6) {
            return derived_args(prng).iter().collect();
        }
        if prng.chance(1, 5) {
            return document_args(prng).split(' ').collect();
        }
        collection_args(prng).iter().collect()
    }

    fn args(&self, prng: &mut Prng) -> Vec<String> {
        let key = self.key(prng);
        let value = match prng.below(12) {
            0 => "x".repeat(prng.below(3000) as usize),
            1 => String::new(),
            _ => prng.below(1000).to_string(),
        };
        let ms = prng.below(400).to_string();
        let text = match prng.below(24) {
            0..6 => return vec!["SET".to_owned(), key, value],
            6 => format!("SET {key} v PX {}", prng.below(400) + 1),
            7 => format!("SET {key} w KEEPTTL GET"),
            8 => format!("SET {key} n NX"),
            9 => format!("SET {key} p XX EX 1"),
            10 => format!("DEL {key} {key}"),
            11 | 12 => format!("INCRBY {key} {}", prng.below(100)),
            13 => format!("APPEND {key} more"),
            14 => format!("SETRANGE {key} {} piece", prng.below(40)),
            15 | 16 => format!("PEXPIRE {key} {ms}"),
            17 => format!("PEXPIRE {key} -1 LT"),
            18 => format!("PERSIST {key}"),
            19 => format!("GETEX {key} PX {}", prng.below(400) + 1),
            20 => format!("GETDEL {key}"),
            21 => format!("INCRBYFLOAT {key} 0.{}", prng.below(1000)),
            22 if prng.chance(1, 8) => "FLUSHALL".to_owned(),
            22 => format!("MSET {{tag}}0 {ms} {{tag}}3 {ms}"),
            _ => format!("KVORUM.SESSION {}", prng.below(20) + 1),
        };
        text.split(' ').map(str::to_owned).collect()
    }
}

/// A request on a collection: few keys of each type and few members, so that they meet; sometimes very many
/// at once, so that some collections are large. All keys are of one slot.
pub(crate) fn collection_args(prng: &mut Prng) -> Vec<String> {
    let kind = prng.index(TYPES.len());
    let key = |prng: &mut Prng| {
        let kind = if prng.chance(1, 50) {
            prng.index(TYPES.len())
        } else {
            kind
        };
        format!("{{tag}}{}{}", TYPES[kind], prng.below(3))
    };
    let many = [1, 1, 1, 1, 4, 4, 40, 300][prng.index(8)];
    let member = |prng: &mut Prng| match prng.below(100) {
        0 => "long".repeat(700),
        _ => format!("m{}", prng.below(900)),
    };
    let members = |prng: &mut Prng| -> Vec<String> { (0..many).map(|_| member(prng)).collect() };
    let pairs = |prng: &mut Prng| -> Vec<String> {
        let numbers = (0..many).map(|_| (prng.below(50).to_string(), member(prng)));
        numbers
            .flat_map(|(number, member)| [number, member])
            .collect()
    };
    let place = |prng: &mut Prng| (prng.below(60) as i64 - 20).to_string();
    let (key, other) = (key(prng), key(prng));
    if prng.chance(1, 60) {
        let ms = prng.below(900).to_string();
        return match prng.chance(1, 2) {
            true => vec!["PEXPIRE".to_owned(), key, ms],
            false => vec!["DEL".to_owned(), key_of(kind)],
        };
    }
    let args = |text: String| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
    match (kind, prng.below(10)) {
        (0, 0..7) if prng.chance(1, 2) => {
            let (ms, fields) = (prng.below(3000), format!("FIELDS {many}"));
            let (command, rest) = match prng.below(4) {
                0 => (format!("HPEXPIRE {key} {ms}"), members(prng)),
                1 => (format!("HGETEX {key} PERSIST"), members(prng)),
                _ => (format!("HSETEX {key} PX {ms}"), reversed(pairs(prng))),
            };
            [args(format!("{command} {fields}")), rest].concat()
        }
        (0, 0..5) => [args(format!("HSET {key}")), reversed(pairs(prng))].concat(),
        (0, 5..7) => [args(format!("HDEL {key}")), members(prng)].concat(),
        (0, 7) => args(format!("HINCRBY {key} n{} 3", prng.below(5))),
        (0, 8) => args(format!("HSETNX {key} m{} v", prng.below(900))),
        (0, _) => args(format!("HINCRBYFLOAT {key} f 0.5")),
        (1, 0..3) => [args(format!("RPUSH {key}")), members(prng)].concat(),
        (1, 3) => [args(format!("LPUSH {key}")), members(prng)].concat(),
        (1, 4) => args(format!("LPOP {key} {}", prng.below(many + 1))),
        (1, 5) => args(format!(
            "LTRIM {key} {} -{}",
            prng.below(20),
            prng.below(20) + 1
        )),
        (1, 6) => args(format!("LSET {key} {} other", place(prng))),
        (1, 7) => args(format!("LREM {key} {} m{}", place(prng), prng.below(900))),
        (1, 8) => args(format!("LINSERT {key} BEFORE m{} between", prng.below(900))),
        (1, _) => args(format!("LMOVE {key} {other} LEFT RIGHT")),
        (2, 0..5) => [args(format!("SADD {key}")), members(prng)].concat(),
        (2, 5) => [args(format!("SREM {key}")), members(prng)].concat(),
        (2, 6) => args(format!("SPOP {key} {}", prng.below(many + 1))),
        (2, 7) => args(format!("SPOP {key}")),
        (2, 8) => args(format!("SMOVE {key} {other} m{}", prng.below(900))),
        (2, _) => args(format!("SUNIONSTORE {key} {key} {other}")),
        (3, 0..5) => [args(format!("ZADD {key}")), pairs(prng)].concat(),
        (3, 5) => [args(format!("ZREM {key}")), members(prng)].concat(),
        (3, 6) => args(format!("ZPOPMAX {key} {}", prng.below(many + 1))),
        (3, 7) => args(format!("ZINCRBY {key} 1.5 m{}", prng.below(900))),
        (3, 8) => args(format!("ZREMRANGEBYSCORE {key} {} 20", prng.below(20))),
        (3, _) => args(format!("ZUNIONSTORE {key} 2 {key} {other} WEIGHTS 1 -1")),
        (_, 0..4) => {
            // The ids of two of three streams can be guessed.
            let id = if key.ends_with('2') { "*" } else { "5-*" };
            [args(format!("XADD {key} {id}")), pairs(prng)].concat()
        }
        _ => args(stream_args(prng, &key, &other)),
    }
}

const TYPES: [&str; 5] = ["hash", "list", "set", "sorted", "stream"];

/// A request on a document with several nodes, or on a Bloom filter that grows.
fn document_args(prng: &mut Prng) -> String {
    let (key, number) = (format!("{{tag}}json{}", prng.below(2)), prng.below(60));
    let items = String::from_iter((0..=number).map(|_| format!(" {}", prng.below(100_000))));
    match prng.below(12) {
        0 | 1 => format!(
            "JSON.SET {key} $ {} NX",
            crate::documents::large_document(80)
        ),
        2 => format!(
            "JSON.SET {key} $.map.k{number} \"{}\"",
            "long".repeat(10 * number as usize)
        ),
        3 => format!("JSON.DEL {key} $.*['k{number}',{number}]"),
        4 | 5 => format!("JSON.ARRINSERT {key} $.list {number}{items}"),
        6 => format!("JSON.NUMINCRBY {key} $..id 0.1"),
        7 => format!("PEXPIRE {key}{} {number}", ["", "seen"][prng.index(2)]),
        _ => format!("BF.MADD {key}seen{items}"),
    }
}

/// What consumers do with a stream, and what takes away from it.
fn stream_args(prng: &mut Prng, key: &str, other: &str) -> String {
    let group = format!("g{}", prng.below(2));
    let reader = format!("{group} c{}", prng.below(3));
    let ids: String = (0..=prng.below(9))
        .map(|_| format!(" 5-{}", prng.below(120)))
        .collect();
    let count = prng.below(30) + 1;
    let way = ["KEEPREF", "DELREF", "ACKED"][prng.index(3)];
    match prng.below(16) {
        0..3 => format!("XGROUP CREATE {key} {group} 0 MKSTREAM"),
        3..6 => format!("XREADGROUP GROUP {reader} COUNT {count} STREAMS {key} {other} > 0"),
        6 => format!("XREADGROUP GROUP {reader} STREAMS {key} >"),
        7 if count.is_multiple_of(2) => format!(
            "XNACK {key} {group} SILENT IDS {}{ids}",
            ids.matches(' ').count()
        ),
        8 if count.is_multiple_of(2) => {
            format!("XIDMPRECORD {key} {group} i{} 5-{count}", count % 7)
        }
        7 | 8 => format!("XACK {key} {group}{ids}"),
        9 => format!("XCLAIM {key} {reader} 0{ids} FORCE"),
        10 => format!("XAUTOCLAIM {key} {reader} 50 0 COUNT {count}"),
        11 if prng.chance(1, 2) => format!(
            "XACKDEL {key} {group} {way} IDS {}{ids}",
            ids.matches(' ').count()
        ),
        11 => format!("XDEL {key}{ids}"),
        12 => format!("XTRIM {key} MAXLEN {} {way}", prng.below(200)),
        13 => format!("XGROUP SETID {key} {group} 0"),
        14 => format!("XGROUP DELCONSUMER {key} {reader}"),
        _ => format!("XGROUP DESTROY {key} {group}"),
    }
}

/// A request that keeps what it computes: elements in another order, counts of them, places on the earth.
fn derived_args(prng: &mut Prng) -> Vec<String> {
    let number = |prng: &mut Prng| prng.below(3);
    let (from, to) = (number(prng), number(prng));
    let degrees = |prng: &mut Prng| format!("{}.{}", prng.below(170) as i64 - 85, prng.below(1000));
    let (east, north) = (degrees(prng), degrees(prng));
    let (member, meters) = (prng.below(900), 1 << prng.below(25));
    let text = match prng.below(10) {
        0 => format!("SORT {{tag}}list{from} ALPHA DESC STORE {{tag}}list{to}"),
        1 => format!("SORT {{tag}}set{from} BY nosort LIMIT 3 9 STORE {{tag}}list{to}"),
        2 => format!(
            "SORT {{tag}}list{from} BY {{tag}}hash*->m1 ALPHA GET # GET {{tag}}* LIMIT 0 40 STORE {{tag}}list{to}"
        ),
        3 | 4 => format!("PFADD {{tag}}seen{to} m{member} {east} {north}"),
        5 => format!("PFMERGE {{tag}}seen{to} {{tag}}seen{from}"),
        6 | 7 => format!("GEOADD {{tag}}sorted{to} {east} {north} m{member}"),
        8 => format!(
            "GEORADIUS {{tag}}sorted{from} {east} {north} {meters} m STORE {{tag}}sorted{to}"
        ),
        _ => format!(
            "GEOSEARCHSTORE {{tag}}sorted{to} {{tag}}sorted{from} FROMLONLAT {east} {north} BYBOX {meters} \
             {meters} m COUNT 30 STOREDIST"
        ),
    };
    text.split(' ').map(str::to_owned).collect()
}

fn key_of(kind: usize) -> String {
    format!("{{tag}}{}0", TYPES[kind])
}

/// Fields before their values, not numbers before members.
fn reversed(pairs: Vec<String>) -> Vec<String> {
    pairs.into_iter().rev().collect()
}

/// How many seeds or steps a slow random test runs: all with `KVORUM_TEST_THOROUGH`, and else a few.
pub(crate) fn seeds(few: u64, all: u64) -> u64 {
    std::env::var_os("KVORUM_TEST_THOROUGH").map_or(few, |_| all)
}
