//! The worker processes of a job: starting, restarting and stopping them.

use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crate::error::{Error, Result};

/// The job fails after this many worker processes in a row have died before connecting.
const STILLBORN_MAX: u32 = 5;
/// How long to wait for a worker's exit status after its connection breaks.
const CORONER_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a dismissed worker may take to exit.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(500);

/// The arguments with which this binary is started as a worker.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recipe {
    /// The arguments before `worker` on the command line.
    pub(crate) prefix: Vec<String>,
    pub(crate) output: PathBuf,
}

pub(crate) struct Workers {
    recipe: Recipe,
    wanted: u32,
    children: Vec<(Child, bool)>,
    stillborn: u32,
    last_status: Option<ExitStatus>,
}

impl Workers {
    pub(crate) fn start(recipe: Recipe, wanted: u32) -> Result<Self> {
        let mut this = Self {
            recipe,
            wanted,
            children: Vec::new(),
            stillborn: 0,
            last_status: None,
        };
        this.replace_dead()?;
        Ok(this)
    }

    pub(crate) fn joined(&mut self, pid: u32) {
        self.stillborn = 0;
        if let Some((_, joined)) = self
            .children
            .iter_mut()
            .find(|(child, _)| child.id() == pid)
        {
            *joined = true;
        }
    }

    /// Starts a new worker for each one that has died.
    ///
    /// # Errors
    /// If none can be started, or they die before they join.
    pub(crate) fn replace_dead(&mut self) -> Result<()> {
        let mut at = 0;
        while at < self.children.len() {
            let (child, joined) = &mut self.children[at];
            match child.try_wait() {
                Ok(None) => at += 1,
                Ok(Some(status)) => {
                    self.stillborn += u32::from(!*joined);
                    self.last_status = Some(status);
                    self.children.swap_remove(at);
                }
                Err(error) => return Err(Error::io("wait for a worker")(error)),
            }
        }
        if self.stillborn >= STILLBORN_MAX {
            let status = self
                .last_status
                .map_or(String::new(), |status| status.to_string());
            return Err(Error::new(format!(
                "the workers exit during startup: {status}"
            )));
        }
        while self.children.len() < self.wanted as usize {
            let program = std::env::current_exe().map_err(Error::io("find this executable"))?;
            let child = Command::new(program)
                .args(&self.recipe.prefix)
                .arg("worker")
                .arg("--job")
                .arg(&self.recipe.output)
                .envs(kvorum_tls::of_process().environment())
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .spawn()
                .map_err(Error::io("start a worker"))?;
            self.children.push((child, false));
        }
        Ok(())
    }

    /// Returns why the worker process `pid` has disconnected, after a short wait for its exit status.
    pub(crate) fn cause_of_death(&mut self, pid: u32) -> String {
        let began = Instant::now();
        let ours = self
            .children
            .iter_mut()
            .find(|(child, _)| child.id() == pid);
        let Some((child, _)) = ours else {
            return "its worker left".to_owned();
        };
        while began.elapsed() < CORONER_TIMEOUT {
            if let Ok(Some(status)) = child.try_wait() {
                return format!("its worker (pid {pid}) ended: {status}");
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        format!("its worker (pid {pid}) closed the connection")
    }

    /// Waits for the workers, which were told to exit, and kills those that do not.
    pub(crate) fn dismiss(mut self) {
        let began = Instant::now();
        for (child, _) in &mut self.children {
            while began.elapsed() < GOODBYE_TIMEOUT && matches!(child.try_wait(), Ok(None)) {
                std::thread::sleep(Duration::from_millis(1));
            }
            let _ = child.kill();
            let _ = child.wait();
        }
        self.children.clear();
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        for (child, _) in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
