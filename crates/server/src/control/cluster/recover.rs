//! The orders of a recovery that cannot go through the shard manager's log: its own recovery, and the pardon
//! of a suspended node.
//!
//! Each request names the node of the surviving replica, so that no other node executes it. It also names the
//! observed term or incarnation, so that a replay is refused once the replica has moved on.

use kvorum_base::Term;
use kvorum_manager::Reply;
use kvorum_node::Control;
use serde::{Deserialize, Serialize};

use crate::control::ControlState;
use crate::control::cluster::{Carried, Failure, unexpected};

pub const PATH: &str = "/api/v1/admin/recover-manager";

/// A request to recover the shard manager from one replica.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecoverManager {
    /// The node of the surviving replica.
    pub node: u64,
    /// The highest Raft term that any replica of the shard manager was seen to have.
    pub term: u64,
}

pub const PARDON_PATH: &str = "/api/v1/admin/pardon";

/// A request to put a node that was suspended for having outdated data back into service, so that it talks to
/// its peers and shards can be recovered from its replicas.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Pardon {
    pub node: u64,
    /// The node's start count, so that the request is refused if the node has restarted since.
    pub incarnation: u64,
}

impl ControlState {
    /// Puts this node back into service, if it was suspended for having outdated data.
    ///
    /// # Errors
    /// If the request is meant for another process.
    pub async fn pardon(&self, asked: &Pardon) -> Result<Carried, Failure> {
        let status = self.status_now().await;
        let own = status.map(|(_, status)| (status.node, status.incarnation));
        if own != Some((asked.node, asked.incarnation)) || !self.send_control(Control::Pardon) {
            let text = format!("this is not node {}, or it has restarted", asked.node);
            return Err(Failure::Refused(text));
        }
        Ok(Carried {
            text: "the replicas of this node can be recovered".to_owned(),
        })
    }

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
