//! The requests of the ordinary clients.
//!
//! Every activity serves a checker: shared keys for linearizability, write-once keys for durability, counters
//! in sessions for exactly-once, one client's keys for the order in a pipeline, and keys with a TTL for
//! expiry. Transactions are in [`super::transactions`], and the requests of batch jobs in [`super::jobs`].
//! Refused requests are retried, as every client does; those with an unknown outcome only within a session.
//!
//! Shared keys change their names every few seconds, so that no key's history grows too long for the
//! linearizability search. All are read again at the end.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use kvorum_front::PortMode;
use kvorum_history::strings::{Input, KeyInput, Output, Ttl, Value};
use kvorum_history::{OperationId, Outcome};

use super::Cluster;
use super::client::{Answer, Client, Request};
use super::collections::{field_name, read_of, translated};
use super::coverage::Mark;
use super::reply::Reply;
use crate::checkers::durability::Fate;
use crate::checkers::pipelines::OwnKey;
use crate::checkers::sessions;
use crate::world::{Joining, Time, ms};

/// The time allowed for one batch of final reads. It is long, since a client that tries the wrong node may
/// wait for one or two request timeouts on each key.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// How long clients use a shared key before they switch to a new name, in seconds.
const KEY_LIFE_SECONDS: u64 = 4;

/// One request, and its operation on each key for the linearizability check.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) request: Request,
    pub(super) parts: Vec<KeyInput>,
}

struct Session {
    token: String,
    /// The sequence number of the session's last answered request.
    answered: u64,
    key: String,
}

pub(super) struct Worker {
    pub(super) client: Client,
    /// The number of unique values generated so far.
    made: u64,
    session: Option<Session>,
    own: Option<(String, OwnKey)>,
    /// True if a transaction was abandoned after its WATCH, which may still be active on the connection.
    pub(super) may_watch: Cell<bool>,
}

/// Starts the ordinary clients. They stop once `is_closing` is set.
pub fn start(cluster: &Rc<Cluster>) -> Vec<Joining<()>> {
    (0..cluster.options.clients)
        .map(|number| {
            let worker = Worker::new(cluster, number);
            cluster.world.spawn(worker.run())
        })
        .collect()
}

/// Returns the key whose version number this client checks.
pub(super) fn versioned_key(client: usize) -> String {
    format!("v{client}")
}

pub(super) fn request(args: &[&str]) -> Request {
    args.iter().map(|arg| arg.as_bytes().to_vec()).collect()
}

pub(super) fn call(args: &[&str], input: Input) -> Call {
    let key = args[1].as_bytes().into();
    Call {
        request: request(args),
        parts: vec![KeyInput { key, input }],
    }
}

impl Worker {
    pub(super) fn new(cluster: &Rc<Cluster>, number: usize) -> Self {
        Self {
            client: Client::new(cluster, number),
            made: 0,
            session: None,
            own: None,
            may_watch: Cell::new(false),
        }
    }

    async fn run(mut self) {
        let cluster = Rc::clone(&self.client.cluster);
        while !cluster.is_closing.get() {
            let think = self
                .client
                .below(cluster.options.think_max.as_micros() as u64);
            cluster.world.sleep(Duration::from_micros(think)).await;
            if let Some(lonely) = cluster.lonely.get()
                && self.client.chance(300)
            {
                self.client.go_to(lonely, PortMode::Primary);
                self.glances().await;
                continue;
            }
            match self.client.below(102) {
                0..30 => {
                    let call = self.shared();
                    self.try_calls(vec![call]).await;
                }
                30..41 => {
                    let count = 2 + self.client.below(5);
                    let calls = (0..count).map(|_| self.shared()).collect();
                    self.try_calls(calls).await;
                }
                41..46 => self.transaction().await,
                46..57 => self.pipeline().await,
                57..67 => self.once().await,
                67..79 => self.ledger().await,
                79..89 => {
                    let call = self.short_lived();
                    self.try_calls(vec![call]).await;
                }
                89..92 => self.several().await,
                92..94 => self.big().await,
                94..97 => self.version().await,
                97 => self.scan().await,
                98 => match self.client.chance(500) {
                    true => self.glances().await,
                    false => self.far_reads().await,
                },
                99 => self.client.disconnect(),
                100 => self.pinned_view().await,
                _ => self.replaced_writer().await,
            }
        }
    }

    /// Returns a value that no client has used before.
    pub(super) fn unique(&mut self) -> String {
        self.made += 1;
        format!("c{}-{}", self.client.number, self.made)
    }

    /// Returns one of `count` shared keys. Their names change every few seconds, but old ones recur.
    pub(super) fn key(&self, kind: &str, count: u64) -> String {
        let seconds = self.client.cluster.world.now().as_millis() / 1000;
        let mut age = seconds / KEY_LIFE_SECONDS;
        if self.client.chance(30) {
            age = self.client.below(age + 1);
        }
        format!("{kind}{}.{age}", self.client.below(count))
    }

    fn shared(&mut self) -> Call {
        if self.client.chance(250) {
            return self.count();
        }
        if self.client.chance(250) {
            return self.collection();
        }
        self.shared_string()
    }

    pub(super) fn shared_string(&mut self) -> Call {
        let key = self.key("k", 5);
        let value = self.unique();
        let set = |exists, get| Input::Set {
            value: value.as_bytes().into(),
            exists,
            get,
            ttl: Ttl::None,
        };
        match self.client.below(20) {
            0..7 => call(&["GET", &key], Input::Get),
            7..12 => call(&["SET", &key, &value], set(None, false)),
            12 => call(&["SET", &key, &value, "NX"], set(Some(false), false)),
            13 => call(&["SET", &key, &value, "XX"], set(Some(true), false)),
            14 => call(&["SET", &key, &value, "GET"], set(None, true)),
            15 => call(&["DEL", &key], Input::Del),
            16 => call(&["GETDEL", &key], Input::GetDel),
            17 => call(&["EXISTS", &key], Input::Exists),
            18 => call(&["STRLEN", &key], Input::StrLen),
            _ => {
                let chunk = format!("{value};");
                call(
                    &["APPEND", &key, &chunk],
                    Input::Append(chunk.as_bytes().into()),
                )
            }
        }
    }

    fn count(&self) -> Call {
        let key = self.key("n", 3);
        let by = 1 + self.client.below(9) as i64;
        match self.client.below(8) {
            0..3 => call(&["INCR", &key], Input::IncrBy(1)),
            3 => call(&["INCRBY", &key, &by.to_string()], Input::IncrBy(by)),
            4 => call(&["DECRBY", &key, &by.to_string()], Input::IncrBy(-by)),
            5 => call(&["DEL", &key], Input::Del),
            _ => call(&["GET", &key], Input::Get),
        }
    }

    fn short_lived(&mut self) -> Call {
        if self.client.chance(350) {
            return self.short_lived_field();
        }
        let key = self.key("t", 2);
        self.with_expiry(&key, 2_500)
    }

    /// Returns a random request that sets or removes the key's TTL, or checks whether it has expired.
    pub(super) fn with_expiry(&mut self, key: &str, life_ms_max: u64) -> Call {
        let value = self.unique();
        let life = 10 + self.client.below(life_ms_max);
        let millis = life.to_string();
        let set = |exists, ttl| Input::Set {
            value: value.as_bytes().into(),
            exists,
            get: false,
            ttl,
        };
        let anew = Ttl::Set(ms(life));
        match self.client.below(16) {
            0..7 => call(&["GET", key], Input::Get),
            7..10 => call(&["SET", key, &value, "PX", &millis], set(None, anew)),
            10..12 => call(
                &["SET", key, &value, "NX", "PX", &millis],
                set(Some(false), anew),
            ),
            12 => call(&["SET", key, &value, "KEEPTTL"], set(None, Ttl::Keep)),
            13 => call(&["PEXPIRE", key, &millis], Input::Expire(ms(life))),
            14 => call(&["PERSIST", key], Input::Persist),
            _ => call(&["EXISTS", key], Input::Exists),
        }
    }

    /// Sends an MGET or MSET of three keys in one slot.
    async fn several(&mut self) {
        let tag = self.key("m", 2);
        let keys: Vec<String> = (0..3).map(|part| format!("{{{tag}}}{part}")).collect();
        let mut request: Request = Vec::new();
        let mut parts = Vec::new();
        let reads = self.client.chance(500);
        request.push(if reads {
            b"MGET".to_vec()
        } else {
            b"MSET".to_vec()
        });
        for key in keys {
            request.push(key.as_bytes().to_vec());
            let mut input = Input::Get;
            if !reads {
                let value = self.unique();
                request.push(value.as_bytes().to_vec());
                input = Input::set(value.as_bytes());
            }
            let key = key.as_bytes().into();
            parts.push(KeyInput { key, input });
        }
        self.try_calls(vec![Call { request, parts }]).await;
    }

    /// Writes or reads a value that spans many disk sectors. Half of these values are padded with zero bytes.
    async fn big(&mut self) {
        let key = self.key("b", 1);
        let mut value = self.unique().into_bytes();
        let len = self.client.below(self.client.cluster.options.big_value_max) as usize;
        let fill = if self.client.chance(500) { 0 } else { b'x' };
        value.resize(value.len() + len, fill);
        let mut set = call(&["SET", &key], Input::set(&value));
        set.request.push(value);
        let get = call(&["GET", &key], Input::Get);
        let calls = match self.client.below(3) {
            0 => vec![set],
            1 => vec![get],
            _ => vec![set, get],
        };
        self.try_calls(calls).await;
    }

    /// Runs calls in one pipeline, and tries the refused ones again a few times.
    async fn try_calls(&self, mut calls: Vec<Call>) {
        for _ in 0..3 {
            calls = self.run_calls(calls, None).await;
            if calls.is_empty() || self.client.chance(200) {
                return;
            }
            self.back_off().await;
        }
    }

    /// Sleeps before a retry unless `is_done`. A refused connection takes no simulated time, and would spin.
    async fn back_off_unless(&self, is_done: bool) {
        if !is_done {
            self.back_off().await;
        }
    }

    pub(super) async fn back_off(&self) {
        let pause = ms(5 + self.client.below(100));
        self.client.cluster.world.sleep(pause).await;
    }

    /// Sends calls in one pipeline, and returns the refused ones. Disconnects if `timeout` passes first.
    pub(super) async fn run_calls(&self, calls: Vec<Call>, timeout: Option<Duration>) -> Vec<Call> {
        let (begun, ids) = (self.client.cluster.world.now(), self.note_calls(&calls));
        let requests: Vec<Request> = calls.iter().map(|call| call.request.clone()).collect();
        let answers = match timeout {
            Some(timeout) => self.client.query_within(&requests, timeout).await,
            None => self.client.ask(&requests).await,
        };
        self.note_answers(calls, ids, answers, begun)
    }

    /// Notes in the history that these calls begin.
    pub(super) fn note_calls(&self, calls: &[Call]) -> Vec<OperationId> {
        let cluster = &self.client.cluster;
        let (mut history, now) = (cluster.history.borrow_mut(), cluster.world.now());
        let parts = calls.iter().flat_map(|call| &call.parts);
        parts
            .map(|part| history.called(self.client.number, part.clone(), now))
            .collect()
    }

    /// Records the calls' outcomes in the history, and returns the refused calls.
    pub(super) fn note_answers(
        &self,
        calls: Vec<Call>,
        ids: Vec<OperationId>,
        answers: Vec<Answer>,
        begun: Time,
    ) -> Vec<Call> {
        let cluster = &self.client.cluster;
        let now = cluster.world.now();
        let mut ids = ids.into_iter();
        let mut refused = Vec::new();
        for (call, answer) in calls.into_iter().zip(answers) {
            cluster.trace(|| {
                let number = self.client.number;
                let name = String::from_utf8_lossy(&call.request.concat()).into_owned();
                format!("client {number}: {name:.40} -> {answer:.80?} since {begun}")
            });
            for (part, id) in ids.by_ref().take(call.parts.len()).enumerate() {
                let outcome = match &answer {
                    Answer::Done(reply) => {
                        if call.request[0] == b"HSETEX" {
                            cluster.hit(Mark::FieldDeadlines);
                        }
                        let told = translated(&call.request, reply);
                        match output_of(&told, part, call.parts.len()) {
                            Some(output) => Outcome::Done(output),
                            None => {
                                cluster.fail("replies", format!("{:?} -> {reply:?}", call.parts));
                                Outcome::Unknown
                            }
                        }
                    }
                    Answer::Refused => Outcome::Refused,
                    Answer::Unknown => Outcome::Unknown,
                };
                cluster.history.borrow_mut().returned(id, outcome, now);
            }
            if answer == Answer::Refused {
                refused.push(call);
            }
        }
        refused
    }

    /// Sends a pipeline on a key that only this client uses, and checks that its commands ran in order.
    async fn pipeline(&mut self) {
        let cluster = Rc::clone(&self.client.cluster);
        let (name, mut model) = match self.own.take() {
            Some(own) => own,
            None => (format!("p{}", self.unique()), OwnKey::default()),
        };
        let mut calls = Vec::new();
        for _ in 0..3 + self.client.below(6) {
            let value = self.unique();
            calls.push(match self.client.below(8) {
                0..2 => call(&["SET", &name, &value], Input::set(value.as_bytes())),
                2..4 => call(
                    &["APPEND", &name, &value],
                    Input::Append(value.as_bytes().into()),
                ),
                4 => call(&["DEL", &name], Input::Del),
                5 => call(&["STRLEN", &name], Input::StrLen),
                _ => call(&["GET", &name], Input::Get),
            });
        }
        cluster.hit(Mark::MixedPipelines);
        let requests: Vec<Request> = calls.iter().map(|call| call.request.clone()).collect();
        let answers = self.client.ask(&requests).await;
        let mut steps = Vec::new();
        for (call, answer) in calls.into_iter().zip(&answers) {
            let Answer::Done(reply) = answer else {
                // The key's value is unknown from here on, so the next pipeline uses a new key.
                return;
            };
            let input = call.parts.into_iter().next().expect("one part").input;
            let output = output_of(reply, 0, 1).expect("a reply of a pipeline");
            steps.push((input, output));
        }
        match model.check(&name, steps.into_iter()) {
            Ok(()) => self.own = Some((name, model)),
            Err(text) => cluster.fail("pipeline-order", text),
        }
    }

    /// Increments a counter in the client's exactly-once session, retrying until it is answered.
    async fn once(&mut self) {
        let cluster = Rc::clone(&self.client.cluster);
        if self.session.is_none() || self.client.chance(30) {
            self.open_session().await;
        }
        let Some(session) = &mut self.session else {
            return;
        };
        let number = session.answered + 1;
        let text = number.to_string();
        let args = ["KVORUM.ONCE", &session.token, &text, "INCR", &session.key];
        let once = [request(&args)];
        loop {
            let answer = self.client.ask(&once).await.remove(0);
            cluster.trace(|| {
                let client = self.client.number;
                format!(
                    "client {client}: session {} number {number} -> {answer:?}",
                    session.token
                )
            });
            match answer {
                Answer::Done(Reply::Int(answered)) => {
                    session.answered = number;
                    if let Err(text) = sessions::check(&session.token, number, answered) {
                        cluster.fail("exactly-once", text);
                    }
                    return;
                }
                Answer::Done(Reply::Error(text)) if text.starts_with("SESSIONEXPIRED ") => {
                    self.session = None;
                    return;
                }
                Answer::Done(other) => {
                    let text = format!("session {} number {number} -> {other:?}", session.token);
                    return cluster.fail("exactly-once", text);
                }
                Answer::Refused | Answer::Unknown => {
                    cluster.world.sleep(ms(5 + self.client.below(100))).await;
                }
            }
            if cluster.failure().is_some() {
                return;
            }
        }
    }

    async fn open_session(&mut self) {
        let open = [request(&["KVORUM.SESSION", "86400"])];
        let answer = self.client.ask(&open).await.remove(0);
        self.session = match answer {
            Answer::Done(Reply::Bulk(Some(token))) => {
                let token = String::from_utf8_lossy(&token).into_owned();
                // Put every session's counter key in one slot, which must then save many sessions' replies.
                let key = format!("{{s}}{token}");
                Some(Session {
                    token,
                    answered: 0,
                    key,
                })
            }
            _ => None,
        };
    }

    /// Writes a new key, or a new field of an ever-growing hash, and records it for the durability check.
    async fn ledger(&mut self) {
        let cluster = Rc::clone(&self.client.cluster);
        let value = self.unique();
        let tag = format!("l{{{}}}", self.client.number);
        let (key, set) = if self.client.chance(500) {
            let key = field_name(&tag, &value);
            (key, [request(&["HSET", &tag, &value, &value])])
        } else {
            let key = format!("{tag}:{value}");
            let set = [request(&["SET", &key, &value])];
            (key, set)
        };
        let mut was_unknown = false;
        let fate = loop {
            match self.client.ask(&set).await.remove(0) {
                Answer::Done(Reply::Simple(_) | Reply::Int(1)) => break Fate::Written,
                Answer::Done(other) => {
                    cluster.fail("replies", format!("SET {key} -> {other:?}"));
                    break Fate::Unknown;
                }
                Answer::Unknown => {
                    was_unknown = true;
                    break Fate::Unknown;
                }
                Answer::Refused if self.client.chance(300) => break Fate::Refused,
                Answer::Refused => self.back_off().await,
            }
        };
        cluster.trace(|| format!("client {}: SET {key} -> {fate:?}", self.client.number));
        debug_assert!(!was_unknown || fate == Fate::Unknown);
        let mut judge = cluster.judge.borrow_mut();
        judge.ledger.wrote(key.as_bytes(), value.as_bytes(), fate);
    }

    /// Changes a key that only this client uses, and checks its version number before and after.
    async fn version(&mut self) {
        let cluster = Rc::clone(&self.client.cluster);
        let key = versioned_key(self.client.number);
        let value = self.unique();
        let ask = request(&["KVORUM.VERSIONS", &key]);
        let change = match self.client.chance(500) {
            true => request(&["SET", &key, &value]),
            false => request(&["DEL", &key]),
        };
        for request in [ask.clone(), change, ask] {
            let answer = self.client.ask(&[request]).await.remove(0);
            let mut judge = cluster.judge.borrow_mut();
            let verdict = match answer {
                Answer::Done(Reply::Simple(_) | Reply::Int(1)) => {
                    judge.versions.changed(key.as_bytes());
                    Ok(())
                }
                Answer::Done(Reply::Array(versions)) => {
                    let [Reply::Int(version)] = versions[..] else {
                        panic!("no version: {versions:?}")
                    };
                    let now = cluster.world.now();
                    judge.versions.read(key.as_bytes(), version as u64, now)
                }
                _ => Ok(()),
            };
            if let Err(text) = verdict {
                cluster.fail("versions", text);
            }
        }
    }

    /// Reads repeatedly from one node with short timeouts, to catch stale reads from a cut-off leader that
    /// still believes that it leads.
    async fn glances(&mut self) {
        let cluster = Rc::clone(&self.client.cluster);
        let until = cluster.world.now() + ms(2_000);
        while cluster.world.now() < until && !cluster.is_closing.get() {
            let key = self.key("k", 5);
            let timeout = ms(5 + self.client.below(80));
            let calls = vec![call(&["GET", &key], Input::Get)];
            if !self.run_calls(calls, Some(timeout)).await.is_empty() {
                // The read was refused, because the node is down or not the leader.
                self.back_off().await;
            }
        }
    }

    /// Reads from a random node's replicas, followers included, for up to three seconds. The client then
    /// keeps this connection for its next requests.
    async fn far_reads(&mut self) {
        let cluster = Rc::clone(&self.client.cluster);
        let node = self.client.below(cluster.options.nodes as u64) as usize;
        let has_own_port = self.client.chance(700);
        self.client.go_to(
            node,
            match has_own_port {
                true => PortMode::Replica,
                false => PortMode::Primary,
            },
        );
        let readonly = [request(&["READONLY"])];
        if !has_own_port
            && self.client.ask(&readonly).await != [Answer::Done(Reply::Simple("OK".to_owned()))]
        {
            return;
        }
        let until = cluster.world.now() + ms(self.client.below(3_000));
        while cluster.world.now() < until && !cluster.is_closing.get() {
            let count = 1 + self.client.below(3);
            let calls = (0..count).map(|_| self.shared_read()).collect();
            if self.run_calls(calls, None).await.is_empty() {
                cluster.hit(Mark::ReplicaReads);
                let think = ms(self.client.below(20));
                cluster.world.sleep(think).await;
            } else {
                self.back_off().await;
                if self.client.chance(300) {
                    return;
                }
            }
        }
    }

    fn shared_read(&self) -> Call {
        let key = self.key("k", 5);
        match self.client.below(8) {
            0..5 => call(&["GET", &key], Input::Get),
            5 => call(&["STRLEN", &key], Input::StrLen),
            6 => call(&["EXISTS", &key], Input::Exists),
            _ => call(&["GET", &self.key("n", 3)], Input::Get),
        }
    }

    /// Checks that a SCAN returns every write-once key whose write this client has had acknowledged.
    async fn scan(&mut self) {
        let cluster = Rc::clone(&self.client.cluster);
        let is_routed = self.client.is_routed();
        if cluster.options.is_managed() && !is_routed {
            // A SCAN on a cluster port covers only the slots that the node leads, and those change.
            return;
        }
        let prefix = format!("l{{{}}}:", self.client.number);
        let wanted: Vec<Vec<u8>> = {
            let judge = cluster.judge.borrow();
            judge.ledger.written(prefix.as_bytes()).cloned().collect()
        };
        let pattern = format!("{prefix}*");
        let (mut cursor, mut is_whole) = ("0".to_owned(), false);
        let found = RefCell::new(std::collections::BTreeSet::new());
        for _ in 0..200 {
            let scan = [request(&[
                "SCAN", &cursor, "MATCH", &pattern, "COUNT", "100",
            ])];
            match self.client.ask(&scan).await.remove(0) {
                Answer::Done(Reply::Array(parts)) => {
                    let [Reply::Bulk(Some(next)), Reply::Array(keys)] = &parts[..] else {
                        panic!("no page of a scan: {parts:?}")
                    };
                    let names = keys.iter().filter_map(|key| match key {
                        Reply::Bulk(Some(key)) => Some(key.to_vec()),
                        _ => None,
                    });
                    found.borrow_mut().extend(names);
                    cursor = String::from_utf8_lossy(next).into_owned();
                    is_whole = cursor == "0";
                    if is_whole {
                        break;
                    }
                }
                Answer::Done(other) => {
                    return cluster.fail("replies", format!("SCAN -> {other:?}"));
                }
                Answer::Refused | Answer::Unknown => self.back_off().await,
            }
            if self.client.is_routed() != is_routed {
                // The client has reconnected from a Redis Cluster port to a port that acts as a single Redis,
                // or the reverse. A SCAN cursor from one is not valid on the other.
                return;
            }
        }
        if !is_whole {
            return;
        }
        if is_routed {
            cluster.hit(Mark::ScansThroughRouters);
        }
        let found = found.into_inner();
        if let Some(missing) = wanted.iter().find(|key| !found.contains(*key)) {
            let name = String::from_utf8_lossy(missing).into_owned();
            cluster.fail("scan", format!("a whole scan does not show {name}"));
        }
    }
}

/// Returns the result for the `part`th of a request's keys; `None` if the reply has an unexpected form.
fn output_of(reply: &Reply, part: usize, parts: usize) -> Option<Output> {
    Some(match reply {
        Reply::Simple(text) if text == "OK" => Output::Ok,
        Reply::Int(number) => Output::Int(*number),
        Reply::Bulk(value) => Output::Value(value.clone()),
        Reply::Error(text) if text.starts_with("ERR value is not an integer") => {
            Output::NotAnInteger
        }
        Reply::Array(values) if values.len() == parts => output_of(&values[part], 0, 1)?,
        _ => return None,
    })
}

/// Returns whether to retry the final reads. Fails the run once the time `end` has passed.
pub(super) fn may_go_on(cluster: &Cluster, end: Time) -> bool {
    if cluster.world.now() >= end && cluster.failure().is_none() {
        cluster.trace_status();
        let text = format!("waited {READ_TIMEOUT:?} for some keys to be read");
        cluster.fail("liveness", text);
    }
    cluster.failure().is_none()
}

/// Reads every key that was ever used, after the faults have stopped, to reveal any lost write.
pub async fn read_everything(cluster: &Rc<Cluster>) {
    let worker = Worker::new(cluster, cluster.options.clients);
    let operations = cluster.history.borrow().operations().to_vec();
    let shared: std::collections::BTreeSet<Value> = operations
        .into_iter()
        .map(|operation| operation.input.key)
        .collect();
    let shared: Vec<Value> = shared.into_iter().collect();
    for keys in shared.chunks(20) {
        let mut calls: Vec<Call> = keys
            .iter()
            .map(|key| Call {
                request: read_of(key),
                parts: vec![KeyInput {
                    key: Rc::clone(key),
                    input: Input::Get,
                }],
            })
            .collect();
        let end = cluster.world.now() + READ_TIMEOUT;
        while !calls.is_empty() && may_go_on(cluster, end) {
            calls = worker.run_calls(calls, None).await;
            worker.back_off_unless(calls.is_empty()).await;
        }
    }
    let ledger = cluster.judge.borrow().ledger.keys();
    for keys in ledger.chunks(20) {
        let gets: Vec<Request> = keys.iter().map(|key| read_of(key)).collect();
        let mut left: Vec<(Request, Vec<u8>)> =
            gets.into_iter().zip(keys.iter().cloned()).collect();
        let end = cluster.world.now() + READ_TIMEOUT;
        while !left.is_empty() && may_go_on(cluster, end) {
            let requests: Vec<Request> = left.iter().map(|(request, _)| request.clone()).collect();
            let answers = worker.client.ask(&requests).await;
            cluster.trace(|| format!("{} keys of the ledger -> {answers:.120?}", left.len()));
            let mut again = Vec::new();
            for ((request, key), answer) in left.into_iter().zip(answers) {
                if let Answer::Done(Reply::Bulk(found)) = answer {
                    if let Err(text) = cluster.judge.borrow().ledger.check(&key, found.as_ref()) {
                        cluster.fail("durability", text);
                    }
                } else {
                    again.push((request, key));
                }
            }
            left = again;
            worker.back_off_unless(left.is_empty()).await;
        }
    }
}
