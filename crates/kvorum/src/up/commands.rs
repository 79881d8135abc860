//! The commands with which `kvorum up` starts its processes, and with which a user starts them again.

use std::path::Path;
use std::process::{Command, Stdio};

use kvorum_server::disk::private_file;

use super::Options;

/// The password reaches a process in this variable, since other users can see its flags.
const PASSWORD: &str = "KVORUM_PASSWORD";

/// Builds a child process whose output goes to a log file. The child does not inherit the TLS environment
/// variables, which may be meant for client tools: only `--tls` configures its TLS.
pub(super) fn process_of(program: &Path, options: &Options, log: &str) -> Result<Command, String> {
    let log_path = options.dir.join(log);
    let log = private_file().append(true).open(&log_path);
    let log = log.map_err(|error| format!("cannot write {}: {error}", log_path.display()))?;
    let log_too = log.try_clone().map_err(|error| error.to_string())?;
    let mut command = Command::new(program);
    command.stdin(Stdio::piped()).stdout(log).stderr(log_too);
    for name in kvorum_tls::settings::VARIABLES {
        command.env_remove(name);
    }
    match &options.password {
        Some(password) => command.env(PASSWORD, password),
        None => command.env_remove(PASSWORD),
    };
    Ok(command)
}

/// Formats a command for pasting into a shell. It has no password, but makes the shell demand the variable.
pub(super) fn command_line(program: &Path, options: &Options, arguments: Vec<String>) -> String {
    let demand = || format!("{PASSWORD}=\"${{{PASSWORD}:?set it to the password}}\"");
    let words = std::iter::once(program.display().to_string()).chain(arguments);
    let words = words.map(|word| quoted(&word));
    Vec::from_iter(
        options
            .password
            .is_some()
            .then(demand)
            .into_iter()
            .chain(words),
    )
    .join(" ")
}

/// Quotes an argument for a shell, if needed.
pub(super) fn quoted(word: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:=,+@%".contains(&byte);
    if !word.is_empty() && word.bytes().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_where_a_shell_would_split_them() {
        assert_eq!(quoted("/a/b-1"), "/a/b-1");
        assert_eq!(quoted("/a b"), "'/a b'");
        assert_eq!(quoted("it's"), "'it'\\''s'");
        assert_eq!(quoted(""), "''");
    }
}
