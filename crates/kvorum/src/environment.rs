//! Warnings for environment variables that look like settings, but are not.
//!
//! A misspelt flag is an error, but a misspelt variable would be ignored silently. It gets only a warning,
//! since other programs may set variables that begin with `KVORUM_`.

use clap::Command;
use kvorum_server::control::health::START_COMMANDS;

/// Returns a warning for each `KVORUM_` variable that no command reads. Values are left out: one may be a
/// password.
pub(crate) fn warnings(binary: &Command) -> Vec<String> {
    let warning = |name: &str, value: &str| {
        let is_unknown = name.starts_with("KVORUM_")
            && !is_read_by(binary, name)
            && name != START_COMMANDS
            && !is_for_tests(name)
            && !is_service_link(name, value);
        is_unknown.then(|| {
            format!(
                "the variable {name:?} is not a setting and is ignored: --help lists the variables"
            )
        })
    };
    std::env::vars_os()
        .filter_map(|(name, value)| warning(&name.to_string_lossy(), &value.to_string_lossy()))
        .collect()
}

/// Returns true if `mr run` started this process as a local worker, and so has already printed the warnings.
pub(crate) fn is_local_worker() -> bool {
    let words = std::env::args_os().skip(1).take(3);
    words.eq(["mr", "worker", "--job"])
}

fn is_read_by(command: &Command, name: &str) -> bool {
    let mut variables = command.get_arguments().filter_map(clap::Arg::get_env);
    variables.any(|variable| variable == name)
        || command
            .get_subcommands()
            .any(|below| is_read_by(below, name))
}

fn is_for_tests(name: &str) -> bool {
    name.starts_with("KVORUM_TEST_")
}

/// Returns true if Kubernetes has set this variable, for a service whose name begins with `kvorum`.
fn is_service_link(name: &str, value: &str) -> bool {
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || (name.contains("_PORT") && (name.contains("_TCP") || value.starts_with("tcp://")))
}
