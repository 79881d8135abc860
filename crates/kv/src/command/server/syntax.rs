//! The arguments of commands for COMMAND DOCS, from which redis-cli makes its hints and its help.
//!
//! `syntax.txt` has one line for each command with arguments: its name, and then these in a short notation.
//!
//! | notation | argument |
//! |---|---|
//! | `NX` | a literal keyword |
//! | `member`, `count:int` | a value: a string, or else `int`, `float`, `time` or `pattern` |
//! | `key`, `source:key`, `destination:key1` | a key of the first key specification, or of that number |
//! | `EX=seconds:int` | any argument after a keyword |
//! | `*=auto-id:word` | a keyword with another name |
//! | `addr/ip:port:string` | a value that is shown under another name |
//! | `data(field value)`, `condition(NX\|XX)` | a block of arguments, and a choice of one |
//! | `[a]`, `a...`, `GET=a...+` | optional; repeated; repeated together with its keyword |

use std::collections::BTreeMap;

use kvorum_resp::Replies;

const LINES: &str = include_str!("syntax.txt");

/// One argument of a command, as COMMAND DOCS describes it.
#[derive(Default, Debug)]
pub(super) struct Argument {
    name: String,
    kind: &'static str,
    /// The text that redis-cli's hint shows, if it differs from the name.
    display: Option<&'static str>,
    key_spec: Option<u8>,
    token: Option<&'static str>,
    flags: Vec<&'static str>,
    arguments: Vec<Argument>,
}

/// Each command's syntax string by command name. It is parsed into arguments on demand.
pub(super) struct Syntax(BTreeMap<&'static str, &'static str>);

impl Syntax {
    pub(super) fn new() -> Self {
        Self(
            LINES
                .lines()
                .filter_map(|line| line.split_once(' '))
                .collect(),
        )
    }

    pub(super) fn arguments_of(&self, command: &str) -> Vec<Argument> {
        let Some(mut text) = self.0.get(command).copied() else {
            return Vec::new();
        };
        let arguments = parse_list(&mut text, ' ');
        debug_assert!(
            text.is_empty(),
            "the syntax of {command} is wrong at {text}"
        );
        arguments
    }
}

/// Consumes `sign` from the start of `text`. Returns true if it was there.
fn accept(text: &mut &'static str, sign: char) -> bool {
    text.strip_prefix(sign).map(|rest| *text = rest).is_some()
}

/// Consumes and returns the text up to the next delimiter of the notation.
fn take_word(text: &mut &'static str) -> &'static str {
    let len = text.find([' ', '|', '(', ')', ']']).unwrap_or(text.len());
    let word;
    (word, *text) = text.split_at(len);
    word
}

fn parse_list(text: &mut &'static str, separator: char) -> Vec<Argument> {
    let mut arguments = vec![Argument::parse(text)];
    while accept(text, separator) {
        arguments.push(Argument::parse(text));
    }
    arguments
}

impl Argument {
    fn parse(text: &mut &'static str) -> Self {
        let (is_optional, head) = (accept(text, '['), take_word(text));
        let mut argument = Self::of_head(head.trim_end_matches(['.', '+']));
        let mut end = head;
        if accept(text, '(') {
            (argument.kind, argument.arguments) = ("block", parse_list(text, ' '));
            if accept(text, '|') {
                argument.kind = "oneof";
                argument.arguments.extend(parse_list(text, '|'));
            }
            let is_closed = accept(text, ')');
            debug_assert!(is_closed, "a parenthesis is missing before {text}");
            end = take_word(text);
        }
        let is_closed = !is_optional || accept(text, ']');
        debug_assert!(is_closed, "a bracket is missing before {text}");
        let flags = [
            ("optional", is_optional),
            ("multiple", end.contains("...")),
            ("multiple_token", end.ends_with("...+")),
        ];
        argument.flags = flags
            .iter()
            .filter(|flag| flag.1)
            .map(|flag| flag.0)
            .collect();
        argument
    }

    /// Parses one argument of a command's syntax string, written as `KEYWORD=name:type` or a part of that.
    fn of_head(head: &'static str) -> Self {
        let (token, rest, kind) = match head.rsplit_once('=') {
            Some((token, rest)) => (Some(token), rest, "string"),
            None if head.contains(char::is_lowercase) => (None, head, "string"),
            None => (Some(head), head, "word"),
        };
        let kind = if rest == "key" { "key" } else { kind };
        let (names, kind) = rest.rsplit_once(':').unwrap_or((rest, kind));
        let (name, display) = names
            .split_once('/')
            .map_or((names, None), |(name, shown)| (name, Some(shown)));
        let (kind, number) = kind.split_at(kind.find(char::is_numeric).unwrap_or(kind.len()));
        Self {
            name: name.to_ascii_lowercase(),
            kind: match kind {
                "word" => "pure-token",
                "int" => "integer",
                "float" => "double",
                "time" => "unix-time",
                kind => kind,
            },
            display,
            key_spec: number.parse().ok().or((kind == "key").then_some(0)),
            token,
            ..Self::default()
        }
    }

    fn reply(&self, replies: &mut Replies<'_>) {
        let present = [
            self.key_spec.is_some(),
            self.token.is_some(),
            !self.flags.is_empty(),
        ];
        replies.map(3 + present.into_iter().map(usize::from).sum::<usize>());
        replies.texts(&["name", &self.name, "type", self.kind]);
        if self.arguments.is_empty() {
            replies.texts(&["display_text", self.display.unwrap_or(&self.name)]);
        }
        if let Some(number) = self.key_spec {
            replies.bulk(b"key_spec_index");
            replies.integer(number.into());
        }
        if let Some(token) = self.token {
            replies.texts(&["token", token]);
        }
        if !self.flags.is_empty() {
            replies.bulk(b"flags");
            replies.set(self.flags.len());
            self.flags.iter().for_each(|flag| replies.simple(flag));
        }
        reply_arguments(&self.arguments, replies);
    }
}

/// Writes the field `arguments` of a map, unless there are none.
pub(super) fn reply_arguments(arguments: &[Argument], replies: &mut Replies<'_>) {
    if !arguments.is_empty() {
        replies.bulk(b"arguments");
        replies.array(arguments.len());
        arguments
            .iter()
            .for_each(|argument| argument.reply(replies));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::table;

    /// Returns the fewest strings that an argument takes in a request. Also checks its type.
    fn fewest_words(argument: &Argument) -> usize {
        let inner = Vec::from_iter(argument.arguments.iter().map(fewest_words));
        let own = match argument.kind {
            "block" => inner.iter().sum(),
            // Redis marks the choices of CLIENT KILL as optional, although it needs one.
            "oneof" => inner.into_iter().min().expect("choices").max(1),
            "pure-token" => 0,
            "string" | "integer" | "double" | "unix-time" | "pattern" | "key" => 1,
            _ => panic!("an unknown type: {argument:?}"),
        };
        match argument.flags.contains(&"optional") {
            true => 0,
            false => own + usize::from(argument.token.is_some()),
        }
    }

    #[test]
    fn every_command_with_arguments_has_a_line_that_fits_its_arity() {
        let mut syntax = Syntax::new();
        assert_eq!(syntax.0.len(), LINES.lines().count(), "a line is repeated");
        let mut wrong = Vec::new();
        for spec in table::with_subcommands().filter(|spec| spec.subcommands.is_empty()) {
            let (arguments, names) = (syntax.arguments_of(spec.name), spec.name.split('|').count());
            let fewest = names + arguments.iter().map(fewest_words).sum::<usize>();
            // QUIT ignores any arguments.
            let lacks_line =
                arguments.is_empty() && spec.arity != names as i32 && spec.name != "quit";
            if lacks_line || !spec.takes(fewest) {
                wrong.push(spec.name);
            }
            syntax.0.remove(spec.name);
        }
        assert_eq!(wrong, [""; 0]);
        assert!(syntax.0.is_empty(), "no such commands: {:?}", syntax.0);
    }
}
