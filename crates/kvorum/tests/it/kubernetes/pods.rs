//! The part of Kubernetes that decides who waits for whom: it starts the containers of `deploy/kubernetes`,
//! probes them, and publishes their names, as the manifests say.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use yaml_rust2::{Yaml, YamlLoader};

use super::network::{Network, Sandbox};
use crate::clients::libraries::run;
use crate::support::process::{PATIENCE, Running, wait_for};

const NAMESPACE: &str = "shop";
pub(super) const PASSWORD: &str = "of-the-test";

/// A running pod.
pub(super) struct Pod {
    running: Running,
    pub(super) sandbox: Sandbox,
    container: Yaml,
}

impl Pod {
    /// Whether it passes its `livenessProbe` or `readinessProbe`.
    pub(super) fn passes(&self, kind: &str) -> bool {
        let get = &self.container[kind]["httpGet"];
        let port = get["port"].as_i64().expect("a port");
        probe(
            &format!("{}:{port}", self.sandbox.address),
            text(&get["path"]),
        )
    }

    /// Its `preStop` hook.
    pub(super) fn hook(&self) -> Command {
        let words = self.container["lifecycle"]["preStop"]["exec"]["command"]
            .as_vec()
            .expect("a hook");
        assert_eq!(text(&words[0]), "kvorum");
        let mut command = self.sandbox.command(env!("CARGO_BIN_EXE_kvorum"));
        command.args(words[1..].iter().map(text));
        command
    }

    pub(super) fn pid(&self) -> u32 {
        self.running.child.id()
    }
}

/// Whether a page answers with success.
pub(crate) fn probe(http: &str, path: &str) -> bool {
    let mut answer = String::new();
    let asked = TcpStream::connect(http).and_then(|mut stream| {
        stream.set_read_timeout(Some(PATIENCE))?;
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n")?;
        stream.read_to_string(&mut answer)
    });
    asked.is_ok() && answer.starts_with("HTTP/1.0 200")
}

/// The pods of the StatefulSet, and the means to start others.
pub(super) struct Pods {
    dir: PathBuf,
    network: Network,
    set: Yaml,
    service: Yaml,
    /// How many nodes the StatefulSet should have.
    pub(super) replicas: i64,
    /// By their ordinals.
    pub(super) nodes: BTreeMap<i64, Pod>,
}

impl Pods {
    pub(super) fn new(dir: &Path, network: Network) -> Self {
        let (set, service) = (
            manifest("nodes", "StatefulSet"),
            manifest("nodes", "Service"),
        );
        assert_eq!(set["spec"]["serviceName"], service["metadata"]["name"]);
        assert_eq!(
            set["spec"]["template"]["metadata"]["labels"],
            service["spec"]["selector"]
        );
        assert_eq!(text(&set["spec"]["updateStrategy"]["type"]), "OnDelete");
        let replicas = set["spec"]["replicas"].as_i64().expect("a number");
        Self {
            dir: dir.to_owned(),
            network,
            set,
            service,
            replicas,
            nodes: BTreeMap::new(),
        }
    }

    /// Starts missing nodes and publishes names until all nodes pass this probe.
    pub(super) fn run_until(&mut self, probe: &str) {
        wait_for(probe, || {
            self.start_a_missing_node();
            self.publish_names();
            for (ordinal, pod) in &mut self.nodes {
                let end = pod.running.child.try_wait().expect("a status");
                assert_eq!(end, None, "node {ordinal}, see {}", self.dir.display());
            }
            std::thread::sleep(Duration::from_millis(100));
            let passing = self.nodes.values().filter(|pod| pod.passes(probe));
            (passing.count() as i64 == self.replicas).then_some(())
        });
    }

    /// A node's machine fails without a word to the others. Its volume stays.
    pub(super) fn lose(&mut self, ordinal: i64) {
        self.nodes
            .remove(&ordinal)
            .expect("it runs")
            .sandbox
            .unplug();
    }

    /// A node comes back with an empty volume.
    pub(super) fn lose_with_volume(&mut self, ordinal: i64) {
        self.lose(ordinal);
        fs::remove_dir_all(self.dir.join(self.name_of(ordinal))).expect("removed");
    }

    /// One attempt of the Job that makes the cluster.
    pub(super) fn run_init(&mut self) -> Result<String, String> {
        let sandbox = self.network.sandbox();
        run(&mut self.command("init", &container_of(&manifest("init", "Job")), &sandbox))
    }

    pub(super) fn start_router(&mut self) -> Pod {
        self.start("router", container_of(&manifest("routers", "Deployment")))
    }

    fn start_a_missing_node(&mut self) {
        let Some(ordinal) = (0..self.replicas).find(|ordinal| !self.nodes.contains_key(ordinal))
        else {
            return;
        };
        let is_parallel = self.set["spec"]["podManagementPolicy"].as_str() == Some("Parallel");
        if is_parallel
            || self
                .nodes
                .range(..ordinal)
                .all(|(_, pod)| pod.passes("readinessProbe"))
        {
            let pod = self.start(&self.name_of(ordinal), container_of(&self.set));
            self.nodes.insert(ordinal, pod);
        }
    }

    /// The service's name has the newest pod first: a node that joins meets itself before any other.
    fn publish_names(&self) {
        let has_all = self.service["spec"]["publishNotReadyAddresses"].as_bool() == Some(true);
        let service = text(&self.service["metadata"]["name"]);
        let mut lines = String::new();
        for (ordinal, pod) in self.nodes.iter().rev() {
            if has_all || pod.passes("readinessProbe") {
                let (address, name) = (&pod.sandbox.address, self.name_of(*ordinal));
                lines += &format!(
                    "{address} {name}.{service}.{NAMESPACE}.svc {name}.{service} {service}\n"
                );
            }
        }
        self.network.publish(&lines);
    }

    fn name_of(&self, ordinal: i64) -> String {
        format!("{}-{ordinal}", text(&self.set["metadata"]["name"]))
    }

    fn start(&mut self, name: &str, container: Yaml) -> Pod {
        let sandbox = self.network.sandbox();
        let log = self.dir.join(format!("{name}.log"));
        let log = fs::File::options().create(true).append(true).open(log);
        let mut command = self.command(name, &container, &sandbox);
        command
            .stdout(Stdio::null())
            .stderr(log.expect("a log file"));
        let running = Running {
            child: command.spawn().expect("started"),
        };
        Pod {
            running,
            sandbox,
            container,
        }
    }

    /// The container's command, with its variables filled in and its volumes below the test's directory.
    fn command(&self, name: &str, container: &Yaml, sandbox: &Sandbox) -> Command {
        let mut command = sandbox.command(env!("CARGO_BIN_EXE_kvorum"));
        // A restart reads whole segments.
        command.env("KVORUM_TEST_SEGMENT_BYTES", "1048576");
        let mut replacements = Vec::new();
        for variable in container["env"].clone() {
            let from = &variable["valueFrom"];
            let field = from["fieldRef"]["fieldPath"].as_str();
            let value = match field.or(from["secretKeyRef"]["key"].as_str()) {
                Some("metadata.name") => name,
                Some("metadata.namespace") => NAMESPACE,
                Some("password") => PASSWORD,
                _ => text(&variable["value"]),
            };
            command.env(text(&variable["name"]), value);
            replacements.push((format!("$({})", text(&variable["name"])), value.to_owned()));
        }
        for mount in container["volumeMounts"].clone() {
            let volume = self.dir.join(name).join(text(&mount["name"]));
            fs::create_dir_all(&volume).expect("a volume");
            if volume.ends_with("secret") {
                fs::write(volume.join("secret"), "5a".repeat(32)).expect("written");
            }
            replacements.push((
                format!("={}", text(&mount["mountPath"])),
                format!("={}", volume.display()),
            ));
        }
        for argument in container["args"].clone() {
            let replace = |word: String, (from, to): &(String, String)| word.replace(from, to);
            // The last volume first: the test's own directory is below /tmp.
            command.arg(
                replacements
                    .iter()
                    .rev()
                    .fold(text(&argument).to_owned(), replace),
            );
        }
        command
    }
}

fn manifest(file: &str, kind: &str) -> Yaml {
    let path = format!(
        "{}/../../deploy/kubernetes/{file}.yaml",
        env!("CARGO_MANIFEST_DIR")
    );
    let all =
        YamlLoader::load_from_str(&fs::read_to_string(path).expect("a manifest")).expect("YAML");
    all.into_iter()
        .find(|one| text(&one["kind"]) == kind)
        .expect(kind)
}

fn container_of(workload: &Yaml) -> Yaml {
    workload["spec"]["template"]["spec"]["containers"][0].clone()
}

fn text(value: &Yaml) -> &str {
    value.as_str().expect("a text")
}

#[test]
fn ctl_can_write_temporary_files_in_the_pods() {
    for workload in [
        manifest("nodes", "StatefulSet"),
        manifest("routers", "Deployment"),
    ] {
        let mut mounts = container_of(&workload)["volumeMounts"].clone().into_iter();
        let mount = mounts
            .find(|mount| text(&mount["mountPath"]) == "/tmp")
            .expect("a mount");
        assert_ne!(mount["readOnly"].as_bool(), Some(true));
        let mut volumes = workload["spec"]["template"]["spec"]["volumes"]
            .clone()
            .into_iter();
        assert!(
            volumes.any(|volume| volume["name"] == mount["name"] && volume["emptyDir"].is_hash())
        );
    }
}
