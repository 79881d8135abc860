//! The script `deploy/kubernetes/rollout` and the `preStop` hook stop no node that the cluster needs.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use super::network::in_namespaces;
use super::pods::Pods;
use crate::clients::libraries::run;
use crate::support::process::{BUILT, Running, TempDir, wait_for};

const SCRIPT: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../deploy/kubernetes/rollout"
);

/// Stands in for `kubectl`. A file in `pods` has a pod's process id, and one in `old` marks it as outdated.
const KUBECTL: &str = r#"#!/bin/sh
case "$*" in
    exec*) pid=$(cat "pods/$2"); shift 4; exec nsenter --net --target "$pid" "$PROGRAM" "$@" ;;
    delete*) rm "pods/$3" "old/$3" ;;
    *serviceName*) echo kvorum-nodes ;;
    *namespace*) echo shop ;;
    "get statefulset"*) echo 2 ;;
    *revision-hash!=2*) ls old ;;
    *metadata.name*) ls pods ;;
    *Ready*) [ ! -e "pods/$3" ] || echo True ;;
esac
"#;

/// Starts a command, and waits until it has refused to stop a node.
fn start_until_refusal(command: &mut Command, log: &Path) -> Running {
    let child = command
        .stderr(fs::File::create(log).expect("a log"))
        .spawn()
        .expect("started");
    let running = Running { child };
    wait_for("a refusal", || {
        fs::read_to_string(log)
            .ok()
            .filter(|said| said.contains("Node 3 does not answer"))
    });
    running
}

#[test]
#[ignore = "needs Helm and network namespaces"]
fn a_rollout_begins_with_the_pod_that_is_down() {
    in_namespaces(|dir, network| {
        let mut pods = Pods::new(dir, network, "init.shards=3");
        pods.run_until("livenessProbe");
        pods.run_init().expect("a cluster");
        pods.run_until("readinessProbe");
        let file = |folder: &str, ordinal: i64| dir.join(format!("{folder}/kvorum-{ordinal}"));
        let register = |pods: &Pods, folder: &str, ordinal| {
            fs::create_dir_all(dir.join(folder)).expect("a folder");
            fs::write(
                file(folder, ordinal),
                pods.nodes[&ordinal].pid().to_string(),
            )
            .expect("written");
        };
        for ordinal in 0..3 {
            register(&pods, "pods", ordinal);
            register(&pods, "old", ordinal);
        }
        fs::write(dir.join("kubectl"), KUBECTL).expect("written");
        fs::set_permissions(dir.join("kubectl"), PermissionsExt::from_mode(0o755)).expect("a mode");

        pods.lose(2);
        let mut hook = start_until_refusal(&mut pods.nodes[&0].hook(), &dir.join("hook.log"));
        let path = format!("{}:{}", dir.display(), std::env::var("PATH").expect("PATH"));
        let mut script = Command::new(SCRIPT);
        script
            .current_dir(dir)
            .env("PATH", path)
            .env("PROGRAM", BUILT);
        let mut script = start_until_refusal(&mut script, &dir.join("rollout.log"));
        let succeeds = |running: &mut Running| {
            wait_for("its end", || running.child.try_wait().expect("a status")).success()
        };
        for round in 0..3 {
            let deleted = wait_for("a deletion", || {
                (0..3).find(|at| !file("pods", *at).exists())
            });
            assert_eq!(deleted == 2, round == 0);
            if let Some(pod) = pods.nodes.get(&deleted) {
                run(&mut pod.hook()).expect("it can stop");
                pods.lose(deleted);
            }
            pods.run_until("readinessProbe");
            assert!(succeeds(&mut hook));
            register(&pods, "pods", deleted);
        }
        assert!(succeeds(&mut script));
    });
}

/// Stands in for `kubectl` while no pod can pull its image.
const KUBECTL_WITHOUT_IMAGE: &str = r#"#!/bin/sh
case "$*" in
    exec*) exit 1 ;;
    delete*) rm "old/$3" ;;
    "get statefulset"*) echo 2 ;;
    *revision-hash!=2*) ls old ;;
    *waiting.reason*) echo ImagePullBackOff ;;
    *Ready*) echo False ;;
esac
"#;

#[test]
fn a_rollout_replaces_pods_that_cannot_start() {
    let dir = TempDir::new();
    let (kubectl, old) = (dir.path().join("kubectl"), dir.path().join("old"));
    fs::create_dir(&old).expect("a folder");
    (0..3).for_each(|at| fs::write(old.join(format!("kvorum-{at}")), "").expect("written"));
    fs::write(&kubectl, KUBECTL_WITHOUT_IMAGE).expect("written");
    fs::set_permissions(&kubectl, PermissionsExt::from_mode(0o755)).expect("a mode");
    let path = format!(
        "{}:{}",
        dir.path().display(),
        std::env::var("PATH").expect("PATH")
    );
    run(Command::new(SCRIPT)
        .current_dir(dir.path())
        .env("PATH", path))
    .expect("a rollout");
    assert_eq!(fs::read_dir(old).expect("a folder").count(), 0);
}
