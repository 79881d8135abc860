//! Every command of the table allocates only what its counted work and memory explain.
//!
//! The requests are lines of the test scripts, so every command has some. Their keys are replaced by large
//! values that are wide, deep or long-named, and a seed makes some of their numbers and paths extreme. An
//! allocator counts the bytes, which is why this test is a program of its own.

use std::alloc::{GlobalAlloc, Layout, System};
use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use kvorum_base::{Prng, UnixMillis};
use kvorum_kv::command::table;
use kvorum_kv::spec::Group;
use kvorum_kv::{Keyspace, LEVEL_MAX, Pace, Run, Spec, Terms, apply, find, keys_of, read, resolve};
use kvorum_resp::{ArgsBuf, Replies};

struct Counting {
    live: AtomicUsize,
    peak: AtomicUsize,
    total: AtomicUsize,
}

#[global_allocator]
static MEMORY: Counting = Counting {
    live: AtomicUsize::new(0),
    peak: AtomicUsize::new(0),
    total: AtomicUsize::new(0),
};

#[allow(unsafe_code, reason = "an allocator cannot be written without")]
// SAFETY: each call goes to the system's allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let live = self.live.fetch_add(layout.size(), Relaxed) + layout.size();
        self.peak.fetch_max(live, Relaxed);
        self.total.fetch_add(layout.size(), Relaxed);
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        self.live.fetch_sub(layout.size(), Relaxed);
        // SAFETY: the pointer came from `alloc` above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// The peak may be so many times the bytes of the request, its values, its reply and its growth. A vector
/// that doubles has three times its bytes for a moment, and an element that is stored in ten bytes takes more
/// as one of its items.
const PEAK_FACTOR: usize = 12;
/// A unit of work is about a nanosecond, in which no machine fills more bytes.
const BYTES_PER_UNIT: usize = 32;
/// What any command may allocate uncounted.
const SMALL_BYTES: usize = 1 << 20;

const ELEMENTS: usize = 20_000;
const NUMBERS: &[&str] = &["0", "-1", "100000", "-100000"];
const PATHS: &[&str] = &["$..*", "$..[*]", "$..a", "$.*.*", "$..[?(@>0)]"];

/// For the commands that the scripts do not run on a key.
const MORE_SAMPLES: &str = "DIGEST k
EVAL return(redis.call('COPY',KEYS[1],KEYS[2],'REPLACE')) 2 k l
EVAL_RO return(redis.pcall('HGETALL',KEYS[1])) 1 k
EVAL_RO return(redis.pcall('JSON.GET',KEYS[1],'$..*')) 1 k";

/// The commands that make each large value. `#` stands for its key.
fn shapes(group: Group) -> Vec<Vec<String>> {
    let long = |at: usize| format!("{}{at}", "n".repeat(10_000));
    let wide_and_long = |line: &dyn Fn(usize, String) -> String| {
        vec![
            (0..ELEMENTS).map(|at| line(at, at.to_string())).collect(),
            (0..50).map(|at| line(at, long(at))).collect(),
        ]
    };
    let json = |text: String| vec![format!("JSON.SET # $ {text}")];
    let nested =
        |depth, inner: String| format!("{}{inner}{}", r#"{"a":"#.repeat(depth), "}".repeat(depth));
    let items = |item: &str, count| format!("[{}]", vec![item; count].join(","));
    let members = Vec::from_iter((0..2_000).map(|at| format!(r#""{at}":[1,"x",true]"#))).join(",");
    match group {
        Group::Hash => wide_and_long(&|_, name| format!("HSET # {name} 1")),
        Group::List => wide_and_long(&|_, name| format!("RPUSH # {name}")),
        Group::Set => wide_and_long(&|_, name| format!("SADD # {name}")),
        Group::SortedSet => wide_and_long(&|at, name| format!("ZADD # {at} {name}")),
        Group::Geo => wide_and_long(&|at, name| format!("GEOADD # 15.{at} 37.{at} {name}")),
        Group::Stream => wide_and_long(&|at, name| format!("XADD # {}-0 {name} 1", at + 1)),
        Group::Hyperloglog => wide_and_long(&|_, name| format!("PFADD # {name}")),
        Group::Bloom => vec![vec!["BF.RESERVE # 0.01 500000".to_owned()]],
        Group::String | Group::Bitmap => vec![vec!["SETRANGE # 500000 x".to_owned()]],
        Group::Json => vec![
            json(nested(6, items("1", ELEMENTS))),
            json(nested(100, items(r#"[1,"x",true]"#, 1_000))),
            json(format!(r#"{{"{}":{{{members}}}}}"#, long(0))),
        ],
        _ => [
            Group::Hash,
            Group::List,
            Group::SortedSet,
            Group::String,
            Group::Json,
        ]
        .into_iter()
        .flat_map(shapes)
        .collect(),
    }
}

/// The requests of the scripts that read or write keys, by command. Words in quotes have no spaces here.
fn samples() -> BTreeMap<&'static str, Vec<ArgsBuf>> {
    let folders = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/testscripts")).unwrap();
    let files = folders.flat_map(|folder| fs::read_dir(folder.unwrap().path()).unwrap());
    let mut texts =
        Vec::from_iter(files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()));
    texts.sort();
    texts.push(MORE_SAMPLES.to_owned());
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for line in texts.iter().flat_map(|text| text.lines()) {
        let unquoted = |word: &str| word.trim_matches('"').replace("\\\"", "\"");
        let request: ArgsBuf = line.split(' ').map(unquoted).collect();
        if let Ok(spec) = find(request.as_args())
            && is_measured(spec)
            && (spec.is_read() || resolve(spec, request.as_args(), &mut Vec::new()).is_ok())
            && keys_of(spec, request.as_args()).next().is_some()
        {
            all.entry(spec.name).or_default().push(request);
        }
    }
    all
}

/// The commands of kvorum itself carry other commands, or no keys. A front end turns EVALSHA into EVAL.
fn is_measured(spec: &Spec) -> bool {
    matches!(spec.run, Run::Write { .. } | Run::Read(_) | Run::Long(_))
        && spec.group != Group::Kvorum
        && !spec.name.starts_with("evalsha")
}

/// Runs a request as a node does, and returns the bytes of its reply.
fn run(keyspace: &mut Keyspace, request: &ArgsBuf) -> usize {
    let (args, mut reply, mut logged) = (request.as_args(), Vec::new(), Vec::new());
    let spec = find(args).unwrap();
    if spec.is_write() && resolve(spec, args, &mut logged).is_err() {
        return 0;
    }
    let terms = Terms {
        reach: None,
        pace: Some(Pace::Long),
        is_awaited: true,
    };
    // A refusal must be as frugal as a result.
    let _ = keyspace.step(terms, None, |keyspace| {
        let replies = &mut Replies::draft(&mut reply, usize::MAX);
        match spec.is_write() {
            true => apply(keyspace, &logged, replies),
            false => read(spec, args, keyspace, replies),
        }
    });
    reply.len()
}

fn say(keyspace: &mut Keyspace, line: &str) {
    run(keyspace, &line.split(' ').collect());
}

/// The request with large values at its keys, and perhaps extreme arguments. Also returns their bytes.
fn enlarge(
    keyspace: &mut Keyspace,
    sample: &ArgsBuf,
    shape: &str,
    prng: &mut Prng,
) -> (ArgsBuf, usize) {
    let (args, mut request, mut bytes) = (sample.as_args(), ArgsBuf::default(), 0);
    let keys = Vec::from_iter(keys_of(find(args).unwrap(), args));
    for (at, word) in args.iter().enumerate() {
        let is_number = std::str::from_utf8(word).is_ok_and(|word| word.parse::<i64>().is_ok());
        if keys.iter().any(|key| std::ptr::eq(*key, word)) {
            let key = format!("{{t}}{at}");
            say(keyspace, &format!("COPY {shape} {key} REPLACE"));
            bytes += keyspace.bytes_of(key.as_bytes()).expect("a value") as usize;
            request.push(key.as_bytes());
        } else if is_number && prng.chance(1, 2) {
            request.push(prng.pick(NUMBERS).unwrap().as_bytes());
        } else if matches!(word, [b'$' | b'.', ..]) && shape.contains("Json") {
            request.push(prng.pick(PATHS).unwrap().as_bytes());
        } else {
            request.push(word);
        }
    }
    (request, bytes)
}

/// Runs a request, and tells what it has allocated beyond its counts.
fn excess(keyspace: &mut Keyspace, request: &ArgsBuf, value_bytes: usize) -> Option<String> {
    keyspace.set_ceiling(Some(keyspace.logical_bytes() + 1));
    let (bytes, units) = (keyspace.logical_bytes(), keyspace.spent());
    let (live, total) = (MEMORY.live.load(Relaxed), MEMORY.total.load(Relaxed));
    MEMORY.peak.store(live, Relaxed);
    let reply_bytes = run(keyspace, request);
    let (peak, total) = (
        MEMORY.peak.load(Relaxed) - live,
        MEMORY.total.load(Relaxed) - total,
    );
    keyspace.set_ceiling(None);

    let spec = find(request.as_args()).unwrap();
    let (growth, units) = (
        keyspace.logical_bytes().saturating_sub(bytes) as usize,
        (keyspace.spent() - units) as usize,
    );
    let scratch = if spec.group == Group::Json && spec.is_write() {
        64 << 20
    } else {
        0
    };
    let sizes = request.as_args().payload_bytes() + value_bytes + reply_bytes + growth;
    let is_explained = peak <= SMALL_BYTES + PEAK_FACTOR * sizes + scratch
        && total <= SMALL_BYTES + BYTES_PER_UNIT * units + PEAK_FACTOR * reply_bytes;
    (!is_explained)
        .then(|| format!("peak {peak} and {total} in all, for {sizes} bytes and {units} units"))
}

#[test]
fn commands_allocate_only_what_they_count() {
    let seed = std::env::var("KVORUM_SEED").map_or(0, |seed| seed.parse().expect("a seed"));
    let draws = std::env::var_os("KVORUM_TEST_THOROUGH").map_or(1, |_| 8);
    let (prng, keyspace, samples) = (&mut Prng::new(seed), &mut Keyspace::new([7; 16]), samples());
    keyspace.raise_level(LEVEL_MAX);
    keyspace.advance_clock(UnixMillis(1_700_000_000_000));
    let (mut values, mut failures) = (BTreeMap::<String, Vec<String>>::new(), Vec::new());
    for spec in table::all().filter(|spec| is_measured(spec) && spec.keys != kvorum_kv::Keys::None)
    {
        let Some(samples) = samples.get(spec.name) else {
            failures.push(format!("{} has no request in the scripts", spec.name));
            continue;
        };
        let shapes = values
            .entry(format!("{:?}", spec.group))
            .or_insert_with_key(|group| {
                let shapes = shapes(spec.group)
                    .into_iter()
                    .enumerate()
                    .map(|(at, lines)| {
                        let key = format!("{{t}}{group}{at}");
                        lines
                            .iter()
                            .for_each(|line| say(keyspace, &line.replacen('#', &key, 1)));
                        key
                    });
                shapes.collect()
            });
        for shape in shapes
            .iter()
            .flat_map(|shape| std::iter::repeat_n(shape, draws))
        {
            let sample = prng.pick(samples).unwrap();
            let (request, bytes) = enlarge(keyspace, sample, shape, prng);
            let args =
                Vec::from_iter(request.as_args().iter().map(String::from_utf8_lossy)).join(" ");
            failures.extend(
                excess(keyspace, &request, bytes).map(|text| format!("{args} on {shape}: {text}")),
            );
        }
    }
    assert!(
        failures.is_empty(),
        "KVORUM_SEED={seed}:\n{}",
        failures.join("\n")
    );
}
