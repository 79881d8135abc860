//! Functions that are executables, by the contract of Hadoop streaming, so that the same scripts run there.
//!
//! A command reads lines from its standard input and writes lines to its standard output; in both, the first
//! tab separates key and value. A map gets the input's lines (key TAB value if the format has keys); a reduce
//! gets the pairs of its partition, sorted by key, one line for each value, and writes the output. The
//! environment describes the task (`mapreduce_task_partition` and so on) and the job's parameters. On
//! standard error, `reporter:counter:GROUP,COUNTER,AMOUNT` counts and `reporter:status:TEXT` is a status;
//! anything else goes into the log, and is shown if the command fails.
//!
//! Three threads serve the three pipes. The task never blocks on a full input pipe while there is output to
//! read: otherwise a command that writes much before it reads on would deadlock.

mod group;
mod pipes;
pub(crate) mod scripts;
pub(crate) mod search;
mod shell;
mod watch;

use std::ffi::OsString;
use std::io::{self, PipeWriter, Write};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use self::group::Group;
use self::pipes::{END, Errors, forward_lines, listen};
use crate::coordinator::{AttemptId, Phase};
use crate::error::{Error, Result};
use crate::function::{Emit, Map, Record, Reduce, Values};
use crate::input::format::Format;
use crate::input::split::Split;
use crate::job::Job;
use crate::worker::pulse::Pulse;

const BLOCK_BYTES: usize = 64 << 10;
/// The number of blocks that are buffered for a shell command's standard input, and again for its output.
const BLOCKS: usize = 4;
/// The interval at which a shell command without output is checked for having exited or been cancelled.
const POLL: Duration = Duration::from_millis(20);
/// The environment variables that name a map task's input file (under two Hadoop names) and its byte range.
const FILE_VARIABLES: [&str; 4] = [
    "mapreduce_map_input_file",
    "map_input_file",
    "mapreduce_map_input_start",
    "mapreduce_map_input_length",
];

type Environment = Vec<(String, OsString)>;

/// Returns the environment variables that describe a task, under the names that Hadoop gives them.
fn environment(job: &Job, attempt: AttemptId, split: Option<&Split>) -> Environment {
    let is_map = attempt.task.phase == Phase::Map;
    let letter = if is_map { 'm' } else { 'r' };
    let task = format!("task_{letter}_{:06}", attempt.task.index);
    let reduces = if job.partitioner.is_per_map() {
        0
    } else {
        job.partitioner.count()
    };
    let of_task = [
        ("mapreduce_task_attempt_id", format!("attempt_{attempt}")),
        ("mapreduce_task_id", task),
        ("mapreduce_task_partition", attempt.task.index.to_string()),
        ("mapreduce_task_ismap", is_map.to_string()),
        ("mapreduce_job_maps", job.maps.to_string()),
        ("mapreduce_job_reduces", reduces.to_string()),
    ];
    let mut environment: Environment = of_task
        .map(|(name, value)| (name.into(), value.into()))
        .into();
    // Set the file variables only for a split of one file: with several, any one name would be wrong.
    if let Some([chunk]) = split.map(|split| &split.0[..]) {
        let file = chunk.full_path().into_os_string();
        let [start, len] =
            [chunk.start, chunk.end - chunk.start].map(|bytes| bytes.to_string().into());
        environment.extend(FILE_VARIABLES.map(str::to_owned).into_iter().zip([
            file.clone(),
            file,
            start,
            len,
        ]));
    }
    let clean = |name: &str| name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
    environment.extend(
        job.params
            .iter()
            .map(|(name, value)| (clean(name), value.into())),
    );
    environment
}

#[derive(Clone, Default)]
pub(crate) struct Launch {
    command: String,
    environment: Environment,
    /// Whether a map's records have keys.
    keyed: bool,
    /// True if the command's input is one whole file, byte for byte: no key or line end is added.
    pub(crate) exact: bool,
    /// True if all workers are on this machine, so a retry elsewhere would not find a missing program.
    local: bool,
    /// Whether the standard error goes into the log.
    logged: bool,
    deadline: Option<Instant>,
    pulse: Arc<Pulse>,
}

impl Launch {
    /// Prepares a command for an attempt. `split` is the input, if the task is a map.
    pub(crate) fn new(
        command: &str,
        job: &Job,
        attempt: AttemptId,
        split: Option<&Split>,
        pulse: &Arc<Pulse>,
    ) -> Self {
        let is_one_file = split.is_some_and(|split| split.0.len() == 1 && !split.reads_keys());
        Self {
            command: command.to_owned(),
            environment: environment(job, attempt, split),
            keyed: matches!(job.format, Format::Kv | Format::Json),
            exact: job.format == Format::Whole && is_one_file,
            local: job.output.as_os_str().is_empty(),
            logged: true,
            deadline: None,
            pulse: Arc::clone(pulse),
        }
    }

    /// Appends a record to the standard input of a map command.
    pub(crate) fn put(&self, record: &Record<'_>, input: &mut Vec<u8>) {
        if self.exact {
            input.extend_from_slice(record.value);
        } else {
            put_line(self.keyed.then_some(record.key), record.value, input);
        }
    }

    /// Fails if the task attempt that runs this shell command was cancelled, or the deadline has passed.
    fn beat(&self) -> Result<()> {
        if self
            .deadline
            .is_some_and(|deadline| Instant::now() > deadline)
        {
            return Err(Error::Abandoned);
        }
        self.pulse.beat()
    }

    /// Checks a finished command's exit status and pipeline stages, and returns its failure, if any.
    fn judge(&self, status: ExitStatus, errors: &Errors) -> Result<()> {
        let (how, code) = match errors.stages.failure() {
            Some(code) => (
                format!(
                    "a stage of its pipeline ended with exit status: {code} (if that is no failure, \
                     write `{{ STAGE || true; }}`)"
                ),
                Some(code),
            ),
            None if status.success() => return Ok(()),
            None => (status.to_string(), status.code()),
        };
        let mut text = format!("{:?}: {how}", self.command);
        if !errors.tail.is_empty() {
            text.extend([
                "; it said:\n",
                String::from_utf8_lossy(&errors.tail).trim_end(),
            ]);
        }
        Err(match code {
            // With these statuses the shell cannot find or run a program, so no input record is the cause.
            Some(126 | 127) if self.local => Error::Lasting(text),
            Some(126 | 127) => Error::new(text),
            _ => Error::Command(text),
        })
    }
}

pub(crate) fn put_line(key: Option<&[u8]>, value: &[u8], input: &mut Vec<u8>) {
    if let Some(key) = key {
        input.extend_from_slice(key);
        input.push(b'\t');
    }
    input.extend_from_slice(value);
    input.push(b'\n');
}

pub(crate) struct Child {
    launch: Launch,
    process: std::process::Child,
    /// Kills the shell's child processes when it is dropped.
    _group: Group,
    /// The channel to the thread that writes standard input; `None` once the input is closed.
    input: Option<SyncSender<Vec<u8>>>,
    block: Vec<u8>,
    output: Receiver<Vec<u8>>,
    forwarder: Option<JoinHandle<io::Result<()>>>,
    listener: Option<JoinHandle<io::Result<Errors>>>,
    stderr: PipeWriter,
}

impl Child {
    pub(crate) fn start(launch: &Launch) -> Result<Self> {
        Self::spawn(launch).map_err(Error::io(format!("start {:?}", launch.command)))
    }

    fn spawn(launch: &Launch) -> io::Result<Self> {
        let (group, (errors, stderr)) = (Group::open()?, io::pipe()?);
        let mut command = Command::new("sh");
        for name in FILE_VARIABLES {
            command.env_remove(name);
        }
        command
            .arg("-c")
            .arg(watch::watched(&launch.command))
            .envs(launch.environment.clone())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(stderr.try_clone()?);
        let mut process = group.spawn(command)?;
        let (input, blocks) = sync_channel::<Vec<u8>>(BLOCKS);
        let (lines, output) = sync_channel(BLOCKS);
        if let Some(mut stdin) = process.stdin.take() {
            // A command may stop reading early; only its exit status says whether that is an error.
            std::thread::spawn(move || blocks.iter().try_for_each(|block| stdin.write_all(&block)));
        }
        let forwarder = process.stdout.take().map(|stdout| {
            let pulse = Arc::clone(&launch.pulse);
            std::thread::spawn(move || forward_lines(stdout, &lines, &pulse))
        });
        let (pulse, logged) = (Arc::clone(&launch.pulse), launch.logged);
        let listener = Some(std::thread::spawn(move || listen(errors, &pulse, logged)));
        Ok(Self {
            launch: launch.clone(),
            process,
            _group: group,
            input: Some(input),
            block: Vec::new(),
            output,
            forwarder,
            listener,
            stderr,
        })
    }

    fn maybe_hand_over(&mut self, out: &mut Emit<'_>) -> Result<()> {
        if self.block.len() >= BLOCK_BYTES {
            self.hand_over(out)
        } else {
            Ok(())
        }
    }

    /// Passes the input block to the writer thread, and emits the command's output meanwhile.
    fn hand_over(&mut self, out: &mut Emit<'_>) -> Result<()> {
        let mut block = std::mem::take(&mut self.block);
        while let Ok(lines) = self.output.try_recv() {
            emit_lines(&lines, out)?;
        }
        while let Some(input) = &self.input {
            match input.try_send(block) {
                Ok(()) => break,
                Err(TrySendError::Disconnected(_)) => {
                    self.input = None;
                    break;
                }
                Err(TrySendError::Full(back)) => {
                    block = back;
                    self.launch.beat()?;
                    match self.output.recv_timeout(POLL) {
                        Ok(lines) => emit_lines(&lines, out)?,
                        Err(RecvTimeoutError::Timeout) => {}
                        // The command has closed its output, and may still be reading.
                        Err(RecvTimeoutError::Disconnected) => {
                            std::thread::sleep(Duration::from_millis(1));
                        }
                    }
                }
            }
        }
        Ok(())
    }

    fn end(&mut self, out: &mut Emit<'_>) -> Result<()> {
        self.hand_over(out)?;
        self.input = None;
        loop {
            self.launch.beat()?;
            match self.output.recv_timeout(POLL) {
                Ok(lines) => emit_lines(&lines, out)?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        let failed = |pipe: &str| Error::io(format!("read the standard {pipe} of a command"));
        join(&mut self.forwarder).map_err(failed("output"))?;
        let status = self.wait()?;
        let errors = self.last_words().map_err(failed("error"))?;
        self.launch.judge(status, &errors)?;
        out.counters.merge(&errors.counters);
        Ok(())
    }

    /// Waits until the standard error of a command that has ended is read.
    fn last_words(&mut self) -> io::Result<Errors> {
        if self.listener.is_some() {
            // Ignore a failure: it means that the thread reading standard error has ended; `join` says why.
            let _ = self.stderr.write_all(END.as_bytes());
        }
        join(&mut self.listener)
    }

    /// Waits for the exit of a command that has closed its output, unless the attempt is abandoned.
    fn wait(&mut self) -> Result<ExitStatus> {
        let mut pause = Duration::from_micros(100);
        loop {
            let status = self.process.try_wait();
            let what = || Error::io(format!("wait for {:?}", self.launch.command));
            if let Some(status) = status.map_err(what())? {
                return Ok(status);
            }
            self.launch.beat()?;
            std::thread::sleep(pause);
            pause = (pause * 2).min(POLL);
        }
    }
}

impl Map for Child {
    fn map(&mut self, record: &Record<'_>, out: &mut Emit<'_>) -> Result<()> {
        self.launch.put(record, &mut self.block);
        self.maybe_hand_over(out)
    }

    fn finish(&mut self, out: &mut Emit<'_>) -> Result<()> {
        self.end(out)
    }
}

impl Reduce for Child {
    fn reduce(&mut self, key: &[u8], values: &mut Values<'_>, out: &mut Emit<'_>) -> Result<()> {
        while let Some(value) = values.next()? {
            put_line(Some(key), value, &mut self.block);
            self.maybe_hand_over(out)?;
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut Emit<'_>) -> Result<()> {
        self.end(out)
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // An abandoned attempt must not leave its process running.
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = self.last_words();
    }
}

fn join<T>(thread: &mut Option<JoinHandle<io::Result<T>>>) -> io::Result<T> {
    let result = thread.take().and_then(|thread| thread.join().ok());
    result.unwrap_or_else(|| Err(io::Error::other("the pipe was not read to its end")))
}

/// A combiner that is a shell command. It runs as a new process for each sorted part of a partition.
pub(crate) struct Combiner {
    launch: Launch,
    child: Option<Child>,
}

impl Combiner {
    pub(crate) fn new(launch: Launch) -> Self {
        Self {
            launch,
            child: None,
        }
    }
}

impl Reduce for Combiner {
    fn reduce(&mut self, key: &[u8], values: &mut Values<'_>, out: &mut Emit<'_>) -> Result<()> {
        if self.child.is_none() {
            self.child = Some(Child::start(&self.launch)?);
        }
        self.child
            .as_mut()
            .map_or(Ok(()), |child| child.reduce(key, values, out))
    }

    fn finish(&mut self, out: &mut Emit<'_>) -> Result<()> {
        self.child.take().map_or(Ok(()), |mut child| child.end(out))
    }
}

fn emit_lines(lines: &[u8], out: &mut Emit<'_>) -> Result<()> {
    let lines = lines.strip_suffix(b"\n").unwrap_or(lines);
    lines
        .split(|byte| *byte == b'\n')
        .try_for_each(|line| out.line(line))
        // Do not let `--skip-bad` skip this: the faulty output may stem from a record other than the current
        // one.
        .map_err(|error| match error {
            Error::BadRecord(reason) => {
                Error::Lasting(format!("the output of a command: {reason}"))
            }
            other => other,
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counters::Counters;
    use crate::function::Sink;

    #[derive(Default)]
    struct Lines(Vec<Vec<u8>>);

    impl Sink for Lines {
        fn pair(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
            self.0.push([key, b"=", value].concat());
            Ok(())
        }
    }

    fn run(command: &str, records: usize) -> (Result<()>, Vec<Vec<u8>>, Counters) {
        run_with(command, records, &Arc::default())
    }

    fn run_with(
        command: &str,
        records: usize,
        pulse: &Arc<Pulse>,
    ) -> (Result<()>, Vec<Vec<u8>>, Counters) {
        let child = Child::start(&Launch {
            command: command.to_owned(),
            pulse: Arc::clone(pulse),
            ..Launch::default()
        });
        let mut child = child.expect("a shell");
        let (mut lines, mut counters) = (Lines::default(), Counters::new());
        let mut out = Emit {
            sink: &mut lines,
            counters: &mut counters,
        };
        let value = vec![b'x'; 999];
        let result = (0..records)
            .try_for_each(|_| {
                child.map(
                    &Record {
                        source: "",
                        offset: 0,
                        key: b"",
                        value: &value,
                    },
                    &mut out,
                )
            })
            .and_then(|()| Map::finish(&mut child, &mut out));
        (result, lines.0, counters)
    }

    #[test]
    fn much_goes_through_in_both_directions() {
        // 8 MB each way: far more than pipes and channels hold.
        let (result, lines, _) = run("cat", 8000);
        result.expect("success");
        assert_eq!(lines.len(), 8000);
        assert!(lines.iter().all(|line| line.len() == 1000));
    }

    /// A cancelled command is killed even if it does not read, does not end, or only seems to have ended.
    #[test]
    fn a_command_that_nobody_waits_for_is_ended() {
        let pulse: Arc<Pulse> = Arc::default();
        pulse.abandon();
        for (command, records) in [
            ("exec sleep 1000", 8000),
            ("exec sleep 1000", 0),
            ("exec >&-; exec sleep 1000", 0),
        ] {
            let (result, ..) = run_with(command, records, &pulse);
            assert!(matches!(result, Err(Error::Abandoned)), "{command}");
        }
    }

    #[test]
    fn counters_statuses_and_failures() {
        let (result, _, counters) = run(
            "cat >/dev/null; echo reporter:counter:words,bad,3 >&2; echo reporter:status:x >&2; \
             echo reporter:counter:words,bad,4 >&2",
            2,
        );
        result.expect("success");
        assert_eq!(counters.get("words.bad"), 7);
        let (result, ..) = run("cat >/dev/null; echo it hurts >&2; exit 3", 2);
        let error = result.expect_err("a failure").to_string();
        assert!(
            error.contains("it hurts") && error.contains("exit status: 3"),
            "{error}"
        );
    }

    #[test]
    fn a_failure_in_any_stage_is_one_of_the_command() {
        for command in [
            "false | cat",
            "cat|sh -c 'exit 3'|cat",
            "(cat; exit 1) | cat",
            "exit 4 | cat",
            "cat | grep '[' | cat",
            "grep '['",
            "false | grep x",
            "exec 2>/dev/null; false | cat; true",
            "if true; then false |\n cat; fi",
            "{ printf x >&2; false | cat; } | cat",
            "(set -e; false; true) | cat",
            "sh -c 'kill -9 $$' | cat",
            "f() { return 2; }; f | cat # |",
            "false | head -n 1",
            "set -eu; false | cat && true",
            "false | grep a || true",
            "(false | grep a) || true",
            "false | sort || exit 1",
            "(false | sort) && true",
            "(test a && false) | cat",
            "while read k; do [ $k ] && exit 1; done | cat",
            "(set -e; test -f /none; cat) | cat",
            "(echo Broken pipe >&2; exit 1) | sed 1q",
            "false 2>/dev/null | cat",
            "echo /none | xargs grep a | cat",
            "timeout 60 false grep | cat",
            "diff - /none | cat",
            "exec grep '['; true",
            "cat |",
            "| cat",
            "echo 'a | b",
        ] {
            assert!(
                matches!(run(command, 2).0, Err(Error::Command(_))),
                "{command}"
            );
        }
    }

    #[test]
    fn watched_commands_mean_what_they_say() {
        for (command, expected) in [
            ("yes | head -n 1", "y="),
            ("grep none", ""),
            ("set -eu; cat | LC_ALL=C grep none | cat", ""),
            ("cat | grep -c none 2>&1", "0="),
            ("(cat | grep none)", ""),
            ("(trap '' PIPE; LC_ALL=C yes) | head -n 1", "y="),
            ("grep none || echo no", "no="),
            ("grep none && echo yes; echo end", "end="),
            ("grep none; echo $?", "1="),
            ("false | cat || true", ""),
            ("! grep none", ""),
            (
                "if cat | grep -q none; then echo a; else echo b; fi | cat",
                "b=",
            ),
            ("has() { grep none; }; has || echo no", "no="),
            (
                "echo 'a|b' \"c|$(echo \")\" | cat)\" \\|\\é | cat",
                "a|b c|) |é=",
            ),
            ("case a in a|b) echo c;; esac | cat", "c="),
            ("cat <<E | cat\na | b\nE", "a | b="),
            ("for n in 1 done; do echo $n | cat; done | cat", "1=done="),
            ("echo $((1|2)) | { { cat; } }", "3="),
            ("sleep 1000 >/dev/null & echo a | cat", "a="),
        ] {
            let (result, lines, _) = run(command, 2);
            result.expect(command);
            assert_eq!(
                String::from_utf8_lossy(&lines.concat()),
                expected,
                "{command}"
            );
        }
    }

    #[test]
    fn neither_the_answer_no_nor_a_reader_that_leaves_is_a_failure() {
        for command in [
            "while read k v; do [ $k = a ] && echo $v; done | sort",
            "while read k; do echo $k | grep -q a && echo $k; done | sort",
            "while read k; do ! true && echo $k; done | sort",
            "while read k; do false; [ $? = 0 ] && echo $k; done | sort",
            "(grep zz && echo x) | cat",
            "( (grep zz) && echo x) | cat",
            "if true; then test -f /none; else cat; fi | cat",
            "(cat | grep zz) && echo x; true",
            "false | grep -q a || true",
            "{ false || true; } | grep a || true",
            "(trap '' PIPE; LC_ALL=C yes) | sed -n 1q",
            "(trap '' PIPE; yes) 2>/dev/null | cat | grep -q y",
            "yes | LC_ALL=C xargs -n100 echo | awk '{ exit }' | cat",
            "timeout -s KILL 60 grep zz | stdbuf -oL grep zz | cat",
            "\\grep zz | \"grep\" zz | 2>/dev/null grep zz | cat",
            "diff - /dev/null | grep '^>'",
            "cmp -s - /dev/null | cat",
            "echo /dev/null | xargs -I {} grep zz {} | cat",
            "exec grep a; echo no",
        ] {
            let (result, lines, _) = run(command, 2);
            result.expect(command);
            assert!(lines.is_empty(), "{command}");
        }
    }

    #[test]
    fn a_command_may_stop_reading() {
        let (result, lines, _) = run("head -n 1", 8000);
        result.expect("success");
        assert_eq!(lines.len(), 1);
    }
}
