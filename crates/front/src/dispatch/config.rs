//! CONFIG: what tools look up when they connect, and changes of [`crate::settings`].

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::name::DATABASES;
use kvorum_kv::catalog::{RequestLimits, SETTING_ROW};
use kvorum_kv::glob::matches;
use kvorum_kv::printed;
use kvorum_resp::{Args, Replies};

use crate::backend::local::Groups;
use crate::catalog::Change;
use crate::event::{Effect, PortMode};
use crate::front::Front;
use crate::info::field;
use crate::limits::{DENIALS_MAX, INPUT_LIMITS};
use crate::outcome::SYNTAX;
use crate::policy::Policy;
use crate::request::Call;
use crate::settings::notifications::Notifications;
use crate::settings::output_limits::OutputLimits;
use crate::settings::{
    DATABASE_POLICIES, LOCAL_READS, NOTIFICATIONS, OF_NODES, OUTPUT_LIMITS, PIPELINE_ORDERS,
    POLICY, SETTINGS, Setting, Tuning, UNSET, row_in, row_of, row_of_staleness,
};
use crate::statistics::slow;
use crate::users::DEFAULT;

/// The password of `default`.
const PASSWORD: &str = "requirepass";

/// What cannot be otherwise. CONFIG SET takes these very values, since programs set them when they start.
const FIXED: [(&str, &str); 4] = [
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("latency-monitor-threshold", "0"),
    ("save", ""),
];

const IMMUTABLE: [&str; 5] = [
    "cluster-enabled",
    "cluster-node-timeout",
    "databases",
    "port",
    "proto-max-bulk-len",
];

type Settings = BTreeMap<&'static str, String>;

impl Front {
    /// CONFIG GET.
    pub(super) fn config_get(
        &self,
        call: &Call<'_>,
        groups: &dyn Groups,
        replies: &mut Replies<'_>,
    ) {
        let (mut found, args) = (self.settings(call, groups), call.args);
        found.retain(|name, _| {
            let mut patterns = args.iter().skip(2);
            patterns.any(|pattern| matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
        });
        replies.map(found.len());
        for (name, value) in found {
            replies.texts(&[name, &value]);
        }
    }

    /// The names that Redis tools ask for, with what is true at this port.
    fn settings(&self, call: &Call<'_>, groups: &dyn Groups) -> Settings {
        let port = self.port_for(&self.cx.clients[call.asked.conn]);
        let limits = RequestLimits::default();
        let mut settings = BTreeMap::from([
            ("busy-reply-threshold", "5000".to_owned()),
            ("lua-time-limit", "5000".to_owned()),
            (
                "multi-commands-limit",
                kvorum_kv::limits::TRANSACTION_COMMANDS_MAX.to_string(),
            ),
            (RequestLimits::REPLY, limits.reply_bytes.to_string()),
            (RequestLimits::WORK, limits.work_ms.to_string()),
            (
                RequestLimits::SCRIPT_MEMORY,
                limits.script_bytes.to_string(),
            ),
            ("acllog-max-len", DENIALS_MAX.to_string()),
            ("background-bandwidth-min", UNSET.to_owned()),
            ("cluster-enabled", "no".to_owned()),
            ("databases", DATABASES.to_string()),
            (
                "maxclients",
                self.cx.env.process.connections_max.to_string(),
            ),
            (LOCAL_READS, self.cx.env.staleness.to_string()),
            ("maxmemory", "0".to_owned()),
            (POLICY, Policy::default().to_string()),
            (DATABASE_POLICIES, String::new()),
            ("move-bandwidth", UNSET.to_owned()),
            (NOTIFICATIONS, "AKE".to_owned()),
            (OUTPUT_LIMITS, self.cx.clients.output_limits.to_string()),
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
        if call.mode != PortMode::Redis {
            settings.extend(groups.settings());
        } else if let Some(node) = self.fullest_node(call, groups) {
            for name in OF_NODES {
                settings.extend(
                    field(&node, &name.replace('-', "_")).map(|value| (name, value.to_owned())),
                );
            }
        }
        for (setting, name, ..) in &SETTINGS {
            settings.extend(
                self.cx
                    .env
                    .tuning
                    .0
                    .get(setting)
                    .map(|value| (*name, setting.text(*value))),
            );
        }
        settings
    }

    /// What CONFIG SET makes of the rows that are known here: all of it or nothing.
    pub(super) fn change_of_settings(&self, args: Args<'_>) -> Change {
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
            let before = self.row_of_setting(&name);
            if name == NOTIFICATIONS && self.cx.env.is_upgrading {
                // Programs set it when they start, and an old shard manager may have no catalog.
                continue;
            }
            if let Some((setting, _, is_size, range)) =
                SETTINGS.iter().find(|(_, known, ..)| *known == name)
            {
                let after = row_of(*setting, value, *is_size, range).map_err(|why| failed(&why))?;
                change.put(SETTING_ROW, name.as_bytes(), before, after);
            } else if name == OUTPUT_LIMITS {
                let after = match value.eq_ignore_ascii_case(UNSET.as_bytes()) {
                    true => String::new(),
                    false => self
                        .cx
                        .clients
                        .output_limits
                        .with(value)
                        .map_err(failed)?
                        .to_string(),
                };
                change.put(SETTING_ROW, name.as_bytes(), before, after.into());
            } else if name == LOCAL_READS {
                let after = row_of_staleness(value).map_err(|why| failed(&why))?;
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
                self.acl
                    .set_user(&self.cx, DEFAULT, (rules.into_iter(), false), change)?;
            } else if IMMUTABLE.contains(&&*name) {
                return Err(failed("can't set immutable config"));
            } else {
                return Err([UNKNOWN, given, b"'"].concat());
            }
        }
        Ok(())
    }

    /// The stored value of a setting; empty if it has none.
    fn row_of_setting(&self, name: &str) -> &[u8] {
        row_in(&self.cx.env.catalog, name).unwrap_or_default()
    }

    /// CONFIG SET in a transaction, which cannot wait for the shard manager. Programs rely on setting
    /// `notify-keyspace-events` there, so that one change follows the reply.
    pub(super) fn config_set_queued(&mut self, args: Args<'_>, replies: &mut Replies<'_>) {
        let change = self.change_of_settings(args);
        match &change.rows[..] {
            [] => {}
            [[row, ..]] if row[1..] == *NOTIFICATIONS.as_bytes() => self.put_unawaited(&change),
            _ => {
                return replies
                    .error("ERR CONFIG SET changes the whole cluster: send it outside MULTI");
            }
        }
        kvorum_resp::replay(&change.reply, replies);
    }

    pub(super) fn follow_settings(&mut self, tuning: Tuning) {
        for (setting, name, ..) in &SETTINGS {
            let text = match tuning.0.get(setting) {
                value if value == self.cx.env.tuning.0.get(setting) => continue,
                Some(value) => {
                    let value = setting.text(*value);
                    format!("CONFIG SET has set {name} to {value}, which overrides files and flags")
                }
                None => format!("CONFIG SET has reset {name}: files and flags apply again"),
            };
            self.cx.env.effects.push(Effect::Note(text));
        }
        let limits = OutputLimits::default()
            .with(self.row_of_setting(OUTPUT_LIMITS))
            .unwrap_or_default();
        if std::mem::replace(&mut self.cx.clients.output_limits, limits) != limits {
            let text = format!("CONFIG SET has set {OUTPUT_LIMITS} to {limits}");
            self.cx.env.effects.push(Effect::Note(text));
        }
        let before = self.cx.env.staleness;
        self.follow_staleness();
        if before != self.cx.env.staleness {
            let text = format!("{LOCAL_READS} is now '{}'", self.cx.env.staleness);
            self.cx.env.effects.push(Effect::Note(text));
        }
        let letters = tuning.get(Setting::Notifications).unwrap_or(0);
        self.pubsub.set_notifications(Notifications(letters as u16));
        let slow = &mut self.cx.clients.statistics.slow;
        slow.slow_us = tuning.get(Setting::SlowlogLogSlowerThan);
        slow.entries_max = tuning.get(Setting::SlowlogMaxLen).map(|most| most as usize);
        self.cx.env.tuning = tuning;
    }
}
