//! Golden files of the HTTP responses, in `docs/api`, for the dashboard's tests and for readers.
//!
//! The production code generates them from a fixed cluster. After an intended change,
//! `KVORUM_BLESS=1 cargo test -p kvorum-server samples` rewrites them.

use std::path::Path;

use kvorum_base::{GroupId, Index, NodeId, Slot};
use kvorum_manager::{
    Action, Cause, Command, HotSlot, NodeLoad, Reason, ReportedState, ShardLoad, ShardRef,
    SlotRuns, State, Step, Verdict, Work, next_commands,
};
use kvorum_node::status::CatchUpStatus;
use serde::Serialize;

use super::benchmarks;
use crate::config::Advertised;
use crate::control::data::balance::Balance;
use crate::control::overview::{PollResult, Sources, traffic};
use crate::control::status::load::LoadStatus;
use crate::control::status::routing::Routing;
use crate::control::status::statistics::Statistics;
use crate::control::status::{FollowerStatus, GroupStatus, MoveStatus, NodeStatus, ProcessStatus};
use crate::identity::{Plan, Shape};
use crate::router::http::RouterReport;
use crate::testing::TempDir;

const AT_MS: u64 = 1_766_000_000_000;

/// Compares a response with its golden file.
fn compare(name: &str, answer: &impl Serialize) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../docs/api")
        .join(name);
    let text = serde_json::to_string_pretty(answer).expect("JSON") + "\n";
    if std::env::var_os("KVORUM_BLESS").is_some() {
        std::fs::write(&path, text).expect("written");
        return;
    }
    let known = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(text, known, "{name}: see the top of this file");
}

fn address(node: u64) -> Advertised {
    let at = |port: u64| format!("127.0.0.1:{}", port + node);
    Advertised {
        client: at(7000),
        replica: at(7050),
        peer: at(7100),
        http: at(7200),
        zone: None,
        host: None,
    }
}

/// Returns a cluster of three nodes and three shards. 64 slots are moving from the first shard to the second,
/// and two slots that requests use together are about to move to the third.
fn state() -> State {
    let shape = Shape {
        shards: 3,
        replicas: 3,
        grows: false,
    };
    let mut plan = Plan::draw((1..=3).map(address).collect(), shape);
    plan.cluster = 0x3c5d_8b82_112e_956f;
    let mut state = State::initial(&plan.founding().expect("sound")).expect("sound");
    let mut index = 0;
    let mut apply = |state: &mut State, command: Command| {
        index += 1;
        state.apply(Index(index), &command.into());
    };
    let assign = Command::Assign {
        slots: SlotRuns::run(0, 63),
        shard: ShardRef::Name("shard-2".to_owned()),
    };
    apply(&mut state, assign);
    for command in next_commands(&state, &ReportedState::default()) {
        apply(&mut state, command);
    }
    assert_eq!(state.moves().len(), 1);
    apply(&mut state, Command::BeginTogether);
    let bring = Command::BringTogether {
        slots: SlotRuns::of_runs([(3300, 3300), (15495, 15495)]),
        to: GroupId(3),
        reason: Reason::Often { per_second: 240 },
    };
    apply(&mut state, bring);
    state
}

/// Returns a replica's status. Node 3 is dead, and node 1 leads in its place.
fn replica(group: u64, node: u64) -> GroupStatus {
    let primary = if group == 2 { 2 } else { 1 };
    let follower = |node: u64| FollowerStatus {
        replica: 0,
        node,
        matched: if node == 3 { 4100 } else { 5230 },
        silent_ms: if node == 3 { 2300 } else { 40 },
        catch_up: (group == 3 && node == 2).then_some(CatchUpStatus {
            needs_snapshot: false,
            behind_ms: 1500,
            done_bytes: 20_000_000,
            left_bytes: 40_000_000,
            bytes_per_second: 16_000_000,
            left_ms: Some(4000),
            slows_writers: true,
        }),
    };
    let others = (1..=3).filter(|other| *other != node);
    GroupStatus {
        group,
        role: if primary == node {
            "leader"
        } else {
            "follower"
        }
        .to_owned(),
        primary: Some(primary),
        level: 2,
        term: 4,
        commit: 5230,
        applied: 5230,
        last: 5231,
        keys: 43_000 + group,
        logical_bytes: 2_890_000 + group,
        memory_bytes: 2_890_000 + group,
        followers: match primary == node {
            true => others.map(follower).collect(),
            false => Vec::new(),
        },
        ..GroupStatus::default()
    }
}

fn process(node: u64, state: &State) -> ProcessStatus {
    let moving = state.moves().keys().next().expect("one");
    let stream = MoveStatus {
        id: moving.get(),
        from: 1,
        to: 2,
        slots: 64,
        attempt: 1,
        phase: "sending".to_owned(),
        sent_bytes: 15_073,
        bytes: 39_262,
        since_ms: 12,
    };
    ProcessStatus {
        state: "started".to_owned(),
        version: "0.1.0".to_owned(),
        pid: 4925 + node as u32,
        cluster: Some("3c5d8b82112e956f".to_owned()),
        members: Vec::new(),
        addresses: address(node),
        ready: true,
        reason: None,
        removed: false,
        redis: None,
        start_commands: Default::default(),
        status: Some(NodeStatus {
            node,
            uptime_ms: 754_000,
            memory_max_bytes: 64 << 20,
            disk_free_bytes: 70 << 30,
            disk_total_bytes: 100 << 30,
            disk_used_bytes: 25 << 30,
            nodes_here: 1,
            connections: 9,
            routers: vec![("127.0.0.1:7380".to_owned(), 2)],
            commands_per_second: 1200 * node,
            moves: if node == 1 { vec![stream] } else { Vec::new() },
            manager: Some(replica(0, node)),
            groups: (1..=3).map(|group| replica(group, node)).collect(),
            ..NodeStatus::default()
        }),
    }
}

fn router() -> RouterReport {
    RouterReport {
        version: "0.1.0".to_owned(),
        pid: 4929,
        run_id: "7".repeat(40),
        ready: true,
        reason: None,
        port: 7379,
        clients: 50,
        certificate_expiry_s: None,
        routing: Routing {
            slots_known: 16384,
            requests_waiting: 3,
            ..Routing::default()
        },
        uptime_ms: 754_000,
        statistics: Statistics::default(),
    }
}

fn heard(node: u64, answer: Result<ProcessStatus, String>) -> PollResult<ProcessStatus> {
    PollResult {
        http: address(node).http,
        silent_ms: if answer.is_err() { 2400 } else { 0 },
        answer,
    }
}

#[test]
fn an_overview() {
    let state = state();
    let sources = Sources {
        at_ms: AT_MS,
        own: &process(1, &state),
        manager: Some(&state),
        nodes: &[
            heard(1, Ok(process(1, &state))),
            heard(2, Ok(process(2, &state))),
            heard(3, Err("the process is not running".to_owned())),
        ],
        routers: &[PollResult {
            http: "127.0.0.1:7380".to_owned(),
            answer: Ok(router()),
            silent_ms: 0,
        }],
    };
    compare("overview.json", &sources.overview(Default::default()).0);
}

/// Returns a sample load: the node has half a core, and requests for one key use nearly all of it.
fn hot_load() -> NodeLoad {
    let work = |primary| Work {
        replicated: 0,
        primary,
    };
    let hot = HotSlot {
        work: work(400_000),
        key: Some(kvorum_base::name::name_of(2, b"<b>\xff").into_owned()),
    };
    let shard = ShardLoad {
        work: work(430_000),
        hot_slots: [(Slot(3300), hot)].into(),
        buckets: [(2, work(10_000)), (51, work(20_000))].into(),
        ..ShardLoad::default()
    };
    NodeLoad {
        capacity: 500_000,
        used: 475_000,
        shards: [(GroupId(1), shard)].into(),
        ..NodeLoad::default()
    }
}

#[test]
fn a_balance_names_only_the_keys_that_its_viewer_may_see() {
    let mut state = state();
    let begin = Command::BeginBalancing {
        is_on: true,
        adds_shards: false,
        ranges: SlotRuns::none(),
    };
    let step = Command::Balance(Step {
        number: 1,
        action: Action::MoveSlots {
            slots: SlotRuns::run(100, 100),
            from: GroupId(1),
            to: GroupId(2),
        },
        cause: Cause::Load {
            node: NodeId(1),
            percent: 98,
            expected_percent: 60,
        },
    });
    for (index, command) in (100..).zip([begin, step]) {
        state.apply(Index(index), &command.into());
    }
    let idle = NodeLoad {
        capacity: 500_000,
        used: 20_000,
        ..NodeLoad::default()
    };
    let nodes = [(1, hot_load()), (2, idle)].map(|(node, load)| {
        let mut process = process(node, &state);
        let status = process.status.as_mut().expect("a status");
        status.load = Some(LoadStatus::from(&load));
        status.verdict = (node == 1).then(|| Verdict::HotKey(NodeId(1)).to_string());
        heard(node, Ok(process))
    });
    let sources = Sources {
        at_ms: AT_MS,
        own: &process(1, &state),
        manager: Some(&state),
        nodes: &nodes,
        routers: &[],
    };
    let mut balance = Balance::of(&sources).expect("a state");
    balance.name_keys(|_| false);
    let json = serde_json::to_value(&balance).expect("JSON");
    assert_eq!(
        json["hot_keys"],
        serde_json::json!([{"node": 1, "shard": 1, "slot": 3300, "percent": 80, "name": null}])
    );
    balance.name_keys(|_| true);
    compare("balance.json", &balance);
}

/// The primary is busy or cut off from the queried node, but still serves clients.
#[test]
fn a_primary_that_does_not_answer_here_is_known_by_its_followers() {
    let state = state();
    let sources = Sources {
        at_ms: AT_MS,
        own: &process(1, &state),
        manager: Some(&state),
        nodes: &[
            heard(1, Ok(process(1, &state))),
            heard(2, Err("it does not answer".to_owned())),
            heard(3, Ok(process(3, &state))),
        ],
        routers: &[],
    };
    let overview = sources.overview(Default::default()).0;
    let shard = &overview.shards[1].group;
    assert_eq!(shard.primary, Some(2));
    let roles = shard
        .replicas
        .iter()
        .map(|replica| (replica.node, &*replica.role, replica.answers));
    let mut roles: Vec<_> = roles.collect();
    roles.sort_unstable();
    let expected = [
        (1, "replica", true),
        (2, "primary", false),
        (3, "replica", true),
    ];
    assert_eq!(roles, expected);
}

#[test]
fn a_router_that_is_met_under_two_addresses_is_one() {
    let heard = |http: &str, answer| PollResult {
        http: http.to_owned(),
        answer,
        silent_ms: 0,
    };
    let another = RouterReport {
        run_id: "8".repeat(40),
        reason: Some("because ".repeat(1000)),
        ..router()
    };
    let sources = Sources {
        at_ms: AT_MS,
        own: &process(1, &state()),
        manager: None,
        nodes: &[],
        routers: &[
            heard("10.0.0.2:7380", Ok(router())),
            heard("10.0.0.3:7380", Ok(another)),
            heard("10.0.0.4:7380", Err("it does not answer".to_owned())),
            heard("node-2:7380", Ok(router())),
        ],
    };
    let routers = sources.overview(Default::default()).0.routers;
    let addresses: Vec<&str> = routers.iter().map(|router| &*router.http).collect();
    assert_eq!(
        addresses,
        ["10.0.0.2:7380", "10.0.0.3:7380", "10.0.0.4:7380"]
    );
    let reason = routers[1].reason.as_ref().expect("a reason");
    assert!(reason.len() < 1000, "whoever answers there may be anybody");
}

#[test]
fn a_node_without_a_cluster_has_an_overview_too() {
    let own = ProcessStatus {
        state: "uninitialised".to_owned(),
        cluster: None,
        status: None,
        ..process(1, &state())
    };
    let sources = Sources {
        at_ms: AT_MS,
        own: &own,
        manager: None,
        nodes: &[],
        routers: &[],
    };
    let overview = sources.overview(Default::default()).0;
    assert_eq!(overview.state, "uninitialised");
    assert!(overview.nodes.is_empty() && overview.cluster.is_none());
}

#[test]
fn traffic_of_some_seconds() {
    compare("traffic.json", &traffic::sample(AT_MS));
}

/// The dashboard gets each benchmark result exactly as it is in its file.
#[test]
fn benchmarks_of_two_runs() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/api/benchmarks.json");
    let text = std::fs::read_to_string(path).expect("the sample");
    let known: Vec<serde_json::Value> = serde_json::from_str(&text).expect("JSON");
    let dir = TempDir::new("samples");
    for (number, result) in known.iter().enumerate() {
        let file = dir.path().join(format!("{number}.json"));
        std::fs::write(file, result.to_string()).expect("written");
    }
    assert_eq!(benchmarks::results(dir.path()), known);
}
