//! Whole clusters on a few seeds; thousands are the command line's business.

use kvorum_base::Bug;
use kvorum_sim::bugs;
use kvorum_sim::cluster::coverage::{Coverage, Mark};
use kvorum_sim::cluster::drills::Drill;
use kvorum_sim::cluster::options::{Danger, Options};
use kvorum_sim::cluster::scenario::run;
use kvorum_sim::world::ms;
use kvorum_sim::{on_seeds, planted};

fn passes(options: Options) {
    let seed = options.seed;
    let report = run(options, false);
    if let Some(failure) = report.failure {
        panic!("seed {seed}: {}: {}", failure.checker, failure.text);
    }
    assert!(
        report.coverage.operations >= 2_000,
        "clients hardly got to ask"
    );
}

/// A seed from this one on fails with the bug, and passes without it.
fn is_caught(bug: Bug, first_seed: u64) {
    let hunted = planted::hunt(bug.name(), first_seed, 1, |line| println!("{line}"));
    assert_eq!(hunted, Ok(()));
}

#[test]
#[ignore = "takes long"]
fn nothing_goes_wrong() {
    on_seeds(3, |seed| {
        let mut options = Options::draw(seed);
        options.nodes = 3;
        options.dangers.clear();
        options.make_changes();
        passes(options);
    });
}

#[test]
#[ignore = "takes long"]
fn the_shard_manager_is_one_of_the_groups() {
    on_seeds(3, |seed| {
        let mut options = Options::draw(3_000 + seed);
        (options.nodes, options.shards, options.is_seated) = (3, 2, true);
        options.make_changes();
        passes(options);
    });
}

#[test]
fn many_things_go_wrong() {
    on_seeds(8, |seed| passes(Options::draw(1_000 + seed)));
}

/// The other tests of these themes need several seeds to reach their counts, and so take long.
#[test]
fn a_seed_of_each_long_theme_passes() {
    let themes = [
        Options::about_ranges,
        Options::about_marks,
        Options::about_caches,
        Options::about_local_reads,
        Options::about_documents,
        Options::about_search,
        Options::about_databases,
    ];
    for theme in themes {
        let options = theme(Options::draw(1));
        assert_eq!(run(options.clone(), false).failure, None, "{options:?}");
    }
}

#[test]
fn misfortunes_meet_loans() {
    on_seeds(6, |seed| passes(Options::draw(1 + seed).about_loans()));
}

#[test]
#[ignore = "takes long"]
fn a_loan_may_be_seen_closed_before_its_lock_is_seen() {
    let report = run(Options::draw(315_915).about_documents(), false);
    assert_eq!(report.failure, None);
}

#[test]
#[ignore = "takes long"]
fn commands_go_to_remote_keys_while_things_go_wrong() {
    on_seeds(3, |seed| {
        let mut options = Options::draw(7_000 + seed).about_loans();
        (options.has_remote_keys, options.upgrades) = (true, false);
        let report = run(options, false);
        assert_eq!(report.failure, None);
        assert!(report.coverage.count(Mark::Rounds) > 0);
    });
}

#[test]
#[ignore = "takes long"]
fn ranges_walk_and_move_while_things_go_wrong() {
    let mut coverage = Coverage::default();
    for seed in 1..=4 {
        let report = run(Options::draw(seed).about_ranges(), false);
        assert_eq!(report.failure, None, "seed {seed}");
        coverage.merge(&report.coverage);
    }
    for mark in [
        Mark::RangesSplit,
        Mark::RangesJoined,
        Mark::RangesMoved,
        Mark::ReadsInOrder,
    ] {
        assert!(coverage.count(mark) > 0, "no {}", mark.name());
    }
}

#[test]
#[ignore = "takes long"]
fn flushes_counts_and_searches_are_atomic_while_things_go_wrong() {
    let mut coverage = Coverage::default();
    for seed in 2..=3 {
        let report = run(Options::draw(seed).about_databases(), false);
        assert_eq!(report.failure, None, "seed {seed}");
        coverage.merge(&report.coverage);
    }
    for mark in [Mark::LargeWrites, Mark::WritePauses] {
        assert!(coverage.count(mark) > 0, "no {}", mark.name());
    }
    is_caught(bugs::READ_UNVALIDATED, 1);
    is_caught(bugs::FLUSH_BY_SHARD, 1);
}

#[test]
#[ignore = "takes long"]
fn marks_have_whole_transfers_while_things_go_wrong() {
    let mut counts = [0, 0];
    for seed in 1..=4 {
        let report = run(Options::draw(seed).about_marks(), false);
        assert_eq!(report.failure, None, "seed {seed}");
        counts[0] += report.coverage.count(Mark::MarksCounted);
        counts[1] += report.coverage.count(Mark::MarksSpoiled);
    }
    assert!(counts.iter().all(|count| *count > 0), "{counts:?}");
}

/// Clients change their slots with each round, so not every seed has a pair that meets in two windows.
#[test]
#[ignore = "takes long"]
fn slots_come_together_while_things_go_wrong() {
    let brings_together = |seed: &u64| {
        let mut options = Options::draw(*seed).about_loans();
        (options.is_seated, options.is_eager) = (true, true);
        (options.changes, options.spares) = (false, 0);
        options.dangers = vec![Danger::Weather, Danger::Kill];
        let report = run(options, false);
        assert_eq!(report.failure, None, "seed {seed}");
        report.coverage.count(Mark::BroughtTogether) > 0
    };
    assert_eq!((1..20).filter(brings_together).take(2).count(), 2);
}

/// Deadlines would end a deadlock, and no checker minds a refusal.
#[test]
#[ignore = "takes long"]
fn nobody_waits_for_keys_in_vain_while_all_is_well() {
    on_seeds(3, |seed| {
        let mut options = Options::draw(seed).about_loans();
        (options.changes, options.spares, options.deadline_ms) = (false, 0, 1_500);
        options.is_eager = false;
        options.dangers.clear();
        let report = run(options, false);
        assert_eq!(report.failure, None);
        assert!(report.coverage.count(Mark::Loans) > 100);
        assert_eq!(report.coverage.count(Mark::WaitedInVain), 0);
    });
}

#[test]
#[ignore = "takes long"]
fn power_fails_everywhere_again_and_again() {
    on_seeds(2, |seed| {
        let mut options = Options::draw(2_000 + seed);
        options.dangers = vec![
            Danger::PowerCutOfAll,
            Danger::KillThenPowerCut,
            Danger::PowerCut,
        ];
        // Long enough for an election and a while of work.
        options.calm_max = ms(8_000);
        passes(options);
    });
}

#[test]
fn the_same_seed_gives_the_same_course() {
    let course = || {
        let coverage = run(Options::draw(77), false).coverage;
        (coverage.events, coverage.operations, coverage.report())
    };
    assert_eq!(course(), course());
}

#[test]
fn clients_do_not_notice_a_failover() {
    on_seeds(3, |seed| {
        passes(Options::draw(seed).about_drills(Drill::FAILOVERS));
    });
}

/// A node hears no shard manager, while a key moves between two other shards.
#[test]
#[ignore = "takes long"]
fn a_home_finds_a_moved_key_without_the_shard_manager() {
    is_caught(bugs::OTHER_MOVES_IGNORED, 1);
}

#[test]
#[ignore = "takes long"]
fn six_nodes_in_three_zones_lose_a_zone_and_no_shard() {
    on_seeds(2, |seed| {
        passes(Options::draw(seed).about_drills(&[Drill::LoseZone; 2]));
    });
}

#[test]
fn workers_get_their_jobs_in_order_through_failovers_and_moves() {
    on_seeds(3, |seed| {
        assert_eq!(
            run(Options::draw(seed).about_workers(), false).failure,
            None
        );
    });
}

#[test]
#[ignore = "takes long"]
fn crowds_share_flights_and_epochs_through_failovers_and_moves() {
    let reports = [1, 2, 3, 4].map(|seed| run(Options::draw(seed).about_crowds(), false));
    for report in &reports {
        assert_eq!(report.failure, None);
    }
    for mark in [Mark::Epochs, Mark::MovesReceived] {
        let is_reached = reports.iter().any(|report| report.coverage.count(mark) > 0);
        assert!(is_reached, "{mark:?}");
    }
}

#[test]
#[ignore = "takes long"]
fn a_job_wakes_one_worker_while_pops_run_as_long_steps() {
    let report = run(Options::draw(483_471).about_workers(), false);
    assert_eq!(report.failure, None);
    assert!(report.coverage.count(Mark::LongSteps) > 0);
}

#[test]
#[ignore = "a hunt: see .ci/long"]
fn hunt_each_rule_of_waiting_is_needed() {
    for bug in [
        bugs::POP_SKIPS_QUEUES,
        bugs::WAKE_NOT_PASSED_ON,
        bugs::PUSH_WAKES_ALL,
        bugs::LOOK_OUTLIVES_LEAD,
    ] {
        is_caught(bug, 1);
    }
}

#[test]
#[ignore = "a hunt: see .ci/long"]
fn hunt_each_rule_of_receipts_is_needed() {
    for bug in [
        bugs::WRITE_OUTLIVES_TERM,
        bugs::DENIED_WRITE_RUNS,
        bugs::NEW_OWNER_ASKED,
        bugs::RECEIPTS_TAKEN_FOR_COMPLETE,
        bugs::HIGHER_TERM_IGNORED,
    ] {
        is_caught(bug, 1);
    }
}

#[test]
#[ignore = "takes long"]
fn cached_copies_do_not_stay_stale_while_things_go_wrong() {
    let mut coverage = Coverage::default();
    for seed in 1..=4 {
        let report = run(Options::draw(seed).about_caches(), false);
        assert_eq!(report.failure, None, "seed {seed}");
        coverage.merge(&report.coverage);
    }
    for mark in Mark::OF_CACHES {
        assert!(coverage.count(mark) > 50, "few {}", mark.name());
    }
}

#[test]
#[ignore = "takes long"]
fn local_reads_keep_their_promise_while_things_go_wrong() {
    let mut coverage = Coverage::default();
    for seed in 1..=8 {
        let report = run(Options::draw(seed).about_local_reads(), false);
        assert_eq!(report.failure, None, "seed {seed}");
        coverage.merge(&report.coverage);
    }
    assert!(coverage.count(Mark::StaleReads) > 50);
}

#[test]
#[ignore = "takes long"]
fn documents_and_filters_agree_while_things_go_wrong() {
    let mut coverage = Coverage::default();
    for seed in 1..=3 {
        let report = run(Options::draw(seed).about_documents(), false);
        assert_eq!(report.failure, None, "seed {seed}");
        coverage.merge(&report.coverage);
    }
    assert!(coverage.count(Mark::DocumentsOverShards) > 50);
    assert!(coverage.count(Mark::MovesReceived) > 0);
    assert!(coverage.count(Mark::Kills) + coverage.count(Mark::PowerCuts) > 0);
}

#[test]
#[ignore = "takes long"]
fn searches_find_what_a_scan_finds_while_things_go_wrong() {
    let mut coverage = Coverage::default();
    for seed in 1..=3 {
        let report = run(Options::draw(seed).about_search(), false);
        assert_eq!(report.failure, None, "seed {seed}");
        coverage.merge(&report.coverage);
    }
    assert!(coverage.count(Mark::SearchesVerified) > 100);
    assert!(coverage.count(Mark::SearchesAfterEviction) > 0);
}

#[test]
#[ignore = "a hunt: see .ci/long"]
fn hunt_each_rule_of_search_is_needed() {
    for bug in [
        bugs::RETURN_UNMARKED,
        bugs::HIDDEN_SLOT_SEARCHED,
        bugs::EXPIRED_FIELD_SEARCHED,
    ] {
        is_caught(bug, 1);
    }
}

#[test]
#[ignore = "a hunt: see .ci/long"]
fn hunt_each_rule_of_tracking_is_needed() {
    for bug in [
        bugs::INVALIDATION_OVERTAKES,
        bugs::FEED_GAP_IGNORED,
        bugs::BORROWED_CHANGE_UNTOLD,
    ] {
        is_caught(bug, 1);
    }
}

#[test]
fn replicas_catch_up_and_moves_end_while_the_writers_never_stop() {
    on_seeds(4, |seed| {
        let mut options = Options::draw(seed).about_healing();
        options.storm += options.storm / 2;
        let report = run(options, false);
        assert_eq!(report.failure, None, "seed {seed}");
        let read = report.coverage.count(Mark::EntriesRead);
        assert!(read > 100, "only {read} entries were read from a disk");
        assert!(report.coverage.count(Mark::SnapshotInstalls) > 0);
    });
}

/// Writers were slowed only while the follower was over a second behind, so it never left the disk.
#[test]
#[ignore = "takes long"]
fn writers_stay_slowed_until_the_entries_in_memory_are_enough() {
    let report = run(Options::draw(109).about_healing(), false);
    assert_eq!(report.failure, None);
    assert!(report.coverage.count(Mark::Throttled) > 0);
}

#[test]
#[ignore = "a hunt: see .ci/long"]
fn hunt_endless_snapshots_are_noticed() {
    for bug in [bugs::OLD_ENTRIES_NOT_READ, bugs::RECEIVER_OUTRUN] {
        is_caught(bug, 1);
    }
}
