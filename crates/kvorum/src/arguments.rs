//! Parses the command line so that no help or error text shows a password.
//!
//! clap prints the values of environment variables in `--help`, and quotes each argument or variable that it
//! cannot parse. After a slip, any of them may hold a password.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command, Parser};
use kvorum_server::config::{NO_CREDENTIALS, has_credentials};

/// The exit code for a wrong command line, as clap has it.
const USAGE: i32 = 2;

/// Returns the parsed command line, or exits with the help or an error.
pub(crate) fn parse<T: Parser>() -> T {
    let mut command = without_values(T::command());
    let matches = command.try_get_matches_from_mut(std::env::args_os());
    let matches = matches.unwrap_or_else(|error| exit(&error));
    if let Some(flag) = address_with_credentials(&command, &matches) {
        eprintln!("error: --{flag} {NO_CREDENTIALS}");
        std::process::exit(USAGE);
    }
    T::from_arg_matches(&matches).unwrap_or_else(|error| exit(&error))
}

fn without_values(command: Command) -> Command {
    command
        .mut_args(|flag| flag.hide_env_values(true))
        .mut_subcommands(without_values)
}

/// Returns the name of a flag that takes addresses, if one of them includes a password.
fn address_with_credentials<'a>(command: &'a Command, matches: &ArgMatches) -> Option<&'a str> {
    let wrong = command.get_arguments().find(|flag| {
        let mut names = flag.get_value_names().into_iter().flatten();
        let values = || {
            matches
                .get_raw(flag.get_id().as_str())
                .into_iter()
                .flatten()
        };
        names.any(|name| name.contains("HOST") || name.contains("ADDR"))
            && values().any(|value| has_credentials(&value.to_string_lossy()))
    });
    wrong.and_then(clap::Arg::get_long).or_else(|| {
        let (name, matches) = matches.subcommand()?;
        address_with_credentials(command.find_subcommand(name)?, matches)
    })
}

fn exit(error: &clap::Error) -> ! {
    let quoted = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        _ => ContextKind::InvalidValue,
    };
    match error.get(quoted) {
        Some(ContextValue::String(value)) if may_be_secret(value) => {
            eprint!("{}", hide(value, &error.to_string()));
            std::process::exit(USAGE)
        }
        _ => error.exit(),
    }
}

/// Replaces `value` where it is a whole word of `text`. A short value also occurs inside ordinary words.
fn hide(value: &str, text: &str) -> String {
    let text = text.replace(&format!("'{value}'"), "'...'");
    text.replace(&format!(" {value}'"), " ...'")
        .replace(&format!(" {value} "), " ... ")
}

/// Returns true if an argument looks like a URL, a login or a key, or if it may be a part of a password that
/// the shell has split or that begins with a dash.
fn may_be_secret(value: &str) -> bool {
    let mut after_colons = value.split(':').skip(1);
    let has_login = after_colons.any(|part| !part.chars().all(|letter| letter.is_ascii_digit()));
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let mut words = words.skip_while(|word| !(word.starts_with("--") && word.contains("password")));
    let first = words
        .next()
        .filter(|flag| !flag.contains('='))
        .and_then(|_| words.next());
    let mut password = first
        .into_iter()
        .chain(words.take_while(|word| !word.starts_with('-')));
    !value.is_empty()
        && (has_login
            || value.contains(['@', '?', '\n'])
            || value.contains('=') && !value.starts_with("--")
            || password.any(|word| word.starts_with(value)))
}
