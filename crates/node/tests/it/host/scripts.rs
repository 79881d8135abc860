//! The commands of the scenario scripts in `testscripts`.

use std::fmt::Write as _;
use std::path::Path;

use kvorum_base::NodeId;
use kvorum_base::script::{Command, Runner, run_folder};
use kvorum_front as front;
use kvorum_node::{Control, Event};

use super::{Bench, GROUP};

fn node_id(text: &str) -> Result<NodeId, String> {
    text.parse()
        .map(NodeId)
        .map_err(|_| format!("{text} is no node"))
}

impl Runner for Bench {
    fn run(&mut self, command: &Command) -> Result<String, String> {
        match command.name.as_str() {
            "nodes" => self.make(command.number(0)?),
            "snapshot-after" => self.snapshot_after = command.number(0)?,
            "program" => self.binary_level = command.number(0)? as u16,
            "cache" => self.cache = command.number(0)?,
            "tick" => self.tick(command.number(0)?),
            // NAME NODE LINE ...: inline requests, all in one read. A client called `replica-` and more
            // comes to the port for replicas, one called `redis-` to the one-Redis port.
            "send" => {
                let id = node_id(command.arg(1)?)?;
                self.send(command.arg(0)?, id, &command.args[2..]);
            }
            // NAME NODE: the client is gone, or sends no more and still listens.
            name @ ("hang-up" | "end") => {
                let id = node_id(command.arg(1)?)?;
                let host = self.hosts.get_mut(&id).expect("a host");
                let conn = host.clients.get(command.arg(0)?).copied();
                let conn = conn.ok_or("no such client")?;
                let event = match name {
                    "end" => Event::Front(front::Event::Ended { conn }),
                    _ => Event::Front(front::Event::Closed { conn }),
                };
                self.event(id, event);
                self.turn(id);
            }
            // NAME NODE BYTES: SET k to a value of this length.
            "big" => {
                let id = node_id(command.arg(1)?)?;
                let value = "x".repeat(command.number(2)? as usize);
                self.send(command.arg(0)?, id, &[format!("SET k {value}")]);
                self.settle();
            }
            "settle" => self.settle(),
            "key-events" => self.enable_key_events(),
            "deliver" => {
                self.deliver_one();
            }
            "sync" => {
                self.sync(node_id(command.arg(0)?)?);
            }
            "stall" => self.stalled.push(node_id(command.arg(0)?)?),
            "behind" => {
                let id = node_id(command.arg(0)?)?;
                self.behind.insert(id, command.number(1)?);
            }
            "no-segments" => self.unready.push(node_id(command.arg(0)?)?),
            "unstall" => {
                let id = node_id(command.arg(0)?)?;
                self.stalled.retain(|stalled| *stalled != id);
            }
            "cut" => {
                let (one, other) = (node_id(command.arg(0)?)?, node_id(command.arg(1)?)?);
                self.cut.extend([(one, other), (other, one)]);
            }
            "heal" => self.cut.clear(),
            "kill" => self.stop(node_id(command.arg(0)?)?, true),
            "power-cut" => self.stop(node_id(command.arg(0)?)?, false),
            "start" => self.start(node_id(command.arg(0)?)?),
            "flip" => {
                let id = node_id(command.arg(0)?)?;
                let host = self.hosts.get_mut(&id).expect("a host");
                let file = host.disk.segments.values_mut().next().ok_or("no segment")?;
                file[command.number(1)? as usize] ^= 1;
            }
            "flip-snapshot" => {
                let id = node_id(command.arg(0)?)?;
                let host = self.hosts.get_mut(&id).expect("a host");
                let file = host
                    .disk
                    .snapshots
                    .values_mut()
                    .next()
                    .ok_or("no snapshot")?;
                let middle = file.len() / 2;
                file[middle] ^= 1;
            }
            "snapshot" => {
                let id = node_id(command.arg(0)?)?;
                self.event(id, Event::Control(Control::Snapshot { group: GROUP }));
            }
            "transfer" => {
                let (id, to) = (node_id(command.arg(0)?)?, node_id(command.arg(1)?)?);
                let control = Control::Transfer {
                    group: GROUP,
                    to: Some(to),
                };
                self.event(id, Event::Control(control));
                self.turn(id);
                self.settle();
            }
            "shutdown" => {
                let id = node_id(command.arg(0)?)?;
                self.event(id, Event::Control(Control::Shutdown));
                self.turn(id);
            }
            "files" => {
                for (id, host) in &self.hosts {
                    let segments: Vec<_> = host.disk.segments.keys().collect();
                    let snapshots: Vec<_> = host.disk.snapshots.keys().map(|(_, n)| n).collect();
                    let _ = writeln!(
                        self.trace,
                        "node {id}: segments {segments:?}, snapshots {snapshots:?}"
                    );
                }
            }
            "status" => self.status(),
            other => return Err(format!("no such command: {other}")),
        }
        Ok(std::mem::take(&mut self.trace))
    }
}

#[test]
fn scripts() {
    run_folder(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("testscripts"),
        |_| Bench::new(),
    );
}
