//! CONFIG: what tools look up when they connect. Nothing is set here: settings come from flags and files.

use std::collections::BTreeMap;

use kvorum_base::name::DATABASES;
use kvorum_kv::glob::matches;
use kvorum_kv::printed;
use kvorum_resp::{Args, Replies};

use crate::limits::INPUT_LIMITS;
use crate::requests::Call;
use crate::{Door, Front, Groups, SYNTAX, slow};

/// Keyspace notifications: a client that listens to them gets all.
const NOTIFICATIONS: &str = "notify-keyspace-events";

type Settings = BTreeMap<&'static str, String>;

impl Front {
    /// The names that Redis tools ask for, with what is true at this port.
    pub(crate) fn settings(&self, call: &Call<'_>, groups: &dyn Groups) -> Settings {
        let port = self.port_for(&self.clients[call.asked.conn]);
        let mut settings = BTreeMap::from([
            ("appendfsync", "always".to_owned()),
            ("appendonly", "yes".to_owned()),
            ("cluster-enabled", "no".to_owned()),
            ("databases", DATABASES.to_string()),
            ("latency-monitor-threshold", "0".to_owned()),
            ("maxmemory", "0".to_owned()),
            ("maxmemory-policy", "noeviction".to_owned()),
            (NOTIFICATIONS, "AKE".to_owned()),
            ("port", port.to_string()),
            (
                "proto-max-bulk-len",
                INPUT_LIMITS.bulk_bytes_max.to_string(),
            ),
            ("save", String::new()),
            ("slowlog-log-slower-than", slow::SLOW_US.to_string()),
            ("slowlog-max-len", slow::ENTRIES_MAX.to_string()),
            ("timeout", "0".to_owned()),
        ]);
        if call.door != Door::Redis {
            settings.extend(groups.settings());
        }
        settings
    }

    /// What is known is not set here, and anything else is not known.
    pub(crate) fn config_set(&self, known: &Settings, args: Args<'_>, replies: &mut Replies<'_>) {
        const UNKNOWN: &[u8] = b"ERR Unknown option or number of arguments for CONFIG SET - '";

        if !args.len().is_multiple_of(2) {
            return replies.error(SYNTAX);
        }
        if args.len() == 4 && args.get(2).eq_ignore_ascii_case(NOTIFICATIONS.as_bytes()) {
            // Programs that listen to them set this first.
            return replies.ok();
        }
        let is_known =
            |name| known.contains_key(&*String::from_utf8_lossy(name).to_ascii_lowercase());
        let why: &[u8] = match self.is_router() {
            true => b"' is not set while a router runs",
            false => b"' is set in the node's configuration file",
        };
        let text = match args.iter().skip(2).step_by(2).find(|name| !is_known(name)) {
            Some(name) => [UNKNOWN, printed(name), b"'"],
            None => [b"ERR CONFIG SET failed - '", printed(args.get(2)), why],
        };
        replies.error_bytes(&text.concat());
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
