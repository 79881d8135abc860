//! Random requests on hashes, lists, sets and sorted sets; those on streams are in [`super::streams`].
//!
//! Each type has keys of its own, so that collections grow; now and then a key of another type is taken, for
//! the errors. Scores are sums of few powers of two: a Redis 7.0 writes others with all 17 digits, one of 7.2
//! with as few as do, and so does kvorum. What chance chooses is compared by its shape, and SPOP takes all or
//! nothing, since both servers must go on with the same.

use super::permitted::Agree;
use super::requests::{Args, Maker, args_from};

/// Keys of each type.
pub(super) const TYPED: [&str; 5] = ["{a}hash", "{a}list", "{a}set", "{a}sorted", "{a}stream"];

const SCORES: &[&str] = &[
    "0", "1", "-1", "2", "3", "0.5", "-0.25", "1e3", "1.5e2", "+4", "inf", "-inf", "+inf", "7",
];
const NO_SCORES: &[&str] = &["", "abc", "nan", "1x", " 1", "1 ", "--1", "1e999", "(1"];
const BOUNDS: &[&str] = &[
    "-inf", "+inf", "0", "1", "(1", "(0", "2", "(-1", "3", "1e3", "(inf", "(-inf", "", "(", "abc",
    "nan", "1x",
];
const BYTES: &[&str] = &[
    "-", "+", "[m1", "(m1", "[m2", "[m", "(m30", "[", "(", "m1", "", "++", "[z",
];
const PAIRS: Agree = Agree::AnyOrder(2);
const ANY: Agree = Agree::AnyOrder(1);

impl Maker {
    pub(super) fn typed(&mut self, kind: usize) -> Vec<u8> {
        if self.prng.chance(1, 40) {
            return self.key();
        }
        let kind = if self.prng.chance(1, 60) {
            self.prng.index(TYPED.len())
        } else {
            kind
        };
        format!("{}{}", TYPED[kind], self.prng.below(3)).into_bytes()
    }

    /// A field, a member or an element: few, so that they meet, and sometimes many.
    fn member(&mut self) -> Vec<u8> {
        match self.prng.below(30) {
            0 => self.value(),
            1 => self.number(),
            _ => format!("m{}", self.prng.below(40)).into_bytes(),
        }
    }

    pub(super) fn members(&mut self) -> Args {
        let count = if self.prng.chance(1, 20) {
            150
        } else {
            self.prng.range(1, 4)
        };
        (0..count).map(|_| self.member()).collect()
    }

    fn score(&mut self) -> Vec<u8> {
        let scores = if self.prng.chance(1, 30) {
            NO_SCORES
        } else {
            SCORES
        };
        self.one(scores).as_bytes().to_vec()
    }

    pub(super) fn text(&mut self, texts: &[&str]) -> Vec<u8> {
        let text = self.one(texts).to_owned();
        self.any_case(text.as_bytes())
    }

    pub(super) fn collection(&mut self) -> (Args, Agree) {
        match self.prng.below(7) {
            0 => self.hash(),
            1 => self.list(),
            2 => self.set_request(),
            3 => self.sorted(),
            4 => self.stream(),
            _ => self.derived(),
        }
    }

    fn hash(&mut self) -> (Args, Agree) {
        let key = self.typed(0);
        let name = self.one(&[
            "HSET",
            "HSET",
            "HSET",
            "HMSET",
            "HSETNX",
            "HGET",
            "HMGET",
            "HDEL",
            "HEXISTS",
            "HLEN",
            "HSTRLEN",
            "HGETALL",
            "HKEYS",
            "HVALS",
            "HINCRBY",
            "HINCRBYFLOAT",
            "HRANDFIELD",
        ]);
        let mut args = vec![name.as_bytes().to_vec(), key];
        match name {
            "HSET" | "HMSET" => {
                for field in self.members() {
                    args.extend([field, self.value()]);
                }
            }
            "HSETNX" => args.extend([self.member(), self.value()]),
            "HGET" | "HEXISTS" | "HSTRLEN" => args.push(self.member()),
            "HMGET" | "HDEL" => args.extend(self.members()),
            "HINCRBY" => args.extend([self.member(), self.number()]),
            "HINCRBYFLOAT" => {
                // A field of its own: others may hold what only one of the servers can add to.
                let increment = self.one(&["1", "0.5", "-0.25", "3.75", "1e3", "abc", "", " 1"]);
                args.extend([b"sum".to_vec(), increment.as_bytes().to_vec()]);
            }
            "HRANDFIELD" => return self.random(args, "WITHVALUES"),
            "HGETALL" => return (args, PAIRS),
            "HKEYS" | "HVALS" => return (args, ANY),
            _ => {}
        }
        (args, Agree::Exact)
    }

    /// A count, and a word behind it.
    fn random(&mut self, mut args: Args, word: &str) -> (Args, Agree) {
        if self.prng.chance(2, 3) {
            let count = self.one(&[
                "0", "1", "2", "5", "1000", "-1", "-3", "-20", "x", "", "1.5",
            ]);
            args.push(count.as_bytes().to_vec());
            if self.prng.chance(1, 3) {
                args.push(self.text(&[word, word, word, "FOO"]));
            }
        }
        (args, Agree::Shape)
    }

    fn list(&mut self) -> (Args, Agree) {
        let key = self.typed(1);
        let name = self.one(&[
            "LPUSH",
            "RPUSH",
            "RPUSH",
            "LPUSHX",
            "RPUSHX",
            "LPOP",
            "RPOP",
            "LLEN",
            "LINDEX",
            "LSET",
            "LRANGE",
            "LRANGE",
            "LTRIM",
            "LREM",
            "LINSERT",
            "LPOS",
            "LMOVE",
            "RPOPLPUSH",
            "LMPOP",
        ]);
        let mut args = vec![name.as_bytes().to_vec(), key];
        match name {
            "LPUSH" | "RPUSH" | "LPUSHX" | "RPUSHX" => args.extend(self.members()),
            "LPOP" | "RPOP" if self.prng.chance(1, 2) => args.push(self.place()),
            "LINDEX" => args.push(self.place()),
            "LSET" => args.extend([self.short_place(), self.member()]),
            "LRANGE" | "LTRIM" => args.extend([self.place(), self.place()]),
            "LREM" => args.extend([self.signed_count(), self.member()]),
            "LINSERT" => {
                let side = self.text(&["BEFORE", "AFTER", "BEFORE", "AFTER", "BESIDE"]);
                args.extend([side, self.member(), self.member()]);
            }
            "LPOS" => {
                args.push(self.member());
                for _ in 0..self.prng.below(3) {
                    let option = self.text(&["RANK", "COUNT", "MAXLEN", "FOO"]);
                    args.extend([option, self.signed_count()]);
                }
            }
            "LMOVE" => {
                let ends = ["LEFT", "RIGHT", "LEFT", "RIGHT", "UP"];
                args.extend([self.typed(1), self.text(&ends), self.text(&ends)]);
            }
            "RPOPLPUSH" => args.push(self.typed(1)),
            "LMPOP" => args = self.taking("LMPOP", 1, &["LEFT", "RIGHT", "LEFT", "RIGHT", "MIN"]),
            _ => {}
        }
        (args, Agree::Exact)
    }

    pub(super) fn place(&mut self) -> Vec<u8> {
        if self.prng.chance(1, 12) {
            return self.number();
        }
        (self.prng.below(14) as i64 - 5).to_string().into_bytes()
    }

    /// A place that is no number beyond 32 bits: LSET of Redis 7.2 cuts such a one off in a short list.
    fn short_place(&mut self) -> Vec<u8> {
        let place = self.place();
        match kvorum_resp::number::parse_integer(&place) {
            Some(number) => number
                .clamp(i32::MIN.into(), i32::MAX.into())
                .to_string()
                .into_bytes(),
            None => place,
        }
    }

    /// A count whose sign says from which end: never the smallest number, which an old Redis takes.
    fn signed_count(&mut self) -> Vec<u8> {
        let count = self.place();
        if count == i64::MIN.to_string().as_bytes() {
            return (i64::MIN + 1).to_string().into_bytes();
        }
        count
    }

    /// Counted keys, a word, perhaps a count.
    fn taking(&mut self, name: &str, kind: usize, sides: &[&str]) -> Args {
        let mut args = self.counted(name, kind);
        args.push(self.text(sides));
        if self.prng.chance(1, 2) {
            args.extend([self.text(&["COUNT", "COUNT", "COUNT", "FOO"]), self.place()]);
        }
        args
    }

    fn counted(&mut self, name: &str, kind: usize) -> Args {
        let count = self.prng.range(1, 3);
        let told = match self.prng.below(30) {
            0 => "0".to_owned(),
            1 => "-1".to_owned(),
            2 => "x".to_owned(),
            3 => "100".to_owned(),
            _ => count.to_string(),
        };
        let mut args = vec![name.as_bytes().to_vec(), told.into_bytes()];
        args.extend((0..count).map(|_| self.typed(kind)));
        args
    }

    fn set_request(&mut self) -> (Args, Agree) {
        let key = self.typed(2);
        let name = self.one(&[
            "SADD",
            "SADD",
            "SADD",
            "SREM",
            "SISMEMBER",
            "SMISMEMBER",
            "SMEMBERS",
            "SCARD",
            "SPOP",
            "SRANDMEMBER",
            "SMOVE",
            "SINTER",
            "SUNION",
            "SDIFF",
            "SINTERSTORE",
            "SUNIONSTORE",
            "SDIFFSTORE",
            "SINTERCARD",
        ]);
        let mut args = vec![name.as_bytes().to_vec(), key];
        match name {
            "SADD" | "SREM" | "SMISMEMBER" => args.extend(self.members()),
            "SISMEMBER" => args.push(self.member()),
            "SPOP" => {
                // All, none, or an error.
                args.push(
                    self.one(&["100000", "0", "-1", "x", ""])
                        .as_bytes()
                        .to_vec(),
                );
                return (args, ANY);
            }
            "SRANDMEMBER" => {
                return self.random(args, "FOO");
            }
            "SMOVE" => args.extend([self.typed(2), self.member()]),
            "SMEMBERS" => return (args, ANY),
            "SINTER" | "SUNION" | "SDIFF" => {
                args.extend((0..self.prng.below(3)).map(|_| self.typed(2)));
                return (args, ANY);
            }
            "SINTERSTORE" | "SUNIONSTORE" | "SDIFFSTORE" => {
                args.extend((0..self.prng.range(1, 3)).map(|_| self.typed(2)));
            }
            "SINTERCARD" => {
                args = self.counted(name, 2);
                if self.prng.chance(1, 2) {
                    args.extend([self.text(&["LIMIT", "LIMIT", "FOO"]), self.place()]);
                }
            }
            _ => {}
        }
        (args, Agree::Exact)
    }

    fn sorted(&mut self) -> (Args, Agree) {
        if self.prng.chance(1, 2) {
            return self.range();
        }
        let key = self.typed(3);
        let name = self.one(&[
            "ZADD",
            "ZADD",
            "ZADD",
            "ZADD",
            "ZINCRBY",
            "ZREM",
            "ZCARD",
            "ZSCORE",
            "ZMSCORE",
            "ZRANK",
            "ZREVRANK",
            "ZPOPMIN",
            "ZPOPMAX",
            "ZMPOP",
            "ZRANDMEMBER",
            "ZUNION",
            "ZINTER",
            "ZDIFF",
            "ZINTERCARD",
            "ZUNIONSTORE",
            "ZINTERSTORE",
            "ZDIFFSTORE",
        ]);
        let mut args = vec![name.as_bytes().to_vec(), key];
        match name {
            "ZADD" => {
                for _ in 0..self.prng.below(3) {
                    args.push(self.text(&["NX", "XX", "GT", "LT", "CH", "INCR", "CH", "XX"]));
                }
                for member in self.members() {
                    args.extend([self.score(), member]);
                }
            }
            "ZINCRBY" => args.extend([self.score(), self.member()]),
            "ZREM" | "ZMSCORE" => args.extend(self.members()),
            "ZSCORE" | "ZRANK" | "ZREVRANK" => args.push(self.member()),
            "ZPOPMIN" | "ZPOPMAX" if self.prng.chance(1, 2) => args.push(self.place()),
            "ZMPOP" => args = self.taking("ZMPOP", 3, &["MIN", "MAX", "MIN", "MAX", "LEFT"]),
            "ZRANDMEMBER" => return self.random(args, "WITHSCORES"),
            "ZUNION" | "ZINTER" | "ZDIFF" | "ZINTERCARD" => {
                args = self.counted(name, 3);
                self.combining(&mut args);
            }
            "ZUNIONSTORE" | "ZINTERSTORE" | "ZDIFFSTORE" => {
                args = self.counted(name, 3);
                let target = self.typed(3);
                args.insert(1, target);
                self.combining(&mut args);
            }
            _ => {}
        }
        (args, Agree::Exact)
    }

    fn combining(&mut self, args: &mut Args) {
        for _ in 0..self.prng.below(3) {
            match self.prng.below(5) {
                0 => args.push(self.text(&["WITHSCORES"])),
                1 => args.extend([self.text(&["LIMIT"]), self.place()]),
                2 => args.extend([
                    self.text(&["AGGREGATE"]),
                    self.text(&["SUM", "MIN", "MAX", "FOO"]),
                ]),
                _ => {
                    args.push(self.text(&["WEIGHTS"]));
                    for _ in 0..self.prng.range(1, 3) {
                        args.push(
                            self.one(&["1", "2", "0.5", "3", "7", "x"])
                                .as_bytes()
                                .to_vec(),
                        );
                    }
                }
            }
        }
    }

    fn range(&mut self) -> (Args, Agree) {
        let name = self.one(&[
            "ZRANGE",
            "ZRANGE",
            "ZRANGE",
            "ZREVRANGE",
            "ZRANGEBYSCORE",
            "ZREVRANGEBYSCORE",
            "ZCOUNT",
            "ZRANGESTORE",
            "ZREMRANGEBYRANK",
            "ZREMRANGEBYSCORE",
            "ZRANGEBYLEX",
            "ZREVRANGEBYLEX",
            "ZLEXCOUNT",
            "ZREMRANGEBYLEX",
        ]);
        let mut args = args_from(name);
        if name == "ZRANGESTORE" {
            args.push(self.typed(3));
        }
        let by = if name.contains("LEX") {
            2
        } else if name.contains("SCORE") || name == "ZCOUNT" {
            1
        } else if ["ZRANGE", "ZRANGESTORE"].contains(&name) {
            self.prng.index(3)
        } else {
            0
        };
        // A range of bytes means something only where scores are equal.
        args.push(match by {
            2 if self.prng.chance(1, 6) => {
                let mut add = vec![b"ZADD".to_vec(), b"{a}bytes".to_vec()];
                for member in self.members() {
                    add.extend([b"0".to_vec(), member]);
                }
                return (add, Agree::Exact);
            }
            2 => b"{a}bytes".to_vec(),
            _ => self.typed(3),
        });
        for _ in 0..2 {
            args.push(match by {
                2 => self.one(BYTES).as_bytes().to_vec(),
                1 => self.one(BOUNDS).as_bytes().to_vec(),
                _ => self.place(),
            });
        }
        if ["ZRANGE", "ZRANGESTORE"].contains(&name) {
            args.extend([&[][..], &[b"BYSCORE".to_vec()], &[b"bylex".to_vec()]][by].to_vec());
            if self.prng.chance(1, 3) {
                args.push(self.text(&["REV"]));
            }
        }
        if !name.starts_with("ZREM") && !name.ends_with("COUNT") {
            if self.prng.chance(1, 3) {
                args.push(self.text(&["WITHSCORES"]));
            }
            if self.prng.chance(1, 3) {
                args.extend([self.text(&["LIMIT"]), self.place(), self.place()]);
            }
        }
        (args, Agree::Exact)
    }
}
