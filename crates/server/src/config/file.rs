//! Reads a node's configuration file. No error quotes a line or a value, since a slip can put the password
//! anywhere.

use std::path::Path;

use clap::{Args, Command};
use kvorum_secret::files::check_private;

use super::NodeOptions;

/// The beginnings of serde's messages that quote a value before they say what was expected.
const QUOTING: [&str; 3] = ["invalid type", "invalid value", "unknown variant"];

pub(super) fn read(path: &Path) -> Result<NodeOptions, String> {
    let text = std::fs::read_to_string(path)
        .map_err(|error| format!("cannot read the configuration {}: {error}", path.display()))?;
    let options: NodeOptions = toml::from_str(&text)
        .map_err(|error| format!("in {}, {}", path.display(), describe(&error, &text)))?;
    if options
        .password
        .as_ref()
        .is_some_and(|password| !password.is_empty())
    {
        check_private(path)?;
    }
    Ok(options)
}

/// Returns the number of the wrong line, its setting if that is a known one, and the reason.
fn describe(error: &toml::de::Error, text: &str) -> String {
    let before = text.bytes().take(error.span().map_or(0, |span| span.start));
    let index = before.filter(|byte| *byte == b'\n').count();
    let line = text.lines().nth(index).unwrap_or_default();
    let name = line.split(['=', ':', ' ']).find(|word| !word.is_empty());
    let flags = NodeOptions::augment_args(Command::new("node"));
    let mut known = flags.get_arguments().filter_map(clap::Arg::get_long);
    let setting = known.find(|flag| Some(*flag) == name);
    let message = error.message();
    let reason = match message.rsplit_once(", expected ") {
        _ if setting == Some("password") => {
            "write it once, in single quotes: password = '...'".to_owned()
        }
        Some((_, expected)) if QUOTING.iter().any(|start| message.starts_with(start)) => {
            format!("expected {expected}")
        }
        _ => message.to_owned(),
    };
    let setting = setting.map_or(String::new(), |name| format!(" ({name})"));
    format!("line {}{setting}: {reason}", index + 1)
}
