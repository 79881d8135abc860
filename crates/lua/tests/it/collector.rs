//! Garbage is freed, nothing else is, and every machine does it alike.

use kvorum_lua::Limits;

use crate::{LIMITS, full, told};

const SMALL: Limits = Limits {
    collects: true,
    bytes: 256 << 10,
    units: 2_000_000_000,
    ..LIMITS
};

/// Makes some megabytes of garbage: cycles, closures and strings.
const LITTER: &str = "local function litter(n) for i = 1, n or 3000 do \
    local t = {('x'):rep(300) .. i} t.f = function() return t end end end ";

#[test]
fn what_can_be_reached_outlives_collections() {
    for body in [
        "local t = {{'kept'}} litter() return t[1][1]",
        "local t = {[{'kept'}] = 1} litter() return next(t)[1]",
        "local t = setmetatable({}, {__index = {a = 'kept'}}) litter() return t.a",
        "local f do local t = {'kept'} f = function() return t[1] end end litter() return f()",
        "return (function(...) litter() return (...)[1] end)({'kept'})",
        "return ({{'kept'}, litter()})[1][1]",
        "local t = {'kept'} pcall(litter) return t[1]",
        "local t for i = 1, 3000 do pcall(function() litter(1) t = {'kept'} end) end return t[1]",
        "local t = {} pcall(function() t.a = {'kept'} litter() end) return t.a[1]",
        "return select(2, xpcall(function() error({'kept'}) end, function(e) litter() return e end))[1]",
        "local t = {{'z'}, {'kept'}} table.sort(t, function(a, b) litter() return a[1] < b[1] end) \
         return t[1][1]",
        "local f = coroutine.wrap(function() local t = {'kept'} coroutine.yield() litter() return t end) \
         f() litter() return f()[1]",
        "local s = '' for c in ('kept'):gmatch('.') do litter() s = s .. c end return s",
        "local t, s = {[{}] = 'ke', [{}] = 'pt'}, '' \
         for k, v in pairs(t) do t[k] = nil k = nil litter() s = s .. v end return s",
        "KEYS[1] = {'kept'} litter() return KEYS[1][1]",
        "local t, s = {}, ('x'):rep(9000) for i = 1, 999 do t[i] = s end litter() return 'kept'",
    ] {
        let source = format!("{LITTER}{body}");
        assert_eq!(
            told(&mut full(1), source.as_bytes(), SMALL),
            "kept",
            "{body}"
        );
        let without = told(
            &mut full(1),
            source.as_bytes(),
            Limits {
                collects: false,
                ..SMALL
            },
        );
        assert!(without.contains("not enough memory"), "{body}: {without}");
    }
}

#[test]
fn a_script_that_keeps_too_much_is_stopped() {
    for kept in [
        "{}",
        "('x'):rep(999) .. #t",
        "loadstring('return 1')",
        "coroutine.create(function() end)",
    ] {
        let source =
            format!("local t = {{}} pcall(function() while true do t[#t + 1] = {kept} end end)");
        let result = told(&mut full(1), source.as_bytes(), SMALL);
        assert!(result.contains("not enough memory"), "{kept}: {result}");
    }
}

#[test]
fn new_and_used_machines_collect_alike() {
    let source = format!("{LITTER} litter() return tostring({{}}) .. collectgarbage('count')");
    let mut used = full(1);
    told(&mut used, format!("{LITTER} litter(777)").as_bytes(), SMALL);
    assert_eq!(
        told(&mut used, source.as_bytes(), SMALL),
        told(&mut full(2), source.as_bytes(), SMALL)
    );
}
