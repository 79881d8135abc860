//! Rewrites a command line for the shell, so that a failure in any stage of a pipeline is reported.
//!
//! `sh` reports only the last stage of `a | b`. The option `pipefail` does not help: not every `sh` has it,
//! and it takes SIGPIPE and a `grep` without a match for failures. So each stage that writes to a pipe is
//! wrapped to report its status on standard error, after [`FAILED`]. Conditions are left alone.

use crate::streaming::shell::{Pipeline, Stage, pipelines};

/// The prefix of the line by which a pipeline stage reports its failure. [`Verdict::receive`] parses it.
pub(super) const FAILED: &str = "kvorum-stage-failed:";
/// The programs whose status 1 says that nothing matched.
const GREPS: [&str; 8] = [
    "grep", "egrep", "fgrep", "zgrep", "bzgrep", "xzgrep", "zstdgrep", "rg",
];
/// The programs, besides `GREPS`, whose exit status 1 means "false" and is no failure.
const TESTS: [&str; 6] = ["[", "test", "diff", "cmp", "expr", "read"];
/// Text on standard error that reveals a broken pipe. Python, xargs and others print it and exit with an
/// ordinary status, instead of dying of SIGPIPE.
const BROKEN_PIPE: [&str; 4] = ["broken pipe", "epipe", "sigpipe", "signal 13"];

/// Returns the command line with its pipeline stages wrapped to report their failures.
pub(super) fn watched(line: &str) -> String {
    let mut watcher = Watcher {
        insertions: Vec::new(),
        reads_status: line.contains("$?"),
    };
    watcher.list(&pipelines(line), Around::default());
    if watcher.insertions.is_empty() {
        return line.to_owned();
    }
    watcher.insertions.sort_by_key(|(at, _)| *at);
    // Define the shell functions by which pipeline stages report failures. They write to descriptor 7, since
    // the command line may redirect standard error. Status 141 (SIGPIPE) is no failure, and a `test` that is
    // merely false is given that status too. The lone `echo` checks whether the next stage has closed the
    // pipe. If it has not, the task fails, so the extra empty line reaches no result.
    let mut text = format!(
        "exec 7>&2; kvorum_say() {{ echo {FAILED}$1 $2 >&7; }}; \
         kvorum_stage() {{ case $1:$2 in 0:*|141:*|1:test) ;; 123:greps) kvorum_say $1 $2;; \
         *) kvorum_say $1 $3; (echo) 2>/dev/null || kvorum_say $1 unread;; esac; }}; \
         kvorum_no() {{ [ $1 = 1 ] || return $1; return $2; }}; "
    );
    let mut from = 0;
    for (at, insertion) in watcher.insertions {
        text.extend([&line[from..at], &insertion]);
        from = at;
    }
    text + &line[from..]
}

/// Describes the shell group, such as `( ... )`, around a pipeline: how the group's exit status is used.
#[derive(Clone, Copy, Default)]
struct Around {
    /// True if the enclosing shell group writes to a pipe. Its exit status is then checked like any stage's.
    reported: bool,
    /// True if `&&` or `||` follows the enclosing shell group, such as `( ... )`.
    tested: bool,
    /// True if `|| true` follows the enclosing shell group.
    excused: bool,
}

struct Watcher {
    /// The texts to insert, by offset in the line.
    insertions: Vec<(usize, String)>,
    /// True if the shell command line reads `$?`, so the inserted code must not alter any exit status.
    reads_status: bool,
}

impl Watcher {
    fn list(&mut self, pipelines: &[Pipeline<'_>], around: Around) {
        for pipeline in pipelines.iter().filter(|pipeline| !pipeline.is_condition) {
            // In `{ test && b; } | c`, status 1 from `test` is no failure, but status 1 from `b` is one.
            let marks = around.reported && !self.reads_status && ends_group_as_test(pipeline);
            if marks {
                self.insertions.push((pipeline.start, " { ".to_owned()));
            }
            let only_asks = pipeline.next[0] == "||" && is_quiet_grep(&pipeline.last);
            if !pipeline.is_negated && !only_asks {
                self.pipeline(pipeline, around);
            }
            if marks {
                self.insertions
                    .push((pipeline.last.end, " || kvorum_no $? 141; } ".to_owned()));
            }
        }
    }

    fn pipeline(&mut self, pipeline: &Pipeline<'_>, mut around: Around) {
        let last = &pipeline.last;
        around.tested |= matches!(pipeline.next[0], "&&" | "||");
        around.excused |= matches!(pipeline.next, ["||", "true" | ":"]);
        // `|| true` normally turns off the failure checks of all stages. But if a stage is a `grep`, assume
        // that the user only meant to allow "no match", and keep the checks.
        if !around.excused || pipeline.writers.iter().chain([last]).any(is_grep) {
            for stage in &pipeline.writers {
                self.writer(stage);
            }
        }
        self.list(&last.inner, around);
        if is_grep(last) && !around.tested && !self.reads_status {
            // `wrap` runs the stage in a subshell, where `exec` would not end the outer shell, so add `exit`.
            let exit = if last.is_run_by("exec") { "exit; " } else { "" };
            self.wrap(last, "kvorum_no $? 0", exit);
        }
    }

    fn writer(&mut self, stage: &Stage<'_>) {
        self.list(
            &stage.inner,
            Around {
                reported: true,
                ..Around::default()
            },
        );
        let kind = if is_grep(stage) && stage.is_run_by("xargs") {
            "greps"
        } else if is_test(stage) || (self.reads_status && may_end_in_test(stage)) {
            "test"
        } else {
            "other"
        };
        let voice = if stage.redirects_errors {
            "mute"
        } else {
            "heard"
        };
        self.wrap(stage, &format!("kvorum_stage $? {kind} {voice}"), "");
    }

    /// Wraps a pipeline stage in shell code that passes its exit status to the command `judge`. The simpler
    /// `( STAGE ) || JUDGE` would turn off a `set -e` in the stage.
    fn wrap(&mut self, stage: &Stage<'_>, judge: &str, then: &str) {
        let open =
            " { ( kvorum_e=+e; case $- in *e*) kvorum_e=-e;; esac; set +e; ( set $kvorum_e; ";
        self.insertions.push((stage.start, open.to_owned()));
        self.insertions
            .push((stage.end, format!(" ); {judge} ); {then}}} ")));
    }
}

fn is_grep(stage: &Stage<'_>) -> bool {
    GREPS.contains(&stage.program())
}

fn is_quiet_grep(stage: &Stage<'_>) -> bool {
    is_grep(stage)
        && stage
            .words
            .iter()
            .any(|word| word.starts_with('-') && word.contains('q'))
}

fn is_test(stage: &Stage<'_>) -> bool {
    is_grep(stage) || TESTS.contains(&stage.program())
}

fn ends_group_as_test(pipeline: &Pipeline<'_>) -> bool {
    pipeline.may_end_group() && (pipeline.is_negated || is_test(&pipeline.last))
}

fn may_end_in_test(group: &Stage<'_>) -> bool {
    group.inner.iter().any(|pipeline| {
        !pipeline.is_condition && (ends_group_as_test(pipeline) || may_end_in_test(&pipeline.last))
    })
}

/// The outcome of a command's pipeline stages, from their reports.
#[derive(Default)]
pub(super) struct Verdict {
    /// The status of the first stage that has failed for certain.
    failed: Option<i32>,
    /// The exit statuses of pipeline stages that may have died of a broken pipe. That is harmless only if the
    /// next stage turns out to have closed its input. Otherwise it is a failure: EPIPE can also come from a
    /// socket.
    suspect_statuses: Vec<i32>,
}

impl Verdict {
    /// Records a pipeline stage's failure message, `STATUS KEYWORD`. `said` is the tail of standard error.
    pub(super) fn receive(&mut self, report: &str, said: &[u8]) {
        let (status, word) = report.split_once(' ').unwrap_or((report, ""));
        let status = status.parse().unwrap_or(1);
        let said = String::from_utf8_lossy(said).to_lowercase();
        let may_be_pipe = word == "mute" || BROKEN_PIPE.iter().any(|text| said.contains(text));
        match word {
            "unread" => {
                if let Some(at) = self
                    .suspect_statuses
                    .iter()
                    .position(|suspect| *suspect == status)
                {
                    self.suspect_statuses.remove(at);
                }
            }
            // xargs exits with 123 both if `grep` finds nothing and if it fails, so check the error text.
            "greps" if !said.lines().any(is_error_of_grep) => {}
            _ if may_be_pipe && !matches!(status, 126 | 127) => self.suspect_statuses.push(status),
            _ => self.failed = self.failed.or(Some(status)),
        }
    }

    pub(super) fn is_certain(&self) -> bool {
        self.failed.is_some()
    }

    /// Returns the status of a stage that has failed, once the command has ended.
    pub(super) fn failure(&self) -> Option<i32> {
        self.failed.or(self.suspect_statuses.first().copied())
    }
}

fn is_error_of_grep(line: &str) -> bool {
    line.split_once(": ").is_some_and(|(program, text)| {
        GREPS.iter().any(|grep| program.ends_with(grep)) && !text.starts_with("warning")
    })
}
