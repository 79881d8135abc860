//! `kvorum ctl changes`: its flags.

use std::io::{BufWriter, ErrorKind, stdout};
use std::path::PathBuf;

use clap::Args;
use kvorum_transfer::Error;
use kvorum_transfer::journal::feed::{self, Since};

#[derive(Args)]
pub(super) struct Options {
    /// Backup folder with a journal, on this machine or as s3://BUCKET/FOLDER
    #[arg(long, value_name = "FOLDER|URL")]
    from: PathBuf,
    /// Read the journal of this cluster, if the folder has several; `backup list` names them
    #[arg(long, value_name = "ID")]
    of_cluster: Option<String>,
    /// Print only changes of keys that match this SCAN pattern
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// Begin at this time, or after the output line that has this position [default: the oldest change]
    #[arg(long, value_name = "TIME|POSITION")]
    since: Option<Since>,
    /// Keep running, and print new changes as they arrive
    #[arg(long)]
    follow: bool,
}

pub(super) fn run(options: Options) -> Result<(), String> {
    let options = feed::Options {
        from: options.from,
        cluster: options.of_cluster,
        pattern: options.pattern,
        since: options.since,
        follows: options.follow,
    };
    match feed::print(&options, &mut BufWriter::new(stdout().lock())) {
        Err(Error::Write(_, error)) if error.kind() == ErrorKind::BrokenPipe => {
            std::process::exit(crate::BROKEN_PIPE)
        }
        printed => Ok(printed?),
    }
}
