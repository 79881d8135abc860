//! Rotation of the cluster's secret, and the file `SECRET` in which a node keeps it from then on.
//!
//! A change has three steps, and each is finished on all nodes before the next begins. So whatever one node
//! proves, all others accept:
//!
//! | step | a node proves | it accepts |
//! |---|---|---|
//! | accept | the old one | both |
//! | prove | the new one | both |
//! | end | the new one | the new one |
//!
//! The manifest keeps the cluster's first secret. The key of the keyspace's hash is no part of this.
//!
//! Closing a link leaves writes in doubt, so a front end's link proves the new secret in place. A link
//! between peers is replaced by a new one. The core is not notified of that: it would take the end of a link
//! for the end of a node.

use std::io;
use std::path::Path;

use kvorum_secret::{Secret, to_hex};
use serde::{Deserialize, Serialize};

use crate::disk::replace_file;
use crate::identity::Manifest;

pub const SECRET_FILE: &str = "SECRET";

/// The secret with which a process authenticates itself, and the secrets that it accepts from others.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Secrets {
    /// The secret with which the process authenticates itself to others.
    pub current: Secret,
    /// A second secret that the process accepts during a rotation.
    pub other: Option<Secret>,
    /// The fingerprints of retired secrets.
    ended: Vec<String>,
}

/// A step of a secret rotation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// The process accepts the new secret too, but still authenticates itself with the old one.
    Accept,
    /// The process authenticates itself with the new secret, and still accepts the old one.
    Prove,
    /// The old secret is retired.
    End,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    secret: String,
    other: Option<String>,
    ended: Vec<String>,
}

/// Returns a short id of a secret that reveals nothing about it.
#[must_use]
pub fn fingerprint(secret: &Secret) -> String {
    to_hex(&secret.mac("kvorum fingerprint", &[])[..8])
}

impl Secrets {
    #[must_use]
    pub fn new(current: Secret, other: Option<Secret>) -> Self {
        let ended = Vec::new();
        Self {
            current,
            other,
            ended,
        }
    }

    /// Loads the secrets of the node in `dir`: from the file `SECRET`, or else from the manifest.
    ///
    /// # Errors
    /// With a sentence for the operator.
    pub fn load(dir: &Path, manifest: &Manifest) -> Result<Self, String> {
        let path = dir.join(SECRET_FILE);
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Self::new(manifest.secret(), None));
            }
            Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
        };
        let secrets = serde_json::from_slice(&text)
            .ok()
            .and_then(|stored: Stored| {
                let other = stored.other.as_deref().map(Secret::from_hex);
                Some(Self {
                    current: Secret::from_hex(&stored.secret)?,
                    other: other.map_or(Some(None), |other| other.map(Some))?,
                    ended: stored.ended,
                })
            });
        secrets.ok_or_else(|| format!("{} is damaged: copy it from another node", path.display()))
    }

    pub(crate) fn store(&self, dir: &Path) -> Result<(), String> {
        let stored = Stored {
            secret: self.current.to_hex(),
            other: self.other.as_ref().map(Secret::to_hex),
            ended: self.ended.clone(),
        };
        let (path, text) = (dir.join(SECRET_FILE), serde_json::to_vec_pretty(&stored));
        replace_file(&path, &text.expect("texts can be written as JSON"))
            .map_err(|error| format!("cannot write {}: {error}", path.display()))
    }

    pub(crate) fn accepted(&self) -> impl Iterator<Item = &Secret> {
        std::iter::once(&self.current).chain(&self.other)
    }

    pub(crate) fn has_ended(&self, secret: &Secret) -> bool {
        self.ended.contains(&fingerprint(secret))
    }

    pub(crate) fn is_changing_to_other_than(&self, new: &Secret) -> bool {
        self.other.is_some() && self.accepted().all(|secret| secret != new)
    }

    /// Returns the number of rotations that this node has completed.
    #[must_use]
    pub fn changes(&self) -> usize {
        self.ended.len()
    }

    /// Returns the secrets after a step of the rotation to `new`. Repeating a step changes nothing.
    pub(crate) fn after(&self, step: Step, new: &Secret) -> Result<Self, String> {
        let mut next = self.clone();
        if self.has_ended(new) {
            return Err("the cluster has had this secret before: make a new one".to_owned());
        }
        if self.current != *new {
            next.other = Some(match step {
                Step::Accept => new.clone(),
                Step::Prove | Step::End => std::mem::replace(&mut next.current, new.clone()),
            });
        }
        if step == Step::End {
            next.ended
                .extend(next.other.take().as_ref().map(fingerprint));
        }
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TempDir, manifest};

    #[test]
    fn steps_can_be_repeated_outlive_the_process_and_never_go_back() {
        let (dir, manifest) = (TempDir::new("secrets"), manifest());
        let (old, new, third) = (
            manifest.secret(),
            Secret::new([8; 32]),
            Secret::new([9; 32]),
        );
        let mut secrets = Secrets::load(dir.path(), &manifest).expect("loaded");
        for (step, accepted) in [
            (Step::Accept, vec![&old, &new]),
            (Step::Prove, vec![&new, &old]),
            (Step::Accept, vec![&new, &old]),
            (Step::End, vec![&new]),
            (Step::Prove, vec![&new]),
        ] {
            secrets = secrets.after(step, &new).expect("a step");
            secrets.store(dir.path()).expect("stored");
            assert_eq!(Secrets::load(dir.path(), &manifest).as_ref(), Ok(&secrets));
            assert_eq!(secrets.accepted().collect::<Vec<_>>(), accepted);
            assert_eq!(
                secrets.is_changing_to_other_than(&third),
                accepted.len() == 2
            );
        }
        secrets.after(Step::Accept, &old).expect_err("it has ended");
    }
}
