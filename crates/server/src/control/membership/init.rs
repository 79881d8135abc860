//! A node's side of creating a cluster: a two-phase commit, in which each step is durable before its reply.
//!
//! 1. *Prepare*: a new node agrees to be node *n* of a plan, records that, and does nothing else.
//! 2. *Commit*: the node starts. The sender must know that every node of the plan is prepared.
//!
//! Either step is idempotent, also across crashes. A node that has agreed to one plan refuses every other,
//! and a started node refuses all but the plan that it was started with. So two concurrent operators create
//! one cluster or none.
//!
//! Without the first step, a refusal by one node would leave a cluster of the others. The operator would see
//! an error, retry with other addresses, and end up with two clusters.

use kvorum_secret::Secret;
use serde::{Deserialize, Serialize};

use crate::config::Advertised;
use crate::control::{ControlState, Phase, lock};
use crate::identity::{Manifest, Plan, State};

/// A node's initialisation state, as reported to `kvorum ctl init`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InitState {
    /// The node's phase in the creation of a cluster: `uninitialised`, `prepared` or `started`.
    pub state: String,
    pub addresses: Advertised,
    /// True if the operator started the node with the cluster's secret.
    pub has_secret: bool,
    /// True if the node asks to join a cluster while it is new.
    #[serde(default)]
    pub joins: bool,
    /// The highest feature level of the node's binary; 0 for the previous release, which does not say.
    #[serde(default)]
    pub level_max: u16,
    /// The node's id in the plan for a new cluster, if it has agreed to one.
    pub node: Option<u64>,
    /// The plan for a new cluster that the node has agreed to. Once the plan is committed, its secret parts
    /// are left out: the seed for hashing keys, and the random ids of the data directories.
    pub plan: Option<Plan>,
}

/// Asks a node to agree to the plan for a new cluster: the first phase of a two-phase commit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Prepare {
    pub node: u64,
    pub plan: Plan,
    /// The cluster's secret, for a node that was started without one. It is only ever sent over loopback.
    pub secret: Option<String>,
}

/// The secret that an earlier, interrupted attempt to create this cluster generated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DrawnSecret {
    pub secret: String,
}

/// Notifies a node that all nodes have agreed to the plan for a new cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Commit {
    pub cluster: u64,
}

impl ControlState {
    #[must_use]
    pub fn init_state(&self) -> InitState {
        let (state, manifest) = match self.phase() {
            Phase::Uninitialised => ("uninitialised", None),
            Phase::Prepared(manifest) => ("prepared", Some(manifest)),
            Phase::Started(mut manifest) => {
                manifest.plan.hash_key.clear();
                for member in &mut manifest.plan.members {
                    member.directory = 0;
                }
                ("started", Some(manifest))
            }
        };
        InitState {
            state: state.to_owned(),
            addresses: self.settings.advertised.clone(),
            has_secret: self.settings.secret.is_some(),
            joins: self.joins(),
            level_max: kvorum_node::LEVEL_MAX,
            node: manifest.as_ref().map(|manifest| manifest.node),
            plan: manifest.map(|manifest| manifest.plan),
        }
    }

    fn store_manifest(&self, manifest: &Manifest, state: &str) -> Result<(), String> {
        let stored = manifest.store(&self.dir);
        stored.map_err(|error| format!("cannot write the manifest: {error}"))?;
        let (cluster, node) = (manifest.plan.cluster_name(), manifest.node);
        tracing::info!(cluster, node, "{state}");
        Ok(())
    }

    /// Agrees durably to the plan for a new cluster: the first phase of a two-phase commit.
    ///
    /// # Errors
    /// With the reason for the refusal; nothing has changed then.
    pub fn prepare(&self, request: Prepare) -> Result<(), String> {
        let mut phase = lock(&self.phase);
        if let Phase::Prepared(manifest) | Phase::Started(manifest) = &*phase {
            return if manifest.plan == request.plan && manifest.node == request.node {
                Ok(())
            } else {
                Err(format!(
                    "this node already belongs to cluster {}",
                    manifest.plan.cluster_name()
                ))
            };
        }
        request.plan.check()?;
        self.check_replaced(&request.plan)?;
        let member = request
            .plan
            .member(request.node)
            .ok_or("the plan of the new cluster does not include this node")?;
        if member.addresses.all() != self.settings.advertised.all() {
            return Err(format!(
                "the plan of the new cluster has this node at {}, but the node is at {}",
                member.addresses.client, self.settings.advertised.client
            ));
        }
        let given = request
            .secret
            .as_deref()
            .map(|text| Secret::from_hex(text).ok_or("a bad secret"));
        let secret = match (&self.settings.secret, given.transpose()?) {
            (Some(own), None) => own.clone(),
            (None, Some(given)) => given,
            (Some(_), Some(_)) => return Err("this node has a secret already".to_owned()),
            (None, None) => return Err("this node has no secret and was given none".to_owned()),
        };
        let manifest = Manifest::prepared(request.node, request.plan, &secret);
        self.store_manifest(&manifest, "prepared")?;
        *phase = Phase::Prepared(manifest);
        Ok(())
    }

    /// Returns the secret of a partly created cluster, so that its remaining nodes can get the same one.
    ///
    /// # Errors
    /// If this node is not prepared for that cluster, or has its secret from the operator.
    pub fn drawn_secret(&self, request: &Commit) -> Result<DrawnSecret, String> {
        match self.phase() {
            Phase::Prepared(manifest)
                if manifest.plan.cluster == request.cluster && self.settings.secret.is_none() =>
            {
                Ok(DrawnSecret {
                    secret: manifest.secret,
                })
            }
            _ => Err("this node is not waiting for a secret of that cluster".to_owned()),
        }
    }

    /// Durably commits the plan for a new cluster that this node has agreed to, which lets the node start.
    ///
    /// # Errors
    /// With the reason for the refusal; nothing has changed then.
    pub fn commit(&self, request: &Commit) -> Result<(), String> {
        let mut phase = lock(&self.phase);
        match &*phase {
            Phase::Uninitialised => Err(
                "this node is not prepared for a cluster: run `kvorum ctl init` again".to_owned(),
            ),
            Phase::Prepared(manifest) | Phase::Started(manifest)
                if manifest.plan.cluster != request.cluster =>
            {
                Err(format!(
                    "this node belongs to cluster {}",
                    manifest.plan.cluster_name()
                ))
            }
            Phase::Started(_) => Ok(()),
            Phase::Prepared(manifest) => {
                let manifest = Manifest {
                    state: State::Started,
                    ..manifest.clone()
                };
                self.store_manifest(&manifest, "started")?;
                let _ = self.started.send(manifest.clone());
                *phase = Phase::Started(manifest);
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::NodeOptions;
    use crate::identity::Shape;
    use crate::testing::TempDir;
    use std::sync::Arc;
    use std::sync::mpsc::Receiver;

    fn fresh(dir: &TempDir) -> (Arc<ControlState>, Receiver<Manifest>) {
        let options = NodeOptions {
            dir: Some(dir.path().to_owned()),
            ..NodeOptions::default()
        };
        let manifest = Manifest::load(dir.path()).expect("readable");
        ControlState::new(options.settle().expect("settings"), manifest)
    }

    fn request(shared: &ControlState) -> Prepare {
        Prepare {
            node: 1,
            plan: Plan::draw(
                vec![shared.settings.advertised.clone()],
                Shape {
                    shards: 1,
                    replicas: 1,
                    grows: false,
                },
            ),
            secret: Some("07".repeat(32)),
        }
    }

    #[test]
    fn prepare_then_commit_starts_it_once() {
        let dir = TempDir::new("init");
        let (shared, starts) = fresh(&dir);
        let request = request(&shared);
        let commit = Commit {
            cluster: request.plan.cluster,
        };
        assert!(shared.commit(&commit).is_err(), "not prepared");
        for _ in 0..2 {
            shared.prepare(request.clone()).expect("prepared");
        }
        assert!(starts.try_recv().is_err(), "prepared is not started");
        for _ in 0..2 {
            shared.commit(&commit).expect("started");
        }
        assert_eq!(starts.try_recv().expect("a start").plan, request.plan);
        assert!(starts.try_recv().is_err(), "started once");
    }

    #[test]
    fn a_crash_in_the_middle_is_gone_on_from() {
        let dir = TempDir::new("init");
        let request = {
            let (shared, _starts) = fresh(&dir);
            let request = request(&shared);
            shared.prepare(request.clone()).expect("prepared");
            request
        };
        let (shared, starts) = fresh(&dir);
        assert_eq!(shared.init_state().state, "prepared");
        assert!(starts.try_recv().is_err());
        shared.prepare(request.clone()).expect("again");
        shared
            .commit(&Commit {
                cluster: request.plan.cluster,
            })
            .expect("started");
        drop(shared);
        let (shared, starts) = fresh(&dir);
        assert_eq!(shared.init_state().state, "started");
        starts.try_recv().expect("it takes part at once");
    }

    #[test]
    fn another_plan_is_refused_from_the_first_agreement_on() {
        let dir = TempDir::new("init");
        let (shared, _starts) = fresh(&dir);
        let first = request(&shared);
        let second = request(&shared);
        shared.prepare(first.clone()).expect("prepared");
        assert!(
            shared
                .prepare(second.clone())
                .expect_err("refused")
                .contains("already")
        );
        assert!(
            shared
                .commit(&Commit {
                    cluster: second.plan.cluster
                })
                .is_err()
        );
        shared
            .commit(&Commit {
                cluster: first.plan.cluster,
            })
            .expect("started");
        assert!(shared.prepare(second).is_err());
    }

    #[test]
    fn a_plan_with_another_address_or_without_a_secret_is_refused() {
        let dir = TempDir::new("init");
        let (shared, _starts) = fresh(&dir);
        let mut wrong = request(&shared);
        wrong.plan.members[0].addresses.client = "127.0.0.1:9".to_owned();
        assert!(shared.prepare(wrong).is_err());
        let without = Prepare {
            secret: None,
            ..request(&shared)
        };
        assert!(shared.prepare(without).is_err());
        assert_eq!(shared.init_state().state, "uninitialised");
    }
}
