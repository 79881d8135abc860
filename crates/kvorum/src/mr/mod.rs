//! `kvorum mr`: MapReduce jobs over files. The commands are those of `kvorum-mapreduce`, which a program with
//! apps of its own has too; here they stand under `mr`.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;

use kvorum_mapreduce::{Jobs, Result, command};
use kvorum_server::config::Settings;
use kvorum_server::control::http::jobs::ReadJobs;

pub(crate) use kvorum_mapreduce::command::Options;

/// Runs a `kvorum mr` command. Worker processes are started as `kvorum mr ...` too.
pub(crate) fn run(options: Options) -> Result<ExitCode> {
    command::run(options, Vec::new(), &["mr"])
}

/// Creates the callback with which a node's web pages read MapReduce jobs. It acts as a client of that node.
pub(crate) fn pages(settings: &Settings) -> Arc<ReadJobs> {
    let mut address = settings.listen;
    match address {
        SocketAddr::V4(listen) if listen.ip().is_unspecified() => {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        SocketAddr::V6(listen) if listen.ip().is_unspecified() => {
            address.set_ip(Ipv6Addr::LOCALHOST.into());
        }
        _ => {}
    }
    // With TLS, connect to the advertised name, since that is the one in the certificate.
    let address = match settings.tls.is_on() {
        true => settings.advertised.client.clone(),
        false => address.to_string(),
    };
    let jobs = Jobs::new(address);
    Arc::new(move |job| jobs.read(job))
}
