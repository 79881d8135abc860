//! The shallow dialect is that of the first release, in all that a script or its host can see.
//!
//! The checksum comes from that release's interpreter. If it differs, replicas of two programs diverge.

use std::fmt::Write;
use std::hash::Hasher;

use kvorum_base::Prng;
use kvorum_lua::{HostCall, Limits, Machine, Native, Script, Value};
use siphasher::sip::SipHasher13;

use crate::programs::program;

const LIMITS: Limits = Limits {
    collects: false,
    call_values: None,
    units: 100_000,
    bytes: 1 << 20,
    levels: 1500,
    seed: 1,
};

/// Each call of the host and the end, with the work up to there; and all of the work.
fn trace(machine: &mut Machine, script: &Script, limits: Limits) -> (String, u64) {
    let mut seen = String::new();
    let host = &mut |call: HostCall<'_>| {
        writeln!(seen, "{} {:?}", call.spent, call.arguments).unwrap();
        match call.function {
            0 => Ok(Value::Nil),
            _ => Err(call.heap.new_record("err", "failed".into())),
        }
    };
    let lists = [("KEYS", vec!["key".into()])];
    let (result, spent) = machine.run(script, &lists, limits, host, |end| (end.result, end.spent));
    (format!("{seen}{spent} {result:?}"), spent)
}

#[test]
fn scripts_do_the_same_and_are_stopped_at_the_same_places() {
    let function = |name, number| ("host", name, Value::Native(Native::Host(number)));
    let mut machine = Machine::new([1; 16], &[function("note", 0), function("fail", 1)]);
    let (mut prng, mut sum) = (Prng::new(1), SipHasher13::new());
    for _ in 0..3000 {
        let script = Script::parse(program(&mut prng).as_bytes(), "s").expect("a script");
        let (seen, spent) = trace(&mut machine, &script, LIMITS);
        sum.write(seen.as_bytes());
        for cut in 0..12 {
            let mut limits = LIMITS;
            match cut % 3 {
                0 => limits.units = prng.range(spent / 2, spent),
                1 => limits.bytes = prng.range(3500, 7000) as usize,
                _ => limits.levels = prng.range(10, 70) as u32,
            }
            sum.write(trace(&mut machine, &script, limits).0.as_bytes());
        }
    }
    assert_eq!(sum.finish(), 0x947f_1fda_ecc4_ed93);
}
