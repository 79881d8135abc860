//! What `import`, `export`, `backup` and `restore` share: finding the cluster, and showing progress.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use kvorum_client::ports::client_address;
use kvorum_client::printable;
use kvorum_server::control::discovery::survey::{Survey, connector};
use kvorum_transfer::Connector;
use kvorum_transfer::progress::{self, Event};

use crate::login::LoginFlags;

/// The interval of progress updates in a terminal, which overwrites the line. `LINE_PAUSE` applies elsewhere.
const LIVE_PAUSE: Duration = Duration::from_millis(200);
const LINE_PAUSE: Duration = Duration::from_secs(5);

pub(super) fn connector_of(named: &[String], flags: &LoginFlags) -> Connector {
    flags.use_for_http();
    connector(named, flags.login())
}

/// Returns the `named` addresses, which came from `flag`. If there are none, returns those of the nodes.
pub(super) fn addresses(
    cluster: &[String],
    named: &[String],
    flag: &str,
) -> Result<Vec<String>, String> {
    if !named.is_empty() {
        return named
            .iter()
            .map(|address| Ok(client_address(address)?))
            .collect();
    }
    let survey = Survey::take(cluster);
    survey
        .entrances()
        .map_err(|error| format!("{error}. Or name a router or a node with {flag}"))?;
    Ok(survey
        .running()
        .map(|node| node.addresses.client.clone())
        .collect())
}

/// Shows the progress of all further work on standard error.
pub(super) fn show_progress() {
    match std::io::stderr().is_terminal() {
        true => progress::observe(LIVE_PAUSE, show),
        false => progress::observe(LINE_PAUSE, show),
    }
}

pub(super) fn show(event: Event<'_>) {
    let text = match (event, std::io::stderr().is_terminal()) {
        (Event::Advanced(line), true) => format!("\r{}\x1b[K", printable(line)),
        (Event::Notice(line), true) => format!("\r{}\x1b[K\n", printable(line)),
        (Event::Ended, true) => "\r\x1b[K".to_owned(),
        (Event::Advanced(line) | Event::Notice(line), false) => printable(line) + "\n",
        (Event::Ended, false) => return,
    };
    // A closed standard error is no reason to stop.
    let _ = std::io::stderr().write_all(text.as_bytes());
}
