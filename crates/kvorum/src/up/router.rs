//! The router of `kvorum up`: one more process, in front of the nodes.

use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus};
use std::time::Instant;

use kvorum_secret::Secret;
use kvorum_server::control::client::get;
use kvorum_server::disk::replace_file;
use kvorum_server::router::http::RouterReport;

use super::Options;
use super::commands::process_of;
use crate::directory::newest_secrets;

pub(super) struct RouterProcess {
    port: u16,
    /// The nodes' client addresses, separated by commas.
    cluster: String,
    /// A private file that gives the router the cluster's secret. A command line is visible to all users.
    secret_file: PathBuf,
    flags: Vec<String>,
    child: Option<Child>,
    pub(super) restart_at: Option<Instant>,
}

impl RouterProcess {
    /// Prepares a router's process, without starting it.
    pub(super) fn new(port: u16, nodes: &[u16], dir: &Path, flags: Vec<String>) -> Self {
        let secret_file = dir.join("router.secret");
        let addresses: Vec<String> = nodes
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        Self {
            port,
            cluster: addresses.join(","),
            secret_file: std::path::absolute(&secret_file).unwrap_or(secret_file),
            flags,
            child: None,
            restart_at: None,
        }
    }

    /// Copies the newest cluster secret to the router's file. It compares all nodes' `dirs`, since any one
    /// node may have missed a rotation.
    pub(super) fn copy_secret<'a>(
        &self,
        dirs: impl DoubleEndedIterator<Item = &'a Path>,
    ) -> Result<(), String> {
        let secret = newest_secrets(dirs)?.current;
        if Secret::read(&self.secret_file).as_ref() == Ok(&secret) {
            return Ok(());
        }
        replace_file(&self.secret_file, secret.to_hex().as_bytes())
            .map_err(|error| format!("cannot write {}: {error}", self.secret_file.display()))
    }

    pub(super) fn start(&mut self, program: &Path, options: &Options) -> Result<(), String> {
        let child = process_of(program, options, "router.log")?
            .args(self.arguments())
            .arg("--stop-with-stdin")
            .spawn()
            .map_err(|error| format!("cannot start the router: {error}"))?;
        println!(
            "router  pid {}  clients 127.0.0.1:{}  http :{}",
            child.id(),
            self.port,
            self.port + 1
        );
        self.child = Some(child);
        self.restart_at = None;
        Ok(())
    }

    pub(super) fn http(&self) -> String {
        format!("127.0.0.1:{}", self.port + 1)
    }

    /// Returns the arguments with which a user could start the router by hand.
    pub(super) fn arguments(&self) -> Vec<String> {
        let own = [
            "router".to_owned(),
            "--listen".to_owned(),
            format!("127.0.0.1:{}", self.port),
            "--cluster".to_owned(),
            self.cluster.clone(),
            "--secret-file".to_owned(),
            self.secret_file.display().to_string(),
        ];
        [&own[..], &self.flags].concat()
    }

    /// Checks that our own router process answers, and can forward requests to nodes.
    pub(super) fn ready(&self) -> Result<(), String> {
        let report: RouterReport = get(&self.http(), "/api/v1/status")?;
        if self.child.as_ref().map(Child::id) != Some(report.pid) {
            return Err("another process answers on its port".to_owned());
        }
        report.reason.map_or(Ok(()), Err)
    }

    /// Returns the exit status if the process has ended. Later calls return `None`.
    pub(super) fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        self.child = None;
        Some(status)
    }

    pub(super) fn is_running(&mut self) -> bool {
        self.ended();
        self.child.is_some()
    }

    /// Closes the router's standard input, which acts as a SIGTERM.
    pub(super) fn request_stop(&mut self) {
        if let Some(child) = &mut self.child {
            drop(child.stdin.take());
        }
    }

    pub(super) fn kill(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
        }
    }
}
