//! Finds the processes that CLIENT PAUSE or UNPAUSE has not reached.
//!
//! The [rows](super::rows) of these commands name the processes that are *expected* to answer, and those that
//! are *present*. A process is expected unless it is known to be down:
//!
//! - The command's own process expects each node that accepts its connections, as a frozen one does. If
//!   only a minority does, it expects all.
//! - Each node expects the nodes that it hears from, and the routers that have a link to it, unless they
//!   have long been silent.

use kvorum_base::NodeId;
use kvorum_kv::command::table;
use kvorum_kv::{NodeCommand, Run};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, ArgsBuf};

use super::rows::Rows;
use crate::connection::client::Client;

const EXPECTED: u8 = b'?';
const PRESENT: u8 = b'!';

/// A way to name a process. The same node may be expected both by its address and by its id.
#[derive(Clone, Copy)]
pub(crate) enum Process<'a> {
    Address(&'a str),
    Node(NodeId),
    /// The router of this link.
    Router(&'a Client),
}

/// Returns true for CLIENT PAUSE and UNPAUSE. Between processes, their last argument is their stamp.
pub(crate) fn has_roll_call(command: Args<'_>) -> bool {
    use NodeCommand::{ClientPause, ClientUnpause};
    table::of_request(command)
        .is_some_and(|spec| matches!(spec.run, Run::Node(ClientPause | ClientUnpause)))
}

/// Splits a relayed CLIENT PAUSE or UNPAUSE into the client's command and its stamp.
pub(crate) fn split_stamp(command: Args<'_>) -> Option<(ArgsBuf, u64)> {
    let last = command
        .len()
        .checked_sub(1)
        .filter(|_| has_roll_call(command))?;
    let stamp = parse_integer(command.get(last))?.try_into().ok()?;
    Some((command.iter().take(last).collect(), stamp))
}

impl Process<'_> {
    /// Returns a row's text: the mark, what identifies the process, and after a line end its description. The
    /// nodes may see a router at different addresses.
    fn row(self, mark: u8) -> Vec<u8> {
        let text = match self {
            Self::Address(address) => format!("at {address}\nthe node at {address}"),
            Self::Node(node) => format!("node {node}\nnode {node}"),
            Self::Router(link) => {
                let (id, address) = (link.incarnation.unwrap_or(0), &link.profile.address);
                let host = address
                    .rsplit_once(':')
                    .map_or(&address[..], |(host, _)| host);
                format!("router {id}\nthe router at {host}")
            }
        };
        [&[mark], text.as_bytes()].concat()
    }
}

impl Rows {
    pub(crate) fn expect(&mut self, process: Process<'_>) {
        self.0.insert(process.row(EXPECTED), 1);
    }

    pub(crate) fn note_present(&mut self, process: Process<'_>) {
        self.0.insert(process.row(PRESENT), 1);
    }

    /// Describes a process that is expected and not present.
    pub(crate) fn first_absent(&self) -> Option<&str> {
        let marked = |mark: u8| {
            let texts = self
                .0
                .keys()
                .filter_map(move |row| row.strip_prefix(&[mark]));
            texts.filter_map(|text| str::from_utf8(text).ok()?.split_once('\n'))
        };
        let mut expected = marked(EXPECTED);
        let absent = expected.find(|(id, _)| marked(PRESENT).all(|(present, _)| present != *id));
        absent.map(|(_, description)| description)
    }
}
