//! The syntax of a command line: its words, and its pipelines up to a here-document or a `case`.

use std::collections::VecDeque;

/// Shell groups that are nested more deeply are not checked for failures, since each level takes stack space.
const DEPTH_MAX: usize = 64;
/// Programs that run the program which their arguments name.
const RUNNERS: [&str; 10] = [
    "env", "exec", "command", "nice", "ionice", "nohup", "time", "timeout", "stdbuf", "xargs",
];
const OPENERS: [&str; 6] = ["(", "{", "if", "while", "until", "for"];
const CLOSERS: [&str; 4] = [")", "}", "fi", "done"];
const OPERATORS: [&str; 8] = ["||", "&&", "|", "&", ";", "\n", "(", ")"];
const REDIRECTIONS: [&str; 7] = ["<<", ">>", ">&", "<&", ">|", ">", "<"];

/// A token of a shell command line: a word, including its quotes, or an operator.
#[derive(Clone, Copy)]
struct Token<'a> {
    at: usize,
    text: &'a str,
}

/// Parses a shell command line into pipelines. Stops at the first syntax that the parser does not know.
pub(super) fn pipelines(line: &str) -> Vec<Pipeline<'_>> {
    let mut parser = Parser {
        tokens: tokens(line).into(),
        end: 0,
    };
    let mut pipelines = Vec::new();
    parser.list(0, false, &mut pipelines);
    pipelines
}

/// Returns a command line's words, unquoted. Omits output files, those after `>`, `-o` or `tee`.
pub(super) fn words(line: &str) -> Vec<String> {
    let (mut words, mut written) = (Vec::new(), Vec::new());
    let (mut before, mut in_tee) = ("", false);
    for Token { text, .. } in tokens(line) {
        in_tee = (in_tee || text == "tee") && !OPERATORS.contains(&text);
        let list = if in_tee || before.starts_with('>') || matches!(before, "-o" | "--output") {
            &mut written
        } else {
            &mut words
        };
        list.push(unquoted(text));
        before = text;
    }
    words.retain(|word| !written.contains(word));
    words
}

fn unquoted(word: &str) -> String {
    word.replace(['"', '\'', '\\'], "")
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

/// Returns the length of the word at the front, with all quotes and substitutions in it.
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

pub(super) struct Pipeline<'a> {
    pub(super) start: usize,
    pub(super) writers: Vec<Stage<'a>>,
    pub(super) last: Stage<'a>,
    /// True if the pipeline is the condition of an `if`, a `while` or the like.
    pub(super) is_condition: bool,
    pub(super) is_negated: bool,
    /// The next two tokens after the pipeline, skipping `;` and line ends.
    pub(super) next: [&'a str; 2],
}

impl Pipeline<'_> {
    /// Returns true if the pipeline's exit status may become that of the compound command around it.
    pub(super) fn may_end_group(&self) -> bool {
        CLOSERS.contains(&self.next[0]) || matches!(self.next[0], "&&" | "else" | "elif")
    }
}

/// One command of a pipeline.
#[derive(Default)]
pub(super) struct Stage<'a> {
    pub(super) start: usize,
    pub(super) end: usize,
    /// The command's words without quotes and redirections. Empty for a compound command like `( ... )`.
    pub(super) words: Vec<String>,
    pub(super) redirects_errors: bool,
    /// The pipelines inside this stage, if it is a compound command such as `{ ...; }`.
    pub(super) inner: Vec<Pipeline<'a>>,
}

impl Stage<'_> {
    /// Returns the words that may name a program, with directories stripped. Skips assignments, options,
    /// numbers and signal names.
    fn names(&self) -> impl Iterator<Item = &str> {
        self.words
            .iter()
            .filter(|word| {
                !word.contains('=')
                    && !word.starts_with(|first: char| first == '-' || first.is_ascii_digit())
            })
            .filter(|word| {
                word.contains(|letter: char| letter.is_lowercase() || "[/$".contains(letter))
            })
            .filter_map(|word| word.rsplit('/').next())
    }

    /// Returns the program that does the work: `grep` in `timeout 5 grep`. Empty for a group.
    pub(super) fn program(&self) -> &str {
        self.names()
            .find(|name| !RUNNERS.contains(name))
            .unwrap_or_default()
    }

    pub(super) fn is_run_by(&self, runner: &str) -> bool {
        self.names()
            .take_while(|name| RUNNERS.contains(name))
            .any(|name| name == runner)
    }
}

/// A parser of shell syntax. Its methods return `None` at syntax that they do not know.
struct Parser<'a> {
    tokens: VecDeque<Token<'a>>,
    end: usize,
}

impl<'a> Parser<'a> {
    fn peek(&self) -> &'a str {
        self.tokens.front().map_or("", |token| token.text)
    }

    fn take(&mut self) -> Option<&'a str> {
        let token = self.tokens.pop_front()?;
        self.end = token.at + token.text.len();
        Some(token.text)
    }

    /// Parses pipelines up to the end of their compound command. `tested` is true within the condition of an
    /// `if` or a loop.
    fn list(&mut self, depth: usize, mut tested: bool, into: &mut Vec<Pipeline<'a>>) -> Option<()> {
        loop {
            match self.peek() {
                next if next.is_empty() || CLOSERS.contains(&next) => return Some(()),
                "then" | "do" | "else" | "elif" => tested = self.take()? == "elif",
                ";" | "\n" | "&" | "&&" | "||" => drop(self.take()),
                _ => into.push(self.pipeline(depth, tested)?),
            }
        }
    }

    fn pipeline(&mut self, depth: usize, is_condition: bool) -> Option<Pipeline<'a>> {
        let (start, is_negated) = (self.tokens.front()?.at, self.peek() == "!");
        if is_negated {
            self.take();
        }
        let (mut writers, mut last) = (Vec::new(), self.stage(depth)?);
        while self.peek() == "|" {
            self.take();
            while self.peek() == "\n" {
                self.take();
            }
            writers.push(std::mem::replace(&mut last, self.stage(depth)?));
        }
        let mut rest = self
            .tokens
            .iter()
            .map(|token| token.text)
            .filter(|text| !matches!(*text, ";" | "\n"));
        let next = std::array::from_fn(|_| rest.next().unwrap_or_default());
        Some(Pipeline {
            start,
            writers,
            last,
            is_condition,
            is_negated,
            next,
        })
    }

    fn stage(&mut self, depth: usize) -> Option<Stage<'a>> {
        let Token {
            at: start,
            text: first,
        } = *self.tokens.front()?;
        let mut stage = Stage::default();
        if depth > DEPTH_MAX || ["case", "[[", "function", "select"].contains(&first) {
            return None;
        }
        let is_group = OPENERS.contains(&first);
        if is_group {
            self.take();
            self.list(depth + 1, !matches!(first, "(" | "{"), &mut stage.inner)?;
            self.take()?;
        }
        loop {
            let word = self.peek();
            if word == "<<" {
                return None;
            } else if word == "(" {
                // This defines a shell function. Leave its body unchanged, since its callers may test its
                // status.
                self.take();
                self.take().filter(|next| *next == ")")?;
                self.stage(depth + 1)?;
                stage.words.clear();
                break;
            } else if word.is_empty()
                || OPERATORS.contains(&word)
                || (is_group && CLOSERS.contains(&word))
            {
                break;
            } else if REDIRECTIONS.contains(&word) {
                let is_joined = self.tokens.front()?.at == self.end;
                stage.redirects_errors |= stage
                    .words
                    .pop_if(|word| is_joined && word == "2")
                    .is_some();
                self.take();
            } else {
                stage.words.push(unquoted(word));
            }
            self.take()?;
        }
        (self.end > start).then_some(Stage {
            start,
            end: self.end,
            ..stage
        })
    }
}
