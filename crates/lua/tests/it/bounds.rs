//! Frames and coroutines stay within the limits of a script, and within the thread's stack.

use kvorum_lua::{Dialect, Limits, Machine};

use crate::{LIMITS, told};

/// Runs a script with the levels of a node, on a kilobyte of stack for each.
fn run(dialect: Dialect, source: &str) -> String {
    let limits = Limits {
        levels: 1500,
        bytes: 16 << 20,
        ..LIMITS
    };
    let (mut machine, source) = (
        Machine::of_dialect(dialect, [1; 16], &[]),
        source.to_owned(),
    );
    let thread = std::thread::Builder::new().stack_size(1500 << 10);
    let thread = thread.spawn(move || told(&mut machine, source.as_bytes(), limits));
    thread.unwrap().join().unwrap()
}

#[test]
fn frames_and_coroutines_count_as_memory() {
    let locals = "a, ".repeat(900);
    for source in [
        format!("local function f() local {locals} a f() end pcall(f)"),
        format!("local a local function f() return {{{locals} f()}} end pcall(f)"),
        "local function f() end for i = 1, 1e5 do coroutine.create(f) end".to_owned(),
        "local function f(n) if n == 0 then coroutine.yield() end f(n - 1) end \
         for i = 1, 20 do coroutine.resume(coroutine.create(f), 1e4) end"
            .to_owned(),
    ] {
        let result = run(Dialect::Full, &source);
        assert!(result.contains("not enough memory"), "{source}: {result}");
    }
}

#[test]
fn work_is_counted_in_coroutines_and_on_the_way_back() {
    let deep = "local function f(n) if n == 0 then return unpack({}, 1, 7000) end";
    for source in [
        "coroutine.resume(coroutine.create(function() while true do end end))".to_owned(),
        "pcall(coroutine.wrap(function() while true do end end))".to_owned(),
        format!("{deep} return 1, f(n - 1) end f(16000)"),
        format!("{deep} f(n - 1) {} end f(16000)", "n = 1 ".repeat(1000)),
    ] {
        let result = run(Dialect::Full, &source);
        assert!(result.contains("more time"), "{source}: {result}");
    }
}

#[test]
fn nested_calls_end_before_the_stack_does() {
    let check = |dialect, call| {
        let source = format!(
            "local m = {{}} local t = setmetatable({{}}, m) local function f() {call} end \
             m.__index, m.__concat, m.__lt, m.__tostring = f, f, f, f f()"
        );
        let result = run(dialect, &source);
        assert!(result.ends_with("stack overflow"), "{call}: {result}");
    };
    for call in [
        "return t.x",
        "return t .. t",
        "for _ in f do end",
        "assert(pcall(f))",
        "xpcall(error, f)",
        "load(f)",
        "table.sort{t, t}",
        "string.gsub('a', 'a', t)",
        "m.__tostring = tostring tostring(t)",
        "pcall(cjson.decode, ('['):rep(500)) string.gsub('a', 'a', f)",
    ] {
        check(Dialect::Shallow, call);
        check(Dialect::Full, call);
    }
    check(Dialect::Full, "coroutine.wrap(f)()");
}

#[test]
fn chains_of_operators_in_brackets_take_no_stack() {
    let mut sum = "0".to_owned();
    for len in 1..190 {
        sum = format!("({sum}){}{}", ".x".repeat(len), " + 1".repeat(len));
    }
    let source = format!("return {sum}");
    assert!(run(Dialect::Shallow, &source).ends_with("attempt to index a number value"));
    assert!(run(Dialect::Shallow, &(source + " +")).starts_with("no script"));
}
