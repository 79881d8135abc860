//! The thresholds of faults, and that the manual has every kind.

use serde_json::{Value, from_value, json};

use super::*;
use crate::control::cluster::ShardInfo;

const GB: u64 = 1_000_000_000;

/// A ready process with this status.
pub(super) fn process(status: Value) -> ProcessStatus {
    let mut process = json!({
        "state": "started", "version": "", "pid": 1, "members": [], "ready": true,
        "addresses": {"client": "", "replica": "", "peer": "", "http": ""},
    });
    process["status"] = status;
    from_value(process).expect("a status")
}

/// Returns the fault summaries for two nodes with these statuses, at a fixed time.
fn said(statuses: [Value; 2]) -> String {
    let processes = statuses.map(process);
    let facts = Facts {
        now_ms: 1_000_000_000,
        members: (1..).zip(processes.iter().map(Ok)).collect(),
        ..Facts::default()
    };
    Vec::from_iter(facts.faults().into_iter().map(|fault| fault.summary)).join("; ")
}

#[test]
fn memory_is_full_at_the_limit_or_when_writes_are_refused() {
    let node = |bytes: u64, refuses: bool| {
        let groups = [json!({"role": "leader", "memory_bytes": bytes})];
        json!({"memory_max_bytes": 1000, "refuses_for_memory": refuses, "groups": groups})
    };
    let both = "node 2 is OUT OF MEMORY; node 1 is LOW ON MEMORY";
    assert_eq!(said([node(799, true), json!({})]), "");
    assert_eq!(
        said([node(800, false), node(989, false)]),
        "nodes 1, 2 are LOW ON MEMORY"
    );
    assert_eq!(said([node(800, false), node(990, false)]), both);
    assert_eq!(said([node(800, true), node(900, false)]), both);
}

#[test]
fn the_margin_of_a_disk_grows_with_the_data() {
    for (total, free, data, is_low) in [
        (1000 * GB, 3 * GB, 0, false),
        (1000 * GB, 2 * GB, 0, true),
        (1000 * GB, 20 * GB, 10 * GB, true),
        (5 * GB, 2 * GB, 0, false),
        (5 * GB, 2 * GB + GB / 2, GB, false),
        // Writing the next snapshots would use up all free space above the disk's reserve.
        (5 * GB, 2 * GB, GB, true),
        (0, 0, 0, false),
    ] {
        let node = json!({
            "disk_total_bytes": total, "disk_free_bytes": free, "disk_reserve_bytes": GB,
            "groups": [{"role": "leader", "logical_bytes": data}],
        });
        let expected = if is_low {
            "node 1 is LOW ON DISK SPACE"
        } else {
            ""
        };
        assert_eq!(said([node, json!({})]), expected, "{free} of {total}");
    }
}

#[test]
fn moves_backups_and_certificates_have_faults() {
    for (node, expected) in [
        (json!({"moves_stalled_ms": 500}), ""),
        (json!({"moves_stalled_ms": 120_000}), "moves are STUCK"),
        (
            json!({"moves_stalled_ms": 120_000, "waits_for_room": "why"}),
            "moves WAIT FOR ROOM",
        ),
        (json!({"backups": {"age_ms": 2000, "every_ms": 1000}}), ""),
        (
            json!({"backups": {"age_ms": 2001, "every_ms": 1000}}),
            "the backup is LATE",
        ),
        (
            json!({"backups": {"every_ms": 1000}, "uptime_ms": 2001}),
            "the backup is LATE",
        ),
        (
            json!({"backups": {"failure": {"at_ms": 1, "why": ""}}}),
            "the last backup FAILED",
        ),
        (
            json!({"unreachable_from": [2]}),
            "node 1 is UNREACHABLE FOR REQUESTS",
        ),
        (
            json!({"clock_skew_ms": 90_000}),
            "node 1 is ON A WRONG CLOCK",
        ),
        (json!({"slow_sync_ms": 500}), "node 1 is ON A SLOW DISK"),
        (json!({"certificate_expiry_s": 2_209_600}), ""),
        (
            json!({"certificate_expiry_s": 2_209_599}),
            "a certificate EXPIRES SOON",
        ),
        (
            json!({"certificate_expiry_s": 999_999}),
            "a certificate HAS EXPIRED",
        ),
    ] {
        assert_eq!(said([node, json!({"moves_stalled_ms": 900_000})]), expected);
    }
}

#[test]
fn a_journal_and_a_standby_are_judged_by_the_best_report() {
    let journal =
        |at: u64, age: u64| json!({"journal": {"every_ms": 1000, "moment_ms": at, "age_ms": age}});
    assert_eq!(said([journal(9, 12_000), journal(1, 99_000)]), "");
    assert_eq!(said([journal(9, 12_001), json!({})]), "the journal is LATE");
    let standby = |lag: u64| json!({"standby": {"every_ms": 1000, "moment_ms": 9, "lag_ms": lag}});
    let resting = || json!({"standby": {}});
    assert_eq!(said([standby(12_000), resting()]), "");
    assert_eq!(said([standby(12_001), resting()]), "the standby is LATE");
    assert_eq!(said([resting(), resting()]), "the standby is LATE");
}

#[test]
fn a_primary_without_a_status_serves_while_its_followers_hear_it() {
    let follower = |ms: u64| {
        let peers = [json!({"node": 3, "silent_ms": ms})];
        json!({"groups": [{"group": 1, "primary": 3}], "peers": peers})
    };
    assert_eq!(said([follower(50), follower(50)]), "");
    assert_eq!(
        said([follower(5000), follower(5000)]),
        "NO PRIMARY for shard 1"
    );
}

#[test]
fn every_fault_has_a_rule_and_a_remedy_in_the_manual() {
    let read = |path| {
        std::fs::read_to_string(format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR")))
            .expect("a file")
    };
    let (rules, manual) = (read("deploy/alerts.yml"), read("docs/operate/alerts.md"));
    let (critical, warnings) = manual.split_once("## Look today").expect("two tables");
    for kind in Kind::ALL {
        let table = if kind.severity() == Severity::Critical {
            critical
        } else {
            warnings
        };
        assert!(
            table.contains(&format!("| `{}` |", kind.name())),
            "{kind:?}"
        );
        assert!(
            rules.contains(&format!("fault=\"{}\"", kind.name())),
            "{kind:?}"
        );
        assert!(rules.contains(kind.remedy()), "{kind:?}");
    }
}

/// Returns the faults of two nodes that both have shard 1 and this replica of shard 2.
fn faults_with(replica: &Value, slots: u32, orders: &[&str]) -> Vec<Fault> {
    let processes = [(1, "leader"), (2, "follower")].map(|(node, role)| {
        let group = |id: u64| json!({"group": id, "role": role, "primary": 1, "last": 9});
        let mut process =
            process(json!({"node": node, "manager": group(0), "groups": [group(1), replica]}));
        process.reason = process
            .status
            .as_ref()
            .and_then(|status| status.ready().err());
        process.ready = process.reason.is_none();
        process
    });
    let shard = |shard, slots| ShardInfo {
        shard,
        slots,
        state: "serving".to_owned(),
        nodes: vec![1, 2],
        ..ShardInfo::default()
    };
    let layout = ClusterLayout {
        shards: vec![shard(1, 9), shard(2, slots)],
        orders: orders.iter().map(ToString::to_string).collect(),
        ..ClusterLayout::default()
    };
    let facts = Facts {
        layout: Some(&layout),
        members: (1..).zip(processes.iter().map(Ok)).collect(),
        ..Facts::default()
    };
    facts.faults()
}

#[test]
fn a_shard_needs_a_primary_only_once_it_has_slots() {
    let kinds = |replica: Value, slots, orders: &[&str]| {
        Vec::from_iter(
            faults_with(&replica, slots, orders)
                .iter()
                .map(|fault| fault.kind),
        )
    };
    assert_eq!(kinds(json!({"group": 2}), 0, &[]), []);
    assert_eq!(kinds(json!({"group": 2}), 1, &["add"]), [Kind::NoPrimary]);
    assert_eq!(
        kinds(json!({"group": 2, "voters": [1, 3]}), 0, &[]),
        [Kind::NoMajority]
    );
}
