//! The replies of a Sentinel port.

use kvorum_kv::REDIS_VERSION;
use kvorum_resp::{Args, Replies};

use super::{Endpoint, Hello, Sentinel};
use crate::config::address;

const UNSUPPORTED: &str = "ERR SENTINEL takes MASTERS or MYID, or a name after GET-MASTER-ADDR-BY-NAME, \
    MASTER, SENTINELS, REPLICAS or CKQUORUM. To move clients away from a node, stop or drain it";

/// Returns true for a command that a Sentinel port handles like any other port, such as PING or AUTH.
pub(crate) fn is_common(args: Args<'_>) -> bool {
    let common =
        "auth client command hello ping psubscribe punsubscribe quit reset subscribe unsubscribe";
    common
        .split(' ')
        .any(|name| args.get(0).eq_ignore_ascii_case(name.as_bytes()))
}

impl Sentinel {
    /// Answers any request that is not [common](is_common).
    pub(crate) fn answer(&self, args: Args<'_>, replies: &mut Replies<'_>) {
        match args.keyword(0).as_deref() {
            Some(b"sentinel") => self.subcommand(args, replies),
            Some(b"info") => replies.verbatim("txt", &self.info()),
            Some(b"role") => {
                replies.array(2);
                replies.bulk(b"sentinel");
                replies.array(1);
                replies.bulk(self.name.as_bytes());
            }
            _ => replies.error(&format!(
                "ERR unknown command at a Sentinel port; use the client's Sentinel mode, or connect to {}",
                address_of(&self.own.redis)
            )),
        }
    }

    fn subcommand(&self, args: Args<'_>, replies: &mut Replies<'_>) {
        let is_known = args.iter().nth(2) == Some(self.name.as_bytes());
        match (&args.keyword(1).unwrap_or_default()[..], args.len()) {
            (b"myid", 2) => replies.bulk(self.own.id().as_bytes()),
            (b"masters", 2) => {
                replies.array(1);
                self.describe_master(replies);
            }
            (b"get-master-addr-by-name", 3) if is_known => {
                replies.array(2);
                replies.texts(&[&self.master.redis.0, &self.master.redis.1.to_string()]);
            }
            (b"get-master-addr-by-name", 3) => replies.null_array(),
            (b"master" | b"sentinels" | b"replicas" | b"slaves" | b"ckquorum", 3) if !is_known => {
                replies.error("ERR No such master with that name");
            }
            (b"master", 3) => self.describe_master(replies),
            (b"sentinels", 3) => {
                replies.array(self.others.len());
                for other in self.others() {
                    let flags = if self.is_down(other.node) {
                        "s_down,sentinel"
                    } else {
                        "sentinel"
                    };
                    let fields = [("name", &*address_of(&other.sentinel)), ("flags", flags)];
                    describe(other, &other.sentinel, &fields, replies);
                }
            }
            (b"replicas" | b"slaves", 3) => replies.array(0),
            (b"ckquorum", 3) => {
                let usable = self.up.len() + 1;
                replies.simple(&format!("OK {usable} usable Sentinels"));
            }
            _ => replies.error(UNSUPPORTED),
        }
    }

    fn describe_master(&self, replies: &mut Replies<'_>) {
        let fields = [
            ("name", &*self.name),
            ("flags", "master"),
            ("role-reported", "master"),
            ("num-slaves", "0"),
            ("num-other-sentinels", &self.others.len().to_string()),
            ("quorum", "1"),
            (
                "down-after-milliseconds",
                &self.seen.down_after_ms.to_string(),
            ),
        ];
        describe(&self.master, &self.master.redis, &fields, replies);
    }

    fn info(&self) -> String {
        format!(
            "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\nrun_id:{}\r\n\
             tcp_port:{}\r\n\r\n# Sentinel\r\nsentinel_masters:1\r\nsentinel_tilt:0\r\n\
             master0:name={},status=ok,address={},slaves=0,sentinels={}\r\n",
            self.own.id(),
            self.own.sentinel.1,
            self.name,
            address_of(&self.master.redis),
            self.others.len() + 1,
        )
    }
}

/// Writes a node's fields. Some clients read the first five by position: name, ip, port, runid, flags.
fn describe(node: &Hello, endpoint: &Endpoint, fields: &[(&str, &str)], replies: &mut Replies<'_>) {
    let place = [
        ("ip", &*endpoint.0),
        ("port", &endpoint.1.to_string()),
        ("runid", &node.id()),
    ];
    replies.map(fields.len() + place.len());
    for (name, value) in fields[..1].iter().chain(&place).chain(&fields[1..]) {
        replies.texts(&[name, value]);
    }
}

fn address_of(endpoint: &Endpoint) -> String {
    address(&endpoint.0, endpoint.1)
}
