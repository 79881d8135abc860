//! What a connection is and says of itself.

use kvorum_base::ConnId;
use kvorum_resp::Version;

use crate::event::PortMode;

/// Every configuration uses ticks of 10 ms.
const TICKS_PER_SECOND: u64 = 100;

/// Redis leaves a client's fixed buffer out of `omem`, so a client that keeps up shows 0.
const UNCOUNTED_OUTPUT_BYTES: usize = 16 << 10;

/// What a connection is and says of itself.
#[derive(Default, Debug)]
pub(crate) struct Profile {
    /// The connection.
    pub(crate) conn: ConnId,
    /// Its number for CLIENT ID; no other client in the cluster has it.
    pub(crate) serial: u64,
    pub(crate) mode: PortMode,
    /// Where it comes from, and where it came to.
    pub(crate) address: String,
    pub(crate) local_address: String,
    /// The name of its user.
    pub(crate) user: Vec<u8>,
    /// Its name, if it has given itself one.
    pub(crate) name: Vec<u8>,
    /// The library that it says it is.
    pub(crate) lib_name: Vec<u8>,
    /// The version of that.
    pub(crate) lib_ver: Vec<u8>,
    opened_tick: u64,
    /// When it last sent something.
    pub(crate) active_tick: u64,
    /// The last command, for CLIENT LIST.
    pub(crate) last_command: &'static str,
    /// The database that its keys are in.
    pub(crate) database: u8,
    /// The protocol version that it speaks, for CLIENT LIST.
    pub(crate) protocol: u8,
    /// It waits for keys.
    pub(crate) is_blocked: bool,
    /// To how many channels, patterns and channels of shards it listens.
    pub(crate) listens: [usize; 3],
    /// If it tracks keys: whether by prefixes, and the id of the client that is told instead, or 0.
    pub(crate) tracking: Option<(bool, i64)>,
}

impl Profile {
    /// A connection that has said nothing yet.
    pub(crate) fn new(
        conn: ConnId,
        mode: PortMode,
        (from, to): (&str, &str),
        now_tick: u64,
    ) -> Self {
        Self {
            conn,
            mode,
            address: from.to_owned(),
            local_address: to.to_owned(),
            opened_tick: now_tick,
            active_tick: now_tick,
            last_command: "NULL",
            protocol: Version::Resp2.number(),
            ..Self::default()
        }
    }

    /// Whether it listens to anything.
    pub(crate) fn is_listening(&self) -> bool {
        self.listens != [0; 3]
    }

    /// Whether it can tell replies from messages by their place alone: it listens in version 2.
    pub(crate) fn only_listens(&self) -> bool {
        self.is_listening() && self.protocol == Version::Resp2.number()
    }

    /// For how many whole seconds it has been open.
    pub(crate) fn age(&self, now_tick: u64) -> u64 {
        now_tick.saturating_sub(self.opened_tick) / TICKS_PER_SECOND
    }

    /// The reply to CLIENT GETREDIR.
    pub(crate) fn redirect_id(&self) -> i64 {
        self.tracking.map_or(-1, |(_, id)| id)
    }

    /// Its line in CLIENT LIST, given the bytes of its unsent replies.
    pub(super) fn line(&self, output_bytes: usize, now_tick: u64) -> String {
        let flags = [
            (self.is_listening(), 'P'),
            (self.is_blocked, 'b'),
            (self.tracking.is_some(), 't'),
            (matches!(self.tracking, Some((true, _))), 'B'),
        ];
        let flags: String = flags
            .into_iter()
            .filter_map(|(is_set, flag)| is_set.then_some(flag))
            .collect();
        let flags = if flags.is_empty() { "N" } else { &flags };
        let omem = output_bytes.saturating_sub(UNCOUNTED_OUTPUT_BYTES);
        let [channels, patterns, of_shards] = self.listens;
        format!(
            "id={} addr={} laddr={} fd=0 name={} age={} idle={} flags={flags} db={} sub={channels} \
             psub={patterns} ssub={of_shards} \
             multi=-1 watch=0 qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 \
             omem={omem} tot-mem={omem} events=r \
             cmd={} user={} redir={} resp={} lib-name={} lib-ver={}",
            self.serial,
            self.address,
            self.local_address,
            String::from_utf8_lossy(&self.name),
            self.age(now_tick),
            now_tick.saturating_sub(self.active_tick) / TICKS_PER_SECOND,
            self.database,
            self.last_command,
            String::from_utf8_lossy(&self.user),
            self.redirect_id(),
            self.protocol,
            String::from_utf8_lossy(&self.lib_name),
            String::from_utf8_lossy(&self.lib_ver),
        )
    }
}
