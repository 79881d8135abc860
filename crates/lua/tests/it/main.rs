//! What scripts compute, and that none does harm.

mod bounds;
mod collector;
mod first_release;
mod programs;

use std::path::Path;

use kvorum_base::Prng;
use kvorum_base::script::{Command, Runner, run_folder};
use kvorum_lua::{Dialect, Ended, Limits, Machine, Script, Value};

const LIMITS: Limits = Limits {
    call_values: None,
    collects: false,
    units: 50_000_000,
    bytes: 64 << 20,
    levels: 1000,
    seed: 0x1234_abcd_330e,
};

/// Runs a script and tells what came of it.
fn told(machine: &mut Machine, source: &[u8], limits: Limits) -> String {
    let script = match Script::parse(source, "user_script") {
        Ok(script) => script,
        Err(error) => return format!("no script: {}", error.0),
    };
    let lists = [("KEYS", vec!["key".into()]), ("ARGV", vec![])];
    let nothing = &mut |_: kvorum_lua::HostCall<'_>| Ok(Value::Nil);
    machine.run(&script, &lists, limits, nothing, |ended| {
        let Ended { result, heap, .. } = ended;
        match result {
            Ok(Value::Text(text)) => text.escape_ascii().to_string(),
            Ok(Value::Table(id)) => format!("a table of {}", heap.table(id).len()),
            Ok(value) => format!("{value:?}"),
            Err(failure) => {
                let text = match &failure.value {
                    Value::Table(id) => heap.table(*id).get_text(b"err"),
                    value => value.clone(),
                };
                let text = text.to_text().unwrap_or_default();
                format!("error at {:?}: {}", failure.line, text.escape_ascii())
            }
        }
    })
}

/// What stands before each `full` script: short names, and `all`, which writes its arguments.
const SHORT_NAMES: &str = "local c = coroutine \
    local create, resume, yield = c.create, c.resume, c.yield \
    local wrap, status, running = c.wrap, c.status, c.running \
    local function all(...) \
      local t = {} for i = 1, select('#', ...) do t[i] = tostring((select(i, ...))) end \
      return table.concat(t, ' ') \
    end ";

fn full(secret: u8) -> Machine {
    Machine::of_dialect(Dialect::Full, [secret; 16], &[])
}

/// `lua` runs a script in both dialects, `full` in that one.
struct Lines {
    shallow: Machine,
    full: Machine,
}

impl Runner for Lines {
    fn run(&mut self, command: &Command) -> Result<String, String> {
        let source = command.arg(0)?;
        if command.name == "full" {
            let source = format!("{SHORT_NAMES}{source}");
            return Ok(told(&mut self.full, source.as_bytes(), LIMITS));
        }
        let result = told(&mut self.shallow, source.as_bytes(), LIMITS);
        assert_eq!(
            told(&mut self.full, source.as_bytes(), LIMITS),
            result,
            "{source}"
        );
        Ok(result)
    }
}

fn folder() -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testscripts")
}

/// Compared with Redis 7 when they were written down; some are compared with it again and again.
#[test]
fn scripts_compute_what_they_do_in_redis() {
    run_folder(&folder(), |_| Lines {
        shallow: Machine::new([1; 16], &[]),
        full: full(1),
    });
}

/// Whatever the bytes, nothing panics, everything ends, and a machine that has run other scripts comes to the
/// same result as a new one with another secret.
#[test]
fn broken_scripts_do_no_harm() {
    let read = |name| std::fs::read_to_string(folder().join(name)).expect("scripts");
    let text = read("language") + &read("coroutines");
    let samples: Vec<String> = (text.lines())
        .filter_map(|line| line.split_once(" \"")?.1.strip_suffix('"'))
        .map(|line| line.replace("\\\"", "\"").replace("\\\\", "\\"))
        .collect();
    assert!(samples.len() > 100);
    let limits = Limits {
        units: 2_000_000,
        bytes: 4 << 20,
        ..LIMITS
    };
    let mut prng = Prng::new(11);
    let mut old = full(1);
    let (mut scripts, mut results) = (0, 0);
    for _ in 0..20_000 {
        let mut source = samples[prng.index(samples.len())].clone().into_bytes();
        for _ in 0..prng.range(0, 4) {
            let other = samples[prng.index(samples.len())].as_bytes();
            let part = prng.index(other.len());
            let part = &other[part..(part + prng.index(12)).min(other.len())];
            let at = prng.index(source.len() + 1);
            let end = (at + prng.index(8)).min(source.len());
            source.splice(at..end, part.iter().copied());
        }
        source.splice(..0, SHORT_NAMES.bytes());
        let result = told(&mut old, &source, limits);
        scripts += u32::from(!result.starts_with("no script"));
        results += u32::from(!result.starts_with("no script") && !result.starts_with("error"));
        if prng.chance(1, 20) {
            let again = told(&mut full(2), &source, limits);
            assert_eq!(result, again, "{}", source.escape_ascii());
        }
    }
    assert!(scripts > 3000 && results > 1500, "{scripts} {results}");
}

#[test]
fn what_lies_too_deep_is_refused_and_not_run_into() {
    let mut machine = Machine::new([1; 16], &[]);
    for (open, middle, close) in [
        ("(", "1", ")"),
        ("{", "", "}"),
        ("f(", "", ")"),
        ("function() return ", "1", " end"),
        ("not ", "1", ""),
        ("1 .. ", "1", ""),
        ("1 ^ ", "1", ""),
        ("", "1", " + 1"),
        ("", "a", ".b"),
        ("", "a", "()"),
    ] {
        let source = format!(
            "return {}{middle}{}",
            open.repeat(100_000),
            close.repeat(100_000)
        );
        let result = told(&mut machine, source.as_bytes(), LIMITS);
        assert!(
            result.starts_with("no script"),
            "{open}{middle}{close}: {result}"
        );
    }
    let blocks = format!("{} {}", "do ".repeat(100_000), "end ".repeat(100_000));
    assert!(told(&mut machine, blocks.as_bytes(), LIMITS).starts_with("no script"));
}

/// 0/0 has its sign bit set on x86 and clear on ARM. Replicas on both agree only if no script can tell.
#[test]
fn the_bits_of_a_nan_do_not_show() {
    const USES: &str = "local seen = {} \
        local function see(...) \
          for i = 1, select('#', ...) do \
            local value = select(i, ...) \
            seen[#seen + 1] = type(value) == 'number' and struct.pack('d', value) or tostring(value) \
          end \
        end \
        see(x .. '', -x, x % 2, 2 % x, x ^ 0, 1 ^ x, (-1) ^ x, x < 0) \
        for _, library in ipairs{math, bit, cmsgpack, cjson} do \
          for _, f in pairs(library) do \
            if type(f) == 'function' then see(pcall(f, x)) see(pcall(f, x, 1)) see(pcall(f, -1, x)) end \
          end \
        end \
        for kind in ('cdiouxXeEfgGqs'):gmatch('.') do see(pcall(string.format, '%+' .. kind, x)) end \
        for kind in ('bBhHlLfd'):gmatch('.') do see(pcall(struct.pack, kind, x)) end \
        return 'saw ' .. table.concat(seen, ' ')";
    let seen = |bits: u64| {
        let bytes = bits.to_be_bytes().map(|byte| format!("\\{byte}")).concat();
        let source = format!("local x = struct.unpack('>d', '{bytes}') {USES}");
        told(&mut full(1), source.as_bytes(), LIMITS)
    };
    let of_x86 = seen(0xfff8 << 48);
    assert!(of_x86.starts_with("saw -nan "), "{of_x86}");
    // That of ARM, one with a payload, and a signalling one.
    for bits in [0x7ff8 << 48, u64::MAX, 0x7ff0 << 48 | 1] {
        assert_eq!(seen(bits), of_x86, "{bits:x}");
    }
}

/// Every function of every library with whatever it may be given.
#[test]
fn no_argument_does_harm() {
    const VALUES: &[&str] = &[
        "nil",
        "true",
        "0",
        "1",
        "-1",
        "2",
        "3.5",
        "-0",
        "1e15",
        "-1e15",
        "2^53",
        "2^63",
        "-2^63",
        "1e300",
        "-1e300",
        "1/0",
        "-1/0",
        "0/0",
        "''",
        "'a'",
        "'abc'",
        "'%'",
        "'[%a-'",
        "'(a*(.)%w(%s*))'",
        "'%b()'",
        "'%f[%w]%w+'",
        "'%1'",
        "'10'",
        "'0x10'",
        "'%5.3d'",
        "'%s'",
        "'%q'",
        "'!4 >i4 c0 s b'",
        "'[1,{\"a\":2}]'",
        "'\\147\\1\\2\\3'",
        "'\\222\\255\\255'",
        "{}",
        "{1,2,3}",
        "{1,nil,3}",
        "{a=1}",
        "{[3]=1,[-1]=2}",
        "KEYS",
        "string",
        "{{{}}}",
        "f",
        "g",
        "type",
        "coroutine.create(f)",
        "coroutine.wrap(g)",
        "coroutine.yield",
        "setmetatable({}, {__index=f,__lt=f,__tostring=f,__call=f})",
        "string.rep('ab', 3000)",
        "unpack({1,2,3})",
    ];
    let names = {
        let list = "local all = {} \
             for name, library in pairs(_G) do \
               if type(library) == 'function' then all[#all + 1] = name \
               elseif type(library) == 'table' and name ~= '_G' then \
                 for inner, value in pairs(library) do \
                   if type(value) == 'function' then all[#all + 1] = name .. '.' .. inner end \
                 end \
               end \
             end \
             return table.concat(all, ' ')";
        told(&mut full(1), list.as_bytes(), LIMITS)
    };
    let names: Vec<&str> = names.split(' ').collect();
    assert!(names.len() > 90, "{names:?}");
    let limits = Limits {
        units: 1_000_000,
        bytes: 16 << 20,
        ..LIMITS
    };
    let mut prng = Prng::new(5);
    let mut machine = full(1);
    for round in 0..60_000 {
        let name = names[round % names.len()];
        let count = prng.below(5);
        let arguments = (0..count).map(|_| VALUES[prng.index(VALUES.len())]);
        let arguments = arguments.collect::<Vec<_>>().join(", ");
        let source = format!(
            "local t = {{5, 3, 4, 1}} local function f(a) t[#t] = nil return a end \
             local function g(a, b) t[#t + 1] = a return b end \
             local a, b = {name}({arguments}) if type(a) == 'function' then return a(b, t) end return a"
        );
        told(&mut machine, source.as_bytes(), limits);
    }
}
