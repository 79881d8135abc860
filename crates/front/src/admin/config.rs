//! CONFIG: the settings that tools look up when they connect, and changes of [`crate::settings`].

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::name::DATABASES;
use kvorum_kv::catalog::{RequestLimits, SETTING_ROW};
use kvorum_kv::glob::matches;
use kvorum_kv::printed;
use kvorum_resp::{Args, Replies};

use super::info::{Nodes, port_for};
use crate::acl::Acl;
use crate::bugs;
use crate::catalog::Change;
use crate::connection::large::bulk_setting;
use crate::context::Context;
use crate::env::Seat;
use crate::event::{Effect, PortMode};
use crate::info::field;
use crate::limits::DENIALS_MAX;
use crate::outcome::SYNTAX;
use crate::policy::Policy;
use crate::pubsub::PubSub;
use crate::request::Call;
use crate::settings::notifications::Notifications;
use crate::settings::output_limits::OutputLimits;
use crate::settings::{
    AUDITED_KEYS, BULK_LEN, DATABASE_POLICIES, LOCAL_READS, NOTIFICATIONS, OF_NODES, OUTPUT_LIMITS,
    PASSWORD, PIPELINE_ORDERS, POLICY, SETTINGS, Setting, Tuning, UNSET, row_in, row_of_patterns,
    row_of_staleness,
};
use crate::statistics::slow;
use crate::users::DEFAULT;

/// Settings with one possible value. CONFIG SET accepts that value, since applications set it at start-up.
const FIXED: [(&str, &str); 4] = [
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("latency-monitor-threshold", "0"),
    ("save", ""),
];

const IMMUTABLE: [&str; 4] = [
    "cluster-enabled",
    "cluster-node-timeout",
    "databases",
    "port",
];

type Settings = BTreeMap<&'static str, String>;

pub(crate) fn get(cx: &Context, nodes: &Nodes<'_>, call: &Call<'_>, replies: &mut Replies<'_>) {
    let (mut found, args) = (settings(cx, nodes, call), call.args);
    found.retain(|name, _| {
        let mut patterns = args.iter().skip(2);
        patterns.any(|pattern| matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
    });
    replies.map(found.len());
    for (name, value) in found {
        replies.texts(&[name, &value]);
    }
}

/// Returns all settings of CONFIG GET, with their values at this port.
fn settings(cx: &Context, nodes: &Nodes<'_>, call: &Call<'_>) -> Settings {
    let port = port_for(&cx.env, &cx.clients[call.request_id.conn]);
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
        (
            AUDITED_KEYS,
            String::from_utf8_lossy(&cx.env.audited_keys.join(&b' ')).into_owned(),
        ),
        ("background-bandwidth-min", UNSET.to_owned()),
        ("cluster-enabled", "no".to_owned()),
        ("databases", DATABASES.to_string()),
        ("maxclients", cx.env.process.connections_max.to_string()),
        (LOCAL_READS, cx.env.staleness.to_string()),
        ("maxmemory", "0".to_owned()),
        (POLICY, Policy::default().to_string()),
        (DATABASE_POLICIES, String::new()),
        ("move-bandwidth", UNSET.to_owned()),
        (NOTIFICATIONS, String::new()),
        (OUTPUT_LIMITS, cx.clients.output_limits.to_string()),
        ("pipeline-order", PIPELINE_ORDERS[0].to_owned()),
        ("port", port.to_string()),
        (BULK_LEN, bulk_setting(&cx.env).to_string()),
        ("slowlog-log-slower-than", slow::SLOW_US.to_string()),
        ("slowlog-max-len", slow::ENTRIES_MAX.to_string()),
        ("snapshot-bandwidth", UNSET.to_owned()),
        ("timeout", "0".to_owned()),
    ]);
    settings.extend(FIXED.map(|(name, value)| (name, value.to_owned())));
    if call.mode != PortMode::Redis {
        settings.extend(nodes.groups.settings());
    } else if let Some(node) = nodes.fullest() {
        for name in OF_NODES {
            let value = field(&node, &name.replace('-', "_"));
            settings.extend(value.map(|value| (name, value.to_owned())));
        }
    }
    for (setting, name) in &SETTINGS {
        let value = cx.env.tuning.0.get(setting);
        settings.extend(value.map(|value| (*name, setting.text(*value))));
    }
    settings
}

/// Computes the change of the stored settings for a CONFIG SET. It applies all given settings, or none.
pub(super) fn change_of_settings(cx: &Context, acl: &Acl, args: Args<'_>) -> Change {
    let mut change = Change::default();
    match set_all(cx, acl, args, &mut change) {
        Ok(()) => change.ended(Ok(None)),
        Err(text) => Change::default().ended(Err(text)),
    }
}

fn set_all(cx: &Context, acl: &Acl, args: Args<'_>, change: &mut Change) -> Result<(), Vec<u8>> {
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
        let before = row_in(&cx.env.catalog, &name).unwrap_or_default();
        let mut put = |after| change.put(SETTING_ROW, name.as_bytes(), before, after);
        if let Some(setting) = Setting::named(name.as_bytes()) {
            put(setting.row_of(value).map_err(|why| failed(&why))?);
        } else if name == OUTPUT_LIMITS && value.eq_ignore_ascii_case(UNSET.as_bytes()) {
            put(Vec::new());
        } else if name == OUTPUT_LIMITS {
            let limits = cx.clients.output_limits.with(value).map_err(failed)?;
            put(limits.to_string().into());
        } else if name == LOCAL_READS {
            put(row_of_staleness(value).map_err(|why| failed(&why))?);
        } else if name == AUDITED_KEYS {
            put(row_of_patterns(value).map_err(|why| failed(&why))?);
        } else if let Some((_, only)) = fixed {
            if !value.eq_ignore_ascii_case(only.as_bytes()) {
                return Err(failed(&format!("in kvorum it is always '{only}'")));
            }
        } else if name == PASSWORD {
            let rule = match value {
                [] => b"nopass".to_vec(),
                _ => [b">", value].concat(),
            };
            let rules: [&[u8]; 2] = [b"resetpass", &rule];
            acl.set_user(cx, DEFAULT, rules.into_iter(), false, change)?;
        } else if IMMUTABLE.contains(&&*name) {
            return Err(failed("can't set immutable config"));
        } else {
            return Err([UNKNOWN, given, b"'"].concat());
        }
    }
    Ok(())
}

/// Applies the settings in newly received cluster metadata, and logs each change for the operator.
pub(crate) fn follow_settings(cx: &mut Context, pubsub: &mut PubSub) {
    let tuning = Tuning::of(&cx.env.catalog);
    for (setting, name) in &SETTINGS {
        let text = match tuning.0.get(setting) {
            value if value == cx.env.tuning.0.get(setting) => continue,
            Some(value) => {
                let value = setting.text(*value);
                format!("CONFIG SET has set {name} to {value}, which overrides files and flags")
            }
            None => format!("CONFIG SET has reset {name}: files and flags apply again"),
        };
        cx.env.effects.push(Effect::Note(text));
    }
    let limits = OutputLimits::default()
        .with(row_in(&cx.env.catalog, OUTPUT_LIMITS).unwrap_or_default())
        .unwrap_or_default();
    if std::mem::replace(&mut cx.clients.output_limits, limits) != limits {
        let text = format!("CONFIG SET has set {OUTPUT_LIMITS} to {limits}");
        cx.env.effects.push(Effect::Note(text));
    }
    let before = cx.env.staleness;
    follow_staleness(cx);
    if before != cx.env.staleness {
        let text = format!("{LOCAL_READS} is now '{}'", cx.env.staleness);
        cx.env.effects.push(Effect::Note(text));
    }
    let patterns = row_in(&cx.env.catalog, AUDITED_KEYS).unwrap_or_default();
    let patterns = patterns
        .split(u8::is_ascii_whitespace)
        .filter(|one| !one.is_empty());
    cx.env.audited_keys = patterns.map(<[u8]>::to_vec).collect();
    let letters = tuning.get(Setting::Notifications).unwrap_or(0);
    pubsub.set_notifications(Notifications(letters as u16));
    let slow = &mut cx.clients.statistics.slow;
    slow.slow_us = tuning.get(Setting::SlowlogLogSlowerThan);
    slow.entries_max = tuning.get(Setting::SlowlogMaxLen).map(|most| most as usize);
    cx.env.tuning = tuning;
}

/// Applies the `local-reads` setting (how stale reads may be), from CONFIG SET or else the command line.
pub(crate) fn follow_staleness(cx: &mut Context) {
    let Context { env, clients, .. } = cx;
    let row = row_in(&env.catalog, LOCAL_READS).and_then(|text| str::from_utf8(text).ok());
    env.staleness = (row.and_then(|text| text.parse().ok())).unwrap_or(env.config.staleness);
    let has_replicas = !env.is_router() || env.seat == Seat::ThreadOfNode;
    (clients.stamps).switch(env.staleness.is_on() && has_replicas);
    clients.stamps.ignores_messages = env.config.planted.has(bugs::MESSAGE_UNSTAMPED);
}
