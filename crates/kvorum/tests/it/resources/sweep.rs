//! Small requests with huge results, at processes whose memory the kernel limits. Each must succeed, or be
//! refused with nothing written. `sweep.txt` has the requests.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use kvorum_kv::Keys;
use kvorum_kv::command::table;
use kvorum_kv::spec::Group;
use kvorum_resp::ArgsBuf;

use super::control_groups::ControlGroups;
use super::full::three_nodes;
use crate::operations::node_states::{ALL_WELL, wait_for_status};
use crate::requests::routers::Router;
use crate::support::nodes::Node;
use crate::support::process::{TIMEOUT, TempDir, wait_for};
use crate::support::resp::request;

const TEXT_BYTES: usize = 100_000;

/// A MULTI has at most so many copies of the text. More would be a large request.
const QUEUED_TEXTS_MAX: usize = 300;

/// The key that a MULTI or a script writes before its other commands.
const MARK: &str = "{a}mark";

/// Runs the commands in ARGV, each behind its number of arguments. ARGV[1] says how often, and ARGV[2]
/// whether to write the mark. ARGV[3] is replaced by the repetition's number.
const REPEATS: &str = "if ARGV[2] == 'true' then redis.call('SET', KEYS[1], 1) end
    local replies = {}
    for number = 1, ARGV[1] do
        local at = 4
        while ARGV[at] do
            local command = {unpack(ARGV, at + 1, at + ARGV[at])}
            for place, word in ipairs(command) do
                if #word < 70000 and word:find(ARGV[3], 1, true) then
                    command[place] = word:gsub(ARGV[3], number)
                end
            end
            replies[#replies + 1] = redis.pcall(unpack(command))
            at = at + 1 + ARGV[at]
        end
    end
    return replies";

const LIBRARY: &str = "#!lua name=sweep
    redis.register_function{function_name = 'repeated', flags = {'no-writes'}, callback = function(keys, args)
        local value, all = redis.call('GET', keys[1]), {}
        for at = 1, args[1] do all[at] = value end
        return all
    end}
    --TEXT";

const DATA: &str = r#"FLUSHALL ; MSET v1 TEXT {a}v TEXT {b}v TEXT {c}v TEXT LONG 1 small abc
    ; RPUSH ones [ 1 ] ; RPUSH l TEXT ; RPUSH {a}l TEXT ; SADD s TEXT ; SADD {a}s TEXT ; SADD few a
    ; PFADD {a}p x ; BF.ADD filter x
    ; GEOADD z 0 0 TEXT ; GEOADD {a}z 0 0 TEXT ; HSET h1 f TEXT TEXT 1 t x
    ; XADD x 1-1 f TEXT ; XGROUP CREATE x g 0 ; XREADGROUP GROUP g LONG STREAMS x >
    ; JSON.SET j $ {"a":"TEXT","LONG":1,"b":[1]} ; JSON.SET numbers $ [] ; JSON.ARRAPPEND numbers $ [ 1 ]"#;

const INDEX: &str = "FT.CREATE i PREFIX 1 h1 SCHEMA t TAG";

/// The keys that a refused request must leave alone.
const WATCH: &str = "WATCH v1 l s z h1 x j numbers o w {a}w {a}0 {a}1 0 1";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Form {
    Alone,
    Multi { writes: bool },
    Script { writes: bool },
}

fn lines() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("sweep.txt").lines();
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn is_count(word: &str) -> bool {
    word.trim_start_matches('-').trim_end_matches('0') == "N"
}

/// Whether one run of a line has a huge result already.
fn repeats_itself(line: &str) -> bool {
    (line.split(' ')).any(|word| is_count(word) || ["[", "ones", "numbers"].contains(&word))
}

fn fill_in(word: &str, count: usize, number: &str) -> String {
    match word {
        _ if is_count(word) => word.replace('N', &count.to_string()),
        "@f" => word.to_owned(),
        _ => {
            let mut filled = word.replace('@', number).replace("\\s", " ");
            for (name, letter, len) in [("LONG", "k", 60_000), ("TEXT", "t", TEXT_BYTES)] {
                if word.contains(name) {
                    filled = filled.replace(name, &letter.repeat(len));
                }
            }
            filled
        }
    }
}

/// The commands of a line. `number` stands for each `@` outside of brackets.
fn commands_of(line: &str, count: usize, number: &str) -> Vec<Vec<String>> {
    let (mut commands, mut args) = (vec![Vec::new()], line.split_whitespace());
    while let Some(arg) = args.next() {
        let command = commands.last_mut().unwrap();
        match arg {
            ";" => commands.push(Vec::new()),
            "[" => {
                let group = Vec::from_iter(args.by_ref().take_while(|arg| *arg != "]"));
                for at in 0..count {
                    command.extend(group.iter().map(|arg| fill_in(arg, count, &at.to_string())));
                }
            }
            _ => command.push(fill_in(arg, count, number)),
        }
    }
    commands
}

/// A reply without its values.
#[derive(Debug)]
struct Summary {
    first_line: String,
    bytes: usize,
}

/// A client that keeps no reply in memory.
struct Drain(BufReader<TcpStream>);

impl Drain {
    fn connect(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Self(BufReader::with_capacity(1 << 20, stream))
    }

    fn reply(&mut self) -> io::Result<Summary> {
        let (mut first_line, mut bytes, mut missing) = (None, 0, 1);
        let mut line = String::new();
        while missing > 0 {
            line.clear();
            if self.0.read_line(&mut line)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            first_line.get_or_insert_with(|| line.trim_end().to_owned());
            match (&line[..1], line[1..].trim_end().parse::<u64>()) {
                ("*", Ok(count)) => missing += count,
                ("$", Ok(len)) => {
                    bytes += io::copy(&mut (&mut self.0).take(len + 2), &mut io::sink())? as usize;
                }
                _ => {}
            }
            missing -= 1;
        }
        let first_line = first_line.unwrap();
        Ok(Summary { first_line, bytes })
    }

    /// Sends commands, and returns their replies.
    fn run(&mut self, commands: &[Vec<String>]) -> io::Result<Vec<Summary>> {
        let mut replies = Vec::new();
        for chunk in commands.chunks(200) {
            let encode =
                |args: &Vec<String>| request(&Vec::from_iter(args.iter().map(|arg| &**arg)));
            (self.0.get_mut()).write_all(&Vec::from_iter(chunk.iter().map(encode)).concat())?;
            for _ in chunk {
                replies.push(self.reply()?);
            }
        }
        Ok(replies)
    }

    /// The last reply to the commands of a line.
    fn say(&mut self, line: &str) -> Summary {
        let replies = self.run(&commands_of(line, 0, ""));
        replies.unwrap().pop().unwrap()
    }

    /// Sends a line in one form. Returns the reply to its first command, or to the MULTI or the script.
    fn send(&mut self, line: &str, count: usize, form: Form) -> io::Result<Summary> {
        let mut times = if repeats_itself(line) { 1 } else { count };
        match form {
            Form::Alone => Ok(self.run(&commands_of(line, count, "0"))?.remove(0)),
            Form::Multi { writes } => {
                if line.contains("TEXT") || line.contains("LONG") {
                    times = times.min(QUEUED_TEXTS_MAX);
                }
                let mut all = commands_of(&format!("MULTI ; SET {MARK} 1"), 0, "");
                all.truncate(1 + usize::from(writes));
                all.extend((0..times).flat_map(|at| commands_of(line, count, &at.to_string())));
                all.push(vec!["EXEC".to_owned()]);
                Ok(self.run(&all)?.pop().unwrap())
            }
            Form::Script { writes } => {
                let (times, writes) = (times.to_string(), writes.to_string());
                let mut args =
                    Vec::from(["EVAL", REPEATS, "1", MARK, &times, &writes, "~"].map(String::from));
                for command in commands_of(line, count, "~") {
                    args.push(command.len().to_string());
                    args.extend(command);
                }
                Ok(self.run(&[args])?.remove(0))
            }
        }
    }
}

/// The sharded cluster, each process of it in a control group.
pub(super) struct Limited {
    pub(super) router: Router,
    pub(super) nodes: Vec<Node>,
    _groups: [ControlGroups; 2],
    _dirs: [TempDir; 2],
}

impl Limited {
    pub(super) fn start(node_mib: u64, router_mib: u64) -> Self {
        let dirs = [TempDir::new(), TempDir::new()];
        let groups = [ControlGroups::new(), ControlGroups::new()];
        let nodes = three_nodes(&dirs[0], &groups[0].program(&dirs[0], node_mib), "3");
        wait_for_status(&nodes[0].http(), &[ALL_WELL]);
        let binary = groups[1].program(&dirs[1], router_mib);
        let secret = ["--secret-file", &nodes[0].secret_file()];
        let router = Router::start_binary(binary.as_ref(), &dirs[1], &nodes, &secret);
        let mut client = Drain::connect(router.port);
        let load = ["FUNCTION", "LOAD", &fill_in(LIBRARY, 0, "")].map(String::from);
        assert_eq!(client.run(&[load.into()]).unwrap()[0].first_line, "$5");
        Self {
            router,
            nodes,
            _groups: groups,
            _dirs: dirs,
        }
    }

    fn ports(&self) -> [u16; 2] {
        [self.nodes[0].redis_port(), self.router.port]
    }

    fn elections(&self) -> u64 {
        let of = |node: &Node| node.status().unwrap().status.unwrap().counters["elections"];
        self.nodes.iter().map(of).sum()
    }

    pub(super) fn assert_alive(&mut self, case: &str) {
        for node in &mut self.nodes {
            assert_eq!(node.ended(), None, "{case}\n{}", node.said());
        }
        assert!(
            self.router.report().is_some(),
            "{case}: the router has ended"
        );
    }

    /// Sends a line on fresh data, and checks that it has happened whole or not at all. `Ok` has the bytes of
    /// the values in the reply, and `Err` the refusal.
    fn attempt(
        &mut self,
        port: u16,
        line: &str,
        count: usize,
        form: Form,
    ) -> Result<usize, String> {
        let case = format!("{line} with N = {count}, {form:?}, at port {port}");
        let (mut client, mut watcher) = (Drain::connect(port), Drain::connect(port));
        // The nodes may be full until they have heard of the flush.
        wait_for("fresh data", || {
            let replies = client.run(&commands_of(DATA, count, "")).unwrap();
            (!replies
                .iter()
                .any(|reply| reply.first_line.starts_with('-')))
            .then_some(())
        });
        if line.starts_with("FT.") {
            assert_eq!(client.say(INDEX).first_line, "+OK");
            let is_indexed = |reply: Summary| (reply.first_line == "*2").then_some(());
            wait_for("the index", || {
                is_indexed(client.say("FT.SEARCH i * NOCONTENT"))
            });
        }
        assert_eq!(watcher.say(WATCH).first_line, "+OK");
        let begin = Instant::now();
        let reply = client.send(line, count, form);
        println!("{case}: {:.1?}, {reply:.100?}", begin.elapsed());
        self.assert_alive(&case);
        let Summary { first_line, bytes } = reply.expect(&case);
        let is_marked = client.say(&format!("EXISTS {MARK}")).first_line == ":1";
        if !first_line.starts_with('-') {
            let writes = matches!(
                form,
                Form::Multi { writes: true } | Form::Script { writes: true }
            );
            assert_eq!(is_marked, writes, "{case}");
            return Ok(bytes);
        }
        let is_final = ["-OOM ", "-ERR ", "-EXECABORT "].map(|code| first_line.starts_with(code));
        assert!(is_final.contains(&true), "{case}: {first_line}");
        // Lua takes at most 8,000 arguments. That error is the script's own, which keeps its earlier writes.
        if !first_line.contains("too many results to unpack") && !line.contains(" ; ") {
            let is_untouched = watcher.say("MULTI ; EXEC").first_line == "*0";
            assert!(is_untouched && !is_marked, "{case}: {first_line}");
        }
        Err(first_line)
    }
}

#[test]
fn the_sweep_has_valid_requests_for_every_command_that_uses_keys() {
    let mut swept = BTreeSet::from(["watch", "evalsha", "evalsha_ro"]);
    swept.extend(["ssubscribe", "sunsubscribe"]);
    for args in lines().flat_map(|line| commands_of(line, 2, "1")) {
        let args: ArgsBuf = args.iter().collect();
        let spec = kvorum_kv::find(args.as_args()).unwrap();
        // RESTORE gets no valid payload: imports test those.
        if spec.is_write() && spec.name != "restore" {
            kvorum_kv::resolve(spec, args.as_args(), &mut Vec::new()).expect(spec.name);
        }
        swept.insert(spec.name.split('|').next().unwrap());
    }
    let missing = table::with_subcommands()
        .filter(|spec| spec.keys != Keys::None && spec.group != Group::Kvorum)
        .filter(|spec| !swept.contains(spec.name.split('|').next().unwrap()));
    let missing = Vec::from_iter(missing.map(|spec| spec.name));
    assert!(missing.is_empty(), "add {missing:?} to sweep.txt");
}

#[test]
#[ignore = "needs root, to make control groups"]
fn huge_results_are_refused_whole_and_large_ones_are_sent() {
    let mut cluster = Limited::start(512, 512);
    let [node, router] = cluster.ports();
    let (multi, script) = (Form::Multi { writes: true }, Form::Script { writes: true });
    for (port, line, form) in [
        (node, "SORT ones BY nosort GET v* STORE o", Form::Alone),
        (node, "SRANDMEMBER s -N", Form::Alone),
        (node, "GET v1", Form::Multi { writes: false }),
        (router, "HMGET h1 [ f ]", Form::Alone),
        (router, "GETEX v1 PX 9999999", multi),
        (node, "SETRANGE v1 0 TEXT", script),
        (node, "PUBLISH c TEXT", script),
    ] {
        let refusal = cluster.attempt(port, line, 5_000, form).unwrap_err();
        assert!(refusal.contains("memory"), "{line}: {refusal}");
    }
    for (port, line, form) in [
        (node, "SRANDMEMBER s -N", Form::Alone),
        (router, "GET v1", multi),
    ] {
        let bytes = cluster.attempt(port, line, 3_000, form);
        assert_eq!(bytes, Ok(3_000 * (TEXT_BYTES + 2)), "{line}");
    }
}

#[test]
#[ignore = "needs root, to make control groups"]
fn a_blocking_pop_of_most_of_the_data_loses_nothing() {
    let mut cluster = Limited::start(512, 512);
    // One of the nodes is the primary, which passes the reply on within its process.
    for port in Vec::from_iter(cluster.nodes.iter().map(Node::redis_port)) {
        let mut client = Drain::connect(port);
        for length in (10..=1_500).step_by(10) {
            let push = commands_of("RPUSH l [ TEXT ]", 10, "");
            assert_eq!(
                client.run(&push).unwrap()[0].first_line,
                format!(":{length}")
            );
        }
        let reply = client.send("BLMPOP 1 1 l LEFT COUNT N", 1_500, Form::Alone);
        cluster.assert_alive("BLMPOP");
        let Summary { first_line, bytes } = reply.unwrap();
        assert_eq!(bytes, 3 + 1_500 * (TEXT_BYTES + 2), "{first_line}");
    }
}

#[test]
#[ignore = "needs root, to make control groups"]
fn a_search_is_refused_below_its_fixed_limit_if_its_rows_do_not_fit() {
    let mut cluster = Limited::start(256, 256);
    let ([node, router], line) = (
        cluster.ports(),
        "FT.SEARCH i * RETURN N0 [ f AS @a f AS @b f AS @c x ]",
    );
    assert!(cluster.attempt(node, line, 1, Form::Alone).is_ok());
    for port in [node, router] {
        let refusal = cluster.attempt(port, line, 250, Form::Alone).unwrap_err();
        assert!(refusal.contains("memory"), "{refusal}");
    }
}

#[test]
#[ignore = "needs root, to make control groups"]
fn a_write_is_refused_if_a_small_router_cannot_hold_its_reply() {
    let mut cluster = Limited::start(2048, 256);
    let ([node, router], multi) = (cluster.ports(), Form::Multi { writes: true });
    let refusal = cluster.attempt(router, "GET v1", 3_000, multi).unwrap_err();
    assert!(refusal.contains("nothing was written"), "{refusal}");
    let read = cluster.attempt(router, "MGET [ v1 ]", 3_000, Form::Alone);
    assert!(read.unwrap_err().contains("memory"));
    assert!(cluster.attempt(node, "GET v1", 3_000, multi).is_ok());
}

/// Tries each line in each form, at a node and at the router. At one of them the MULTI also writes, and at
/// the other the script, so that each takes the way through the log and the way around it.
fn sweep_everything(mebibytes: u64, count: usize, multi_writes_at_node: bool) {
    let mut cluster = Limited::start(mebibytes, mebibytes);
    let (mut elections, mut disturbing) = (cluster.elections(), Vec::new());
    let [node, router] = cluster.ports();
    for line in lines() {
        for (port, writes) in [
            (node, multi_writes_at_node),
            (router, !multi_writes_at_node),
        ] {
            let forms = [Form::Multi { writes }, Form::Script { writes: !writes }];
            for form in forms
                .into_iter()
                .chain(repeats_itself(line).then_some(Form::Alone))
            {
                drop(cluster.attempt(port, line, count, form));
                if std::mem::replace(&mut elections, cluster.elections()) != elections {
                    println!("an election");
                    disturbing.push((line, form));
                }
            }
        }
    }
    assert!(disturbing.is_empty(), "elections after {disturbing:?}");
}

#[test]
#[ignore = "needs root, and takes long"]
fn sweep_of_all_commands_in_512_mib() {
    sweep_everything(512, 5_000, true);
}

#[test]
#[ignore = "needs root, and takes long"]
fn sweep_of_all_commands_in_2_gib() {
    sweep_everything(2048, 25_000, false);
}
