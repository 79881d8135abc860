//! A network of pods that touches nothing of the machine: namespaces on a bridge, with names in a hosts file.

use std::fs;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::clients::libraries::run;
use crate::support::process::{Running, TempDir};

/// Set for the copy of the test's process that runs in the namespaces.
const INSIDE: &str = "KVORUM_TEST_IN_NAMESPACES";

/// Runs the calling test once more, in namespaces of its own for users, mounts and the network, and there
/// calls `test`. It needs no root.
pub(crate) fn in_namespaces(test: impl FnOnce(&Path, Network)) {
    if std::env::var_os(INSIDE).is_some() {
        let dir = TempDir::new();
        return test(dir.path(), Network::new(dir.path()));
    }
    let thread = std::thread::current();
    let mut again = Command::new("unshare");
    again.args(["--map-root-user", "--mount", "--net"]);
    again.arg(std::env::current_exe().expect("this program"));
    again.args([
        "--ignored",
        "--exact",
        thread.name().expect("the test's name"),
    ]);
    // Without the second variable a name in the hosts file has only its first address.
    again.env(INSIDE, "1").env("RESOLV_MULTI", "on");
    let said = run(&mut again).unwrap_or_else(|said| panic!("{said}"));
    assert!(said.contains(" 1 passed"), "{said}");
}

/// The bridge, on which the test has an address too.
pub(crate) struct Network {
    hosts: PathBuf,
    /// The last part of the newest address. None is given twice.
    newest: u8,
}

/// The network namespace of one pod.
pub(crate) struct Sandbox {
    pub(crate) address: String,
    /// Its cable's end at the bridge.
    link: String,
    /// A process that keeps the namespace alive.
    holder: Running,
}

impl Network {
    fn new(dir: &Path) -> Self {
        for (name, text) in [("hosts", ""), ("nsswitch.conf", "hosts: files\n")] {
            fs::write(dir.join(name), text).expect("written");
            let mut mount = Command::new("mount");
            run(mount
                .arg("--bind")
                .arg(dir.join(name))
                .arg(format!("/etc/{name}")))
            .expect("mounted");
        }
        ip("link add name pods up type bridge");
        // A bridge takes the lowest hardware address of its ports, unless it has its own: pods would keep a
        // stale one when that port goes.
        ip("link set pods address 02:00:00:00:00:01");
        ip("address add 192.0.2.1/24 dev pods");
        Self {
            hosts: dir.join("hosts"),
            newest: 1,
        }
    }

    /// A new namespace with a new address.
    pub(crate) fn sandbox(&mut self) -> Sandbox {
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "sh", "-c", "echo; exec cat"]);
        let child = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut holder = Running {
            child: child.expect("started"),
        };
        let output = holder.child.stdout.as_mut().expect("a pipe");
        output.read_exact(&mut [0]).expect("the namespace is there");
        self.newest += 1;
        let (address, link) = (
            format!("192.0.2.{}", self.newest),
            format!("pod{}", self.newest),
        );
        let pid = holder.child.id();
        ip(&format!(
            "link add name {link} up master pods type veth peer name eth0 netns {pid}"
        ));
        let own = format!("address add {address}/24 dev eth0");
        let sandbox = Sandbox {
            address,
            link,
            holder,
        };
        for words in ["link set lo up", "link set eth0 up", &own] {
            run(sandbox.command("ip").args(words.split(' '))).expect(words);
        }
        sandbox
    }

    /// These lines are all names from now on. They are padded, so that the file is never empty in between.
    pub(crate) fn publish(&self, lines: &str) {
        let file = fs::File::options()
            .write(true)
            .open(&self.hosts)
            .expect("the hosts");
        file.write_all_at(format!("{lines:\n<4096}").as_bytes(), 0)
            .expect("written");
    }
}

impl Sandbox {
    /// A program that runs in this namespace.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        let pid = self.holder.child.id().to_string();
        command.args(["--net", "--target", &pid, program]);
        command
    }

    /// No packet arrives or leaves any more, not even the end of a connection.
    pub(crate) fn unplug(&self) {
        ip(&format!("link delete {}", self.link));
    }
}

fn ip(words: &str) {
    run(Command::new("ip").args(words.split(' '))).expect(words);
}
