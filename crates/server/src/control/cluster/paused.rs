//! One node's part in `kvorum ctl paused`. [`crate::crashes`] has the protocol.

use std::sync::PoisonError;

use kvorum_base::GroupId;
use kvorum_node::{Control, Node};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::control::ControlState;
use crate::control::cluster::Failure;
use crate::crashes::{Crash, Record, Records, Stage};
use crate::mail::{Inspection, Mail};

pub const PATH: &str = "/api/v1/admin/paused";

/// A request to one node about a command that crashes it.
#[derive(Debug, Serialize, Deserialize)]
pub struct PausedRequest {
    /// The id of the node that must execute the request.
    pub node: u64,
    /// The action to take on the command. If `None`, the node only reports its state.
    pub step: Option<(Step, Crash)>,
}

/// A node's action on a command that has crashed it. Each step is idempotent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Runs the command again.
    Retry,
    /// Checks that the node could promise never to run the command, and changes nothing.
    Check,
    /// Promises never to run the command.
    Promise,
    /// Skips the command. All replicas must have promised first.
    Skip,
}

/// A node's reply to a request about a command that crashes it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// The commands that have crashed this node. A replica has either paused before each one, or skips it.
    pub records: Vec<Record>,
    /// The nodes with a replica of the crashing command's shard, according to this node's log.
    pub members: Vec<u64>,
}

impl ControlState {
    /// Retries or skips a command that has crashed this node, as the operator has requested.
    ///
    /// # Errors
    /// If the step is not safe, or cannot be made durable.
    pub async fn decide_paused(&self, order: PausedRequest) -> Result<Report, Failure> {
        if self.published().ok_or_else(not_running)?.1.node != order.node {
            return Err(Failure::Refused(format!("this is not node {}", order.node)));
        }
        let (mut records, mut members) = (self.crashes.lock().await, Vec::new());
        if let Some((step, crash)) = order.step {
            let group = GroupId(crash.shard);
            let hosted = self.inspect(move |node| {
                let raft = node.inspect(group)?.raft;
                Some((
                    raft.id(),
                    raft.membership()
                        .nodes
                        .values()
                        .map(|node| node.get())
                        .collect(),
                ))
            });
            if let Some((replica, nodes)) = hosted.await? {
                members = nodes;
                self.take_step(step, crash, replica.get(), &mut records)
                    .await?;
            }
        }
        let mut records = records.all.clone();
        self.inspect(move |node| {
            records.retain(|record| {
                record.stage == Stage::Skipped || node.is_paused_before(record.crash.position())
            });
            Report { records, members }
        })
        .await
    }

    async fn take_step(
        &self,
        step: Step,
        crash: Crash,
        replica: u64,
        records: &mut Records,
    ) -> Result<(), Failure> {
        let position = crash.position();
        let (stage, control) = match (step, records.stage_of(position)) {
            (Step::Check | Step::Promise, Some(Stage::Promised | Stage::Skipped)) => return Ok(()),
            (Step::Check, _) => return self.check_skip(&crash, records).await,
            (Step::Promise, _) => {
                self.check_skip(&crash, records).await?;
                // Tell the replica to pause before the command, then check that it was not too late.
                self.send_control(Control::Pause(position))
                    .then_some(())
                    .ok_or_else(not_running)?;
                if !self
                    .inspect(move |node| node.is_paused_before(position))
                    .await?
                {
                    return Err(Failure::Refused(
                        "it is running the command: try again".to_owned(),
                    ));
                }
                self.shut_out_older_binaries()?;
                (Stage::Promised, None)
            }
            (Step::Skip, Some(Stage::Promised | Stage::Skipped)) => {
                (Stage::Skipped, Some(Control::Skip(position)))
            }
            (Step::Skip, _) => return Err(Failure::Refused("it has not promised".to_owned())),
            (Step::Retry, Some(Stage::Promised | Stage::Skipped)) => {
                return Err(Failure::Refused(
                    "a skip has begun there: run `kvorum ctl paused skip` again".to_owned(),
                ));
            }
            (Step::Retry, _) => (Stage::Suspect, Some(Control::Resume(position))),
        };
        let mut changed = records.clone();
        changed.set(crash.clone(), replica, stage);
        changed.save().map_err(Failure::Unanswered)?;
        *records = changed;
        tracing::warn!("an operator has ordered the step {step:?} for {crash}");
        control
            .is_none_or(|control| self.send_control(control))
            .then_some(())
            .ok_or_else(not_running)
    }

    async fn check_skip(&self, crash: &Crash, records: &Records) -> Result<(), Failure> {
        let position = crash.position();
        let (has_reached, deals) = self
            .inspect(move |node| {
                (
                    node.has_reached(position),
                    node.deals_with_others_from(position),
                )
            })
            .await?;
        let is_later = |record: &Record| {
            record.crash.shard == crash.shard && record.crash.position() > position
        };
        let reason = if has_reached || records.all.iter().any(is_later) {
            "it has applied the command, or is running it. If that replica serves, the paused ones copy its state"
        } else if !crash.skippable || position.group == kvorum_manager::MANAGER {
            "this is not a client's command, and other shards may rely on it"
        } else if deals && !crash.panicked {
            "a skip could tear a transaction across shards, or a slot move"
        } else {
            return Ok(());
        };
        Err(Failure::Refused(reason.to_owned()))
    }

    /// Raises the manifest's feature level, so that older versions refuse this data directory. They would
    /// ignore this node's promise to skip a crashing command, and run it.
    fn shut_out_older_binaries(&self) -> Result<(), Failure> {
        let manifest = self.manifest.get().ok_or_else(not_running)?;
        let mut manifest = manifest.lock().unwrap_or_else(PoisonError::into_inner);
        manifest
            .level_is_raised(kvorum_node::LEVEL_MAX.into())
            .map_err(|error| Failure::Unanswered(format!("cannot write the manifest: {error}")))
    }

    /// Runs `poll` on the node in the event loop, after all earlier messages, and returns its result.
    pub(crate) async fn inspect<T: Send + 'static>(
        &self,
        poll: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let (reply_to, replied) = oneshot::channel();
        self.mail(Mail::Inspect(Inspection(Box::new(move |node| {
            drop(reply_to.send(poll(node)));
        }))));
        replied.await.map_err(|_| not_running())
    }
}

fn not_running() -> Failure {
    Failure::Unanswered("the node is starting or stopping: try again".to_owned())
}
