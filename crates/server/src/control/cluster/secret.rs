//! An operator's order to take a step in changing the cluster's secret ([`crate::secrets`]).

use std::sync::Mutex;
use std::time::Duration;

use kvorum_secret::Secret;
use kvorum_secret::files::check_private;
use serde::{Deserialize, Serialize};

use crate::control::cluster::Failure;
use crate::control::{ControlState, lock};
use crate::credentials;
use crate::secrets::{Secrets, Step, fingerprint};

pub const PATH: &str = "/api/v1/admin/secret";

/// The interval and number of polls while waiting for the event loop to start using changed secrets.
const POLL: Duration = Duration::from_millis(20);
const POLLS: u32 = 250;

/// The event loop's cluster secrets, and the processes whose connections do not use the current one yet.
static AT_EVENT_LOOP: Mutex<Option<(Secrets, Vec<String>)>> = Mutex::new(None);

/// An idempotent request for one step of a secret rotation.
#[derive(Serialize, Deserialize, Debug)]
pub struct RotationRequest {
    pub step: Step,
    /// The fingerprint of the new secret.
    pub fingerprint: String,
    /// Whether to abandon an ongoing rotation to another secret.
    pub overrides: bool,
    /// The new secret in hexadecimal; `None` if sending it is unsafe, and the node must read it from a file.
    pub secret: Option<String>,
}

/// The reply to a [`RotationRequest`]: this step of the secret rotation is durable on the node, and in
/// effect.
#[derive(Serialize, Deserialize, Debug)]
pub struct Taken {
    /// The processes whose links to this node authenticated with another secret than its current one.
    pub outdated: Vec<String>,
}

pub(crate) fn publish(secrets: Secrets, outdated: Vec<String>) {
    *lock(&AT_EVENT_LOOP) = Some((secrets, outdated));
}

impl ControlState {
    pub(crate) async fn change_secret(&self, order: &RotationRequest) -> Result<Taken, Failure> {
        let present = credentials::secrets().filter(|_| self.published().is_some());
        let early = || Failure::Unanswered("this node does not belong to a cluster yet".to_owned());
        let present = present.ok_or_else(early)?;
        let new = self.new_secret(order, &present)?;
        if !order.overrides && present.is_changing_to_other_than(&new) {
            let text = "a change to another secret is under way: finish that change, or abandon it \
                 with --now";
            return Err(Failure::Refused(text.to_owned()));
        }
        let next = present.after(order.step, &new)?;
        if next != *present {
            next.store(&self.dir)?;
            credentials::set_secrets(next.clone());
            tracing::info!(
                "the cluster's secret changes to {}: {:?}",
                order.fingerprint,
                order.step
            );
        }
        for _ in 0..POLLS {
            self.status_from_now().await;
            let at_event_loop = lock(&AT_EVENT_LOOP).clone();
            if let Some((_, outdated)) = at_event_loop.filter(|(secrets, _)| *secrets == next) {
                return Ok(Taken { outdated });
            }
            tokio::time::sleep(POLL).await;
        }
        Err(Failure::Unanswered(
            "this node is too busy: run the command again".to_owned(),
        ))
    }

    fn new_secret(&self, order: &RotationRequest, present: &Secrets) -> Result<Secret, String> {
        let path = self.dir.join("secret.new");
        let files = self
            .settings
            .secret_file
            .iter()
            .flat_map(|file| [file.with_added_extension("new"), file.clone()]);
        let files: Vec<_> = files.chain([path]).collect();
        let sent = order.secret.as_deref().and_then(Secret::from_hex);
        let read = files.iter().filter_map(|file| Secret::read(file).ok());
        let mut known = present.accepted().cloned().chain(sent).chain(read);
        known
            .find(|secret| fingerprint(secret) == order.fingerprint)
            .ok_or_else(|| {
                let refusal = files.iter().find_map(|file| check_private(file).err());
                refusal.unwrap_or_else(|| format!(
                "ctl does not send a secret without TLS: copy the new secret to {} on this node's \
                 machine",
                files[0].display()
            ))
            })
    }
}
