//! CONFIG: what tools look up when they connect, and the settings that change while the cluster runs.
//!
//! CONFIG SET makes a row of the catalog ([`crate::catalog`]), so it holds for every node and router,
//! outlives restarts, and is stronger than files and flags. The value `default` removes the row.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use kvorum_base::name::DATABASES;
use kvorum_kv::catalog::{SETTING_ROW, rows_of};
use kvorum_kv::glob::matches;
use kvorum_kv::{Catalog, printed};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::catalog::Change;
use crate::limits::{DENIALS_MAX, INPUT_LIMITS};
use crate::requests::Call;
use crate::users::DEFAULT;
use crate::{Door, Effect, Front, Groups, SYNTAX, slow};

/// Keyspace notifications: a client that listens to them gets all.
const NOTIFICATIONS: &str = "notify-keyspace-events";
/// The password of `default`.
const PASSWORD: &str = "requirepass";
/// The row of the catalog for `maxmemory`.
pub(crate) const MAX_MEMORY_ROW: &[u8] = b"smaxmemory";
/// The row of the catalog that is there while a backup is being restored. Its value names the backup.
pub const RESTORING_ROW: &[u8] = b"srestoring";
/// Only connections of this name may use keys meanwhile.
pub const RESTORER: &str = "kvorum-restore";
pub(crate) const LOADING: &[u8] =
    b"LOADING kvorum is restoring a backup; see 'kvorum ctl restore --help'";

/// Stands for what each process has in its file or its flags.
const UNSET: &str = "default";

/// What cannot be otherwise. CONFIG SET takes these very values, since programs set them when they start.
const FIXED: [(&str, &str); 5] = [
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("latency-monitor-threshold", "0"),
    ("maxmemory-policy", "noeviction"),
    ("save", ""),
];

/// A setting that CONFIG SET changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Setting {
    /// Entries of ACL LOG.
    AclLogMaxLen,
    /// Client connections of each process.
    MaxClients,
    /// Bytes of data on each node; 0 for no limit.
    MaxMemory,
    /// Bytes a second for slots that leave a node.
    MoveBandwidth,
    /// What keeps its order in a pipeline: 0 for the connection, 1 for each key.
    PipelineOrder,
    /// Microseconds from which on a request is slow; below 0 for never.
    SlowlogLogSlowerThan,
    /// Entries of SLOWLOG.
    SlowlogMaxLen,
    /// Bytes a second for a node's snapshots.
    SnapshotBandwidth,
    /// Seconds after which an idle client is closed; 0 for never.
    Timeout,
}

/// The words for the values of [`Setting::PipelineOrder`].
pub(crate) const PIPELINE_ORDERS: [&str; 2] = ["connection", "key"];

impl Setting {
    /// A value as clients write it.
    fn text(self, value: i64) -> String {
        match self {
            Self::PipelineOrder => PIPELINE_ORDERS[value as usize].to_owned(),
            _ => value.to_string(),
        }
    }
}

/// Each setting with its name, whether it is a size, and its values.
const SETTINGS: [(Setting, &str, bool, RangeInclusive<i64>); 9] = [
    (Setting::AclLogMaxLen, "acllog-max-len", false, 0..=100_000),
    (
        Setting::MaxClients,
        "maxclients",
        false,
        64..=i32::MAX as i64,
    ),
    (Setting::MaxMemory, "maxmemory", true, 0..=i64::MAX),
    (
        Setting::MoveBandwidth,
        "move-bandwidth",
        true,
        64 << 10..=i64::MAX,
    ),
    (Setting::PipelineOrder, "pipeline-order", false, 0..=1),
    (
        Setting::SlowlogLogSlowerThan,
        "slowlog-log-slower-than",
        false,
        -1..=i64::MAX,
    ),
    (
        Setting::SlowlogMaxLen,
        "slowlog-max-len",
        false,
        0..=1_000_000,
    ),
    (
        Setting::SnapshotBandwidth,
        "snapshot-bandwidth",
        true,
        1 << 20..=i64::MAX,
    ),
    (Setting::Timeout, "timeout", false, 0..=i32::MAX as i64),
];

/// The values that CONFIG SET has given.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Tuning(BTreeMap<Setting, i64>);

impl Tuning {
    pub(crate) fn of(catalog: &Catalog) -> Self {
        let values = rows_of(catalog.rows(), SETTING_ROW).filter_map(|(name, value)| {
            let (setting, _, _, range) = SETTINGS
                .iter()
                .find(|(_, known, ..)| known.as_bytes() == name)?;
            Some((
                *setting,
                parse_integer(value).filter(|value| range.contains(value))?,
            ))
        });
        Self(values.collect())
    }

    /// The value of a setting, if CONFIG SET has given one; `u64::MAX` for one below 0.
    #[must_use]
    pub fn get(&self, setting: Setting) -> Option<u64> {
        self.0
            .get(&setting)
            .map(|value| u64::try_from(*value).unwrap_or(u64::MAX))
    }

    pub(crate) fn denials_max(&self) -> usize {
        self.get(Setting::AclLogMaxLen)
            .map_or(DENIALS_MAX, |most| most as usize)
    }
}

/// A size as Redis reads it: `1k` is 1,000 bytes and `1kb` is 1,024.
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

/// The row of a value; empty for none. `Err` says what is wrong with it.
fn row_of(
    setting: Setting,
    value: &[u8],
    is_size: bool,
    range: &RangeInclusive<i64>,
) -> Result<Vec<u8>, String> {
    let number = match is_size {
        _ if value.eq_ignore_ascii_case(UNSET.as_bytes()) => return Ok(Vec::new()),
        _ if setting == Setting::PipelineOrder => {
            let known = PIPELINE_ORDERS
                .iter()
                .position(|word| value.eq_ignore_ascii_case(word.as_bytes()));
            known.ok_or("argument must be 'connection' or 'key'")? as i64
        }
        true => parse_size(value).ok_or("argument must be a memory value")?,
        false => parse_integer(value).ok_or("argument couldn't be parsed into an integer")?,
    };
    match range.contains(&number) {
        true => Ok(number.to_string().into()),
        false => Err(format!(
            "argument must be between {} and {} inclusive",
            range.start(),
            range.end()
        )),
    }
}

type Settings = BTreeMap<&'static str, String>;

impl Front {
    /// The names that Redis tools ask for, with what is true at this port.
    pub(crate) fn settings(&self, call: &Call<'_>, groups: &dyn Groups) -> Settings {
        let port = self.port_for(&self.clients[call.asked.conn]);
        let mut settings = BTreeMap::from([
            ("acllog-max-len", DENIALS_MAX.to_string()),
            ("cluster-enabled", "no".to_owned()),
            ("databases", DATABASES.to_string()),
            ("maxclients", self.process.connections_max.to_string()),
            ("maxmemory", "0".to_owned()),
            ("move-bandwidth", UNSET.to_owned()),
            (NOTIFICATIONS, "AKE".to_owned()),
            ("pipeline-order", PIPELINE_ORDERS[0].to_owned()),
            ("port", port.to_string()),
            (
                "proto-max-bulk-len",
                INPUT_LIMITS.bulk_bytes_max.to_string(),
            ),
            ("slowlog-log-slower-than", slow::SLOW_US.to_string()),
            ("slowlog-max-len", slow::ENTRIES_MAX.to_string()),
            ("snapshot-bandwidth", UNSET.to_owned()),
            ("timeout", "0".to_owned()),
        ]);
        settings.extend(FIXED.map(|(name, value)| (name, value.to_owned())));
        if call.door != Door::Redis {
            settings.extend(groups.settings());
        }
        for (setting, name, ..) in &SETTINGS {
            settings.extend(
                self.tuning
                    .0
                    .get(setting)
                    .map(|value| (*name, setting.text(*value))),
            );
        }
        settings
    }

    /// What CONFIG SET makes of the rows that are known here: all of it or nothing.
    pub(crate) fn change_of_settings(&self, args: Args<'_>) -> Change {
        let mut change = Change::default();
        match self.set_all(args, &mut change) {
            Ok(()) => change.ended(Ok(None)),
            Err(text) => Change::default().ended(Err(text)),
        }
    }

    fn set_all(&self, args: Args<'_>, change: &mut Change) -> Result<(), Vec<u8>> {
        const UNKNOWN: &[u8] = b"ERR Unknown option or number of arguments for CONFIG SET - '";
        if !args.len().is_multiple_of(2) {
            return Err(SYNTAX.into());
        }
        let mut seen = BTreeSet::new();
        for at in (2..args.len()).step_by(2) {
            let (given, value) = (printed(args.get(at)), args.get(at + 1));
            let name = String::from_utf8_lossy(args.get(at)).to_ascii_lowercase();
            let failed = |why: &str| {
                let text = b"ERR CONFIG SET failed (possibly related to argument '";
                [text, given, b"') - ", why.as_bytes()].concat()
            };
            if !seen.insert(name.clone()) {
                return Err(failed("duplicate parameter"));
            }
            let fixed = FIXED.iter().find(|(known, _)| *known == name);
            if let Some((setting, _, is_size, range)) =
                SETTINGS.iter().find(|(_, known, ..)| *known == name)
            {
                let after = row_of(*setting, value, *is_size, range).map_err(|why| failed(&why))?;
                let mut rows = rows_of(self.catalog.rows(), SETTING_ROW);
                let before = rows
                    .find(|(known, _)| *known == name.as_bytes())
                    .unwrap_or_default()
                    .1;
                change.put(SETTING_ROW, name.as_bytes(), before, after);
            } else if let Some((_, only)) = fixed {
                if !value.eq_ignore_ascii_case(only.as_bytes()) {
                    return Err(failed(&format!("in kvorum it is always '{only}'")));
                }
            } else if name == PASSWORD {
                let password = [b">", value].concat();
                let rules: [&[u8]; 2] = [
                    b"resetpass",
                    if value.is_empty() {
                        b"nopass"
                    } else {
                        &password
                    },
                ];
                self.set_user(DEFAULT, (rules.into_iter(), false), change)?;
            } else if matches!(
                &*name,
                "cluster-enabled"
                    | "cluster-node-timeout"
                    | "databases"
                    | "port"
                    | "proto-max-bulk-len"
            ) {
                return Err(failed("can't set immutable config"));
            } else if name != NOTIFICATIONS {
                return Err([UNKNOWN, given, b"'"].concat());
            }
        }
        Ok(())
    }

    /// CONFIG SET in a transaction, which cannot wait for the shard manager.
    pub(crate) fn config_set_queued(&self, args: Args<'_>, replies: &mut Replies<'_>) {
        match self.change_of_settings(args).reply_if_idle() {
            Some(reply) => kvorum_resp::replay(&reply, replies),
            None => {
                replies.error("ERR CONFIG SET changes the whole cluster: send it outside MULTI");
            }
        }
    }

    pub(crate) fn follow_settings(&mut self, tuning: Tuning) {
        for (setting, name, ..) in &SETTINGS {
            let text = match tuning.0.get(setting) {
                value if value == self.tuning.0.get(setting) => continue,
                Some(value) => {
                    let value = setting.text(*value);
                    format!("CONFIG SET has set {name} to {value}, which overrides files and flags")
                }
                None => format!("CONFIG SET has reset {name}: files and flags apply again"),
            };
            self.effects.push(Effect::Note(text));
        }
        let slow = &mut self.statistics.slow;
        slow.slow_us = tuning.get(Setting::SlowlogLogSlowerThan);
        slow.entries_max = tuning.get(Setting::SlowlogMaxLen).map(|most| most as usize);
        self.tuning = tuning;
    }

    /// What CONFIG SET has given.
    #[must_use]
    pub fn tuning(&self) -> &Tuning {
        &self.tuning
    }

    /// Closes the clients that have sent nothing for too long. Those that listen or wait are not idle.
    pub(crate) fn close_idle(&mut self) {
        let Some(seconds @ 1..) = self.tuning.get(Setting::Timeout) else {
            return;
        };
        let since_tick = self
            .now_tick
            .saturating_sub(seconds * 1000 / self.config.tick_ms);
        let idle = self.clients.iter().filter(|client| {
            client.profile.active_tick < since_tick
                && client.connection.outstanding() == 0
                && !client.is_passive(&self.monitors)
        });
        for conn in idle.map(|client| client.profile.conn).collect::<Vec<_>>() {
            self.kill(conn);
        }
    }
}

/// CONFIG GET.
pub(crate) fn get(mut found: Settings, args: Args<'_>, replies: &mut Replies<'_>) {
    found.retain(|name, _| {
        let mut patterns = args.iter().skip(2);
        patterns.any(|pattern| matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
    });
    replies.map(found.len());
    for (name, value) in found {
        replies.texts(&[name, &value]);
    }
}
