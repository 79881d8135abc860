//! The kinds of fault, each with its severity and its remedy.

use serde::{Deserialize, Serialize};

/// How soon the operator has to act.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Clients still get answers, but may not for long.
    Warning,
    /// Clients get errors, or data is at risk.
    Critical,
}

macro_rules! kinds {
    ($($kind:ident, $name:literal, $severity:ident, $remedy:expr;)*) => {
        /// A kind of fault. The variants are ordered from the worst to the mildest.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
        pub enum Kind {
            $(#[serde(rename = $name)] $kind,)*
        }

        impl Kind {
            pub(crate) const ALL: &[Self] = &[$(Self::$kind),*];

            pub(crate) fn name(self) -> &'static str {
                match self { $(Self::$kind => $name,)* }
            }

            pub(crate) fn severity(self) -> Severity {
                match self { $(Self::$kind => Severity::$severity,)* }
            }

            pub(super) fn remedy(self) -> &'static str {
                match self { $(Self::$kind => $remedy,)* }
            }
        }
    };
}

const START_NODES: &str = "Start the nodes that are down.";
const MAKE_ROOM: &str = "Add nodes, delete keys, or raise the limit with CONFIG SET maxmemory.";
const FREE_SPACE: &str = "Delete keys, or free space on the disk.";
const AWAIT_REPLICA: &str =
    "Stop no other node. If the replica is not catching up, check its disk and network.";
const AWAIT_REPLACEMENT: &str = "Keep its files. It replaces itself, or says what it waits for.";
const RENEW: &str = "Replace the certificate's files. No restart is needed.";

kinds! {
    ReplicaPaused, "replica_paused", Critical, "See `kvorum ctl paused list`.";
    NoPrimary, "no_primary", Critical, START_NODES;
    NoMajority, "no_majority", Critical, START_NODES;
    RunningTwice, "running_twice", Critical, "Stop the process whose directory is a copy.";
    DiskFull, "disk_full", Critical, FREE_SPACE;
    MemoryFull, "memory_full", Critical, MAKE_ROOM;
    NodeDamaged, "node_damaged", Critical, AWAIT_REPLACEMENT;
    FilesMissing, "files_missing", Critical, "Take a backup now, and then replace the node.";
    CertificateExpired, "certificate_expired", Critical, RENEW;
    NodeDown, "node_down", Warning, "Start or replace the node.";
    FileDamaged, "file_damaged", Warning, "Keep the node running, and check its disk.";
    DiskLow, "disk_low", Warning, FREE_SPACE;
    MemoryLow, "memory_low", Warning, MAKE_ROOM;
    NodeNotReady, "node_not_ready", Warning, "If this lasts, read the node's log.";
    ReplicaBehind, "replica_behind", Warning, AWAIT_REPLICA;
    NodeUnheard, "node_unheard", Warning, "Check the network between the nodes.";
    PortUnreachable, "port_unreachable", Warning, "Let the other nodes reach its advertised client address.";
    ClockWrong, "clock_wrong", Warning, "Correct the machine's clock, and run NTP.";
    DiskSlow, "disk_slow", Warning, "Check the disk, and what else uses it.";
    BugContained, "bug_contained", Warning, "Report the lines of its log. Restart the node to end the fault.";
    RouterNotReady, "router_not_ready", Warning, "Start the router, or read its log.";
    MovesLackRoom, "moves_lack_room", Warning, MAKE_ROOM;
    MovesStuck, "moves_stuck", Warning, "Check the shards that `kvorum ctl moves list` names.";
    TooFewReplicas, "too_few_replicas", Warning, "Add a node.";
    BackupFailed, "backup_failed", Warning, "Remove the cause. The next good backup ends the fault.";
    BackupLate, "backup_late", Warning, "Check the backup settings and the log of the manager's primary.";
    JournalLate, "journal_late", Warning, "Remove the cause, and give all nodes the journal's settings.";
    StandbyLate, "standby_late", Warning, "Check the source's journal, and that all nodes can read it.";
    CertificateExpiring, "certificate_expiring", Warning, RENEW;
}

impl Severity {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}
