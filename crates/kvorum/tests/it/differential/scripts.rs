//! Scripts: other requests, run by one, and the language itself.
//!
//! Not sent, since kvorum means to differ:
//!
//! - functions of the system;
//! - chance, and what tells where something is in memory.

use super::permitted::Agree;
use super::requests::{Maker, Request};
use kvorum_kv::spec::{Flags, Group};
use kvorum_kv::{Run, find, keys_of};
use kvorum_resp::ArgsBuf;

/// Each line is a script, with an error or without.
const SNIPPETS: &str = include_str!("snippets.lua");

const RUN_BY: &[&str] = &[
    "return redis.call(unpack(ARGV))",
    "return redis.pcall(unpack(ARGV))",
    "local reply = redis.call(unpack(ARGV)) return {type(reply), reply}",
    "local ok, reply = pcall(redis.call, unpack(ARGV)) return {ok, reply}",
    "local reply = {redis.call(unpack(ARGV))} return cjson.encode(reply)",
];

impl Maker {
    /// A line of Lua.
    pub(super) fn snippet(&mut self) -> Option<Request> {
        let snippets: Vec<&str> = SNIPPETS.lines().collect();
        let snippet = self.one(&snippets).as_bytes().to_vec();
        Some(Request {
            args: vec![self.any_case(b"eval"), snippet, b"0".to_vec()],
            agree: Agree::Exact,
        })
    }

    /// The same request as a script's, if scripts may send it and its reply is the same each time.
    pub(super) fn by_script(&mut self, request: &Request) -> Option<Request> {
        let args: ArgsBuf = request.args.iter().collect();
        let spec = find(args.as_args()).ok()?;
        let keys: Vec<Vec<u8>> = keys_of(spec, args.as_args()).map(<[u8]>::to_vec).collect();
        let is_known = matches!(spec.run, Run::Read(_) | Run::Long(_) | Run::Write { .. });
        let is_plain = !spec.flags.has(Flags::NOSCRIPT) && spec.group != Group::Scripting;
        if !is_known || !is_plain || keys.is_empty() || request.agree != Agree::Exact {
            return None;
        }
        let script = self.one(RUN_BY).as_bytes().to_vec();
        let count = keys.len().to_string().into_bytes();
        let head = vec![b"EVAL".to_vec(), script, count];
        Some(Request {
            args: [head, keys, request.args.clone()].concat(),
            agree: request.agree,
        })
    }
}
