//! How many clients listen at the other nodes, so that PUBLISH can count them without asking.
//!
//! A node sends a *report* with the counts that have changed, in the turn in which it confirms the
//! subscription, and an empty one every second while it has listeners. Reports are numbered and may be lost.
//! A node that finds a gap asks for all counts, and one that hears no more forgets them.
//!
//! A report is the sender's incarnation and its number (8 bytes each), 1 if it replaces all earlier ones or
//! else 0, and for each name its kind (1 byte), the name as a block, and the count as a varint.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{Malformed, Reader};
use kvorum_resp::Args;

use super::listeners::{Kind, Listeners, reached_in};
use crate::limits::{CENSUS_MESSAGE_BYTES, CENSUS_SECONDS_MAX};

/// What another node has reported.
#[derive(Default, Debug)]
struct Counts {
    names: [BTreeMap<Vec<u8>, u64>; 3],
    number: u64,
    is_complete: bool,
    silent_seconds: u32,
}

#[derive(Default, Debug)]
pub(super) struct Census {
    /// By the incarnation of their node.
    others: BTreeMap<u64, Counts>,
    /// The names for the next report; `None` if none is due.
    due: Option<BTreeSet<(Kind, Vec<u8>)>>,
    /// Whether that report builds on earlier ones.
    continues: bool,
    number: u64,
    /// All counts were sent in this second, and are not sent again in it.
    has_repeated: bool,
}

impl Census {
    /// The counts of these names have changed here.
    pub(super) fn note(&mut self, names: Vec<(Kind, Vec<u8>)>) {
        if !names.is_empty() {
            self.due.get_or_insert_default().extend(names);
        }
    }

    /// Another node asks for all counts.
    pub(super) fn repeat_all(&mut self, listeners: &Listeners) {
        if !std::mem::replace(&mut self.has_repeated, true) {
            (self.due, self.continues) = (Some(listeners.all().into_iter().collect()), false);
        }
    }

    /// A second has passed. Gives the nodes that are to be asked for all counts.
    pub(super) fn second(&mut self, listeners: &Listeners) -> Vec<u64> {
        self.has_repeated = false;
        if !listeners.is_empty() {
            self.due.get_or_insert_default();
        }
        self.others.retain(|_, counts| {
            counts.silent_seconds += 1;
            counts.silent_seconds <= CENSUS_SECONDS_MAX
        });
        self.others
            .iter()
            .filter(|(_, counts)| !counts.is_complete)
            .map(|(node, _)| *node)
            .collect()
    }

    /// The reports that are due.
    pub(super) fn take_reports(&mut self, own: u64, listeners: &Listeners) -> Vec<Vec<u8>> {
        let Some(due) = self.due.take() else {
            return Vec::new();
        };
        let (mut reports, mut report) = (Vec::new(), self.begin_report(own));
        for (kind, name) in due {
            if report.len() > CENSUS_MESSAGE_BYTES {
                reports.push(std::mem::replace(&mut report, self.begin_report(own)));
            }
            report.push(kind as u8);
            put_block(&mut report, &name);
            put_varint(&mut report, listeners.count(kind, &name));
        }
        self.continues = !listeners.is_empty();
        reports.push(report);
        reports
    }

    fn begin_report(&mut self, own: u64) -> Vec<u8> {
        self.number += 1;
        let is_first = !std::mem::replace(&mut self.continues, true);
        [
            &own.to_le_bytes()[..],
            &self.number.to_le_bytes(),
            &[is_first.into()],
        ]
        .concat()
    }

    pub(super) fn hear(&mut self, report: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(report);
        let counts = self.others.entry(reader.u64("sender")?).or_default();
        let number = reader.u64("number")?;
        if number <= counts.number {
            return Ok(());
        }
        counts.is_complete &= number - 1 == counts.number;
        if reader.u8("first")? == 1 {
            (counts.names, counts.is_complete) = (Default::default(), true);
        }
        (counts.number, counts.silent_seconds) = (number, 0);
        while !reader.is_empty() {
            let names = counts
                .names
                .get_mut(usize::from(reader.u8("kind")?))
                .ok_or(reader.malformed("kind"))?;
            match (reader.block("name")?, reader.varint("count")?) {
                (name, 0) => names.remove(name),
                (name, count) => names.insert(name.to_vec(), count.min(u32::MAX.into())),
            };
        }
        Ok(())
    }

    /// How many clients of other nodes a PUBLISH or SPUBLISH with these words would reach.
    pub(super) fn reached(&self, args: Args<'_>) -> u64 {
        self.others
            .values()
            .map(|counts| reached_in(&counts.names, args, |count| *count))
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::ConnId;
    use kvorum_resp::{ArgsBuf, Replies};

    use super::super::listeners::Weight;
    use super::*;

    #[test]
    fn a_lost_report_is_made_up_for_and_a_silent_node_is_forgotten() {
        let (mut listeners, mut sender, mut receiver) =
            (Listeners::default(), Census::default(), Census::default());
        let reached = |census: &Census| {
            census.reached(ArgsBuf::from_iter(["PUBLISH", "news", "x"]).as_args())
        };
        for (kind, name, is_lost) in [
            (Kind::Channel, "news", false),
            (Kind::Pattern, "n*", true),
            (Kind::Channel, "news", false),
        ] {
            let words = ArgsBuf::from_iter(["", name]);
            listeners.change(
                (ConnId::default(), Weight::Counted),
                (kind, true),
                words.as_args(),
                &mut Replies::nobody(),
            );
            sender.note(vec![(kind, name.into())]);
            for report in sender
                .take_reports(7, &listeners)
                .iter()
                .filter(|_| !is_lost)
            {
                receiver.hear(report).expect("a report");
            }
        }
        assert_eq!(
            (reached(&receiver), receiver.second(&listeners)),
            (2, vec![7])
        );
        sender.repeat_all(&listeners);
        receiver
            .hear(&sender.take_reports(7, &listeners)[0])
            .expect("a report");
        assert_eq!(
            (reached(&receiver), receiver.second(&listeners)),
            (3, vec![])
        );
        (0..CENSUS_SECONDS_MAX).for_each(|_| drop(receiver.second(&listeners)));
        assert_eq!(reached(&receiver), 0);
    }
}
