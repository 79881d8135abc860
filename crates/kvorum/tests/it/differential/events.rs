//! What becomes of keys, as it is told to whoever listens: the same words for the same requests.

use std::assert_matches;

use super::servers::{Came, Link, Servers, Value, encoded};
use crate::support::process::TIMEOUT;

/// The channel that says that a request is over.
const END: &str = "end";

/// One after the other; all keys have one tag.
pub(super) const REQUESTS: &str = "
SET {t}a 1
SETEX {t}a 100 1
SETNX {t}b 1
SETNX {t}b 2
GETSET {t}a 2
GETEX {t}a EX 100
GETEX {t}a PERSIST
GETDEL {t}a
INCR {t}a
DECRBY {t}a 3
INCRBYFLOAT {t}a 1.5
APPEND {t}a x
SETRANGE {t}a 1 yy
SETBIT {t}a 1 1
BITFIELD {t}a SET u8 0 7
BITOP NOT {t}b {t}a
BITOP AND {t}b {t}none {t}none
MSET {t}a 1 {t}b 2
MSETNX {t}a 1 {t}c 2
EXPIRE {t}a 100
EXPIREAT {t}a 99999999999
PERSIST {t}a
EXPIRE {t}a -1
RENAME {t}b {t}a
RENAMENX {t}a {t}b
COPY {t}b {t}c
COPY {t}b {t}c REPLACE
UNLINK {t}b {t}c
DEL {t}none
RPUSH {t}l 1 2 3 4 5 6
LPUSH {t}l 0
LPUSHX {t}l 0
RPUSHX {t}l 0
RPUSHX {t}none 0
LSET {t}l 0 x
LINSERT {t}l BEFORE x y
LREM {t}l 1 y
RPOPLPUSH {t}l {t}m
LMOVE {t}l {t}m LEFT RIGHT
LMOVE {t}l {t}l RIGHT LEFT
BLMOVE {t}l {t}m RIGHT RIGHT 1
BRPOPLPUSH {t}l {t}m 1
LMPOP 2 {t}none {t}m RIGHT
LMPOP 1 {t}m LEFT COUNT 2
BLMPOP 1 1 {t}m RIGHT
BLPOP {t}l 1
BRPOP {t}l 1
LPOP {t}l
RPOP {t}l
LTRIM {t}l 5 5
RPUSH {t}m 3 1 2
SORT {t}m STORE {t}s
SORT {t}none STORE {t}s
HSET {t}h a 1
HMSET {t}h a 1 b 2
HSETNX {t}h c 1
HINCRBY {t}h a 1
HINCRBYFLOAT {t}h a 1
HDEL {t}h a
HDEL {t}h b c
SADD {t}x a b c
SADD {t}x a
SMOVE {t}x {t}y a
SREM {t}x b
SPOP {t}x
SINTERSTORE {t}z {t}y {t}y
SUNIONSTORE {t}z {t}y
SDIFFSTORE {t}z {t}y {t}y
ZADD {t}p 1 a 2 b 3 c 4 d 5 e 6 f
ZADD {t}p INCR 1 a
ZINCRBY {t}p 1 a
ZPOPMIN {t}p
ZPOPMAX {t}p
BZPOPMIN {t}p 1
BZPOPMAX {t}p 1
ZMPOP 1 {t}p MAX
ZADD {t}p 1 a 2 b 3 c 4 d 5 e 6 f
ZMPOP 1 {t}p MIN
ZREM {t}p b
ZREMRANGEBYSCORE {t}p 3 3
ZREMRANGEBYRANK {t}p 0 0
ZREMRANGEBYLEX {t}p - [e
ZRANGESTORE {t}q {t}p 0 -1
ZUNIONSTORE {t}q 1 {t}p
ZINTERSTORE {t}q 2 {t}p {t}none
ZDIFFSTORE {t}q 1 {t}p
GEOADD {t}g 13 38 a 15 37 b
GEORADIUS {t}g 15 37 200 km STORE {t}q
GEOSEARCHSTORE {t}q {t}g FROMLONLAT 15 37 BYRADIUS 200 km
GEORADIUS {t}g 0 0 1 km STORE {t}q
PFADD {t}f a b
PFMERGE {t}f2 {t}f
XADD {t}e 1-1 f v
XADD {t}e 2-1 f v
XGROUP CREATE {t}e g $
XGROUP CREATECONSUMER {t}e g c
XGROUP SETID {t}e g 0
XGROUP DELCONSUMER {t}e g c
XGROUP DESTROY {t}e g
XSETID {t}e 5-1
XDEL {t}e 1-1
XTRIM {t}e MAXLEN 0
XADD {t}e MAXLEN 1 6-1 f v
XADD {t}e MAXLEN 1 7-1 f v
XGROUP CREATE {t}e g 0
XREADGROUP GROUP g first STREAMS {t}e >
XREADGROUP GROUP g first STREAMS {t}e >
XCLAIM {t}e g second 0 7-1
XAUTOCLAIM {t}e g third 0 0
XGROUP CREATECONSUMER {t}e g third
XGROUP SETID {t}e g 7-1
XSETID {t}e 7-1
SUNIONSTORE {t}y {t}y {t}none
PFMERGE {t}f2 {t}f2 {t}f
ZUNIONSTORE {t}g 2 {t}g {t}p
SORT {t}m STORE {t}m
LTRIM {t}m 0 -1
LSET {t}m 0 1
BLPOP {t}m {t}m 1
SET {t}a 1 PXAT 99999999999999
SET {t}a 1 PXAT 99999999999999
GETEX {t}a PXAT 99999999999999
PEXPIREAT {t}a 99999999999999
SET {t}a 1 KEEPTTL
EVAL redis.call('RESTORE',KEYS[1],90000,redis.call('DUMP',KEYS[1]),'REPLACE') 1 {t}a
EVAL redis.call('RESTORE',KEYS[1],1,redis.call('DUMP',KEYS[1]),'REPLACE','ABSTTL') 1 {t}a
MSET {t}a 1 {t}a 2
BITOP OR {t}a {t}a {t}a
DEL {t}a {t}a
EVAL redis.call('SETEX',KEYS[1],100,1)redis.call('INCR',KEYS[1])redis.call('UNLINK',KEYS[1]) 1 {t}a
";

struct Side {
    asking: Link,
    listening: Link,
}

impl Side {
    fn new(port: u16) -> Self {
        let (mut asking, mut listening) = (Link::connect(port), Link::connect(port));
        asking.query(&["CONFIG", "SET", "notify-keyspace-events", "KEA"]);
        listening.query(&["SUBSCRIBE", END]);
        listening.query(&["PSUBSCRIBE", "__keyevent@0__:*"]);
        let mut side = Self { asking, listening };
        // Who listens is known a little later.
        crate::support::process::wait_for("events", || {
            let events = side.events(&["SET", "first", "1"]);
            (!events.is_empty()).then_some(())
        });
        side
    }

    /// What is told of a request: events with their keys.
    fn events(&mut self, request: &[&str]) -> Vec<String> {
        let reply = Value::of(&self.asking.query(request));
        assert!(
            !matches!(reply, Value::Line(b'-', _)),
            "{request:?}: {reply:?}"
        );
        self.asking.send(&encoded(&["PUBLISH", END, "."]));
        let mut events = Vec::new();
        loop {
            let Came::Reply(told) = self.listening.next(TIMEOUT) else {
                panic!("nothing more is told of {request:?}");
            };
            let told = Value::of(&told);
            let args: Vec<String> = told.elements().iter().map(Value::text).collect();
            if args[0] == "message" {
                assert_matches!(self.asking.next(TIMEOUT), Came::Reply(_));
                return events;
            }
            let event = args[2].trim_start_matches("__keyevent@0__:");
            events.push(format!("{event} {}", args[3]));
        }
    }
}

/// Each request of which they tell something else.
pub(super) fn differences(servers: &Servers, requests: &str) -> Vec<String> {
    let [mut redis, mut kvorum] = servers.ports.map(Side::new);
    let mut found = Vec::new();
    for line in requests.lines().filter(|line| !line.is_empty()) {
        let request: Vec<&str> = line.split(' ').collect();
        let [expected, got] = [&mut redis, &mut kvorum].map(|side| side.events(&request));
        if expected != got {
            found.push(format!("{line}\n  redis  {expected:?}\n  kvorum {got:?}"));
        }
    }
    found
}
