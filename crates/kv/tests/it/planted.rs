//! Each planted bug of this crate does what it says, so that the simulator has something to catch.

use kvorum_base::UnixMillis;
use kvorum_base::{Bug, Planted};
use kvorum_kv::bugs;
use kvorum_kv::{Keyspace, Loader};

use crate::support::{SECRET, keyspace_at, request, view_and_load};

fn with(bug: Bug) -> Keyspace {
    let mut keyspace = keyspace_at(0);
    keyspace.table_mut().set_planted(Planted::with(bug));
    keyspace
}

fn run(keyspace: &mut Keyspace, text: &str) -> String {
    let reply = request(keyspace, &text.split(' ').collect());
    String::from_utf8_lossy(&reply).into_owned()
}

#[test]
fn an_evicted_session_executes_again() {
    let mut keyspace = with(bugs::SESSION_EVICTED);
    assert_eq!(run(&mut keyspace, "KVORUM.ONCE 1-5000 1 INCR n"), ":1\r\n");
    for session in 2..9 {
        run(
            &mut keyspace,
            &format!("KVORUM.ONCE {session}-9000 1 INCR other"),
        );
    }
    assert_eq!(run(&mut keyspace, "KVORUM.ONCE 1-5000 1 INCR n"), ":2\r\n");
}

#[test]
fn an_absent_key_has_no_version() {
    let mut keyspace = with(bugs::ABSENT_VERSION_ZERO);
    run(&mut keyspace, "SET k v");
    run(&mut keyspace, "DEL k");
    assert_eq!(run(&mut keyspace, "KVORUM.VERSIONS k"), "*1\r\n:0\r\n");
    let exec = "KVORUM.EXEC 1 k 0 1 2 GET k";
    assert_eq!(run(&mut keyspace, exec), "*1\r\n_\r\n");
}

#[test]
fn a_snapshot_forgets_sessions() {
    let mut keyspace = with(bugs::SESSIONS_NOT_IN_SNAPSHOT);
    assert_eq!(run(&mut keyspace, "KVORUM.ONCE 1-5000 1 INCR n"), ":1\r\n");
    let mut loader = Loader::new(SECRET);
    let mut view = keyspace.view();
    while let Some(item) = view.next_item() {
        loader.load(item).expect("the loader is fooled");
    }
    let mut loaded: Keyspace = loader.finish().expect("the loader is fooled");
    assert_eq!(run(&mut loaded, "KVORUM.ONCE 1-5000 1 INCR n"), ":2\r\n");
}

#[test]
fn the_local_clock_decides() {
    let mut keyspace = with(bugs::EXPIRY_BY_LOCAL_CLOCK);
    run(&mut keyspace, "SET k v PX 100");
    keyspace.set_local_clock(UnixMillis(101));
    assert_eq!(run(&mut keyspace, "GET k"), "_\r\n");
}

#[test]
fn a_replica_without_a_view_shows_its_state_of_now() {
    let mut keyspace = keyspace_at(0);
    run(&mut keyspace, "SET k 1");
    run(&mut keyspace, "KVORUM.VIEW PIN v 60 0 16383");
    let mut loaded = view_and_load(&keyspace);
    run(&mut loaded, "SET k 2");
    let read = "KVORUM.VIEW READ v 0 16383 0";
    assert!(run(&mut loaded, read).starts_with("-NOVIEW "));
    loaded
        .table_mut()
        .set_planted(Planted::with(bugs::VIEW_TAKEN_ANEW));
    assert!(run(&mut loaded, read).ends_with("$1\r\n2\r\n"));
}

#[test]
fn a_fence_keeps_nobody_out() {
    let mut keyspace = with(bugs::FENCE_IGNORED);
    run(&mut keyspace, "KVORUM.FENCE RAISE f 5000 2 0 16383");
    let late = "KVORUM.FENCEDSET k v f 5000 1";
    assert_eq!(run(&mut keyspace, late), "+OK\r\n");
}

#[test]
fn a_fence_covers_slots_of_others() {
    let mut keyspace = with(bugs::FENCE_ON_ONE_SHARD);
    assert_eq!(
        run(&mut keyspace, "KVORUM.FENCE RAISE f 5000 1 0 9"),
        "*2\r\n*1\r\n*2\r\n:0\r\n:16383\r\n+OK\r\n"
    );
}
