//! The catalog is the cluster-wide state: libraries of functions, users, settings and indexes. Each is stored
//! in rows, and the shard manager's group has the authoritative copy.
//!
//! That group changes *libraries* itself. The new catalog is then copied to the owners of all slots
//! (`admin/installs.rs`), and only then does the client get its reply.
//!
//! *Users and settings* are opaque to a group. The front end computes the new rows from its own copy, and the
//! group writes them by compare-and-swap. If that fails, the answer has the current rows and the front end
//! starts over. So apply never parses a password or a rule.
//!
//! *Search indexes* change in the same way, and then reach the shards as libraries do.
//!
//! A node hands the newest catalog that it has received to its front end, which passes it on to routers.
//! The front end of a one-Redis client also sends its change to all others itself, before it replies.

use kvorum_resp::Replies;

/// A compare-and-swap of rows of the catalog (users, settings, indexes), and the reply if it succeeds.
#[derive(Default, Debug)]
pub(crate) struct Change {
    /// For each row: its name, its expected value and its new value.
    pub(crate) rows: Vec<[Vec<u8>; 3]>,
    pub(crate) reply: Vec<u8>,
    /// True for ACL LOAD. It replaces all users, so it must be recomputed if one was added meanwhile.
    pub(crate) rests_on_all: bool,
}

impl Change {
    pub(crate) fn put(&mut self, kind: u8, name: &[u8], before: &[u8], after: Vec<u8>) {
        self.rows
            .push([[&[kind], name].concat(), before.to_vec(), after]);
    }

    /// Sets the client's reply to this metadata change. After an error the change writes nothing. Its
    /// expected values are still checked against the cluster's, since an outdated local copy may have caused
    /// the error.
    pub(crate) fn ended(mut self, done: Result<Option<i64>, Vec<u8>>) -> Self {
        let mut replies = Replies::stored(&mut self.reply);
        match done {
            Ok(Some(number)) => replies.integer(number),
            Ok(None) => replies.ok(),
            Err(text) => {
                replies.error_bytes(&text);
                for [_, before, after] in &mut self.rows {
                    after.clone_from(before);
                }
            }
        }
        self
    }
}
