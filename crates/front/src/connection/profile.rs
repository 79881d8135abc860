//! The attributes of a connection, as CLIENT LIST shows them.

use kvorum_base::ConnId;
use kvorum_resp::Version;

use crate::event::PortMode;

/// Every configuration uses ticks of 10 ms.
const TICKS_PER_SECOND: u64 = 100;

/// Output bytes that `omem` in CLIENT LIST omits, as Redis omits its fixed buffer. So a fast client shows 0.
pub(super) const UNCOUNTED_OUTPUT_BYTES: usize = 16 << 10;

/// The attributes of a connection, as CLIENT LIST shows them.
#[derive(Clone, Default, Debug)]
pub(crate) struct Profile {
    pub(crate) conn: ConnId,
    /// The number for CLIENT ID, which is unique in the cluster.
    pub(crate) serial: u64,
    pub(crate) mode: PortMode,
    /// The client's address, and the local address that it connected to.
    pub(crate) address: String,
    pub(crate) local_address: String,
    pub(crate) user: Vec<u8>,
    pub(crate) name: Vec<u8>,
    /// The client library's name and version, from CLIENT SETINFO.
    pub(crate) lib_name: Vec<u8>,
    pub(crate) lib_ver: Vec<u8>,
    opened_tick: u64,
    /// The tick at which the client last sent something.
    pub(crate) active_tick: u64,
    pub(crate) last_command: &'static str,
    pub(crate) database: u8,
    pub(crate) protocol: u8,
    /// True while the client is blocked on keys, as by BLPOP.
    pub(crate) is_blocked: bool,
    /// The numbers of channels, patterns and shard channels that the client subscribes to.
    pub(crate) listens: [usize; 3],
    /// With CLIENT TRACKING on: whether in BCAST mode, and the id of the REDIRECT client, or 0.
    pub(crate) tracking: Option<(bool, i64)>,
}

impl Profile {
    pub(crate) fn new(conn: ConnId, mode: PortMode, from: &str, to: &str, now_tick: u64) -> Self {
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

    pub(crate) fn is_listening(&self) -> bool {
        self.listens != [0; 3]
    }

    /// Returns true if PUBSUB and PUBLISH at `port` count this subscriber. Cluster clients take a node's two
    /// ports for two servers, and add up their counts, so only one of the ports may count it.
    pub(crate) fn is_counted_at(&self, port: PortMode) -> bool {
        port == PortMode::Redis || (self.mode == PortMode::Replica) == (port == PortMode::Replica)
    }

    /// Returns true for a RESP2 subscriber, which cannot tell replies from messages.
    pub(crate) fn only_listens(&self) -> bool {
        self.is_listening() && self.protocol == Version::Resp2.number()
    }

    pub(crate) fn age(&self, now_tick: u64) -> u64 {
        now_tick.saturating_sub(self.opened_tick) / TICKS_PER_SECOND
    }

    pub(crate) fn redirect_id(&self) -> i64 {
        self.tracking.map_or(-1, |(_, id)| id)
    }

    /// Returns the client's line in CLIENT LIST, given the bytes of its unsent replies.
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
