//! Random programs of the commands and options that came after Redis 7.2, for Redis 8 and Valkey 9.
//!
//! Each server gets the forms that it has; kvorum has those of both. Only Redis gets wrong requests, since
//! kvorum refuses in its words. Not sent:
//!
//! - A digest of another length together with GET: Redis 8.8 replies twice.
//! - XREAD with `+` to Valkey, which tells nothing if the last entry was deleted.
//! - XREADGROUP with CLAIM of entries that were delivered in one millisecond: Redis tells them in the order
//!   of their delivery, kvorum in that of their ids.
//! - XREADGROUP with CLAIM and another id before `>`: Redis 8.8 forgets the option from there on.

use super::permitted::Agree;
use super::requests::{Args, Maker, Request, args_from};
use super::servers::{Link, REDIS_8, Servers};

/// `a/b` is one of the words, and `_` none. `@` and a kind is a key. `?` is a digit below 4. `FIELDS`,
/// `PAIRS` and `IDS` come with their counts. `$s`, `$ms`, `$at` and `$pat` are times that are long past or
/// far away.
const OF_BOTH: &[&str] = &[
    "HSET @hash f? ? f? ? f? ?",
    "HSET @hash f? ? f? ?",
    "HDEL @hash f?",
    "HINCRBY @hash f? 1",
    "HSETNX @hash f? ?",
    "HLEN @hash",
    "HGETALL @hash",
    "HEXPIRE @hash $s _/NX/XX/GT/LT FIELDS",
    "HPEXPIRE @hash $ms _/NX/XX/GT/LT FIELDS",
    "HEXPIREAT @hash $at _/NX/XX/GT/LT FIELDS",
    "HPEXPIREAT @hash $pat _/NX/XX/GT/LT FIELDS",
    "HTTL/HPTTL/HEXPIRETIME/HPEXPIRETIME @hash FIELDS",
    "HTTL/HPTTL/HEXPIRETIME/HPEXPIRETIME @hash FIELDS",
    "HPERSIST/HGETDEL @hash FIELDS",
    "HGETEX @hash _/PERSIST FIELDS",
    "HGETEX @hash EX $s FIELDS",
    "HGETEX @hash PXAT $pat FIELDS",
    "HSETEX @hash _/FNX/FXX _/KEEPTTL PAIRS",
    "HSETEX @hash PX $ms _/FNX/FXX PAIRS",
    "HSETEX @hash _/FNX/FXX EXAT $at PAIRS",
    "RENAME @hash @hash",
    "COPY @hash @hash REPLACE",
    "EXISTS @hash @hash @text",
    "DEL @hash/@text",
    "SET @text x/y",
    "SET @text x/y IFEQ x/y _/GET _/KEEPTTL",
    "SET @text x/y PXAT 900000000000? IFEQ x/y",
    "MSETEX 2 @text x/y @text x/y _/NX/XX _/KEEPTTL",
    "MSETEX 3 @text x @text y @text x PXAT 900000000000? _/NX/XX",
    "GET/PEXPIRETIME @text",
];

const OF_REDIS: &[&str] = &[
    "HPEXPIREAT @hash $pat FIELDS NX/XX/GT/LT",
    "HGETEX @hash FIELDS PXAT $pat",
    "HSETEX @hash PAIRS FNX/FXX KEEPTTL",
    "SET @text x/y IFNE x/y _/GET _/NX/XX",
    "SET @text x/y IFDEQ/IFDNE eaf06c6480b2cd11/EAF06C6480B2CD11/0123456789abcdef _/GET",
    "SET @text x/y IFDEQ/IFDNE short",
    "DELEX @text IFEQ/IFNE/IFDEQ/IFDNE x/y/eaf06c6480b2cd11",
    "DELEX/DIGEST @text",
    "APPEND @text ??????????",
    "BITOP DIFF/DIFF1/ANDOR/ONE @text @text _/@text _/@text",
    "XADD @stream 1-* f v",
    "XADD @stream 1-* f v",
    "XADD @stream 1-* f v",
    "XADD @stream _/KEEPREF/DELREF/ACKED MAXLEN 3/5/9 1-* f v",
    "XGROUP CREATE @stream g/h 0 MKSTREAM",
    "XREADGROUP GROUP g/h c COUNT 1/3/9 STREAMS @stream >",
    "XREADGROUP GROUP g/h c COUNT 1/3/9 STREAMS @stream >",
    "XGROUP CREATE @stream g/h 0/$ MKSTREAM ENTRIESREAD ?/9",
    "XGROUP SETID @stream g/h 0/1-? ENTRIESREAD ?/9",
    "XINFO GROUPS @stream",
    "XCLAIM @stream g/h c 0 1-0 TIME 2000 JUSTID FORCE",
    "XCLAIM @stream g/h c 0 1-1 TIME 1000 JUSTID FORCE",
    "XCLAIM @stream g/h c 0 1-2 TIME 3000 JUSTID FORCE",
    "XREADGROUP GROUP g/h c/d COUNT 1/2/9 CLAIM 900000 _/NOACK STREAMS @stream >/>/>/0",
    "XREADGROUP CLAIM 900000/900000/-1/x GROUP g/h d STREAMS @stream @stream > >/0",
    "XACK @stream g/h 1-? 1-? 1-4/1-5/1-6",
    "XDELEX @stream _/KEEPREF/DELREF/ACKED IDS",
    "XACKDEL @stream g/h _/KEEPREF/DELREF/ACKED IDS",
    "XTRIM @stream MAXLEN ? KEEPREF/DELREF/ACKED",
    "XTRIM @stream DELREF/ACKED MINID 1-?/1-6",
    "XTRIM @stream MAXLEN ~ ? DELREF/ACKED",
    "XRANGE @stream - +",
    "XPENDING @stream g/h",
    "XREAD COUNT 2 STREAMS @stream @stream + +/0",
    "DEL @stream/@text/@text/@text",
];

const OF_VALKEY: &[&str] = &[
    "HPEXPIREAT @hash $pat XX GT/LT FIELDS",
    "HSETEX @hash NX/XX _/FNX/FXX PAIRS",
    "HGETEX @hash PXAT 1 PXAT $pat FIELDS",
    "DELIFEQ @text x/y",
];

/// The streams `far0` and `far1` are in the far future, so `*` gives the same ids at both servers. Floats are
/// exact in binary, and no score is minus zero.
const OF_88: &[&str] = &[
    "INCREX @text",
    "INCREX wide BYINT ?/-?/9223372036854775807/-9223372036854775808 _/SATURATE",
    "INCREX wide LBOUND/UBOUND ?/-? SATURATE",
    "INCREX @text BYINT ?/-? LBOUND -?/?/1.5 UBOUND ?/9/x _/SATURATE _/SATURATE/PERSIST/ENX",
    "INCREX @text _/SATURATE UBOUND/LBOUND ? EXAT $at _/ENX/PERSIST",
    "INCREX @text _/ENX PXAT 1/900000000000?",
    "INCREX @text EX/PX 0/-1/x/9223372036854775807 _/ENX",
    "INCREX @text BYFLOAT ?.25/-?.5/?/-0/1e2/inf/x _/PERSIST",
    "INCREX @text LBOUND -?.5/?/-inf/inf BYFLOAT ?.25/-?.5 UBOUND ?.75/9/inf/nan _/SATURATE",
    "INCREX @text BYFLOAT/BYINT 1 BYFLOAT/BYINT/UBOUND 2",
    "SET @text ?/?/-?/x/inf",
    "GET/PEXPIRETIME/DEL @text",
    "ZADD @sorted ?.5/inf/-inf m? ?.5 m?",
    "SADD @set m? m?",
    "ZUNION/ZINTER 3 @sorted @sorted @set AGGREGATE COUNT WITHSCORES",
    "ZUNION/ZINTER 2 @sorted @set WEIGHTS ?/-?.5/inf 0.25/-inf AGGREGATE COUNT WITHSCORES",
    "ZUNION 2 @sorted @set AGGREGATE COUNT/MAX AGGREGATE COUNT/MIN WITHSCORES",
    "ZUNIONSTORE/ZINTERSTORE/ZDIFFSTORE @sorted 2 @sorted @sorted/@set AGGREGATE COUNT",
    "ZRANGE @sorted 0 -1 WITHSCORES",
    "XADD far0/far1 IDMP p/q i?/j? * f ?",
    "XADD far0/far1 _/NOMKSTREAM IDMP p/q i? MAXLEN ? */*/*/5-5 f ?",
    "XADD far0/far1 IDMPAUTO p/q * f/g 0/1 g/f 0/1",
    "XADD far0/far1 IDMPAUTO p _/IDMPAUTO/IDMP q */5-* f ?",
    "XCFGSET far0/far1/none IDMP-MAXSIZE ?/3/3/10001",
    "XCFGSET far0/@text IDMP-DURATION 100/100/86400/86401 _/IDMP-MAXSIZE/IDMP-DURATION 3",
    "XLEN far0/far1",
    "XADD @stream 1-* f v",
    "XADD @stream 1-* f v",
    "XGROUP CREATE @stream g/h 0 MKSTREAM",
    "XGROUP SETID @stream g/h 0/1-?",
    "XGROUP DELCONSUMER @stream g/h c/d",
    "XREADGROUP GROUP g/h c COUNT 1/3/9 STREAMS @stream >/>/0",
    "XREADGROUP GROUP g/h c/d COUNT 1/2/9 CLAIM 900000 STREAMS @stream >",
    "XNACK @stream g/h SILENT/FAIL/FATAL IDS _/FORCE",
    "XNACK @stream g/h SILENT/FAIL/FATAL IDS _/FORCE",
    "XNACK @stream g/h FAIL/FATAL _/FORCE RETRYCOUNT ?/-1 IDS",
    "XPENDING @stream g/h",
    "XPENDING @stream g/h IDLE 900000 - + 99",
    "XCLAIM @stream g/h d 900000 1-? 1-? _/JUSTID",
    "XAUTOCLAIM @stream g/h d 900000 0/1-? COUNT 1/2 _/JUSTID",
    "XACK @stream g/h 1-?",
    "XDELEX @stream KEEPREF/DELREF/ACKED IDS",
    "XINFO GROUPS @stream",
    "COPY @stream @stream REPLACE",
    "DEL @stream/@text/@sorted/@set",
];

/// The requests before and behind each program of [`OF_88`].
const BEFORE_88: &str = "
XADD far0 99999999999999-* f v
XADD far1 99999999999999-* f v";
const BEHIND_88: &str = "
XADD far0 IDMP p last * f v
EVAL return{unpack(redis.call('XINFO','STREAM',KEYS[1]),15,26)} 1 far0
DEL own
XADD own 99999999999999-1 f v
XADD own 99999999999999-2 f v
XIDMPRECORD own p i 99999999999999-2
XIDMPRECORD own p i 99999999999999-2
XIDMPRECORD own p i 99999999999999-1
XIDMPRECORD own p j 99999999999999-3
XIDMPRECORD own p j x
XIDMPRECORD none p j 1
XADD own IDMP p i * f v
XGROUP CREATE own g 0
XNACK own g FATAL IDS 1 99999999999999-2 FORCE
XINFO STREAM own
XINFO STREAM own FULL";

/// Requests that are sent as they are.
const WRITTEN: &str = "
HSET one f v
HSCAN one 0 NOVALUES
HSCAN one 0 NOVALUES MATCH g* COUNT 5
CLIENT KILL MAXAGE 9000
CLIENT KILL MAXAGE 0
CLIENT KILL MAXAGE x";

pub(super) const BEFORE_THE_END: &str = "
HSET part stays 1 ends 2
HPEXPIRE part 20 FIELDS 1 ends
HSETEX whole PX 20 FIELDS 2 a 1 b 2";

pub(super) const AFTER_THE_END: &str = "
HGETALL part
HTTL part FIELDS 2 stays ends
HSETNX part ends 3
EXISTS whole
LPUSH whole x";

/// What listeners are told of these is compared with Redis 8.
pub(super) const EVENTS: &str = "
HSETEX h FIELDS 4 a 1 b 2 c 3 d 4
HEXPIRE h 100 FIELDS 2 a none
HEXPIRE h 100 NX FIELDS 1 a
HPERSIST h FIELDS 1 a
HPERSIST h FIELDS 1 a
HGETEX h FIELDS 1 a
HGETEX h EX 100 FIELDS 1 a
HGETEX h PERSIST FIELDS 1 a
HGETEX h PXAT 1 FIELDS 1 a
HSETEX h EX 100 FIELDS 1 b 2
HSETEX h FNX FIELDS 1 b 2
HSETEX h PXAT 1 FIELDS 1 b 2
HGETDEL h FIELDS 1 c
HPEXPIREAT h 1 FIELDS 1 d
MSETEX 2 {t}a 1 {t}b 2
SET {t}a 2 IFEQ 1
SET {t}a 2 IFEQ 1
DELEX {t}a IFNE 1
BITOP ONE {t}a {t}b {t}c
XADD x 1 f v
XADD x 2 f v
XADD x 3 f v
XGROUP CREATE x g 0
XREADGROUP GROUP g c STREAMS x >
XDELEX x ACKED IDS 1 1
XDELEX x IDS 1 1
XACKDEL x g IDS 1 1
XACKDEL x g IDS 1 2
XTRIM x MAXLEN 0 ACKED
XTRIM x MAXLEN 0 DELREF
XADD x IDMP p i * f v
XADD x IDMP p i * f v
XADD x IDMPAUTO p MAXLEN 0 * f v
XCFGSET x IDMP-MAXSIZE 5
XADD x 99999999999999-1 f v
XIDMPRECORD x p i 99999999999999-1
XNACK x g FAIL IDS 1 99999999999999-1 FORCE
INCREX n
INCREX n BYINT 0
INCREX n UBOUND 0
INCREX n BYFLOAT 0.5 EX 100
INCREX n BYFLOAT 0.5 EX 200 ENX
INCREX n PERSIST
INCREX n PERSIST
INCREX n PXAT 1
INCREX n PXAT 1
";

pub(super) fn exact_lines(lines: &str) -> Vec<Request> {
    let lines = lines.trim().lines();
    lines
        .map(|line| Request {
            args: args_from(line),
            agree: Agree::Exact,
        })
        .collect()
}

/// CLUSTER SLOT-STATS, beside a cluster of one node.
pub(super) fn slot_differences(servers: &Servers, server: &str) -> Vec<String> {
    let mut links = servers.ports.map(Link::connect);
    for link in &mut links {
        link.query(&["MSET", "{a}1", "v", "{a}2", "v"]);
        link.query(&["SET", "b", "v"]);
    }
    let right = "SLOTSRANGE 15490 15499; ORDERBY key-count; ORDERBY KEY-COUNT ASC LIMIT 3; ORDERBY \
        key-count LIMIT 2 DESC";
    let wrong = "SLOTSRANGE 5 1; SLOTSRANGE 1 16384; SLOTSRANGE 1; ORDERBY cpu-usec; ORDERBY \
        key-count LIMIT 0; \
        ORDERBY key-count LIMIT; ORDERBY key-count ASC DESC; FOO 1";
    let lines = right
        .split("; ")
        .chain(wrong.split("; ").filter(|_| server == REDIS_8));
    let differs = |line: &&str| {
        let request = args_from(&format!("CLUSTER SLOT-STATS {line}"));
        let [theirs, ours] = links.each_mut().map(|link| link.query(&request));
        theirs != ours
    };
    lines.filter(differs).map(str::to_owned).collect()
}

impl Maker {
    pub(super) fn newer(&mut self, server: &str) -> Vec<Request> {
        let own = if server == REDIS_8 {
            OF_REDIS
        } else {
            OF_VALKEY
        };
        self.program_of(&[OF_BOTH, own].concat(), server)
    }

    /// A program of the commands of Redis 8.8, in either version of the protocol.
    pub(super) fn of_88(&mut self) -> Vec<Request> {
        let mut program = vec![Request {
            args: args_from(self.one(&["HELLO 2", "HELLO 3"])),
            agree: Agree::Kind,
        }];
        program.extend(exact_lines(BEFORE_88));
        program.extend(self.program_of(OF_88, REDIS_8));
        if self.prng.chance(1, 5) {
            program.extend(exact_lines(BEHIND_88));
        }
        program
    }

    fn program_of(&mut self, forms: &[&str], server: &str) -> Vec<Request> {
        let mut program = match self.prng.below(12) {
            0 => exact_lines(WRITTEN),
            1 => exact_lines("MULTI"),
            _ => Vec::new(),
        };
        let is_transaction = program.len() == 1;
        for _ in 0..self.prng.range(1, 40) {
            let form = forms[self.prng.index(forms.len())];
            let mut args: Args = form
                .split(' ')
                .flat_map(|arg| self.newer_args(arg))
                .collect();
            let agree = match &args[0][..] {
                b"HGETALL" => Agree::AnyOrder(2),
                b"HTTL" | b"HEXPIRETIME" => Agree::Within(30),
                b"HPTTL" | b"HPEXPIRETIME" => Agree::Within(30_000),
                b"XREADGROUP" if form.contains("CLAIM") => Agree::Within(30_000),
                _ => Agree::Exact,
            };
            if server == REDIS_8
                && !is_transaction
                && !form.starts_with("XREAD")
                && self.prng.chance(1, 8)
            {
                self.spoil(&mut args);
            } else if agree == Agree::Exact && !form.starts_with("XREAD") && self.prng.chance(1, 15)
            {
                args = [args_from("EVAL return(redis.pcall(unpack(ARGV))) 0"), args].concat();
            }
            if agree == Agree::Exact || !is_transaction {
                program.push(Request { args, agree });
            }
        }
        program.extend(exact_lines("EXEC").into_iter().filter(|_| is_transaction));
        program
    }

    /// Takes a word out from behind the first argument, or puts a wrong one in.
    fn spoil(&mut self, args: &mut Args) {
        let at = self.prng.range(2, args.len() as u64) as usize;
        match self.prng.chance(1, 2) && at < args.len() {
            true => drop(args.remove(at)),
            false => args.insert(at, self.one(&["wrong", "-1", "", "FIELDS", "IDS"]).into()),
        }
    }

    fn newer_args(&mut self, form: &str) -> Args {
        let arg = self.one(&form.split('/').collect::<Vec<_>>());
        let (count, is_past) = (self.prng.range(1, 3) as usize, self.prng.chance(1, 8));
        // Two relative times are hardly ever so near that the moments of their requests decide which is
        // later.
        let seconds = self.prng.range(1_000_000, 900_000_000);
        let text = match arg {
            "_" => return Vec::new(),
            "FIELDS" => format!("FIELDS {count}{}", " f?".repeat(count)),
            "PAIRS" => format!("FIELDS {count}{}", " f? ?".repeat(count)),
            "IDS" => format!(
                "IDS {count} 1-{}{}",
                self.prng.below(12),
                " 1-?".repeat(count - 1)
            ),
            "$s" | "$ms" | "$at" | "$pat" if is_past => "0".to_owned(),
            "$s" => seconds.to_string(),
            "$ms" => format!("{seconds}000"),
            "$at" => "900000000?".to_owned(),
            "$pat" => "900000000?00?".to_owned(),
            _ if arg.starts_with('@') && self.prng.chance(1, 40) => {
                self.one(&["hash?", "text?"]).to_owned()
            }
            "@stream" => self.one(&["stream0", "stream1"]).to_owned(),
            _ => arg
                .strip_prefix('@')
                .map_or(arg.to_owned(), |kind| format!("{kind}?")),
        };
        let letters = text.chars().map(|letter| match letter {
            '?' => char::from(b'0' + self.prng.below(4) as u8),
            _ => letter,
        });
        args_from(&letters.collect::<String>())
    }
}
