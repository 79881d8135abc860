//! The settings that change while the cluster runs.
//!
//! CONFIG SET makes a row of the catalog ([`crate::catalog`]), so it holds for every node and router,
//! outlives restarts, and overrides files and flags. The value `default` removes the row.

pub(crate) mod notifications;
pub(crate) mod output_limits;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use kvorum_kv::Catalog;
use kvorum_kv::catalog::{DICTIONARY_ROW, INDEX_ROW, RequestLimits, SETTING_ROW, rows_of};
use kvorum_kv::limits::{STRING_BYTES_MAX, TRANSACTION_COMMANDS_MAX};
use kvorum_resp::number::parse_integer;

use crate::limits::{AUDITED_PATTERNS_BYTES_MAX, DENIALS_MAX};
use crate::policy::{DatabasePolicies, Policies, Policy};
use crate::staleness::Staleness;
use notifications::Notifications;

pub(crate) const LOADING: &[u8] =
    b"LOADING kvorum is restoring a backup; see 'kvorum ctl restore --help'";

pub(crate) const NOTIFICATIONS: &str = "notify-keyspace-events";
pub(crate) const OUTPUT_LIMITS: &str = "client-output-buffer-limit";
pub(crate) const LOCAL_READS: &str = "local-reads";
pub(crate) const AUDITED_KEYS: &str = "audit-keys";
/// The setting that holds the password of the user `default`.
pub(crate) const PASSWORD: &str = "requirepass";
pub(crate) const BULK_LEN: &str = "proto-max-bulk-len";
pub(crate) const POLICY: &str = "maxmemory-policy";
pub(crate) const DATABASE_POLICIES: &str = "maxmemory-db-policies";
/// The settings whose defaults come from the data nodes' flags, so CONFIG GET must ask those nodes.
pub(crate) const OF_NODES: [&str; 3] = ["maxmemory", POLICY, DATABASE_POLICIES];

/// The value for CONFIG SET that makes each process use its own configuration file or flags again.
pub(crate) const UNSET: &str = "default";

/// A setting that CONFIG SET changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Setting {
    AclLogMaxLen,
    /// The bytes a second that a node's background work always gets, even if client latency suffers.
    BackgroundBandwidthMin,
    /// Accepted for compatibility only. No client ever gets a BUSY error.
    BusyReplyThreshold,
    /// The older name of `busy-reply-threshold`.
    LuaTimeLimit,
    /// The most commands in one MULTI.
    MultiCommandsLimit,
    /// See [`RequestLimits::reply_bytes`].
    RequestReplyLimit,
    /// See [`RequestLimits::work_ms`].
    RequestWorkLimit,
    /// See [`RequestLimits::script_bytes`].
    ScriptMemoryLimit,
    /// The most client connections of each process.
    MaxClients,
    /// The most bytes of data on each node; 0 for no limit.
    MaxMemory,
    /// The eviction [`Policy`], encoded as a number.
    Policy,
    /// The [`DatabasePolicies`], encoded as a number.
    DatabasePolicies,
    /// The most bytes a second for slots that move away from a node.
    MoveBandwidth,
    /// The letters of `notify-keyspace-events`, as bits.
    Notifications,
    /// `pipeline-order`: 0 runs all of a connection's commands in order, 1 only those on the same key.
    PipelineOrder,
    /// The most bytes of one argument of a request.
    ProtoMaxBulkLen,
    /// The latency in microseconds from which a request enters the slow log; negative for never.
    SlowlogLogSlowerThan,
    SlowlogMaxLen,
    /// The most bytes a second for a node's snapshots.
    SnapshotBandwidth,
    /// Seconds after which an idle client is closed; 0 for never.
    Timeout,
}

/// The names of the values of [`Setting::PipelineOrder`].
pub(crate) const PIPELINE_ORDERS: [&str; 2] = ["connection", "key"];

impl Setting {
    pub(crate) fn named(name: &[u8]) -> Option<Self> {
        let found = SETTINGS.iter().find(|(_, known)| known.as_bytes() == name);
        found.map(|(setting, _)| *setting)
    }

    fn range(self) -> RangeInclusive<i64> {
        match self {
            Self::AclLogMaxLen => 0..=100_000,
            Self::BackgroundBandwidthMin | Self::SnapshotBandwidth => 1 << 20..=i64::MAX,
            Self::BusyReplyThreshold | Self::LuaTimeLimit => 0..=i64::MAX,
            Self::MultiCommandsLimit => 1..=TRANSACTION_COMMANDS_MAX as i64,
            Self::RequestReplyLimit => 1 << 20..=512 << 20,
            Self::RequestWorkLimit => 1..=3_600_000,
            Self::ScriptMemoryLimit => 1 << 20..=64 << 30,
            Self::MaxClients => 64..=i32::MAX as i64,
            Self::MaxMemory | Self::DatabasePolicies => 0..=i64::MAX,
            Self::Policy => 0..=Policy::NUMBER_MAX,
            Self::MoveBandwidth => 64 << 10..=i64::MAX,
            Self::Notifications => 0..=u16::MAX as i64,
            Self::PipelineOrder => 0..=1,
            Self::ProtoMaxBulkLen => 1 << 20..=STRING_BYTES_MAX as i64,
            Self::SlowlogLogSlowerThan => -1..=i64::MAX,
            Self::SlowlogMaxLen => 0..=1_000_000,
            Self::Timeout => 0..=i32::MAX as i64,
        }
    }

    /// Reads a value as clients write it. `Err` says what is wrong with it.
    fn parse(self, value: &[u8]) -> Result<i64, String> {
        let text = String::from_utf8_lossy(value);
        Ok(match self {
            Self::PipelineOrder => {
                let is_given = |word: &&str| text.eq_ignore_ascii_case(word);
                let known = PIPELINE_ORDERS.iter().position(is_given);
                known.ok_or("argument must be 'connection' or 'key'")? as i64
            }
            Self::Notifications => Notifications::parse(&text)?.0.into(),
            Self::Policy => text.parse::<Policy>()?.0.into(),
            Self::DatabasePolicies => text.parse::<DatabasePolicies>()?.0 as i64,
            Self::BackgroundBandwidthMin
            | Self::RequestReplyLimit
            | Self::ScriptMemoryLimit
            | Self::MaxMemory
            | Self::MoveBandwidth
            | Self::ProtoMaxBulkLen
            | Self::SnapshotBandwidth => {
                parse_size(value).ok_or("argument must be a memory value")?
            }
            _ => parse_integer(value).ok_or("argument couldn't be parsed into an integer")?,
        })
    }

    /// Encodes a CONFIG SET value for storage; empty for `default`. `Err` says why it is invalid.
    pub(crate) fn row_of(self, value: &[u8]) -> Result<Vec<u8>, String> {
        if value.eq_ignore_ascii_case(UNSET.as_bytes()) {
            return Ok(Vec::new());
        }
        let (number, (least, most)) = (self.parse(value)?, self.range().into_inner());
        match (least..=most).contains(&number) {
            true => Ok(number.to_string().into()),
            false => Err(format!(
                "argument must be between {least} and {most} inclusive"
            )),
        }
    }

    pub(crate) fn text(self, value: i64) -> String {
        match self {
            Self::PipelineOrder => PIPELINE_ORDERS[value as usize].to_owned(),
            Self::Notifications => Notifications(value as u16).to_string(),
            Self::Policy => Policy(value as u8).to_string(),
            Self::DatabasePolicies => DatabasePolicies(value as u64).to_string(),
            _ => value.to_string(),
        }
    }
}

pub(crate) const SETTINGS: [(Setting, &str); 20] = [
    (Setting::BackgroundBandwidthMin, "background-bandwidth-min"),
    (Setting::BusyReplyThreshold, "busy-reply-threshold"),
    (Setting::LuaTimeLimit, "lua-time-limit"),
    (Setting::MultiCommandsLimit, "multi-commands-limit"),
    (Setting::RequestReplyLimit, RequestLimits::REPLY),
    (Setting::RequestWorkLimit, RequestLimits::WORK),
    (Setting::ScriptMemoryLimit, RequestLimits::SCRIPT_MEMORY),
    (Setting::AclLogMaxLen, "acllog-max-len"),
    (Setting::MaxClients, "maxclients"),
    (Setting::MaxMemory, "maxmemory"),
    (Setting::Policy, POLICY),
    (Setting::DatabasePolicies, DATABASE_POLICIES),
    (Setting::MoveBandwidth, "move-bandwidth"),
    (Setting::Notifications, NOTIFICATIONS),
    (Setting::PipelineOrder, "pipeline-order"),
    (Setting::ProtoMaxBulkLen, BULK_LEN),
    (Setting::SlowlogLogSlowerThan, "slowlog-log-slower-than"),
    (Setting::SlowlogMaxLen, "slowlog-max-len"),
    (Setting::SnapshotBandwidth, "snapshot-bandwidth"),
    (Setting::Timeout, "timeout"),
];

/// The values that CONFIG SET has given.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Tuning(pub(crate) BTreeMap<Setting, i64>);

impl Tuning {
    pub(crate) fn of(catalog: &Catalog) -> Self {
        let values = rows_of(catalog.rows(), SETTING_ROW).filter_map(|(name, value)| {
            let (setting, value) = (Setting::named(name)?, parse_integer(value)?);
            setting.range().contains(&value).then_some((setting, value))
        });
        let mut values: BTreeMap<_, _> = values.collect();
        if catalog.is_standby() {
            // Turn off the memory limit and eviction in a standby cluster. It replays its source cluster's
            // evictions. A limit of its own would halt replication once the source is full.
            let unset = [
                Setting::MaxMemory,
                Setting::Policy,
                Setting::DatabasePolicies,
            ];
            values.extend(unset.map(|setting| (setting, 0)));
        }
        Self(values)
    }

    /// Returns the value of a setting, if CONFIG SET has given one; `u64::MAX` for one below 0.
    #[must_use]
    pub fn get(&self, setting: Setting) -> Option<u64> {
        self.0
            .get(&setting)
            .map(|value| u64::try_from(*value).unwrap_or(u64::MAX))
    }

    /// Returns the effective eviction policies: those of CONFIG SET, or else the node's `given` ones.
    #[must_use]
    pub fn policies(&self, given: Policies) -> Policies {
        Policies {
            default: self
                .get(Setting::Policy)
                .map_or(given.default, |number| Policy(number as u8)),
            databases: self
                .get(Setting::DatabasePolicies)
                .map_or(given.databases, DatabasePolicies),
        }
    }

    pub(crate) fn denials_max(&self) -> usize {
        self.get(Setting::AclLogMaxLen)
            .map_or(DENIALS_MAX, |most| most as usize)
    }
}

/// Returns the stored value of a setting, if CONFIG SET has given one.
pub(crate) fn row_in<'a>(catalog: &'a Catalog, name: &str) -> Option<&'a [u8]> {
    let mut rows = rows_of(catalog.rows(), SETTING_ROW);
    rows.find_map(|(known, value)| (known == name.as_bytes()).then_some(value))
}

/// Encodes the setting `local-reads` for storage. The value `default` is encoded as empty. A value that turns
/// it off is stored explicitly, so that it overrides the command line.
pub(crate) fn row_of_staleness(value: &[u8]) -> Result<Vec<u8>, String> {
    if value.eq_ignore_ascii_case(UNSET.as_bytes()) {
        return Ok(Vec::new());
    }
    let staleness: Staleness = String::from_utf8_lossy(value).parse()?;
    Ok(match staleness.is_on() {
        true => staleness.to_string().into(),
        false => b"0=0".into(),
    })
}

/// Encodes the setting `audit-keys` for storage. The value `default` is encoded as empty.
pub(crate) fn row_of_patterns(value: &[u8]) -> Result<Vec<u8>, String> {
    match value.len() {
        _ if value.eq_ignore_ascii_case(UNSET.as_bytes()) => Ok(Vec::new()),
        ..=AUDITED_PATTERNS_BYTES_MAX => Ok(value.to_vec()),
        _ => Err(format!(
            "argument has at most {AUDITED_PATTERNS_BYTES_MAX} bytes"
        )),
    }
}

/// Returns true if CONFIG SET can change the setting of this name.
pub(crate) fn is_changeable(name: &[u8]) -> bool {
    let others = [AUDITED_KEYS, LOCAL_READS, OUTPUT_LIMITS, PASSWORD];
    let mut all = SETTINGS.iter().map(|(_, name)| *name).chain(others);
    all.any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}

/// Returns a size as Redis reads it: `1k` is 1,000 bytes and `1kb` is 1,024.
fn parse_size(text: &[u8]) -> Option<i64> {
    let (digits, unit) =
        text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count());
    let factor = match &unit.to_ascii_lowercase()[..] {
        b"" | b"b" => 1,
        b"k" => 1000,
        b"m" => 1_000_000,
        b"g" => 1_000_000_000,
        b"kb" => 1 << 10,
        b"mb" => 1 << 20,
        b"gb" => 1 << 30,
        _ => return None,
    };
    std::str::from_utf8(digits)
        .ok()?
        .parse::<i64>()
        .ok()?
        .checked_mul(factor)
}

/// Returns true if CONFIG SET must delay its reply until all nodes have this setting, because the client's
/// next request may depend on it.
pub(crate) fn must_spread([row, before, after]: &[Vec<u8>; 3]) -> bool {
    let is_row_of = |name: &str| row.strip_prefix(&[SETTING_ROW]) == Some(name.as_bytes());
    ["maxmemory", BULK_LEN, LOCAL_READS]
        .into_iter()
        .any(is_row_of)
        || is_row_of(NOTIFICATIONS) && before != after
}

/// Returns true if applying log entries depends on this metadata row, so that every shard needs a copy.
pub(crate) fn is_of_shards(row: &[u8]) -> bool {
    let names = [
        POLICY,
        DATABASE_POLICIES,
        RequestLimits::WORK,
        RequestLimits::REPLY,
        RequestLimits::SCRIPT_MEMORY,
    ];
    let is_named = |name: &&str| row.strip_prefix(&[SETTING_ROW]) == Some(name.as_bytes());
    matches!(row, [INDEX_ROW | DICTIONARY_ROW, ..]) || names.iter().any(is_named)
}
