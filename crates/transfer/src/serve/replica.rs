//! Sends one replica its snapshot and its stream.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter, Read, Seek, Write};
use std::net::Shutdown;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use kvorum_client::Runtime;
use kvorum_rdb::{Kind, Version};
use kvorum_resp::request::put_args;
use kvorum_secret::{random, to_hex};
use kvorum_tls::blocking::Stream;

use super::confirmations::{Confirmations, REQUESTS};
use super::handshake::{Peer, SyncRequest};
use super::{Options, whole};
use crate::dump::{Dump, Server, needs_server, scratch_file};
use crate::error::{Error, Result, failed};
use crate::file::matches;
use crate::indexes::is_of_search;
use crate::journal::frames::{Command, Spool};
use crate::journal::tracker::{Mark, RETRY_PAUSE, Tracker};
use crate::logged::is;
use crate::modules::{Modules, kind_of, needs_module};
use crate::moment::nodes::Nodes;
use crate::moment::pages::Pages;
use crate::progress::{Progress, notice};
use crate::report::name_in;
use crate::store::parsed;
use crate::streams::claim;
use crate::target::TIMEOUT;
use crate::topology::Connector;
use crate::units::amount;

const MARK_EVERY: Duration = Duration::from_secs(1);
/// Redis's `repl-timeout`. A replica sends something every second, also while it loads.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const ENDLESS: &str = "the TTLs of hash fields, which need --for redis-7.4 or valkey-9";
const SIMPLIFIED: &str = "the state of XADD IDMP and XNACK, which needs --for redis-8.8";
const INDEXES: &str =
    "the search indexes and dictionaries, whose commands 'ctl export --to' writes";
const MODULE_KEYS: &str = "the keys that --skip-module-keys leaves out";
const UNMATCHED: &str = "the keys, functions and indexes that --match leaves out";
const INCOMPLETE: &str = "Its data is wrong now: do not use it";

/// The sending side of a replica's connection.
struct Replica<'a> {
    name: &'a str,
    out: BufWriter<Stream>,
    pattern: Option<&'a str>,
    server: Server,
    modules: &'a Modules,
    accepts_loss: bool,
    confirmations: &'a Mutex<Confirmations>,
    /// The replication offset: the bytes of the stream so far.
    offset: u64,
    database: Option<u8>,
    /// The highest database that was selected.
    database_max: u8,
    /// The names of the commands in the open transaction.
    queued: BTreeSet<Vec<u8>>,
    /// The values that this transaction sends [whole], by database and key.
    rewritten: BTreeSet<(u8, Vec<u8>)>,
    added: Added,
    libraries: Vec<Vec<u8>>,
    /// The kinds of data that the cluster has and the replica does not get.
    omissions: BTreeSet<&'static str>,
}

/// The new entries of the stream to which the open transaction has added last.
#[derive(Default)]
struct Added {
    database: u8,
    key: Vec<u8>,
    ids: BTreeSet<Vec<u8>>,
}

impl Added {
    /// Records an XADD. An entry with an empty field may be a placeholder, which a later command removes.
    fn record(&mut self, database: u8, key: &[u8], args: &[&[u8]]) {
        if self.database != database || self.key != key {
            (self.database, self.key) = (database, key.to_vec());
            self.ids.clear();
        }
        if let [_, _, id, [_, ..], ..] = *args {
            self.ids.insert(id.to_vec());
        }
    }

    fn has(&self, database: u8, key: &[u8], id: &[u8]) -> bool {
        self.database == database && self.key == key && self.ids.contains(id)
    }
}

/// Connects to the nodes that run now.
type FindNodes<'f, 'r> = &'f dyn Fn() -> Result<Nodes<'r>>;

#[allow(clippy::needless_pass_by_value, reason = "for map_err")]
pub(super) fn lost(error: io::Error) -> Error {
    failed!("the connection has ended: {error}")
}

/// Feeds a replica until its connection ends.
pub(super) fn feed(
    mut peer: Peer,
    name: &str,
    request: SyncRequest,
    connector: &Connector,
    options: &Options,
) -> Result<()> {
    let (runtime, scratch) = (&Runtime::new()?, std::env::temp_dir());
    let mut tracker = Tracker::new(runtime, connector, &scratch);
    let mut replica = Replica {
        name,
        out: BufWriter::with_capacity(64 << 10, peer.stream.get_ref().try_clone().map_err(lost)?),
        pattern: options.pattern.as_deref(),
        server: request.server,
        modules: &options.modules,
        accepts_loss: options.accepts_loss,
        confirmations: &Mutex::default(),
        offset: 0,
        database: None,
        database_max: 0,
        queued: BTreeSet::new(),
        rewritten: BTreeSet::new(),
        added: Added::default(),
        libraries: Vec::new(),
        omissions: options.pattern.iter().map(|_| UNMATCHED).collect(),
    };
    let (file, _) = scratch_file(&scratch)?;
    let stream = peer.stream.get_mut();
    let empty_line = || drop(stream.write_all(b"\n").and_then(|()| stream.flush()));
    let find_nodes = || Ok(Nodes::find(runtime, connector)?.0);
    let written = keeping_alive(empty_line, || {
        let mark = Arc::new(next_mark(&mut tracker)?.0);
        tracker.accept(Some(Arc::clone(&mark)));
        replica.write_snapshot(&file, &mark, &mut find_nodes()?, request)
    });
    let written = written
        .inspect_err(|why| drop(peer.say(&format!("-ERR {why}").replace(['\r', '\n'], " "))));
    let fed = written.and_then(|len| {
        replica.send_snapshot(file, len, request).map_err(lost)?;
        match request.is_snapshot_only {
            true => Ok(()),
            false => replica.stream(peer, &mut tracker, &find_nodes),
        }
    });
    tracker.accept(None);
    fed
}

fn lock(confirmations: &Mutex<Confirmations>) -> MutexGuard<'_, Confirmations> {
    confirmations.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `work`, and sends a keep-alive every second meanwhile, so that the replica keeps waiting.
fn keeping_alive<T>(mut sign: impl FnMut() + Send, work: impl FnOnce() -> T) -> T {
    scope(|threads| {
        let (_is_working, ended) = channel::<()>();
        threads.spawn(move || {
            while ended.recv_timeout(MARK_EVERY) == Err(RecvTimeoutError::Timeout) {
                sign();
            }
        });
        work()
    })
}

/// Takes the next cluster snapshot, with the changes since the last. Retries through failovers and slot
/// moves.
fn next_mark(tracker: &mut Tracker<'_>) -> Result<(Mark, [Spool; 2])> {
    let began = Instant::now();
    loop {
        match tracker.next() {
            Err(Error::ViewLost) => {
                return Err(
                    "the cluster has lost the last mark, so the replica starts over".into(),
                );
            }
            Err(error) if !error.is_reply("NOPERM") && began.elapsed() < TIMEOUT => {
                sleep(RETRY_PAUSE);
            }
            next => return next,
        }
    }
}

impl Replica<'_> {
    fn write_snapshot(
        &mut self,
        file: &File,
        mark: &Mark,
        nodes: &mut Nodes<'_>,
        request: SyncRequest,
    ) -> Result<u64> {
        self.check_indexes(mark)?;
        let total = self.pattern.is_none().then_some(mark.moment.keys);
        let (path, mut progress) = (std::env::temp_dir(), Progress::new("wrote", total));
        let mut dump = Dump::new(file, &path, self.server, &mut progress);
        dump.modules.clone_from(self.modules);
        if self.pattern.is_none() {
            self.libraries.clone_from(&mark.definitions.libraries);
        }
        self.libraries
            .iter()
            .for_each(|source| dump.add_library(source));
        for view in &mark.moment.views {
            dump.add_pages(Pages::new(
                nodes,
                view,
                None,
                self.pattern.unwrap_or("*").as_bytes(),
            ))?;
        }
        if !dump.endless.is_empty() {
            self.lose(ENDLESS)?;
        }
        if !dump.simplified.is_empty() {
            self.lose(SIMPLIFIED)?;
        }
        match dump.module_keys.first() {
            Some(_) if self.modules.skips_others => self.omit(MODULE_KEYS),
            // A missing module is only a warning if the client just saves the RDB file. For a replica it is
            // an error, since the replica would delete its keys and then fail to load the file.
            Some(name) if request.is_snapshot_only => notice(&format!(
                "{}: warning: a server needs modules to load this snapshot, for keys such as {name}",
                self.name
            )),
            Some(name) => return Err(needs_module(name)),
            None => {}
        }
        dump.finish()
    }

    fn send_snapshot(&mut self, mut file: File, len: u64, request: SyncRequest) -> io::Result<()> {
        self.out
            .get_ref()
            .socket()
            .set_write_timeout(Some(SILENCE_MAX))?;
        if request.is_psync {
            write!(self.out, "+FULLRESYNC {} 0\r\n", to_hex(&random::<20>()))?;
        }
        write!(self.out, "${len}\r\n")?;
        file.rewind()?;
        io::copy(&mut file.take(len), &mut self.out)?;
        notice(&format!(
            "{}: sent a snapshot of {}",
            self.name,
            amount(len)
        ));
        self.out.flush()
    }

    /// Sends changes to the replica while a second thread reads its ACKs. The thread that stops first closes
    /// the connection.
    fn stream(
        &mut self,
        mut peer: Peer,
        tracker: &mut Tracker<'_>,
        find_nodes: FindNodes<'_, '_>,
    ) -> Result<()> {
        let socket = &self.out.get_ref().socket().try_clone().map_err(lost)?;
        // A replica reads nothing while it loads the snapshot, so writes must not time out.
        socket
            .set_write_timeout(None)
            .and(socket.set_read_timeout(Some(SILENCE_MAX)))
            .map_err(lost)?;
        let confirmations = self.confirmations;
        scope(|threads| {
            threads.spawn(move || {
                while let Ok(Some(args)) = peer.request() {
                    if let [_, name, offset, ..] = &args[..]
                        && is(name, &["ACK"])
                    {
                        lock(confirmations).acknowledge(parsed(offset).unwrap_or(0));
                    }
                }
                drop(socket.shutdown(Shutdown::Both));
            });
            let sent = self.send_marks(tracker, find_nodes);
            drop(socket.shutdown(Shutdown::Both));
            lock(confirmations).executed().and(sent)
        })
    }

    fn send_marks(
        &mut self,
        tracker: &mut Tracker<'_>,
        find_nodes: FindNodes<'_, '_>,
    ) -> Result<()> {
        // A replication offset, and the message to print once the replica has acknowledged it.
        let mut news = Some((
            1,
            "the replica has loaded the snapshot, and follows".to_owned(),
        ));
        let mut closed = None;
        loop {
            let began = Instant::now();
            let (mark, spools) = keeping_alive(|| drop(self.ping()), || next_mark(tracker))?;
            let mark = Arc::new(mark);
            tracker.accept(Some(Arc::clone(&mark)));
            self.send_changes(&mark, spools, find_nodes)?;
            self.ping()?;
            if std::mem::replace(&mut closed, mark.closed.clone()) != mark.closed {
                news = Some(match closed {
                    Some(_) => (self.offset, self.caught_up_text()),
                    None => (0, "the cluster takes writes again".to_owned()),
                });
            }
            sleep(MARK_EVERY.saturating_sub(began.elapsed()));
            let executed = lock(self.confirmations).executed()?;
            if let Some((_, text)) = news.take_if(|(offset, _)| executed >= *offset) {
                notice(&format!("{}: {text}", self.name));
            }
        }
    }

    fn caught_up_text(&self) -> String {
        let text = "the cluster is closed, and the replica has all its writes";
        match Vec::from_iter(self.omissions.iter().copied()).join(", and ") {
            omissions if omissions.is_empty() => text.to_owned(),
            omissions => format!("{text}, except {omissions}"),
        }
    }

    fn send_changes(
        &mut self,
        mark: &Mark,
        spools: [Spool; 2],
        find_nodes: FindNodes<'_, '_>,
    ) -> Result<()> {
        self.check_indexes(mark)?;
        self.added.ids.clear();
        let (libraries, database_max) = (&mark.definitions.libraries, self.database_max);
        if self.pattern.is_none() && self.libraries != *libraries {
            self.libraries.clone_from(libraries);
            self.queue(&[b"FUNCTION", b"FLUSH"])?;
            libraries
                .iter()
                .try_for_each(|source| self.queue(&[b"FUNCTION", b"LOAD", source]))?;
        }
        for spool in spools {
            spool.each_command(|command| self.send_command(command))?;
        }
        if !self.rewritten.is_empty() {
            let nodes = &mut find_nodes()?;
            for (database, key) in std::mem::take(&mut self.rewritten) {
                whole::rewrite(nodes, mark, database, &key, &mut |args| {
                    self.queue_in(database, args)
                })?;
            }
        }
        if !self.queued.is_empty() {
            let names = Vec::from_iter(self.queued.iter().map(Vec::as_slice)).join(&b", "[..]);
            self.execute(format!(
                "the replica has discarded a transaction, so it lacks one of these commands: {}. Its log \
                 names the command. {INCOMPLETE}. Load the module or enable the command, and serve it again",
                names.escape_ascii()
            ))?;
        }
        match self.database_max > database_max {
            true => self.check_database(self.database_max),
            false => Ok(()),
        }
    }

    fn check_indexes(&mut self, mark: &Mark) -> Result<()> {
        let mut rows = mark.definitions.rows.iter();
        match self.pattern.is_none() && rows.any(|(name, _)| is_of_search(name)) {
            true => self.lose(INDEXES),
            false => Ok(()),
        }
    }

    /// Probes whether the replica has this database, although a replica sends no replies. If its SELECT
    /// fails, the SET lands on a watched key in database 0. That aborts the next transaction, which the ACKs
    /// reveal.
    fn check_database(&mut self, database: u8) -> Result<()> {
        let key = format!("kvorum-export:{}", to_hex(&random::<8>())).into_bytes();
        self.send(&[b"SELECT", b"0"])?;
        self.send(&[b"WATCH", &key])?;
        self.send(&[b"SELECT", database.to_string().as_bytes()])?;
        self.send(&[b"SET", &key, b""])?;
        self.send(&[b"DEL", &key])?;
        self.database = Some(database);
        self.send(&[b"MULTI"])?;
        self.execute(format!(
            "the replica has no database {database}. {INCOMPLETE}. Restart it with `databases 16`, and \
             serve it again"
        ))
    }

    /// Sends EXEC for the open transaction. If the replica aborts it, the export fails with the text
    /// `failure`.
    fn execute(&mut self, failure: String) -> Result<()> {
        const EXEC: &[u8] = b"*1\r\n$4\r\nEXEC\r\n";
        (0..REQUESTS).try_for_each(|_| self.send(&[b"REPLCONF", b"GETACK", b"*"]))?;
        self.queued.clear();
        self.offset += EXEC.len() as u64;
        lock(self.confirmations).expect(self.offset, failure);
        self.out.write_all(EXEC).map_err(lost)
    }

    fn send_command(
        &mut self,
        &Command {
            database,
            key,
            args,
        }: &Command<'_>,
    ) -> Result<()> {
        if !matches(self.pattern.unwrap_or("*").as_bytes(), key) {
            return Ok(());
        }
        // Send no command that the replica lacks, or it would discard the whole transaction. If this key used
        // to have another type, the replica still deletes it: a DEL precedes every change of type.
        let name = || name_in(database.into(), key);
        let version = || self.server.version.ok_or_else(|| needs_server(&name()));
        match kind_of(args[0]) {
            Some(kind) if self.modules.lacks(kind) => match self.modules.skips_others {
                true => self.omit(MODULE_KEYS),
                false => return Err(needs_module(&name())),
            },
            Some(kind)
                if kind == Kind::Bloom
                    || whole::is_ambiguous(args)
                    || self.rewritten.contains(&(database, key.to_vec())) =>
            {
                self.rewritten.insert((database, key.to_vec()));
            }
            None if args[0] == b"HPEXPIREAT" && version()? == Version::Common => {
                self.lose(ENDLESS)?;
            }
            None if is(args[0], &["XNACK", "XCFGSET", "XIDMPRECORD"])
                && !self.server.has_extended_streams =>
            {
                self.lose(SIMPLIFIED)?;
                // Emulate XNACK as the RDB export does: give the entry to a consumer with an empty name.
                if let [b"XNACK", _, group, _, _, _, id, _, times, _] = *args {
                    let command = claim([key, group, b""], id, 0, times);
                    self.queue_in(database, &Vec::from_iter(command.iter().map(Vec::as_slice)))?;
                }
            }
            None if args[0] == b"XADD" && self.server.has_extended_streams => {
                self.added.record(database, key, args);
                self.queue_in(database, args)?;
            }
            None if let [b"XIDMPRECORD", .., id] = *args
                && !self.added.has(database, key, id) =>
            {
                self.rewritten.insert((database, key.to_vec()));
            }
            // Suppress errors with `pcall`: Redis refuses XIDMPRECORD for an id that it still remembers, and
            // a replica may stop if a command from its primary fails.
            None if args[0] == b"XIDMPRECORD" => {
                let script: [&[u8]; 3] = [
                    b"EVAL",
                    b"redis.pcall('XIDMPRECORD', KEYS[1], unpack(ARGV))",
                    b"1",
                ];
                self.queue_in(database, &[&script[..], &args[1..]].concat())?;
            }
            _ => self.queue_in(database, args)?,
        }
        Ok(())
    }

    fn queue_in(&mut self, database: u8, args: &[&[u8]]) -> Result<()> {
        self.database_max = self.database_max.max(database);
        if self.database.replace(database) != Some(database) {
            self.queue(&[b"SELECT", database.to_string().as_bytes()])?;
        }
        self.queue(args)
    }

    /// Leaves out something that the replica cannot hold, or fails unless the operator accepts that.
    fn lose(&mut self, loss: &'static str) -> Result<()> {
        if !self.accepts_loss {
            return Err(Error::UnfitReplica(format!(
                "the replica would lose {loss}. It gets no further writes. To go on without that, run the \
                 command again with --i-accept-loss"
            )));
        }
        self.omit(loss);
        Ok(())
    }

    fn omit(&mut self, omission: &'static str) {
        if self.omissions.insert(omission) {
            notice(&format!(
                "{}: warning: the replica does not get {omission}",
                self.name
            ));
        }
    }

    fn queue(&mut self, args: &[&[u8]]) -> Result<()> {
        if self.queued.is_empty() {
            self.send(&[b"MULTI"])?;
        }
        if !self.queued.contains(args[0]) {
            self.queued.insert(args[0].to_vec());
        }
        self.send(args)
    }

    fn ping(&mut self) -> Result<()> {
        self.send(&[b"PING"])?;
        self.out.flush().map_err(lost)
    }

    fn send(&mut self, args: &[&[u8]]) -> Result<()> {
        let mut bytes = Vec::new();
        put_args(&mut bytes, args);
        self.offset += bytes.len() as u64;
        self.out.write_all(&bytes).map_err(lost)
    }
}
