//! Recovery of the shard manager: the one order that cannot go through its log.
//!
//! The request names the node of the surviving replica, so that no other node executes it. It also names the
//! observed term, so that a replay is refused once the replica has moved on.

use kvorum_base::Term;
use kvorum_cluster::Reply;
use kvorum_node::Control;
use serde::{Deserialize, Serialize};

use crate::control::Shared;
use crate::control::cluster::{Carried, Failure, unexpected};

/// The HTTP path of [`RecoverManager`].
pub const PATH: &str = "/api/v1/admin/recover-manager";

/// A request to recover the shard manager from one replica.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecoverManager {
    /// The node of the surviving replica.
    pub node: u64,
    /// The highest term that was seen at any replica.
    pub term: u64,
}

impl Shared {
    /// Recovers the shard manager from the local replica. Recovery is complete once that replica leads.
    ///
    /// # Errors
    /// If recovery is impossible or unnecessary.
    pub async fn recover_manager(&self, asked: &RecoverManager) -> Result<Carried, Failure> {
        let status = self.status_now().await;
        let own = status.map(|(_, status)| status.node);
        if own != Some(asked.node) {
            let node = asked.node;
            return Err(Failure::Refused(format!("this is not node {node}")));
        }
        let term = Term(asked.term);
        let control = |token| Control::RecoverManager { token, term };
        match self.answer_to(control).await? {
            Reply::Done => Ok(Carried {
                text: "the shard manager continues on this node".to_owned(),
            }),
            Reply::Refused(refusal) => Err(Failure::Refused(format!("refused: {refusal}"))),
            other => Err(unexpected(&other)),
        }
    }
}
