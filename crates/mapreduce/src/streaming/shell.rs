//! A command line as the shell is given it: with every stage of its pipelines watched.
//!
//! `sh` reports only the last stage of `a | b`. The option `pipefail` does not help: not every `sh` has it,
//! and it takes SIGPIPE and a `grep` without a match for failures. So the line is cut into stages, and each
//! is wrapped to write its status to the standard error, behind [`FAILED`]. A pipeline whose status the line
//! itself tests is left alone, and so is all that follows a here-document or a `case`.

/// Begins the report of a stage: its status follows, and ` head` if `head` reads from it.
pub(super) const FAILED: &str = "kvorum-stage-failed:";
/// Groups that are nested more deeply are not watched: each level takes room on the stack.
const DEPTH_MAX: usize = 64;
/// The programs whose status 1 says that nothing matched.
const GREPS: [&str; 8] = [
    "grep", "egrep", "fgrep", "zgrep", "bzgrep", "xzgrep", "zstdgrep", "rg",
];
const OPENERS: [&str; 6] = ["(", "{", "if", "while", "until", "for"];
const CLOSERS: [&str; 4] = [")", "}", "fi", "done"];
const OPERATORS: [&str; 8] = ["||", "&&", "|", "&", ";", "\n", "(", ")"];
const REDIRECTIONS: [&str; 7] = ["<<", ">>", ">&", "<&", ">|", ">", "<"];

/// A word with its quotes, or an operator.
#[derive(Clone, Copy)]
struct Token<'a> {
    at: usize,
    text: &'a str,
}

/// Text that is put in at an offset of the line.
type Insertion = (usize, String);

/// The line with its stages watched.
pub(super) fn watched(line: &str) -> String {
    let tokens = tokens(line);
    let mut parser = Parser {
        tokens: &tokens,
        end: 0,
        reads_status: line.contains("$?"),
    };
    let mut insertions = Vec::new();
    parser.list(0, false, &mut insertions);
    if insertions.is_empty() {
        return line.to_owned();
    }
    insertions.sort_by_key(|(at, _)| *at);
    // The line may send its standard error elsewhere. 141 is the status after SIGPIPE.
    let mut text = format!(
        "exec 7>&2; kvorum_stage() {{ case $1 in 0|141|$2) ;; *) echo {FAILED}$1 ${{3-}} >&7; esac; }}; \
         kvorum_grep() {{ [ $1 = 1 ] || return $1; }}; "
    );
    let mut from = 0;
    for (at, insertion) in insertions {
        text.extend([&line[from..at], &insertion]);
        from = at;
    }
    text + &line[from..]
}

/// The words of a line, without quotes, and without the files that it writes by `>` or `tee`.
pub(super) fn words(line: &str) -> Vec<String> {
    let (mut words, mut written) = (Vec::new(), Vec::new());
    let (mut before, mut in_tee) = ("", false);
    for Token { text, .. } in tokens(line) {
        in_tee = (in_tee || text == "tee") && !OPERATORS.contains(&text);
        let list = if in_tee || before.starts_with('>') {
            &mut written
        } else {
            &mut words
        };
        list.push(text.replace(['"', '\'', '\\'], ""));
        before = text;
    }
    words.retain(|word| !written.contains(word));
    words
}

fn tokens(line: &str) -> Vec<Token<'_>> {
    let (mut tokens, mut at) = (Vec::new(), 0);
    while at < line.len() {
        let rest = &line[at..];
        at += match rest.as_bytes() {
            [b' ' | b'\t', ..] => 1,
            [b'\\', b'\n', ..] => 2,
            [b'#', ..] => rest.find('\n').unwrap_or(rest.len()),
            bytes => {
                let operator = OPERATORS
                    .iter()
                    .chain(&REDIRECTIONS)
                    .find(|text| rest.starts_with(**text));
                let len = operator.map_or_else(|| word_len(bytes), |text| text.len());
                tokens.push(Token {
                    at,
                    text: &rest[..len],
                });
                len
            }
        };
    }
    tokens
}

/// The length of the word at the front, with all quotes and substitutions in it.
fn word_len(text: &[u8]) -> usize {
    let (mut closers, mut at) = (Vec::new(), 0);
    while let Some(&byte) = text.get(at) {
        match (closers.last().copied(), byte, text.get(at + 1)) {
            (Some(closer), ..) if closer == byte => drop(closers.pop()),
            (Some(b'\''), ..) => {}
            (_, b'\\', _) => at += 1,
            (_, b'$', Some(opener @ (b'(' | b'{'))) => {
                closers.push(if *opener == b'(' { b')' } else { b'}' });
                at += 1;
            }
            (Some(b'"'), b'\'', _) => {}
            (_, b'\'' | b'"' | b'`', _) => closers.push(byte),
            (Some(b')'), b'(', _) => closers.push(b')'),
            (None, ..) if b" \t\n|&;()<>".contains(&byte) => break,
            _ => {}
        }
        at += 1;
    }
    at.min(text.len())
}

/// One command of a pipeline.
struct Stage<'a> {
    start: usize,
    end: usize,
    /// Without its folder; empty for a group.
    program: &'a str,
    /// For the pipelines inside a group.
    inner: Vec<Insertion>,
}

/// Its methods return `None` at syntax that they do not know.
struct Parser<'a> {
    tokens: &'a [Token<'a>],
    /// Where the last token that was taken ends.
    end: usize,
    reads_status: bool,
}

impl<'a> Parser<'a> {
    fn peek(&self) -> &'a str {
        self.tokens.first().map_or("", |token| token.text)
    }

    fn take(&mut self) -> Option<&'a str> {
        let token = self.tokens.split_off_first()?;
        self.end = token.at + token.text.len();
        Some(token.text)
    }

    /// Pipelines up to the end of their group. `tested` says that they begin as a condition.
    fn list(&mut self, depth: usize, mut tested: bool, into: &mut Vec<Insertion>) -> Option<()> {
        loop {
            match self.peek() {
                next if next.is_empty() || CLOSERS.contains(&next) => return Some(()),
                "then" | "do" | "else" | "elif" => tested = self.take()? == "elif",
                ";" | "\n" | "&" | "&&" | "||" => drop(self.take()),
                next => {
                    if next == "!" {
                        self.take();
                    }
                    let insertions = self.pipeline(depth)?;
                    if !tested && next != "!" && self.peek() != "||" {
                        into.extend(insertions);
                    }
                }
            }
        }
    }

    fn pipeline(&mut self, depth: usize) -> Option<Vec<Insertion>> {
        let mut stages = vec![self.stage(depth)?];
        while self.peek() == "|" {
            self.take();
            while self.peek() == "\n" {
                self.take();
            }
            stages.push(self.stage(depth)?);
        }
        let head = stages.iter().rposition(|stage| stage.program == "head");
        let (last, mut insertions) = (stages.len() - 1, Vec::new());
        for (index, stage) in stages.into_iter().enumerate() {
            let is_grep = GREPS.contains(&stage.program);
            let judge = if index < last {
                let reader = if head > Some(index) { "head" } else { "" };
                format!("kvorum_stage $? {} {reader}", u8::from(is_grep))
            } else if self.peek() == "&&" {
                continue;
            } else if is_grep && !self.reads_status {
                "kvorum_grep $?".to_owned()
            } else {
                insertions.extend(stage.inner);
                continue;
            };
            // Not `( STAGE ) || JUDGE`: that would switch off a `set -e` inside the stage.
            let open =
                " ( kvorum_e=+e; case $- in *e*) kvorum_e=-e;; esac; set +e; ( set $kvorum_e; ";
            insertions.push((stage.start, open.to_owned()));
            insertions.extend(stage.inner);
            insertions.push((stage.end, format!(" ); {judge} ) ")));
        }
        Some(insertions)
    }

    fn stage(&mut self, depth: usize) -> Option<Stage<'a>> {
        let Token {
            at: start,
            text: first,
        } = *self.tokens.first()?;
        let (mut program, mut inner) = (None, Vec::new());
        if depth > DEPTH_MAX || ["case", "[[", "function", "select"].contains(&first) {
            return None;
        }
        if OPENERS.contains(&first) {
            self.take();
            self.list(depth + 1, !matches!(first, "(" | "{"), &mut inner)?;
            self.take()?;
            program = Some("");
        }
        let is_group = program.is_some();
        loop {
            let word = self.peek();
            if word == "<<" {
                return None;
            } else if word == "(" {
                // A function is defined. Its callers may test its status, so its body stays as it is.
                self.take();
                self.take().filter(|next| *next == ")")?;
                self.stage(depth + 1)?;
                program = Some("");
                break;
            } else if word.is_empty()
                || OPERATORS.contains(&word)
                || (is_group && CLOSERS.contains(&word))
            {
                break;
            } else if REDIRECTIONS.contains(&word) {
                self.take();
            } else if !word.contains('=') && !["env", "exec", "command", "nice"].contains(&word) {
                program = program.or(word.rsplit('/').next());
            }
            self.take()?;
        }
        (self.end > start).then_some(Stage {
            start,
            end: self.end,
            program: program.unwrap_or_default(),
            inner,
        })
    }
}
