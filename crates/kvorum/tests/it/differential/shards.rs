//! Random programs over keys without tags: commands, transactions and scripts that reach into all shards.
//!
//! A program ends with reads of single keys, which show what has arrived in the keys' own shards.

use super::permitted::Agree;
use super::requests::{Args, Maker, Request, args_from};

/// In the commands below, `@` and a kind stand for one of so many keys, and `?` for a number below it.
const KEYS_EACH: u64 = 5;

/// Each kind of keys, what fills one, and what reads it.
const KINDS: &[[&str; 3]] = &[
    ["text", "SET @text ???", "GET @text"],
    ["list", "RPUSH @list ? ? ?", "LRANGE @list 0 -1"],
    ["set", "SADD @set ? ? ?", "SMISMEMBER @set 0 1 2 3 4"],
    [
        "sorted",
        "ZADD @sorted 1? ? 2? ?",
        "ZRANGE @sorted 0 -1 WITHSCORES",
    ],
    ["hash", "HSET @hash f ? f? ?", "HGETALL @hash"],
    ["stream", "XADD @stream 1-* f ?", "XRANGE @stream - +"],
    [
        "earth",
        "GEOADD @earth 1? 5? ?",
        "ZRANGE @earth 0 -1 WITHSCORES",
    ],
    ["seen", "PFADD seen? ?? ??", "PFCOUNT seen?"],
];

/// Counters of PFADD keep to their own keys: their bytes are each server's own.
const COMMANDS: &[&str] = &[
    "MSET @text ? @text ?? @text ?",
    "MSETNX @text ? @text ?",
    "MGET @text @text @any",
    "DEL @any @any @text",
    "UNLINK @any @any seen?",
    "EXISTS @any @any @any",
    "TOUCH @any @any",
    "INCR @text",
    "PEXPIREAT @any 9000000000???",
    "PEXPIREAT @any 1",
    "PEXPIRETIME @any",
    "RENAME @any @any",
    "RENAME @hash @hash",
    "RENAME @stream @stream",
    "RENAMENX @list @list",
    "COPY @any @any",
    "COPY @sorted @sorted REPLACE",
    "COPY @text @text DB 1",
    "LMOVE @list @list LEFT RIGHT",
    "RPOPLPUSH @list @list",
    "LMPOP 2 @list @list RIGHT COUNT 3",
    "SMOVE @set @set ?",
    "SORT @list DESC STORE @list",
    "SORT @list BY hash*->f GET # GET text*",
    "SORT @set BY hash*->f GET hash*->f STORE @list",
    "SORT_RO @list GET text*",
    "SUNIONSTORE @set @set @set",
    "SINTERSTORE @set @set @set",
    "SDIFFSTORE @set @set @set",
    "SINTERCARD 2 @set @set",
    "ZUNIONSTORE @sorted 2 @sorted @set WEIGHTS 1 2",
    "ZINTERSTORE @sorted 2 @sorted @sorted AGGREGATE MAX",
    "ZDIFFSTORE @sorted 2 @sorted @sorted",
    "ZRANGESTORE @sorted @sorted 0 ?",
    "ZUNION 2 @sorted @sorted WITHSCORES",
    "ZMPOP 2 @sorted @sorted MIN",
    "GEOSEARCHSTORE @earth @earth FROMLONLAT 12 52 BYRADIUS 2?0 km",
    "GEORADIUS @earth 12 52 2?0 km STORE @earth",
    "BITOP OR @text @text @text",
    "PFMERGE seen? seen? seen?",
    "PFCOUNT seen? seen?",
    "LCS @text @text",
    "XREAD COUNT 2 STREAMS @stream @stream 0 0",
    "BLPOP @list @list @list 0.001",
    "BLMOVE @list @list RIGHT LEFT 0.001",
    "BZPOPMIN @sorted @sorted 0.001",
    "DBSIZE",
];

/// Runs each argument as a command. An error ends it and leaves what it wrote before.
const RUN_ALL: &str = "local replies = {}
    for at, line in ipairs(ARGV) do
        local words = {}
        for word in line:gmatch('%S+') do words[#words + 1] = word end
        replies[at] = redis.call(unpack(words))
    end
    return replies";

/// Scripts that find their keys while they run. Their argument is a pattern.
const SEARCHES: &[&str] = &[
    "local keys = redis.call('KEYS', ARGV[1])
    return #keys > 0 and redis.call('DEL', unpack(keys))",
    "local cursor, count = '0', 0
    repeat
        local found = redis.call('SCAN', cursor, 'MATCH', ARGV[1], 'COUNT', 7)
        for _, key in ipairs(found[2]) do count = count + redis.call('UNLINK', key) end
        cursor = found[1]
    until cursor == '0'
    return {count, redis.call('DBSIZE')}",
    "redis.call('MSET', 'text1', 1, 'text2', 2) redis.call('DEL', 'text3')
    local keys = redis.call('KEYS', ARGV[1]) table.sort(keys) return keys",
    "local at = 0
    for step = 1, 4 do at = redis.call('INCRBY', 'pointer' .. at, step) % 9 end
    return at",
    "local ok, count = pcall(redis.call, 'INCR', 'pointer1')
    return {ok, count, pcall(redis.call, 'INCR', 'pointer2')}",
];

const PATTERNS: &[&str] = &["text*", "*1", "s*[23]", "list0", "none*"];

fn exact(args: Args) -> Request {
    Request {
        args,
        agree: Agree::Exact,
    }
}

impl Maker {
    pub(super) fn program(&mut self) -> Vec<Request> {
        if self.prng.chance(1, 8) {
            return self.untagged();
        }
        let mut program = Vec::new();
        for _ in 0..self.prng.range(1, 12) {
            match self.prng.chance(1, 4) {
                true => self.transaction_over_shards(&mut program),
                false => program.push(self.command_or_script()),
            }
        }
        for [_, _, read] in KINDS {
            program.push(exact(args_from(&self.filled(read))));
        }
        program
    }

    /// The requests of the other modules, wrong ones too, with their keys spread over the shards.
    fn untagged(&mut self) -> Vec<Request> {
        let mut program: Vec<Request> = (0..60).map(|_| self.request()).collect();
        program.retain(|request| !request.is_login());
        for arg in program.iter_mut().flat_map(|request| &mut request.args) {
            if arg.starts_with(b"{a}") {
                arg[0] = b'(';
            }
        }
        // The second clears what makes the next SORT of Redis fail, see `request`.
        program.extend(["RESET", "XRANGE none 05 +"].map(args_from).map(exact));
        program
    }

    fn transaction_over_shards(&mut self, program: &mut Vec<Request>) {
        if self.prng.chance(1, 2) {
            for _ in 0..self.prng.range(1, 2) {
                program.push(exact(args_from(&self.filled("WATCH @text @list @any"))));
                program.push(self.command_or_script());
            }
        }
        program.push(exact(args_from("MULTI")));
        let mut agree = Agree::Exact;
        for at in 0..self.prng.index(7) {
            program.push(match self.prng.below(150) {
                0 => exact(args_from("FLUSHDB")),
                1 => exact(args_from("RENAME text0")),
                2 => exact(
                    [
                        args_from("EVAL"),
                        vec![RUN_ALL.into()],
                        args_from("0 FLUSHDB DBSIZE"),
                    ]
                    .concat(),
                ),
                3..=9 => exact(args_from("DBSIZE")),
                10..=19 if agree == Agree::Exact => {
                    agree = Agree::AnyOrderAt(at);
                    exact(args_from(&format!("KEYS {}", self.one(PATTERNS))))
                }
                _ => self.command_or_script(),
            });
        }
        let args = args_from(if self.prng.chance(1, 20) {
            "DISCARD"
        } else {
            "EXEC"
        });
        program.push(Request { args, agree });
    }

    fn command_or_script(&mut self) -> Request {
        let (script, arguments): (String, Vec<String>) = match self.prng.below(20) {
            0 => (self.one(SEARCHES).into(), vec![self.one(PATTERNS).into()]),
            1..=4 => (
                RUN_ALL.replace("call", self.one(&["call", "pcall"])),
                (0..self.prng.range(1, 4)).map(|_| self.command()).collect(),
            ),
            _ => return exact(args_from(&self.command())),
        };
        // It declares none of its keys, some, or all.
        let halves = self.prng.below(3);
        let mut keys = args_from(&arguments.join(" "));
        keys.retain(|arg| {
            KINDS
                .iter()
                .any(|[kind, ..]| arg.starts_with(kind.as_bytes()))
                && self.prng.chance(halves, 2)
        });
        let mut args = vec!["EVAL".into(), script.into(), keys.len().to_string().into()];
        args.extend(keys);
        args.extend(arguments.into_iter().map(String::into_bytes));
        exact(args)
    }

    fn command(&mut self) -> String {
        let form = match self.prng.chance(2, 5) {
            true => KINDS[self.prng.index(KINDS.len())][1],
            false => self.one(COMMANDS),
        };
        self.filled(form)
    }

    /// Chooses keys and numbers. Now and then a key is of the wrong kind.
    fn filled(&mut self, form: &str) -> String {
        let args = form.split(' ').map(|arg| match arg.strip_prefix('@') {
            Some(kind) if kind != "any" && self.prng.chance(39, 40) => format!("{kind}?"),
            Some(_) => format!("{}?", KINDS[self.prng.index(KINDS.len() - 1)][0]),
            None => arg.to_owned(),
        });
        let line = args.collect::<Vec<_>>().join(" ");
        let letters = line.chars().map(|letter| match letter {
            '?' => char::from(b'0' + self.prng.below(KEYS_EACH) as u8),
            _ => letter,
        });
        letters.collect()
    }
}
