//! Changes of what belongs to the whole cluster: FUNCTION LOAD and its relatives.
//!
//! The shard manager's group makes the change and answers with the new catalog. A sweep then brings that to
//! the owners of all slots, and only then does the client get its reply. A cluster client's change goes the
//! same way.

use kvorum_base::Slot;
use kvorum_resp::answer::Elements;

use super::answers::Answer;
use super::pieces::{Owner, Piece};
use crate::held::Ran;
use crate::requests::Call;
use crate::{Door, Front};

impl Front {
    /// Takes in such a request.
    pub(crate) fn change_catalog(&mut self, call: &Call<'_>) -> Ran {
        self.go_alone(call)?;
        self.nodes.are_needed = true;
        let words = kvorum_kv::change_of_catalog(call.args, call.door != Door::Redis);
        let call = Call {
            door: Door::Redis,
            ..*call
        };
        self.ask(&call, &words, Slot::default(), Owner::Manager(None));
        Ok(())
    }

    pub(super) fn manager_answered(&mut self, piece: &Piece, answer: &Answer<'_>) {
        let mut elements = Elements::new(answer.value().unwrap_or_default());
        let told = elements
            .array()
            .and_then(|_| elements.raw().zip(elements.text()));
        match told {
            Some((reply, [])) => {
                self.reply(piece.asked, |replies| Answer::Reply(reply).tell(replies));
            }
            Some((reply, catalog)) => self.install(&piece.call(&piece.args), catalog, reply),
            None => self.reply(piece.asked, |replies| answer.tell(replies)),
        }
    }
}
