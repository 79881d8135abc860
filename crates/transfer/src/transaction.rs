//! Gathers commands of any databases into one `KVORUM.EXEC`.

use kvorum_client::Request;
use kvorum_resp::ArgsBuf;

/// A transaction counts as full at this many commands, which bounds how long it keeps its keys locked.
const COMMANDS_FULL: usize = 8192;
const BYTES_FULL: usize = 4 << 20;

#[derive(Clone, Default)]
pub(crate) struct Transaction {
    /// For each command, the number of its arguments followed by the arguments.
    arguments: ArgsBuf,
    commands: usize,
    bytes: usize,
    database: Option<u8>,
}

/// A position between two commands of a transaction.
#[derive(Clone, Copy, Default)]
pub(crate) struct Boundary {
    arguments: usize,
    commands: usize,
    database: Option<u8>,
}

impl Boundary {
    /// Converts a command's index in the [part](Transaction::part) that starts here to its index in the whole
    /// transaction.
    pub(crate) fn index_of(self, in_part: usize) -> usize {
        (self.commands + in_part).saturating_sub(1)
    }
}

impl Transaction {
    /// Adds a command, and returns the index of its reply.
    pub(crate) fn add(&mut self, database: u8, args: &[&[u8]]) -> usize {
        self.select(database);
        self.arguments.push(args.len().to_string().as_bytes());
        for arg in args {
            self.arguments.push(arg);
            self.bytes += arg.len();
        }
        self.commands += 1;
        self.commands - 1
    }

    fn select(&mut self, database: u8) {
        if self.database.replace(database) != Some(database) {
            self.add(database, &[b"SELECT", database.to_string().as_bytes()]);
        }
    }

    pub(crate) fn end(&self) -> Boundary {
        Boundary {
            arguments: self.arguments.as_args().len(),
            commands: self.commands,
            database: self.database,
        }
    }

    /// Returns a transaction with one SELECT and the commands between two positions.
    pub(crate) fn part(&self, from: Boundary, to: Boundary) -> Self {
        let (mut part, all) = (Self::default(), self.arguments.as_args());
        part.select(from.database.unwrap_or(0));
        (from.arguments..to.arguments).for_each(|at| part.arguments.push(all.get(at)));
        Self {
            commands: 1 + to.commands - from.commands,
            database: to.database,
            ..part
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.commands == 0
    }

    pub(crate) fn is_full(&self) -> bool {
        self.commands >= COMMANDS_FULL || self.bytes >= BYTES_FULL
    }

    /// Encodes the transaction as a request that runs only if the key `watched` still has this `version`.
    pub(crate) fn request(&self, watched: &[u8], version: &[u8]) -> Request {
        let count = self.commands.to_string();
        let mut args = vec![
            &b"KVORUM.EXEC"[..],
            b"1",
            watched,
            version,
            count.as_bytes(),
        ];
        args.extend(self.arguments.as_args().iter());
        Request::new(watched, &args)
    }
}
