//! The state of the whole cluster: libraries of functions, users, settings and indexes. They are rows of
//! the catalog, and the shard manager's group has the original.
//!
//! That group changes *libraries* itself. A sweep then brings the new catalog to the owners of all slots, and
//! only then does the client get its reply.
//!
//! *Users and settings* mean nothing to a group. The front end works out the new rows from those that it
//! knows, and the group puts them if the old ones were the present ones. If not, the answer has the present
//! ones and the front end begins anew. So no password and no rule is ever parsed in apply.
//!
//! *Search indexes* change in the same way, and then reach the shards as libraries do.
//!
//! A node hands the newest catalog that it has heard of to its front end, which passes it on to routers.

use kvorum_resp::Replies;

/// The rows that a request changes, and its reply if the rows were as this front end knew them.
#[derive(Default, Debug)]
pub(crate) struct Change {
    /// Name, before, after.
    pub(crate) rows: Vec<[Vec<u8>; 3]>,
    pub(crate) reply: Vec<u8>,
    /// It removes all users but its own, so it is repeated if there were others than those known here.
    pub(crate) rests_on_all: bool,
}

impl Change {
    pub(crate) fn put(&mut self, kind: u8, name: &[u8], before: &[u8], after: Vec<u8>) {
        self.rows
            .push([[&[kind], name].concat(), before.to_vec(), after]);
    }

    /// With a number or OK as its reply. An error changes nothing, but may rest on rows that are outdated.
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
