//! The commands that scripts call are noted for MONITOR, and noting changes nothing else.

use kvorum_keyspace::limits::NOTED_CALLS_BYTES_MAX;
use kvorum_kv::Keyspace;

use crate::support::{keyspace_at, request, run, view_and_load};

const SCRIPT: &str = "redis.call('sEt', 'a', 1.5) redis.pcall('incr', 'a')
    redis.pcall('nope') redis.pcall('get') redis.pcall('multi')
    redis.call('select', 2) return redis.call('get', 'a')";

fn noting() -> Keyspace {
    let mut keyspace = keyspace_at(1000);
    keyspace.effects_mut().note_calls(true);
    keyspace
}

fn eval(keyspace: &mut Keyspace, command: &str, script: &str) -> Vec<u8> {
    request(keyspace, &[command, script, "0"].iter().collect())
}

fn taken(keyspace: &Keyspace) -> Vec<String> {
    let calls = keyspace.effects().take_calls().into_iter();
    calls
        .map(|(database, args)| format!("{database} {}", args.join(&b' ').escape_ascii()))
        .collect()
}

#[test]
fn calls_are_noted_as_redis_shows_them() {
    let mut keyspace = noting();
    run(&mut keyspace, "SET outside 1");
    eval(&mut keyspace, "EVAL", SCRIPT);
    keyspace.effects_mut().note_calls(true);
    assert_eq!(
        taken(&keyspace),
        ["0 sEt a 1.5", "0 incr a", "2 select 2", "2 get a"]
    );

    let script = "redis.call('get', 'a') redis.call('set', 'a', 1)";
    eval(&mut keyspace, "EVAL_RO", script);
    assert_eq!(taken(&keyspace), ["0 get a"]);

    keyspace.effects_mut().note_calls(false);
    eval(&mut keyspace, "EVAL", SCRIPT);
    assert!(taken(&keyspace).is_empty());
}

#[test]
fn noting_is_neither_state_nor_work() {
    let (mut watched, mut other) = (noting(), keyspace_at(1000));
    assert_eq!(
        eval(&mut watched, "EVAL", SCRIPT),
        eval(&mut other, "EVAL", SCRIPT)
    );
    assert_eq!(watched.spent(), other.spent());
    assert_eq!(watched.state_hash(), other.state_hash());
    assert!(taken(&other).is_empty());
    assert!(taken(&view_and_load(&watched)).is_empty());
}

#[test]
fn calls_beyond_the_limit_are_run_and_not_noted() {
    let mut keyspace = noting();
    let quarter = NOTED_CALLS_BYTES_MAX / 4;
    let script =
        format!("local v = ('v'):rep({quarter}) for n = 1, 5 do redis.call('set', n, v) end");
    // The second round shows that taking makes room.
    for _ in 0..2 {
        eval(&mut keyspace, "EVAL", &script);
        assert_eq!(
            (keyspace.effects().take_calls().len(), keyspace.len()),
            (3, 5)
        );
    }
}
