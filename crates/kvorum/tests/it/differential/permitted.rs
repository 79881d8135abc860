//! What two replies to one request may differ in. Everything else must be the same, byte for byte.
//!
//! Not sent at random, since kvorum means to differ from Redis:
//!
//! - Requests of more than a million arguments: kvorum has a limit, Redis has none.
//! - A value over the limit: kvorum reads it to its end before it answers, and keeps the connection.
//! - A zero byte in a line of the protocol or behind an option's name: Redis takes what is before it for the
//!   whole, in a line even waits for ever.
//! - Hexadecimal operands of INCRBYFLOAT, which kvorum does not take.
//! - BITCOUNT and BITPOS with arguments that are wrong: since 7.2 they are looked at also if the key is
//!   absent.
//! - BITOP of more than 32 MiB, which kvorum refuses: sent, and both servers begin anew then.
//! - BITFIELD ... OVERFLOW SAT with a SET of less than half the smallest number: Redis computes beyond 64
//!   bits there, and keeps the largest number instead of the smallest.
//! - OBJECT IDLETIME of a key that is there: the two clocks differ, and kvorum estimates it.
//! - DUMP of a key that is there, except to restore it at the other server: each chooses its own encoding.
//! - GET of a counter of PFADD: Redis keeps in it what PFCOUNT has told last.
//! - SORT with patterns for other keys, beside a Redis Cluster: refused there before 7.4.
//! - Minus zero as a score: Redis has it in large sorted sets only and behind a weight of zero, kvorum never.
//! - WITHSCORE of ZRANK and ZREVRANK, which is new in 7.2.
//! - The smallest 64-bit number, which has no opposite, as the count of LREM or the RANK of LPOS: refused
//!   since 7.2. The next larger one is sent instead.
//! - XREAD and XREADGROUP with a key too many or too few: since 7.2 the error names the command.
//! - XGROUP CREATECONSUMER of who has read or claimed nothing yet: since 7.2 that made a consumer, too.
//! - XSETID with an id below one that was deleted: refused since 7.2.
//! - XINFO CONSUMERS and XINFO STREAM FULL: since 7.2 they tell when consumers got something last.
//! - WAIT until behind the end of 64-bit time: refused since 7.2.
//! - HELLO with an option that is wrong behind one that is right: since 7.2 the right one has no effect then.
//! - Answers to what came before the first line of an HTTP request on a connection: Redis drops them.
//! - `+` as an id of XREAD, which came with 7.4.
//! - ENTRIESREAD above the number of entries that a stream ever had: Redis 8 takes that number instead.
//! - CONFIG SET of a setting that there is: kvorum has few of Redis's.
//!
//! - Other databases than 0, beside a Redis Cluster: it has one.
//!
//! Nor to a router, beside a Redis that stands alone:
//!
//! - What is about clusters (CLUSTER, READONLY, READWRITE, ASKING, WAIT), SWAPDB and LASTSAVE: a router takes
//!   READONLY and ASKING, and refuses the others in its own words.

use super::servers::Value;

/// How two replies must agree.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Agree {
    /// Byte for byte.
    Exact,
    /// The requests reach the two servers at different times, so times to live and moments that were
    /// computed from the clock may be so far apart.
    Within(i64),
    /// Ids, names, ports, offsets and the clock are each server's own: types and numbers of elements
    /// must be the same.
    Shape,
    /// Integers are times since something, or count what each server has in its own way: everything else must
    /// be the same.
    Texts,
    /// What is told is each server's own (INFO, settings, help): the type must be the same.
    Kind,
    /// Redis adds with 80 bits of binary floating point and shows the error of that beyond 19 digits;
    /// kvorum adds decimal digits exactly, the same on every machine.
    Sum,
    /// Each server has an order of its own: the same elements, taken so many at a time.
    AnyOrder(usize),
    /// The replies of a transaction, of which this one has its elements in any order.
    AnyOrderAt(usize),
}

impl Agree {
    /// Whether Redis's reply and kvorum's agree in this way. Errors always agree by their text.
    pub(super) fn holds(self, redis: &[u8], kvorum: &[u8]) -> bool {
        if redis == kvorum {
            return true;
        }
        if redis.first() == Some(&b'-') || kvorum.first() == Some(&b'-') {
            return false;
        }
        match self {
            Self::Exact => false,
            Self::Within(distance) => are_near(&Value::of(redis), &Value::of(kvorum), distance),
            Self::Shape => same_shape(&Value::of(redis), &Value::of(kvorum)),
            Self::Texts => same_texts(&Value::of(redis), &Value::of(kvorum)),
            Self::Kind => redis.first() == kvorum.first(),
            Self::AnyOrder(size) => {
                let sorted = |reply: &[u8]| {
                    let value = Value::of(reply);
                    let elements = value.elements().chunks(size).map(<[Value]>::to_vec);
                    let mut elements: Vec<Vec<Value>> = elements.collect();
                    elements.sort();
                    (reply.first().copied(), elements)
                };
                sorted(redis) == sorted(kvorum) && !Value::of(redis).elements().is_empty()
            }
            Self::AnyOrderAt(at) => {
                let sorted = |reply: &[u8]| {
                    let mut value = Value::of(reply);
                    if let Value::List(_, replies) = &mut value
                        && let Some(Value::List(_, elements)) = replies.get_mut(at)
                    {
                        elements.sort();
                    }
                    value
                };
                sorted(redis) == sorted(kvorum)
            }
            Self::Sum => {
                let number = |bytes: &[u8]| Value::of(bytes).text().parse::<f64>().ok();
                match (number(redis), number(kvorum)) {
                    (Some(left), Some(right)) => (left - right).abs() <= left.abs() * 1e-15,
                    _ => false,
                }
            }
        }
    }
}

fn are_near(left: &Value, right: &Value, distance: i64) -> bool {
    if let (Value::List(_, lefts), Value::List(_, permissions)) = (left, right) {
        let mut pairs = lefts.iter().zip(permissions);
        return lefts.len() == permissions.len()
            && pairs.all(|(left, right)| left == right || are_near(left, right, distance));
    }
    match [left, right].map(|value| value.text().parse::<i64>()) {
        [Ok(left @ 1..), Ok(right @ 1..)] => left.abs_diff(right) <= distance.unsigned_abs(),
        _ => false,
    }
}

fn same_texts(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Line(b':', _), Value::Line(b':', _)) => true,
        (Value::List(left, lefts), Value::List(right, permissions)) => {
            let mut pairs = lefts.iter().zip(permissions);
            left == right
                && lefts.len() == permissions.len()
                && pairs.all(|(left, right)| same_texts(left, right))
        }
        _ => left == right,
    }
}

fn same_shape(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Line(left, _), Value::Line(right, _))
        | (Value::Bulk(left, _), Value::Bulk(right, _)) => left == right,
        (Value::List(left, lefts), Value::List(right, permissions)) => {
            left == right
                && lefts.len() == permissions.len()
                && lefts
                    .iter()
                    .zip(permissions)
                    .all(|(left, right)| same_shape(left, right))
        }
        _ => false,
    }
}
