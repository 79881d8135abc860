//! Faults of nodes that answer and replicate, and still need the operator.

use super::{Facts, Fault, Kind, group_name, named};

impl Facts<'_> {
    pub(super) fn symptoms(&self) -> [Option<Fault>; 7] {
        [
            self.of_nodes(Kind::FilesMissing, "MISSING FILES", |node| {
                let path = self.status(node)?.missing_file.as_ref()?;
                Some(format!("{path} was deleted, replaced or cut"))
            }),
            self.of_nodes(Kind::FileDamaged, "REPAIRING A FILE", |node| {
                let status = self.status(node).filter(|status| status.repairing)?;
                status.last_damage.clone()
            }),
            self.of_nodes(Kind::ReplicaPaused, "PAUSED AT A COMMAND", |node| {
                let mut replicas = self.status(node)?.replicas();
                let (group, entry) = replicas.find_map(|one| Some((one.group, one.paused_at?)))?;
                Some(format!(
                    "entry {entry} of {} keeps killing nodes",
                    group_name(group)
                ))
            }),
            self.of_nodes(Kind::PortUnreachable, "UNREACHABLE FOR REQUESTS", |node| {
                let from = &self.status(node)?.unreachable_from;
                (!from.is_empty())
                    .then(|| format!("{} cannot connect to its client port", named("node", from)))
            }),
            self.of_nodes(Kind::ClockWrong, "ON A WRONG CLOCK", |node| {
                let seconds = self.status(node)?.clock_skew_ms? as f64 / 1000.0;
                Some(format!(
                    "its clock differs from the others' by {seconds:.1} s"
                ))
            }),
            self.of_nodes(Kind::DiskSlow, "ON A SLOW DISK", |node| {
                Some(format!(
                    "a sync takes {} ms",
                    self.status(node)?.slow_sync_ms?
                ))
            }),
            self.of_nodes(Kind::BugContained, "HIT BY A BUG", |node| {
                let place = self.status(node)?.contained_panic.as_ref()?;
                Some(format!(
                    "a request, an index or a backup has failed at {place}"
                ))
            }),
        ]
    }
}
