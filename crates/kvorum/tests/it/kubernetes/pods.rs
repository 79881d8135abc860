//! The part of Kubernetes that decides who waits for whom: it starts the containers of the Helm chart, probes
//! them, and publishes their names, as the manifests say.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use yaml_rust2::{Yaml, YamlLoader};

use super::network::{Network, Sandbox};
use crate::clients::libraries::run;
use crate::support::nodes::signal;
use crate::support::process::{Running, TIMEOUT, wait_for};

const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy");
const NAMESPACE: &str = "shop";
pub(super) const PASSWORD: &str = "of-the-test";

/// A running pod.
pub(super) struct Pod {
    running: Running,
    pub(super) sandbox: Sandbox,
    container: Yaml,
    variables: Vec<(OsString, OsString)>,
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
        self.exec(words[1..].iter().map(text))
    }

    /// `kvorum` with the container's variables, as `kubectl exec` runs it.
    pub(super) fn exec<'a>(&self, words: impl IntoIterator<Item = &'a str>) -> Command {
        let mut command = self.sandbox.command(env!("CARGO_BIN_EXE_kvorum"));
        command.args(words).envs(self.variables.clone());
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
        stream.set_read_timeout(Some(TIMEOUT))?;
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n")?;
        stream.read_to_string(&mut answer)
    });
    asked.is_ok() && answer.starts_with("HTTP/1.0 200")
}

/// The pods of the StatefulSet, and the means to start others.
pub(super) struct Pods {
    dir: PathBuf,
    network: Network,
    manifests: Manifests,
    set: Yaml,
    service: Yaml,
    /// How many nodes the StatefulSet should have.
    pub(super) replicas: i64,
    /// By their ordinals.
    pub(super) nodes: BTreeMap<i64, Pod>,
    /// The names keep their addresses, as in a cache.
    pub(super) is_dns_stale: bool,
}

impl Pods {
    /// `values` are as for Helm's `--set`. The volumes `tls` and `backups` are those folders of `dir`.
    pub(super) fn new(dir: &Path, network: Network, values: &str) -> Self {
        let manifests = Manifests::of_chart(values);
        let set = manifests.get("StatefulSet", "kvorum");
        let service = manifests.get("Service", "kvorum-nodes");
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
            manifests,
            set,
            service,
            replicas,
            nodes: BTreeMap::new(),
            is_dns_stale: false,
        }
    }

    /// Starts missing nodes and publishes names until all nodes pass this probe.
    pub(super) fn run_until(&mut self, probe: &str) {
        wait_for(probe, || {
            self.start_a_missing_node();
            if !self.is_dns_stale {
                self.publish_names();
            }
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

    /// A pod is deleted in order: its hook runs, its node hands over, and its address vanishes.
    pub(super) fn delete(&mut self, ordinal: i64) {
        let pod = self.nodes.get_mut(&ordinal).expect("it runs");
        run(&mut pod.hook()).expect("it can stop");
        signal("-TERM", pod.pid());
        wait_for("its end", || {
            pod.running.child.try_wait().expect("a status")
        });
        self.lose(ordinal);
    }

    /// A node comes back with an empty volume.
    pub(super) fn lose_with_volume(&mut self, ordinal: i64) {
        self.lose(ordinal);
        fs::remove_dir_all(self.dir.join(self.name_of(ordinal))).expect("removed");
    }

    /// One attempt of the Job that makes the cluster.
    pub(super) fn run_init(&mut self) -> Result<String, String> {
        let sandbox = self.network.sandbox();
        let container = container_of(&self.manifests.get("Job", "kvorum-init"));
        run(&mut self.command("init", &container, &sandbox))
    }

    pub(super) fn start_router(&mut self) -> Pod {
        let container = container_of(&self.manifests.get("Deployment", "kvorum-router"));
        self.start("router", container)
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
        let variables = command.get_envs();
        let variables = variables.filter_map(|(name, value)| Some((name.into(), value?.into())));
        Pod {
            running,
            sandbox,
            container,
            variables: variables.collect(),
        }
    }

    /// The container's command, with its variables filled in and its volumes below the test's directory.
    fn command(&self, name: &str, container: &Yaml, sandbox: &Sandbox) -> Command {
        let mut command = sandbox.command(env!("CARGO_BIN_EXE_kvorum"));
        // A restart reads whole segments.
        command.env("KVORUM_TEST_SEGMENT_BYTES", "1048576");
        let mut replacements = Vec::new();
        for mount in container["volumeMounts"].clone() {
            let volume = match text(&mount["name"]) {
                shared @ ("tls" | "backups") => self.dir.join(shared),
                own => self.dir.join(name).join(own),
            };
            fs::create_dir_all(&volume).expect("a volume");
            if volume.ends_with("secret") {
                fs::write(volume.join("secret"), "5a".repeat(32)).expect("written");
            }
            replacements.push((
                format!("={}/", text(&mount["mountPath"])),
                format!("={}/", volume.display()),
            ));
        }
        let (machine, zone) = (format!("machine-of-{name}"), format!("zone-of-{name}"));
        for variable in container["env"].clone() {
            let from = &variable["valueFrom"];
            let field = from["fieldRef"]["fieldPath"].as_str();
            let value = match field.or(from["secretKeyRef"]["key"].as_str()) {
                Some("metadata.name") => name,
                Some("metadata.namespace") => NAMESPACE,
                Some("metadata.labels['topology.kubernetes.io/zone']") => &zone,
                Some("spec.nodeName") => &machine,
                Some("password") => PASSWORD,
                _ => text(&variable["value"]),
            };
            let name = text(&variable["name"]);
            command.env(name, &replace(&format!("={value}"), &replacements)[1..]);
            replacements.push((format!("$({name})"), value.to_owned()));
        }
        for argument in container["args"].clone() {
            command.arg(replace(text(&argument), &replacements));
        }
        command
    }
}

/// Applies the last replacement first: the last volume is /tmp, and the test's own directory is below that.
fn replace(word: &str, replacements: &[(String, String)]) -> String {
    let replace = |word: String, (from, to): &(String, String)| word.replace(from, to);
    replacements.iter().rev().fold(word.to_owned(), replace)
}

struct Manifests(Vec<Yaml>);

impl Manifests {
    fn parse(text: &str) -> Self {
        Self(YamlLoader::load_from_str(text).expect("YAML"))
    }

    fn of_chart(values: &str) -> Self {
        let mut helm = Command::new("helm");
        helm.args(["template", "kvorum", &format!("{DEPLOY}/helm/kvorum")]);
        helm.args(["--namespace", NAMESPACE, "--set", values]);
        Self::parse(&run(&mut helm).expect("manifests"))
    }

    fn get(&self, kind: &str, name: &str) -> Yaml {
        let is_wanted = |one: &&Yaml| {
            (one["kind"].as_str(), one["metadata"]["name"].as_str()) == (Some(kind), Some(name))
        };
        self.0.iter().find(is_wanted).expect(name).clone()
    }
}

fn container_of(workload: &Yaml) -> Yaml {
    workload["spec"]["template"]["spec"]["containers"][0].clone()
}

fn text(value: &Yaml) -> &str {
    value.as_str().expect("a text")
}

#[test]
fn ctl_can_write_temporary_files_in_the_pods() {
    for (file, kind, name) in [
        ("nodes", "StatefulSet", "kvorum"),
        ("routers", "Deployment", "kvorum-router"),
    ] {
        let file = fs::read_to_string(format!("{DEPLOY}/kubernetes/{file}.yaml"));
        let workload = Manifests::parse(&file.expect("manifests")).get(kind, name);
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
