//! A client's slot map, with which it sends requests directly to the slots' owners.

use std::collections::BTreeMap;

use kvorum_base::SlotSet;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_resp::answer::Elements;

use crate::{Error, Result};

/// A client's map from slots to servers. Servers are identified by their index in `addresses`.
#[derive(Clone)]
pub struct Routes {
    addresses: Vec<String>,
    owners: Vec<Option<u16>>,
    /// The number of seed servers, which come first in `addresses`.
    seeds: usize,
}

impl Routes {
    /// Creates a map that knows only the seed servers, and no slot's owner.
    pub fn new(seeds: &[String]) -> Self {
        Self {
            addresses: seeds.to_vec(),
            owners: vec![None; usize::from(SLOT_COUNT)],
            seeds: seeds.len(),
        }
    }

    pub fn address(&self, server: u16) -> &str {
        &self.addresses[usize::from(server)]
    }

    /// Picks a seed server, round-robin by `number`.
    pub fn seed(&self, number: usize) -> u16 {
        (number % self.seeds) as u16
    }

    /// Picks any known server, round-robin by `number`, the seeds first.
    pub(crate) fn anybody(&self, number: usize) -> u16 {
        (number % self.addresses.len()) as u16
    }

    pub(crate) fn seeds(&self) -> usize {
        self.seeds
    }

    pub fn owner(&self, slot: u16) -> Option<u16> {
        self.owners[usize::from(slot)]
    }

    /// Updates the map from a reply to CLUSTER SLOTS.
    pub fn learn(&mut self, reply: &[u8]) -> Result<()> {
        self.learn_runs(Elements::new(reply)).ok_or_else(|| {
            let text = String::from_utf8_lossy(reply);
            Error::NoSlots(text.lines().next().unwrap_or_default().to_owned())
        })
    }

    fn learn_runs(&mut self, mut runs: Elements<'_>) -> Option<()> {
        for _ in 0..runs.array()? {
            let mut run = Elements::new(runs.raw()?);
            run.array()?;
            let slots =
                usize::try_from(run.integer()?).ok()?..=usize::try_from(run.integer()?).ok()?;
            run.array()?;
            let host = String::from_utf8_lossy(run.text().unwrap_or_default());
            let server = self.number(&match host.contains(':') && !host.starts_with('[') {
                true => format!("[{host}]:{}", run.integer()?),
                false => format!("{host}:{}", run.integer()?),
            });
            self.owners.get_mut(slots)?.fill(Some(server));
        }
        Some(())
    }

    /// Updates the map from a [redirect](crate::Retry::Moved), and returns the slot's new server.
    pub fn moved(&mut self, slot: u16, address: &str) -> u16 {
        let server = self.number(address);
        self.owners[usize::from(slot)] = Some(server);
        server
    }

    /// Forgets the slots of a failed server. Later redirects fill them in again.
    pub fn lost(&mut self, server: u16) {
        for owner in &mut self.owners {
            if *owner == Some(server) {
                *owner = None;
            }
        }
    }

    /// Returns the slots that each server is known to serve.
    pub fn shares(&self) -> BTreeMap<&str, SlotSet> {
        let mut shares = BTreeMap::new();
        for (slot, owner) in (0..).zip(&self.owners) {
            if let Some(owner) = owner {
                let slots = shares
                    .entry(self.address(*owner))
                    .or_insert_with(SlotSet::none);
                slots.insert_run(slot, slot);
            }
        }
        shares
    }

    pub(crate) fn number(&mut self, address: &str) -> u16 {
        match self.addresses.iter().position(|known| known == address) {
            Some(number) => number as u16,
            None => {
                self.addresses.push(address.to_owned());
                (self.addresses.len() - 1) as u16
            }
        }
    }
}
